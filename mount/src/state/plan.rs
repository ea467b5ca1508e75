//! Decides which commit stores the pending changes of a file, and what its result or refusal means.

use super::{Draft, DraftOrigin, InodeState, Lifecycle, NewFile};
use crate::limit::STREAM_BYTES_MIN;
use dfs_client::{FileInfo, FilePath, FileRevision};
use dfs_core::merge::uploaded_bytes;
use dfs_core::wire::metadata::{
    Commit, CommitMode, CommitTarget, Committed, EditedRange, Expect, FileOwner, FileType, NewInode, UploadTarget,
};
use rustix::io::Errno;
use std::ops::Range;
use tokio::time::Instant;

impl InodeState {
    /// Returns true if a store has something to commit. A staged draft has nothing until it changes or is published.
    pub fn needs_commit(&self) -> bool {
        self.lifecycle.is_local() && self.file().is_none() || self.has_new_bytes() || self.published_draft().is_some()
    }

    /// Returns the name that the next commit gives to the file.
    pub fn committed_path(&self) -> Option<&FilePath> {
        if let Lifecycle::New(new) = &self.lifecycle {
            Some(&new.path)
        } else {
            self.published_draft().map(|draft| &draft.path)
        }
    }

    /// Returns the commit that stores the pending changes.
    pub fn plan_commit(&self) -> Commit<()> {
        let size = self.size();
        let ranges = self.edited_ranges();
        let base = self.base().map(|base| base.info.revision());
        let whole = Commit { base, ranges, ..Commit::whole(CommitTarget::Inode(self.id), Expect::Any, size) };
        let id = (self.is_id_reserved && self.file().is_none()).then_some(self.id);
        let new = NewInode { id, ..self.shown_attributes().into() };
        let created = match &self.lifecycle {
            Lifecycle::New(NewFile { path, .. }) => {
                Some(Commit { target: CommitTarget::Path(path.clone(), new), expect: Expect::Absent, ..whole.clone() })
            }
            Lifecycle::Nameless => {
                Some(Commit { target: CommitTarget::Nameless(self.links.parent(), new), ..whole.clone() })
            }
            Lifecycle::Draft(Draft { base, .. }) | Lifecycle::Abandoned(base) => self.plan_draft(base, new, &whole),
            Lifecycle::Directory | Lifecycle::Stored(_) | Lifecycle::Published(..) => None,
        };
        created.unwrap_or_else(|| self.plan_edit(whole))
    }

    /// Returns the commit that gives the content of `whole` to the stored file.
    fn plan_edit(&self, whole: Commit<()>) -> Commit<()> {
        let edit = Commit { attributes: self.pending.attributes(), ..whole };
        let expect = self.file().map_or(Expect::Any, |file| Expect::Revision(file.info.revision()));
        if self.pending.replaces() {
            edit
        } else if !self.pending.has_offsets() {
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
        let run =
            self.pending.dirty().run().filter(|run| run.end == offset && offset - run.start >= STREAM_BYTES_MIN)?;
        let is_new_data = run.start >= self.base_size() || self.write_back.continues_stream(run.start);
        (is_new_data && !self.lifecycle.is_unreachable() && self.store_error().is_none()).then_some(run)
    }

    /// Returns what uploads for this file are meant for.
    pub fn upload_target(&self) -> UploadTarget {
        match &self.lifecycle {
            Lifecycle::New(NewFile { path, .. })
            | Lifecycle::Draft(Draft { path, .. })
            | Lifecycle::Published(path, _) => UploadTarget::Replace(path.clone()),
            Lifecycle::Nameless | Lifecycle::Abandoned(_) => UploadTarget::Nameless(self.links.parent()),
            Lifecycle::Directory | Lifecycle::Stored(_) => UploadTarget::Inode(self.id),
        }
    }

    /// Handles the commit of the pending changes.
    pub fn handle_stored(&mut self, Committed { file, previous, .. }: Committed, now: Instant) {
        // An append succeeds whatever others have done to the file.
        let is_expected = previous == self.file().map(|known| known.info.revision()) && file.size == self.size();
        if !is_expected {
            self.outdate_pages();
        }
        self.write_back.handle_stored(self.pending.dirty());

        let session = self.pending.session();
        self.id = file.inode;
        self.take_attributes(&file);
        self.lifecycle.handle_commit(FileRevision::new(file), self.pending.publishes());
        self.clear_pending();

        // A staged draft still depends on its locks.
        self.depend_on(session);
        self.end_unused_draft(now);
        self.doubt_space(now);
        self.freshness.handle_own_change(now);
    }

    /// Like [`InodeState::handle_stored`], for a store that began at `start`.
    ///
    /// The new state expires at once if the reply may be that of an earlier, undecided try, or older than a lock.
    pub fn finish_store(&mut self, committed: Committed, start: Instant, was_undecided: bool, now: Instant) {
        self.handle_stored(committed, now);
        if was_undecided || self.freshness.is_doubted_since(start) {
            self.expire(now);
        }
    }

    /// Handles a commit that met an unexpected file. Fails with `EEXIST` after an exclusive creation.
    ///
    /// Returns true if the caller must fetch that file for [`InodeState::handle_conflict`].
    pub fn handle_unexpected_file(&mut self) -> Result<bool, Errno> {
        if matches!(self.lifecycle, Lifecycle::New(NewFile { is_exclusive: true, .. })) {
            return Err(Errno::EXIST);
        }

        match self.published_draft().map(|draft| draft.origin) {
            Some(DraftOrigin::CreatedExclusively) => Err(Errno::EXIST),
            Some(_) => {
                // A draft replaces any version, and inherits its mode and owner.
                self.lifecycle.set_draft_origin(DraftOrigin::Changed);
                Ok(false)
            }
            None => Ok(true),
        }
    }

    /// Handles the file that a commit has met instead of the expected one. The pending changes then apply to it.
    ///
    /// If another client has created the name of a new file first, this redirects the inode to the file of that client. It fails
    /// where `open` would have failed. Files without an owner belong to `default_owner`.
    pub fn handle_conflict(&mut self, found: FileInfo, default_owner: FileOwner) -> Result<(), Errno> {
        if let Lifecycle::New(new) = &self.lifecycle {
            if new.is_exclusive || found.attributes.file_type != FileType::Regular {
                return Err(Errno::EXIST);
            }

            let opener = self.attributes.owner().unwrap_or(default_owner);
            let owner = found.attributes.owner.unwrap_or(default_owner);
            if opener.user != 0 && opener.user != owner.user {
                let mode = found.attributes.mode.map_or(0o644, u32::from);
                let needed = if new.is_readable { 0o6 } else { 0o2 };
                if (if opener.group == owner.group { mode >> 3 } else { mode }) & needed != needed {
                    return Err(Errno::ACCESS);
                }
                self.pending.clear_set_id();
            }
        }

        self.pending.catch_up();
        self.rebase(found);
        Ok(())
    }

    /// Handles a refusal of the id of a new file. The cluster then chooses one.
    pub fn handle_not_reserved(&mut self) {
        self.is_id_reserved = false;
    }
}
