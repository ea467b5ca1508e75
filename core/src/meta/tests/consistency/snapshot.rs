//! Checks that the snapshot tables agree with each other, with the directories and with the blobs.

use super::super::super::inspect::{BlobState, StateRecord};
use crate::meta::inode::past;
use std::collections::{BTreeMap, BTreeSet};

/// Panics unless the snapshot tables are consistent.
pub fn check(records: &[StateRecord]) {
    check_roots(records);
    check_past_indexes(records);
    check_snapshot_bytes(records);
}

/// Checks that the snapshotted directories (roots) list exactly the existing snapshots, and that
/// each row preserved for a snapshot belongs to a known one.
fn check_roots(records: &[StateRecord]) {
    let mut roots = BTreeSet::new();
    let mut marked_directories = BTreeSet::new();
    let mut root_counter = 0;
    let mut mirrors = 0;
    let mut mirror_counter = 0;

    // These sets hold snapshots as (root, number).
    let mut snapshots = BTreeSet::new();
    let mut listed_snapshots = BTreeSet::new();
    let mut named_snapshots = BTreeSet::new();
    let mut deleted_snapshots = BTreeSet::new();
    let mut snapshots_with_rows = BTreeSet::new();
    let mut checkpoints = BTreeSet::new();

    for record in records {
        match record {
            StateRecord::Counters((), counters) => {
                root_counter = *counters.snapshot_roots;
                mirror_counter = *counters.mirrors;
            }
            StateRecord::Root(root, record) => {
                roots.insert(*root);
                mirrors += u64::from(record.mirror.is_some());
                checkpoints.extend(
                    record.target().and_then(|target| Some((*root, target.checkpoint?.number))),
                );
                listed_snapshots.extend(record.snapshots.iter().map(|number| (*root, *number)));
            }
            StateRecord::Inode(id, record) if past::is_root(record) => {
                marked_directories.extend([*id])
            }
            StateRecord::Snapshot(number, info) => snapshots.extend([(info.root, *number)]),
            StateRecord::SnapshotName((root, _), number) => {
                named_snapshots.extend([(*root, *number)])
            }
            StateRecord::DeletedSnapshot(key, ()) => deleted_snapshots.extend([*key]),
            StateRecord::Past((_, root, number), _) => {
                snapshots_with_rows.extend([(*root, *number)])
            }
            // Rows arrive in table order, so all roots are known by now.
            StateRecord::PastGivenUp((root, _), ()) => assert!(roots.contains(root)),
            _ => {}
        }
    }

    assert_eq!(roots, marked_directories);
    assert_eq!(roots.len() as u64, root_counter);
    assert_eq!(mirrors, mirror_counter);

    assert_eq!(listed_snapshots, snapshots);
    assert_eq!(listed_snapshots, named_snapshots);
    assert!(checkpoints.is_subset(&listed_snapshots));
    assert!(listed_snapshots.is_disjoint(&deleted_snapshots));
    assert!(deleted_snapshots.iter().all(|(root, _)| roots.contains(root)));
    // A deleted snapshot's preserved rows remain until they are cleaned up.
    for snapshot in &snapshots_with_rows {
        assert!(listed_snapshots.contains(snapshot) || deleted_snapshots.contains(snapshot));
    }
}

/// Checks the three indexes of the rows preserved for snapshots: by snapshot, by key and by blob.
fn check_past_indexes(records: &[StateRecord]) {
    let mut rows = BTreeSet::new();
    let mut by_snapshot = BTreeSet::new();
    let mut by_key = BTreeSet::new();
    let mut by_blob = BTreeSet::new();
    let mut expected_by_blob = BTreeSet::new();

    for record in records {
        match record.clone() {
            // A preserved row. The other three arms collect the stored index entries.
            StateRecord::Past((key, root, number), row) => {
                expected_by_blob.extend(
                    past::kept_blob(&key, &row).map(|blob| (blob, root, row.owner, number)),
                );
                rows.insert((root, number, key));
            }
            StateRecord::PastBy(key, ()) => by_snapshot.extend([key]),
            StateRecord::PastNumbers((key, root), numbers) => {
                assert!(!numbers.0.is_empty() && numbers.0.is_sorted_by(|one, next| one < next));
                by_key.extend(numbers.0.into_iter().map(|number| (root, number, key.clone())));
            }
            StateRecord::PastUse(key, ()) => by_blob.extend([key]),
            _ => {}
        }
    }

    assert_eq!(rows, by_snapshot);
    assert_eq!(rows, by_key);
    assert_eq!(expected_by_blob, by_blob);
}

/// Recomputes the size of the blobs that only snapshots reference, for each root and in total.
fn check_snapshot_bytes(records: &[StateRecord]) {
    let mut total_bytes = 0;
    let mut bytes_by_root = BTreeMap::new();
    let mut blob_lengths = BTreeMap::new();
    let mut snapshot_references = BTreeSet::new();
    let mut blobs_of_files = BTreeSet::new();

    for record in records {
        match record {
            StateRecord::Counters((), counters) => total_bytes = *counters.snapshot_bytes,
            StateRecord::PastBytes(root, sum) => bytes_by_root.extend([(*root, *sum)]),
            StateRecord::PastUse((blob, root, ..), ()) => {
                snapshot_references.extend([(*blob, *root)])
            }
            StateRecord::Use((blob, ..), ()) => blobs_of_files.extend([*blob]),
            StateRecord::Blob(number, blob) => {
                if let Some(length) = blob.length() {
                    blob_lengths.insert(*number, length);
                }
                if matches!(blob.state, BlobState::Stored { first_user: Some(_), .. }) {
                    blobs_of_files.insert(*number);
                }
            }
            _ => {}
        }
    }

    // A blob counts for each root that references it, but only once in the total.
    let mut expected_by_root = BTreeMap::<_, u64>::new();
    let mut snapshot_only_blobs = BTreeMap::new();
    for (blob, root) in snapshot_references {
        let length = *blob_lengths.get(&blob).expect("a kept blob is stored");
        if !blobs_of_files.contains(&blob) {
            *expected_by_root.entry(root).or_default() += length;
            snapshot_only_blobs.insert(blob, length);
        }
    }

    assert_eq!(expected_by_root, bytes_by_root);
    assert_eq!(snapshot_only_blobs.values().sum::<u64>(), total_bytes);
}
