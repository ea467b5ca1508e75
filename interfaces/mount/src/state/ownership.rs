//! Decides which owner the mount shows for an inode.

use dfs_core::wire::metadata::FileOwner;

/// How owners in the cluster relate to the user who runs the mount.
#[derive(Clone, Copy, Debug)]
pub struct Ownership {
    local: FileOwner,
    stored: FileOwner,
    /// True if all files appear to belong to the user who runs the mount.
    is_personal: bool,
}

impl Ownership {
    /// Returns the ownership for this process.
    ///
    /// `stored` is the owner that the cluster gives to a personal mount's files.
    pub fn of_process(is_personal: bool, stored: Option<FileOwner>) -> Ownership {
        let local = FileOwner {
            user: rustix::process::geteuid().as_raw(),
            group: rustix::process::getegid().as_raw(),
        };
        Ownership { local, stored: stored.unwrap_or(local), is_personal }
    }

    /// Returns the user of this process.
    pub fn local(&self) -> FileOwner {
        self.local
    }

    /// Returns the owner of this user's files in the cluster.
    ///
    /// It differs from the local user only in a personal mount.
    pub fn stored(&self) -> FileOwner {
        self.stored
    }

    /// Returns the owner that stat(2) shows for an inode with this stored owner.
    pub fn shown_owner(&self, owner: Option<FileOwner>) -> FileOwner {
        if self.is_personal { self.local } else { owner.unwrap_or(self.local) }
    }

    /// Returns true if a file with this stored owner may show its set-ID bits.
    ///
    /// A file without an owner appears to belong to the mount's user, so it would run with that
    /// user's privileges. In a personal mount, the same applies to other users' files.
    pub fn allows_set_id(&self, owner: Option<FileOwner>) -> bool {
        owner.is_some_and(|owner| !self.is_personal || owner.user == self.stored.user)
    }
}
