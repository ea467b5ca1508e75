//! Decides which commit stores the pending changes of a file, and what its result or refusal means.

use super::view::{CommitPlanner, CommitTracker};
use super::{Draft, DraftOrigin, Lifecycle, NewFile};
use crate::limit::STREAM_BYTES_MIN;
use dfs_client::{FileInfo, FilePath, FileRevision};
use dfs_core::transfer::merge::uploaded_bytes;
use dfs_core::wire::metadata::{
    Commit, CommitMode, CommitTarget, Committed, EditedRange, Expect, NewInode, UploadTarget,
};
use rustix::io::Errno;
use std::ops::Range;
use tokio::time::Instant;

impl<'a> CommitPlanner<'a> {
    /// Returns true if a write-back has something to commit.
    ///
    /// An unpublished version that was saved to a nameless inode needs no commit until it changes
    /// again or is published.
    pub fn needs_commit(&self) -> bool {
        let was_never_stored = self.lifecycle.is_local() && self.file().is_none();
        was_never_stored
            || self.has_new_bytes()
            || self.awaits_finish()
            || self.draft_to_publish().is_some()
    }

    /// Returns true if a program relies on the pending changes that `error` has prevented.
    pub fn has_accepted_changes(&self, error: Errno) -> bool {
        // The call that creates a file is still waiting, and returns the error.
        let is_awaited = !self.is_regular() || self.lifecycle.is_new();
        let is_refused_empty = matches!(error, Errno::EXIST | Errno::DQUOT) && self.size() == 0;

        !is_awaited && !is_refused_empty
    }

    /// Returns the name that the next commit gives to the file.
    pub fn committed_path(&self) -> Option<&'a FilePath> {
        if let Lifecycle::New(new) = &self.0.lifecycle {
            Some(&new.path)
        } else {
            self.draft_to_publish().map(|draft| &draft.path)
        }
    }

    /// Returns the commit that stores the pending changes.
    pub fn commit(&self) -> Commit<()> {
        let size = self.size();
        let ranges = self.edited_ranges();
        let base = self.base().map(|base| base.info.revision());
        let template = Commit {
            base,
            ranges,
            is_unfinished: self.is_unfinished(),
            ..Commit::whole(CommitTarget::Inode(self.id), Expect::Any, size)
        };

        // A file's first commit asks for the inode id that the mount reserved for it. Otherwise the
        // cluster chooses one.
        let id = (self.is_id_reserved && self.file().is_none()).then_some(self.id);
        let created = Some(self.attributes.created);
        let new_inode = NewInode { id, created, ..self.shown().attributes().into() };

        // Create an inode if the file needs one. Otherwise edit the stored file.
        let creation = match &self.lifecycle {
            Lifecycle::New(NewFile { path, .. }) => Some(Commit {
                target: CommitTarget::Path(path.clone(), new_inode),
                expect: Expect::Absent,
                ..template.clone()
            }),
            Lifecycle::Nameless => Some(Commit {
                target: CommitTarget::Nameless(self.links.parent(), new_inode),
                ..template.clone()
            }),
            Lifecycle::Draft(Draft { base, .. }) | Lifecycle::Abandoned(base) => {
                self.draft_commit(base, new_inode, &template)
            }
            Lifecycle::Directory | Lifecycle::Stored(_) | Lifecycle::Published(..) => None,
        };

        creation.unwrap_or_else(|| self.edit_commit(template))
    }

    /// Turns `template` into a commit that replaces, appends to or edits the stored file.
    fn edit_commit(&self, template: Commit<()>) -> Commit<()> {
        let edit = Commit { attributes: self.pending.attributes(), ..template };
        let expect = self.file().map_or(Expect::Any, |file| Expect::Revision(file.info.revision()));

        if self.pending.replaces() {
            // The file was truncated to zero, so its new content replaces any revision.
            edit
        } else if !self.pending.has_offsets() {
            // All writes are appends, so the cluster chooses their offset.
            let size = uploaded_bytes(&edit.ranges);
            Commit {
                base: None,
                ranges: EditedRange::all(size),
                size,
                mode: CommitMode::Append,
                ..edit
            }
        } else if self.base().is_some() {
            // Edit the stored content in place, unless another client has changed it.
            Commit { base: None, expect, mode: CommitMode::InPlace, ..edit }
        } else {
            // The stored file is empty. Replace it, unless another client has changed it.
            Commit { expect, ..edit }
        }
    }

    /// Returns the buffered range to upload first, if a write at `offset` should start streaming.
    ///
    /// Streamed bytes are lost if their upload fails. So only bytes that extend the file, fill a
    /// preallocated one or continue a stream qualify.
    pub fn stream(&self, offset: u64) -> Option<Range<u64>> {
        // The write must continue a long enough run of sequential writes.
        let run = self.pending.dirty().run()?;
        if run.end != offset || offset - run.start < STREAM_BYTES_MIN {
            return None;
        }

        let is_new_data = run.start >= self.base_size()
            || self.base().is_some_and(|base| base.info.data_bytes == 0)
            || self.write_back.continues_stream(run.start);
        let can_stream =
            is_new_data && !self.lifecycle.is_unreachable() && self.pending.store_error().is_none();
        can_stream.then_some(run)
    }

    /// Returns the target to name when uploading this file's bytes.
    pub fn upload_target(&self) -> UploadTarget {
        match &self.lifecycle {
            Lifecycle::New(NewFile { path, .. })
            | Lifecycle::Draft(Draft { path, .. })
            | Lifecycle::Published(path, _) => UploadTarget::Replace(path.clone()),
            Lifecycle::Nameless | Lifecycle::Abandoned(_) => {
                UploadTarget::Nameless(self.links.parent())
            }
            Lifecycle::Directory | Lifecycle::Stored(_) => UploadTarget::Inode(self.id),
        }
    }
}

impl CommitTracker<'_> {
    /// Adopts the result of a successful commit, and clears the pending changes.
    pub fn handle_stored(&mut self, committed: Committed, now: Instant) {
        let Committed { file, previous, awaits_close, .. } = committed;
        self.writers.handle_stored(*awaits_close);

        // Outdate the kernel's pages if another client changed the file first. An append succeeds
        // even then.
        let is_expected =
            previous == self.file().map(|base| base.info.revision()) && file.size == self.size();
        if !is_expected {
            self.kernel.outdate_pages();
            if self.lifecycle.is_shared() {
                self.kernel.handle_remote_change(now);
            }
        }
        self.0.write_back.handle_stored(&self.0.pending, now);

        let session = self.pending.session();
        self.id = file.inode;
        if self.pending.publishes() {
            self.substitution.checked_version = Some(file.inode);
        }
        self.adopt_attributes(&file);
        self.completion.handle_stored(*file.is_unfinished);
        self.0.lifecycle.handle_commit(FileRevision::new(file), self.0.pending.publishes());
        self.clear_pending();
        if let Some(journal) = &mut self.journal {
            journal.handle_stored();
        }

        // A version that is not published yet must still be refused if its writer's locks are lost.
        self.edit().depend_on(session);
        self.end_unused_draft(now);
        self.space.expire_if_scarce(now);
        self.freshness.handle_own_change(now);
    }

    /// Adopts the result of a write-back that began at `start`, and clears the pending changes.
    ///
    /// The new state expires at once if it may be stale. That is the case if an earlier try had an
    /// unknown outcome (`was_undecided`), because the reply may belong to that try, or if the cache
    /// was invalidated during the write-back.
    pub fn finish_write_back(
        &mut self,
        committed: Committed,
        start: Instant,
        was_undecided: bool,
        now: Instant,
    ) {
        self.handle_stored(committed, now);
        if was_undecided || self.freshness.was_invalidated_after(start) {
            self.expire(now);
        }
    }

    /// Handles a commit that was refused because another client created or changed the file first.
    ///
    /// Returns true if the caller must fetch that file for [`CommitTracker::handle_conflict`]. Fails
    /// with `EEXIST` after an exclusive creation.
    pub fn handle_unexpected_file(&mut self) -> Result<bool, Errno> {
        if matches!(self.lifecycle, Lifecycle::New(NewFile { is_exclusive: true, .. })) {
            return Err(Errno::EXIST);
        }

        match self.plan().draft_to_publish().map(|draft| draft.origin) {
            // Another client has removed or replaced the file. A lock file must not come back.
            Some(DraftOrigin::CreatedExclusively(_)) => Err(Errno::STALE),
            Some(DraftOrigin::CreatedAndAdjusted) => Ok(false),
            Some(DraftOrigin::Created | DraftOrigin::Changed) => {
                // A draft replaces that version, and inherits its mode and owner.
                self.lifecycle.set_draft_origin(DraftOrigin::Changed);
                Ok(false)
            }
            None => Ok(true),
        }
    }

    /// Rebases the pending changes onto `current_file`, with which their commit conflicted.
    ///
    /// If another client created a new file's name first, the inode now refers to that client's
    /// file. [`CommitTracker::admit_substitute`] must have accepted it.
    pub fn handle_conflict(&mut self, current_file: FileInfo) {
        self.pending.catch_up();
        self.rebase(current_file);
    }

    /// Records that the cluster refused a new file's id. The next commit lets it choose one.
    pub fn handle_not_reserved(&mut self) {
        self.is_id_reserved = false;
    }
}
