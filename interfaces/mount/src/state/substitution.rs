//! Decides whether a file's handles may continue with another machine's file of the same name.
//!
//! A new file and a draft are stored by name. By then, that name can belong to a file that the
//! kernel has never checked: the *substitute*. The programs that opened the original must have the
//! same permissions on it. Afterwards the kernel may still check calls against the original's
//! owner and mode, so the mount accepts few of them.

use super::view::{CommitTracker, Editor, Shown};
use crate::interface::Caller;
use crate::state::permissions::{Credentials, Permissions, READ, WRITE};
use dfs_client::{FileInfo, InodeId};
use dfs_core::wire::metadata::{FileOwner, FileType, PosixPermissions};
use libc::{O_ACCMODE, O_CREAT, O_RDONLY, O_TRUNC, O_WRONLY};
use rustix::io::Errno;

/// What the kernel has checked for a file that is stored by name.
#[derive(Debug, Default)]
pub struct Substitution {
    /// One entry for each user and group that opened the file. Empty in a personal mount.
    openers: Vec<Opener>,
    /// The version that a draft's programs opened, or published last.
    pub(super) checked_version: Option<InodeId>,
    difference: Difference,
}

#[derive(Debug)]
struct Opener {
    caller: Caller,
    /// The permission bits that its handles need.
    bits: u16,
}

/// How much a substitute differs from the file that the kernel checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Difference {
    /// There is no substitute, or it has the same permissions.
    #[default]
    Nothing,
    /// It has another mode, group or access control list.
    Permissions,
    /// It belongs to another user.
    Owner,
}

impl Shown<'_> {
    /// Returns the inode's permissions. It belongs to `default_owner` if it has no owner.
    pub fn permissions(&self, default_owner: FileOwner) -> Permissions {
        let attributes = self.attributes();
        let extended = self.attributes.extended();
        if !self.is_directory() {
            return Permissions::new(
                PosixPermissions::of_file(&attributes, extended),
                default_owner,
            );
        }

        let stored = PosixPermissions::of_directory(&attributes, extended);
        let mut permissions = Permissions::new(stored, default_owner);
        permissions.is_sticky = attributes.mode.map_or(0, u32::from) & libc::S_ISVTX != 0;
        permissions
    }

    /// Fails with `ESTALE` if the kernel may have checked `user` against other permissions.
    ///
    /// For a call with a path, the kernel then looks up the substitute, and checks that.
    pub fn check_user(&self, user: u32, default_owner: FileOwner) -> Result<(), Errno> {
        let is_checked = self.substitution.difference == Difference::Nothing
            || self.permissions(default_owner).is_controlled_by(user);
        is_checked.ok_or(Errno::STALE)
    }

    /// Returns the version that a draft's programs opened, or published last.
    pub fn checked_version(&self) -> Option<InodeId> {
        self.substitution.checked_version
    }

    /// Fails with `ESTALE` if the kernel may assume another owner.
    ///
    /// The owner decides who may link the file, and rename or remove it in a sticky directory.
    pub fn check_same_owner(&self) -> Result<(), Errno> {
        if self.substitution.difference == Difference::Owner { Err(Errno::STALE) } else { Ok(()) }
    }
}

impl Editor<'_> {
    /// Remembers who opened the file with these flags of open(2), if it is stored by name.
    pub fn record_opener(&mut self, caller: Caller, flags: i32) {
        let is_new = self.lifecycle.is_new();
        if !is_new && !self.lifecycle.is_versioned() {
            return;
        }

        // A draft never shows its substitute's bytes, so its readers need no permission.
        let reads = is_new && flags & O_ACCMODE != O_WRONLY;
        let writes = flags & O_ACCMODE != O_RDONLY || flags & (O_CREAT | O_TRUNC) != 0;
        let bits = if reads { READ } else { 0 } | if writes { WRITE } else { 0 };

        let openers = &mut self.substitution.openers;
        let is_same = |other: Caller| other.user == caller.user && other.group == caller.group;
        match openers.iter_mut().find(|opener| is_same(opener.caller)) {
            Some(opener) => opener.bits |= bits,
            None => openers.push(Opener { caller, bits }),
        }
    }
}

impl CommitTracker<'_> {
    /// Checks that the pending changes may go to `file`, which has this file's name in the cluster.
    ///
    /// Fails with `EACCES` if one of the openers could not have opened it, and with `EEXIST` if it
    /// is not a regular file.
    pub fn admit_substitute(
        &mut self,
        file: &FileInfo,
        default_owner: FileOwner,
        credentials_of: impl Fn(Caller) -> Credentials,
    ) -> Result<(), Errno> {
        if self.substitution.checked_version == Some(file.inode) {
            return Ok(());
        }
        if file.attributes.file_type != FileType::Regular {
            return Err(Errno::EXIST);
        }

        let original = self.shown().permissions(default_owner);
        let substitute = Permissions::new(
            PosixPermissions::of_file(&file.attributes, &file.extended),
            default_owner,
        );

        // Check even if the permissions are equal: a draft's owner can give it any mode.
        let Substitution { openers, difference, .. } = &mut self.substitution;
        if !openers
            .iter()
            .all(|opener| substitute.allows(&credentials_of(opener.caller), opener.bits))
        {
            return Err(Errno::ACCESS);
        }

        if substitute.owner.user != original.owner.user {
            *difference = Difference::Owner;
        } else if substitute != original {
            *difference = Difference::Permissions.max(*difference);
        }

        // The kernel did not see the substitute's set-ID bits, so it did not ask to clear them.
        if self.lifecycle.is_new() {
            self.pending.clear_set_id();
        }
        Ok(())
    }
}
