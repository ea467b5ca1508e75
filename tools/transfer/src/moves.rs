//! Notices that a source directory may have been swapped for one whose files look the same.
//!
//! A rename raises the ctime of the directory, but not of the files below it. That matters only for
//! files with a fixed mtime, as in a reproducible build. Other mtimes differ in their nanoseconds.

use crate::entry::{Entry, Node};
use dfs_core::types::name::NameBytes;
use dfs_core::types::time::FileTime;

const NANOSECONDS_PER_SECOND: i64 = 1_000_000_000;

/// The directories above a scan's position that may have been moved, outermost first.
#[derive(Debug, Default)]
pub struct MovedDirectories(Vec<MovedDirectory>);

#[derive(Debug)]
struct MovedDirectory {
    path: NameBytes,
    /// The ctime.
    changed: FileTime,
}

impl MovedDirectories {
    /// Records the times of the directory that the scan enters.
    pub fn enter(&mut self, path: &[u8], modified: FileTime, changed: FileTime) {
        // A new or removed entry sets both times to the same value.
        if changed != modified {
            self.add(path, changed);
        }
    }

    /// Records that `path` may have led to another directory before `changed`.
    pub fn add(&mut self, path: &[u8], changed: FileTime) {
        self.0.retain(|directory| path.starts_with(&directory.path));
        self.0.push(MovedDirectory { path: path.into(), changed });
    }

    /// Raises the ctime of a file with a fixed mtime to that of the last move above it.
    pub fn raise_ctime(&self, entry: &mut Entry) {
        let Entry { path, node: Node::File(file) } = entry else { return };
        if file.attributes.modified.0 % NANOSECONDS_PER_SECOND != 0 {
            return;
        }

        for directory in self.0.iter().filter(|directory| path.starts_with(&directory.path)) {
            file.changed = file.changed.max(directory.changed);
        }
    }
}
