//! Remembers the names that a system call may be using without a lookup of its own thread.
//!
//! These are the names that the kernel may cache, and those that unknown threads have looked up. A
//! rename that starts from such a name must not find the same inode under its new name: see
//! `names/thread_table.rs`. The records outlive their inodes, which a long listing soon evicts.

use crate::entry_name::EntryName;
use crate::limit::{CACHED_NAME_OVERHEAD_BYTES, CACHED_NAMES_BYTES_MAX, CACHED_NAMES_PER_INODE};
use dfs_client::InodeId;
use std::collections::BTreeMap;
use tokio::time::Instant;

/// The most recent of those names, by inode.
#[derive(Default)]
pub struct CachedNames {
    /// Each inode's names, oldest first.
    recent: BTreeMap<InodeId, Vec<CachedName>>,
    /// The memory of the names that were added to `recent`.
    recent_bytes: usize,
    /// The previous `recent`. An inode is in at most one of the two.
    older: BTreeMap<InodeId, Vec<CachedName>>,
}

struct CachedName {
    name: EntryName,
    /// When the kernel last got this name.
    sent_at: Instant,
    /// Another name of the inode, to which no rename from this name is in progress.
    safe_target: Option<EntryName>,
}

impl CachedNames {
    /// Records that the kernel got a name of an inode at `sent_at`.
    pub fn insert(&mut self, inode: InodeId, name: EntryName, mut sent_at: Instant) {
        if self.recent_bytes >= CACHED_NAMES_BYTES_MAX / 2 {
            self.older = std::mem::take(&mut self.recent);
            self.recent_bytes = 0;
        }

        let mut names = match self.recent.remove(&inode) {
            Some(names) => {
                self.recent_bytes -= bytes_of(&names).min(self.recent_bytes);
                names
            }
            None => self.older.remove(&inode).unwrap_or_default(),
        };

        if let Some(index) = names.iter().position(|other| other.name == name) {
            sent_at = sent_at.max(names.remove(index).sent_at);
        } else if names.len() == CACHED_NAMES_PER_INODE {
            names.remove(0);
        }
        names.reserve_exact(1);
        names.push(CachedName { name, sent_at, safe_target: None });

        self.recent_bytes += bytes_of(&names);
        self.recent.insert(inode, names);
    }

    /// Returns an inode's names that were sent after `time`, and may be being renamed to `target`.
    pub fn sources(
        &self,
        inode: InodeId,
        target: &EntryName,
        time: Option<Instant>,
    ) -> Vec<EntryName> {
        let names = self.recent.get(&inode).or_else(|| self.older.get(&inode));
        names
            .into_iter()
            .flatten()
            .filter(|source| source.name != *target && time < Some(source.sent_at))
            .filter(|source| source.safe_target.as_ref() != Some(target))
            .map(|source| source.name.clone())
            .collect()
    }

    /// Records that no rename to `target` is in progress, so its lookups need no refusal.
    pub fn handle_safe_target(&mut self, inode: InodeId, target: &EntryName) {
        for source in self.names_mut(inode).into_iter().flatten() {
            source.safe_target = Some(target.clone());
        }
    }

    /// Records this mount's rename of an inode. The kernel moves its entry.
    pub fn handle_renamed(&mut self, inode: InodeId, old: &EntryName, new: &EntryName) {
        for source in self.names_mut(inode).into_iter().flatten() {
            if source.name == *old {
                source.name = new.clone();
            }
        }
        self.handle_safe_target(inode, new);
    }

    /// Records this mount's removal of a name. The kernel drops its entry.
    pub fn handle_removed(&mut self, inode: InodeId, name: &EntryName) {
        if let Some(names) = self.names_mut(inode) {
            names.retain(|source| source.name != *name);
        }
    }

    fn names_mut(&mut self, inode: InodeId) -> Option<&mut Vec<CachedName>> {
        self.recent.get_mut(&inode).or_else(|| self.older.get_mut(&inode))
    }
}

fn bytes_of(names: &[CachedName]) -> usize {
    names.iter().map(|cached| CACHED_NAME_OVERHEAD_BYTES + cached.name.name.len()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOVED: InodeId = InodeId(3);

    fn name(text: &str) -> EntryName {
        EntryName::new(InodeId::ROOT, text)
    }

    #[test]
    fn a_third_name_hides_no_rename() {
        let mut names = CachedNames::default();
        let now = Instant::now();
        names.insert(MOVED, name("old"), now);

        names.handle_safe_target(MOVED, &name("third"));
        names.insert(MOVED, name("third"), now);
        assert_eq!(names.sources(MOVED, &name("third"), None), []);
        assert_eq!(names.sources(MOVED, &name("new"), None), [name("old"), name("third")]);
        assert_eq!(names.sources(MOVED, &name("new"), Some(now)), []);
    }

    #[test]
    fn only_the_oldest_names_are_dropped() {
        let count = (CACHED_NAMES_BYTES_MAX / CACHED_NAME_OVERHEAD_BYTES) as u64;
        let mut names = CachedNames::default();
        for number in 0..2 * count {
            names.insert(InodeId(number), name("old"), Instant::now());
        }

        let is_kept = |number| !names.sources(InodeId(number), &name("new"), None).is_empty();
        assert!(!is_kept(count - 1) && (2 * count - count / 3..2 * count).all(is_kept));
    }
}
