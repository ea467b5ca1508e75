//! Checks that each revision of a file keeps its bytes, and that each commit number is used once.
//!
//! A version changes only while its file has it, and only by recorded changes with new commit numbers. Undoing them gives the extents
//! that it had. A merge keeps the revision, and moves bytes only into a new blob. That blob is not read here; users compare its bytes.

use crate::cluster::inspect::{StateTables, StoredVersion};
use dfs_core::id::{BlobNumber, CommitNumber, InodeId};
use dfs_core::limit::{DISPLACED_KEPT_MS, PURGE_DELAY_MS};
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
    /// The cluster time of the last check.
    checked_at: ClusterTime,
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
        for version @ StoredVersion { id, record, is_old, has_name, is_partial, .. } in tables.versions() {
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
                _ if is_partial => {}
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
        self.checked_at = now;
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
            Some(known) if !known.is_old => {
                // After a longer time, the displaced extents may be gone.
                let can_undo = tables.counters.time.0 < self.checked_at.0 + DISPLACED_KEPT_MS;
                check_edits(known, (record, extents), new.start)
                    .and_then(
                        |()| if can_undo { check_undone(tables, known, (record, extents), new.start) } else { Ok(()) },
                    )
                    .map_err(|wrong| format!("{id:?} was {:?}, and is {record:?}: {wrong}", known.record))?;
            }
            Some(known) => return Err(format!("{id:?} was {:?}, and is {record:?}", known.record)),
            None if !new.contains(&id.created) => return Err(format!("{id:?} is new, but new commits are {new:?}")),
            None => {}
        }
        for commit in extents.iter().map(|extent| extent.commit).chain([id.created, record.commit]) {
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

/// A version with its extents.
type VersionState<'v> = (&'v VersionRecord, &'v [ExtentRecord]);

/// Checks that a version has a new revision, from `first_new` on, or else was at most merged.
fn check_edits(known: &KnownVersion, (now, extents): VersionState<'_>, first_new: CommitNumber) -> Result<(), String> {
    if now.commit >= first_new && now.chunk_size == known.record.chunk_size {
        return Ok(());
    }
    // The lock of an object can change, and its digests cannot.
    let digests = |record: &VersionRecord| record.object.as_ref().and_then(|object| object.digests.clone());
    let expected = VersionRecord { layout: now.layout, object: now.object.clone(), ..known.record.clone() };
    if *now != expected || digests(now) != digests(&known.record) {
        return Err("it has changed without a commit".to_owned());
    }
    let is_uploaded = |blob| known.extents.iter().all(|extent| extent.blob != blob);
    compare(&known.extents, extents, |new| new.is_some_and(|(blob, _)| is_uploaded(blob)))
}

/// Checks that a version has its known bytes again when the commits from `first_new` on are undone.
fn check_undone(
    tables: &StateTables,
    known: &KnownVersion,
    (now, extents): VersionState<'_>,
    first_new: CommitNumber,
) -> Result<(), String> {
    let displaced = tables.displaced_of(now).filter(|(by, _)| *by >= first_new).map(|(_, extent)| extent);
    let mut undone: Vec<_> = extents.iter().copied().chain(displaced).filter(|it| it.commit < first_new).collect();
    undone.sort_by_key(|extent| extent.span.offset);
    if !undone.is_sorted_by(|a, b| a.span.end() <= b.span.offset) {
        return Err("the extents of an earlier revision overlap".to_owned());
    }
    compare(&known.extents, &undone, |_| false)
}

/// Checks that each byte is where it was, or in a place that `may_move` accepts.
fn compare(old: &[ExtentRecord], new: &[ExtentRecord], may_move: impl Fn(ByteSource) -> bool) -> Result<(), String> {
    for offset in old.iter().chain(new).flat_map(|extent| [extent.span.offset, extent.span.end()]) {
        let (was, is) = (source(old, offset), source(new, offset));
        if was != is && !may_move(is) {
            return Err(format!("byte {offset} was at {was:?}, and is at {is:?}"));
        }
    }
    Ok(())
}

/// The blob that has a byte of a file, and its offset in the blob; absent in a hole.
type ByteSource = Option<(BlobNumber, u64)>;

fn source(extents: &[ExtentRecord], offset: u64) -> ByteSource {
    let extent = extents.get(extents.partition_point(|extent| extent.span.end() <= offset))?;
    Some((extent.blob, extent.from + offset.checked_sub(extent.span.offset)?))
}
