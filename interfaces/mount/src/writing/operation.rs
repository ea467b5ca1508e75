//! Groups the removals of each process into operations, which `undelete` undoes as a whole.
//!
//! A database deletes its journal to finish a transaction. If `undelete` later restored that
//! journal together with the database, the transaction would be rolled back. Two rules prevent
//! this:
//!
//! - An operation ends when its process creates or writes something.
//! - A process's first listing after that starts a new operation. Removing a tree always begins
//!   with a listing.

use crate::limit::{OPERATION_IDLE_MAX, OPERATIONS_MAX};
use dfs_client::OperationId;
use std::collections::BTreeMap;
use tokio::time::Instant;

/// Each process's activity since its last write, by process id.
#[derive(Default)]
pub struct OperationTable(BTreeMap<u32, Activity>);

#[derive(Clone, Copy)]
struct Activity {
    operation: Option<OperationId>,
    /// True if the process has opened a directory.
    has_listed: bool,
    used_at: Instant,
}

impl OperationTable {
    /// Returns the id that groups a process's removals. Calls `begin` if a new id is needed.
    pub fn join(
        &mut self,
        process: u32,
        now: Instant,
        begin: impl FnOnce() -> OperationId,
    ) -> OperationId {
        *self.activity(process, now).operation.get_or_insert_with(begin)
    }

    /// Records that a process has opened a directory.
    ///
    /// Its first listing after a write starts a new group of removals, because `rm -r` begins that
    /// way.
    pub fn handle_listing(&mut self, process: u32, now: Instant) {
        let activity = self.activity(process, now);
        if !activity.has_listed {
            activity.operation = None;
        }
        activity.has_listed = true;
    }

    /// Returns a process's entry and marks it as used. An expired entry is reset.
    fn activity(&mut self, process: u32, now: Instant) -> &mut Activity {
        let current_activity =
            self.0.remove(&process).filter(|activity| now < activity.used_at + OPERATION_IDLE_MAX);

        // Evict the least recently used entry if the table is full.
        if self.0.len() >= OPERATIONS_MAX
            && let Some((&oldest, _)) = self.0.iter().min_by_key(|(_, activity)| activity.used_at)
        {
            self.end(oldest);
        }

        let new_activity = Activity { operation: None, has_listed: false, used_at: now };
        self.0
            .entry(process)
            .or_insert(Activity { used_at: now, ..current_activity.unwrap_or(new_activity) })
    }

    /// Ends a process's group of removals, so that its next removal gets a new operation id.
    pub fn end(&mut self, process: u32) {
        self.0.remove(&process);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_process_stays_in_its_operation_until_it_writes_or_pauses() {
        let mut table = OperationTable::default();
        let now = Instant::now();
        // Simulates a removal by `process`, and returns its operation id. That is `new` only if the
        // removal starts a new operation.
        let join = |table: &mut OperationTable, process, now, new| {
            table.join(process, now, || OperationId(new)).0
        };

        // Each pair is a process, and the id that it gets if it starts a new operation.
        assert_eq!(
            [(7, 1), (8, 2), (7, 3)].map(|(process, new)| join(&mut table, process, now, new)),
            [1, 2, 1]
        );

        // Process 7 writes, and so starts a new operation. Process 8 does so only after being idle.
        table.end(7);
        assert_eq!(
            [(7, 4), (8, 5)].map(|(process, new)| join(&mut table, process, now, new)),
            [4, 2]
        );
        assert_eq!(join(&mut table, 8, now + OPERATION_IDLE_MAX, 6), 6);
    }

    /// A process deletes a database journal and then runs `rm -r`. The two get different operation
    /// ids, so that `undelete` of the tree does not restore the journal.
    #[test]
    fn the_removal_of_a_tree_does_not_continue_the_removal_of_a_journal() {
        let mut table = OperationTable::default();
        let now = Instant::now();
        // Process 7 lists a directory and then writes, which resets its state.
        table.handle_listing(7, now);
        table.end(7);

        // It removes a journal in operation 1. Its next listing starts operation 2, which further
        // listings continue.
        assert_eq!(table.join(7, now, || OperationId(1)), OperationId(1));
        for new in [2, 3] {
            table.handle_listing(7, now);
            assert_eq!(table.join(7, now, || OperationId(new)), OperationId(2));
        }
    }

    #[test]
    fn short_processes_do_not_push_out_a_busy_one() {
        let mut table = OperationTable::default();
        let start = Instant::now();

        // Process 0 is active in each round, so it keeps its first operation while the others
        // overflow the table.
        for process in 1..2 * OPERATIONS_MAX as u32 {
            let now = start + Duration::from_micros(process.into());
            // `join` returns the process's operation id, and calls the closure only if it needs a
            // new one.
            assert_eq!(table.join(0, now, || OperationId(process.into())), OperationId(1));
            table.join(process, now, || OperationId(0));
        }

        assert_eq!(table.0.len(), OPERATIONS_MAX);
    }
}
