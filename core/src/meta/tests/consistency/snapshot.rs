//! Checks that the tables of snapshots agree with each other, with the marks, and with the blobs.

use super::super::super::inspect::{BlobState, StateRecord};
use crate::meta::inode::past;
use std::collections::{BTreeMap, BTreeSet};

pub fn check(records: &[StateRecord]) {
    let [mut roots, mut marked] = [(); 2].map(|()| BTreeSet::new());
    let [mut listed, mut snapshots, mut named, mut deleted] = [(); 4].map(|()| BTreeSet::new());
    let [mut rows, mut index, mut numbered] = [(); 3].map(|()| BTreeSet::new());
    let [mut needed, mut uses] = [(); 2].map(|()| BTreeSet::new());
    let (mut lengths, mut used, mut bytes, mut counted) = (BTreeMap::new(), BTreeSet::new(), BTreeMap::new(), (0, 0));
    let (mut mirrors, mut checkpoints) = (0, BTreeSet::new());
    for record in records {
        match record.clone() {
            StateRecord::Counters((), counters) => {
                counted = (*counters.snapshot_roots, *counters.snapshot_bytes);
                mirrors -= counters.mirrors.cast_signed();
            }
            StateRecord::Root(root, record) => {
                roots.insert(root);
                mirrors += i64::from(record.mirror.is_some());
                checkpoints.extend(record.target().and_then(|target| Some((root, target.checkpoint?.number))));
                listed.extend(record.snapshots.into_iter().map(|number| (root, number)));
            }
            StateRecord::Inode(id, record) if past::is_root(&record) => marked.extend([id]),
            StateRecord::Snapshot(number, info) => snapshots.extend([(info.root, number)]),
            StateRecord::SnapshotName((root, _), number) => named.extend([(root, number)]),
            StateRecord::DeletedSnapshot(key, ()) => deleted.extend([key]),
            StateRecord::Past((key, root, number), row) => {
                needed.extend(past::kept_blob(&key, &row).map(|blob| (blob, root, row.owner, number)));
                rows.insert((root, number, key));
            }
            StateRecord::PastBy(key, ()) => index.extend([key]),
            StateRecord::PastNumbers((key, root), numbers) => {
                assert!(!numbers.0.is_empty() && numbers.0.is_sorted_by(|one, next| one < next));
                numbered.extend(numbers.0.into_iter().map(|number| (root, number, key.clone())));
            }
            StateRecord::PastUse(key, ()) => uses.extend([key]),
            StateRecord::PastBytes(root, sum) => bytes.extend([(root, sum)]),
            StateRecord::PastGivenUp((root, _), ()) => assert!(roots.contains(&root)),
            StateRecord::Use((blob, ..), ()) => used.extend([blob]),
            StateRecord::Blob(number, blob) => {
                lengths.extend(blob.length().map(|length| (number, length)));
                used.extend(matches!(blob.state, BlobState::Stored { first_user: Some(_), .. }).then_some(number));
            }
            _ => {}
        }
    }
    assert_eq!((&roots, roots.len() as u64), (&marked, counted.0));
    assert_eq!((&listed, &listed, &rows, &rows, &needed), (&snapshots, &named, &index, &numbered, &uses));
    assert!(mirrors == 0 && checkpoints.is_subset(&listed));
    assert!(listed.is_disjoint(&deleted) && deleted.iter().all(|(root, _)| roots.contains(root)));
    assert!(
        rows.iter().all(|(root, number, _)| listed.contains(&(*root, *number)) || deleted.contains(&(*root, *number)))
    );
    let mut kept = BTreeMap::new();
    for (blob, root) in BTreeSet::from_iter(uses.iter().map(|(blob, root, ..)| (*blob, *root))) {
        let length = *lengths.get(&blob).expect("a kept blob is stored");
        if !used.contains(&blob) {
            *kept.entry(root).or_default() += length;
        }
    }
    let only = BTreeSet::from_iter(uses.iter().map(|(blob, ..)| *blob).filter(|blob| !used.contains(blob)));
    assert_eq!((kept, only.iter().map(|blob| lengths[blob]).sum()), (bytes, counted.1));
}
