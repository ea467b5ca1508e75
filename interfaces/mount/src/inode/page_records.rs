//! Remembers which revisions the kernel's pages belong to, for files whose inodes were evicted.
//!
//! Without a record, the next `open` must drop a file's pages. A record needs a fiftieth of an
//! inode's memory, so a large tree stays in the kernel's cache.

use crate::limit::PAGE_RECORD_BYTES;
use dfs_client::{InodeId, Revision};
use dfs_core::types::id::CommitNumber;
use std::collections::BTreeMap;

/// The revision of each file's cached pages, in bounded memory.
pub struct PageRecords {
    commits: BTreeMap<InodeId, CommitNumber>,
    count_max: usize,
}

impl PageRecords {
    pub fn new(bytes_max: usize) -> PageRecords {
        PageRecords { commits: BTreeMap::new(), count_max: bytes_max / PAGE_RECORD_BYTES }
    }

    /// Adds a record. If there are too many, drops that of the oldest file.
    pub fn insert(&mut self, revision: Revision) {
        self.commits.insert(revision.inode, revision.commit);
        if self.commits.len() > self.count_max {
            self.commits.pop_first();
        }
    }

    pub fn contains(&self, revision: Revision) -> bool {
        self.commits.get(&revision.inode) == Some(&revision.commit)
    }

    /// Removes and returns a file's record.
    pub fn take(&mut self, inode: InodeId) -> Option<Revision> {
        self.commits.remove(&inode).map(|commit| Revision { inode, commit })
    }
}
