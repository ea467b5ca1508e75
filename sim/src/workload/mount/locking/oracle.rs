//! Checks that a lock provides mutual exclusion, from the results of its holders' calls.
//!
//! A *turn* lasts from the return of a lock call until the unlock. Turns may overlap, because a
//! paused holder does not know that it has lost its lock. It may also read old values. But of two
//! such holders only one may change anything:
//!
//! - Only one turn stores each count. Otherwise an increment is lost.
//! - If turn A makes a successful change while turn B is open, all later changes by B must fail.

use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// The size of a value in its file, in bytes.
pub const VALUE_BYTES: u64 = 16;

/// Identifies a turn: one period in which a program believes that it holds the lock. Starts at 1.
pub type Turn = u64;

/// A value of the counter, and the turn that wrote it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct CounterValue {
    count: u64,
    turn: Turn,
}

/// The oracle's state at the start of a change.
#[derive(Clone, Copy, Debug)]
pub struct PendingChange {
    turn: Turn,
    /// The latest turn that began before the change.
    last_turn: Turn,
    /// A turn that is known to have taken over the lock before the change.
    successor: Option<Turn>,
}

/// Tracks the turns and values of one counter.
#[derive(Debug, Default)]
pub struct CounterOracle {
    last_turn: Turn,
    /// Maps each open turn to the turn that is known to have taken over its lock, if any.
    open: BTreeMap<Turn, Option<Turn>>,
    /// The values that programs have tried to write.
    written: BTreeSet<CounterValue>,
    /// Maps each count that was acknowledged or read to the turn that wrote it.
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
    /// Records that a program has taken the lock, and returns the number of its turn as the holder.
    pub fn begin_turn(&mut self) -> Turn {
        self.last_turn += 1;
        self.open.insert(self.last_turn, None);
        self.last_turn
    }

    pub fn end_turn(&mut self, turn: Turn) {
        self.open.remove(&turn);
    }

    /// Checks the counter that a lock holder read. Returns the value that it must write next.
    pub fn handle_read(&mut self, turn: Turn, bytes: &[u8]) -> Result<CounterValue, String> {
        let is_known = |value: &CounterValue| {
            *value == CounterValue::default() || self.written.contains(value)
        };
        let Some(value) = CounterValue::decode(bytes).filter(is_known) else {
            return Err(format!("no turn wrote {bytes:?}"));
        };
        // Reading a value proves that it was stored, even if its writer never got a reply.
        self.handle_stored(value)?;

        let next = CounterValue { count: value.count + 1, turn };
        self.written.insert(next);
        Ok(next)
    }

    /// Records a value that was acknowledged or read. Fails if another lock holder stored the same
    /// count.
    pub fn handle_stored(
        &mut self,
        CounterValue { count, turn }: CounterValue,
    ) -> Result<(), String> {
        let first_turn = *self.stored.entry(count).or_insert(turn);
        if first_turn != turn {
            return Err(format!(
                "an increment is lost: turns {first_turn} and {turn} both stored {count}"
            ));
        }
        Ok(())
    }

    /// Notes, just before a lock holder makes a change, whether it is known to have lost the lock.
    pub fn begin_change(&self, turn: Turn) -> PendingChange {
        PendingChange { turn, last_turn: self.last_turn, successor: self.open[&turn] }
    }

    /// Records that a lock holder's change succeeded. Fails if it had already lost the lock.
    pub fn handle_changed(
        &mut self,
        PendingChange { turn, last_turn, successor }: PendingChange,
    ) -> Result<(), String> {
        if let Some(successor) = successor {
            return Err(format!(
                "turn {turn} has changed something after turn {successor} had taken over its lock"
            ));
        }

        // The success proves that this holder had the lock, so all others that took it before the
        // change have lost it.
        for (other_turn, successor) in self.open.range_mut(..=last_turn) {
            if *other_turn != turn {
                *successor = Some(turn);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_of_two_increments_of_a_value_is_stored() {
        let mut oracle = CounterOracle::default();
        // Two lock holders both read zero, and both want to write one.
        let [first, second] = [(); 2].map(|()| {
            let turn = oracle.begin_turn();
            oracle.handle_read(turn, &CounterValue::default().encode()).unwrap()
        });

        // Once the second value is stored, a third holder must never see the first.
        assert!(
            oracle.handle_stored(second).is_ok() && oracle.handle_read(3, &second.encode()).is_ok()
        );
        assert!(
            oracle.handle_stored(first).is_err() && oracle.handle_read(3, &first.encode()).is_err()
        );

        // It must not see a value that was never written, or malformed bytes, either.
        assert!(oracle.handle_read(3, &CounterValue { count: 7, turn: 2 }.encode()).is_err());
        assert!(oracle.handle_read(3, &[]).is_err());
    }

    /// Once one lock holder has made a change, another may only finish a change that it began
    /// earlier.
    #[test]
    fn a_turn_changes_nothing_after_another_one_has_taken_over() {
        let mut oracle = CounterOracle::default();
        let loser = oracle.begin_turn();
        let winner = oracle.begin_turn();
        let early_change = oracle.begin_change(loser);

        assert!(oracle.handle_changed(oracle.begin_change(winner)).is_ok());
        assert!(oracle.handle_changed(oracle.begin_change(loser)).is_err());
        assert!(oracle.handle_changed(early_change).is_ok(), "its reply may be late");
    }

    /// A change that began before a second holder took the lock does not prove that the second has
    /// lost it.
    #[test]
    fn a_late_reply_does_not_count_against_the_next_turn() {
        let mut oracle = CounterOracle::default();
        let first = oracle.begin_turn();
        let change = oracle.begin_change(first);
        let second = oracle.begin_turn();

        assert!(
            oracle.handle_changed(change).is_ok()
                && oracle.handle_changed(oracle.begin_change(second)).is_ok()
        );
    }
}
