//! The two kinds of read leases on an inode.

use crate::types::id::InodeId;
use crate::wire::metadata::Recall;
use std::ops::RangeInclusive;

/// What a lease covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LeaseKind {
    /// The inode's attributes, and a directory's entries.
    Content,
    /// The name that a directory has in its parent.
    Name,
}

impl LeaseKind {
    /// Returns the lease of this kind on `inode`.
    #[must_use]
    pub fn on(self, inode: InodeId) -> Lease {
        Lease { kind: self, inode }
    }

    /// Returns the range of all leases of this kind.
    #[must_use]
    pub fn all(self) -> RangeInclusive<Lease> {
        self.on(InodeId(0))..=self.on(InodeId(u64::MAX))
    }
}

/// Identifies one of a holder's leases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Lease {
    /// What the lease covers.
    pub kind: LeaseKind,
    /// The directory or the file.
    pub inode: InodeId,
}

impl Lease {
    /// Returns the lease that a recall is about, if it is about one.
    #[must_use]
    pub fn of(recall: Recall) -> Option<Lease> {
        match recall {
            Recall::Lease(inode) => Some(LeaseKind::Content.on(inode)),
            Recall::Name(directory) => Some(LeaseKind::Name.on(directory)),
            Recall::Delegation(_) | Recall::Claim(_) => None,
        }
    }

    /// Returns the recall that ends this lease.
    #[must_use]
    pub fn recall(self) -> Recall {
        match self.kind {
            LeaseKind::Content => Recall::Lease(self.inode),
            LeaseKind::Name => Recall::Name(self.inode),
        }
    }
}
