//! Names, inodes and file contents agree with each other.
//!
//! Each name points to an inode that lists the name. An inode without a name must be in the trash,
//! held open by a session, or kept as an older object version or upload part. Each file has all its
//! chunks.
//!
//! A directory exists only while it has entries or its `is_kept` flag is set
//! (`metadata/src/tree.rs`). Its record counts the entries, and stores an upper bound for the
//! length of the paths below it. The bound decides whether the directory can be moved. If it were
//! too low, a move could create a path that is too long.
//!
//! An unused blob keeps its chunks until they are freed. The check ignores them.

use super::content;
use super::tables::StateTables;
use dfs_core::limit::{DEPTH_MAX, NAME_BYTES_MAX};
use dfs_core::types::id::InodeId;
use dfs_core::types::name::NameBytes;
use dfs_metadata::inspect::{DirectoryState, EntryTarget, InodePlace, InodeRecord, TrashItem};
use std::collections::BTreeMap;

/// Checks the names, the inodes and their contents.
pub fn check(tables: &StateTables) -> Result<u64, String> {
    Ok(check_links(tables)?
        + check_directories(tables)?
        + check_trash(tables)?
        + content::check_versions(tables)?
        + content::check_blobs(tables)?)
}

/// Checks that directory entries, links and the inodes' link counts agree.
///
/// Each entry is either its inode's first link or a row in the links table. Returns the number of
/// entries.
fn check_links(tables: &StateTables) -> Result<u64, String> {
    // Match each directory entry with a link, and count first links and additional hard links
    // separately.
    let mut first_entries = 0;
    let mut other_entries = 0;
    for (entries, is_directory) in
        [(&tables.file_entries, false), (&tables.directory_entries, true)]
    {
        for (key @ (directory, name), inode) in entries {
            let record = tables.inodes.get(inode);
            let mismatch = || {
                format!(
                    "{name:?} in directory {directory} is inode {inode}, whose record is \
                     {record:?}"
                )
            };
            let has_right_type =
                |record: &&InodeRecord| record.directory().is_some() == is_directory;
            let first_link = record
                .filter(has_right_type)
                .and_then(InodeRecord::first_link)
                .ok_or_else(mismatch)?;

            if first_link.directory == *directory && first_link.component == *name {
                first_entries += 1;
            } else if !is_directory && tables.links.contains(&(*inode, *directory, name.clone())) {
                other_entries += 1;
            } else {
                return Err(mismatch());
            }

            if is_directory && tables.file_entries.contains_key(key) {
                return Err(format!(
                    "{name:?} in directory {directory} is both a file and a directory"
                ));
            }
        }
    }

    // Count the same two kinds of names again, this time from the inodes.
    let mut named_inodes = 0;
    let mut other_names = 0;
    for (inode, record) in &tables.inodes {
        let InodePlace::Linked { count, .. } = record.place else { continue };
        let other_links = || {
            tables
                .links
                .range((*inode, InodeId(0), NameBytes::default())..)
                .take_while(|link| link.0 == *inode)
        };
        let names = if count == 1 { 1 } else { 1 + other_links().count() };
        if names != count as usize {
            return Err(format!("inode {inode} has {names} names, and its record counts {count}"));
        }

        named_inodes += 1;
        other_names += names - 1;
    }

    // Each entry matched a different link, so equal counts mean that every link has an entry.
    let rows = tables.links.len();
    if first_entries != named_inodes || other_entries != rows || other_names != rows {
        return Err(format!(
            "{named_inodes} inodes have {first_entries} first names; they count {other_names} \
             other names, which have {rows} links and {other_entries} entries"
        ));
    }

    Ok((first_entries + other_entries) as u64)
}

/// Checks each directory's entry counts, and its bounds on the length and depth of paths.
///
/// A directory's bound must exceed its subdirectories' bounds, which also rules out cycles. Returns
/// the number of directories.
fn check_directories(tables: &StateTables) -> Result<u64, String> {
    // Derive each directory's state from its entries.
    let mut expected_states = BTreeMap::<InodeId, DirectoryState>::new();
    for (parent, name) in tables.file_entries.keys() {
        let state = expected_states.entry(*parent).or_default();
        state.entries += 1;
        state.longest = state.longest.max(path_length(name, 0));
        state.deepest = state.deepest.max(1);
    }
    for ((parent, name), inode) in &tables.directory_entries {
        let (longest_below, depth_below) = tables
            .inodes
            .get(inode)
            .and_then(InodeRecord::directory)
            .map_or((0, 0), |subdirectory| (subdirectory.longest, subdirectory.deepest));
        let state = expected_states.entry(*parent).or_default();
        state.entries += 1;
        state.subdirectories += 1;
        state.longest = state.longest.max(path_length(name, longest_below));
        state.deepest = state.deepest.max(depth_below.saturating_add(1));
    }

    // Compare the result with the stored records.
    let mut directories = 0;
    for (inode, record) in &tables.inodes {
        let Some(state) = record.directory() else { continue };
        let DirectoryState { entries, subdirectories, longest, deepest, .. } =
            expected_states.remove(inode).unwrap_or_default();
        if (entries, subdirectories) != (state.entries, state.subdirectories) {
            return Err(format!(
                "directory {inode} has {entries} entries, {subdirectories} of them directories: \
                 {state:?}"
            ));
        }

        if state.longest < longest || usize::from(state.longest) > NAME_BYTES_MAX {
            return Err(format!(
                "names below directory {inode} can have {longest} bytes, and its bound is {}",
                state.longest
            ));
        }

        if state.deepest < deepest || usize::from(state.deepest) > DEPTH_MAX {
            return Err(format!(
                "names below directory {inode} can be {deepest} deep, and its bound is {}",
                state.deepest
            ));
        }

        // A directory in the trash must be empty. Any other may be empty only if it is flagged to
        // be kept.
        let can_exist = if matches!(record.place, InodePlace::Trash(_)) {
            entries == 0
        } else {
            entries > 0 || state.is_kept
        };
        if !can_exist {
            return Err(format!("directory {inode} is {state:?} at {:?}", record.place));
        }
        directories += 1;
    }

    // Any state that is left over belongs to a parent without a directory record.
    match expected_states.keys().next() {
        Some(directory) => {
            Err(format!("there are names in directory {directory}, which does not exist"))
        }
        None => Ok(directories),
    }
}

/// Returns the length of `name/subpath`, or of `name` alone if the subpath is empty.
fn path_length(name: &[u8], subpath_length: u16) -> u16 {
    u16::try_from(name.len() + usize::from(subpath_length > 0) + usize::from(subpath_length))
        .unwrap_or(u16::MAX)
}

/// Checks that each deleted inode and each old version has a trash item.
///
/// Without one, it would never be removed. Returns the number of trash items.
fn check_trash(tables: &StateTables) -> Result<u64, String> {
    let item = |key| tables.trash.get(key).map(|record| record.item);

    for (inode, record) in &tables.inodes {
        let target = if record.directory().is_some() {
            EntryTarget::Directory(*inode)
        } else {
            EntryTarget::File(*inode)
        };
        let is_valid_place = match &record.place {
            InodePlace::Root => target == EntryTarget::Directory(InodeId::ROOT),
            // Only files can stay without a name: while open (`Held`), or as an object version or
            // part (`Kept`).
            InodePlace::Held(_) | InodePlace::Kept(_) => record.directory().is_none(),
            InodePlace::Linked { .. } => *inode != InodeId::ROOT,
            InodePlace::Trash(key) => {
                *inode != InodeId::ROOT && item(key) == Some(TrashItem::Entry(target))
            }
        };
        if !is_valid_place {
            return Err(format!("inode {inode} cannot be at {:?}", record.place));
        }
    }

    // An old version must predate its file's current version, and its trash item must point back at
    // it.
    for (id, old) in &tables.old_versions {
        let current = tables.inodes.get(&id.inode).and_then(InodeRecord::version);
        let is_older = id.created == old.version.created
            && current.is_none_or(|current| current.created > id.created);
        if !is_older || item(&old.trash) != Some(TrashItem::Version(*id)) {
            return Err(format!(
                "{id:?} is {old:?}, with the item {:?}; its file has {current:?}",
                item(&old.trash)
            ));
        }
    }

    // Each version in the trash must still exist. Removed names are exempt, because they may
    // outlive their inode.
    let items =
        tables.trash.values().filter(|record| matches!(record.item, TrashItem::Version(_))).count();
    if items != tables.old_versions.len() {
        return Err(format!(
            "{} old versions have {items} items in the trash",
            tables.old_versions.len()
        ));
    }

    Ok(tables.trash.len() as u64)
}
