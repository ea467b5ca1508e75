//! Remembers the files whose cacheable attributes a thread may not have handled yet.
//!
//! A thread can stall for any time before it handles a reply, and only its next request shows that
//! it has. These records outlive the files' inodes, which the mount may evict meanwhile. See
//! `state/kernel_view.rs` for the harm that such a reply can do.

use crate::inode::BloomFilter;
use crate::limit::THREADS_MAX;
use dfs_client::InodeId;
use std::collections::{BTreeMap, BTreeSet};

/// The last reply to each thread that has sent no request since.
#[derive(Default)]
pub struct UnhandledReplies {
    by_thread: BTreeMap<u32, InodeId>,
    by_file: BTreeSet<(InodeId, u32)>,
    /// The files in replies to unknown threads, and to threads that did not fit into the maps.
    untracked: BloomFilter,
}

impl UnhandledReplies {
    /// Records a reply about `file`. All unknown threads have the id 0.
    pub fn insert(&mut self, thread: u32, file: InodeId) {
        if thread == 0 {
            self.untracked.insert(&file);
            return;
        }

        self.confirm(thread);
        if self.by_thread.len() >= THREADS_MAX
            && let Some((other_thread, other_file)) = self.by_thread.pop_first()
        {
            self.by_file.remove(&(other_file, other_thread));
            self.untracked.insert(&other_file);
        }

        self.by_thread.insert(thread, file);
        self.by_file.insert((file, thread));
    }

    /// Records a request of `thread`, which has therefore handled its last reply.
    pub fn confirm(&mut self, thread: u32) {
        if let Some(file) = self.by_thread.remove(&thread) {
            self.by_file.remove(&(file, thread));
        }
    }

    pub fn may_contain(&self, file: InodeId) -> bool {
        self.by_file.range((file, 0)..=(file, u32::MAX)).next().is_some()
            || self.untracked.may_contain(&file)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_next_request_of_its_thread_confirms_a_reply() {
        let mut replies = UnhandledReplies::default();
        for thread in 0..=THREADS_MAX as u32 + 1 {
            replies.insert(thread, InodeId(thread.into()));
        }
        for thread in [0, 1, 2] {
            replies.confirm(thread);
        }

        // Thread 0 is unknown, and thread 1 did not fit.
        let are_unhandled = [0, 1, 2, 3].map(|file| replies.may_contain(InodeId(file)));
        assert_eq!(are_unhandled, [true, true, false, true]);
        assert_eq!(replies.by_file.len(), THREADS_MAX - 1);
    }
}
