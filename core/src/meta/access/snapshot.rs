//! Decides who may take and read snapshots, and answers the queries for names below [`SNAPSHOTS_DIRECTORY`].
//!
//! Present grants decide: those on the root and above it, and those on the directories that were marked above the file at that time.
//! So who loses a grant loses the snapshots too.

use super::{Access, Permit, directory_of};
use crate::id::InodeId;
use crate::meta::inode::past_file::PastFile;
use crate::meta::inode::past_view::{PastView, Snapshot};
use crate::meta::inode::{past, quota};
use crate::meta::snapshot::{catalog, diff, root};
use crate::meta::state::{PAST_BYTES, ROOTS, SNAPSHOT_NAMES, SNAPSHOTS};
use crate::meta::table::{MetadataError, PageBudget, StateError};
use crate::meta::tree::listing::TreeWalk;
use crate::meta::tree::path::{self, NameLookup};
use crate::model::{
    ANONYMOUS, ChangeSnapshot, FilePath, FileTarget, Right, Rights, SNAPSHOTS_DIRECTORY, SNAPSHOTTERS, SnapshotAction,
    SnapshotInfo, SnapshotRefusal,
};
use crate::name::{FileName, NameBytes};
use crate::refusal::Refusal;
use crate::wire::metadata::{
    DiffPage, DiffSnapshots, EntryPage, FoundEntry, ListFiles, ListLevel, ListRoots, ListSnapshots, RootInfo, RootPage,
};
use std::ops::Bound;

/// A name or a prefix that leads into the snapshots of a root.
pub(super) struct SnapshotPath<'p> {
    start: InodeId,
    /// All of it.
    text: &'p [u8],
    root: InodeId,
    /// What follows the directory of the snapshots and its slash.
    rest: &'p [u8],
}

/// The part of a [`SnapshotPath`] that is in one snapshot.
struct Inside<'p> {
    snapshot: Snapshot,
    /// The text up to the slash after the name of the snapshot.
    outer: &'p [u8],
    /// The text after that.
    inner: &'p [u8],
}

/// A page while it is filled with entries from snapshots.
struct Listing {
    page: EntryPage,
    room: PageBudget,
}

impl Listing {
    fn new(limit: u32) -> Listing {
        Listing { page: EntryPage { entries: Vec::new(), more: false }, room: PageBudget::new(limit) }
    }

    /// Adds an entry. Returns false if the page is full. Fails if the name is too long with that of the snapshot.
    fn add(&mut self, file: PastFile, name: &NameBytes, rights: Rights) -> Result<bool, MetadataError> {
        let mut entry = file.entry(FileName::new(name.without_slash()).or(Err(Refusal::NameTooLong))?);
        Permit::by_name(rights).conceal(&mut entry);
        self.page.more = !self.room.take(entry.bytes());
        self.page.entries.extend((!self.page.more).then_some(entry));
        Ok(!self.page.more)
    }
}

impl Access<'_> {
    pub(in crate::meta) fn may_take_snapshots(&self, directory: &FileTarget) -> Result<Permit, MetadataError> {
        let permit = self.require(directory, Right::Manage)?;
        let may = self.requester.is_privileged || self.requester.groups.contains(SNAPSHOTTERS);
        if may { Ok(permit) } else { Err(SnapshotRefusal::NotSnapshotter.into()) }
    }

    /// The command itself checks that a user deletes only its own snapshots.
    pub(in crate::meta) fn may_change_snapshot(&self, request: &ChangeSnapshot) -> Result<Permit, MetadataError> {
        let permit = self.may_take_snapshots(&request.directory)?;
        match request.action {
            SnapshotAction::Delete => Ok(permit),
            SnapshotAction::Hold | SnapshotAction::Release => Ok(self.require_admin().map(|()| permit)?),
        }
    }

    /// Returns one page of the roots that the caller may list, or that are on the way to its grants.
    ///
    /// # Errors
    /// Fails if the state cannot be read.
    pub fn list_roots(&self, request: &ListRoots) -> Result<RootPage, MetadataError> {
        let (mut rows, ways) = (ROOTS.range(..).after_key(request.after).scan(), self.ways()?);
        let (mut page, mut room, mut last) = (RootPage::default(), PageBudget::new(u32::MAX), None);
        while let Some((inode, record)) = rows.next(self.view)? {
            let may_list = self.requester.in_directory(self.view, inode)?.has(Right::List);
            let directory =
                (may_list || ways.contains(inode)).then(|| quota::directory_name(self.view, inode)).transpose()?;
            if !room.take(directory.as_ref().map_or(0, |name| name.len())) {
                page.next = last;
                break;
            }
            let kept_bytes = PAST_BYTES.get(self.view, inode)?.filter(|_| may_list).unwrap_or(0);
            page.roots.extend(directory.map(|directory| RootInfo {
                inode,
                directory,
                schedule: record.schedule,
                kept_bytes,
            }));
            last = Some(inode);
        }
        Ok(page)
    }

    /// Returns one page of the snapshots of a directory. Their sizes are zero unless the caller may list it.
    ///
    /// # Errors
    /// The caller has no right on the directory, and none below it.
    pub fn list_snapshots(&self, request: &ListSnapshots) -> Result<Vec<SnapshotInfo>, MetadataError> {
        let permit = self.look_at(&request.directory)?.ok_or(Refusal::NotFound)?;
        let record = ROOTS.get(self.view, root::directory(self.view, &request.directory)?)?.unwrap_or_default();
        let (mut page, mut room) = (Vec::new(), PageBudget::new(u32::MAX));
        for number in record.snapshots.into_iter().filter(|number| Some(*number) > request.after) {
            let info = SNAPSHOTS.referred(self.view, number)?;
            if !room.take(2 * info.name.len()) {
                break;
            }
            page.push(if permit.rights.has(Right::List) { info } else { SnapshotInfo { files: 0, bytes: 0, ..info } });
        }
        Ok(page)
    }

    /// Returns the next differences between two states of a directory.
    ///
    /// # Errors
    /// The caller may not list the directory, or a snapshot does not exist.
    pub fn diff_snapshots(&self, request: &DiffSnapshots) -> Result<DiffPage, MetadataError> {
        self.require(&request.directory, Right::List)?;
        diff::page(self.view, root::directory(self.view, &request.directory)?, request)
    }

    /// Finds out whether a name below `start` leads into snapshots that the caller can see. A prefix must have the slash too.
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
                return Ok(is_seen.then(|| SnapshotPath { start, text, root, rest: &text[end..] }));
            }
        }
        Ok(None)
    }

    /// Like [`Access::find_entry`]. The directory of the snapshots has the attributes of its root.
    pub(super) fn find_in_snapshots(
        &self,
        path: &SnapshotPath<'_>,
        name: &FileName,
    ) -> Result<FoundEntry, MetadataError> {
        let now = Inside { snapshot: Snapshot { root: path.root, number: past::NOW }, outer: b"", inner: b"" };
        let inside = if path.rest.is_empty() { Some(now) } else { self.inside(path)? };
        let Some(inside @ Inside { snapshot, inner, .. }) = inside else {
            return Ok(FoundEntry { entry: None, rights: Rights::NONE, is_sealed: false });
        };
        let (view, rights) = (PastView::new(self.view, snapshot), self.rights_inside(&inside, inner)?);
        let id = match FileName::new(inner) {
            Err(_) => Some(path.root),
            Ok(name) => match path::look(&view, &FilePath { start: path.root, ..name.into() }) {
                Ok(NameLookup::Found(_, target)) => Some(target.inode()),
                Ok(_) | Err(MetadataError::Refused(_)) => None,
                Err(error) => return Err(error),
            },
        };
        if rights.is_empty() && !self.ways()?.contains(id.unwrap_or(InodeId(0))) {
            return Err(self.deny(path.start, path.text, Right::Read));
        }
        let file = id.map(|id| PastFile::read(self.view, snapshot, id)).transpose()?.flatten();
        let mut entry = file.map(|file| file.entry(name.clone()));
        entry.iter_mut().for_each(|entry| Permit::by_name(rights).conceal(entry));
        Ok(FoundEntry { entry, rights, is_sealed: false })
    }

    /// Like [`Access::list_level`].
    pub(super) fn list_level_in_snapshots(
        &self,
        path: &SnapshotPath<'_>,
        request: &ListLevel,
    ) -> Result<EntryPage, MetadataError> {
        let (mut listing, above) = (Listing::new(request.limit), directory_of(path.text));
        let is_wanted =
            |name: &NameBytes| name.starts_with(path.text) && request.after.as_ref().is_none_or(|after| name > after);
        if !path.rest.contains(&b'/') {
            for (name, snapshot) in self.snapshot_directories(path)?.into_iter().filter(|(name, _)| is_wanted(name)) {
                let rights = self.requester.in_directory(self.view, path.root)?;
                if !listing.add(self.past_file(snapshot, path.root)?, &name, rights)? {
                    break;
                }
            }
            return Ok(listing.page);
        }
        let Some(inside @ Inside { snapshot, .. }) = self.inside(path)? else { return Ok(listing.page) };
        let (view, inner) = (PastView::new(self.view, snapshot), directory_of(inside.inner));
        let (directory, rights) = (path::directory_at(&view, path.root, inner)?, self.rights_inside(&inside, inner)?);
        if !rights.has(Right::List) {
            // As in the tree, the caller sees the ways to its grants.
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
                    if !listing.add(self.past_file(snapshot, id)?, &name, rights)? {
                        break;
                    }
                }
            }
            return Ok(listing.page);
        }
        let start = match request.after.as_ref().filter(|after| after[..] >= *path.text) {
            Some(after) => after.strip_prefix(above).map(|rest| Bound::Excluded(rest.into())),
            None => Some(Bound::Included(path.text[above.len()..].into())),
        };
        let Some((directory, start)) = directory.zip(start) else { return Ok(listing.page) };
        let mut entries = path::entries_from(directory, start);
        while let Some(((_, component), target)) = entries.next(&view)? {
            let name = NameBytes::concat(&[above, &component]);
            if !is_wanted(&name) || !listing.add(PastFile::referred(&view, snapshot, target.inode())?, &name, rights)? {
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
        for (outer, snapshot) in self.snapshot_directories(path)? {
            let inner = if outer.starts_with(path.text) { Some(&b""[..]) } else { path.text.strip_prefix(&outer[..]) };
            let after = request
                .after
                .as_deref()
                .filter(|after| **after >= outer[..])
                .map(|after| after.strip_prefix(&outer[..]));
            let Some(inner) = inner.filter(|_| after != Some(None)) else { continue };
            let rights = self.rights_inside(&Inside { snapshot, outer: &outer, inner }, directory_of(inner))?;
            if !rights.has(Right::List) {
                return Err(self.deny(path.start, directory_of(path.text), Right::List));
            }
            if inner.is_empty()
                && after.is_none()
                && !listing.add(self.past_file(snapshot, path.root)?, &outer, rights)?
            {
                break;
            }
            let view = PastView::new(self.view, snapshot);
            let mut walk = TreeWalk::start(&view, path.root, inner, after.flatten())?;
            while let Some((name, id)) = walk.next()? {
                let file = PastFile::referred(&view, snapshot, id)?;
                let is_listed = file.record.directory().is_none_or(|state| state.is_kept);
                if is_listed && !listing.add(file, &NameBytes::concat(&[&outer, &name]), rights)? {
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
        let (root, above) = (path.root, directory_of(path.text));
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

    fn inside<'p>(&self, path: &SnapshotPath<'p>) -> Result<Option<Inside<'p>>, StateError> {
        let name = path.rest.split(|byte| *byte == b'/').next().unwrap_or_default();
        let (outer, inner) = path.text.split_at(path.text.len() - path.rest.len().saturating_sub(name.len() + 1));
        let info =
            str::from_utf8(name).ok().map(|name| catalog::find(self.view, path.root, name)).transpose()?.flatten();
        Ok(info.map(|info| Inside { snapshot: Snapshot { root: path.root, number: info.number }, outer, inner }))
    }

    /// Returns the rights in the last directory on a path that a snapshot has.
    fn rights_inside(&self, inside: &Inside<'_>, path: &[u8]) -> Result<Rights, MetadataError> {
        let past = Access { view: &PastView::new(self.view, inside.snapshot), requester: self.requester.clone() };
        Ok(past.rights_at(inside.snapshot.root, path)? & (Right::List | Right::Read))
    }

    fn past_file(&self, snapshot: Snapshot, inode: InodeId) -> Result<PastFile, StateError> {
        PastFile::referred(&PastView::new(self.view, snapshot), snapshot, inode)
    }
}
