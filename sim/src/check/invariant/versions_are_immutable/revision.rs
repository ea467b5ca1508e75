//! Checks that each revision of a file keeps its bytes, and that each commit number is used once.
//!
//! Only a file's current version may change, and only through recorded changes with new commit
//! numbers. Undoing those changes must restore its earlier extents. A merge keeps the revision, and
//! may only move bytes into a new blob. This check does not read that blob; the simulated users
//! verify its bytes.

use crate::cluster::inspect::{StateTables, StoredVersion};
use dfs_core::limit::{DISPLACED_KEPT_MS, PURGE_DELAY_MS};
use dfs_core::types::id::{BlobNumber, CommitNumber, InodeId};
use dfs_core::types::time::ClusterTime;
use dfs_metadata::inspect::{ExtentRecord, VersionId, VersionRecord};
use std::collections::BTreeMap;
use std::ops::Range;

#[derive(Default)]
pub struct RevisionHistory {
    /// The versions that extent maps had begun at the last check.
    open_maps: Vec<CommitNumber>,
    /// The versions at the last check.
    versions: BTreeMap<VersionId, KnownVersion>,
    /// The file that each commit changed.
    commits: BTreeMap<CommitNumber, InodeId>,
    /// The cluster time of the last check.
    checked_at: ClusterTime,
}

/// A version as it was at the last check.
struct KnownVersion {
    record: VersionRecord,
    extents: Vec<ExtentRecord>,
    /// True if a newer version had replaced this one.
    is_old: bool,
    /// The cluster time of the last check at which the version had a name.
    named_at: Option<ClusterTime>,
}

impl RevisionHistory {
    /// Checks all versions, and returns their number.
    ///
    /// `new_commits` are the commit numbers that were assigned since the last check.
    pub fn check(
        &mut self,
        tables: &StateTables,
        new_commits: Range<CommitNumber>,
    ) -> Result<u64, String> {
        let now = tables.counters.time;
        let mut count = 0;

        for version in tables.versions() {
            let StoredVersion { id, record, is_old, has_name, is_partial, .. } = version;
            let named_at = has_name.then_some(now);
            count += 1;

            // An unchanged version needs no further checks.
            if let Some(known) = self.versions.get_mut(&id)
                && known.record == *record
                && tables.extents_of(record).eq(known.extents.iter().copied())
            {
                if known.is_old && !is_old {
                    return Err(format!("{id:?} was replaced, and is current again"));
                }
                known.is_old = is_old;
                known.named_at = named_at.or(known.named_at);
                continue;
            }

            // Skip an expired version, which may already have lost some of its rows.
            if is_partial {
                continue;
            }

            let extents: Vec<ExtentRecord> = tables.extents_of(record).collect();
            self.check_change(tables, version, &extents, &new_commits)?;

            let named_at = named_at.or_else(|| self.versions.get(&id)?.named_at);
            self.versions
                .insert(id, KnownVersion { record: record.clone(), extents, is_old, named_at });
        }

        self.forget_removed(tables)?;
        self.checked_at = now;
        self.open_maps = tables.open_maps().collect();
        Ok(count)
    }

    /// Checks a version that is new or has changed since the last check.
    fn check_change(
        &mut self,
        tables: &StateTables,
        version: StoredVersion<'_>,
        extents: &[ExtentRecord],
        new_commits: &Range<CommitNumber>,
    ) -> Result<(), String> {
        let StoredVersion { id, record, .. } = version;

        match self.versions.get(&id) {
            Some(known) if !known.is_old => {
                let describe = |problem: String| {
                    format!("{id:?} was {:?}, and is {record:?}: {problem}", known.record)
                };
                check_edits(tables, known, record, extents, new_commits.start).map_err(describe)?;

                // Undoing the edits must give the old bytes. That needs the overwritten extents,
                // which the metadata keeps only for a limited time.
                let can_undo = tables.counters.time.0 < self.checked_at.0 + DISPLACED_KEPT_MS;
                if can_undo {
                    check_undone(tables, known, record, extents, new_commits.start)
                        .map_err(describe)?;
                }
            }
            // A version that has been replaced must never change.
            Some(known) => return Err(format!("{id:?} was {:?}, and is {record:?}", known.record)),
            None if self.open_maps.contains(&id.created) => {}
            None if !new_commits.contains(&id.created) => {
                return Err(format!("{id:?} is new, but new commits are {new_commits:?}"));
            }
            None => {}
        }

        // Each commit number must be new, or already belong to this file.
        for commit in extents.iter().map(|extent| extent.commit).chain([id.created, record.commit])
        {
            match self.commits.insert(commit, id.inode) {
                Some(file) if file == id.inode => {}
                None if new_commits.contains(&commit) || self.open_maps.contains(&commit) => {}
                other => {
                    return Err(format!(
                        "{id:?} has commit {commit}, of file {other:?}; new commits are \
                         {new_commits:?}"
                    ));
                }
            }
        }

        Ok(())
    }

    /// Forgets the versions that no longer exist, and checks that none was removed too soon.
    ///
    /// Even a purged version must stay for [`PURGE_DELAY_MS`] after it loses its name.
    fn forget_removed(&mut self, tables: &StateTables) -> Result<(), String> {
        let exists = |id: &VersionId| {
            let current = tables.inodes.get(&id.inode).and_then(|file| file.version());
            current.is_some_and(|current| current.created == id.created)
                || tables.old_versions.contains_key(id)
        };

        for (id, known) in self.versions.extract_if(.., |id, _| !exists(id)) {
            // `named_at` is the time of the last check at which the version had a name.
            if let Some(at) =
                known.named_at.filter(|at| tables.counters.time.0 < at.0 + PURGE_DELAY_MS)
            {
                return Err(format!(
                    "{id:?} had a name at {} ms, and is gone at {} ms",
                    at.0, tables.counters.time.0
                ));
            }
        }
        Ok(())
    }
}

/// Checks that a changed version has a new revision, unless only its extents were merged.
///
/// `first_new` is the first commit number that was assigned since the last check.
fn check_edits(
    tables: &StateTables,
    known: &KnownVersion,
    record: &VersionRecord,
    extents: &[ExtentRecord],
    first_new: CommitNumber,
) -> Result<(), String> {
    // A new commit may change anything except the chunk size.
    if record.commit >= first_new && record.chunk_size == known.record.chunk_size {
        return Ok(());
    }

    // Without a commit, only the extent layout and S3 properties such as the object lock may
    // change. Only a mirror may set the digests, which it does after it has copied the bytes.
    let digests =
        |record: &VersionRecord| record.object.as_ref().and_then(|object| object.digests.clone());
    let expected = VersionRecord {
        layout: record.layout,
        object: record.object.clone(),
        // Finishing a file advances these times.
        committed_at: record.committed_at.max(known.record.committed_at),
        stored_at: record.stored_at.max(known.record.stored_at),
        ..known.record.clone()
    };
    let has_mirror = tables.counters.mirrors > 0;
    if *record != expected || (!has_mirror && digests(record) != digests(&known.record)) {
        return Err("it has changed without a commit".to_owned());
    }

    // A merge may only move bytes into a blob that the version did not use before.
    let is_new_blob = |blob| known.extents.iter().all(|extent| extent.blob != blob);
    compare(&known.extents, extents, |target| is_new_blob(target.blob))
}

/// Checks that undoing the commits from `first_new` on restores the version's known bytes.
fn check_undone(
    tables: &StateTables,
    known: &KnownVersion,
    record: &VersionRecord,
    extents: &[ExtentRecord],
    first_new: CommitNumber,
) -> Result<(), String> {
    // Rebuild the old revision: add the extents that the new commits overwrote, and drop the
    // extents that they wrote.
    let displaced_extents = tables
        .displaced_of(record)
        .filter(|(commit, _)| *commit >= first_new)
        .map(|(_, extent)| extent);
    let mut old_extents: Vec<_> = extents
        .iter()
        .copied()
        .chain(displaced_extents)
        .filter(|extent| extent.commit < first_new)
        .collect();
    old_extents.sort_by_key(|extent| extent.span.offset);

    if !old_extents.is_sorted_by(|a, b| a.span.end() <= b.span.offset) {
        return Err("the extents of an earlier revision overlap".to_owned());
    }

    let may_move = |_: ByteSource| false;
    compare(&known.extents, &old_extents, may_move)
}

/// Checks that both extent lists store each byte of the file at the same blob position.
///
/// A byte may have a new position only if `may_move` accepts that position.
fn compare(
    old: &[ExtentRecord],
    new: &[ExtentRecord],
    may_move: impl Fn(ByteSource) -> bool,
) -> Result<(), String> {
    // Sources can only begin to differ at an extent boundary.
    for offset in old.iter().chain(new).flat_map(|extent| [extent.span.offset, extent.span.end()]) {
        let old_source = source(old, offset);
        let new_source = source(new, offset);
        if old_source != new_source && !new_source.is_some_and(&may_move) {
            return Err(format!("byte {offset} was at {old_source:?}, and is at {new_source:?}"));
        }
    }

    Ok(())
}

/// The position in a blob where a byte of a file is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ByteSource {
    blob: BlobNumber,
    offset: u64,
}

/// Returns where the file's byte at `offset` is stored, or `None` in a hole.
fn source(extents: &[ExtentRecord], offset: u64) -> Option<ByteSource> {
    let extent = extents.get(extents.partition_point(|extent| extent.span.end() <= offset))?;
    Some(ByteSource {
        blob: extent.blob,
        offset: extent.from + offset.checked_sub(extent.span.offset)?,
    })
}
