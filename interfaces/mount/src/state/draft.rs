//! Decides how a file in a bucket with versioning is stored. The cluster never changes the bytes of
//! such a file.
//!
//! Programs write a *draft*. `close` and `fsync` *publish* it: one commit gives its name to a new
//! inode with the whole content. A draft that must be written back earlier, for example to free
//! memory, is *staged* in an inode without a name. So no version has only a part of what a program
//! has written.

use super::view::{CommitPlanner, Editor};
use super::{Draft, DraftBase, DraftOrigin, InodeState, Lifecycle};
use crate::entry_name::EntryName;
use dfs_client::{FileInfo, FilePath};
use dfs_core::wire::metadata::{Commit, CommitTarget, Expect, NewInode, posix_mode};
use rustix::io::Errno;
use tokio::time::Instant;

/// Whether another client has created a draft's name in the meantime.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DraftName {
    Taken,
    Free,
}

impl InodeState {
    /// Returns true if the file is in a versioned bucket, and is still open for writing.
    pub fn is_open_draft(&self) -> bool {
        self.lifecycle.is_versioned() && self.handles.has_writers()
    }

    /// Returns a file in a versioned bucket to its ordinary state once it has no writers.
    ///
    /// Does nothing while a new version awaits publication. Buffered writes to an abandoned version
    /// are dropped when its last handle closes.
    pub fn end_unused_draft(&mut self, now: Instant) {
        if self.handles.has_writers()
            || !matches!(self.lifecycle, Lifecycle::Published(..) | Lifecycle::Abandoned(_))
        {
            return;
        }

        if !self.handles.is_open() && self.has_new_bytes() {
            self.commits().reset_to_stored(now);
        }

        if !self.has_new_bytes() {
            self.lifecycle.handle_closed();
        }
    }
}

impl Editor<'_> {
    /// Prepares a file in a versioned bucket for writing its next version, the *draft*.
    ///
    /// Versions are immutable, so the `open` must truncate the file, unless a draft already exists.
    pub fn prepare_draft(
        &mut self,
        name: Option<EntryName>,
        truncates: bool,
        is_locked: bool,
    ) -> Result<(), Errno> {
        if self.lifecycle.is_draft() {
            return Ok(());
        }
        truncates.ok_or(Errno::PERM)?;
        if is_locked {
            // Refuse to replace a locked file, because its locks would stay with the old version.
            return Err(Errno::BUSY);
        }

        // `Published` means that the current version is already open for writing.
        if !matches!(self.lifecycle, Lifecycle::Published(..)) {
            self.open_version(name.ok_or(Errno::STALE)?.path()?);
        }
        Ok(())
    }

    /// Records a chmod or chown of a new, unpublished file in a versioned bucket.
    pub fn handle_draft_adjusted(&mut self, name: DraftName) {
        // With `Changed`, the commit inherits the mode and owner of the version that it replaces.
        // With `CreatedAndAdjusted`, it keeps the ones that the program has set.
        let origin = if name == DraftName::Taken {
            DraftOrigin::Changed
        } else {
            DraftOrigin::CreatedAndAdjusted
        };
        self.lifecycle.set_draft_origin(origin);
    }

    /// Opens a file in a versioned bucket for writing. Its next change starts a new version at
    /// `path`.
    pub(super) fn open_version(&mut self, path: FilePath) {
        self.links.move_to(path.start);
        self.substitution.checked_version = Some(self.id);
        self.lifecycle.handle_version_opened(path);
        // Allow writes again, even if a failed write-back unlinked an earlier version.
        self.losses.forget_lost_name();
    }
}

impl<'a> CommitPlanner<'a> {
    /// Returns the draft (unpublished version) if the next commit will make it visible under its
    /// name.
    pub fn draft_to_publish(&self) -> Option<&'a Draft> {
        match &self.0.lifecycle {
            Lifecycle::Draft(draft) if self.pending.publishes() => Some(draft),
            _ => None,
        }
    }

    /// Returns the commit that stores a draft (unpublished version) as a new inode.
    ///
    /// The inode gets the draft's name if the commit publishes it, and is otherwise *staged*
    /// without a name. Returns `None` if the changes go to an inode that was staged earlier.
    pub(super) fn draft_commit(
        &self,
        base: &DraftBase,
        new_inode: NewInode,
        template: &Commit<()>,
    ) -> Option<Commit<()>> {
        let (target, expect) = match self.draft_to_publish() {
            Some(Draft { path, origin, .. }) => {
                let expect = match origin {
                    DraftOrigin::Created => Expect::Absent,
                    DraftOrigin::CreatedExclusively(placeholder) => Expect::Revision(*placeholder),
                    DraftOrigin::CreatedAndAdjusted | DraftOrigin::Changed => Expect::Any,
                };
                (CommitTarget::Path(path.clone(), new_inode), expect)
            }
            None if matches!(base, DraftBase::Staged(_)) => return None,
            None => (CommitTarget::Nameless(self.links.parent(), new_inode), Expect::Any),
        };

        // Refer to the previous content even if it is empty, because the new inode inherits its
        // extended attributes.
        let base = if self.pending.replaces() {
            None
        } else {
            self.file().map(|file| file.info.revision())
        };
        let mut commit = Commit { target, expect, base, ..template.clone() };

        // Keep what the program has set, instead of inheriting it from the file that has the name.
        let origin = self.draft_to_publish().map(|draft| draft.origin);
        if let Some(DraftOrigin::CreatedAndAdjusted | DraftOrigin::CreatedExclusively(_)) = origin {
            commit.attributes.mode = new_inode.attributes.mode;
            commit.attributes.owner = new_inode.attributes.owner;
        }
        Some(commit)
    }

    /// Adjusts a new version's commit so that it inherits the mode and owner of `old_version`.
    pub fn inherit(&self, commit: &mut Commit<()>, old_version: &FileInfo) {
        let CommitTarget::Path(_, new_inode) = &mut commit.target else { return };
        let attributes = &mut new_inode.attributes;

        // Omit the mode and the owner, so that the cluster copies them from the old version. That
        // drops set-ID bits, so send both explicitly if the file has such bits and neither has
        // changed.
        let is_unchanged = attributes.mode == old_version.attributes.mode
            && attributes.owner == old_version.attributes.owner;
        let keeps_set_id = self.shown().has_set_id() && is_unchanged;
        if keeps_set_id {
            commit.attributes.mode = posix_mode(&old_version.attributes, &old_version.extended);
            commit.attributes.owner = attributes.owner;
        } else {
            attributes.mode = None;
            attributes.owner = None;
        }
    }
}
