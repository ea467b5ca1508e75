//! Answers the queries for files and directories in snapshots: by their names below [`SNAPSHOTS_DIRECTORY`], or by their ids.
//!
//! Rights come from the current grants: on the root and above it, and on the directories above the file that were marked in the snapshot.
//! So a user who loses a grant also loses access to the snapshots.

use super::query::NOT_FOUND;
use super::{Access, Permit, directory_of};
use crate::id::{CommitNumber, InodeId, Revision};
use crate::limit::ABSENT_NAMES_PER_PAGE_MAX;
use crate::meta::inode::past_file::PastFile;
use crate::meta::inode::past_view::{ABSENT, PastView, Snapshot};
use crate::meta::snapshot::catalog;
use crate::meta::state::{ROOTS, SNAPSHOT_NAMES, SNAPSHOTS};
use crate::meta::table::{MetadataError, PageBudget, StateError};
use crate::meta::tree::listing::TreeWalk;
use crate::meta::tree::path::{self, NameLookup};
use crate::model::{ANONYMOUS, FilePath, FileTarget, ListEntry, Right, Rights, SNAPSHOTS_DIRECTORY};
use crate::name::{FileName, NameBytes};
use crate::refusal::Refusal;
use crate::wire::metadata::{
    EntryPage, FoundEntry, GroupLocations, ListFiles, ListInSnapshot, OpenInSnapshot, PassedName,
};
use std::ops::Bound;

/// A name or a prefix that leads into the snapshots of a root.
pub(super) struct SnapshotPath<'p> {
    /// The directory of the tree that a refusal names.
    start: InodeId,
    /// The whole name or prefix.
    text: &'p [u8],
    /// The directory in which `rest` starts. With [`CommitNumber::NOW`], that is the directory of the snapshots.
    directory: (Snapshot, InodeId),
    /// The part of `text` below `directory`.
    rest: &'p [u8],
}

/// The part of a [`SnapshotPath`] that is in one snapshot.
struct Inside<'p> {
    snapshot: Snapshot,
    directory: InodeId,
    /// The part of the path that leads to `directory`.
    outer: &'p [u8],
    /// The part of the path below `directory`.
    inner: &'p [u8],
}

/// A page while it is filled with entries from snapshots.
struct Listing {
    page: EntryPage,
    room: PageBudget,
    absent: usize,
}

impl Listing {
    fn new(limit: u32) -> Listing {
        Listing { page: EntryPage::default(), room: PageBudget::new(limit), absent: 0 }
    }

    /// Adds an entry. Returns false if the page is full. A name that the snapshot's prefix makes too long gets a page of its own.
    fn add(&mut self, file: PastFile, name: &NameBytes, rights: Rights) -> bool {
        let Ok(valid) = FileName::new(name.without_slash()) else {
            self.page.more = true;
            *self.page.passed = self.page.entries.is_empty().then(|| PassedName::TooLong(name.clone()));
            return false;
        };
        let mut entry = file.entry(valid);
        Permit::by_name(rights).conceal(&mut entry);
        self.page.more = !self.room.take(entry.bytes());
        self.page.entries.extend((!self.page.more).then_some(entry));
        !self.page.more
    }

    /// Counts a name that is not listed. Returns false if the page ends there.
    fn pass(&mut self, name: NameBytes) -> bool {
        self.absent += 1;
        self.page.more = self.absent >= ABSENT_NAMES_PER_PAGE_MAX;
        *self.page.passed = (self.page.more && self.page.entries.is_empty()).then_some(PassedName::Absent(name));
        !self.page.more
    }
}

impl Access<'_> {
    /// Like [`Access::open_entry`].
    ///
    /// # Errors
    /// The caller has no right on the name, or its directory is gone.
    pub fn open_in_snapshot(
        &self,
        request: &OpenInSnapshot,
    ) -> Result<(FoundEntry, Vec<GroupLocations>), MetadataError> {
        self.with_locations(match (self.seen_in_snapshot(request.start)?, &request.name) {
            (None, None) => NOT_FOUND,
            (None, Some(_)) => return Err(Refusal::DirectoryGone.into()),
            (Some((file, rights)), None) => self.found(file, FileName::of_nameless(request.start.inode), rights)?,
            (Some((directory, _)), Some(name)) => self.find_in_snapshots(&below(&directory, name.as_bytes())?, name)?,
        })
    }

    /// Like [`Access::list_level`].
    ///
    /// # Errors
    /// The directory is gone, or the caller may not list it and has no grant below it.
    pub fn list_in_snapshot(&self, request: &ListInSnapshot) -> Result<EntryPage, MetadataError> {
        let (directory, _) = self.seen_in_snapshot(request.directory)?.ok_or(Refusal::DirectoryGone)?;
        self.list_level_in_snapshots(&below(&directory, b"")?, request.after.as_ref(), request.limit)
    }

    /// Reads a file or directory in a snapshot by its id, if the caller can see it. Also returns the rights there.
    fn seen_in_snapshot(
        &self,
        Revision { inode, commit: number }: Revision,
    ) -> Result<Option<(PastFile, Rights)>, MetadataError> {
        let id = inode.original();
        let root = match number {
            _ if !inode.is_in_snapshots() || self.requester.groups.contains(ANONYMOUS) => None,
            CommitNumber::NOW => ROOTS.contains(self.view, id)?.then_some(id),
            _ => SNAPSHOTS.get(self.view, number)?.map(|info| info.root),
        };
        let Some(root) = root else { return Ok(None) };
        // The view of a snapshot also has the directories above its root.
        let is_above = id != root && PastView::new(self.view, Snapshot { root, number }).leads_to_root(id)?;
        let Some(file) = PastFile::read(self.view, Snapshot { root, number }, id)?.filter(|_| !is_above) else {
            return Ok(None);
        };
        let rights = file.rights(self.view, &self.requester)?;
        Ok((!rights.is_empty() || self.ways()?.contains(id)).then_some((file, rights)))
    }

    /// Parses a name below `start` that leads into snapshots that the caller can see. Returns `None` for any other name.
    ///
    /// In a prefix, a slash must follow the name of the snapshots directory.
    pub(super) fn snapshot_path<'p>(
        &self,
        start: InodeId,
        text: &'p [u8],
        is_prefix: bool,
    ) -> Result<Option<SnapshotPath<'p>>, MetadataError> {
        let mut end = 0;
        for component in text.split_inclusive(|byte| *byte == b'/') {
            let above = &text[..end];
            end += component.len();
            if component.strip_suffix(b"/").or((!is_prefix).then_some(component))
                == Some(SNAPSHOTS_DIRECTORY.as_bytes())
                && !self.requester.groups.contains(ANONYMOUS)
                && let Some(root) = path::directory_at(self.view, start, above)?
                && ROOTS.contains(self.view, root)?
            {
                let is_seen = self.look_at(&FileTarget::Inode(root))?.is_some();
                let directory = (Snapshot { root, number: CommitNumber::NOW }, root);
                return Ok(is_seen.then(|| SnapshotPath { start, text, directory, rest: &text[end..] }));
            }
        }
        Ok(None)
    }

    /// Like [`Access::find_entry`].
    pub(super) fn find_in_snapshots(
        &self,
        path: &SnapshotPath<'_>,
        name: &FileName,
    ) -> Result<FoundEntry, MetadataError> {
        if !self.knows_snapshots {
            return Ok(FoundEntry { rights: self.requester.in_directory(self.view, path.directory.1)?, ..NOT_FOUND });
        }
        let itself = Inside { snapshot: path.directory.0, directory: path.directory.1, outer: b"", inner: b"" };
        let inside = if path.rest.is_empty() { Some(itself) } else { self.inside(path)? };
        let Some(inside @ Inside { snapshot, directory, inner, .. }) = inside else { return Ok(NOT_FOUND) };
        let view = PastView::new(self.view, snapshot);
        let rights = self.rights_inside(&view, &inside, inner)?;
        let id = match FileName::new(inner) {
            Err(_) => Some(directory),
            Ok(name) => match path::look(&view, &FilePath { start: directory, ..name.into() }) {
                Ok(NameLookup::Found(_, target)) => Some(target.inode()),
                Ok(_) | Err(MetadataError::Refused(_)) => None,
                Err(error) => return Err(error),
            },
        };
        if rights.is_empty() && !self.ways()?.contains(id.unwrap_or(ABSENT)) {
            return Err(self.deny(path.start, path.text, Right::Read));
        }
        match id {
            Some(id) => self.found(PastFile::referred(&view, snapshot, id)?, name.clone(), rights),
            None => Ok(FoundEntry { rights, ..NOT_FOUND }),
        }
    }

    /// Builds the reply for a file or directory that was found.
    ///
    /// The snapshots directory has the owner and the permissions of its root, but its own entry counts and times.
    fn found(&self, file: PastFile, name: FileName, rights: Rights) -> Result<FoundEntry, MetadataError> {
        let (Snapshot { root, number }, mut entry) = (file.snapshot, file.entry(name));
        if let (CommitNumber::NOW, ListEntry::Directory(directory)) = (number, &mut entry) {
            let record = ROOTS.referred(self.view, root)?;
            (directory.entries, directory.subdirectories) =
                (record.snapshots.len() as u64, record.snapshots.len() as u64);
            (directory.attributes.modified, directory.parent) = (record.changed, root);
            directory.changed = directory.changed.max(record.changed);
        }
        Permit::by_name(rights).conceal(&mut entry);
        Ok(FoundEntry { entry: Some(entry), rights, ..NOT_FOUND })
    }

    /// Like [`Access::list_level`].
    pub(super) fn list_level_in_snapshots(
        &self,
        path: &SnapshotPath<'_>,
        after: Option<&NameBytes>,
        limit: u32,
    ) -> Result<EntryPage, MetadataError> {
        let (mut listing, above) = (Listing::new(limit), directory_of(path.text));
        let is_wanted = |name: &NameBytes| name.starts_with(path.text) && after.is_none_or(|after| name > after);
        if let (Snapshot { root, number: CommitNumber::NOW }, false) = (path.directory.0, path.rest.contains(&b'/')) {
            let rights = self.requester.in_directory(self.view, root)?;
            for (name, snapshot) in self.snapshot_directories(path)?.into_iter().filter(|(name, _)| is_wanted(name)) {
                if !listing.add(self.past_file(snapshot, root)?, &name, rights) {
                    break;
                }
            }
            return Ok(listing.page);
        }
        let Some(inside @ Inside { snapshot, .. }) = self.inside(path)? else { return Ok(listing.page) };
        let (view, inner) = (PastView::for_listing(self.view, snapshot), directory_of(inside.inner));
        let directory = path::directory_at(&view, inside.directory, inner)?;
        let rights = self.rights_inside(&view, &inside, inner)?;
        if !rights.has(Right::List) {
            // As in the live tree, a caller who may not list still sees the directories that lead to its grants.
            let ways = directory
                .map(|directory| self.ways().map(|ways| ways.through(directory)))
                .transpose()?
                .unwrap_or_default();
            let directory =
                directory.filter(|_| !ways.is_empty()).ok_or_else(|| self.deny(path.start, above, Right::List))?;
            for (component, id) in ways {
                let name = NameBytes::concat(&[above, &component]);
                if is_wanted(&name) && path::directory_in(&view, directory, component.without_slash())? == Some(id) {
                    let rights = rights | self.requester.granted_on(&view, id)?;
                    if !listing.add(self.past_file(snapshot, id)?, &name, rights) {
                        break;
                    }
                }
            }
            return Ok(listing.page);
        }
        let start = match after.filter(|after| after[..] >= *path.text) {
            Some(after) => after.strip_prefix(above).map(|rest| Bound::Excluded(rest.into())),
            None => Some(Bound::Included(path.text[above.len()..].into())),
        };
        let Some((directory, start)) = directory.zip(start) else { return Ok(listing.page) };
        let mut entries = path::entries_from(directory, start);
        while let Some(((_, component), target)) = entries.next(&view)? {
            let name = NameBytes::concat(&[above, &component]);
            let has_space = match target.inode() {
                _ if !is_wanted(&name) => false,
                ABSENT => listing.pass(name),
                id => listing.add(PastFile::referred(&view, snapshot, id)?, &name, rights),
            };
            if !has_space {
                break;
            }
        }
        Ok(listing.page)
    }

    /// Like [`Access::list`]. The caller needs the right `list` on the directory of the prefix.
    pub(super) fn list_in_snapshots(
        &self,
        path: &SnapshotPath<'_>,
        request: &ListFiles,
    ) -> Result<EntryPage, MetadataError> {
        let mut listing = Listing::new(request.limit);
        for (outer, snapshot @ Snapshot { root, .. }) in self.snapshot_directories(path)? {
            let inner = if outer.starts_with(path.text) { Some(&b""[..]) } else { path.text.strip_prefix(&outer[..]) };
            let after = request
                .after
                .as_deref()
                .filter(|after| **after >= outer[..])
                .map(|after| after.strip_prefix(&outer[..]));
            let Some(inner) = inner.filter(|_| after != Some(None)) else { continue };
            let view = PastView::for_listing(self.view, snapshot);
            let inside = Inside { snapshot, directory: root, outer: &outer, inner };
            let rights = self.rights_inside(&view, &inside, directory_of(inner))?;
            if !rights.has(Right::List) {
                return Err(self.deny(path.start, directory_of(path.text), Right::List));
            }
            if inner.is_empty() && after.is_none() && !listing.add(self.past_file(snapshot, root)?, &outer, rights) {
                break;
            }
            let mut walk = TreeWalk::start(&view, root, inner, after.flatten())?;
            while let Some((name, id)) = walk.next()? {
                let name = NameBytes::concat(&[&outer, &name]);
                let has_space = match (id != ABSENT).then(|| PastFile::referred(&view, snapshot, id)).transpose()? {
                    None => listing.pass(name),
                    Some(file) if file.record.directory().is_some_and(|state| !state.is_kept) => true,
                    Some(file) => listing.add(file, &name, rights),
                };
                if !has_space {
                    return Ok(listing.page);
                }
            }
        }
        Ok(listing.page)
    }

    /// Returns the snapshots of a root that a prefix can lead into, each under its name in the request with a slash, in that order.
    fn snapshot_directories(&self, path: &SnapshotPath<'_>) -> Result<Vec<(NameBytes, Snapshot)>, StateError> {
        if path.rest.contains(&b'/') {
            return Ok(Vec::from_iter(self.inside(path)?.map(|inside| (inside.outer.into(), inside.snapshot))));
        }
        let (root, above) = (path.directory.0.root, directory_of(path.text));
        let rows = SNAPSHOT_NAMES
            .range((root, String::new())..(InodeId(root.0 + 1), String::new()))
            .rows(self.view, usize::MAX)?;
        let named = |((_, name), number): ((_, String), _)| {
            (NameBytes::concat(&[above, name.as_bytes(), b"/"]), Snapshot { root, number })
        };
        let mut all = Vec::from_iter(rows.into_iter().map(named));
        all.sort();
        Ok(all)
    }

    /// Finds the snapshot that a path leads into, if that exists.
    fn inside<'p>(&self, path: &SnapshotPath<'p>) -> Result<Option<Inside<'p>>, StateError> {
        let ((mut snapshot, directory), mut inner) = (path.directory, path.rest);
        if snapshot.number == CommitNumber::NOW {
            let name = inner.split(|byte| *byte == b'/').next().unwrap_or_default();
            let found = str::from_utf8(name).ok().map(|name| catalog::find(self.view, snapshot.root, name));
            let Some(info) = found.transpose()?.flatten() else { return Ok(None) };
            (snapshot.number, inner) = (info.number, inner.get(name.len() + 1..).unwrap_or_default());
        }
        Ok(Some(Inside { snapshot, directory, outer: &path.text[..path.text.len() - inner.len()], inner }))
    }

    /// Returns the rights in the last directory on a path that a snapshot has.
    fn rights_inside(&self, view: &PastView<'_>, inside: &Inside<'_>, path: &[u8]) -> Result<Rights, MetadataError> {
        let past = Access::with(view, self.requester.clone());
        Ok(past.rights_at(inside.directory, path)? & (Right::List | Right::Read))
    }

    fn past_file(&self, snapshot: Snapshot, inode: InodeId) -> Result<PastFile, StateError> {
        PastFile::referred(&PastView::new(self.view, snapshot), snapshot, inode)
    }
}

/// Returns the path of a name or a prefix below a directory in a snapshot.
fn below<'p>(directory: &PastFile, text: &'p [u8]) -> Result<SnapshotPath<'p>, Refusal> {
    directory.record.directory().ok_or(Refusal::DirectoryGone)?;
    Ok(SnapshotPath {
        start: directory.snapshot.root,
        text,
        directory: (directory.snapshot, directory.inode),
        rest: text,
    })
}
