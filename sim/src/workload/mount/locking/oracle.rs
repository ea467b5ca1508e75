//! Decides whether the holders of one lock have excluded each other, from the results of their calls.
//!
//! A *turn* lasts from the return of a lock call until the unlock. Turns may overlap, because a paused holder does not know
//! that it has lost its lock. It may also read old values. But of two such holders only one may change anything:
//!
//! - Each value of the counter is the work of one turn. Otherwise an increment is lost.
//! - If a change by one turn has succeeded during another turn, the later changes of that other turn fail.

use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// The size of a value in its file, in bytes.
pub const VALUE_BYTES: u64 = 16;

/// The number of a turn. Turns are numbered from 1 as they begin.
pub type Turn = u64;

/// A value of the counter, and the turn that has written it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct CounterValue {
    count: u64,
    turn: Turn,
}

/// A change whose call has begun.
#[derive(Clone, Copy, Debug)]
pub struct BegunChange {
    turn: Turn,
    /// The last turn that had begun.
    last_turn: Turn,
    /// A turn that had certainly taken over the lock.
    successor: Option<Turn>,
}

#[derive(Debug, Default)]
pub struct CounterOracle {
    last_turn: Turn,
    /// The turns that have not ended, each with a turn that has certainly taken over its lock.
    open: BTreeMap<Turn, Option<Turn>>,
    /// The values that programs have tried to write.
    written: BTreeSet<CounterValue>,
    /// The turn of each count that was acknowledged or read.
    stored: BTreeMap<u64, Turn>,
}

impl CounterValue {
    pub fn encode(self) -> Bytes {
        [self.count.to_be_bytes(), self.turn.to_be_bytes()].concat().into()
    }

    fn decode(bytes: &[u8]) -> Option<CounterValue> {
        let ([count, turn], []) = bytes.as_chunks() else { return None };
        Some(CounterValue { count: u64::from_be_bytes(*count), turn: u64::from_be_bytes(*turn) })
    }
}

impl CounterOracle {
    pub fn begin_turn(&mut self) -> Turn {
        self.last_turn += 1;
        self.open.insert(self.last_turn, None);
        self.last_turn
    }

    pub fn end_turn(&mut self, turn: Turn) {
        self.open.remove(&turn);
    }

    /// Handles the bytes that a turn has read. Returns the value that it must write.
    pub fn handle_read(&mut self, turn: Turn, bytes: &[u8]) -> Result<CounterValue, String> {
        let is_known = |value: &CounterValue| *value == CounterValue::default() || self.written.contains(value);
        let found = CounterValue::decode(bytes).filter(is_known).ok_or_else(|| format!("nobody wrote {bytes:?}"))?;
        self.handle_stored(found)?;
        let next = CounterValue { count: found.count + 1, turn };
        self.written.insert(next);
        Ok(next)
    }

    /// Handles a value that was acknowledged or read.
    pub fn handle_stored(&mut self, CounterValue { count, turn }: CounterValue) -> Result<(), String> {
        match *self.stored.entry(count).or_insert(turn) {
            first if first == turn => Ok(()),
            first => Err(format!("an increment is lost: the turns {first} and {turn} have both stored {count}")),
        }
    }

    pub fn begin_change(&self, turn: Turn) -> BegunChange {
        BegunChange { turn, last_turn: self.last_turn, successor: self.open[&turn] }
    }

    /// Handles the success of a change in the cluster.
    pub fn handle_changed(&mut self, BegunChange { turn, last_turn, successor }: BegunChange) -> Result<(), String> {
        if let Some(successor) = successor {
            return Err(format!("turn {turn} has changed something after turn {successor} had taken over its lock"));
        }
        self.open.range_mut(..=last_turn).filter(|(other, _)| **other != turn).for_each(|(_, by)| *by = Some(turn));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_of_two_increments_of_a_value_is_stored() {
        let mut oracle = CounterOracle::default();
        let [first, second] = [(); 2].map(|()| {
            let turn = oracle.begin_turn();
            oracle.handle_read(turn, &CounterValue::default().encode()).unwrap()
        });
        assert!(oracle.handle_stored(second).is_ok() && oracle.handle_read(3, &second.encode()).is_ok());
        assert!(oracle.handle_stored(first).is_err() && oracle.handle_read(3, &first.encode()).is_err());
        assert!(oracle.handle_read(3, &CounterValue { count: 7, turn: 2 }.encode()).is_err());
        assert!(oracle.handle_read(3, &[]).is_err());
    }

    #[test]
    fn a_turn_changes_nothing_after_another_one_has_taken_over() {
        let mut oracle = CounterOracle::default();
        let (loser, winner) = (oracle.begin_turn(), oracle.begin_turn());
        let early = oracle.begin_change(loser);
        assert!(oracle.handle_changed(oracle.begin_change(winner)).is_ok());
        assert!(oracle.handle_changed(oracle.begin_change(loser)).is_err());
        assert!(oracle.handle_changed(early).is_ok(), "its reply may be late");
    }

    #[test]
    fn a_late_reply_does_not_count_against_the_next_turn() {
        let mut oracle = CounterOracle::default();
        let first = oracle.begin_turn();
        let (change, second) = (oracle.begin_change(first), oracle.begin_turn());
        assert!(oracle.handle_changed(change).is_ok() && oracle.handle_changed(oracle.begin_change(second)).is_ok());
    }
}
