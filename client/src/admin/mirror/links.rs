//! Keeps all names of a hard-linked file up to date if they cannot share one copy. See
//! docs/internals/mirrors.md.
//!
//! Such a file is *split*: it has one copy in each [region](super::region), or with versioning one
//! for each name. After a switch of the sites, several originals can share one copy instead. In
//! both cases a round edits no copy, but makes new ones.
//!
//! A diff lists only one name of a modified file, so the round must search for the others.

use super::MirrorError;
use super::walk::{KnownEntry, Walk};
use dfs_core::types::id::InodeId;
use dfs_core::wire::metadata::{FileInfo, ListEntry};
use std::collections::{BTreeMap, BTreeSet};

/// Counts the names of the source files that got a new copy, until all their names have one.
#[derive(Default)]
pub(super) struct PendingLinks(BTreeMap<InodeId, u32>);

impl PendingLinks {
    /// Counts one name of `original`.
    pub fn add(&mut self, original: &FileInfo) {
        let name_count = self.0.entry(original.inode).or_default();

        *name_count += 1;
        if *name_count >= original.links {
            self.0.remove(&original.inode);
        }
    }

    /// Returns the source files whose other names may still have an old copy.
    pub fn files(&self) -> BTreeSet<InodeId> {
        self.0.keys().copied().collect()
    }
}

impl Walk<'_> {
    /// Returns true if the previous round left a file and its copy with different hard links.
    pub(super) async fn is_split(
        &self,
        known_entry: &KnownEntry,
        goal_entry: &ListEntry,
    ) -> Result<bool, MirrorError> {
        let (ListEntry::File(copy), ListEntry::File(original)) = (&known_entry.copy, goal_entry)
        else {
            return Ok(false);
        };
        if copy.links == 1 && original.links == 1 {
            return Ok(false);
        }

        // The names at one site include those at the other, so equal counts mean equal names.
        match self.find_at_source(known_entry.in_base, None).await? {
            Some(ListEntry::File(in_base)) => Ok(in_base.links != copy.links),
            _ => Err(MirrorError::Differs),
        }
    }
}
