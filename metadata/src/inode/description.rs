//! Describes inodes for clients, and finds their full paths.

use super::inodes;
use crate::record::{
    DirectoryState, ExtentTotals, InodeBody, InodePlace, InodeRecord, Link, OldVersion,
    VersionLayout, VersionRecord,
};
use crate::state::{INODES, TRASH};
use crate::table::{StateError, StateReader};
use dfs_core::limit::DEPTH_MAX;
use dfs_core::model::{
    DirectoryInfo, ExtendedAttributes, FileAttributes, FileInfo, ListEntry, PosixPermissions,
    TrashParent,
};
use dfs_core::placement::quorum::Redundancy;
use dfs_core::types::id::InodeId;
use dfs_core::types::name::{FileName, NameBytes};

/// Returns the full path of a directory entry, by walking up to the root.
pub fn whole_name(view: &dyn StateReader, link: &Link) -> Result<FileName, StateError> {
    Ok(name_and_parents(view, link)?.0)
}

/// Returns the full path of a directory entry, and the directories on it from the top down.
pub fn name_and_parents(
    view: &dyn StateReader,
    link: &Link,
) -> Result<(FileName, Vec<TrashParent>), StateError> {
    let mut components = vec![link.component.to_vec()];
    let mut parents = Vec::new();
    let mut directory = link.directory;

    while directory != InodeId::ROOT {
        let record = inodes::referred(view, directory)?;
        // Limit the depth, in case damaged directories form a cycle.
        let directory_link = match record.first_link() {
            Some(link) if components.len() < DEPTH_MAX => link,
            _ => return Err(INODES.damaged(directory).into()),
        };
        components.push(directory_link.component.to_vec());

        let permissions = PosixPermissions::of_directory(&record.attributes, &record.extended);
        parents.push(TrashParent { inode: directory, is_private: !permissions.admits_everybody() });
        directory = directory_link.directory;
    }

    components.reverse();
    parents.reverse();
    let name = FileName::new(components.join(&b'/')).map_err(|_| INODES.damaged(link.directory))?;
    Ok((name, parents))
}

/// Returns an inode's full path, or its last path if it is in the trash.
///
/// An inode without either is named by its number.
pub fn name_of(
    view: &dyn StateReader,
    id: InodeId,
    record: &InodeRecord,
) -> Result<FileName, StateError> {
    let name = match &record.place {
        // These have no path: the root, deleted files that are still open (`Held`), and older S3
        // versions or multipart parts (`Kept`).
        InodePlace::Root | InodePlace::Held(_) | InodePlace::Kept(_) => None,
        InodePlace::Linked { first, .. } => Some(whole_name(view, first)?),
        InodePlace::Trash(key) => TRASH.referred(view, *key)?.origin.map(|origin| origin.name),
    };
    Ok(name.unwrap_or_else(|| FileName::of_nameless(id)))
}

/// Returns an inode's full path as bytes. The root's path is empty.
///
/// An inode in the trash has its last path, and an inode without any path is named by its number.
pub fn path_bytes_of(
    view: &dyn StateReader,
    id: InodeId,
    record: &InodeRecord,
) -> Result<NameBytes, StateError> {
    if id == InodeId::ROOT {
        Ok(NameBytes::default())
    } else {
        Ok((&name_of(view, id, record)?).into())
    }
}

/// Returns the path at which an old version was replaced, or else the path of its file.
pub fn name_of_old(
    view: &dyn StateReader,
    inode: InodeId,
    old: &OldVersion,
) -> Result<FileName, StateError> {
    match (TRASH.referred(view, old.trash)?.origin, inodes::get(view, inode)?) {
        (Some(origin), _) => Ok(origin.name),
        (None, Some(record)) => name_of(view, inode, &record),
        (None, None) => Ok(FileName::of_nameless(inode)),
    }
}

/// Returns the metadata of a file or directory under the name `name`.
pub fn entry(
    view: &dyn StateReader,
    inode: InodeId,
    name: FileName,
    record: InodeRecord,
) -> ListEntry {
    if record.directory().is_some() {
        view.note_summary(inode);
    }
    of_record(inode, name, record)
}

/// Converts a record like [`entry`], where no reply shows it as a directory of the live tree.
pub fn of_record(inode: InodeId, name: FileName, record: InodeRecord) -> ListEntry {
    let links = record.links();
    let parent = record.first_link().map_or(InodeId::ROOT, |link| link.directory);
    let InodeRecord { attributes, created, changed, extended, body, unfinished, .. } = record;

    match body {
        InodeBody::File(version, redundancy) => ListEntry::File(FileInfo {
            created,
            changed,
            links,
            extended,
            is_unfinished: unfinished.is_some().into(),
            ..of_version(inode, name, &version, redundancy, attributes)
        }),
        InodeBody::Directory(DirectoryState { entries, subdirectories, is_kept, .. }) => {
            ListEntry::Directory(DirectoryInfo {
                inode,
                parent,
                name,
                entries,
                subdirectories,
                is_kept,
                attributes,
                created,
                changed,
                extended,
                snapshot: None,
                past_settings: Vec::new(),
            })
        }
    }
}

/// Returns a file's metadata. If the inode is a directory, reports the state as damaged.
pub fn file(inode: InodeId, name: FileName, record: InodeRecord) -> Result<FileInfo, StateError> {
    if let ListEntry::File(info) = of_record(inode, name, record) {
        Ok(info)
    } else {
        Err(INODES.damaged(inode).into())
    }
}

/// Returns a directory's metadata. If the inode is a file, reports the state as damaged.
pub fn directory(
    view: &dyn StateReader,
    inode: InodeId,
    name: FileName,
    record: InodeRecord,
) -> Result<DirectoryInfo, StateError> {
    if let ListEntry::Directory(info) = entry(view, inode, name, record) {
        Ok(info)
    } else {
        Err(INODES.damaged(inode).into())
    }
}

/// Returns the metadata of an old version of a file.
pub fn of_old_version(inode: InodeId, name: FileName, old: OldVersion) -> FileInfo {
    let extended = old.extended;
    FileInfo { extended, ..of_version(inode, name, &old.version, old.redundancy, old.attributes) }
}

/// Returns the metadata of a version, with no links and no extended attributes.
fn of_version(
    inode: InodeId,
    name: FileName,
    version: &VersionRecord,
    redundancy: Redundancy,
    attributes: FileAttributes,
) -> FileInfo {
    let ExtentTotals { count, data_bytes, stored_bytes, merges } = version.totals();
    let (blob, extents) = match version.layout {
        VersionLayout::Whole(blob) => (Some(blob), 0),
        VersionLayout::Extents(_) => (None, u32::try_from(count).unwrap_or(u32::MAX)),
    };

    FileInfo {
        inode,
        name,
        commit: version.commit,
        size: version.size,
        chunk_size: version.chunk_size,
        replication: redundancy.copies(),
        attributes,
        created: version.committed_at,
        changed: version.committed_at,
        links: 0,
        blob,
        extents,
        merges,
        data_bytes,
        stored_bytes,
        extended: ExtendedAttributes::default(),
        is_unfinished: false.into(),
    }
}
