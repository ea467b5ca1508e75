//! The files, directories and trash of the fake metadata cluster. Names are whole names, and only kept directories exist.

use dfs_core::id::{BlobNumber, CommitNumber, InodeId, Revision};
use dfs_core::limit::{RANGE_BYTES, RANGE_EXTENTS_CROWDED};
use dfs_core::name::FileName;
use dfs_core::range::FileSpan;
use dfs_core::refusal::Refusal;
use dfs_core::time::FileTime;
use dfs_core::wire::metadata::*;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Number of entries in one page of a listing. This is small, so that tests need several pages.
const PAGE: usize = 2;

#[derive(Default)]
pub struct Namespace {
    /// The last inode number, commit number or number of a removal.
    counter: u64,
    inodes: BTreeMap<InodeId, ListEntry>,
    names: BTreeMap<FileName, InodeId>,
    /// The extents of all revisions that can be read.
    revisions: BTreeMap<Revision, Vec<Extent>>,
    trash: Vec<DeletedFile>,
    /// The file that only a merge can change.
    full: Option<InodeId>,
}

impl Namespace {
    /// Pretends that a file has so many extents that only a merge can change it. Its first bytes get an extent each.
    pub fn fill_with_extents(&mut self, file: &FileInfo) {
        let extents = self.revisions.get_mut(&file.revision()).unwrap();
        let (first, count) = (extents[0], RANGE_EXTENTS_CROWDED / 2);
        let byte = |number| Extent { offset: number, from: first.from + number, length: 1, ..first };
        extents.splice(..1, (0..count).map(byte).chain([Extent { length: first.length - count, ..byte(count) }]));
        self.full = Some(file.inode);
    }

    /// Ends the time in which this revision can be read.
    pub fn expire(&mut self, revision: Revision) {
        self.revisions.remove(&revision);
    }

    /// Makes everything in the trash older.
    pub fn age_trash(&mut self, milliseconds: u64) {
        self.trash.iter_mut().for_each(|item| item.removed_ms += milliseconds);
    }

    pub fn find(&self, target: &FileTarget) -> Option<ListEntry> {
        match target {
            FileTarget::Path(path) => Some(self.entry(*self.names.get(&path.name)?, &path.name)),
            FileTarget::Inode(inode) | FileTarget::Revision(Revision { inode, .. }) => self.inodes.get(inode).cloned(),
        }
    }

    pub fn stat(&self, target: &FileTarget) -> Result<FileInfo, Refusal> {
        match self.find(target) {
            Some(ListEntry::File(file)) => Ok(file),
            _ => Err(Refusal::NotFound),
        }
    }

    pub fn uses(&self, inode: InodeId, blob: BlobNumber) -> bool {
        let mut revisions = self.revisions.iter().filter(|(revision, _)| revision.inode == inode);
        revisions.any(|(_, extents)| extents.iter().any(|extent| extent.blob == blob))
    }

    pub fn extents(&self, request: &ListExtents) -> Result<ExtentList, Refusal> {
        let cut = |extent: &Extent| {
            let part = extent.span().overlap(request.span)?;
            Some(Extent {
                offset: part.offset,
                length: part.length,
                from: extent.from + part.offset - extent.offset,
                ..*extent
            })
        };
        let extents = self.revisions.get(&request.revision).ok_or(Refusal::NotFound)?.iter().filter_map(cut).collect();
        Ok(ExtentList { extents, end: request.span.end() })
    }

    pub fn list(&self, request: &ListFiles) -> EntryPage {
        let entries = self.names.iter().map(|(name, inode)| self.entry(*inode, name));
        let mut entries: Vec<_> =
            entries.filter(|it| it.text().starts_with(&request.prefix) && Some(it.text()) > request.after).collect();
        entries.sort_by_key(ListEntry::text);
        EntryPage {
            passed: Default::default(),
            more: entries.len() > PAGE,
            entries: entries.into_iter().take(PAGE).collect(),
        }
    }

    pub fn list_deleted(&self, request: &ListDeleted) -> DeletedPage {
        let key = |item: &DeletedFile| [&item.entry.text()[..], &[0], &(!item.number).to_be_bytes()].concat();
        let items = self.trash.iter().filter(|item| is_named(item, &request.prefix, request.whole_name));
        let mut files: Vec<_> = items.filter(|item| Some(key(item)) > request.after).cloned().collect();
        files.sort_by_key(|item| (item.entry.text(), Reverse(item.number)));
        let next = (files.len() > PAGE).then(|| key(&files[PAGE - 1]));
        DeletedPage { files: files.into_iter().take(PAGE).collect(), next }
    }

    /// Executes a commit. Its upload is given as one extent.
    pub fn commit(&mut self, key: RequestKey, commit: Commit<Extent>) -> Result<Committed, Refusal> {
        let present = match &commit.target {
            CommitTarget::Path(path, _) => self.stat(&FileTarget::Path(path.clone())).ok(),
            CommitTarget::Inode(inode) => Some(self.stat(&FileTarget::Inode(*inode))?),
            CommitTarget::Nameless(..) | CommitTarget::Object(_) | CommitTarget::Part(_) => {
                return Err(Refusal::UnknownMethod);
            }
        };
        match (commit.expect, present.as_ref().map(FileInfo::revision)) {
            (Expect::Absent, Some(_)) => return Err(Refusal::NameExists),
            (Expect::Revision(expected), found) if found != Some(expected) => return Err(Refusal::Replaced),
            _ => {}
        }
        let kept = present.filter(|_| commit.mode != CommitMode::Replace);
        if commit.mode == CommitMode::Merge {
            self.full = None;
        } else if kept.as_ref().is_some_and(|file| self.full == Some(file.inode)) {
            return Err(Refusal::TooManyExtents { span: (0..RANGE_BYTES).into() });
        }
        let previous = kept.as_ref().map(FileInfo::revision);
        let mut extents = match commit.base.or(previous) {
            Some(revision) => self.extents(&ListExtents { revision, span: (0..u64::MAX).into() })?.extents,
            None => Vec::new(),
        };
        let shift = kept.as_ref().filter(|_| commit.mode == CommitMode::Append).map_or(0, |file| file.size);
        let mut from = 0;
        for range in commit.ranges.iter().filter(|range| range.is_uploaded()) {
            let (offset, length) = (shift + range.span.offset, range.span.length);
            extents = covered(&extents, Extent { offset, from, length, ..commit.upload.unwrap() });
            from += length;
        }
        let mut file = match (kept, &commit.target) {
            (Some(file), _) => file,
            (None, CommitTarget::Path(path, new)) => self.create(key, &path.name, new.attributes, commit.upload),
            (None, _) => return Err(Refusal::UnknownMethod),
        };
        if commit.mode != CommitMode::Merge {
            file.commit = CommitNumber(self.draw());
        }
        file.size = shift + commit.size;
        file.attributes = commit.attributes.apply(file.attributes);
        file.blob = extents.first().filter(|it| it.length == file.size && it.length == it.blob_size).map(|it| it.blob);
        file.extents = if file.blob.is_some() { 0 } else { u32::try_from(extents.len()).unwrap() };
        self.revisions.insert(file.revision(), extents);
        self.inodes.insert(file.inode, ListEntry::File(file.clone()));
        Ok(Committed { file, previous, crowded: Vec::new(), object: None })
    }

    pub fn delete(&mut self, key: RequestKey, request: DeleteFile) -> Result<FileInfo, Refusal> {
        let file = self.stat(&FileTarget::Path(request.path))?;
        if request.expected.is_some_and(|expected| expected != file.inode) {
            return Err(Refusal::NotFound);
        }
        self.remove(key, &file.name, RemovalReason::Deleted);
        Ok(FileInfo { links: file.links - 1, ..file })
    }

    pub fn delete_files(&mut self, key: RequestKey, request: DeleteFiles) -> Result<Vec<bool>, Refusal> {
        Ok(request.files.into_iter().map(|file| self.delete(key, file).is_ok()).collect())
    }

    pub fn make_directory(&mut self, key: RequestKey, request: MakeDirectory) -> Result<DirectoryInfo, Refusal> {
        let directory = DirectoryInfo {
            snapshot: Default::default(),

            inode: InodeId(self.draw()),
            parent: InodeId::ROOT,
            name: request.path.name,
            entries: 0,
            subdirectories: 0,
            is_kept: true,
            attributes: request.attributes,
            changed: key.time,
            extended: ExtendedAttributes::default(),
        };
        self.inodes.insert(directory.inode, ListEntry::Directory(directory.clone()));
        self.add(key, &directory.name, directory.inode);
        Ok(directory)
    }

    pub fn remove_directory(&mut self, key: RequestKey, request: RemoveDirectory) -> Result<(), Refusal> {
        match self.find(&FileTarget::Path(request.path)) {
            Some(ListEntry::Directory(directory)) if directory.entries > 0 => return Err(Refusal::DirectoryNotEmpty),
            Some(ListEntry::Directory(directory)) => self.remove(key, &directory.name, RemovalReason::Deleted),
            _ => return Err(Refusal::NotFound),
        }
        Ok(())
    }

    pub fn link(&mut self, key: RequestKey, request: MakeLink) -> Result<ListEntry, Refusal> {
        let MakeLink { inode, path: FilePath { name, .. }, replaces } = request;
        if self.names.contains_key(&name) && !replaces {
            return Err(Refusal::NameExists);
        }
        self.add(key, &name, inode);
        let entry = self.entry(inode, &name);
        self.trash.retain(|item| (item.entry.inode(), item.entry.text()) != (inode, entry.text()));
        Ok(entry)
    }

    pub fn set_attributes(&mut self, _: RequestKey, request: SetAttributes) -> Result<ListEntry, Refusal> {
        let mut entry = self.find(&request.target).ok_or(Refusal::NotFound)?;
        let (ListEntry::File(FileInfo { attributes, .. }) | ListEntry::Directory(DirectoryInfo { attributes, .. })) =
            &mut entry;
        *attributes = request.change.apply(*attributes);
        self.inodes.insert(entry.inode(), entry.clone());
        Ok(entry)
    }

    /// Purges one file at a time, so that clients must ask again.
    pub fn purge(&mut self, _: RequestKey, request: Purge) -> Result<Purged, Refusal> {
        let found = self.trash.iter().position(|item| is_named(item, &request.prefix, request.whole_name));
        let Some(ListEntry::File(file)) = found.map(|found| self.trash.remove(found).entry) else {
            return Ok(Purged::default());
        };
        self.revisions.retain(|revision, _| revision.inode != file.inode);
        Ok(Purged { files: 1, bytes: file.size, more: true })
    }

    fn draw(&mut self) -> u64 {
        self.counter += 1;
        InodeId::ROOT.0 + self.counter
    }

    fn create(
        &mut self,
        key: RequestKey,
        name: &FileName,
        attributes: FileAttributes,
        upload: Option<Extent>,
    ) -> FileInfo {
        let inode = InodeId(self.draw());
        self.add(key, name, inode);
        FileInfo {
            inode,
            name: name.clone(),
            commit: CommitNumber(0),
            size: 0,
            chunk_size: upload.map(|upload| upload.chunk_size).unwrap_or_default(),
            replication: 3,
            attributes,
            changed: key.time,
            links: 1,
            blob: None,
            extents: 0,
            data_bytes: 0,
            stored_bytes: 0,
            extended: ExtendedAttributes::default(),
        }
    }

    /// Returns an inode under one of its names.
    fn entry(&self, inode: InodeId, name: &FileName) -> ListEntry {
        match self.inodes[&inode].clone() {
            ListEntry::File(file) => ListEntry::File(FileInfo { name: name.clone(), ..file }),
            directory => directory,
        }
    }

    fn add(&mut self, key: RequestKey, name: &FileName, inode: InodeId) {
        self.remove(key, name, RemovalReason::Replaced);
        self.names.insert(name.clone(), inode);
        self.count_link(name, inode, key.time, 1);
    }

    fn remove(&mut self, key: RequestKey, name: &FileName, reason: RemovalReason) {
        let Some(inode) = self.names.remove(name) else { return };
        self.count_link(name, inode, key.time, -1);
        let (entry, operation, number) = (self.entry(inode, name), key.operation, self.draw());
        self.trash.push(DeletedFile {
            written_ms: Default::default(),
            entry,
            operation,
            number,
            reason,
            removed_ms: 0,
            left_ms: 1,
        });
    }

    /// Updates a file and its directory after a name was added or removed.
    fn count_link(&mut self, name: &FileName, inode: InodeId, time: FileTime, change: i32) {
        if let Some(ListEntry::File(file)) = self.inodes.get_mut(&inode) {
            file.links = file.links.saturating_add_signed(change);
        }
        let parent =
            name.to_string().rsplit_once('/').and_then(|(parent, _)| self.names.get(&FileName::new(parent).unwrap()));
        if let Some(ListEntry::Directory(directory)) = parent.and_then(|parent| self.inodes.get_mut(parent)) {
            directory.entries = directory.entries.saturating_add_signed(change.into());
            directory.attributes.modified = time;
        }
    }
}

fn is_named(item: &DeletedFile, prefix: &[u8], whole_name: bool) -> bool {
    if whole_name { *item.entry.text() == *prefix } else { item.entry.text().starts_with(prefix) }
}

/// Returns the extents of a file after `new` was written over them.
fn covered(extents: &[Extent], new: Extent) -> Vec<Extent> {
    let within = |span: FileSpan| {
        extents.iter().filter_map(move |old| {
            let FileSpan { offset, length } = span.overlap(FileSpan { offset: old.offset, length: old.length })?;
            Some(Extent { offset, length, from: old.from + (offset - old.offset), ..*old })
        })
    };
    within((0..new.offset).into()).chain([new]).chain(within((new.offset + new.length..u64::MAX).into())).collect()
}
