//! What the mount's user may do with an inode, as the cluster last reported it.

use super::view::CommitPlanner;
use super::{InodeState, Lifecycle};
use dfs_client::{Right, Rights};
use dfs_core::wire::metadata::FoundEntry;
use rustix::io::Errno;
use tokio::time::Instant;

/// The cached rights on an inode. The cluster checks each request again.
#[derive(Clone, Copy, Debug)]
pub struct Access {
    /// The user's rights on the inode. Empty until the cluster reports them.
    rights: Rights,
    /// True if `rights` lacks `write` only because the inode is in a read-only mirror.
    is_read_only: bool,
    is_write_once: bool,
    /// True if `rights` has ever included `list`.
    was_listable: bool,
}

impl Access {
    pub const NONE: Access = Access {
        rights: Rights::NONE,
        is_read_only: false,
        is_write_once: false,
        was_listable: false,
    };

    /// Returns true if the inode is write-once: it is in a bucket with versioning, where stored
    /// content never changes.
    pub fn is_write_once(&self) -> bool {
        self.is_write_once
    }

    /// Returns true if the user had the right `list` at any time since the inode was cached.
    pub fn was_listable(&self) -> bool {
        self.was_listable
    }

    /// Forgets the right to read, until a reply shows it again.
    pub(super) fn forget_read_right(&mut self) {
        self.rights = self.rights.without(Right::Read.into());
    }

    /// Copies the directory's rights, because they also apply to each of its entries.
    pub(super) fn inherit_rights(&mut self, directory: Access) {
        self.rights = directory.rights;
        self.was_listable |= directory.rights.has(Right::List);
    }
}

impl InodeState {
    /// Gives a new inode its directory's rights. `is_write_once` is true in a bucket with
    /// versioning.
    pub fn inherit_access(&mut self, directory: Access, is_write_once: bool) {
        self.access.inherit_rights(directory);
        self.access.is_write_once = is_write_once;
    }

    /// Adopts the access rights and restrictions in a reply.
    pub fn adopt_access(&mut self, reply: &FoundEntry) {
        // A directory or an unpublished version cannot leave its bucket, so it stays write-once
        // whatever the reply says.
        let stays_write_once =
            self.access.is_write_once && (self.is_directory() || self.lifecycle.is_versioned());

        self.access = Access {
            rights: reply.rights,
            is_read_only: reply.is_read_only,
            is_write_once: reply.is_sealed || stays_write_once,
            was_listable: self.access.was_listable || reply.rights.has(Right::List),
        };
    }

    /// Fails unless the cached rights include `rights`.
    ///
    /// The error is `EROFS` for a write to a read-only mirror, and `EACCES` otherwise. A new file
    /// that is not committed yet always passes.
    pub fn check_rights(&self, rights: Rights) -> Result<(), Errno> {
        if self.lifecycle.is_local() || rights.without(self.access.rights).is_empty() {
            Ok(())
        } else if self.access.is_read_only && rights.has(Right::Write) {
            Err(Errno::ROFS)
        } else {
            Err(Errno::ACCESS)
        }
    }
}

impl CommitPlanner<'_> {
    /// Returns the error that a write to a stored file would get, judging by the last reply.
    pub fn write_refusal(&self) -> Option<Errno> {
        if !matches!(self.lifecycle, Lifecycle::Stored(_)) {
            None
        } else if self.links.is_gone() {
            Some(Errno::STALE)
        } else if !self.access.rights.has(Right::Write) {
            Some(Errno::ACCESS)
        } else if self.access.is_write_once {
            // In a versioned bucket, stored content is immutable.
            Some(Errno::PERM)
        } else {
            None
        }
    }

    /// Returns true if the cached state is stale or forbids writes, so a write must refresh it.
    pub fn needs_write_check(&self, now: Instant) -> bool {
        let is_old = matches!(self.lifecycle, Lifecycle::Stored(_)) && self.needs_refresh(now);
        is_old || self.write_refusal().is_some()
    }
}
