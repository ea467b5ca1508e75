//! Ids are never reused, epochs and times never decrease, and blobs and the bytes of a revision
//! never change.
//!
//! Blob numbers, inode ids and commit numbers come from counters. Each time new nodes are chosen
//! for a group of chunks, its epoch increases. A blob is uploaded, stored, and then freed. It never
//! returns to an earlier stage. An inode keeps its type, and its ctime rises with each revision.
//! Cluster time, which decides when things expire, never decreases.
//!
//! The check compares the newest metadata state at two moments. It does not see changes that were
//! undone in between.

mod revision;

use super::{Evidence, Invariant};
use crate::cluster::inspect::{NewestState, StateTables};
use dfs_core::limit::{JOURNAL_NUMBERS, RESERVED_INODES};
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{BlobNumber, ChunkId, CommitNumber, Epoch, GroupIndex, InodeId, NodeId};
use dfs_core::types::time::FileTime;
use dfs_core::types::unit::ChunkSize;
use dfs_core::wire::metadata::FileType;
use dfs_metadata::inspect::{
    BlobRecord, BlobState, Counters, InodeRecord, InodeReservation, JournalPhase,
};
use revision::RevisionHistory;
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct VersionsAreImmutable {
    /// The counters at the last check.
    counters: Counters,
    /// Every blob that has ever existed.
    blobs: BTreeMap<BlobNumber, KnownBlob>,
    /// The first blob numbers of the journals that were open at the last check.
    open_journals: Vec<BlobNumber>,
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

/// A blob's immutable properties, and its current lifecycle stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct KnownBlob {
    random: u64,
    chunk_size: ChunkSize,
    stage: BlobStage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BlobStage {
    Open,
    /// The upload is complete. The value is the blob's length in bytes.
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

    /// True if `before` may legally change into this state.
    ///
    /// An open blob may enter any stage. Any other blob can only keep its stage or be freed.
    fn can_follow(&self, before: &KnownBlob) -> bool {
        let is_valid_stage = before.stage == BlobStage::Open
            || [before.stage, BlobStage::Freed].contains(&self.stage);
        is_valid_stage && self.random == before.random && self.chunk_size == before.chunk_size
    }
}

/// The properties of an inode that cannot change or cannot decrease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct KnownInode {
    file_type: FileType,
    /// The current revision; absent for a directory.
    commit: Option<CommitNumber>,
    created: FileTime,
    /// The ctime.
    changed: FileTime,
}

impl KnownInode {
    fn of(record: &InodeRecord) -> KnownInode {
        let commit = record.version().map(|version| version.commit);
        let InodeRecord { attributes, created, changed, .. } = *record;
        KnownInode { file_type: attributes.file_type, commit, created, changed }
    }

    /// True if `before` may legally change into this state.
    ///
    /// The type and the birth time are fixed, the ctime never falls, and a new revision needs a
    /// higher commit number and ctime.
    fn can_follow(&self, before: &KnownInode) -> bool {
        let moves_forward = if self.commit == before.commit {
            self.changed >= before.changed
        } else {
            self.commit > before.commit && before.commit.is_some() && self.changed > before.changed
        };

        moves_forward && self.file_type == before.file_type && self.created == before.created
    }
}

/// True if this inode id is reserved for a client that has not used it yet.
fn is_unused(reservations: &BTreeMap<InodeId, InodeReservation>, inode: InodeId) -> bool {
    let position = inode.0 % RESERVED_INODES;
    let Some(reservation) = reservations.get(&InodeId(inode.0 - position)) else { return false };

    // `used` is a bitmap with one bit per reserved id.
    let word = reservation.used[position as usize / 64];
    (word >> (position % 64)) & 1 == 0
}

/// Checks that no monotonic counter has decreased. Returns the number of counters.
fn check_counters(old: &Counters, new: &Counters) -> Result<u64, String> {
    let counters = [
        ("cluster time", old.time.0, new.time.0),
        ("the next blob number", old.next_blob.0, new.next_blob.0),
        ("the next inode id", old.next_inode.0, new.next_inode.0),
        ("the next commit number", old.next_commit.0, new.next_commit.0),
        ("the next number in the trash", old.next_trash, new.next_trash),
        ("the number of replicas made", old.copies_made, new.copies_made),
        ("the time of the last dropped reply", old.forgotten_before.0, new.forgotten_before.0),
    ];

    match counters.iter().find(|(_, old, new)| old > new) {
        Some((what, old, new)) => Err(format!("{what} fell from {old} to {new}")),
        None => Ok(counters.len() as u64),
    }
}

impl VersionsAreImmutable {
    /// Checks that blobs change only legally, and that new blobs have unused numbers.
    fn check_blobs(&mut self, tables: &StateTables) -> Result<u64, String> {
        let new_numbers = self.counters.next_blob..tables.counters.next_blob;
        for (blob, record) in &tables.blobs {
            let new_state = KnownBlob::of(record);
            match self.blobs.insert(*blob, new_state) {
                Some(old_state) if new_state.can_follow(&old_state) => {}
                Some(old_state) => {
                    return Err(format!("blob {blob} was {old_state:?}, and is {new_state:?}"));
                }
                // A small blob gets a number that a leader reserved earlier.
                None if new_numbers.contains(blob) || self.counters.is_reserved(*blob) => {}
                // A replay makes blobs of a journal's records.
                None if self
                    .open_journals
                    .iter()
                    .any(|first| (first.0..first.0 + JOURNAL_NUMBERS).contains(&blob.0)) => {}
                None => {
                    return Err(format!("blob {blob} is new, but new numbers are {new_numbers:?}"));
                }
            }
        }

        let journals = tables.journals.iter();
        let open = journals.filter(|(_, journal)| matches!(journal.phase, JournalPhase::Open(_)));
        self.open_journals = open.map(|(number, _)| *number).collect();

        // Remember removed blobs as freed, so that their reappearance is detected.
        for (_, removed_blob) in
            self.blobs.iter_mut().filter(|(blob, _)| !tables.blobs.contains_key(blob))
        {
            removed_blob.stage = BlobStage::Freed;
        }
        Ok(tables.blobs.len() as u64)
    }

    /// Checks that inodes change only legally, and that no inode id is used twice.
    fn check_inodes(&mut self, tables: &StateTables) -> Result<u64, String> {
        let new_ids = self.counters.next_inode..tables.counters.next_inode;
        for (inode, record) in &tables.inodes {
            let new_state = KnownInode::of(record);
            let was_available = || {
                new_ids.contains(inode)
                    || *inode == InodeId::ROOT
                    || is_unused(&self.reservations, *inode)
            };
            match self.inodes.insert(*inode, new_state) {
                Some(old_state) if new_state.can_follow(&old_state) => {}
                Some(old_state) => {
                    return Err(format!("inode {inode} was {old_state:?}, and is {new_state:?}"));
                }
                // A new inode needs an id that was available at the last check and no longer is.
                None if was_available() && !is_unused(&tables.reservations, *inode) => {}
                None => {
                    return Err(format!(
                        "inode {inode} is new, but its id was used or can be used again; new ids \
                         are {new_ids:?}"
                    ));
                }
            }
        }

        if self.inodes.len() > tables.inodes.len() {
            self.inodes.retain(|inode, _| tables.inodes.contains_key(inode));
        }

        // An existing reservation must keep its used ids marked, and a new one must contain only
        // new ids.
        for (first_id, reservation) in &tables.reservations {
            let is_valid = match self.reservations.get(first_id) {
                Some(old) => old
                    .used
                    .iter()
                    .zip(reservation.used)
                    .all(|(old_bits, new_bits)| old_bits & !new_bits == 0),
                None => new_ids.contains(first_id) && first_id.0 + RESERVED_INODES <= new_ids.end.0,
            };
            if !is_valid {
                return Err(format!("the reservation that starts at inode {first_id} reuses ids"));
            }
        }

        self.reservations.clone_from(&tables.reservations);
        Ok(tables.inodes.len() as u64)
    }

    /// Checks that a group's epoch never decreases, and that each epoch has one placement.
    fn check_groups(&mut self, tables: &StateTables) -> Result<u64, String> {
        let mut comparisons = 0;
        for ((blob, index), group) in &tables.groups {
            let placements = self.placements.entry((*blob, *index)).or_default();
            let highest_epoch = placements.last_key_value().map(|(epoch, _)| *epoch);
            let current_epoch = group.current().epoch;
            if highest_epoch.is_some_and(|highest_epoch| current_epoch < highest_epoch) {
                return Err(format!(
                    "group {index} of blob {blob} is back at epoch {current_epoch}"
                ));
            }

            for placement in group.placements() {
                let nodes: Vec<NodeId> = placement.nodes.iter().map(|placed| placed.node).collect();
                let epoch = placement.epoch;
                let old_nodes = placements.entry(epoch).or_insert_with(|| nodes.clone());
                if *old_nodes != nodes {
                    return Err(format!(
                        "epoch {epoch} of group {index} of blob {blob} was placed on \
                         {old_nodes:?} and on {nodes:?}"
                    ));
                }
                comparisons += 1;
            }
        }

        Ok(comparisons)
    }

    /// Checks that a chunk keeps its epoch and checksum once its upload has ended.
    fn check_chunks(&mut self, state: &NewestState) -> Result<u64, String> {
        for chunk in state.chunks.values() {
            if self
                .blobs
                .get(&chunk.chunk.blob.number)
                .is_none_or(|blob| blob.stage == BlobStage::Open)
            {
                continue;
            }

            // After a recovery, parity has no checksum until a node finds it.
            if chunk.checksum == Digest::UNKNOWN {
                continue;
            }

            let id = chunk.chunk;
            let Some((old_epoch, old_checksum)) =
                self.chunks.insert(id, (chunk.epoch, chunk.checksum))
            else {
                continue;
            };

            // Parity that is deleted and recomputed gets a later epoch, but has the same bytes.
            // Parity that is found after a recovery can have any epoch.
            let is_new_parity = id.index.group().is_parity()
                && (old_epoch < chunk.epoch || state.tables.was_recovered);
            let is_valid_epoch = old_epoch == chunk.epoch || is_new_parity;
            if old_checksum != chunk.checksum || !is_valid_epoch {
                return Err(format!(
                    "chunk {id} was {old_checksum} of epoch {old_epoch}, and is {} of epoch {}",
                    chunk.checksum, chunk.epoch
                ));
            }
        }

        Ok(self.chunks.len() as u64)
    }
}

impl Invariant for VersionsAreImmutable {
    const NAME: &'static str = "versions-are-immutable";
    const STATEMENT: &'static str = "Ids are never reused, epochs and times never fall, and the \
                                     bytes of a blob or a revision never change.";

    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        let Some(state) = &evidence.view.newest_state else { return Ok(0) };
        let tables = &*state.tables;

        let comparisons = check_counters(&self.counters, &tables.counters)?
            + self.check_blobs(tables)?
            + self.check_inodes(tables)?
            + self
                .revisions
                .check(tables, self.counters.next_commit..tables.counters.next_commit)?
            + self.check_groups(tables)?
            + self.check_chunks(state)?;

        self.counters = tables.counters.clone();
        Ok(comparisons)
    }
}

#[cfg(test)]
mod tests;
