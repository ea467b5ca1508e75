//! Finds the leases on an inode, and below it.
//!
//! The tree has the leased inodes and their ancestors. An inode that moves has its leases recalled,
//! and keeps its old place here until they have ended.

use crate::meta::LeasePath;
use crate::types::id::{HolderId, InodeId};
use std::collections::{BTreeMap, BTreeSet};

/// The state of one holder's lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum LeaseState {
    Held { grant: u64 },
    Recalled { recall: u64 },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct LeaseTree {
    leases: BTreeMap<(InodeId, HolderId), LeaseState>,
    /// The parent of each inode except the root.
    parents: BTreeMap<InodeId, InodeId>,
    /// An index of `parents`, by parent and child.
    children: BTreeSet<(InodeId, InodeId)>,
}

impl LeaseTree {
    pub fn lease_count(&self) -> usize {
        self.leases.len()
    }

    /// Returns the number of leases or of inodes, whichever is larger.
    pub fn size(&self) -> usize {
        self.leases.len().max(self.parents.len())
    }

    pub fn state_mut(&mut self, inode: InodeId, holder: HolderId) -> Option<&mut LeaseState> {
        self.leases.get_mut(&(inode, holder))
    }

    pub fn holders_of(&self, inode: InodeId) -> Vec<(HolderId, LeaseState)> {
        self.leases_on(inode).collect()
    }

    /// Returns `root` and all inodes below it.
    pub fn inodes_below(&self, root: InodeId) -> Vec<InodeId> {
        let mut inodes = vec![root];
        let mut next = 0;
        while let Some(&inode) = inodes.get(next) {
            inodes.extend(self.children_of(inode));
            next += 1;
        }
        inodes
    }

    /// Returns false if an inode on the path still has leases from before it moved.
    pub fn agrees_with(&self, path: &LeasePath) -> bool {
        edges(path).all(|(child, parent)| self.parents.get(&child).is_none_or(|old| *old == parent))
    }

    /// Adds a lease. The tree must [agree with](LeaseTree::agrees_with) its path.
    pub fn insert(&mut self, path: &LeasePath, holder: HolderId, state: LeaseState) {
        self.leases.insert((path.inode, holder), state);
        for (child, parent) in edges(path) {
            if self.parents.insert(child, parent).is_some() {
                break;
            }
            self.children.insert((parent, child));
        }
    }

    /// Removes a lease, and the inodes that no longer lead to any.
    pub fn remove(&mut self, mut inode: InodeId, holder: HolderId) {
        self.leases.remove(&(inode, holder));
        while self.leases_on(inode).next().is_none()
            && self.children_of(inode).next().is_none()
            && let Some(parent) = self.parents.remove(&inode)
        {
            self.children.remove(&(parent, inode));
            inode = parent;
        }
    }

    fn leases_on(&self, inode: InodeId) -> impl Iterator<Item = (HolderId, LeaseState)> {
        let leases = self.leases.range((inode, HolderId(0))..=(inode, HolderId(u64::MAX)));
        leases.map(|((_, holder), state)| (*holder, *state))
    }

    fn children_of(&self, parent: InodeId) -> impl Iterator<Item = InodeId> {
        let children = self.children.range((parent, InodeId(0))..=(parent, InodeId(u64::MAX)));
        children.map(|(_, child)| *child)
    }
}

/// Returns each inode on a path with its parent, from the bottom up.
fn edges(path: &LeasePath) -> impl Iterator<Item = (InodeId, InodeId)> {
    let ancestors = path.ancestors.iter().copied();
    std::iter::once(path.inode).chain(ancestors.clone()).zip(ancestors)
}
