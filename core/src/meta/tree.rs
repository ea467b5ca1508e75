//! The tree of directories. Directories are created when a file needs them, and deleted when they are empty, unless a
//! user has created them.

use super::error::{MetadataError, StateError};
use super::record::{CommittedFile, DirectoryRecord, EntryTarget, FileRecord};
use super::table::RowScan;
use super::tables::{DIRECTORIES, ENTRIES, FILES};
use super::transaction::Transaction;
use super::view::StateReader;
use crate::id::{DirectoryId, FileId};
use crate::limit::NAME_BYTES_MAX;
use crate::name::FileName;
use crate::refusal::Refusal;
use crate::wire::metadata::{ExtendedAttributes, FileAttributes};
use std::ops::Bound;

/// Returns the record of a file version that must have a name, and the details of the committed file.
pub fn read_named(view: &dyn StateReader, file: FileId) -> Result<(FileRecord, CommittedFile), StateError> {
    let record = FILES.referred(view, file)?;
    let committed = record.committed().ok_or_else(|| FILES.damaged(file))?.clone();
    Ok((record, committed))
}

/// Returns the file with this name in the directory `parent`, if there is one.
fn file_in(view: &dyn StateReader, parent: DirectoryId, component: &str) -> Result<Option<FileId>, StateError> {
    match ENTRIES.get(view, file_key(parent, component))? {
        Some(EntryTarget::Directory(_)) => Err(ENTRIES.damaged(file_key(parent, component)).into()),
        Some(EntryTarget::File(file)) => Ok(Some(file)),
        None => Ok(None),
    }
}

/// Returns the directory with this name in the directory `parent`, if there is one.
pub fn directory_in(
    view: &dyn StateReader,
    parent: DirectoryId,
    component: &str,
) -> Result<Option<DirectoryId>, StateError> {
    match ENTRIES.get(view, directory_key(parent, component))? {
        Some(EntryTarget::File(_)) => Err(ENTRIES.damaged(directory_key(parent, component)).into()),
        Some(EntryTarget::Directory(directory)) => Ok(Some(directory)),
        None => Ok(None),
    }
}

/// Returns the directory with this path, if it exists. The path is empty for the root, or ends with a slash.
pub fn directory_at(view: &dyn StateReader, path: &str) -> Result<Option<DirectoryId>, StateError> {
    let mut directory = DirectoryId::ROOT;
    for component in path.split_terminator('/') {
        match directory_in(view, directory, component)? {
            Some(inner) => directory = inner,
            None => return Ok(None),
        }
    }
    Ok(Some(directory))
}

/// What exists under a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameLookup {
    /// Nothing exists, and the name can be used.
    Free,
    /// Nothing exists, and the name cannot be used, because a directory in its path is in fact a file.
    BelowFile,
    /// A file, with the directory that contains it.
    File { parent: DirectoryId, file: FileId },
    /// A directory, with the directory that contains it.
    Directory { parent: DirectoryId, directory: DirectoryId },
}

/// Returns what exists under a name.
pub fn look(view: &dyn StateReader, name: &FileName) -> Result<NameLookup, StateError> {
    let mut components = name.components();
    let Some(base) = components.next_back() else { return Ok(NameLookup::Free) };
    let mut parent = DirectoryId::ROOT;
    for component in components {
        match directory_in(view, parent, component)? {
            Some(directory) => parent = directory,
            None if file_in(view, parent, component)?.is_some() => return Ok(NameLookup::BelowFile),
            None => return Ok(NameLookup::Free),
        }
    }
    if let Some(file) = file_in(view, parent, base)? {
        return Ok(NameLookup::File { parent, file });
    }
    let directory = directory_in(view, parent, base)?;
    Ok(directory.map_or(NameLookup::Free, |directory| NameLookup::Directory { parent, directory }))
}

/// Returns the file with this name, if there is one.
pub fn find(view: &dyn StateReader, name: &FileName) -> Result<Option<FileId>, StateError> {
    match look(view, name)? {
        NameLookup::File { file, .. } => Ok(Some(file)),
        NameLookup::Free | NameLookup::BelowFile | NameLookup::Directory { .. } => Ok(None),
    }
}

/// Returns the file with this name, or `None` if the name is free. Fails if the name belongs to a directory, or if a
/// directory in its path is in fact a file.
pub fn occupant(view: &dyn StateReader, name: &FileName) -> Result<Option<FileId>, MetadataError> {
    match look(view, name)? {
        NameLookup::Free => Ok(None),
        NameLookup::File { file, .. } => Ok(Some(file)),
        NameLookup::BelowFile | NameLookup::Directory { .. } => Err(Refusal::NameConflict.into()),
    }
}

/// Gives a name to a file, and returns the directory that contains the file. If the name belongs to an older version,
/// the file replaces it.
pub fn link(tx: &mut Transaction<'_>, name: &FileName, file: FileId) -> Result<DirectoryId, MetadataError> {
    let parent = enter(tx, name, name.as_str().len())?;
    if file_in(&tx.state, parent, name.base())?.is_none() {
        add_entry(tx, parent)?;
    }
    tx.put(ENTRIES, file_key(parent, name.base()), &EntryTarget::File(file));
    Ok(parent)
}

/// Gives the name `name` to a directory with this record. The caller has checked that the name is free, and that no
/// name below the directory becomes too long.
pub fn link_directory(
    tx: &mut Transaction<'_>,
    name: &FileName,
    directory: DirectoryId,
    record: DirectoryRecord,
) -> Result<(), MetadataError> {
    let parent = enter(tx, name, name.as_str().len() + 1 + usize::from(record.longest))?;
    add_entry(tx, parent)?;
    tx.put(ENTRIES, directory_key(parent, name.base()), &EntryTarget::Directory(directory));
    let record = DirectoryRecord { parent, component: name.base().to_owned(), ..record };
    tx.put(DIRECTORIES, directory, &record);
    Ok(())
}

/// Returns the directory that contains `name`. Creates missing directories, so the caller must add an entry to it.
/// `bytes` is the length of the longest whole name that is added.
fn enter(tx: &mut Transaction<'_>, name: &FileName, bytes: usize) -> Result<DirectoryId, MetadataError> {
    let mut components = name.components();
    components.next_back();
    let mut parent = DirectoryId::ROOT;
    let mut below = bytes;
    for component in components {
        below = below.saturating_sub(component.len() + 1);
        let longest = u16::try_from(below).unwrap_or(u16::MAX);
        parent = match directory_in(&tx.state, parent, component)? {
            Some(directory) => {
                let record = DIRECTORIES.referred(&tx.state, directory)?;
                if record.longest < longest {
                    tx.put(DIRECTORIES, directory, &DirectoryRecord { longest, ..record });
                }
                directory
            }
            None => add_directory(tx, parent, component, longest, None)?,
        };
    }
    Ok(parent)
}

/// Creates an empty directory, which stays when it is empty. The caller has checked that its name is free.
pub fn create_directory(
    tx: &mut Transaction<'_>,
    name: &FileName,
    attributes: FileAttributes,
) -> Result<(), MetadataError> {
    let parent = enter(tx, name, name.as_str().len())?;
    add_directory(tx, parent, name.base(), 0, Some(attributes)).map(drop)
}

fn add_directory(
    tx: &mut Transaction<'_>,
    parent: DirectoryId,
    component: &str,
    longest: u16,
    kept: Option<FileAttributes>,
) -> Result<DirectoryId, MetadataError> {
    let directory = tx.draw_directory();
    add_entry(tx, parent)?;
    tx.put(ENTRIES, directory_key(parent, component), &EntryTarget::Directory(directory));
    let record = DirectoryRecord {
        parent,
        component: component.to_owned(),
        longest,
        entries: 0,
        kept,
        replication: None,
        extended: ExtendedAttributes::default(),
    };
    tx.put(DIRECTORIES, directory, &record);
    Ok(directory)
}

/// Counts a new entry of a directory. The root has no record and no count, because it is never deleted.
fn add_entry(tx: &mut Transaction<'_>, directory: DirectoryId) -> Result<(), MetadataError> {
    if directory != DirectoryId::ROOT {
        let record = DIRECTORIES.referred(&tx.state, directory)?;
        tx.put(DIRECTORIES, directory, &DirectoryRecord { entries: record.entries + 1, ..record });
    }
    Ok(())
}

/// Removes the name of a file, and deletes the directories that are then empty.
pub fn unlink(tx: &mut Transaction<'_>, directory: DirectoryId, component: &str) -> Result<(), MetadataError> {
    tx.delete(ENTRIES, file_key(directory, component));
    remove_entry(tx, directory)
}

/// Removes the name of a directory, and deletes the parent directories that are then empty. The record of the directory
/// itself stays.
pub fn unlink_directory(tx: &mut Transaction<'_>, parent: DirectoryId, component: &str) -> Result<(), MetadataError> {
    tx.delete(ENTRIES, directory_key(parent, component));
    remove_entry(tx, parent)
}

/// Counts a removed entry of a directory. Deletes the directory if it is then empty and no user has created it, then its
/// parent in the same way, and so on.
fn remove_entry(tx: &mut Transaction<'_>, mut directory: DirectoryId) -> Result<(), MetadataError> {
    while directory != DirectoryId::ROOT {
        let record = DIRECTORIES.referred(&tx.state, directory)?;
        let entries = record.entries.checked_sub(1).ok_or_else(|| DIRECTORIES.damaged(directory))?;
        if entries > 0 || record.kept.is_some() {
            tx.put(DIRECTORIES, directory, &DirectoryRecord { entries, ..record });
            break;
        }
        tx.delete(DIRECTORIES, directory);
        tx.delete(ENTRIES, directory_key(record.parent, &record.component));
        directory = record.parent;
    }
    Ok(())
}

/// Returns the whole name of the file or directory `component` in `directory`.
pub fn name(view: &dyn StateReader, mut directory: DirectoryId, component: &str) -> Result<FileName, StateError> {
    let mut text = component.to_owned();
    while directory != DirectoryId::ROOT {
        let record = DIRECTORIES.referred(view, directory)?;
        text = format!("{}/{text}", record.component);
        if text.len() > NAME_BYTES_MAX {
            return Err(DIRECTORIES.damaged(directory).into());
        }
        directory = record.parent;
    }
    FileName::new(text).map_err(|_| DIRECTORIES.damaged(directory).into())
}

/// Starts to read the entries of a directory at a name. The name of a directory ends with a slash.
pub fn entries_from(directory: DirectoryId, start: Bound<String>) -> RowScan<(DirectoryId, String), EntryTarget> {
    let next = directory.0.checked_add(1).map(|next| (DirectoryId(next), String::new()));
    ENTRIES.range((start.map(|name| (directory, name)), next.map_or(Bound::Unbounded, Bound::Excluded))).scan()
}

fn file_key(parent: DirectoryId, component: &str) -> (DirectoryId, String) {
    (parent, component.to_owned())
}

fn directory_key(parent: DirectoryId, component: &str) -> (DirectoryId, String) {
    (parent, format!("{component}/"))
}
