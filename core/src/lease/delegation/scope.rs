//! Finds the changes of one mount whose order matters.

use super::Prediction;
use crate::types::id::InodeId;
use crate::wire::metadata::CachedItem;
use std::collections::BTreeSet;

/// The names and inodes that a change touches.
#[derive(Clone, Debug, Default)]
pub struct ChangeScope {
    /// The names and inodes that the change is about.
    pub subjects: BTreeSet<CachedItem>,
    /// The directories that contain them.
    pub parents: BTreeSet<InodeId>,
    /// True if the change may affect anything, like the rename of a directory.
    pub is_unbounded: bool,
}

impl ChangeScope {
    /// Returns the scope of a deferred change, without the parent of a file that keeps its name.
    #[must_use]
    pub fn of(prediction: &Prediction) -> ChangeScope {
        let parents = prediction.parents();
        let is_parent =
            |item: &CachedItem| matches!(item, CachedItem::Inode(id) if parents.contains(id));
        let subjects = prediction.items().filter(|item| !is_parent(item)).collect();

        ChangeScope { subjects, parents, is_unbounded: false }
    }

    /// Returns true if the change affects the inode, or something in it.
    #[must_use]
    pub fn touches(&self, id: InodeId) -> bool {
        self.parents.contains(&id) || self.subjects.contains(&CachedItem::Inode(id))
    }

    /// Returns true if this change is about a subject of `earlier`, or takes place in one.
    #[must_use]
    pub fn builds_on(&self, earlier: &ChangeScope) -> bool {
        !self.subjects.is_disjoint(&earlier.subjects)
            || self.parents.iter().any(|id| earlier.subjects.contains(&CachedItem::Inode(*id)))
    }

    /// Returns true if two deferred changes must be applied in order.
    #[must_use]
    pub fn conflicts_with(&self, other: &ChangeScope) -> bool {
        self.builds_on(other) || other.builds_on(self)
    }

    /// Returns true if this direct change must not run while `deferred` is queued.
    ///
    /// A common parent is enough, because the overlay would hide that directory's new attributes.
    #[must_use]
    pub fn excludes(&self, deferred: &ChangeScope) -> bool {
        self.is_unbounded
            || self.conflicts_with(deferred)
            || !self.parents.is_disjoint(&deferred.parents)
    }
}
