//! Checks that each revision of a file keeps its bytes, and that each commit number is used once.
//!
//! A version changes only by further extents, each with a new commit number, and only while its file has it. A merge makes another
//! version with the same revisions. The bytes of the blob that a merge uploads are not read here; users compare them.

use crate::inspect::{StateTables, StoredVersion};
use dfs_core::id::{BlobNumber, CommitNumber, InodeId};
use dfs_core::limit::PURGE_DELAY_MS;
use dfs_core::meta::inspect::{ExtentRecord, VersionId, VersionRecord};
use dfs_core::time::ClusterTime;
use std::collections::BTreeMap;
use std::ops::Range;

#[derive(Default)]
pub struct RevisionHistory {
    /// The versions at the last check.
    versions: BTreeMap<VersionId, KnownVersion>,
    /// The file that each commit has changed.
    commits: BTreeMap<CommitNumber, InodeId>,
}

struct KnownVersion {
    record: VersionRecord,
    extents: Vec<ExtentRecord>,
    is_old: bool,
    /// The cluster time of the last check at which the version had a name.
    named_at: Option<ClusterTime>,
}

impl RevisionHistory {
    /// Checks all versions. `new` are the commit numbers that were given out since the last check. Returns the number of versions.
    pub fn check(&mut self, tables: &StateTables, new: Range<CommitNumber>) -> Result<u64, String> {
        let (now, mut count) = (tables.counters.time, 0);
        for version @ StoredVersion { id, record, is_old, has_name, .. } in tables.versions() {
            count += 1;
            let named_at = has_name.then_some(now);
            match self.versions.get_mut(&id) {
                Some(known)
                    if known.record == *record && tables.extents_of(record).eq(known.extents.iter().copied()) =>
                {
                    if known.is_old && !is_old {
                        return Err(format!("{id:?} was replaced, and is current again"));
                    }
                    (known.is_old, known.named_at) = (is_old, named_at.or(known.named_at));
                }
                _ => {
                    let extents: Vec<ExtentRecord> = tables.extents_of(record).collect();
                    self.check_change(tables, version, &extents, &new)?;
                    let named_at = named_at.or_else(|| self.versions.get(&id)?.named_at);
                    self.versions.insert(id, KnownVersion { record: record.clone(), extents, is_old, named_at });
                }
            }
        }
        if self.versions.len() > count {
            self.forget_removed(tables)?;
        }
        Ok(count as u64)
    }

    /// Checks a version that is new, or differs from that at the last check.
    fn check_change(
        &mut self,
        tables: &StateTables,
        StoredVersion { id, record, .. }: StoredVersion<'_>,
        extents: &[ExtentRecord],
        new: &Range<CommitNumber>,
    ) -> Result<(), String> {
        match self.versions.get(&id) {
            Some(known) if !known.is_old && record.since == known.record.since => {
                check_growth((&known.record, &known.extents), (record, extents), new.start)
                    .map_err(|wrong| format!("{id:?} was {:?}, and is {record:?}: {wrong}", known.record))?;
            }
            Some(known) => return Err(format!("{id:?} was {:?}, and is {record:?}", known.record)),
            None if !new.contains(&id.created) => return Err(format!("{id:?} is new, but new commits are {new:?}")),
            None if record.since < id.created => check_merge(tables, id, record, extents)?,
            None => {}
        }
        for commit in extents.iter().map(|extent| extent.commit).chain([id.created, record.since, record.commit]) {
            match self.commits.insert(commit, id.inode) {
                Some(file) if file == id.inode => {}
                None if new.contains(&commit) => {}
                other => return Err(format!("{id:?} has commit {commit}, of file {other:?}; new commits are {new:?}")),
            }
        }
        Ok(())
    }

    /// Forgets the versions that are gone. Even a purged one stays for a while after it has lost its name.
    fn forget_removed(&mut self, tables: &StateTables) -> Result<(), String> {
        let exists = |id: &VersionId| {
            let current = tables.inodes.get(&id.inode).and_then(|file| file.version());
            current.is_some_and(|current| current.created == id.created) || tables.old_versions.contains_key(id)
        };
        for (id, known) in self.versions.extract_if(.., |id, _| !exists(id)) {
            if let Some(at) = known.named_at.filter(|at| tables.counters.time.0 < at.0 + PURGE_DELAY_MS) {
                return Err(format!("{id:?} had a name at {} ms, and is gone at {} ms", at.0, tables.counters.time.0));
            }
        }
        Ok(())
    }
}

/// A version with some of its extents.
type VersionState<'v> = (&'v VersionRecord, &'v [ExtentRecord]);

/// Checks that `now` differs from `before` only by the extents of commits from `first_new` on.
fn check_growth(
    (before, old): VersionState<'_>,
    (now, all): VersionState<'_>,
    first_new: CommitNumber,
) -> Result<(), &'static str> {
    let added = all.strip_prefix(old).ok_or("an extent has changed")?;
    if added.iter().any(|extent| extent.commit < first_new) {
        return Err("an earlier revision has got an extent");
    }
    let revision = |version: &VersionRecord| (version.commit, version.size, version.committed_at);
    let is_same_revision = revision(now) == revision(before) && now.user == before.user;
    if now.chunk_size != before.chunk_size || added.is_empty() && !is_same_revision {
        return Err("it has changed without a commit");
    }
    Ok(())
}

/// Compares the result of a merge with the version that it has displaced, unless that is gone.
fn check_merge(
    tables: &StateTables,
    id: VersionId,
    merged: &VersionRecord,
    extents: &[ExtentRecord],
) -> Result<(), String> {
    let (base, earlier) = (merged.since, VersionId { created: CommitNumber(0), ..id }..id);
    let displaced = tables.old_versions.range(earlier).next_back().map(|(_, old)| &old.version);
    let Some(displaced) = displaced.filter(|displaced| displaced.commit >= base) else { return Ok(()) };
    let before: Vec<ExtentRecord> = tables.extents_of(displaced).collect();
    let [(read, later), (written, kept)] =
        [&before[..], extents].map(|all| all.split_at(all.partition_point(|extent| extent.commit <= base)));
    let wrong = |detail: &str| format!("{id:?} is {merged:?}, a merge of {displaced:?}: {detail}");
    check_growth((displaced, later), (merged, kept), id.created).map_err(wrong)?;
    let is_uploaded = |blob| before.iter().all(|extent| extent.blob != Some(blob));
    for offset in read.iter().chain(written).flat_map(|extent| [extent.span.offset, extent.span.end()]) {
        let [old, new] = [read, written].map(|extents| source(extents, offset));
        if old != new && !new.is_some_and(|(blob, _)| is_uploaded(blob)) {
            return Err(wrong(&format!("byte {offset} was at {old:?}, and is at {new:?}")));
        }
    }
    Ok(())
}

/// Returns the blob that has the byte of a file at `offset`, and its offset in the blob. Returns `None` in a hole.
fn source(extents: &[ExtentRecord], offset: u64) -> Option<(BlobNumber, u64)> {
    let extent = extents.iter().rfind(|extent| extent.span.range().contains(&offset))?;
    Some((extent.blob?, extent.from + (offset - extent.span.offset)))
}
