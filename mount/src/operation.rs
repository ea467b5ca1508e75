//! Groups the removals of each process into operations, which `undelete` undoes as a whole.
//!
//! An operation ends when its process creates or writes something. Otherwise, a journal that a database has deleted would come
//! back with the database, and roll back a transaction. Deleting the journal is the last step of a transaction, so the removal of a
//! tree, which begins with a listing, never continues an operation that began without one.

use crate::limit::{OPERATION_IDLE_MAX, OPERATIONS_MAX};
use dfs_client::OperationId;
use std::collections::BTreeMap;
use tokio::time::Instant;

/// What each process has done since it last wrote.
#[derive(Default)]
pub struct OperationTable(BTreeMap<u32, Activity>);

#[derive(Clone, Copy)]
struct Activity {
    operation: Option<OperationId>,
    has_listed: bool,
    used: Instant,
}

impl OperationTable {
    /// Returns the operation for a removal by a process. Calls `begin` if it needs a new one.
    pub fn join(&mut self, process: u32, now: Instant, begin: impl FnOnce() -> OperationId) -> OperationId {
        *self.activity(process, now).operation.get_or_insert_with(begin)
    }

    /// Records that a process has opened a directory.
    pub fn handle_listing(&mut self, process: u32, now: Instant) {
        let activity = self.activity(process, now);
        activity.operation.take_if(|_| !activity.has_listed);
        activity.has_listed = true;
    }

    fn activity(&mut self, process: u32, now: Instant) -> &mut Activity {
        let running = self.0.remove(&process).filter(|activity| now < activity.used + OPERATION_IDLE_MAX);
        if self.0.len() >= OPERATIONS_MAX
            && let Some((&oldest, _)) = self.0.iter().min_by_key(|(_, activity)| activity.used)
        {
            self.end(oldest);
        }
        let new = Activity { operation: None, has_listed: false, used: now };
        self.0.entry(process).or_insert(Activity { used: now, ..running.unwrap_or(new) })
    }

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
        let (mut table, now) = (OperationTable::default(), Instant::now());
        let join = |table: &mut OperationTable, process, now, new| table.join(process, now, || OperationId(new)).0;
        assert_eq!([(7, 1), (8, 2), (7, 3)].map(|(process, new)| join(&mut table, process, now, new)), [1, 2, 1]);
        table.end(7);
        assert_eq!([(7, 4), (8, 5)].map(|(process, new)| join(&mut table, process, now, new)), [4, 2]);
        assert_eq!(join(&mut table, 8, now + OPERATION_IDLE_MAX, 6), 6);
    }

    #[test]
    fn the_removal_of_a_tree_does_not_continue_the_removal_of_a_journal() {
        let (mut table, now) = (OperationTable::default(), Instant::now());
        table.handle_listing(7, now);
        table.end(7);
        assert_eq!(table.join(7, now, || OperationId(1)), OperationId(1));
        for new in [2, 3] {
            table.handle_listing(7, now);
            assert_eq!(table.join(7, now, || OperationId(new)), OperationId(2));
        }
    }

    #[test]
    fn short_processes_do_not_push_out_a_busy_one() {
        let (mut table, start) = (OperationTable::default(), Instant::now());
        for process in 1..2 * OPERATIONS_MAX as u32 {
            let now = start + Duration::from_micros(process.into());
            assert_eq!(table.join(0, now, || OperationId(process.into())), OperationId(1));
            table.join(process, now, || OperationId(0));
        }
        assert_eq!(table.0.len(), OPERATIONS_MAX);
    }
}
