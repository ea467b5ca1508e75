//! Decides how a file in a bucket with versioning is stored. The cluster never changes the bytes of such a file.
//!
//! Programs write a *draft*. `close` and `fsync` *publish* it: one commit gives its name to a new inode with the whole content.
//! A draft that must be stored earlier, for example to free memory, is *staged* in an inode without a name. So no version has
//! only a part of what a program has written.

use super::InodeState;
use dfs_client::{FilePath, InodeId};
use dfs_core::wire::metadata::{Commit, CommitTarget, Expect, NewInode, UploadTarget};
use tokio::time::Instant;

/// The next version of a file, while programs can write it.
#[derive(Debug)]
pub struct Draft {
    /// The name that it gets. Absent after it was unlinked or has lost changes; it is then never published.
    pub path: Option<FilePath>,
    /// The directory of that name.
    directory: InodeId,
    /// True if the name must be free: the file was created with `O_EXCL`, and is not published yet.
    is_exclusive: bool,
    /// True if the cluster is known to have had the name.
    pub is_listed: bool,
    /// True if the stored content is in an inode without a name.
    is_staged: bool,
}

impl Draft {
    /// Returns the draft of a file that does not exist yet.
    pub fn of_new_file(path: FilePath, is_exclusive: bool) -> Draft {
        Draft { directory: path.start, path: Some(path), is_exclusive, is_listed: false, is_staged: false }
    }

    /// Returns what its uploads are meant for.
    pub fn upload_target(&self) -> UploadTarget {
        self.path.clone().map_or(UploadTarget::Nameless(self.directory), UploadTarget::Replace)
    }
}

impl InodeState {
    /// Begins the draft that replaces this stored file. The caller empties it.
    pub fn begin_draft(&mut self, path: FilePath) {
        self.draft = Some(Draft { is_listed: true, ..Draft::of_new_file(path, false) });
        self.losses.includes_name = false;
    }

    /// Returns true if this is a draft with changes that its name in the cluster lacks.
    pub fn is_unpublished(&self) -> bool {
        let has_changes = |draft: &Draft| draft.is_staged || self.is_new() || self.has_new_bytes();
        self.draft.as_ref().is_some_and(|draft| draft.path.is_some() && has_changes(draft))
    }

    /// Returns the name that the next commit gives to the draft, unless that commit only stages it.
    pub fn published_path(&self) -> Option<&FilePath> {
        self.draft.as_ref().filter(|_| self.pending.publishes)?.path.as_ref()
    }

    /// Returns true if the next commit publishes a draft under a name that must be free.
    pub(super) fn publishes_exclusively(&self) -> bool {
        self.published_path().is_some() && self.draft.as_ref().is_some_and(|draft| draft.is_exclusive)
    }

    /// Returns true if a store has something to commit. A staged draft has nothing until it changes or is published.
    pub fn needs_commit(&self) -> bool {
        self.is_new() || self.has_new_bytes() || self.published_path().is_some()
    }

    /// Returns true if there is a draft, and programs may still write to it.
    pub fn is_open_draft(&self) -> bool {
        self.draft.is_some() && self.writers > 0
    }

    /// Returns the commit that stores a draft as a new inode. Returns `None` if the changes go to the stored inode.
    pub(super) fn plan_draft(&self, new: NewInode, whole: &Commit<()>) -> Option<Commit<()>> {
        let draft = self.draft.as_ref()?;
        let target = match self.published_path() {
            Some(path) => CommitTarget::Path(path.clone(), new),
            None if draft.is_staged => return None,
            None => CommitTarget::Nameless(draft.directory, new),
        };
        let expect = if self.publishes_exclusively() { Expect::Absent } else { Expect::Any };
        // The base also has the extended attributes, even if it is empty.
        let base = self.file().filter(|_| !self.pending.replaces).map(|file| file.info.revision());
        Some(Commit { target, expect, base, ..whole.clone() })
    }

    /// Handles the commit of a draft, before its pending changes are dropped.
    pub(super) fn handle_draft_stored(&mut self) {
        let is_published = self.published_path().is_some();
        if let Some(draft) = &mut self.draft {
            draft.is_staged = !is_published;
            draft.is_listed |= is_published;
            draft.is_exclusive &= !is_published;
        }
    }

    /// Ends a draft that no program can write, and that has nothing left to publish.
    pub fn end_unused_draft(&mut self, now: Instant) {
        if self.draft.is_none() || self.writers > 0 || self.is_unpublished() {
            return;
        }
        if self.handles == 0 && self.has_new_bytes() {
            self.discard_changes(now);
        }
        if !self.has_new_bytes() {
            self.draft = None;
        }
    }
}
