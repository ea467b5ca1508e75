//! Answers queries for files and directories in snapshots.
//!
//! Clients address them by id, or by a path through [`SNAPSHOTS_DIRECTORY`].
//!
//! Rights come from the current grants: those on and above the snapshot's root, and those on the
//! file's ancestors that were marked in the snapshot. So a user who loses a grant also loses access
//! to the snapshots.

use super::location::{self, NOT_FOUND};
use crate::access::{Access, Permit, directory_of};
use crate::inode::past_file::{PastFile, in_snapshot};
use crate::inode::past_view::{ABSENT, PastView, Snapshot};
use crate::snapshot::catalog;
use crate::state::{ROOTS, SNAPSHOT_NAMES, SNAPSHOTS};
use crate::table::{MetadataError, PageBudget, ReadScope, StateError};
use crate::tree::listing::TreeWalk;
use crate::tree::path::{self, NameLookup};
use dfs_core::limit::ABSENT_NAMES_PER_PAGE_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    FilePath, FileTarget, ListEntry, NameMatch, Right, Rights, SNAPSHOTS_DIRECTORY,
};
use dfs_core::types::id::{CommitNumber, InodeId, Revision};
use dfs_core::types::name::{FileName, NameBytes};
use dfs_core::wire::metadata::{
    EntryPage, FoundEntry, GroupLocations, ListFiles, ListInSnapshot, OpenInSnapshot, PassedName,
};
use std::ops::Bound;

/// A path or path prefix that leads into a directory's snapshots.
pub struct SnapshotPath<'p> {
    /// The live directory from which error messages resolve `text`.
    start: InodeId,
    /// The whole name or prefix.
    text: &'p [u8],
    /// The snapshot that contains `directory`.
    ///
    /// The number [`CommitNumber::NOW`] stands for the snapshots directory itself. `rest` then
    /// begins with a snapshot's name.
    snapshot: Snapshot,
    /// The directory in which `rest` starts.
    directory: InodeId,
    /// The part of `text` below `directory`.
    rest: &'p [u8],
}

impl SnapshotPath<'_> {
    /// Returns true if `name` starts with this prefix and comes after the cursor `after`.
    fn selects(&self, name: &NameBytes, after: Option<&NameBytes>) -> bool {
        name.starts_with(self.text) && after.is_none_or(|after| name > after)
    }
}

/// A [`SnapshotPath`] that has been resolved to one particular snapshot.
struct SnapshotLocation<'p> {
    snapshot: Snapshot,
    directory: InodeId,
    /// The part of the path that leads to `directory`.
    outer: &'p [u8],
    /// The part of the path below `directory`.
    inner: &'p [u8],
}

/// Builds one page of a listing in snapshots.
struct PageBuilder {
    page: EntryPage,
    budget: PageBudget,
    /// The number of names that were skipped because the snapshot does not contain them.
    absent_names: usize,
}

impl PageBuilder {
    fn new(limit: u32) -> PageBuilder {
        PageBuilder { page: EntryPage::default(), budget: PageBudget::new(limit), absent_names: 0 }
    }

    /// Adds an entry. Returns false if the page ends before it.
    fn add(&mut self, file: PastFile, name: &NameBytes, rights: Rights) -> bool {
        let Ok(file_name) = FileName::new(name.without_slash()) else {
            // With the snapshot's prefix, the name is too long. End the page here. If the page is
            // empty, report the name in `passed`, so that the client can resume after it.
            self.page.more = true;
            self.page.passed =
                self.page.entries.is_empty().then(|| PassedName::TooLong(name.clone()));
            return false;
        };

        let mut entry = file.entry(file_name);
        Permit::by_name(rights).conceal(&mut entry);

        self.page.more = !self.budget.take(entry.bytes());
        if !self.page.more {
            self.page.entries.push(entry);
        }
        !self.page.more
    }

    /// Skips a name that is not in the snapshot. Returns false if the page ends there.
    ///
    /// A page ends after too many such names, which bounds the work per request.
    fn skip_absent(&mut self, name: NameBytes) -> bool {
        self.absent_names += 1;
        self.page.more = self.absent_names >= ABSENT_NAMES_PER_PAGE_MAX;

        // An empty page has no last entry to resume from, so `passed` gives the client a cursor.
        let needs_cursor = self.page.more && self.page.entries.is_empty();
        self.page.passed = needs_cursor.then_some(PassedName::Absent(name));
        !self.page.more
    }
}

/// Looks up an inode in a snapshot, or a path below it.
///
/// Also returns the chunk locations of a readable file that fits in one chunk group.
///
/// # Errors
/// The caller has no right on the name, or its directory is gone.
pub fn open_in_snapshot(
    access: &Access<'_>,
    request: &OpenInSnapshot,
) -> Result<(FoundEntry, Vec<GroupLocations>), MetadataError> {
    // Without a name, the request is for the `start` inode itself. With one, `start` is the
    // directory in which to look the name up.
    let entry = match (read_if_visible(access, request.start)?, &request.name) {
        (None, None) => NOT_FOUND,
        (None, Some(_)) => return Err(Refusal::DirectoryGone.into()),
        (Some((file, rights)), None) => {
            snapshot_entry(access, file, FileName::of_nameless(request.start.inode), rights)?
        }
        (Some((directory, _)), Some(name)) => {
            find_in_snapshots(access, &path_below(&directory, name.as_bytes())?, name)?
        }
    };
    location::with_locations(access, entry)
}

/// Returns one page of the entries of a directory in a snapshot. The directory is given by id.
///
/// # Errors
/// The directory is gone, or the caller may not list it and has no grant below it.
pub fn list_in_snapshot(
    access: &Access<'_>,
    request: &ListInSnapshot,
) -> Result<EntryPage, MetadataError> {
    let (directory, _) =
        read_if_visible(access, request.directory)?.ok_or(Refusal::DirectoryGone)?;
    list_level_in_snapshots(
        access,
        &path_below(&directory, b"")?,
        request.after.as_ref(),
        request.limit,
    )
}

/// Reads an inode in a snapshot, together with the caller's rights on it.
///
/// Returns `None` if it does not exist or the caller cannot see it.
fn read_if_visible(
    access: &Access<'_>,
    Revision { inode, commit: number }: Revision,
) -> Result<Option<(PastFile, Rights)>, MetadataError> {
    // Reject ids of live inodes, and S3 gateway requests (`is_signed`), which cannot see
    // snapshots.
    if !inode.is_in_snapshots() || access.is_signed() {
        return Ok(None);
    }

    let id = inode.original();
    // `NOW` stands for the virtual directory that lists the snapshots of `id`.
    let root = match number {
        CommitNumber::NOW => ROOTS.contains(access.view, id)?.then_some(id),
        _ => SNAPSHOTS.get(access.view, number)?.map(|info| info.root),
    };
    let Some(root) = root else { return Ok(None) };

    // A snapshot's view includes the directories above its root, but they are not part of the
    // snapshot.
    let snapshot = Snapshot { root, number };
    let is_above_root = id != root && PastView::new(access.view, snapshot).leads_to_root(id)?;
    let Some(file) = PastFile::read(access.view, snapshot, id)? else { return Ok(None) };
    if is_above_root {
        return Ok(None);
    }

    let rights = file.rights(access.view, &access.requester)?;
    let is_visible = !rights.is_empty() || access.grant_paths()?.contains(id);
    Ok(is_visible.then_some((file, rights)))
}

/// Parses a path below `start` that leads into a snapshots directory.
///
/// Returns `None` for any other path, or if the caller cannot see those snapshots. In a prefix,
/// a slash must follow the name of the snapshots directory.
pub fn snapshot_path<'p>(
    access: &Access<'_>,
    start: InodeId,
    text: &'p [u8],
    name_match: NameMatch,
) -> Result<Option<SnapshotPath<'p>>, MetadataError> {
    let mut end = 0;
    for component in text.split_inclusive(|byte| *byte == b'/') {
        let parent_path = &text[..end];
        end += component.len();

        let is_snapshots_directory = match component.strip_suffix(b"/") {
            Some(name) => name == SNAPSHOTS_DIRECTORY.as_bytes(),
            None => name_match == NameMatch::Whole && component == SNAPSHOTS_DIRECTORY.as_bytes(),
        };
        // The name is special only in a directory that has snapshots (`ROOTS`), and never for
        // S3 gateway requests (`is_signed`).
        if is_snapshots_directory
            && !access.is_signed()
            && let Some(root) = path::directory_at(access.view, start, parent_path)?
            && ROOTS.contains(access.view, root)?
        {
            if access.check_visible(&FileTarget::Inode(root))?.is_none() {
                return Ok(None);
            }
            // `NOW` means that no snapshot is chosen yet: `rest` starts with its name.
            let snapshot = Snapshot { root, number: CommitNumber::NOW };
            return Ok(Some(SnapshotPath {
                start,
                text,
                snapshot,
                directory: root,
                rest: &text[end..],
            }));
        }
    }
    Ok(None)
}

/// Looks up a file or directory by a path into snapshots, with the caller's rights on it.
pub fn find_in_snapshots(
    access: &Access<'_>,
    path: &SnapshotPath<'_>,
    name: &FileName,
) -> Result<FoundEntry, MetadataError> {
    access.view.note_scope(ReadScope::NoLiveFiles);

    // Split the path into a snapshot, a directory in it, and the `inner` path below that
    // directory.
    let location = if path.rest.is_empty() {
        Some(SnapshotLocation {
            snapshot: path.snapshot,
            directory: path.directory,
            outer: b"",
            inner: b"",
        })
    } else {
        resolve_snapshot(access, path)?
    };
    let Some(SnapshotLocation { snapshot, directory, inner, .. }) = location else {
        return Ok(NOT_FOUND);
    };
    let view = PastView::new(access.view, snapshot);
    let rights = rights_in_snapshot(access, &view, directory, inner)?;

    let id = match FileName::new(inner) {
        // An empty path is not a valid name, and means the directory itself.
        Err(_) => Some(directory),
        Ok(name) => match path::look(&view, &FilePath { start: directory, ..name.into() }) {
            Ok(NameLookup::Found(_, target)) => Some(target.inode()),
            Ok(_) | Err(MetadataError::Refused(_)) => None,
            Err(error) => return Err(error),
        },
    };

    // Without any right, the caller may see only directories that lead to its grants.
    if rights.is_empty() && !access.grant_paths()?.contains(id.unwrap_or(ABSENT)) {
        return Err(access.deny(path.start, path.text, Right::Read));
    }
    match id {
        Some(id) => {
            snapshot_entry(access, PastFile::referred(&view, snapshot, id)?, name.clone(), rights)
        }
        None => Ok(FoundEntry { rights, ..NOT_FOUND }),
    }
}

/// Builds the reply for a file or directory that was found in a snapshot.
fn snapshot_entry(
    access: &Access<'_>,
    file: PastFile,
    name: FileName,
    rights: Rights,
) -> Result<FoundEntry, MetadataError> {
    let Snapshot { root, number } = file.snapshot;
    let mut entry = file.entry(name);

    // `NOW` stands for the virtual directory that lists the snapshots of `root`. It has the
    // owner and permissions of `root`, but its own entry counts and times.
    if let (CommitNumber::NOW, ListEntry::Directory(directory)) = (number, &mut entry) {
        let record = ROOTS.referred(access.view, root)?;
        directory.entries = record.snapshots.len() as u64;
        directory.subdirectories = record.snapshots.len() as u64;
        directory.attributes.modified = record.changed;
        directory.parent = root;
        directory.changed = directory.changed.max(record.changed);
    }

    Permit::by_name(rights).conceal(&mut entry);
    Ok(FoundEntry { entry: Some(entry), rights, ..NOT_FOUND })
}

/// Returns one page of a single directory's entries, for a prefix that leads into snapshots.
pub fn list_level_in_snapshots(
    access: &Access<'_>,
    path: &SnapshotPath<'_>,
    after: Option<&NameBytes>,
    limit: u32,
) -> Result<EntryPage, MetadataError> {
    access.view.note_scope(ReadScope::NoLiveFiles);

    // If the prefix does not yet select a snapshot, list the snapshots themselves.
    if path.snapshot.number == CommitNumber::NOW && !path.rest.contains(&b'/') {
        return list_snapshots_directory(access, path, after, limit);
    }

    let mut listing = PageBuilder::new(limit);
    let Some(location) = resolve_snapshot(access, path)? else { return Ok(listing.page) };
    let snapshot = location.snapshot;
    let view = PastView::for_listing(access.view, snapshot);
    let parent_path = directory_of(path.text);
    let inner_path = directory_of(location.inner);
    let directory = path::directory_at(&view, location.directory, inner_path)?;
    let rights = rights_in_snapshot(access, &view, location.directory, inner_path)?;

    // As in the live tree, a caller who may not list still sees the directories that lead to
    // its grants.
    if !rights.has(Right::List) {
        let deny = || access.deny(path.start, parent_path, Right::List);
        let Some(directory) = directory else { return Err(deny()) };
        let subdirectories = access.grant_paths()?.through(directory);
        if subdirectories.is_empty() {
            return Err(deny());
        }

        for (component, id) in subdirectories {
            let name = NameBytes::concat(&[parent_path, &component]);
            if path.selects(&name, after)
                && path::directory_in(&view, directory, component.without_slash())? == Some(id)
            {
                let rights = rights | access.requester.granted_on(&view, id)?.on_history();
                if !listing.add(past_file(access, snapshot, id)?, &name, rights) {
                    break;
                }
            }
        }
        return Ok(listing.page);
    }

    // Start after the cursor, or else at the prefix. A cursor beyond this directory leaves
    // nothing to list.
    let start = match after.filter(|after| after[..] >= *path.text) {
        Some(after) => after.strip_prefix(parent_path).map(|rest| Bound::Excluded(rest.into())),
        None => Some(Bound::Included(path.text[parent_path.len()..].into())),
    };
    let Some((directory, start)) = directory.zip(start) else { return Ok(listing.page) };

    let mut entries = path::entries_from(directory, start);
    while let Some(((_, component), target)) = entries.next(&view)? {
        let name = NameBytes::concat(&[parent_path, &component]);
        if !path.selects(&name, after) {
            break;
        }

        let has_space = match target.inode() {
            ABSENT => listing.skip_absent(name),
            id => listing.add(PastFile::referred(&view, snapshot, id)?, &name, rights),
        };
        if !has_space {
            break;
        }
    }
    Ok(listing.page)
}

/// Lists the snapshots directory itself, which has one subdirectory per snapshot.
fn list_snapshots_directory(
    access: &Access<'_>,
    path: &SnapshotPath<'_>,
    after: Option<&NameBytes>,
    limit: u32,
) -> Result<EntryPage, MetadataError> {
    let root = path.snapshot.root;
    let rights = access.requester.in_directory(access.view, root)?.on_history();

    let mut listing = PageBuilder::new(limit);
    for (name, snapshot) in snapshot_directories(access, path)? {
        if path.selects(&name, after)
            && !listing.add(past_file(access, snapshot, root)?, &name, rights)
        {
            break;
        }
    }
    Ok(listing.page)
}

/// Returns one page of a recursive listing, for a prefix that leads into snapshots.
///
/// The caller needs `list` on the prefix's directory.
pub fn list_in_snapshots(
    access: &Access<'_>,
    path: &SnapshotPath<'_>,
    request: &ListFiles,
) -> Result<EntryPage, MetadataError> {
    access.view.note_scope(ReadScope::NoLiveFiles);

    let mut listing = PageBuilder::new(request.limit);
    for (root_path, snapshot @ Snapshot { root, .. }) in snapshot_directories(access, path)? {
        // Make the prefix and the cursor relative to the snapshot's root. Skip the snapshot if
        // it does not match the prefix, or the cursor is past it.
        let prefix = if root_path.starts_with(path.text) {
            Some(&b""[..])
        } else {
            path.text.strip_prefix(&root_path[..])
        };
        let Some(prefix) = prefix else { continue };
        let after = match request.after.as_deref() {
            Some(after) if *after >= root_path[..] => {
                let Some(relative_name) = after.strip_prefix(&root_path[..]) else { continue };
                Some(relative_name)
            }
            _ => None,
        };

        let view = PastView::for_listing(access.view, snapshot);
        let rights = rights_in_snapshot(access, &view, root, directory_of(prefix))?;
        if !rights.has(Right::List) {
            return Err(access.deny(path.start, directory_of(path.text), Right::List));
        }

        let includes_root = prefix.is_empty() && after.is_none();
        if includes_root && !listing.add(past_file(access, snapshot, root)?, &root_path, rights) {
            break;
        }

        let mut walk = TreeWalk::start(&view, root, prefix, after)?;
        while let Some((name, id)) = walk.next()? {
            let name = NameBytes::concat(&[&root_path, &name]);
            let has_space = if id == ABSENT {
                listing.skip_absent(name)
            } else {
                let file = PastFile::referred(&view, snapshot, id)?;
                let is_implicit_directory =
                    file.record.directory().is_some_and(|state| !state.is_kept);
                if is_implicit_directory {
                    continue;
                }
                listing.add(file, &name, rights)
            };
            if !has_space {
                return Ok(listing.page);
            }
        }
    }
    Ok(listing.page)
}

/// Returns the snapshots that a prefix can lead into, sorted by path.
///
/// Each path is spelled as in the request, and ends with a slash.
fn snapshot_directories(
    access: &Access<'_>,
    path: &SnapshotPath<'_>,
) -> Result<Vec<(NameBytes, Snapshot)>, StateError> {
    if path.rest.contains(&b'/') {
        // The prefix contains a complete snapshot name.
        let Some(location) = resolve_snapshot(access, path)? else { return Ok(Vec::new()) };
        return Ok(vec![(location.outer.into(), location.snapshot)]);
    }

    let root = path.snapshot.root;
    let parent_path = directory_of(path.text);
    let rows = SNAPSHOT_NAMES
        .range((root, String::new())..(InodeId(root.0 + 1), String::new()))
        .rows(access.view, usize::MAX)?;

    let mut snapshots = Vec::new();
    for ((_, name), number) in rows {
        snapshots.push((
            NameBytes::concat(&[parent_path, name.as_bytes(), b"/"]),
            Snapshot { root, number },
        ));
    }
    snapshots.sort();
    Ok(snapshots)
}

/// Finds the snapshot that a path leads into, or returns `None` if it does not exist.
fn resolve_snapshot<'p>(
    access: &Access<'_>,
    path: &SnapshotPath<'p>,
) -> Result<Option<SnapshotLocation<'p>>, StateError> {
    let mut snapshot = path.snapshot;
    let mut inner = path.rest;

    // `NOW` means that no snapshot is chosen yet, so the first path component is its name.
    if snapshot.number == CommitNumber::NOW {
        let name = inner.split(|byte| *byte == b'/').next().unwrap_or_default();
        let Ok(name) = str::from_utf8(name) else { return Ok(None) };
        let Some(info) = catalog::find(access.view, snapshot.root, name)? else {
            return Ok(None);
        };
        snapshot.number = info.number;
        inner = inner.get(name.len() + 1..).unwrap_or_default();
    }

    // `outer` is the part of the path that is now resolved, and `inner` the rest, inside the
    // snapshot.
    let outer = &path.text[..path.text.len() - inner.len()];
    Ok(Some(SnapshotLocation { snapshot, directory: path.directory, outer, inner }))
}

/// Returns the caller's rights on a path in a snapshot, which are at most `list` and `read`.
fn rights_in_snapshot(
    access: &Access<'_>,
    view: &PastView<'_>,
    start: InodeId,
    path: &[u8],
) -> Result<Rights, MetadataError> {
    let access = Access::with(view, access.requester.clone());
    Ok(in_snapshot(&access.requester, access.rights_at(start, path)?))
}

/// Reads an inode as it was in a snapshot. The snapshot must contain it.
fn past_file(
    access: &Access<'_>,
    snapshot: Snapshot,
    inode: InodeId,
) -> Result<PastFile, StateError> {
    PastFile::referred(&PastView::new(access.view, snapshot), snapshot, inode)
}

/// Returns the path of a name or a prefix below a directory in a snapshot.
fn path_below<'p>(directory: &PastFile, text: &'p [u8]) -> Result<SnapshotPath<'p>, Refusal> {
    directory.record.directory().ok_or(Refusal::DirectoryGone)?;
    Ok(SnapshotPath {
        start: directory.snapshot.root,
        text,
        snapshot: directory.snapshot,
        directory: directory.inode,
        rest: text,
    })
}
