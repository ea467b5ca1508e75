//! Follows paths through the tree of directories.

use crate::id::InodeId;
use crate::limit::DEPTH_MAX;
use crate::meta::inode::past;
use crate::meta::inode::{description, inodes};
use crate::meta::record::{DirectoryState, EntryTarget, InodeRecord, Link};
use crate::meta::state::{ENTRIES, INODES};
use crate::meta::table::{MetadataError, RowScan, StateError, StateReader};
use crate::model::{FilePath, FileTarget};
use crate::model::{SNAPSHOTS_DIRECTORY, SnapshotRefusal};
use crate::name::{FileName, NameBytes};
use crate::refusal::Refusal;
use crate::time::ClusterTime;
use std::ops::Bound;

/// What exists under a name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NameLookup {
    /// Nothing exists. This is the last directory on the path that does.
    Free(InodeId),
    /// Nothing exists, and the name cannot be used, because a directory in its path is in fact a file.
    BelowFile,
    /// A file or directory has the name.
    Found(Link, EntryTarget),
}

/// Returns the key of an entry.
pub fn entry_key(directory: InodeId, component: &[u8], is_directory: bool) -> (InodeId, NameBytes) {
    (directory, if is_directory { NameBytes::concat(&[component, b"/"]) } else { component.into() })
}

/// Returns the directory, or else the file, with this name in the directory `parent`, if there is one.
fn child(
    view: &dyn StateReader,
    parent: InodeId,
    component: &[u8],
    is_directory: bool,
) -> Result<Option<EntryTarget>, StateError> {
    match ENTRIES.get(view, entry_key(parent, component, is_directory))? {
        Some(target) if matches!(target, EntryTarget::Directory(_)) != is_directory => {
            Err(ENTRIES.damaged(entry_key(parent, component, is_directory)).into())
        }
        target => Ok(target),
    }
}

/// Returns the directory with this name in the directory `parent`, if there is one.
pub fn directory_in(view: &dyn StateReader, parent: InodeId, component: &[u8]) -> Result<Option<InodeId>, StateError> {
    Ok(child(view, parent, component, true)?.map(EntryTarget::inode))
}

/// Returns the directory with this path below `start`, if it exists. The path is empty, or ends with a slash.
pub fn directory_at(view: &dyn StateReader, start: InodeId, path: &[u8]) -> Result<Option<InodeId>, StateError> {
    let mut directory = start;
    for component in path.split_inclusive(|byte| *byte == b'/') {
        let component = component.strip_suffix(b"/").unwrap_or(component);
        let Some(inner) = directory_in(view, directory, component)? else { return Ok(None) };
        directory = inner;
    }
    Ok(Some(directory))
}

/// Returns the last directory above a name that exists.
pub fn last_directory(view: &dyn StateReader, path: &FilePath) -> Result<InodeId, StateError> {
    let (mut components, mut directory) = (path.name.components(), path.start);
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
    if start == InodeId::ROOT || inodes::get(view, start)?.is_some_and(is_in_tree) {
        Ok(())
    } else {
        Err(Refusal::DirectoryGone.into())
    }
}

/// Fails if a name in a directory is the one under which its snapshots are read.
pub fn check_writable(view: &dyn StateReader, directory: InodeId, component: &[u8]) -> Result<(), MetadataError> {
    let is_reserved = component == SNAPSHOTS_DIRECTORY.as_bytes() && past::is_root(&inodes::referred(view, directory)?);
    if is_reserved { Err(SnapshotRefusal::ReadOnly.into()) } else { Ok(()) }
}

/// Returns what exists under a name. Fails for a name in a snapshot.
pub fn look(view: &dyn StateReader, path: &FilePath) -> Result<NameLookup, MetadataError> {
    check_start(view, path.start)?;
    let (mut components, mut directory) = (path.name.components(), path.start);
    components.next_back();
    for component in components {
        match directory_in(view, directory, component)? {
            Some(inner) => directory = inner,
            None if child(view, directory, component, false)?.is_some() => return Ok(NameLookup::BelowFile),
            None => return check_writable(view, directory, component).map(|()| NameLookup::Free(directory)),
        }
    }
    let component = path.name.base();
    for is_directory in [false, true] {
        if let Some(target) = child(view, directory, component, is_directory)? {
            return Ok(NameLookup::Found(Link { directory, component: component.into() }, target));
        }
    }
    check_writable(view, directory, component).map(|()| NameLookup::Free(directory))
}

/// Returns what has a name. Fails with [`Refusal::NotFound`] if nothing has, or another inode than `expected`.
pub fn existing(
    view: &dyn StateReader,
    path: &FilePath,
    expected: Option<InodeId>,
) -> Result<(Link, EntryTarget), MetadataError> {
    match look(view, path)? {
        NameLookup::Found(link, target) if expected.is_none_or(|expected| expected == target.inode()) => {
            Ok((link, target))
        }
        _ => Err(Refusal::NotFound.into()),
    }
}

/// Returns the last existing directory on the path of a file, and the file that has the name, if any. Fails if the name belongs
/// to a directory, or if a directory in its path is in fact a file.
pub fn occupant(view: &dyn StateReader, path: &FilePath) -> Result<(InodeId, Option<InodeId>), MetadataError> {
    match look(view, path)? {
        NameLookup::Free(directory) => Ok((directory, None)),
        NameLookup::Found(link, EntryTarget::File(file)) => Ok((link.directory, Some(file))),
        NameLookup::BelowFile | NameLookup::Found(..) => Err(Refusal::NameConflict.into()),
    }
}

/// Returns the inode that a request names, with the name for the reply. `now` is the cluster time during a log entry. A revision
/// names no inode.
pub fn resolve(
    view: &dyn StateReader,
    now: Option<ClusterTime>,
    target: &FileTarget,
) -> Result<(InodeId, FileName, InodeRecord), MetadataError> {
    match target {
        FileTarget::Path(path) => {
            let id = existing(view, path, None)?.1.inode();
            Ok((id, path.name.clone(), inodes::referred(view, id)?))
        }
        FileTarget::Inode(id) => {
            let record = inodes::usable(view, now, *id)?.ok_or(Refusal::NotFound)?;
            Ok((*id, description::name_of(view, *id, &record)?, record))
        }
        FileTarget::Revision(_) => Err(Refusal::Malformed.into()),
    }
}

/// Returns the directory that `target` has been resolved to, or else the one that has this name of the file. Fails with
/// [`Refusal::NotFound`] for a file without a name.
pub fn nearest_directory(
    view: &dyn StateReader,
    target: &FileTarget,
    id: InodeId,
    record: &InodeRecord,
) -> Result<InodeId, MetadataError> {
    Ok(match target {
        _ if record.directory().is_some() => id,
        FileTarget::Path(path) => existing(view, path, None)?.0.directory,
        _ => record.first_link().ok_or(Refusal::NotFound)?.directory,
    })
}

/// Calls `visit` for a directory and for each one above it, until it returns a value.
pub fn find_above<T>(
    view: &dyn StateReader,
    mut directory: InodeId,
    visit: impl Fn(InodeId, DirectoryState) -> Option<T>,
) -> Result<Option<T>, StateError> {
    // There are more levels only if directories contain each other.
    for _ in 0..=DEPTH_MAX {
        let (record, state) = inodes::referred_directory(view, directory)?;
        match (visit(directory, state), record.first_link()) {
            (None, Some(link)) => directory = link.directory,
            (found, _) => return Ok(found),
        }
    }
    Err(INODES.damaged(directory).into())
}

/// Starts to read the entries of a directory at a name. The name of a directory ends with a slash.
pub fn entries_from(directory: InodeId, start: Bound<NameBytes>) -> RowScan<(InodeId, NameBytes), EntryTarget> {
    let next = directory.0.checked_add(1).map(|next| (InodeId(next), NameBytes::default()));
    ENTRIES.range((start.map(|name| (directory, name)), next.map_or(Bound::Unbounded, Bound::Excluded))).scan()
}
