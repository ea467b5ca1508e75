//! Finds the names, directories and trees that a command has changed, from the rows that it wrote.
//!
//! Its reads do not count, because they may differ between builds that apply the same log. Neither
//! do grants, quotas and users: withdrawing a right must not wait for the mount that loses it.

use crate::inode::{fence, inodes};
use crate::record::{InodeRecord, RootRecord};
use crate::state::{BUCKETS, ENTRIES, INODES, ROOTS};
use crate::table::{StateError, StateOverlay};
use dfs_core::types::id::InodeId;
use dfs_core::types::name::NameBytes;
use std::collections::BTreeSet;

/// The name that stands for a directory's own attributes. No entry can have it.
const OWN_NAME: &str = ".";

/// The effects of one command that matter to delegations.
#[derive(Default)]
pub struct WriteSet {
    /// The directories whose names, attributes or files have changed.
    pub directories: BTreeSet<InodeId>,
    /// The changed names, and the names of the changed files, each with its directory.
    ///
    /// A directory has [`OWN_NAME`], unless only its other names have changed its times.
    pub names: BTreeSet<(InodeId, NameBytes)>,
    /// The directories in which a name was removed or replaced.
    pub reduced_directories: BTreeSet<InodeId>,
    /// The directories that have got another name or parent.
    pub moved_directories: Vec<InodeId>,
    /// The roots of the trees that have got a snapshot, another path, or other rules for writes.
    pub trees: BTreeSet<InodeId>,
    /// The directories that have left the tree.
    pub removed_directories: Vec<InodeId>,
    /// True if a file with several names or none has changed. No delegation covers such a file.
    pub has_uncovered_file: bool,
    /// The changed files that had one name, each with true if it has no longer just that name.
    pub files: Vec<(InodeId, bool)>,
}

impl WriteSet {
    /// Compares the rows that `state` has written with their old values.
    pub fn of(state: &StateOverlay<'_>) -> Result<WriteSet, StateError> {
        let before = state.base();
        let mut writes = WriteSet::default();

        for (directory, text) in ENTRIES.changed_keys(state)? {
            // A file and a directory compete for the same name.
            writes.add_name(directory, text.trim_suffix(b"/").into());
            if ENTRIES.contains(before, (directory, text))? {
                writes.reduced_directories.insert(directory);
            }
        }

        // A new inode shows only through its entry.
        for id in INODES.changed_keys(state)? {
            if let Some(old) = inodes::get(before, id)? {
                writes.add_inode(id, &old, inodes::get(state, id)?.as_ref());
            }
        }

        // A directory that changed without a move or a change of its names has new attributes.
        let parents: BTreeSet<InodeId> = writes.names.iter().map(|(parent, _)| *parent).collect();
        for directory in writes.directories.difference(&parents) {
            if !writes.moved_directories.contains(directory) {
                writes.names.insert((*directory, OWN_NAME.into()));
            }
        }

        for root in ROOTS.changed_keys(state)? {
            if let Some(new) = ROOTS.get(state, root)?
                && ROOTS.get(before, root)?.is_none_or(|old| freezes_tree(&old, &new))
            {
                writes.trees.insert(root);
            }
        }

        for root in BUCKETS.changed_keys(state)? {
            if let Some(new) = BUCKETS.get(state, root)?
                && BUCKETS.get(before, root)?.is_none_or(|old| old.versioning != new.versioning)
            {
                writes.trees.insert(root);
            }
        }
        Ok(writes)
    }

    fn add_name(&mut self, directory: InodeId, name: NameBytes) {
        self.directories.insert(directory);
        self.names.insert((directory, name));
    }

    fn add_inode(&mut self, id: InodeId, old: &InodeRecord, new: Option<&InodeRecord>) {
        // Ignore merged extents, and a directory's marks and bounds on its paths.
        let looks_the_same = new.is_some_and(|new| {
            new.place == old.place
                && new.changed == old.changed
                && !fence::is_change(Some(old), Some(new))
        });
        if looks_the_same {
            return;
        }

        if old.directory().is_none() {
            if old.links() == 1 {
                self.files.push((id, new.is_none_or(|new| new.place != old.place)));
            }

            let is_touched = new.is_some_and(|new| new.changed != old.changed);
            self.has_uncovered_file |= is_touched && old.links() == 0;
            for file in new.into_iter().chain([old]) {
                match file.first_link() {
                    Some(_) if file.links() > 1 => self.has_uncovered_file = true,
                    Some(link) => self.add_name(link.directory, link.component.clone()),
                    None => {}
                }
            }
        } else if old.links() > 0 {
            self.directories.insert(id);
            match new.filter(|new| new.links() > 0) {
                None => self.removed_directories.push(id),
                Some(new) if new.place != old.place => {
                    self.moved_directories.push(id);
                    self.trees.insert(id);
                }
                Some(_) => {}
            }
        }
    }
}

/// Returns true if a root has got a snapshot of any kind, or its mirror has made it read-only.
fn freezes_tree(old: &RootRecord, new: &RootRecord) -> bool {
    let is_writable = |root: &RootRecord| {
        root.mirror.as_ref().is_none_or(|mirror| mirror.check_writable().is_ok())
    };
    new.snapshots.last() > old.snapshots.last() || (is_writable(old) && !is_writable(new))
}
