//! Decides how a file in a bucket with versioning is stored. The cluster never changes the bytes of such a file.
//!
//! Programs write a *draft*. `close` and `fsync` *publish* it: one commit gives its name to a new inode with the whole content.
//! A draft that must be stored earlier, for example to free memory, is *staged* in an inode without a name. So no version has
//! only a part of what a program has written.

use super::{Draft, DraftBase, DraftOrigin, InodeState, Lifecycle};
use dfs_client::{FileInfo, FilePath};
use dfs_core::wire::metadata::{Commit, CommitTarget, Expect, NewInode};
use tokio::time::Instant;

impl InodeState {
    /// Lets the next change of this stored file begin the draft that replaces it. `path` is its name.
    pub fn open_version(&mut self, path: FilePath) {
        self.parent = path.start;
        self.lifecycle.handle_version_opened(path);
        self.losses.includes_name = false;
    }

    /// Returns the draft that the next commit publishes. Returns `None` if that commit only stages it.
    pub fn published_draft(&self) -> Option<&Draft> {
        if let Lifecycle::Draft(draft) = &self.lifecycle { self.pending.publishes.then_some(draft) } else { None }
    }

    /// Returns true if changes go to a draft, and programs may still write to it.
    pub fn is_open_draft(&self) -> bool {
        self.lifecycle.is_versioned() && self.writers > 0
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
            None => (CommitTarget::Nameless(self.parent, new), Expect::Any),
        };
        // The base also has the extended attributes, even if it is empty.
        let base = self.file().filter(|_| !self.pending.replaces).map(|file| file.info.revision());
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
        if self.writers > 0 || !matches!(self.lifecycle, Lifecycle::Published(..) | Lifecycle::Abandoned(_)) {
            return;
        }
        if self.handles == 0 && self.has_new_bytes() {
            self.discard_changes(now);
        }
        if !self.has_new_bytes() {
            self.lifecycle.handle_closed();
        }
    }
}
