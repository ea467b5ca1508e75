//! What the lease table learns about log entries and reads. [`crate::meta`] derives it from rows.

use dfs_core::model::DelegationMode;
use dfs_core::types::id::{HolderId, InodeId, RequestId};
use dfs_core::wire::metadata::CachedItem;
use std::collections::BTreeSet;
use std::ops::Bound;

/// An inode that can be leased, and its place in the tree.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeasePath {
    /// A directory or a file.
    pub inode: InodeId,
    /// The directories above the inode's first name, from its parent up to the root.
    pub ancestors: Vec<InodeId>,
    /// True for a file with one name. A delegation of its directory includes the file.
    pub is_plain_file: bool,
}

impl LeasePath {
    /// Returns the path of a directory, or of a file with several names.
    #[must_use]
    pub fn new(inode: InodeId, ancestors: Vec<InodeId>) -> LeasePath {
        LeasePath { inode, ancestors, is_plain_file: false }
    }
}

/// Cached metadata that a log entry has made stale.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Invalidation {
    /// One name or inode.
    Item {
        /// The lease that covered the item before the change.
        lease: InodeId,
        /// The item.
        item: CachedItem,
    },
    /// The content leases on an inode and below it, because it has another parent, rights or quota.
    Tree(InodeId),
    /// The name lease of a directory that was renamed or removed.
    Moved {
        /// The name that the directory had.
        old_name: CachedItem,
        /// The directory and its new ancestors. A removed directory has none.
        path: LeasePath,
    },
    /// The name leases of a directory and below it, because it has other rights.
    Names(InodeId),
    /// The leases on a directory that was delegated, except that of the grantee.
    Delegated {
        /// The directory.
        directory: InodeId,
        /// The holder that may now defer changes there.
        grantee: HolderId,
        /// The changes that it may defer.
        mode: DelegationMode,
    },
    /// All leases of a user.
    User(String),
    /// All leases.
    All,
}

/// The keys of the metadata state on which a reply depends.
///
/// It has only keys that can appear in [`AppliedChange::rows`], or that matter to delegations.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ReadSet {
    /// The keys that were read, whether or not they exist.
    pub keys: BTreeSet<Vec<u8>>,
    /// The ranges that were scanned.
    pub ranges: Vec<KeyRange>,
}

type KeyRange = (Bound<Vec<u8>>, Bound<Vec<u8>>);

impl ReadSet {
    /// Returns true if the reply shows nothing that a holder could have cached.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.ranges.is_empty()
    }
}

/// The effect of one log entry on leases. A refused entry has only a read set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct AppliedChange {
    /// The id in the entry's request key, or in that of a batch's first change.
    pub request: Option<RequestId>,
    /// The cached metadata that is stale now.
    pub invalidations: BTreeSet<Invalidation>,
    /// The written keys that would reveal the change to a reader.
    pub rows: Vec<Vec<u8>>,
    /// The keys that the entry has read.
    pub read_set: ReadSet,
}
