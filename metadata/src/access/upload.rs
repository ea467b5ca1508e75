//! Decides who may upload and commit.
//!
//! An upload belongs to the user who opened it. The check at its start only makes it fail early.
//! The commit decides where the bytes go, so it is checked again.

use super::{Access, Permit};
use crate::commit::checked::{CheckedCommit, CheckedUpload};
use crate::commit::{admission, upload};
use crate::inode::history::Use;
use crate::inode::past_file::PastFile;
use crate::inode::{extent, inodes, mark, version};
use crate::record::{BlobState, MarkedDirectories, UploadRecord};
use crate::state::{BLOBS, TRASH, UPLOADS};
use crate::table::MetadataError;
use crate::tree::{path, replication};
use dfs_core::limit::COMMIT_EXTENTS_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    AbortUpload, CommitMode, CommitTarget, Expect, FileTarget, FileType, NewInode, RangeSource,
    Right, UploadTarget,
};
use dfs_core::types::id::{BlobNumber, InodeId, Revision, UploadNonce};
use dfs_core::types::name::FileName;
use dfs_core::types::range::FileSpan;
use rangemap::RangeSet;
use std::collections::BTreeMap;

impl Access<'_> {
    /// Checks that the caller may open or resume an upload.
    pub(crate) fn may_open(
        &self,
        nonce: UploadNonce,
        target: &UploadTarget,
        copies: Option<u8>,
    ) -> Result<Permit, MetadataError> {
        let permit = self.may_upload(target, copies)?;
        // Refuse an upload id (`nonce`) that belongs to another user.
        self.own_upload(nonce)?;
        Ok(permit)
    }

    /// Checks that the caller may upload to `target` with the replication factor `copies`.
    pub(crate) fn may_upload(
        &self,
        target: &UploadTarget,
        copies: Option<u8>,
    ) -> Result<Permit, MetadataError> {
        let require = |right| match target {
            UploadTarget::Inode(id) => self.require(&FileTarget::Inode(*id), right),
            UploadTarget::Nameless(directory) => self.require_in(*directory, right),

            UploadTarget::Create(path)
            | UploadTarget::Replace(path)
            | UploadTarget::Append(path) => self.require_above(path, right),
        };

        let permit = match target {
            UploadTarget::Create(path) => self.may_create(path)?,
            // A gateway's path starts at a bucket. Only its commit says whether it may replace an object.
            UploadTarget::Replace(path) if self.is_signed() => {
                self.require_creation_in_bucket(path.start, path.name.as_bytes())?
            }
            UploadTarget::Replace(path) => self.may_store(path)?,
            _ => require(Right::Write)?,
        };
        admission::check_writable(self.view, target, &self.requester.user)?;
        self.require_accepted_upload(target)?;

        // Overriding the target's replication factor needs `manage`.
        if let Some(copies) = copies
            && !permit.rights.has(Right::Manage)
            && copies != upload::copies(self.view, target, None)?
        {
            return require(Right::Manage);
        }
        Ok(permit)
    }

    /// Checks that the caller owns an upload, and may still write where it was opened.
    pub(crate) fn may_continue(&self, nonce: UploadNonce) -> Result<Permit, MetadataError> {
        let Some(UploadRecord { blob, name, marked, .. }) = self.own_upload(nonce)? else {
            // The caller is an administrator, or there is no such upload and so nothing to protect.
            return Ok(Permit::ALL);
        };

        // The upload recorded its ancestors with grants (`marked`) when it was opened. Check by
        // path too, because another ancestor may have received its first grant since.
        let is_granted = self.requester.below(self.view, &marked)?.has(Right::Add)
            || self.rights_at(InodeId::ROOT, name.as_bytes())?.has(Right::Add);
        if is_granted && self.may_write_in_scope(&name)? {
            return Ok(Permit::ALL);
        }

        // Keep the path out of the error. A caller who uploads to an inode id may not be allowed to
        // see it.
        Err(self.requester.lacks(Right::Write, (&FileName::of_upload(blob)).into()).into())
    }

    /// Returns false if the scope of the caller's access key forbids writing to a full path.
    fn may_write_in_scope(&self, name: &FileName) -> Result<bool, MetadataError> {
        Ok(self.requester.scope_at(self.view, InodeId::ROOT, name.as_bytes())?.has(Right::Add))
    }

    /// Checks that the caller owns an upload, or manages the directory where it was opened.
    ///
    /// A caller who cannot list that directory gets [`Refusal::UploadGone`].
    pub(crate) fn may_abort(&self, request: &AbortUpload) -> Result<Permit, MetadataError> {
        let Some(BlobState::Open(open)) =
            BLOBS.get(self.view, request.blob)?.map(|blob| blob.state)
        else {
            // No such upload is open. Users get the same error as for an upload that is hidden from
            // them.
            return if self.requester.is_privileged {
                Ok(Permit::ALL)
            } else {
                Err(Refusal::UploadGone.into())
            };
        };

        let UploadRecord { user, name, marked, .. } = UPLOADS.referred(self.view, open.nonce)?;
        let rights = self.requester.below(self.view, &marked)?;
        if !self.may_write_in_scope(&name)? {
            Err(Refusal::UploadGone.into())
        } else if self.owns(&user) || rights.has(Right::Manage) {
            Ok(Permit::ALL)
        } else if rights.has(Right::List) {
            Err(self.requester.lacks(Right::Manage, (&name).into()).into())
        } else {
            Err(Refusal::UploadGone.into())
        }
    }

    /// Returns the caller's upload with this nonce, and fails if it is another user's.
    ///
    /// Returns `None` if there is no such upload, or if the caller is an administrator and needs no
    /// check.
    fn own_upload(&self, nonce: UploadNonce) -> Result<Option<UploadRecord>, MetadataError> {
        if self.requester.is_privileged {
            return Ok(None);
        }

        match UPLOADS.get(self.view, nonce)? {
            Some(upload) if !self.owns(&upload.user) => Err(Refusal::UploadGone.into()),
            upload => Ok(upload),
        }
    }

    /// Checks that the caller may commit new content to a file.
    ///
    /// This needs `write` or `add` on the target, and `read` on the base revision whose bytes the commit
    /// reuses.
    pub(crate) fn may_commit(&self, commit: &CheckedCommit) -> Result<Permit, MetadataError> {
        let require = |right| match &commit.target {
            CommitTarget::Path(path, _) => self.require_above(path, right),
            CommitTarget::Inode(id) => self.require(&FileTarget::Inode(*id), right),
            CommitTarget::Nameless(directory, _) => self.require_in(*directory, right),
            CommitTarget::Object(new) => {
                self.may_store_object(&new.key, new.properties.lock, Some(&new.condition))
            }
            CommitTarget::Part(new) => self.may_use_multipart(&new.upload),
        };
        let permit = match &commit.target {
            CommitTarget::Path(path, new)
                if commit.mode == CommitMode::Replace
                    && new.attributes.file_type == FileType::Regular =>
            {
                if commit.expect == Expect::Absent {
                    self.may_create(path)?
                } else {
                    self.may_store(path)?
                }
            }
            _ => require(Right::Write)?,
        };

        // In a read-only mirror, only administrators may defragment (`Merge`) a file. The client
        // supplies the merged bytes, so a user could otherwise use a merge to change the content.
        if commit.mode == CommitMode::Merge
            && !self.requester.is_privileged
            && let CommitTarget::Inode(id) = commit.target
        {
            admission::check_writable(self.view, &UploadTarget::Inode(id), &self.requester.user)?;
        }

        if let Some(CheckedUpload::Open(upload)) = &commit.upload {
            self.own_upload(upload.nonce)?;
        }

        // Overriding a new file's inherited replication factor needs `manage`.
        if let CommitTarget::Path(_, new_file) | CommitTarget::Nameless(_, new_file) =
            &commit.target
            && let NewInode { replication: Some(copies), .. } = new_file
            && !permit.rights.has(Right::Manage)
            && *copies != replication::inherited(self.view, self.directory_for(&commit.target)?)?
        {
            require(Right::Manage)?;
        }

        if let Some(base) = commit.base {
            self.may_reuse(commit, base)?;
            self.check_sharing(commit, base)?;
        }

        Ok(permit)
    }

    /// Checks that the caller may read the revision whose bytes a commit reuses.
    pub(crate) fn may_reuse(
        &self,
        commit: &CheckedCommit,
        base: Revision,
    ) -> Result<(), MetadataError> {
        // These commits bring no history back: they edit the file as it is, or fail if it has changed.
        let is_edit = commit.mode == CommitMode::Merge
            || commit.expect == Expect::Revision(base)
            || commit.target == CommitTarget::Inode(base.inode)
                && inodes::get(self.view, base.inode)?.is_some_and(|file| {
                    file.version().is_some_and(|version| version.commit == base.commit)
                });

        let usage = if is_edit { Use::Begun } else { Use::New };
        self.require_for(usage, &FileTarget::Revision(base), Right::Read.into()).map(drop)
    }

    /// Checks a right in the directory in which a nameless file is created.
    ///
    /// If that directory does not exist, only an administrator may fall back to the root.
    fn require_in(&self, directory: InodeId, right: Right) -> Result<Permit, MetadataError> {
        if !self.requester.is_privileged
            && inodes::directory_or_root(self.view, directory)?.0 != directory
        {
            return Err(Refusal::NotFound.into());
        }
        self.require(&FileTarget::Inode(directory), right)
    }

    /// Returns the deepest existing directory above the file that a commit creates.
    fn directory_for(&self, target: &CommitTarget) -> Result<InodeId, MetadataError> {
        match target {
            CommitTarget::Path(path, _) => Ok(path::occupant(self.view, path)?.0),
            CommitTarget::Nameless(directory, _) => {
                Ok(inodes::directory_or_root(self.view, *directory)?.0)
            }
            CommitTarget::Object(new) => Ok(path::last_directory(self.view, &new.key.path())?),
            CommitTarget::Part(new) => Ok(path::last_directory(self.view, &new.upload.key.path())?),
            CommitTarget::Inode(_) => Err(Refusal::InconsistentCommit.into()),
        }
    }

    /// Refuses to share part of a blob between files that may have different readers.
    ///
    /// That is the case if their nearest marked ancestors differ. A directory is marked if it is a
    /// bucket, or has grants, a quota or snapshots.
    ///
    /// A writer's token covers a whole blob, so the target's writers could also read the parts that
    /// were left out. This applies to administrators too.
    fn check_sharing(&self, commit: &CheckedCommit, base: Revision) -> Result<(), MetadataError> {
        if commit.target == CommitTarget::Inode(base.inode) {
            return Ok(());
        }

        // The commit itself refuses a base or a target that does not exist.
        let Some(base_version) = version::find(self.view, None, base)? else { return Ok(()) };
        let Some(target_marks) = self.marks_of_target(&commit.target)? else { return Ok(()) };
        let base_marks = self.marks_of_base(base)?;
        if base_marks.is_some_and(|marks| marks.nearest() == target_marks.nearest()) {
            return Ok(());
        }

        // Collect the byte ranges of each blob that the target would share.
        let mut shared_ranges = BTreeMap::<BlobNumber, RangeSet<u64>>::new();
        let mut extent_budget = COMMIT_EXTENTS_MAX;
        for span in spans_of_base(commit) {
            for extent in extent::all(self.view, &base_version, span, &mut extent_budget)? {
                shared_ranges
                    .entry(extent.blob)
                    .or_default()
                    .insert(extent.from..extent.from + extent.span.length);
            }
        }

        // Each of these blobs must be shared completely.
        for (blob, ranges) in shared_ranges {
            let whole_blob = 0..BLOBS.referred(self.view, blob)?.length().unwrap_or(0);
            if ranges.gaps(&whole_blob).next().is_some() {
                return Err(Refusal::CrossesMark.into());
            }
        }
        Ok(())
    }

    /// Returns the marked directories above a commit's target, or `None` if it is not found.
    ///
    /// A directory is marked if it is a bucket, or has grants, a quota or snapshots.
    fn marks_of_target(
        &self,
        target: &CommitTarget,
    ) -> Result<Option<MarkedDirectories>, MetadataError> {
        if let CommitTarget::Inode(id) = target {
            return self.marks_of_inode(*id);
        }

        match self.directory_for(target) {
            Ok(directory) => self.marks_of_inode(directory),
            Err(MetadataError::Refused(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the marked directories above a revision in a snapshot, the tree or the trash.
    ///
    /// A directory is marked if it is a bucket, or has grants, a quota or snapshots.
    fn marks_of_base(&self, base: Revision) -> Result<Option<MarkedDirectories>, MetadataError> {
        let snapshot_marks = match PastFile::of_revision(self.view, base)? {
            Some(file) => Some(mark::of_inode(&file.view(self.view), file.inode, &file.record)?),
            None => None,
        };
        let live_marks = self.marks_of_inode(base.inode)?;
        if let Some(marks) = snapshot_marks.or(live_marks) {
            return Ok(Some(marks));
        }

        // The file itself is gone, so use the ancestors recorded with its old version in the trash.
        let Some(old_version) = version::find_old(self.view, None, base)? else { return Ok(None) };
        Ok(Some(TRASH.referred(self.view, old_version.trash)?.marked))
    }

    /// Returns an inode's ancestors that are buckets, or have grants, a quota or snapshots.
    ///
    /// Returns `None` if the inode does not exist.
    fn marks_of_inode(&self, id: InodeId) -> Result<Option<MarkedDirectories>, MetadataError> {
        let Some(record) = inodes::get(self.view, id)? else { return Ok(None) };
        Ok(Some(mark::of_inode(self.view, id, &record)?))
    }
}

/// Returns the byte spans of the base revision that a commit reuses. The commit need not be valid.
fn spans_of_base(commit: &CheckedCommit) -> Vec<FileSpan> {
    // `RangeSet` panics on empty ranges.
    let non_empty_range = |offset: u64, length: u64| {
        let range = offset..offset.saturating_add(length);
        if range.is_empty() { None } else { Some(range) }
    };

    // A replacement keeps the base's bytes everywhere outside the edited ranges.
    let mut spans = RangeSet::new();
    if commit.mode == CommitMode::Replace && commit.size > 0 {
        spans.insert(0..commit.size);
    }
    for edit in commit.ranges.iter() {
        if let Some(range) = non_empty_range(edit.span.offset, edit.span.length) {
            spans.remove(range);
        }
    }

    // An edited range can also copy bytes from elsewhere in the base.
    for edit in commit.ranges.iter() {
        match edit.source {
            RangeSource::Base(offset) => spans.extend(non_empty_range(offset, edit.span.length)),
            RangeSource::Upload | RangeSource::Hole | RangeSource::Mapped => {}
        }
    }

    spans.into_iter().map(FileSpan::from).collect()
}
