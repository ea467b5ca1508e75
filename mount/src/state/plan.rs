//! Decides which commit stores the pending changes of a file, and what its result or refusal means.

use super::{InodeState, NewFile, PendingChanges, StoredEntry};
use dfs_client::{FileInfo, FileName, FilePath, FileSnapshot, InodeId};
use dfs_core::merge::{fits_in_place, uploaded_bytes};
use dfs_core::wire::metadata::{
    AttributeChange, Commit, CommitMode, CommitTarget, Committed, EditedRange, Expect, FileOwner, FileType, NewInode,
    UploadTarget,
};
use rustix::io::Errno;
use tokio::time::Instant;

impl InodeState {
    /// Returns the commit that stores the pending changes. `is_early` is true if no program has asked for that. Other clients
    /// then do not get to see half of a new content.
    pub fn plan_commit(&self, is_early: bool) -> Commit<()> {
        let (size, ranges) = (self.size(), self.pending.dirty.edited(self.base_size()));
        let base = self.base().map(|base| base.info.revision());
        let new = |id| NewInode { id, ..self.shown_attributes().into() };
        let draft = Commit { base, ranges, ..Commit::whole(CommitTarget::Nameless(new(None)), Expect::Any, size) };
        match &self.stored {
            _ if is_early && self.has_new_content() && self.pending.has_offsets => draft,
            StoredEntry::NewFile(NewFile { path: Some(path), is_reserved, .. }) => {
                let target = CommitTarget::Path(path.clone(), new(is_reserved.then_some(self.id)));
                Commit { target, expect: Expect::Absent, ..draft }
            }
            StoredEntry::File(file) => self.plan_edit(&file.info, draft),
            StoredEntry::NewFile(_) | StoredEntry::Directory => draft,
        }
    }

    /// Returns the commit that gives the content of `draft` to the stored file.
    fn plan_edit(&self, file: &FileInfo, draft: Commit<()>) -> Commit<()> {
        let (target, attributes) = (CommitTarget::Inode(self.id), self.pending.attributes);
        let (edit, expect) = (Commit { target, attributes, ..draft }, Expect::Revision(file.revision()));
        if self.pending.replaces {
            edit
        } else if !self.pending.has_offsets {
            let size = uploaded_bytes(&edit.ranges);
            Commit { base: None, ranges: EditedRange::all(size), size, mode: CommitMode::Append, ..edit }
        } else if !self.has_new_content() && fits_in_place(file, &edit.ranges, edit.size) {
            Commit { base: None, expect, mode: CommitMode::InPlace, ..edit }
        } else {
            Commit { expect, ..edit }
        }
    }

    /// Returns what uploads for this file are meant for. A file that has lost its name before it was stored counts as one in
    /// the directory `root`.
    pub fn upload_target(&self, root: InodeId) -> UploadTarget {
        match &self.stored {
            StoredEntry::NewFile(NewFile { path, .. }) => UploadTarget::Replace(
                path.clone().unwrap_or_else(|| FilePath::in_directory(root, FileName::of_nameless(self.id))),
            ),
            StoredEntry::File(_) | StoredEntry::Directory => UploadTarget::Inode(self.id),
        }
    }

    /// Handles the commit of a draft.
    pub fn handle_drafted(&mut self, draft: FileInfo) {
        let PendingChanges { attributes, replaces, has_offsets, .. } = self.pending;
        let draft = Some(FileSnapshot::new(draft));
        self.pending = PendingChanges { attributes, replaces, has_offsets, draft, ..PendingChanges::default() };
    }

    /// Handles the commit of the pending changes.
    pub fn handle_stored(&mut self, Committed { file, previous }: Committed, now: Instant) {
        // An append succeeds whatever others have done to the file.
        let is_expected = previous == self.file().map(|known| known.info.revision()) && file.size == self.size();
        let generation = self.generation + u64::from(!is_expected);
        self.rebase(file);
        (self.pending, self.generation, self.touched) = (PendingChanges::default(), generation, None);
        (self.known_since, self.refreshed) = (now, Some(now));
    }

    /// Handles the file that a commit has met instead of the expected one. The pending changes then apply to it.
    ///
    /// If another client has created the name of a new file first, this redirects the inode to the file of that client. It fails
    /// where `open` would have failed. Files without an owner belong to `default_owner`.
    pub fn handle_conflict(&mut self, found: FileInfo, default_owner: FileOwner) -> Result<(), Errno> {
        if let StoredEntry::NewFile(new) = &self.stored {
            if new.is_exclusive || found.attributes.file_type != FileType::Regular {
                return Err(Errno::EXIST);
            }
            let [opener, owner] = [self.attributes, found.attributes].map(|it| it.owner.unwrap_or(default_owner));
            if opener.user != 0 && opener.user != owner.user {
                let mode = found.attributes.mode.map_or(0o644, u32::from);
                let needed = if new.is_readable { 0o6 } else { 0o2 };
                if (if opener.group == owner.group { mode >> 3 } else { mode }) & needed != needed {
                    return Err(Errno::ACCESS);
                }
                let modified = self.pending.attributes.modified;
                self.pending.attributes =
                    AttributeChange { modified, clears_set_id: true, ..AttributeChange::default() };
            }
        }
        // A draft does not say which of its bytes were written.
        if self.pending.draft.is_some() && !self.pending.replaces && found.size > 0 {
            return Err(Errno::STALE);
        }
        self.rebase(found);
        Ok(())
    }

    /// Handles a refusal of the id of a new file. The cluster then chooses one.
    pub fn handle_not_reserved(&mut self) {
        if let StoredEntry::NewFile(new) = &mut self.stored {
            new.is_reserved = false;
        }
    }

    /// Drops changes that could not be stored. They may or may not have taken effect.
    pub fn handle_lost(&mut self, error: Errno, now: Instant) {
        (self.pending, self.touched) = (PendingChanges::default(), None);
        self.losses = (self.losses.0 + 1, error);
        self.generation += 1;
        if self.is_new() {
            self.handle_unlinked(now);
        }
        self.expire(now);
    }
}
