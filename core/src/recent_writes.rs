//! The chunks that clients have written to a storage node, until the metadata leader has said whether files use them.
//!
//! A token stays valid when its upload ends or gets other storage nodes. Quotas do not see what is written with it then, so the
//! node must find these chunks long before its next inventory.

use crate::limit::RECENT_WRITES_MAX;
use crate::model::InventoryRecord;
use std::collections::BTreeMap;

/// The number of rounds between two questions about a chunk doubles up to this.
const PAUSE_ROUNDS_MAX: u32 = 64;

/// The recent writes of one storage node. It asks about them in rounds.
#[derive(Debug, Default)]
pub struct RecentWrites {
    /// The number of rounds since each chunk was written.
    ages: BTreeMap<InventoryRecord, u32>,
    has_overflowed: bool,
}

/// The work of one round.
#[derive(Debug, PartialEq, Eq)]
pub struct WriteRound {
    /// The chunks to ask about, in order.
    pub due: Vec<InventoryRecord>,
    /// True if chunks did not fit since the last round. Only an inventory finds these.
    pub has_overflowed: bool,
}

impl RecentWrites {
    /// Records a write that has ended. One that has failed may have stored its chunk too.
    pub fn handle_write(&mut self, record: InventoryRecord) {
        if self.ages.len() < RECENT_WRITES_MAX {
            self.ages.insert(record, 0);
        } else {
            self.has_overflowed = true;
        }
    }

    /// Begins the next round.
    pub fn next_round(&mut self) -> WriteRound {
        let due = self.ages.iter_mut().filter_map(|(record, age)| {
            *age += 1;
            (age.is_power_of_two() || age.is_multiple_of(PAUSE_ROUNDS_MAX)).then_some(*record)
        });
        WriteRound { due: due.collect(), has_overflowed: std::mem::take(&mut self.has_overflowed) }
    }

    /// Forgets a chunk that a file uses, or that is deleted. It stays if it was written again since the round began.
    pub fn handle_decided(&mut self, record: &InventoryRecord) {
        if self.ages.get(record) != Some(&0) {
            self.ages.remove(record);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{BlobId, BlobNumber, ChunkId, ChunkIndex, Epoch};

    fn record(index: usize) -> InventoryRecord {
        let blob = BlobId { number: BlobNumber(1), random: 1 };
        InventoryRecord { chunk: ChunkId { blob, index: ChunkIndex(index as u32) }, epoch: Epoch(1) }
    }

    #[test]
    fn a_node_asks_less_and_less_often_until_a_chunk_is_decided() {
        let mut writes = RecentWrites::default();
        writes.handle_write(record(0));
        let asked = Vec::from_iter((1..=200).filter(|_| !writes.next_round().due.is_empty()));
        assert_eq!(asked, [1, 2, 4, 8, 16, 32, 64, 128, 192]);
        writes.handle_write(record(0));
        writes.handle_decided(&record(0));
        assert_eq!(writes.next_round().due, [record(0)], "the answer was about the earlier write");
        writes.handle_decided(&record(0));
        assert_eq!(writes.next_round().due, []);
    }

    #[test]
    fn writes_that_do_not_fit_ask_for_an_inventory() {
        let mut writes = RecentWrites::default();
        (0..=RECENT_WRITES_MAX).for_each(|index| writes.handle_write(record(index)));
        let round = writes.next_round();
        assert_eq!((round.due.len(), round.has_overflowed), (RECENT_WRITES_MAX, true));
        assert!(!writes.next_round().has_overflowed);
    }
}
