//! Verifies the usage totals of directories for `fsck`.
//!
//! A directory's totals must equal the usage of its files plus the totals of its subdirectories.
//! That rule involves only one directory's entries, so the check works while other directories
//! change.

use crate::inode::{inodes, usage};
use crate::record::{EntryTarget, TreeUsage};
use crate::state::{ENTRIES, USAGE};
use crate::table::{StateError, StateReader};
use dfs_core::limit::RECOUNTED_ENTRIES_MAX;
use dfs_core::types::id::InodeId;
use dfs_core::types::name::NameBytes;
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{CheckUsage, CheckedUsage, UsageCursor};

/// Counts the next batch of entries, and returns the directories whose totals are wrong.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn check_usage(
    view: &dyn StateReader,
    request: &CheckUsage,
) -> Result<CheckedUsage, StateError> {
    let mut wrong = Vec::new();
    // The cursor holds the directory being counted, with its stored totals (`recorded`) and the sum
    // of its entries so far (`counted`).
    let mut current = request.from.clone();
    let after = current.as_ref().map(|cursor| (cursor.directory, cursor.after.clone()));

    if let Some(cursor) = &mut current {
        // Skip the comparison for a directory that changed since the previous batch.
        if recorded_totals(view, cursor.directory)? != cursor.recorded {
            cursor.recorded = None;
        }
    } else if has_totals_without_entries(view, InodeId::ROOT)? {
        wrong.push(InodeId::ROOT);
    }

    let rows = ENTRIES.range(..).after_key(after).rows(view, RECOUNTED_ENTRIES_MAX)?;
    let is_last_batch = rows.len() < RECOUNTED_ENTRIES_MAX;

    for ((directory, name), target) in rows {
        // Entries are sorted by directory, so a new directory completes the previous one.
        if let Some(previous) = current.take_if(|cursor| cursor.directory != directory)
            && has_wrong_totals(&previous)
        {
            wrong.push(previous.directory);
        }

        let (counted, recorded) = match current {
            Some(cursor) => (cursor.counted, cursor.recorded),
            None => ([0; 6], recorded_totals(view, directory)?),
        };
        let entry = packed_totals(entry_usage(view, directory, &name, target)?);
        let counted = std::array::from_fn(|index| counted[index].wrapping_add(entry[index]));
        current = Some(UsageCursor { directory, after: name, counted, recorded });

        // An empty directory has no rows in this scan, so check it from its parent.
        if let EntryTarget::Directory(inner) = target
            && has_totals_without_entries(view, inner)?
        {
            wrong.push(inner);
        }
    }

    if is_last_batch
        && let Some(cursor) = current.take()
        && has_wrong_totals(&cursor)
    {
        wrong.push(cursor.directory);
    }

    Ok(CheckedUsage { wrong, next: current })
}

/// Returns true if a fully counted directory disagrees with its recorded totals.
fn has_wrong_totals(cursor: &UsageCursor) -> bool {
    cursor.recorded.is_some_and(|(totals, _)| totals != cursor.counted)
}

/// Returns true if an empty directory still has a usage row, which is an error.
fn has_totals_without_entries(
    view: &dyn StateReader,
    directory: InodeId,
) -> Result<bool, StateError> {
    let (_, state) = inodes::referred_directory(view, directory)?;
    Ok(state.entries == 0 && USAGE.contains(view, directory)?)
}

/// Returns a directory's stored totals and its ctime, or `None` if it no longer exists.
fn recorded_totals(
    view: &dyn StateReader,
    directory: InodeId,
) -> Result<Option<([u64; 6], FileTime)>, StateError> {
    let totals = packed_totals(usage::of_tree(view, directory)?);
    Ok(inodes::get(view, directory)?.map(|record| (totals, record.changed)))
}

/// Returns the usage that one entry adds to its directory.
///
/// The bytes of a file with hard links count only at its first link.
fn entry_usage(
    view: &dyn StateReader,
    directory: InodeId,
    name: &NameBytes,
    target: EntryTarget,
) -> Result<TreeUsage, StateError> {
    let record = inodes::referred(view, target.inode())?;
    let is_first = record
        .first_link()
        .is_some_and(|first| first.directory == directory && first.component == *name);

    Ok(match target {
        EntryTarget::Directory(inner) => usage::of_inode(&record) + usage::of_tree(view, inner)?,
        EntryTarget::File(_) if is_first => usage::of_inode(&record),
        EntryTarget::File(_) => TreeUsage::FURTHER_LINK,
    })
}

/// Packs usage totals into the six numbers of a [`UsageCursor`], modulo 2⁶⁴.
///
/// There are seven totals, so stored and unused bytes share the last number.
fn packed_totals(usage: TreeUsage) -> [u64; 6] {
    let TreeUsage { files, directories, marked, linked, bytes, stored_bytes, unused_bytes } = usage;
    [files, directories, marked, linked, bytes, stored_bytes.wrapping_add(unused_bytes << 32)]
        .map(|sum| sum as u64)
}
