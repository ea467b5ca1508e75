//! Decides which file merges its extents next.

use crate::limit::{MERGES_MAX, MERGES_WAITING_MAX};
use dfs_client::{FileMerge, InodeId};
use std::collections::{BTreeMap, BTreeSet};

/// The mount's merges. Each file has at most one running and one waiting merge.
#[derive(Default)]
pub struct MergeQueue {
    waiting: BTreeMap<InodeId, FileMerge>,
    running: BTreeSet<InodeId>,
    /// The file whose merge started last. Files take turns in the order of their ids.
    last: Option<InodeId>,
}

impl MergeQueue {
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.running.is_empty()
    }

    /// Queues a merge, or combines it with the file's waiting one. A full queue drops it.
    pub fn add(&mut self, id: InodeId, merge: FileMerge) {
        if let Some(queued_merge) = self.waiting.get_mut(&id) {
            queued_merge.add(merge);
        } else if self.waiting.len() < MERGES_WAITING_MAX {
            self.waiting.insert(id, merge);
        }
    }

    /// Returns the next merge, if one can start.
    pub fn start(&mut self) -> Option<(InodeId, FileMerge)> {
        if self.running.len() >= MERGES_MAX {
            return None;
        }

        // Round robin: take the first id after `last`, or wrap around.
        let candidates = self.waiting.keys().copied().filter(|id| !self.running.contains(id));
        let id = candidates.min_by_key(|id| (Some(*id) <= self.last, *id))?;

        self.running.insert(id);
        self.last = Some(id);
        self.waiting.remove_entry(&id)
    }

    /// Records that a file's running merge has ended.
    pub fn finish(&mut self, id: InodeId) {
        self.running.remove(&id);
    }

    /// Records that all running merges were cancelled.
    pub fn forget_running(&mut self) {
        self.running.clear();
    }
}
