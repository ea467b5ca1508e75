//! Recognises the threads that copy files in bulk, as `tar`, `cp` and git do (ADR 0118).
//!
//! By default, only their exclusive creates are deferred. Any other one may be a lock.

use crate::limit::{COPY_PAUSE_MAX, COPYING_THREADS_MAX};
use dfs_core::limit::BULK_COPY_FILES;
use std::collections::{BTreeMap, VecDeque};
use tokio::time::Instant;

/// The latest exclusive creates of each thread. `F` identifies a file and its name.
pub struct BulkCopies<F>(BTreeMap<u32, RecentCreates<F>>);

struct RecentCreates<F> {
    /// Oldest first.
    files: VecDeque<F>,
    last_at: Instant,
}

impl<F> BulkCopies<F> {
    pub fn new() -> BulkCopies<F> {
        BulkCopies(BTreeMap::new())
    }

    /// Records an exclusive create. Returns true if its thread copies in bulk.
    ///
    /// `is_copy` returns true if an earlier file got data, was closed, and still has its name.
    pub fn handle_create(
        &mut self,
        thread: u32,
        file: F,
        now: Instant,
        is_copy: impl Fn(&F) -> bool,
    ) -> bool {
        // After a pause, the id may belong to another thread. Zero stands for all unknown threads.
        self.0.retain(|_, creates| now < creates.last_at + COPY_PAUSE_MAX);
        if thread == 0 || (self.0.len() >= COPYING_THREADS_MAX && !self.0.contains_key(&thread)) {
            return false;
        }

        let mut files = self.0.remove(&thread).map_or_default(|creates| creates.files);
        let is_full = files.len() == BULK_COPY_FILES;
        let is_bulk_copy = is_full && files.iter().rev().all(is_copy);

        if is_full {
            files.pop_front();
        }
        files.push_back(file);
        self.0.insert(thread, RecentCreates { files, last_at: now });
        is_bulk_copy
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates one file more than a bulk copy needs. Returns the number of deferred creates.
    fn copy(copies: &mut BulkCopies<bool>, thread: u32, now: Instant) -> usize {
        let creates = 0..=BULK_COPY_FILES;
        creates.filter(|_| copies.handle_create(thread, true, now, |is_copy| *is_copy)).count()
    }

    #[test]
    fn a_lock_file_or_a_pause_ends_a_bulk_copy() {
        let mut copies = BulkCopies::new();
        let now = Instant::now();
        assert_eq!(copy(&mut copies, 7, now), 1);
        assert_eq!(copy(&mut copies, 7, now), BULK_COPY_FILES + 1);

        assert!(copies.handle_create(7, false, now, |is_copy| *is_copy));
        assert_eq!(copy(&mut copies, 7, now), 1);
        assert_eq!(copy(&mut copies, 7, now + COPY_PAUSE_MAX), 1);
    }

    #[test]
    fn unknown_threads_and_those_beyond_the_limit_never_copy_in_bulk() {
        let mut copies = BulkCopies::new();
        let now = Instant::now();

        for thread in 0..2 * COPYING_THREADS_MAX {
            let is_tracked = (1..=COPYING_THREADS_MAX).contains(&thread);
            assert_eq!(copy(&mut copies, thread as u32, now), usize::from(is_tracked));
        }
    }
}
