//! The model of files and commits. Each change saves a full copy of the previous content.

use super::content::Origin;
use super::*;
use dfs_core::limit::DISPLACED_KEPT_MS;
use dfs_core::types::id::CommitNumber;
use std::iter::once;
use std::ops::Range;

/// The difference between one revision and the next: the new size and the overwritten ranges.
#[derive(Clone, Debug)]
struct Edit {
    commit: CommitNumber,
    size: u64,
    ranges: Vec<(Range<u64>, Origin)>,
}

/// A file version at one revision.
#[derive(Clone, Debug)]
pub struct Version {
    /// The commit that created the version.
    created: CommitNumber,
    /// The last commit that edited it.
    commit: CommitNumber,
    pub(super) content: Content,
}

/// An edit in place, an append or a merge.
#[derive(Clone, Debug)]
pub struct Change {
    before: Version,
    /// The blobs that must stay stored until this change expires.
    displaced: BTreeSet<BlobNumber>,
    at: u64,
}

impl Version {
    pub fn size(&self) -> u64 {
        self.content.size()
    }

    /// Returns the version after an edit, and the blobs that the edit overwrites.
    fn edited(&self, edit: &Edit) -> (Version, BTreeSet<BlobNumber>) {
        let truncated_tail = edit.size..self.size().max(edit.size);
        let lost_ranges =
            edit.ranges.iter().map(|(range, _)| range.clone()).chain(once(truncated_tail));
        let lost_pieces = lost_ranges.flat_map(|range| self.content.pieces(range));
        let blobs = lost_pieces.filter_map(|(_, origin)| Some(origin?.0)).collect();

        let content = self.content.edited(edit.size, &edit.ranges);
        (Version { commit: edit.commit, content, ..*self }, blobs)
    }

    /// Applies a merge, which rewrites ranges of the earlier content `base` into one new blob.
    ///
    /// Returns the new version and the blobs whose bytes it replaced. These include the merge's own
    /// blob if later edits made part of it obsolete.
    fn merged(&self, base: &Content, merge: &Edit) -> (Version, BTreeSet<BlobNumber>) {
        let mut ranges = Vec::new();
        let mut unused_upload = None;

        for (merge_range, upload_origin) in &merge.ranges {
            for (base_range, base_origin) in base.pieces(merge_range.clone()) {
                for (part, current_origin) in self.content.pieces(base_range.clone()) {
                    // Given the origin of the byte at file offset `start`, returns that of
                    // `part.start`.
                    let at_part = |origin: Origin, start| {
                        origin.map(|(blob, from)| (blob, from + part.start - start))
                    };

                    // The merge replaces only the bytes that have not changed since it read them.
                    let is_unchanged = current_origin == at_part(base_origin, base_range.start);
                    let end = if is_unchanged { part.end.min(self.size()) } else { part.start };
                    if part.start < end {
                        ranges.push((part.start..end, at_part(*upload_origin, merge_range.start)));
                    }
                    if end < part.end {
                        unused_upload = unused_upload.or(*upload_origin);
                    }
                }
            }
        }

        let (version, mut displaced_blobs) =
            self.edited(&Edit { commit: self.commit, size: self.size(), ranges });
        displaced_blobs.extend(unused_upload.map(|(blob, _)| blob));
        (version, displaced_blobs)
    }
}

impl Change {
    /// Returns true once the revision before this change has expired.
    pub fn is_over(&self, now: u64) -> bool {
        now - self.at >= DISPLACED_KEPT_MS
    }
}

impl Model {
    /// Stores a commit's upload, checks its precondition, and edits or creates the file.
    pub fn commit(&mut self, commit: &CheckedCommit) -> Result<Committed, Refusal> {
        let blob = match &commit.upload {
            None => None,
            Some(CheckedUpload::Open(upload)) => {
                self.complete(upload)?;
                Some(upload.blob)
            }
            Some(CheckedUpload::Small(small)) => {
                self.store(small)?;
                Some(small.blob.number)
            }
        };

        self.last_commit += 1;
        let edit = self.build_edit(commit, blob)?;

        let (target_inode, path) = match &commit.target {
            CommitTarget::Object(_) | CommitTarget::Part(_) => panic!("this model has no buckets"),
            CommitTarget::Path(path, _) => (self.occupant(path)?, Some(path)),
            CommitTarget::Inode(inode) => {
                (Some(self.find(*inode).ok_or(Refusal::NotFound)?.inode()), None)
            }
            CommitTarget::Nameless(..) => (None, None),
        };
        let previous = target_inode.and_then(|inode| self.revision_of(inode));
        match commit.expect {
            Expect::Absent if target_inode.is_some() => return Err(Refusal::NameExists),
            Expect::Revision(expected) if previous != Some(expected) => {
                return Err(Refusal::Replaced);
            }
            _ => {}
        }

        // A commit to a path creates a new inode, unless it appends.
        let keeps_inode = path.is_none() || commit.mode == CommitMode::Append;
        let previous = if keeps_inode { previous } else { None };
        let inode = match previous {
            Some(Revision { inode, .. }) => {
                self.edit(inode, commit, edit)?;
                inode
            }
            None => self.create_file(path, commit, &edit)?,
        };

        let name = path.map_or_else(|| self.name_of(inode), |path| path.name.clone());
        Ok(Committed {
            object: None,
            file: self.file_info(inode, name),
            previous,
            crowded: Vec::new(),
            awaits_close: false.into(),
        })
    }

    /// Resolves each range of a commit to its origin. `blob` holds the uploaded bytes.
    fn build_edit(
        &self,
        commit: &CheckedCommit,
        blob: Option<BlobNumber>,
    ) -> Result<Edit, Refusal> {
        let mut ranges = Vec::new();
        let mut blob_offset = 0;

        for &EditedRange { span, source } in &commit.ranges {
            match source {
                RangeSource::Upload => {
                    ranges.push((span.range(), blob.map(|blob| (blob, blob_offset))));
                    blob_offset += span.length;
                }
                RangeSource::Mapped => unreachable!("the histories have no extent maps"),
                RangeSource::Hole => ranges.push((span.range(), None)),
                RangeSource::Base(offset) => {
                    let base = self.content(commit.base.unwrap()).ok_or(Refusal::NotFound)?;
                    ranges.extend(base.copied(offset, span.range()));
                }
            }
        }

        Ok(Edit { commit: CommitNumber(self.last_commit), size: commit.size, ranges })
    }

    /// Creates a file. Without a path, it starts in the trash.
    fn create_file(
        &mut self,
        path: Option<&FilePath>,
        commit: &CheckedCommit,
        edit: &Edit,
    ) -> Result<InodeId, Refusal> {
        let version = self.new_version(commit, edit)?;
        let inode = self.allocate_inode();
        self.files.insert(inode, version);

        match path {
            Some(path) => self.put_name(path, inode)?,
            None => self.discard(inode, None, None),
        }
        Ok(inode)
    }

    /// Builds a version by applying an edit to the commit's base, or to an empty file.
    fn new_version(&self, commit: &CheckedCommit, edit: &Edit) -> Result<Version, Refusal> {
        let base = match commit.base {
            Some(revision) => self.content(revision).ok_or(Refusal::NotFound)?,
            None => Content::default(),
        };
        Ok(Version {
            created: edit.commit,
            commit: edit.commit,
            content: base.edited(edit.size, &edit.ranges),
        })
    }

    /// Applies a commit to an existing file.
    fn edit(
        &mut self,
        inode: InodeId,
        commit: &CheckedCommit,
        mut edit: Edit,
    ) -> Result<(), Refusal> {
        let old = self.files[&inode].clone();
        let (new, displaced) = match commit.mode {
            CommitMode::Replace => return self.replace(inode, commit, &edit),
            CommitMode::Merge => {
                // The merge's base must be a readable revision of the file's current version.
                let base =
                    self.revision(commit.base.unwrap()).filter(|base| base.created == old.created);
                old.merged(&base.ok_or(Refusal::Replaced)?.content, &edit)
            }
            CommitMode::InPlace | CommitMode::Append => {
                // An append's offsets are relative to the end of the file.
                let start = if commit.mode == CommitMode::Append { old.size() } else { 0 };
                edit.size += start;
                for (range, _) in &mut edit.ranges {
                    *range = range.start + start..range.end + start;
                }
                old.edited(&edit)
            }
        };

        // An edit without any effect creates no new revision.
        if !edit.ranges.is_empty() || new.size() != old.size() {
            self.changes.push(Change { before: old, displaced, at: self.now });
            self.files.insert(inode, new);
        }
        Ok(())
    }

    /// Gives a file a new version, and moves the old one to the trash.
    fn replace(
        &mut self,
        inode: InodeId,
        commit: &CheckedCommit,
        edit: &Edit,
    ) -> Result<(), Refusal> {
        let old = self.files[&inode].clone();
        let new = self.new_version(commit, edit)?;

        // Users can restore the old version only if a named, non-empty file was overwritten, not
        // edited.
        let is_overwritten = commit.base.is_none_or(|base| base.inode != inode);
        let is_listed = is_overwritten && old.size() > 0 && self.links(inode) > 0;
        let origin = if is_listed {
            Some((self.name_of(inode).to_string(), RemovalReason::Overwritten))
        } else {
            None
        };

        self.discard(inode, origin, Some(old));
        self.files.insert(inode, new);
        Ok(())
    }

    pub fn revision_of(&self, inode: InodeId) -> Option<Revision> {
        Some(Revision { inode, commit: self.files.get(&inode)?.commit })
    }

    /// Returns a file's current and old versions that have not expired.
    fn readable(&self, inode: InodeId) -> impl Iterator<Item = &Version> {
        let trash_items =
            self.trash.iter().filter(move |item| item.inode == inode && item.left_ms(self.now) > 0);
        let current = if self.is_usable(inode) { self.files.get(&inode) } else { None };
        current.into_iter().chain(trash_items.filter_map(|item| item.version.as_ref()))
    }

    /// Returns the newest layout of a revision, unless it has expired.
    ///
    /// A revision can have several layouts, because a merge keeps the commit number.
    fn revision(&self, Revision { inode, commit }: Revision) -> Option<&Version> {
        self.readable(inode).find_map(|version| {
            let changes = self.changes.iter().rev().filter(|change| !change.is_over(self.now));
            let earlier_states = changes
                .map(|change| &change.before)
                .filter(|before| before.created == version.created);
            once(version).chain(earlier_states).find(|state| state.commit == commit)
        })
    }

    /// Returns the bytes of a revision, if it can be read.
    pub fn content(&self, revision: Revision) -> Option<Content> {
        self.revision(revision).map(|version| version.content.clone())
    }

    /// Returns the blobs that a version references, including overwritten ones kept for older
    /// revisions.
    pub fn blobs(&self, version: &Version) -> BTreeSet<BlobNumber> {
        let changes = self.changes.iter().filter(|change| change.before.created == version.created);
        version
            .content
            .blobs()
            .chain(changes.flat_map(|change| change.displaced.iter().copied()))
            .collect()
    }

    /// Returns the blobs that a file's unexpired versions reference.
    pub fn readable_blobs(&self, inode: InodeId) -> BTreeSet<BlobNumber> {
        self.readable(inode).flat_map(|version| self.blobs(version)).collect()
    }

    fn named_files(&self) -> impl Iterator<Item = &Version> {
        self.files.iter().filter(|(inode, _)| self.links(**inode) > 0).map(|(_, version)| version)
    }

    /// Returns true if a named file currently uses the blob.
    pub fn is_visible(&self, blob: BlobNumber) -> bool {
        self.named_files().any(|version| version.content.blobs().any(|used| used == blob))
    }

    /// Returns the number of files with a name, and their bytes.
    pub fn totals(&self) -> (u64, u64) {
        (self.named_files().count() as u64, self.named_files().map(Version::size).sum())
    }

    pub fn file_info(&self, inode: InodeId, name: FileName) -> FileInfo {
        let version = &self.files[&inode];
        let blobs: BTreeSet<_> = version.content.blobs().collect();

        FileInfo {
            inode,
            name,
            commit: version.commit,
            size: version.size(),
            chunk_size: ChunkSize::default(),
            replication: 3,
            attributes: START.into(),
            created: FileTime::default(),
            changed: FileTime::default(),
            links: self.links(inode),
            blob: None,
            extents: 0,
            merges: 0,
            data_bytes: version.content.data_bytes(),
            stored_bytes: blobs.iter().map(|blob| self.uploads[blob].size()).sum(),
            is_unfinished: false.into(),
            extended: Default::default(),
        }
    }
}
