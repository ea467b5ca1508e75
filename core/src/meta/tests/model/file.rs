//! Files and commits. Each change keeps the whole content from before it.

use super::content::Origin;
use super::*;
use crate::id::CommitNumber;
use crate::limit::DISPLACED_KEPT_MS;
use std::iter::once;
use std::ops::Range;

/// What makes a revision of the one before it.
#[derive(Clone, Debug)]
struct Edit {
    commit: CommitNumber,
    size: u64,
    ranges: Vec<(Range<u64>, Origin)>,
}

/// The last revision of a version.
#[derive(Clone, Debug)]
pub struct Version {
    created: CommitNumber,
    commit: CommitNumber,
    pub(super) content: Content,
}

/// An edit in place, an append or a merge.
#[derive(Clone, Debug)]
pub struct Change {
    before: Version,
    /// The blobs that it keeps stored.
    displaced: BTreeSet<BlobNumber>,
    at: u64,
}

impl Version {
    pub fn size(&self) -> u64 {
        self.content.size()
    }

    /// Returns the version after an edit, and the blobs that the edit overwrites.
    fn edited(&self, edit: &Edit) -> (Version, BTreeSet<BlobNumber>) {
        let cut = edit.ranges.iter().map(|(range, _)| range.clone()).chain(once(edit.size..self.size().max(edit.size)));
        let blobs = cut.flat_map(|range| self.content.pieces(range)).filter_map(|(_, origin)| Some(origin?.0));
        (
            Version { commit: edit.commit, content: self.content.edited(edit.size, &edit.ranges), ..*self },
            blobs.collect(),
        )
    }

    /// Returns the version after a merge of the content `base`, and the blobs that the merge overwrites or does not fully use.
    fn merged(&self, base: &Content, merge: &Edit) -> (Version, BTreeSet<BlobNumber>) {
        let (mut ranges, mut unused) = (Vec::new(), None);
        for (whole, uploaded) in &merge.ranges {
            for (read, origin) in base.pieces(whole.clone()) {
                for (part, present) in self.content.pieces(read.clone()) {
                    let moved = |origin: Origin, start| origin.map(|(blob, from)| (blob, from + part.start - start));
                    let end = if present == moved(origin, read.start) { part.end.min(self.size()) } else { part.start };
                    ranges.extend((part.start < end).then(|| (part.start..end, moved(*uploaded, whole.start))));
                    unused = unused.or(uploaded.filter(|_| end < part.end));
                }
            }
        }
        let (version, mut displaced) = self.edited(&Edit { commit: self.commit, size: self.size(), ranges });
        displaced.extend(unused.map(|(blob, _)| blob));
        (version, displaced)
    }
}

impl Change {
    pub fn is_over(&self, now: u64) -> bool {
        now - self.at >= DISPLACED_KEPT_MS
    }
}

impl Model {
    pub fn commit(&mut self, commit: &CheckedCommit) -> Result<Committed, Refusal> {
        let blob = match &commit.upload {
            None => None,
            Some(CheckedUpload::Open(upload)) => self.complete(upload).map(|()| Some(upload.blob))?,
            Some(CheckedUpload::Small(small)) => self.store(small).map(|()| Some(small.blob.number))?,
        };
        self.last_commit += 1;
        let (mut edit, mut from) =
            (Edit { commit: CommitNumber(self.last_commit), size: commit.size, ranges: vec![] }, 0);
        for &EditedRange { span, source } in &commit.ranges {
            match source {
                RangeSource::Upload => {
                    edit.ranges.push((span.range(), blob.map(|blob| (blob, from))));
                    from += span.length;
                }
                RangeSource::Hole => edit.ranges.push((span.range(), None)),
                RangeSource::Base(offset) => {
                    edit.ranges.extend(
                        self.content(commit.base.unwrap()).ok_or(Refusal::NotFound)?.copied(offset, span.range()),
                    );
                }
            }
        }
        let (present, path) = match &commit.target {
            CommitTarget::Object(_) | CommitTarget::Part(_) => panic!("this model has no buckets"),
            CommitTarget::Path(path, _) => (self.occupant(path)?, Some(path)),
            CommitTarget::Inode(inode) => (Some(self.find(*inode).ok_or(Refusal::NotFound)?.inode()), None),
            CommitTarget::Nameless(..) => (None, None),
        };
        let previous = present.and_then(|inode| self.revision_of(inode));
        match commit.expect {
            Expect::Absent if present.is_some() => return Err(Refusal::NameExists),
            Expect::Revision(expected) if previous != Some(expected) => return Err(Refusal::Replaced),
            _ => {}
        }
        let previous = previous.filter(|_| path.is_none() || commit.mode == CommitMode::Append);
        let inode = match previous {
            Some(Revision { inode, .. }) => self.edit(inode, commit, edit).map(|()| inode)?,
            None => self.create_file(path, commit, &edit)?,
        };
        let name = path.map_or_else(|| self.name_of(inode), |path| path.name.clone());
        Ok(Committed { object: None, file: self.file_info(inode, name), previous, crowded: Vec::new() })
    }

    fn create_file(
        &mut self,
        path: Option<&FilePath>,
        commit: &CheckedCommit,
        edit: &Edit,
    ) -> Result<InodeId, Refusal> {
        let (version, inode) = (self.new_version(commit, edit)?, self.draw_inode());
        self.files.insert(inode, version);
        match path {
            Some(path) => self.put_name(path, inode)?,
            None => self.discard(inode, None, None),
        }
        Ok(inode)
    }

    fn new_version(&self, commit: &CheckedCommit, edit: &Edit) -> Result<Version, Refusal> {
        let base = commit.base.map(|base| self.content(base).ok_or(Refusal::NotFound)).transpose()?.unwrap_or_default();
        Ok(Version { created: edit.commit, commit: edit.commit, content: base.edited(edit.size, &edit.ranges) })
    }

    fn edit(&mut self, inode: InodeId, commit: &CheckedCommit, mut edit: Edit) -> Result<(), Refusal> {
        let old = self.files[&inode].clone();
        let (new, displaced) = match commit.mode {
            CommitMode::Replace => return self.replace(inode, commit, &edit),
            CommitMode::Merge => {
                let base = self.revision(commit.base.unwrap()).filter(|base| base.created == old.created);
                old.merged(&base.ok_or(Refusal::Replaced)?.content, &edit)
            }
            CommitMode::InPlace | CommitMode::Append => {
                let start = if commit.mode == CommitMode::Append { old.size() } else { 0 };
                edit.size += start;
                edit.ranges.iter_mut().for_each(|(range, _)| *range = range.start + start..range.end + start);
                old.edited(&edit)
            }
        };
        if !edit.ranges.is_empty() || new.size() != old.size() {
            self.changes.push(Change { before: old, displaced, at: self.now });
            self.files.insert(inode, new);
        }
        Ok(())
    }

    fn replace(&mut self, inode: InodeId, commit: &CheckedCommit, edit: &Edit) -> Result<(), Refusal> {
        let (old, new) = (self.files[&inode].clone(), self.new_version(commit, edit)?);
        let is_overwritten = commit.base.is_none_or(|base| base.inode != inode);
        let is_listed = is_overwritten && old.size() > 0 && self.links(inode) > 0;
        let origin = is_listed.then(|| (self.name_of(inode).to_string(), RemovalReason::Overwritten));
        self.discard(inode, origin, Some(old));
        self.files.insert(inode, new);
        Ok(())
    }

    pub fn revision_of(&self, inode: InodeId) -> Option<Revision> {
        Some(Revision { inode, commit: self.files.get(&inode)?.commit })
    }

    /// Returns the versions of a file that can be read.
    fn readable(&self, inode: InodeId) -> impl Iterator<Item = &Version> {
        let old = self.trash.iter().filter(move |item| item.inode == inode && item.left_ms(self.now) > 0);
        let current = self.files.get(&inode).filter(|_| self.is_usable(inode));
        current.into_iter().chain(old.filter_map(|item| item.version.as_ref()))
    }

    /// Returns the last state of a revision, if it can be read.
    fn revision(&self, Revision { inode, commit }: Revision) -> Option<&Version> {
        self.readable(inode).find_map(|version| {
            let changes = self.changes.iter().rev().filter(|change| !change.is_over(self.now));
            let earlier = changes.map(|change| &change.before).filter(|before| before.created == version.created);
            once(version).chain(earlier).find(|state| state.commit == commit)
        })
    }

    /// Returns the bytes of a revision, if it can be read.
    pub fn content(&self, revision: Revision) -> Option<Content> {
        self.revision(revision).map(|version| version.content.clone())
    }

    /// Returns the blobs that a version keeps stored.
    pub fn blobs(&self, version: &Version) -> BTreeSet<BlobNumber> {
        let changes = self.changes.iter().filter(|change| change.before.created == version.created);
        version.content.blobs().chain(changes.flat_map(|change| change.displaced.iter().copied())).collect()
    }

    pub fn readable_blobs(&self, inode: InodeId) -> BTreeSet<BlobNumber> {
        self.readable(inode).flat_map(|version| self.blobs(version)).collect()
    }

    fn named_files(&self) -> impl Iterator<Item = &Version> {
        self.files.iter().filter(|(inode, _)| self.links(**inode) > 0).map(|(_, version)| version)
    }

    /// Returns true if a file with a name has bytes of a blob.
    pub fn is_visible(&self, blob: BlobNumber) -> bool {
        self.named_files().any(|version| version.content.blobs().any(|used| used == blob))
    }

    /// Returns the number of files with a name, and their bytes.
    pub fn totals(&self) -> (u64, u64) {
        (self.named_files().count() as u64, self.named_files().map(Version::size).sum())
    }

    pub fn file_info(&self, inode: InodeId, name: FileName) -> FileInfo {
        let version = &self.files[&inode];
        FileInfo {
            inode,
            name,
            commit: version.commit,
            size: version.size(),
            chunk_size: ChunkSize::default(),
            replication: 3,
            attributes: START.into(),
            changed: FileTime::default(),
            links: self.links(inode),
            blob: None,
            extents: 0,
            data_bytes: version.content.data_bytes(),
            stored_bytes: BTreeSet::from_iter(version.content.blobs())
                .iter()
                .map(|blob| self.uploads[blob].size())
                .sum(),
            extended: Default::default(),
        }
    }
}
