//! Ids are never reused, epochs and times never decrease, and blobs and the bytes of a revision never change.
//!
//! Blob numbers, inode ids and commit numbers come from counters. Each time new nodes are chosen for a group of chunks, its epoch
//! increases. A blob is uploaded, stored, and then freed. It never returns to an earlier stage. An inode keeps its type, and its
//! ctime rises with each revision. Cluster time, which decides when things expire, never decreases.
//!
//! The check compares the newest metadata state at two moments. It does not see changes that were undone in between.

mod revision;

use super::{Evidence, Invariant};
use crate::cluster::inspect::{NewestState, StateTables};
use dfs_core::checksum::Digest;
use dfs_core::id::{BlobNumber, ChunkId, CommitNumber, Epoch, GroupIndex, InodeId, NodeId};
use dfs_core::limit::RESERVED_INODES;
use dfs_core::meta::inspect::{BlobRecord, BlobState, Counters, InodeRecord, InodeReservation};
use dfs_core::time::FileTime;
use dfs_core::unit::ChunkSize;
use dfs_core::wire::metadata::FileType;
use revision::RevisionHistory;
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct VersionsAreImmutable {
    counters: Counters,
    /// Every blob that has ever existed.
    blobs: BTreeMap<BlobNumber, KnownBlob>,
    /// The inodes at the last check.
    inodes: BTreeMap<InodeId, KnownInode>,
    /// The reservations of inode ids at the last check.
    reservations: BTreeMap<InodeId, InodeReservation>,
    revisions: RevisionHistory,
    /// For each group of chunks and each epoch, the nodes that were chosen to store the group.
    placements: BTreeMap<(BlobNumber, GroupIndex), BTreeMap<Epoch, Vec<NodeId>>>,
    /// Epoch and checksum of all chunks whose upload has ended.
    chunks: BTreeMap<ChunkId, (Epoch, Digest)>,
}

/// The properties of a blob that cannot change, and the current stage of its life.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct KnownBlob {
    random: u64,
    chunk_size: ChunkSize,
    stage: BlobStage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BlobStage {
    Open,
    /// It has this length.
    Stored(u64),
    Abandoned,
    /// No version uses the blob, or its record was removed.
    Freed,
}

impl KnownBlob {
    fn of(record: &BlobRecord) -> KnownBlob {
        let stage = match record.state {
            BlobState::Open(_) => BlobStage::Open,
            BlobState::Stored { length, .. } => BlobStage::Stored(length),
            BlobState::Abandoned => BlobStage::Abandoned,
            BlobState::Freed { .. } => BlobStage::Freed,
        };
        KnownBlob { random: record.random, chunk_size: record.chunk_size, stage }
    }

    /// True if the blob can have changed from `before` to its present state.
    fn can_follow(&self, before: &KnownBlob) -> bool {
        let is_valid_stage = before.stage == BlobStage::Open || [before.stage, BlobStage::Freed].contains(&self.stage);
        is_valid_stage && (self.random, self.chunk_size) == (before.random, before.chunk_size)
    }
}

/// The properties of an inode that cannot change or cannot decrease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct KnownInode {
    file_type: FileType,
    /// The current revision; absent for a directory.
    commit: Option<CommitNumber>,
    changed: FileTime,
}

impl KnownInode {
    fn of(record: &InodeRecord) -> KnownInode {
        let commit = record.version().map(|version| version.commit);
        KnownInode { file_type: record.attributes.file_type, commit, changed: record.changed }
    }

    /// True if the inode can have changed from `before` to its present state.
    fn can_follow(&self, before: &KnownInode) -> bool {
        let has_risen = if self.commit == before.commit {
            self.changed >= before.changed
        } else {
            self.commit > before.commit && before.commit.is_some() && self.changed > before.changed
        };
        has_risen && self.file_type == before.file_type
    }
}

/// True if a client can still give this id to a new file.
fn is_unused(reservations: &BTreeMap<InodeId, InodeReservation>, inode: InodeId) -> bool {
    let position = inode.0 % RESERVED_INODES;
    let reservation = reservations.get(&InodeId(inode.0 - position));
    reservation.is_some_and(|reserved| reserved.used[position as usize / 64] >> (position % 64) & 1 == 0)
}

fn check_counters(before: &Counters, now: &Counters) -> Result<u64, String> {
    let never_fall = [
        ("cluster time", before.time.0, now.time.0),
        ("the next blob number", before.next_blob.0, now.next_blob.0),
        ("the next inode id", before.next_inode.0, now.next_inode.0),
        ("the next commit number", before.next_commit.0, now.next_commit.0),
        ("the next number in the trash", before.next_trash, now.next_trash),
        ("the number of copies made", before.copies_made, now.copies_made),
        ("the time of the last dropped reply", before.forgotten_before.0, now.forgotten_before.0),
    ];
    match never_fall.iter().find(|(_, before, now)| before > now) {
        Some((what, before, now)) => Err(format!("{what} fell from {before} to {now}")),
        None => Ok(never_fall.len() as u64),
    }
}

impl VersionsAreImmutable {
    fn check_blobs(&mut self, tables: &StateTables) -> Result<u64, String> {
        let new = self.counters.next_blob..tables.counters.next_blob;
        for (blob, record) in &tables.blobs {
            let now = KnownBlob::of(record);
            match self.blobs.insert(*blob, now) {
                Some(before) if now.can_follow(&before) => {}
                Some(before) => return Err(format!("blob {blob} was {before:?}, and is {now:?}")),
                // Small blobs get numbers that a leader has reserved before.
                None if new.contains(blob) || self.counters.is_reserved(*blob) => {}
                None => return Err(format!("blob {blob} is new, but new numbers are {new:?}")),
            }
        }
        for (_, gone) in self.blobs.iter_mut().filter(|(blob, _)| !tables.blobs.contains_key(blob)) {
            gone.stage = BlobStage::Freed;
        }
        Ok(tables.blobs.len() as u64)
    }

    fn check_inodes(&mut self, tables: &StateTables) -> Result<u64, String> {
        let new = self.counters.next_inode..tables.counters.next_inode;
        for (inode, record) in &tables.inodes {
            let now = KnownInode::of(record);
            let is_free = || new.contains(inode) || *inode == InodeId::ROOT || is_unused(&self.reservations, *inode);
            match self.inodes.insert(*inode, now) {
                Some(before) if now.can_follow(&before) => {}
                Some(before) => return Err(format!("inode {inode} was {before:?}, and is {now:?}")),
                None if is_free() && !is_unused(&tables.reservations, *inode) => {}
                None => {
                    return Err(format!(
                        "inode {inode} is new, but its id was used or can be used again; new ids are {new:?}"
                    ));
                }
            }
        }
        if self.inodes.len() > tables.inodes.len() {
            self.inodes.retain(|inode, _| tables.inodes.contains_key(inode));
        }
        for (first, now) in &tables.reservations {
            let is_valid = match self.reservations.get(first) {
                Some(before) => before.used.iter().zip(now.used).all(|(old, new)| old & !new == 0),
                None => new.contains(first) && first.0 + RESERVED_INODES <= new.end.0,
            };
            if !is_valid {
                return Err(format!(
                    "the reservation of the inode ids from {first} has ids that were given out before"
                ));
            }
        }
        self.reservations.clone_from(&tables.reservations);
        Ok(tables.inodes.len() as u64)
    }

    fn check_groups(&mut self, tables: &StateTables) -> Result<u64, String> {
        let mut facts = 0;
        for ((blob, index), group) in &tables.groups {
            let known = self.placements.entry((*blob, *index)).or_default();
            let (highest, current) = (known.last_key_value().map(|(epoch, _)| *epoch), group.current().epoch);
            if highest.is_some_and(|highest| current < highest) {
                return Err(format!("group {index} of blob {blob} is back at epoch {current}"));
            }
            for placement in group.placements() {
                let nodes: Vec<NodeId> = placement.nodes.iter().map(|placed| placed.node).collect();
                let epoch = placement.epoch;
                let before = known.entry(epoch).or_insert_with(|| nodes.clone());
                if *before != nodes {
                    return Err(format!(
                        "epoch {epoch} of group {index} of blob {blob} was placed on {before:?} and on {nodes:?}"
                    ));
                }
                facts += 1;
            }
        }
        Ok(facts)
    }

    fn check_chunks(&mut self, state: &NewestState) -> Result<u64, String> {
        for chunk in state.chunks.values() {
            if self.blobs.get(&chunk.chunk.blob.number).is_none_or(|blob| blob.stage == BlobStage::Open) {
                continue;
            }
            let now = (chunk.epoch, chunk.checksum);
            let before = self.chunks.insert(chunk.chunk, now).unwrap_or(now);
            // Parity that is deleted and computed again has a later epoch, and the same bytes.
            let is_new_parity = chunk.chunk.index.group().is_parity() && before.0 < now.0 && before.1 == now.1;
            if before != now && !is_new_parity {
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
        "Ids are never reused, epochs and times never fall, and the bytes of a blob or a revision never change.";

    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        let Some(state) = &evidence.view.newest_state else { return Ok(0) };
        let tables = &*state.tables;
        let facts = check_counters(&self.counters, &tables.counters)?
            + self.check_blobs(tables)?
            + self.check_inodes(tables)?
            + self.revisions.check(tables, self.counters.next_commit..tables.counters.next_commit)?
            + self.check_groups(tables)?
            + self.check_chunks(state)?;
        self.counters = tables.counters.clone();
        Ok(facts)
    }
}

#[cfg(test)]
mod tests;
