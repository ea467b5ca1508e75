//! Decides which commit stores the pending changes of a file, and what its result or refusal means.

use super::{InodeState, NewFile, PendingChanges, StoredEntry};
use crate::limit::STREAM_BYTES_MIN;
use dfs_client::FileInfo;
use dfs_core::merge::uploaded_bytes;
use dfs_core::wire::metadata::{
    AttributeChange, Commit, CommitMode, CommitTarget, Committed, EditedRange, Expect, FileOwner, FileType, NewInode,
    UploadTarget,
};
use rustix::io::Errno;
use std::ops::Range;
use tokio::time::Instant;

impl InodeState {
    /// Returns the commit that stores the pending changes.
    pub fn plan_commit(&self) -> Commit<()> {
        let (size, ranges) = (self.size(), self.pending.dirty.edited(self.base_size()));
        let base = self.base().map(|base| base.info.revision());
        let whole = Commit { base, ranges, ..Commit::whole(CommitTarget::Inode(self.id), Expect::Any, size) };
        let is_reserved = matches!(self.stored, StoredEntry::NewFile(NewFile { is_reserved: true, .. }));
        let new = NewInode { id: is_reserved.then_some(self.id), ..self.shown_attributes().into() };
        if let Some(commit) = self.plan_draft(new, &whole) {
            return commit;
        }
        match (self.file(), self.new_path()) {
            (Some(file), _) => self.plan_edit(&file.info, whole),
            (None, Some(path)) => {
                Commit { target: CommitTarget::Path(path.clone(), new), expect: Expect::Absent, ..whole }
            }
            (None, None) => Commit { target: CommitTarget::Nameless(self.parent, new), ..whole },
        }
    }

    /// Returns the commit that gives the content of `whole` to the stored file.
    fn plan_edit(&self, file: &FileInfo, whole: Commit<()>) -> Commit<()> {
        let edit = Commit { attributes: self.pending.attributes, ..whole };
        let expect = Expect::Revision(file.revision());
        if self.pending.replaces {
            edit
        } else if !self.pending.has_offsets {
            let size = uploaded_bytes(&edit.ranges);
            Commit { base: None, ranges: EditedRange::all(size), size, mode: CommitMode::Append, ..edit }
        } else if self.base().is_some() {
            Commit { base: None, expect, mode: CommitMode::InPlace, ..edit }
        } else {
            Commit { expect, ..edit }
        }
    }

    /// Returns the written bytes if their upload should start now, with a write at `offset`. Streamed bytes are lost if their
    /// upload fails, so this is only for bytes that extend the file or continue a stream.
    pub fn plan_stream(&self, offset: u64) -> Option<Range<u64>> {
        let run = self.pending.dirty.run().filter(|run| run.end == offset && offset - run.start >= STREAM_BYTES_MIN)?;
        let is_new_data = run.start >= self.base_size() || Some(run.start) == self.stream_end;
        (is_new_data && !self.is_nameless() && self.store_error().is_none()).then_some(run)
    }

    /// Returns what uploads for this file are meant for.
    pub fn upload_target(&self) -> UploadTarget {
        if let Some(draft) = &self.draft {
            return draft.upload_target();
        }
        match &self.stored {
            StoredEntry::NewFile(NewFile { path: Some(path), .. }) => UploadTarget::Replace(path.clone()),
            StoredEntry::NewFile(_) => UploadTarget::Nameless(self.parent),
            StoredEntry::File(_) | StoredEntry::Directory => UploadTarget::Inode(self.id),
        }
    }

    /// Handles the commit of the pending changes.
    pub fn handle_stored(&mut self, Committed { file, previous, .. }: Committed, now: Instant) {
        // An append succeeds whatever others have done to the file.
        let is_expected = previous == self.file().map(|known| known.info.revision()) && file.size == self.size();
        let generation = self.generation + u64::from(!is_expected);
        self.stream_end = self.pending.dirty.run().filter(|_| self.pending.dirty.is_streamed()).map(|run| run.end);
        let session = self.pending.session;
        self.handle_draft_stored();
        self.rebase(file);
        (self.pending, self.generation, self.touched) = (PendingChanges::default(), generation, None);
        // A staged draft still depends on its locks.
        self.depend_on(session);
        self.end_unused_draft(now);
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
        self.rebase(found);
        Ok(())
    }

    /// Handles a refusal of the id of a new file. The cluster then chooses one.
    pub fn handle_not_reserved(&mut self) {
        if let StoredEntry::NewFile(new) = &mut self.stored {
            new.is_reserved = false;
        }
    }
}
