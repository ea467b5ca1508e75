//! Checks that the snapshot tables agree with each other, with the directories and with the blobs.

use super::tables::StateTables;
use super::{compare, compare_keys, compare_rows, forbid};
use dfs_metadata::inspect::{BlobRecord, kept_blob};
use std::collections::{BTreeMap, BTreeSet};

/// Checks the snapshot tables. Returns the number of comparisons.
pub fn check(tables: &StateTables) -> Result<u64, String> {
    Ok(check_roots(tables)?
        + check_snapshots(tables)?
        + check_past_indexes(tables)?
        + check_bytes(tables)?)
}

/// Checks the directories that have snapshots (roots) against their flags and counters.
fn check_roots(tables: &StateTables) -> Result<u64, String> {
    let roots: BTreeSet<_> = tables.roots.keys().copied().collect();
    let mut rows = tables.deleted_snapshots.iter().chain(&tables.past_abandoned);
    forbid("a row belongs to no root", rows.find(|(root, _)| !roots.contains(root)))?;

    let flagged = tables.marked_directories(|marks| marks.has_snapshots);
    let mirrors = tables.roots.values().filter(|root| root.mirror.is_some()).count();
    Ok(compare_keys("directories with snapshots", &flagged, &roots)?
        + compare("snapshot roots", &tables.counters.snapshot_roots, &(roots.len() as u64))?
        + compare("mirrors", &tables.counters.mirrors, &(mirrors as u64))?)
}

/// Checks that the roots list exactly the existing snapshots, and that each row preserved for a
/// snapshot belongs to a known one.
fn check_snapshots(tables: &StateTables) -> Result<u64, String> {
    // These sets hold snapshots as (root, number).
    let snapshots: BTreeSet<_> =
        tables.snapshots.iter().map(|(number, root)| (*root, *number)).collect();
    let named = tables.snapshot_names.iter().map(|((root, _), number)| (*root, *number)).collect();
    let mut listed = BTreeSet::new();
    let mut checkpoints = BTreeSet::new();
    for (root, record) in &tables.roots {
        listed.extend(record.snapshots.iter().map(|number| (*root, *number)));
        checkpoints
            .extend(record.target().and_then(|target| Some((*root, target.checkpoint?.number))));
    }

    let deleted = &tables.deleted_snapshots;
    forbid("a checkpoint is no snapshot", checkpoints.difference(&snapshots).next())?;
    forbid("a deleted snapshot still exists", deleted.intersection(&snapshots).next())?;

    // A deleted snapshot's preserved rows remain until they are cleaned up.
    let orphan = tables.past_rows.keys().find(|(_, root, number)| {
        !snapshots.contains(&(*root, *number)) && !deleted.contains(&(*root, *number))
    });
    forbid("a preserved row belongs to no snapshot", orphan)?;

    Ok(compare_keys("snapshots of roots", &listed, &snapshots)?
        + compare_keys("snapshots by name", &named, &snapshots)?)
}

/// Checks the three indexes of the rows preserved for snapshots: by snapshot, by key and by blob.
fn check_past_indexes(tables: &StateTables) -> Result<u64, String> {
    let mut by_snapshot = BTreeSet::new();
    let mut by_key = BTreeMap::<_, Vec<_>>::new();
    let mut by_blob = BTreeSet::new();
    for ((key, root, number), row) in &tables.past_rows {
        by_snapshot.insert((*root, *number, key.clone()));
        by_key.entry((key, *root)).or_default().push(*number);
        by_blob.extend(kept_blob(key, row).map(|blob| (blob, *root, row.owner, *number)));
    }

    let stored_by_key = tables
        .past_numbers
        .iter()
        .map(|((key, root), numbers)| ((key, *root), numbers.0.clone()))
        .collect();
    Ok(compare_keys("preserved rows by snapshot", &tables.past_by, &by_snapshot)?
        + compare_rows("snapshots that preserve", &stored_by_key, &by_key)?
        + compare_keys("preserved rows by blob", &tables.past_uses, &by_blob)?)
}

/// Recomputes the size of the blobs that only snapshots reference, for each root and in total.
fn check_bytes(tables: &StateTables) -> Result<u64, String> {
    let references: BTreeSet<_> =
        tables.past_uses.iter().map(|(blob, root, ..)| (*blob, *root)).collect();

    // A blob counts for each root that references it, but only once in the total.
    let mut by_root = BTreeMap::<_, u64>::new();
    let mut lengths = BTreeMap::new();
    for (blob, root) in references {
        let Some(length) = tables.blobs.get(&blob).and_then(BlobRecord::length) else {
            return Err(format!("a snapshot of {root} has blob {blob}, which is not stored"));
        };
        if tables.users(blob).next().is_none() {
            *by_root.entry(root).or_default() += length;
            lengths.insert(blob, length);
        }
    }

    Ok(compare_rows("snapshot bytes of directory", &tables.past_bytes, &by_root)?
        + compare("snapshot bytes", &tables.counters.snapshot_bytes, &lengths.values().sum())?)
}
