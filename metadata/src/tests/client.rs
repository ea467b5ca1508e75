//! Helpers that act like a client: they build commits, upload their bytes and query files.

use super::*;
use crate::blob::uses::BlobUsers;
use dfs_core::model::IfNotEmpty;
use std::ops::Range;

/// The blob and blob offset of each byte of a file, or `None` for a byte in a hole.
pub type Origins = Vec<Option<(BlobNumber, u64)>>;

/// Returns a commit that creates the file `text` from `size` uploaded bytes.
pub fn new_file(text: &str, expect: Expect, size: u64) -> CheckedCommit {
    new_file_at(path(text), expect, size)
}

/// Returns a commit that creates a file at `path` from `size` uploaded bytes.
pub fn new_file_at(path: FilePath, expect: Expect, size: u64) -> CheckedCommit {
    Commit::whole(CommitTarget::Path(path, new_inode()), expect, size)
}

/// Returns a commit that creates a file without a name.
pub fn nameless_file(size: u64) -> CheckedCommit {
    Commit::whole(CommitTarget::Nameless(InodeId::ROOT, new_inode()), Expect::Any, size)
}

pub fn new_inode() -> NewInode {
    FileAttributes::from(START).into()
}

/// Returns a commit that appends `size` uploaded bytes to the file named `text`.
pub fn append(text: &str, size: u64) -> CheckedCommit {
    Commit { mode: CommitMode::Append, ..new_file(text, Expect::Any, size) }
}

/// Returns a commit that replaces all bytes of a revision, as after `O_TRUNC`.
pub fn rewrite(file: &FileInfo, size: u64) -> CheckedCommit {
    Commit::whole(CommitTarget::Inode(file.inode), Expect::Revision(file.revision()), size)
}

/// Returns a commit that overwrites a range of a revision in place.
pub fn write(file: &FileInfo, range: Range<u64>) -> CheckedCommit {
    let size = file.size.max(range.end);
    Commit { mode: CommitMode::InPlace, ranges: ranges(range), ..rewrite(file, size) }
}

/// Returns a commit that overwrites `range` of `file` with the bytes of `source` at `offset`.
pub fn copy_range(
    source: &FileInfo,
    offset: u64,
    file: &FileInfo,
    range: Range<u64>,
) -> CheckedCommit {
    let ranges =
        vec![EditedRange { span: range.clone().into(), source: RangeSource::Base(offset) }];
    Commit { base: Some(source.revision()), ranges, ..write(file, range) }
}

/// Returns a commit that merges a range of a revision into one extent.
pub fn merge_of(file: &FileInfo, range: Range<u64>) -> CheckedCommit {
    let base = Some(file.revision());
    let ranges = ranges(range);
    Commit {
        mode: CommitMode::Merge,
        base,
        ranges,
        expect: Expect::Any,
        ..rewrite(file, file.size)
    }
}

/// Returns a commit that makes a hole in a revision.
pub fn punch(file: &FileInfo, range: Range<u64>) -> CheckedCommit {
    Commit { ranges: vec![EditedRange::hole(range.into())], ..write(file, 0..0) }
}

/// Returns a commit that overwrites one byte at each of these offsets.
pub fn scatter(file: &FileInfo, offsets: impl Iterator<Item = u64>) -> CheckedCommit {
    let ranges: Vec<EditedRange> = offsets.flat_map(|offset| ranges(offset..offset + 1)).collect();
    Commit { size: ranges.last().unwrap().span.end().max(file.size), ranges, ..write(file, 0..0) }
}

pub fn copy_of(file: &FileInfo, to: &str, expect: Expect) -> CheckedCommit {
    Commit::copy(file, path(to), expect)
}

pub fn move_of(from: &str, to: &str) -> MoveName {
    MoveName { from: path(from), to: path(to), replaces: false, expected: None }
}

/// Returns the edit list for uploading `range`, which is empty for an empty range.
fn ranges(range: Range<u64>) -> Vec<EditedRange> {
    if range.is_empty() { Vec::new() } else { vec![EditedRange::uploaded(range.into())] }
}

/// Returns the number of bytes that a client must upload for these ranges.
pub fn uploaded_bytes(ranges: &[EditedRange]) -> u64 {
    ranges.iter().filter(|range| range.is_uploaded()).map(|range| range.span.length).sum()
}

impl Machine {
    /// Opens an upload, and remembers its target for [`Machine::commit`].
    pub fn create(&mut self, request: CreateBlob, nodes: &[u64]) -> Result<CreatedUpload, Refusal> {
        let target = request.target.clone();
        let upload = self.apply(CreateUpload::new(request, ids(nodes), RANDOM))?;
        self.remember(upload.blob, target);
        Ok(upload)
    }

    /// Resumes an upload, and remembers its target for [`Machine::commit`].
    pub fn resume(&mut self, request: TakeOverUpload) -> Result<FoundUpload, Refusal> {
        let outcome = self.apply(request.clone())?;
        if let FoundUpload::Resumed(upload) = &outcome {
            self.remember(upload.blob, request.target);
        }
        Ok(outcome)
    }

    /// Stores an upload's target, and the precondition for its commit.
    fn remember(&mut self, blob: BlobNumber, target: UploadTarget) {
        let expect = match &target {
            UploadTarget::Create(_) => Expect::Absent,
            UploadTarget::Replace(path) => {
                // The commit may replace only the revision that has the name now.
                let current_file = stat(&self.state, &FileTarget::Path(path.clone()));
                current_file.map_or(Expect::Absent, |info| Expect::Revision(info.revision()))
            }
            UploadTarget::Append(_) | UploadTarget::Inode(_) | UploadTarget::Nameless(_) => {
                Expect::Any
            }
        };

        self.targets.insert(blob, (target, expect));
    }

    /// Places a group of an open upload on `nodes`.
    pub fn allocate(
        &mut self,
        request: AllocateGroup,
        nodes: &[u64],
    ) -> Result<Allocation, Refusal> {
        self.apply(PlaceGroup::new(request, ids(nodes)))
    }

    /// Builds the commit for an upload's remembered target. An unknown upload gets the name `a`.
    pub fn commit_of(&self, upload: FinishedUpload) -> CheckedCommit {
        let size = upload.size;
        let commit = match self.targets.get(&upload.blob).cloned() {
            Some((UploadTarget::Create(path) | UploadTarget::Replace(path), expect)) => {
                new_file_at(path, expect, size)
            }
            Some((UploadTarget::Append(path), expect)) => {
                Commit { mode: CommitMode::Append, ..new_file_at(path, expect, size) }
            }
            Some((UploadTarget::Inode(inode), expect)) => {
                Commit::whole(CommitTarget::Inode(inode), expect, size)
            }
            Some((UploadTarget::Nameless(directory), expect)) => {
                Commit::whole(CommitTarget::Nameless(directory, new_inode()), expect, size)
            }
            None => new_file("a", Expect::Absent, size),
        };

        commit.with_upload(Some(CheckedUpload::Open(upload)))
    }

    /// Commits an upload.
    ///
    /// The request key derives from the blob and the nonce, so a second call is a retry of the
    /// first.
    pub fn commit(&mut self, upload: FinishedUpload) -> Result<FileInfo, Refusal> {
        let key = self.key(1 << 127 | u128::from(upload.blob.0) << 64 | upload.nonce.0);
        Ok(self.apply(key.of(self.commit_of(upload)))?.file)
    }

    /// Opens an upload of at most one group, and returns it with replicas reported on nodes 1
    /// and 2.
    pub fn stage_bytes(&mut self, size: u64) -> CheckedUpload {
        self.stage_with_hint(size, None)
    }

    /// Like [`Self::stage_bytes`], for an upload that reserves `size_hint` bytes.
    pub fn stage_with_hint(&mut self, size: u64, size_hint: Option<u64>) -> CheckedUpload {
        let nonce = 1_000_000 + self.log.len() as u128;
        let bytes = u32::try_from(size).unwrap();
        let request = CreateBlob { size_hint, ..replace_request(nonce, "staged") };
        let upload = self.create(request, &[1, 2, 3]).unwrap();

        let chunks = (0..bytes.div_ceil(CHUNK))
            .map(|index| chunk(index, CHUNK.min(bytes - index * CHUNK), 0, &[1, 2]));
        CheckedUpload::Open(finished_upload(
            upload.blob,
            nonce,
            size,
            vec![report(0, 1, chunks.collect())],
        ))
    }

    /// Uploads the bytes of a commit, if it has any.
    pub fn stage(&mut self, commit: CheckedCommit) -> CheckedCommit {
        let size = uploaded_bytes(&commit.ranges);
        let upload = if size > 0 { Some(self.stage_bytes(size)) } else { None };
        commit.with_upload(upload)
    }

    /// Uploads the bytes of a commit, applies it, and checks that a retry gets the same result.
    pub fn send(&mut self, commit: CheckedCommit) -> Result<FileInfo, Refusal> {
        let commit = self.stage(commit);
        let outcome = self.once(commit)?;

        let retry_outcome = self.execute(self.log.last().unwrap().clone());
        assert_eq!(
            retry_outcome,
            Ok(Outcome::CheckedCommit(outcome.clone())),
            "a retry has the same result"
        );

        Ok(outcome.file)
    }

    /// Uploads a file of `chunks` full chunks in one group, with replicas on nodes 1 and 2.
    pub fn upload(&mut self, text: &str, chunks: u32) -> FileInfo {
        let commit = self.stage(new_file(text, Expect::Absent, u64::from(chunks * CHUNK)));
        self.once(commit).unwrap().file
    }

    /// Uploads a file of `chunks` full chunks to nodes 1 and 2, and returns its blob number.
    pub fn upload_blob(&mut self, text: &str, chunks: u32) -> BlobNumber {
        self.upload(text, chunks).blob.unwrap()
    }

    /// Opens an upload of an empty file that may replace the current one.
    pub fn open_replacing(&mut self, nonce: u128, text: &str) -> BlobNumber {
        self.create(CreateBlob { size_hint: Some(0), ..replace_request(nonce, text) }, &[])
            .unwrap()
            .blob
    }

    /// Opens an upload with its first group on nodes 1, 2 and 3.
    pub fn open(&mut self, nonce: u128, text: &str) -> BlobNumber {
        self.create(create_request(nonce, text), &[1, 2, 3]).unwrap().blob
    }

    /// Deletes the file named `text`. Calls with the same `request` id count as retries.
    pub fn delete(&mut self, request: u128, text: &str) -> Result<FileInfo, Refusal> {
        self.delete_tried_at(request, text, self.now)
    }

    /// Deletes the file named `text`, in a request whose first attempt was at `first_tried_ms`.
    pub fn delete_tried_at(
        &mut self,
        request: u128,
        text: &str,
        first_tried_ms: u64,
    ) -> Result<FileInfo, Refusal> {
        self.apply(
            request_key(request, first_tried_ms)
                .of(DeleteFile { path: path(text), expected: None }),
        )
    }

    /// Deletes a name that exists.
    pub fn remove(&mut self, text: &str) -> FileInfo {
        self.once(DeleteFile { path: path(text), expected: None }).unwrap()
    }

    /// Renames `from` to `to`. Calls with the same `request` id count as retries.
    pub fn rename(&mut self, request: u128, from: &str, to: &str) -> Result<MovedName, Refusal> {
        self.apply(self.key(request).of(move_of(from, to)))
    }

    pub fn link(&mut self, inode: InodeId, text: &str) -> Result<ListEntry, Refusal> {
        self.once(MakeLink { inode, path: path(text), replaces: false })
    }

    /// Creates the directory named `text`. Calls with the same `request` id count as retries.
    pub fn make_directory(&mut self, request: u128, text: &str) -> Result<DirectoryInfo, Refusal> {
        let make =
            MakeDirectory { path: path(text), attributes: WallTime(7).into(), is_exclusive: false };
        self.apply(self.key(request).of(make))
    }

    /// Sends `RemoveDirectory` for the name `text`. Calls with the same `request` id count as
    /// retries.
    pub fn remove_directory(
        &mut self,
        request: u128,
        text: &str,
        if_not_empty: IfNotEmpty,
    ) -> Result<(), Refusal> {
        self.apply(self.key(request).of(RemoveDirectory {
            path: path(text),
            when_empty: if_not_empty == IfNotEmpty::Defer,
            expected: None,
        }))
    }

    pub fn set_attributes(&mut self, text: &str, change: AttributeChange) -> ListEntry {
        self.once(SetAttributes { target: by_name(text), change, owner: None, extended: None })
            .unwrap()
    }

    pub fn purge(&mut self, prefix: &str) -> Purged {
        self.once(Purge { prefix: prefix.into(), whole_name: false, after: None }).unwrap()
    }

    pub fn stat(&self, text: &str) -> Result<FileInfo, Refusal> {
        query(stat(&self.state, &by_name(text)))
    }

    pub fn by_id(&self, inode: InodeId) -> Result<FileInfo, Refusal> {
        query(stat(&self.state, &FileTarget::Inode(inode)))
    }

    pub fn find(&self, target: &FileTarget) -> Result<Option<ListEntry>, Refusal> {
        query(find_entry(&self.state, target))
    }

    /// Returns the inode id of the file or directory `text`.
    pub fn inode(&self, text: &str) -> InodeId {
        self.find(&by_name(text)).unwrap().unwrap().inode()
    }

    pub fn directory(&self, text: &str) -> DirectoryInfo {
        let Ok(Some(ListEntry::Directory(info))) = self.find(&by_name(text)) else {
            panic!("{text} is no directory")
        };
        info
    }

    /// Returns the locations of a blob's groups, as a reader of the file `inode` gets them.
    pub fn locate_in(
        &self,
        inode: InodeId,
        blob: BlobNumber,
    ) -> Result<Vec<GroupLocations>, Refusal> {
        let request = LocateGroups { inode, blob, first: GroupIndex(0), limit: 64 };
        // Only the `Access` layer resolves the ids of files inside snapshots.
        query(if inode.is_in_snapshots() {
            crate::locate(&self.access(), &request)
        } else {
            locate(&self.state, &request)
        })
    }

    /// Returns the locations of a blob's groups, through the first file that references the blob.
    pub fn locate(&self, blob: BlobNumber) -> Vec<GroupLocations> {
        let reference = BlobUsers::of(blob, &BLOBS.referred(&self.state, blob).unwrap())
            .next(&self.state)
            .unwrap();
        self.locate_in(reference.unwrap().inode, blob).unwrap()
    }

    /// Returns all extents of a revision, reading page after page.
    pub fn all_extents(&self, revision: Revision) -> Result<Vec<Extent>, Refusal> {
        let mut extents = Vec::new();
        let mut offset = 0;

        while offset < u64::MAX {
            let page = query(list_extents(
                &self.state,
                &ListExtents { revision, span: (offset..u64::MAX).into() },
            ))?;
            assert!(page.end > offset && page.extents.len() <= dfs_core::limit::EXTENTS_PAGE_MAX);
            extents.extend(page.extents);
            offset = page.end;
        }

        Ok(extents)
    }

    /// Returns the extents of a revision as (blob, offset in the blob, length).
    pub fn extents(&self, revision: Revision) -> Result<Vec<(BlobNumber, u64, u64)>, Refusal> {
        Ok(self
            .all_extents(revision)?
            .iter()
            .map(|extent| (extent.blob, extent.from, extent.length))
            .collect())
    }

    /// Returns the blob and offset that each byte of a revision comes from, or `None` in a hole.
    pub fn byte_origins(&self, file: &FileInfo) -> Result<Origins, Refusal> {
        let mut bytes = vec![None; file.size as usize];
        for Extent { offset, blob, from, length, .. } in self.all_extents(file.revision())? {
            // Also check that a reader can locate the blob.
            self.locate_in(file.inode, blob).unwrap();
            for byte in 0..length {
                bytes[(offset + byte) as usize] = Some((blob, from + byte));
            }
        }
        Ok(bytes)
    }

    pub fn list(&self, prefix: &str, after: Option<&str>, limit: u32) -> EntryPage {
        let request = ListFiles { prefix: prefix.into(), after: after.map(Into::into), limit };
        list(&self.state, &request).unwrap()
    }

    /// Returns the names in a recursive listing of the root.
    pub fn names(&self) -> Vec<String> {
        self.list("", None, 1000).entries.iter().map(|entry| entry.text().to_string()).collect()
    }

    /// Returns all trash items under `prefix`, reading pages of `limit` items.
    pub fn deleted(&self, prefix: &str, limit: u32) -> Vec<DeletedFile> {
        let mut files = Vec::new();
        let mut after = None;

        loop {
            let request = ListDeleted { prefix: prefix.into(), whole_name: false, after, limit };
            let page = crate::list_deleted(&self.access(), timestamp(self.now), &request).unwrap();
            assert!(page.files.len() <= limit as usize);
            files.extend(page.files);

            after = page.next;
            if after.is_none() {
                return files;
            }
        }
    }

    /// Returns the files and versions that can be restored.
    pub fn deleted_files(&self) -> Vec<FileInfo> {
        let file = |item: DeletedFile| {
            if let ListEntry::File(info) = item.entry { Some(info) } else { None }
        };
        self.deleted("", 1000).into_iter().filter_map(file).collect()
    }

    /// Returns the names in the trash, each followed by the reason for its removal.
    pub fn trash(&self) -> Vec<String> {
        self.deleted("", 1000)
            .iter()
            .map(|item| format!("{} {}", item.entry.text(), item.reason))
            .collect()
    }
}
