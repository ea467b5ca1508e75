//! Finds the directories and trees that a command has changed, from the rows that it has written.
//!
//! Its reads do not count, because they may differ between builds that apply the same log. Neither
//! do grants, quotas and users: withdrawing a right must not wait for the mount that loses it.

use crate::meta::inode::{fence, inodes};
use crate::meta::record::{InodeRecord, RootRecord};
use crate::meta::state::{BUCKETS, ENTRIES, INODES, ROOTS};
use crate::meta::table::{StateError, StateOverlay};
use crate::types::id::InodeId;
use std::collections::BTreeSet;

/// The effects of one command that matter to delegations.
#[derive(Default)]
pub struct WriteSet {
    /// The directories whose names, attributes or files have changed.
    pub directories: BTreeSet<InodeId>,
    /// The roots of the trees that have got a snapshot, another path, or other rules for writes.
    pub trees: BTreeSet<InodeId>,
    /// The directories that have left the tree.
    pub removed_directories: Vec<InodeId>,
    /// True if a file with several names has changed. No delegation covers such a file.
    pub has_hard_link: bool,
}

impl WriteSet {
    /// Compares the rows that `state` has written with their old values.
    pub fn of(state: &StateOverlay<'_>) -> Result<WriteSet, StateError> {
        let before = state.base();
        let mut writes = WriteSet::default();

        for (directory, _) in ENTRIES.changed_keys(state)? {
            writes.directories.insert(directory);
        }

        // A new inode shows only through its entry.
        for id in INODES.changed_keys(state)? {
            if let Some(old) = inodes::get(before, id)? {
                writes.add_inode(id, &old, inodes::get(state, id)?.as_ref());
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
            for file in new.into_iter().chain([old]) {
                match file.first_link() {
                    Some(_) if file.links() > 1 => self.has_hard_link = true,
                    link => self.directories.extend(link.map(|link| link.directory)),
                }
            }
        } else if old.links() > 0 {
            self.directories.insert(id);
            if new.is_none_or(|new| new.links() == 0) {
                self.removed_directories.push(id);
            } else if new.is_some_and(|new| new.place != old.place) {
                self.trees.insert(id);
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
