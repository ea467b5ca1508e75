//! Decides how a file in a bucket with versioning is stored. The cluster never changes the bytes of such a file.
//!
//! Programs write a *draft*. `close` and `fsync` *publish* it: one commit gives its name to a new inode with the whole content.
//! A draft that must be stored earlier, for example to free memory, is *staged* in an inode without a name. So no version has
//! only a part of what a program has written.

use super::{Draft, DraftBase, DraftOrigin, InodeState, Lifecycle};
use crate::names::EntryName;
use dfs_client::{FileInfo, FilePath};
use dfs_core::wire::metadata::{Commit, CommitTarget, Expect, NewInode};
use rustix::io::Errno;
use tokio::time::Instant;

impl InodeState {
    /// Prepares a sealed file for a writer, which must empty it unless it already is a draft.
    pub fn prepare_draft(&mut self, name: Option<EntryName>, truncates: bool, is_locked: bool) -> Result<(), Errno> {
        if self.lifecycle.is_draft() {
            return Ok(());
        }
        if !truncates {
            return Err(Errno::PERM);
        }
        if is_locked {
            // The locks would stay with the old version.
            return Err(Errno::BUSY);
        }

        if !matches!(self.lifecycle, Lifecycle::Published(..)) {
            self.open_version(name.ok_or(Errno::STALE)?.path()?);
        }
        Ok(())
    }

    /// Handles a change of a created draft's mode or owner. `is_name_taken` is true if a version has its name by now.
    pub fn handle_draft_adjusted(&mut self, is_name_taken: bool) {
        let origin = if is_name_taken { DraftOrigin::Changed } else { DraftOrigin::CreatedAndAdjusted };
        self.lifecycle.set_draft_origin(origin);
    }

    /// Lets the next change of this stored file begin the draft that replaces it. `path` is its name.
    pub(super) fn open_version(&mut self, path: FilePath) {
        self.links.move_to(path.start);
        self.lifecycle.handle_version_opened(path);
        self.losses.forget_lost_name();
    }

    /// Returns the draft that the next commit publishes. Returns `None` if that commit only stages it.
    pub fn published_draft(&self) -> Option<&Draft> {
        if let Lifecycle::Draft(draft) = &self.lifecycle { self.pending.publishes().then_some(draft) } else { None }
    }

    /// Returns true if changes go to a draft, and programs may still write to it.
    pub fn is_open_draft(&self) -> bool {
        self.lifecycle.is_versioned() && self.handles.has_writers()
    }

    /// Returns the commit that stores a draft as a new inode. Returns `None` if the changes go to the staged inode.
    pub(super) fn plan_draft(&self, base: &DraftBase, new: NewInode, whole: &Commit<()>) -> Option<Commit<()>> {
        let (target, expect) = match self.published_draft() {
            Some(Draft { path, origin, .. }) => {
                let expect = match origin {
                    DraftOrigin::Created | DraftOrigin::CreatedExclusively => Expect::Absent,
                    DraftOrigin::CreatedAndAdjusted | DraftOrigin::Changed => Expect::Any,
                };
                (CommitTarget::Path(path.clone(), new), expect)
            }
            None if matches!(base, DraftBase::Staged(_)) => return None,
            None => (CommitTarget::Nameless(self.links.parent(), new), Expect::Any),
        };
        // The base also has the extended attributes, even if it is empty.
        let base = if self.pending.replaces() { None } else { self.file().map(|file| file.info.revision()) };
        Some(Commit { target, expect, base, ..whole.clone() })
    }

    /// Makes the commit that publishes a draft keep the mode and the owner of the version `replaced`, as they are at the commit.
    pub fn plan_inheritance(&self, commit: &mut Commit<()>, replaced: &FileInfo) {
        if let CommitTarget::Path(_, new) = &mut commit.target {
            // Without a mode and an owner in the commit, the cluster copies both from the replaced version, but drops set-ID bits.
            let keeps_set_id = self.has_set_id()
                && (new.attributes.mode, new.attributes.owner) == (replaced.attributes.mode, replaced.attributes.owner);
            if !keeps_set_id {
                (new.attributes.mode, new.attributes.owner) = (None, None);
                commit.expect = Expect::Revision(replaced.revision());
            }
        }
    }

    /// Ends the drafting of a file that no program can write, and that has nothing left to publish.
    pub fn end_unused_draft(&mut self, now: Instant) {
        if self.handles.has_writers() || !matches!(self.lifecycle, Lifecycle::Published(..) | Lifecycle::Abandoned(_)) {
            return;
        }
        if !self.handles.is_open() && self.has_new_bytes() {
            self.discard_changes(now);
        }
        if !self.has_new_bytes() {
            self.lifecycle.handle_closed();
        }
    }
}
