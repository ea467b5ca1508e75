//! Ids are never reused, epochs and times never decrease, and a version of a file never changes.
//!
//! File ids come from a counter. Each time new nodes are chosen for a group of chunks, its epoch increases. A version
//! of a file is uploaded, becomes visible, and is then deleted or replaced. It never returns to an earlier stage. A
//! version changes only by further extents.
//! Cluster time, which decides when things expire, never decreases.
//!
//! The check compares the newest metadata state at two moments. It does not see changes that were undone in between.

use super::{Evidence, Invariant};
use crate::inspect::{NewestState, StateTables};
use dfs_core::checksum::Digest;
use dfs_core::id::{ChunkId, Epoch, FileId, GroupIndex, NodeId};
use dfs_core::meta::inspect::{Counters, FileRecord, FileState};
use dfs_core::unit::ChunkSize;
use dfs_core::wire::metadata::RemovalReason;
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct VersionsAreImmutable {
    counters: Counters,
    versions: BTreeMap<FileId, Version>,
    /// For each group of chunks and each epoch, the nodes that were chosen to store the group.
    placements: BTreeMap<(FileId, GroupIndex), BTreeMap<Epoch, Vec<NodeId>>>,
    /// Epoch and checksum of all chunks whose upload has ended.
    chunks: BTreeMap<ChunkId, (Epoch, Digest)>,
}

/// The properties of a file version that cannot change, and the current stage of its life cycle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Version {
    chunk_size: ChunkSize,
    size: Option<u64>,
    extents: u32,
    stage: VersionStage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum VersionStage {
    Open,
    Visible,
    Removed(RemovalReason),
    Abandoned,
    /// The uploaded bytes belong to another file.
    Appended,
    /// The version can no longer be restored, but other files use its content.
    Expired,
    /// No file uses the content of this version, or its record was removed.
    Freed,
}

impl Version {
    fn of(record: &FileRecord) -> Version {
        let (stage, size) = match &record.state {
            FileState::Open(_) => (VersionStage::Open, None),
            FileState::Committed(committed) => (VersionStage::Visible, Some(committed.size)),
            FileState::Removed(removed) => (VersionStage::Removed(removed.reason), Some(removed.size)),
            FileState::Abandoned => (VersionStage::Abandoned, None),
            FileState::Appended(appended) => (VersionStage::Appended, Some(appended.size)),
            FileState::Expired(_) => (VersionStage::Expired, None),
            FileState::Freed => (VersionStage::Freed, None),
        };
        let extents = record.revision(0).extents;
        Version { chunk_size: record.chunk_size, size, extents, stage }
    }

    /// True if the version can have changed from `before` to its present state.
    fn can_follow(&self, before: &Version) -> bool {
        let valid_stage = match before.stage {
            VersionStage::Open => true,
            VersionStage::Visible => self.stage != VersionStage::Open,
            VersionStage::Removed(_) => {
                [before.stage, VersionStage::Expired, VersionStage::Freed].contains(&self.stage)
            }
            VersionStage::Appended | VersionStage::Expired | VersionStage::Abandoned => {
                [before.stage, VersionStage::Freed].contains(&self.stage)
            }
            VersionStage::Freed => self.stage == before.stage,
        };
        let has_grown = self.extents > before.extents;
        let valid_size = self.size.is_none() || before.size.is_none() || self.size == before.size || has_grown;
        valid_stage && valid_size && self.chunk_size == before.chunk_size
    }
}

fn check_counters(before: &Counters, now: &Counters) -> Result<u64, String> {
    let never_fall = [
        ("cluster time", before.time.0, now.time.0),
        ("the next file id", before.next_file.0, now.next_file.0),
        ("the next directory id", before.next_directory.0, now.next_directory.0),
        ("the number of copies made", before.copies_made, now.copies_made),
        ("the time of the last dropped reply", before.forgotten_before.0, now.forgotten_before.0),
    ];
    match never_fall.iter().find(|(_, before, now)| before > now) {
        Some((what, before, now)) => Err(format!("{what} fell from {before} to {now}")),
        None => Ok(never_fall.len() as u64),
    }
}

impl VersionsAreImmutable {
    fn check_files(&mut self, tables: &StateTables) -> Result<u64, String> {
        for (file, record) in &tables.files {
            let now = Version::of(record);
            match self.versions.get(file) {
                Some(before) if now.can_follow(before) => {}
                Some(before) => return Err(format!("file {file} was {before:?}, and is {now:?}")),
                // Small files get ids that a leader has reserved before.
                None if self.counters.is_reserved(*file) => {}
                None if *file < self.counters.next_file || *file >= tables.counters.next_file => {
                    let (from, to) = (self.counters.next_file, tables.counters.next_file);
                    return Err(format!("file {file} is new, but new ids are from {from} to below {to}"));
                }
                None => {}
            }
            self.versions.insert(*file, now);
        }
        for (_, gone) in self.versions.iter_mut().filter(|(file, _)| !tables.files.contains_key(file)) {
            gone.stage = VersionStage::Freed;
        }
        Ok(tables.files.len() as u64)
    }

    fn check_groups(&mut self, tables: &StateTables) -> Result<u64, String> {
        let mut facts = 0;
        for ((file, index), group) in &tables.groups {
            let known = self.placements.entry((*file, *index)).or_default();
            let (highest, current) = (known.last_key_value().map(|(epoch, _)| *epoch), group.current().epoch);
            if highest.is_some_and(|highest| current < highest) {
                return Err(format!("group {index} of file {file} is back at epoch {current}"));
            }
            for placement in group.placements() {
                let nodes: Vec<NodeId> = placement.nodes.iter().map(|placed| placed.node).collect();
                let epoch = placement.epoch;
                let before = known.entry(epoch).or_insert_with(|| nodes.clone());
                if *before != nodes {
                    return Err(format!(
                        "epoch {epoch} of group {index} of file {file} was placed on {before:?} and on {nodes:?}"
                    ));
                }
                facts += 1;
            }
        }
        Ok(facts)
    }

    fn check_chunks(&mut self, state: &NewestState) -> Result<u64, String> {
        for chunk in state.chunks.values() {
            let version = self.versions.get(&chunk.chunk.blob.file);
            if version.is_none_or(|version| version.stage == VersionStage::Open) {
                continue;
            }
            let now = (chunk.epoch, chunk.checksum);
            let before = *self.chunks.entry(chunk.chunk).or_insert(now);
            if before != now {
                return Err(format!(
                    "chunk {} was {} of epoch {}, and is {} of epoch {}",
                    chunk.chunk, before.1, before.0, now.1, now.0
                ));
            }
        }
        Ok(self.chunks.len() as u64)
    }
}

impl Invariant for VersionsAreImmutable {
    const NAME: &'static str = "versions-are-immutable";
    const STATEMENT: &'static str =
        "Ids are never reused, epochs and times never fall, and a version of a file never changes.";

    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        let Some(state) = &evidence.view.newest_state else { return Ok(0) };
        let tables = &*state.tables;
        let facts = check_counters(&self.counters, &tables.counters)?
            + self.check_files(tables)?
            + self.check_groups(tables)?
            + self.check_chunks(state)?;
        self.counters = tables.counters.clone();
        Ok(facts)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{TestEvidence, committed, key, placed};
    use super::*;
    use dfs_core::meta::inspect::GroupRecord;
    use dfs_core::time::ClusterTime;

    fn fails<R>(change: impl FnOnce(&mut NewestState) -> R) -> bool {
        let mut invariant = VersionsAreImmutable::default();
        let mut test = TestEvidence::consistent();
        assert!(invariant.check(&test.evidence()).unwrap() > 10);
        assert!(invariant.check(&test.evidence()).is_ok());
        change(test.view.newest_state.as_mut().unwrap());
        invariant.check(&test.evidence()).is_err()
    }

    fn changed<R>(change: impl FnOnce(&mut StateTables) -> R) -> bool {
        fails(|state| change(std::sync::Arc::make_mut(&mut state.tables)))
    }

    #[test]
    fn counters_never_fall() {
        assert!(!changed(|state| state.counters.time = ClusterTime(5_000)));
        assert!(changed(|state| state.counters.time = ClusterTime(500)));
        assert!(changed(|state| state.counters.next_file = FileId(4)));
    }

    #[test]
    fn file_ids_are_never_reused() {
        let new = |file, next| {
            changed(|state| {
                state.files.insert(FileId(file), committed(9, 1, "new", 0));
                state.counters.next_file = FileId(next);
            })
        };
        assert!(!new(5, 6));
        assert!(new(5, 5), "beyond the counter");
        let mut invariant = VersionsAreImmutable::default();
        let mut test = TestEvidence::consistent();
        assert!(invariant.check(&test.evidence()).is_ok());
        let gone = test.change_tables(|state| state.files.remove(&FileId(3))).unwrap();
        assert!(invariant.check(&test.evidence()).is_ok(), "a deleted file may be freed");
        test.change_tables(|state| state.files.insert(FileId(3), gone));
        assert!(invariant.check(&test.evidence()).is_err(), "a freed file may not return");
    }

    #[test]
    fn a_version_never_returns_to_an_earlier_stage_or_changes() {
        let becomes = |file, of: u64, record: fn(FileRecord) -> FileRecord| {
            changed(|state| {
                let record = record(state.files[&FileId(of)].clone());
                state.files.insert(FileId(file), record);
            })
        };
        assert!(becomes(1, 2, |open| open), "uploaded again");
        assert!(becomes(3, 1, |visible| visible), "visible again");
        assert!(becomes(4, 3, |deleted| deleted), "deleted after it was replaced");
        assert!(becomes(1, 3, |deleted| deleted), "another size");
        assert!(!becomes(1, 3, |mut deleted| {
            let FileState::Removed(removed) = &mut deleted.state else { panic!("{deleted:?}") };
            removed.size = 100;
            deleted
        }));
        assert!(becomes(1, 1, |_| committed(1, 1, "a", 101)), "another size");
        assert!(!becomes(1, 1, |_| committed(1, 0, "moved", 100)));
    }

    #[test]
    fn an_epoch_has_one_placement_and_a_chunk_one_epoch() {
        let place = (FileId(1), GroupIndex(0));
        let replaced = |state: &mut StateTables, epoch, nodes: &[u64]| {
            state.groups.insert(place, GroupRecord::new(Epoch(epoch), placed(nodes)));
        };
        assert!(!changed(|state| replaced(state, 2, &[1, 2, 4])));
        assert!(changed(|state| replaced(state, 1, &[1, 2, 4])));
        assert!(changed(|state| replaced(state, 0, &[1, 2, 3])));
        let chunk = key(1, 0, 1).chunk;
        assert!(fails(|state| state.chunks.get_mut(&chunk).unwrap().epoch = Epoch(2)));
        assert!(!fails(|state| state.chunks.remove(&chunk)));
    }
}
