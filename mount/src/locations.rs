//! Keeps the locations of chunks from a lookup until the reads that follow it.

use crate::limit::{CACHE_TIME, LOCATED_FILES_MAX};
use dfs_client::FileInfo;
use dfs_core::id::{BlobNumber, Revision};
use dfs_core::wire::metadata::GroupPage;
use std::collections::VecDeque;
use tokio::time::Instant;

/// The chunk locations from recent lookups, oldest first.
#[derive(Default)]
pub struct RecentLocations(VecDeque<LocatedFile>);

struct LocatedFile {
    revision: Revision,
    /// Part of the cache key, because merging a file's extents changes its blob but not its
    /// revision.
    blob: Option<BlobNumber>,
    locations: GroupPage,
    found_at: Instant,
}

impl RecentLocations {
    /// Caches a file's chunk locations, if it has any. A full cache evicts its oldest entry.
    pub fn insert(&mut self, file: &FileInfo, locations: GroupPage, now: Instant) {
        if locations.groups.is_empty() {
            return;
        }

        if self.0.len() >= LOCATED_FILES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(LocatedFile {
            revision: file.revision(),
            blob: file.blob,
            locations,
            found_at: now,
        });
    }

    /// Returns the locations of a file, or an empty page if no recent ones are known.
    pub fn get(&self, file: &FileInfo, now: Instant) -> GroupPage {
        let mut fresh_entries =
            self.0.iter().rev().take_while(|entry| now < entry.found_at + CACHE_TIME);
        let entry = fresh_entries
            .find(|entry| entry.revision == file.revision() && entry.blob == file.blob);
        entry.map(|entry| entry.locations.clone()).unwrap_or_default()
    }
}
