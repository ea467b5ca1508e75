//! Tracks a storage node's newly written chunks until the leader says if files use them.
//!
//! A write token stays valid after its upload ends or moves to other storage nodes. Chunks written
//! with such a token count against no quota, so the node must find them long before its next
//! inventory.

use dfs_core::limit::RECENT_WRITES_MAX;
use dfs_core::model::InventoryRecord;
use dfs_core::types::id::Epoch;
use std::collections::BTreeMap;

/// Maximum number of rounds between two queries about a chunk (exponential backoff).
const PAUSE_ROUNDS_MAX: u32 = 64;

/// A storage node's recent writes, about which it queries the leader in periodic rounds.
#[derive(Debug, Default)]
pub struct RecentWrites {
    /// The number of rounds since each chunk was written.
    ages: BTreeMap<InventoryRecord, u32>,
    /// True if a write was dropped since the last round, because `ages` was full.
    has_overflowed: bool,
}

/// The recent writes that a storage node must check with the leader in one round.
#[derive(Debug, PartialEq, Eq)]
pub struct WriteRound {
    /// The chunks to ask the leader about, sorted.
    pub due: Vec<InventoryRecord>,
    /// True if writes went untracked since the last round. Only a full disk inventory finds them.
    pub has_overflowed: bool,
}

impl RecentWrites {
    /// Records a finished write. Failed writes count too, as they may have stored the chunk.
    ///
    /// A write in a later epoch makes the chunk's earlier replicas garbage, so these are due again.
    pub fn handle_write(&mut self, record: InventoryRecord) {
        if record.epoch > Epoch::FIRST && !record.chunk.index.group().is_parity() {
            let first = InventoryRecord { epoch: Epoch::FIRST, ..record };
            self.ages.range_mut(first..record).for_each(|(_, age)| *age = 0);

            // A restart forgets the writes of the upload that this one resumes.
            self.track(InventoryRecord { epoch: Epoch(record.epoch.0 - 1), ..record });
        }
        self.track(record);
    }

    fn track(&mut self, record: InventoryRecord) {
        if self.ages.len() < RECENT_WRITES_MAX {
            self.ages.insert(record, 0);
        } else {
            self.has_overflowed = true;
        }
    }

    /// Returns the recently written chunks to ask the leader about in this periodic round.
    ///
    /// Each call increments every chunk's `age`, its number of rounds since the write.
    pub fn next_round(&mut self) -> WriteRound {
        let mut due = Vec::new();
        for (record, age) in &mut self.ages {
            *age += 1;

            // Back off exponentially, up to a fixed interval.
            if age.is_power_of_two() || age.is_multiple_of(PAUSE_ROUNDS_MAX) {
                due.push(*record);
            }
        }

        WriteRound { due, has_overflowed: std::mem::take(&mut self.has_overflowed) }
    }

    /// Stops tracking a chunk, once it is known to belong to a file or has been deleted.
    ///
    /// A chunk of age zero stays tracked: it was written again after the leader was asked about it.
    pub fn handle_decided(&mut self, record: &InventoryRecord) {
        if self.ages.get(record) != Some(&0) {
            self.ages.remove(record);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_core::types::id::{BlobId, BlobNumber, ChunkId, ChunkIndex, Epoch};

    fn record(index: usize) -> InventoryRecord {
        let blob = BlobId { number: BlobNumber(1), random: 1 };
        InventoryRecord {
            chunk: ChunkId { blob, index: ChunkIndex(index as u32) },
            epoch: Epoch(1),
        }
    }

    /// A node backs off its queries about a new chunk until the leader says whether it is in use.
    #[test]
    fn a_node_asks_less_and_less_often_until_a_chunk_is_decided() {
        let mut writes = RecentWrites::default();
        writes.handle_write(record(0));
        let query_rounds: Vec<_> =
            (1..=200).filter(|_| !writes.next_round().due.is_empty()).collect();
        assert_eq!(query_rounds, [1, 2, 4, 8, 16, 32, 64, 128, 192]);

        // The chunk is written again before the leader's answer arrives, so it stays tracked.
        writes.handle_write(record(0));
        writes.handle_decided(&record(0));
        assert_eq!(writes.next_round().due, [record(0)], "the answer was about the earlier write");

        // No write precedes this second answer, so it ends the tracking.
        writes.handle_decided(&record(0));
        assert_eq!(writes.next_round().due, []);
    }

    #[test]
    fn a_chunk_that_is_sent_again_makes_its_earlier_replicas_due() {
        let in_epoch = |epoch| InventoryRecord { epoch: Epoch(epoch), ..record(0) };
        let mut writes = RecentWrites::default();
        writes.handle_write(in_epoch(1));
        writes.handle_write(record(1));
        for _ in 0..100 {
            writes.next_round();
        }

        writes.handle_write(in_epoch(3));
        assert_eq!(writes.next_round().due, [1, 2, 3].map(in_epoch));
    }

    /// If there are too many writes to track, the next round reports the overflow, once.
    #[test]
    fn writes_that_do_not_fit_ask_for_an_inventory() {
        let mut writes = RecentWrites::default();
        for index in 0..=RECENT_WRITES_MAX {
            writes.handle_write(record(index));
        }

        let round = writes.next_round();
        assert_eq!((round.due.len(), round.has_overflowed), (RECENT_WRITES_MAX, true));
        assert!(!writes.next_round().has_overflowed);
    }
}
