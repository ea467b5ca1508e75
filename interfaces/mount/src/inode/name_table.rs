//! The names under which the mount has found or created inodes.
//!
//! Other clients can change names at any time, so these may be stale. They tell the mount which
//! inode the kernel expects when it removes or renames a name.
//!
//! The table also keeps *former* names, which another client has taken from their inodes. The kernel
//! has an entry for such a name until a lookup of it fails.

use super::bloom_filter::BloomFilter;
use crate::entry_name::EntryName;
use dfs_client::{FileName, InodeId, NameBytes};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::path::PathBuf;
use tokio::time::Instant;

/// Whether the kernel has an entry for a name, which may have expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KernelEntry {
    /// It is a known or a former name. The kernel drops entries only under memory pressure.
    Likely,
    /// The mount may have forgotten the name to save memory.
    Possible,
    Absent,
}

/// Maps names to inodes, and inodes to their names.
#[derive(Default)]
pub struct NameTable {
    inodes: BTreeMap<EntryName, NamedInode>,
    names: BTreeMap<InodeId, BTreeSet<EntryName>>,
    /// The names that were dropped to save memory, although the kernel may have entries for them.
    forgotten: BloomFilter,
}

struct NamedInode {
    id: InodeId,
    /// When the inode was last known to have the name, or `None` for a former name.
    seen_at: Option<Instant>,
}

impl NameTable {
    pub fn get(&self, name: &EntryName) -> Option<InodeId> {
        self.inodes.get(name).filter(|inode| inode.seen_at.is_some()).map(|inode| inode.id)
    }

    /// Returns whether the kernel has an entry for a name.
    pub fn kernel_entry(&self, name: &EntryName) -> KernelEntry {
        if self.inodes.contains_key(name) {
            KernelEntry::Likely
        } else if self.forgotten.may_contain(name) {
            KernelEntry::Possible
        } else {
            KernelEntry::Absent
        }
    }

    /// Returns true if the name was found or created after this time.
    pub fn is_newer(&self, name: &EntryName, time: Instant) -> bool {
        self.inodes.get(name).is_some_and(|inode| inode.seen_at > Some(time))
    }

    /// Returns an inode's known names.
    pub fn of(&self, inode: InodeId) -> impl Iterator<Item = &EntryName> {
        self.with_former(inode).filter(|name| self.get(name).is_some())
    }

    /// Returns an inode's known and former names.
    pub fn with_former(&self, inode: InodeId) -> impl ExactSizeIterator<Item = &EntryName> {
        self.names.get(&inode).map_or_default(BTreeSet::iter)
    }

    /// Returns the names in a directory with their inodes, sorted.
    pub fn entries(&self, directory: InodeId) -> impl Iterator<Item = (&OsStr, InodeId)> {
        let entries = self.inodes.range(EntryName::new(directory, "")..);
        entries
            .take_while(move |(name, _)| name.directory == directory)
            .filter(|(_, inode)| inode.seen_at.is_some())
            .map(|(name, inode)| (&*name.name, inode.id))
    }

    /// Records that `name` referred to `inode` at the time `seen_at`, replacing any other inode.
    pub fn insert(&mut self, name: EntryName, inode: InodeId, seen_at: Instant) {
        self.remove(&name);
        self.names.entry(inode).or_default().insert(name.clone());
        let seen_at = Some(seen_at);
        self.inodes.insert(name, NamedInode { id: inode, seen_at });
    }

    pub fn remove(&mut self, name: &EntryName) {
        let Some(NamedInode { id: inode, .. }) = self.inodes.remove(name) else { return };
        let Some(names) = self.names.get_mut(&inode) else { return };

        if names.remove(name) && names.is_empty() {
            self.names.remove(&inode);
        }
    }

    /// Turns a known name into a former one.
    pub fn retire(&mut self, name: &EntryName) {
        if let Some(inode) = self.inodes.get_mut(name) {
            inode.seen_at = None;
        }
    }

    /// Takes away the names of an inode, except those that were found after the time `until`.
    ///
    /// Up to `former_max` of them stay as former names.
    pub fn remove_old(&mut self, inode: InodeId, until: Instant, former_max: usize) {
        let old_names: Vec<EntryName> =
            self.with_former(inode).filter(|name| !self.is_newer(name, until)).cloned().collect();

        for (index, name) in old_names.iter().enumerate() {
            if index < former_max {
                self.retire(name);
            } else {
                self.remove(name);
                self.forgotten.insert(name);
            }
        }
    }

    /// Forgets a directory's former names in `parent`, where the kernel gets a new entry for it.
    ///
    /// The kernel has one entry for a directory, and moves it. From another parent, that fails if a
    /// lock is taken, and the mount does not learn of it (`__d_unalias` in `fs/dcache.c`).
    pub fn handle_moved_entry(&mut self, directory: InodeId, parent: InodeId) {
        let is_moved = |name: &&EntryName| name.directory == parent && self.get(name).is_none();
        let moved_names: Vec<EntryName> =
            self.with_former(directory).filter(is_moved).cloned().collect();

        for name in &moved_names {
            self.remove(name);
        }
    }

    /// Records that an inode's names are about to be removed, although the kernel may keep them.
    pub fn handle_evicted(&mut self, inode: InodeId) {
        for name in self.names.get(&inode).into_iter().flatten() {
            self.forgotten.insert(name);
        }
    }

    pub fn remove_all(&mut self, inode: InodeId) {
        for name in self.names.remove(&inode).unwrap_or_default() {
            self.inodes.remove(&name);
        }
    }

    /// Returns an inode's path below `root`, for messages.
    pub fn describe(&self, inode: InodeId, root: InodeId) -> String {
        NameBytes::from(self.path(inode, root).as_os_str()).to_string()
    }

    /// Returns an inode's path below `root`.
    ///
    /// If an ancestor's name is unknown, the path starts with that ancestor's id.
    pub fn path(&self, mut inode: InodeId, root: InodeId) -> PathBuf {
        let mut components: Vec<OsString> = Vec::new();
        let mut visited = BTreeSet::new();

        while inode != root {
            // Stop at an inode that was already visited, because stale names can form a cycle.
            let name = if visited.insert(inode) { self.of(inode).next() } else { None };
            let Some(name) = name else {
                components.push(FileName::of_nameless(inode).to_string().into());
                break;
            };
            components.push(name.name.clone());
            inode = name.directory;
        }

        components.iter().rev().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a table from rows of directory id, name and inode id.
    fn table(names: &[(u64, &str, u64)]) -> NameTable {
        let mut table = NameTable::default();
        for (directory, name, inode) in names {
            table.insert(
                EntryName::new(InodeId(*directory), name),
                InodeId(*inode),
                Instant::now(),
            );
        }
        table
    }

    #[test]
    fn an_inode_keeps_its_other_names_when_it_loses_one() {
        // Rows are (directory, name, inode). Inode 5 has two names, and loses `a` to inode 6.
        let mut table = table(&[(1, "a", 5), (2, "b", 5), (1, "a", 6)]);
        assert_eq!(table.of(InodeId(5)).collect::<Vec<_>>(), [&EntryName::new(InodeId(2), "b")]);
        assert_eq!(table.entries(InodeId(1)).collect::<Vec<_>>(), [(OsStr::new("a"), InodeId(6))]);

        // A former name leads to no inode.
        let name = EntryName::new(InodeId(1), "a");
        table.remove_old(InodeId(6), Instant::now(), 1);
        assert_eq!((table.kernel_entry(&name), table.get(&name)), (KernelEntry::Likely, None));

        table.remove_all(InodeId(5));
        table.remove_old(InodeId(6), Instant::now(), 0);
        assert!(table.inodes.is_empty() && table.names.is_empty());

        // The kernel may keep a name that no longer fits into the table.
        assert_eq!(table.kernel_entry(&name), KernelEntry::Possible);
        assert_eq!(table.kernel_entry(&EntryName::new(InodeId(2), "b")), KernelEntry::Absent);
    }

    #[test]
    fn the_kernel_is_only_sure_to_move_a_directory_within_its_parent() {
        let mut table = table(&[(1, "a", 5), (2, "b", 5)]);
        table.remove_old(InodeId(5), Instant::now(), 2);
        table.insert(EntryName::new(InodeId(1), "c"), InodeId(5), Instant::now());
        table.handle_moved_entry(InodeId(5), InodeId(1));

        let entries = [(1, "a"), (2, "b"), (1, "c")]
            .map(|(parent, name)| table.kernel_entry(&EntryName::new(InodeId(parent), name)));
        assert_eq!(entries, [KernelEntry::Absent, KernelEntry::Likely, KernelEntry::Likely]);
    }

    #[test]
    fn a_path_ends_at_the_root_or_in_a_circle() {
        // Rows are (directory, name, inode), and 1 is the root. Directories 4 and 5 contain each
        // other, and inode 9 has no known name.
        let table = table(&[(1, "a", 2), (2, "f", 3), (4, "b", 5), (5, "c", 4)]);
        assert_eq!(
            [3, 5, 9].map(|inode| table.describe(InodeId(inode), InodeId(1))),
            ["a/f", "#5/c/b", "#9"]
        );
    }
}
