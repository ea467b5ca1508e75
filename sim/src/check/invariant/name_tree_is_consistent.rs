//! Each name leads to an inode that lists it. Each inode has a name or its item of the trash, or is held or kept. Each file has all
//! of its chunks.
//!
//! A directory exists only while it has entries, which its record counts, or if it is kept (`core/src/meta/tree.rs`). Each
//! directory also stores an upper bound for the length of the names below it, which decides whether the directory can be moved.
//! If the bound were too low, a move could create a name that is too long.
//!
//! The chunks of a blob that nothing uses remain until they are freed, and are not checked.

mod content;

use super::{Evidence, Invariant};
use crate::cluster::inspect::StateTables;
use dfs_core::id::InodeId;
use dfs_core::limit::NAME_BYTES_MAX;
use dfs_core::meta::inspect::{DirectoryState, EntryTarget, InodePlace, InodeRecord, TrashItem};
use dfs_core::name::NameBytes;
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct NameTreeIsConsistent;

/// Checks that the entries of directories are exactly the first links of inodes and the rows of the table of links, and that each
/// inode counts them. Returns the number of entries.
fn check_links(tables: &StateTables) -> Result<u64, String> {
    let (mut first_entries, mut other_entries) = (0, 0);
    for (entries, is_directory) in [(&tables.file_entries, false), (&tables.directory_entries, true)] {
        for (place @ (directory, name), inode) in entries {
            let record = tables.inodes.get(inode);
            let wrong = || format!("{name:?} in directory {directory} is inode {inode}, whose record is {record:?}");
            let fits = |record: &&InodeRecord| record.directory().is_some() == is_directory;
            let first = record.filter(fits).and_then(InodeRecord::first_link).ok_or_else(wrong)?;
            if first.directory == *directory && first.component == *name {
                first_entries += 1;
            } else if !is_directory && tables.links.contains(&(*inode, *directory, name.clone())) {
                other_entries += 1;
            } else {
                return Err(wrong());
            }
            if is_directory && tables.file_entries.contains_key(place) {
                return Err(format!("{name:?} in directory {directory} is both a file and a directory"));
            }
        }
    }
    let (mut named, mut counted) = (0, 0);
    for (inode, record) in &tables.inodes {
        let InodePlace::Linked { count, .. } = record.place else { continue };
        let others =
            || tables.links.range((*inode, InodeId(0), NameBytes::default())..).take_while(|link| link.0 == *inode);
        let found = if count == 1 { 1 } else { 1 + others().count() };
        if found != count as usize {
            return Err(format!("inode {inode} has {found} names, and its record counts {count}"));
        }
        (named, counted) = (named + 1, counted + found - 1);
    }
    // No two entries are the same link. So if the numbers are equal, every link has its entry.
    let rows = tables.links.len();
    if first_entries != named || other_entries != rows || counted != rows {
        return Err(format!(
            "{named} inodes have {first_entries} first names; they count {counted} others, which have {rows} links and \
             {other_entries} entries"
        ));
    }
    Ok((first_entries + other_entries) as u64)
}

/// Checks the counts of each directory, and its bound for the length of names. Each bound must exceed those below it, so directories
/// cannot contain each other. Returns the number of directories.
fn check_directories(tables: &StateTables) -> Result<u64, String> {
    let mut derived = BTreeMap::<InodeId, DirectoryState>::new();
    for (parent, name) in tables.file_entries.keys() {
        let state = derived.entry(*parent).or_default();
        state.entries += 1;
        state.longest = state.longest.max(path_length(name, 0));
    }
    for ((parent, name), inode) in &tables.directory_entries {
        let below = tables.inodes.get(inode).and_then(InodeRecord::directory).map_or(0, |inner| inner.longest);
        let state = derived.entry(*parent).or_default();
        state.entries += 1;
        state.subdirectories += 1;
        state.longest = state.longest.max(path_length(name, below));
    }
    let mut directories = 0;
    for (inode, record) in &tables.inodes {
        let Some(stored) = record.directory() else { continue };
        let DirectoryState { entries, subdirectories, longest, .. } = derived.remove(inode).unwrap_or_default();
        if (entries, subdirectories) != (stored.entries, stored.subdirectories) {
            return Err(format!(
                "directory {inode} has {entries} entries, {subdirectories} of them directories: {stored:?}"
            ));
        }
        if stored.longest < longest || usize::from(stored.longest) > NAME_BYTES_MAX {
            return Err(format!(
                "names below directory {inode} can have {longest} bytes, and its bound is {}",
                stored.longest
            ));
        }
        let can_exist =
            if matches!(record.place, InodePlace::Trash(_)) { entries == 0 } else { entries > 0 || stored.is_kept };
        if !can_exist {
            return Err(format!("directory {inode} is {stored:?} at {:?}", record.place));
        }
        directories += 1;
    }
    match derived.keys().next() {
        Some(missing) => Err(format!("there are names in directory {missing}, which does not exist")),
        None => Ok(directories),
    }
}

/// Returns the length of a name with a path of `below` bytes below it.
fn path_length(name: &[u8], below: u16) -> u16 {
    u16::try_from(name.len() + usize::from(below > 0) + usize::from(below)).unwrap_or(u16::MAX)
}

/// Checks that each inode without a name and each old version has its item of the trash, with which it will be removed. Returns the
/// number of items.
fn check_trash(tables: &StateTables) -> Result<u64, String> {
    let item = |key| tables.trash.get(key).map(|record| record.item);
    for (inode, record) in &tables.inodes {
        let target = if record.directory().is_some() { EntryTarget::Directory } else { EntryTarget::File }(*inode);
        let has_place = match &record.place {
            InodePlace::Root => target == EntryTarget::Directory(InodeId::ROOT),
            InodePlace::Held(_) | InodePlace::Kept(_) => record.directory().is_none(),
            InodePlace::Linked { .. } => *inode != InodeId::ROOT,
            InodePlace::Trash(key) => *inode != InodeId::ROOT && item(key) == Some(TrashItem::Entry(target)),
        };
        if !has_place {
            return Err(format!("inode {inode} cannot be at {:?}", record.place));
        }
    }
    for (id, old) in &tables.old_versions {
        let current = tables.inodes.get(&id.inode).and_then(InodeRecord::version);
        let is_older = id.created == old.version.created && current.is_none_or(|current| current.created > id.created);
        if !is_older || item(&old.trash) != Some(TrashItem::Version(*id)) {
            return Err(format!("{id:?} is {old:?}, with the item {:?}; its file has {current:?}", item(&old.trash)));
        }
    }
    // The item of a name may outlive its inode. That of a version may not.
    let items = tables.trash.values().filter(|record| matches!(record.item, TrashItem::Version(_))).count();
    if items != tables.old_versions.len() {
        return Err(format!("{} old versions have {items} items in the trash", tables.old_versions.len()));
    }
    Ok(tables.trash.len() as u64)
}

impl Invariant for NameTreeIsConsistent {
    const NAME: &'static str = "name-tree-is-consistent";
    const STATEMENT: &'static str = "Each name leads to an inode that lists it, and each inode has a name, is in the trash, or is held or kept. Each version is complete, and is a recorded user of exactly its blobs.";

    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        let Some(state) = &evidence.view.newest_state else { return Ok(0) };
        let checks = [check_links, check_directories, check_trash, content::check_versions, content::check_blobs];
        checks.iter().map(|check| check(&state.tables)).sum()
    }
}

#[cfg(test)]
mod tests;
