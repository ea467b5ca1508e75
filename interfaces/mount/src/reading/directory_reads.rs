//! Decides which files to prefetch, from the reads in each directory.
//!
//! The second file that is read in a directory starts the prefetch. A small directory is fetched
//! whole. In a large one, a window moves ahead of a program that reads the files in name order.

use crate::limit::{PREFETCH_WINDOW_FILES, READ_DIRECTORIES_MAX};
use dfs_client::InodeId;
use std::collections::VecDeque;

/// The directories in which files were read most recently, the newest first.
#[derive(Default)]
pub struct DirectoryReads(VecDeque<ReadDirectory>);

struct ReadDirectory {
    id: InodeId,
    last_name: Vec<u8>,
    /// The number of files that were read after the first.
    reads: usize,
}

impl DirectoryReads {
    /// Records the read of a file. If a prefetch is due, returns the name after which it starts.
    ///
    /// One is due at the second file, and then whenever half of a window was read. If several files
    /// of the previous directory were read, one is also due at the first file.
    pub fn handle_read(&mut self, id: InodeId, name: &[u8]) -> Option<Vec<u8>> {
        let position = self.0.iter().position(|directory| directory.id == id);
        let Some(directory) = position.and_then(|position| self.0.remove(position)) else {
            let is_walk = self.0.front().is_some_and(|previous| previous.reads >= 2);
            self.0.push_front(ReadDirectory { id, last_name: name.to_vec(), reads: 0 });
            self.0.truncate(READ_DIRECTORIES_MAX);
            return is_walk.then(Vec::new);
        };
        self.0.push_front(directory);

        let directory = self.0.front_mut().filter(|directory| directory.last_name != name)?;
        let previous_name = std::mem::replace(&mut directory.last_name, name.to_vec());
        directory.reads += 1;
        (directory.reads % (PREFETCH_WINDOW_FILES / 2) == 1).then_some(previous_name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefetch_is_due_at_the_second_file_and_after_each_half_window() {
        let mut reads = DirectoryReads::default();
        let mut due_names = Vec::new();

        // Neither repeated reads nor other directories count.
        for name in (0..70).flat_map(|name| [name, name]) {
            reads.handle_read(InodeId(100 + u64::from(name)), b"other");
            if reads.handle_read(InodeId(2), &[name]).is_some() {
                due_names.push(name);
            }
        }

        assert_eq!(due_names, [1u8, 33, 65]);

        for id in 0..2 * READ_DIRECTORIES_MAX as u64 {
            reads.handle_read(InodeId(id), b"other");
        }
        assert_eq!(reads.0.len(), READ_DIRECTORIES_MAX);
    }

    #[test]
    fn a_walk_prefetches_at_the_first_file_until_it_reads_single_files() {
        let mut reads = DirectoryReads::default();
        for name in [b"a", b"b", b"c"] {
            reads.handle_read(InodeId(2), name);
        }

        assert_eq!(reads.handle_read(InodeId(3), b"a"), Some(Vec::new()));
        assert_eq!(reads.handle_read(InodeId(4), b"a"), None);
    }
}
