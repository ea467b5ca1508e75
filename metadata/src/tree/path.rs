//! Follows paths through the tree of directories.

use crate::inode::{description, inodes, past};
use crate::record::{DirectoryState, EntryTarget, InodeRecord, Link};
use crate::state::{ENTRIES, INODES};
use crate::table::{MetadataError, RowScan, StateError, StateReader};
use dfs_core::limit::DEPTH_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{EntryKind, FilePath, FileTarget, SNAPSHOTS_DIRECTORY, SnapshotRefusal};
use dfs_core::types::id::InodeId;
use dfs_core::types::name::{FileName, NameBytes};
use dfs_core::types::time::ClusterTime;
use std::ops::Bound;

/// The result of looking up a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NameLookup {
    /// The name is unused. Holds the deepest directory on the path that exists.
    Free(InodeId),
    /// The name cannot be used, because one of its parent components is a file.
    BelowFile,
    /// A file or directory has the name.
    Found(Link, EntryTarget),
}

/// Returns the table key of an entry. A directory's key ends with a slash.
pub fn entry_key(directory: InodeId, component: &[u8], kind: EntryKind) -> (InodeId, NameBytes) {
    (
        directory,
        if kind == EntryKind::Directory {
            NameBytes::concat(&[component, b"/"])
        } else {
            component.into()
        },
    )
}

/// Looks up a name in `parent`: a directory if `kind` is `Directory`, and otherwise a file.
fn child(
    view: &dyn StateReader,
    parent: InodeId,
    component: &[u8],
    kind: EntryKind,
) -> Result<Option<EntryTarget>, StateError> {
    match ENTRIES.get(view, entry_key(parent, component, kind))? {
        // The key encodes the entry's kind, so a target of the other kind means damage.
        Some(target) if target.kind() != kind => {
            Err(ENTRIES.damaged(entry_key(parent, component, kind)).into())
        }
        target => Ok(target),
    }
}

/// Returns the directory with this name in the directory `parent`, if there is one.
pub fn directory_in(
    view: &dyn StateReader,
    parent: InodeId,
    component: &[u8],
) -> Result<Option<InodeId>, StateError> {
    Ok(child(view, parent, component, EntryKind::Directory)?.map(EntryTarget::inode))
}

/// Returns the directory at `path` below `start`, if it exists.
///
/// The path must be empty or end with a slash.
pub fn directory_at(
    view: &dyn StateReader,
    start: InodeId,
    path: &[u8],
) -> Result<Option<InodeId>, StateError> {
    let mut directory = start;
    for component in path.split_inclusive(|byte| *byte == b'/') {
        let component = component.trim_suffix(b"/");
        let Some(inner) = directory_in(view, directory, component)? else { return Ok(None) };
        directory = inner;
    }

    Ok(Some(directory))
}

/// Returns the deepest existing directory among the parents of `path`.
pub fn last_directory(view: &dyn StateReader, path: &FilePath) -> Result<InodeId, StateError> {
    let mut components = path.name.components();
    let mut directory = path.start;
    // Drop the last component, which leaves the parents.
    components.next_back();

    for component in components {
        let Some(inner) = directory_in(view, directory, component)? else { break };
        directory = inner;
    }

    Ok(directory)
}

/// Fails unless `start` is a directory in the tree.
pub fn check_start(view: &dyn StateReader, start: InodeId) -> Result<(), MetadataError> {
    let is_in_tree = |record: InodeRecord| record.directory().is_some() && record.links() > 0;
    (start == InodeId::ROOT || inodes::get(view, start)?.is_some_and(is_in_tree))
        .ok_or(Refusal::DirectoryGone.into())
}

/// Fails if `component` is the reserved, read-only name under which `directory` shows its
/// snapshots.
pub fn check_writable(
    view: &dyn StateReader,
    directory: InodeId,
    component: &[u8],
) -> Result<(), MetadataError> {
    let is_reserved = component == SNAPSHOTS_DIRECTORY.as_bytes()
        && past::is_root(&inodes::referred(view, directory)?);
    if is_reserved { Err(SnapshotRefusal::ReadOnly.into()) } else { Ok(()) }
}

/// Looks up a path. Fails for a path inside a snapshot.
pub fn look(view: &dyn StateReader, path: &FilePath) -> Result<NameLookup, MetadataError> {
    check_start(view, path.start)?;

    // Follow the parent directories.
    let mut components = path.name.components();
    let mut directory = path.start;
    components.next_back();
    for component in components {
        match directory_in(view, directory, component)? {
            Some(inner) => directory = inner,
            // No directory has this name. Look for a file.
            None if child(view, directory, component, EntryKind::File)?.is_some() => {
                return Ok(NameLookup::BelowFile);
            }
            None => {
                return check_writable(view, directory, component)
                    .map(|()| NameLookup::Free(directory));
            }
        }
    }

    // Files and directories have different keys, so try both for the last component.
    let component = path.name.base();
    for kind in [EntryKind::File, EntryKind::Directory] {
        if let Some(target) = child(view, directory, component, kind)? {
            return Ok(NameLookup::Found(Link { directory, component: component.into() }, target));
        }
    }

    check_writable(view, directory, component).map(|()| NameLookup::Free(directory))
}

/// Returns the link and target of an existing path.
///
/// Fails with [`Refusal::NotFound`] if the path does not exist, or leads to an inode other than
/// `expected`.
pub fn existing(
    view: &dyn StateReader,
    path: &FilePath,
    expected: Option<InodeId>,
) -> Result<(Link, EntryTarget), MetadataError> {
    match look(view, path)? {
        NameLookup::Found(link, target)
            if expected.is_none_or(|expected| expected == target.inode()) =>
        {
            Ok((link, target))
        }
        _ => Err(Refusal::NotFound.into()),
    }
}

/// Returns the deepest existing parent of a file path, and the file at that path, if any.
///
/// Fails if the path names a directory, or if one of its parent components is a file.
pub fn occupant(
    view: &dyn StateReader,
    path: &FilePath,
) -> Result<(InodeId, Option<InodeId>), MetadataError> {
    match look(view, path)? {
        NameLookup::Free(directory) => Ok((directory, None)),
        NameLookup::Found(link, EntryTarget::File(file)) => Ok((link.directory, Some(file))),
        NameLookup::BelowFile | NameLookup::Found(..) => Err(Refusal::NameConflict.into()),
    }
}

/// Resolves a request's target to an inode id, a name for the reply, and the inode.
///
/// `now` is the cluster time if a log entry is being applied. A revision is refused as malformed.
pub fn resolve(
    view: &dyn StateReader,
    now: Option<ClusterTime>,
    target: &FileTarget,
) -> Result<(InodeId, FileName, InodeRecord), MetadataError> {
    match target {
        FileTarget::Path(path) => {
            let (_, entry) = existing(view, path, None)?;
            let id = entry.inode();
            Ok((id, path.name.clone(), inodes::referred(view, id)?))
        }
        FileTarget::Inode(id) => {
            let record = inodes::usable(view, now, *id)?.ok_or(Refusal::NotFound)?;
            Ok((*id, description::name_of(view, *id, &record)?, record))
        }
        FileTarget::Revision(_) => Err(Refusal::Malformed.into()),
    }
}

/// Returns the inode `id` itself if it is a directory, and otherwise its parent.
///
/// `id` and `record` are the result of resolving `target`. Fails with [`Refusal::NotFound`] for a
/// file without a name.
pub fn nearest_directory(
    view: &dyn StateReader,
    target: &FileTarget,
    id: InodeId,
    record: &InodeRecord,
) -> Result<InodeId, MetadataError> {
    if record.directory().is_some() {
        return Ok(id);
    }

    // A file can have several links, so prefer the one that the request names.
    if let FileTarget::Path(path) = target {
        let (link, _) = existing(view, path, None)?;
        return Ok(link.directory);
    }

    Ok(record.first_link().ok_or(Refusal::NotFound)?.directory)
}

/// Calls `visit` for a directory and for each one above it, until it returns a value.
pub fn find_above<T>(
    view: &dyn StateReader,
    mut directory: InodeId,
    visit: impl Fn(InodeId, DirectoryState) -> Option<T>,
) -> Result<Option<T>, StateError> {
    // Bound the walk, because damaged metadata could contain a cycle.
    for _ in 0..=DEPTH_MAX {
        let (record, state) = inodes::referred_directory(view, directory)?;
        match (visit(directory, state), record.first_link()) {
            (None, Some(link)) => directory = link.directory,
            (result, _) => return Ok(result),
        }
    }

    Err(INODES.damaged(directory).into())
}

/// Returns the existing directories between `start` and the last slash of `path`, outermost first.
pub fn directories_on(
    view: &dyn StateReader,
    start: InodeId,
    path: &[u8],
) -> Result<Vec<InodeId>, StateError> {
    let mut directories = Vec::new();
    let mut parent = start;

    for component in path.split_inclusive(|byte| *byte == b'/') {
        let Some(name) = component.strip_suffix(b"/") else { break };
        let Some(directory) = directory_in(view, parent, name)? else { break };
        directories.push(directory);
        parent = directory;
    }
    Ok(directories)
}

/// Returns the directories above a directory, nearest first. An unknown id has none.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn ancestors_of(
    view: &dyn StateReader,
    mut directory: InodeId,
) -> Result<Vec<InodeId>, StateError> {
    let mut ancestors = Vec::new();
    while let Some(record) = inodes::get(view, directory)?
        && let Some(link) = record.first_link()
    {
        if ancestors.len() > DEPTH_MAX {
            return Err(INODES.damaged(directory).into());
        }
        directory = link.directory;
        ancestors.push(directory);
    }
    Ok(ancestors)
}

/// Scans a directory's entries from `start`. Subdirectory names end with a slash.
pub fn entries_from(
    directory: InodeId,
    start: Bound<NameBytes>,
) -> RowScan<(InodeId, NameBytes), EntryTarget> {
    let start = start.map(|name| (directory, name));
    let end = match directory.0.checked_add(1) {
        Some(next_id) => Bound::Excluded((InodeId(next_id), NameBytes::default())),
        None => Bound::Unbounded,
    };

    ENTRIES.range((start, end)).scan()
}
