//! Finds the leases on an inode, and below it.
//!
//! Each kind of lease has its own tree of the leased inodes and their ancestors. An inode that moves
//! has the content leases below it recalled, and keeps its old place until they have ended. Name
//! leases stay valid, and [move along](LeaseTree::relocate).

use crate::read_lease::invalidation::LeasePath;
use dfs_core::lease::read_lease::{Lease, LeaseKind};
use dfs_core::types::id::{HolderId, InodeId};
use std::collections::{BTreeMap, BTreeSet};

/// The state of one holder's lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum LeaseState {
    Held { grant: u64 },
    Recalled { recall: u64 },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct LeaseTree {
    leases: BTreeMap<(Lease, HolderId), LeaseState>,
    /// The parent of each node except the roots.
    parents: BTreeMap<Lease, InodeId>,
    /// An index of `parents`, by parent and child.
    children: BTreeSet<(Lease, InodeId)>,
    /// The part of `children` that are [plain files](LeasePath::is_plain_file).
    plain_files: BTreeSet<(Lease, InodeId)>,
}

impl LeaseTree {
    pub fn lease_count(&self) -> usize {
        self.leases.len()
    }

    /// Returns the number of leases or of nodes, whichever is larger.
    pub fn size(&self) -> usize {
        self.leases.len().max(self.parents.len())
    }

    pub fn state_mut(&mut self, lease: Lease, holder: HolderId) -> Option<&mut LeaseState> {
        self.leases.get_mut(&(lease, holder))
    }

    pub fn holders_of(&self, lease: Lease) -> Vec<(HolderId, LeaseState)> {
        self.leases_on(lease).collect()
    }

    /// Returns `root` and all nodes below it.
    pub fn nodes_below(&self, root: Lease) -> Vec<Lease> {
        let mut nodes = vec![root];
        let mut next = 0;
        while let Some(&node) = nodes.get(next) {
            nodes.extend(self.children_of(node));
            next += 1;
        }
        nodes
    }

    /// Returns the leases on a directory's [plain files](LeasePath::is_plain_file).
    pub fn plain_files_in(&self, directory: InodeId) -> impl Iterator<Item = Lease> {
        let parent = LeaseKind::Content.on(directory);
        let files = self.plain_files.range((parent, InodeId(0))..=(parent, InodeId(u64::MAX)));
        files.map(|(_, file)| LeaseKind::Content.on(*file))
    }

    /// Returns false if an inode on the path still has leases from before it moved.
    pub fn agrees_with(&self, kind: LeaseKind, path: &LeasePath) -> bool {
        edges(kind, path)
            .all(|(child, parent)| self.parents.get(&child).is_none_or(|old| *old == parent))
    }

    /// Adds a lease. The tree must [agree with](LeaseTree::agrees_with) its path.
    pub fn insert(&mut self, kind: LeaseKind, path: &LeasePath, id: HolderId, state: LeaseState) {
        self.leases.insert((kind.on(path.inode), id), state);
        if path.is_plain_file {
            self.plain_files.insert((kind.on(path.ancestors[0]), path.inode));
        }

        for (child, parent) in edges(kind, path) {
            if self.parents.insert(child, parent).is_some() {
                break;
            }
            self.children.insert((kind.on(parent), child.inode));
        }
    }

    /// Gives a directory its new path, together with the name leases at and below it.
    pub fn relocate(&mut self, path: &LeasePath) {
        let kind = LeaseKind::Name;
        if !self.parents.contains_key(&kind.on(path.inode)) {
            return;
        }

        // Set every edge, because an outdated one of a restored directory could form a cycle.
        let mut old_parents = Vec::new();
        for (child, parent) in edges(kind, path) {
            if let Some(old_parent) = self.parents.insert(child, parent) {
                self.children.remove(&(kind.on(old_parent), child.inode));
                old_parents.push(kind.on(old_parent));
            }
            self.children.insert((kind.on(parent), child.inode));
        }
        for old_parent in old_parents {
            self.prune(old_parent);
        }
    }

    pub fn remove(&mut self, lease: Lease, holder: HolderId) {
        self.leases.remove(&(lease, holder));
        self.prune(lease);
    }

    /// Removes a node and its ancestors, as far as they no longer lead to any lease.
    fn prune(&mut self, mut node: Lease) {
        while self.leases_on(node).next().is_none()
            && self.children_of(node).next().is_none()
            && let Some(parent) = self.parents.remove(&node)
        {
            let edge = (node.kind.on(parent), node.inode);
            self.children.remove(&edge);
            self.plain_files.remove(&edge);
            node.inode = parent;
        }
    }

    fn leases_on(&self, node: Lease) -> impl Iterator<Item = (HolderId, LeaseState)> {
        let leases = self.leases.range((node, HolderId(0))..=(node, HolderId(u64::MAX)));
        leases.map(|((_, holder), state)| (*holder, *state))
    }

    fn children_of(&self, parent: Lease) -> impl Iterator<Item = Lease> {
        let children = self.children.range((parent, InodeId(0))..=(parent, InodeId(u64::MAX)));
        children.map(move |(_, child)| parent.kind.on(*child))
    }
}

/// Returns each node on a path with its parent, from the bottom up.
fn edges(kind: LeaseKind, path: &LeasePath) -> impl Iterator<Item = (Lease, InodeId)> {
    let ancestors = path.ancestors.iter().copied();
    let inodes = std::iter::once(path.inode).chain(ancestors.clone());
    inodes.map(move |inode| kind.on(inode)).zip(ancestors)
}
