//! Remembers the paths that only the target had while a mirror copied its files.
//!
//! The mirror deletes them in a second pass. If that pass finds any other path that the source
//! lacks, the path has vanished during the run.

use dfs_core::types::name::NameBytes;
use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hasher};

/// Maximum number of paths that one run deletes. Each takes about 16 bytes of memory.
pub const SURPLUS_PATHS_MAX: usize = 10_000_000;

/// A set of paths that stores only a hash of each.
///
/// A collision is harmless: the second pass deletes only paths that the source lacks.
#[derive(Debug, Default)]
pub struct SurplusPaths {
    hashes: BTreeSet<u64>,
    /// Number of inserted paths, including those beyond the limit.
    count: u64,
}

impl SurplusPaths {
    /// Adds a path. Beyond [`SURPLUS_PATHS_MAX`], only counts it.
    pub fn insert(&mut self, path: &NameBytes) {
        self.count += 1;
        if !self.has_overflowed() {
            self.hashes.insert(hash(path));
        }
    }

    pub fn contains(&self, path: &NameBytes) -> bool {
        self.hashes.contains(&hash(path))
    }

    pub fn count(&self) -> u64 {
        self.count
    }

    /// True if some of the inserted paths are not in the set.
    pub fn has_overflowed(&self) -> bool {
        self.count > SURPLUS_PATHS_MAX as u64
    }
}

fn hash(path: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(path);
    hasher.finish()
}
