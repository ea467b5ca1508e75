//! Remembers the space that fallocate(2) has accepted, so that the mount does not promise it twice.
//!
//! The cluster stores no reservations. An entry can be outdated, because writes do not update it.
//! So the mount checks the other files again before it refuses an allocation.

use super::Reshaping;
use super::view::CommitPlanner;
use crate::limit::ALLOCATIONS_MAX;
use dfs_client::InodeId;
use std::collections::BTreeMap;
use std::ops::Range;

/// The space that one file was promised.
#[derive(Clone, Debug, Default)]
pub struct Allocation {
    /// The last promised range, joined with those that it touches.
    range: Range<u64>,
    /// The bytes of data that the file has once its ranges are filled.
    goal_bytes: u64,
    /// The bytes of data that it had in the cluster at the last check.
    data_bytes: u64,
    /// A smaller size shows that the file was truncated.
    size: u64,
}

impl Allocation {
    /// Returns the bytes that the file does not use yet.
    pub fn unused_bytes(&self) -> u64 {
        self.goal_bytes.saturating_sub(self.data_bytes)
    }

    /// Returns the file's allocation after `range` is added to it.
    pub fn with(&self, range: Range<u64>, file: &CommitPlanner<'_>) -> Allocation {
        let old = &self.range;
        let overlap = range.end.min(old.end).checked_sub(range.start.max(old.start));
        let new_bytes = file.missing_bytes(range.clone()).saturating_sub(overlap.unwrap_or(0));

        let data_bytes = file.stored_data_bytes();
        let goal_bytes = self.goal_bytes.max(data_bytes) + new_bytes;
        let goal_bytes = goal_bytes.min(file.size().max(range.end).max(old.end));

        let range = match overlap {
            Some(_) => range.start.min(old.start)..range.end.max(old.end),
            None => range,
        };
        Allocation { range, goal_bytes, data_bytes, size: file.size() }
    }
}

/// The allocations of all files, by their ids in the mount.
#[derive(Debug, Default)]
pub struct Allocations(BTreeMap<InodeId, Allocation>);

impl Allocations {
    pub fn get(&self, id: InodeId) -> Allocation {
        self.0.get(&id).cloned().unwrap_or_default()
    }

    pub fn files(&self) -> Vec<InodeId> {
        self.0.keys().copied().collect()
    }

    /// Returns the promised bytes of all files.
    pub fn unused_bytes(&self) -> u64 {
        self.0.values().map(Allocation::unused_bytes).sum()
    }

    /// Replaces a file's allocation. If there are too many, drops the smallest.
    pub fn set(&mut self, id: InodeId, allocation: Allocation) {
        if allocation.unused_bytes() == 0 {
            return self.remove(id);
        }

        self.0.insert(id, allocation);
        if self.0.len() > ALLOCATIONS_MAX
            && let Some((&smallest, _)) = self.0.iter().min_by_key(|(_, file)| file.unused_bytes())
        {
            self.remove(smallest);
        }
    }

    pub fn remove(&mut self, id: InodeId) {
        self.0.remove(&id);
    }

    /// Records a file's current size, and its bytes of data in the cluster.
    pub fn handle_checked(&mut self, id: InodeId, size: u64, data_bytes: u64) {
        match self.get(id) {
            allocation if size < allocation.size => self.remove(id),
            allocation => self.set(id, Allocation { data_bytes, ..allocation }),
        }
    }

    /// Ends a file's allocation if a truncation or a hole may give up a part of it.
    pub fn handle_reshaping(&mut self, id: InodeId, change: &Reshaping) {
        let Some(allocation) = self.0.get_mut(&id) else { return };
        match change {
            Reshaping::Extend(size) => allocation.size = allocation.size.max(*size),
            Reshaping::Truncate(size, _) if *size >= allocation.range.end => {
                allocation.size = *size;
            }
            Reshaping::Truncate(..) | Reshaping::Hole(_) => self.remove(id),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::tests::{Creation, created};

    #[test]
    fn ranges_count_once_until_they_are_filled_or_truncated() {
        let file = created(Creation::Plain);
        let id = file.id();
        let mut allocations = Allocations::default();

        for (range, expected) in [(0..60, 60), (0..60, 60), (40..100, 100), (500..510, 110)] {
            allocations.set(id, allocations.get(id).with(range, &file.plan()));
            assert_eq!(allocations.unused_bytes(), expected);
        }

        allocations.handle_reshaping(id, &Reshaping::Extend(510));
        allocations.handle_checked(id, 510, 70);
        assert_eq!(allocations.unused_bytes(), 40);
        allocations.handle_checked(id, 70, 70);
        assert!(allocations.files().is_empty());
    }
}
