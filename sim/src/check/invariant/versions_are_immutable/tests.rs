use super::super::tests::state::{DELETED, DIRECTORY, FILE, blob, directory, extent, file, linked, version};
use super::super::tests::{TestEvidence, key, placed};
use super::*;
use dfs_core::meta::inspect::{ExtentRecord, GroupRecord};
use dfs_core::time::ClusterTime;

fn fails<R>(change: impl FnOnce(&mut NewestState) -> R) -> bool {
    let mut invariant = VersionsAreImmutable::default();
    let mut test = TestEvidence::consistent();
    assert!(invariant.check(&test.evidence()).unwrap() > 10);
    assert!(invariant.check(&test.evidence()).is_ok());
    change(test.view.newest_state.as_mut().unwrap());
    invariant.check(&test.evidence()).is_err()
}

fn changed<R>(change: impl FnOnce(&mut StateTables) -> R) -> bool {
    fails(|state| change(std::sync::Arc::make_mut(&mut state.tables)))
}

/// Returns true if the invariant fails after a second change. The first one must be valid.
fn changed_again<R, S>(first: impl FnOnce(&mut StateTables) -> R, second: impl FnOnce(&mut StateTables) -> S) -> bool {
    let (mut invariant, mut test) = (VersionsAreImmutable::default(), TestEvidence::consistent());
    invariant.check(&test.evidence()).unwrap();
    test.change_tables(first);
    invariant.check(&test.evidence()).unwrap();
    test.change_tables(second);
    invariant.check(&test.evidence()).is_err()
}

/// Changes the extents of [`FILE`] with the commit 4.
fn edit(state: &mut StateTables, extents: &[ExtentRecord], displaced: &[ExtentRecord]) {
    state.change(FILE, 4, extents, displaced);
    state.inode_mut(FILE).changed.0 += 1;
    state.counters.next_commit.0 += 1;
}

#[test]
fn counters_never_fall() {
    assert!(!changed(|state| state.counters.time = ClusterTime(5_000)));
    assert!(changed(|state| state.counters.time = ClusterTime(500)));
    assert!(changed(|state| state.counters.next_blob.0 -= 1));
    assert!(changed(|state| state.counters.next_inode.0 -= 1));
    assert!(changed(|state| state.counters.next_commit.0 -= 1));
}

#[test]
fn blob_numbers_are_never_reused() {
    let stored = || blob(BlobState::Stored { length: 100, first_user: None });
    let new = |number, next| {
        changed(|state| {
            state.blobs.insert(BlobNumber(number), stored());
            state.counters.next_blob = BlobNumber(next);
        })
    };
    assert!(!new(5, 6));
    assert!(new(5, 5) && new(4, 6));
    assert!(changed_again(
        |state| state.blobs.remove(&BlobNumber(1)),
        |state| state.blobs.insert(BlobNumber(1), stored())
    ));
}

#[test]
fn a_blob_never_returns_to_an_earlier_stage_or_changes() {
    let becomes = |number, stage| changed(|state| state.blob_mut(number).state = stage);
    let stored = |length| BlobState::Stored { length, first_user: None };
    assert!(!becomes(1, stored(100)) && !becomes(1, BlobState::Freed { position: 0 }) && !becomes(2, stored(7)));
    assert!(becomes(1, stored(101)) && becomes(1, BlobState::Abandoned));
    assert!(changed(|state| state.blob_mut(1).state = state.blob_mut(2).state.clone()), "uploaded again");
}

#[test]
fn inode_ids_are_never_reused() {
    let create = |inode| {
        move |state: &mut StateTables| {
            state.inodes.insert(inode, directory(linked(DIRECTORY, "new"), Default::default()))
        }
    };
    assert!(!changed_again(|_| (), |state| (create(InodeId(5))(state), state.counters.next_inode.0 += 1)));
    assert!(changed(create(InodeId(5))), "beyond the counter");
    assert!(changed(create(DELETED)), "a file becomes a directory");
    assert!(changed_again(|state| state.inodes.remove(&DELETED), create(DELETED)));

    let first = InodeId(RESERVED_INODES);
    let reserve = |used| {
        move |state: &mut StateTables| {
            let mut reservation = InodeReservation::default();
            reservation.used[0] = used;
            state.reservations.insert(first, reservation);
            state.counters.next_inode = InodeId(2 * RESERVED_INODES);
        }
    };
    let reserved = |before, now| changed_again(reserve(before), |state| (reserve(now)(state), create(first)(state)));
    assert!(!reserved(0, 1));
    assert!(reserved(1, 1) && reserved(0, 0) && reserved(2, 1));
}

#[test]
fn commit_numbers_are_never_reused() {
    let create = |commits: &[u64]| {
        changed(|state| {
            for (inode, commit) in (5..).zip(commits) {
                state.inodes.insert(InodeId(inode), file(linked(DIRECTORY, "new"), version(*commit, None)));
            }
            (state.counters.next_inode, state.counters.next_commit) = (InodeId(9), CommitNumber(6));
        })
    };
    assert!(!create(&[4, 5]));
    assert!(create(&[3]) && create(&[6]) && create(&[4, 4]));
}

#[test]
fn a_version_changes_only_by_the_extents_of_new_commits() {
    let (head, tail, new) = (extent(0..9, (1, 0), 3), extent(9..100, (1, 9), 3), |commit| extent(0..9, (2, 0), commit));
    let edited = |extents: &[_], displaced: &[_]| changed(|state| edit(state, extents, displaced));
    assert!(!edited(&[tail], &[head]) && !edited(&[new(4), tail], &[head]));
    assert!(edited(&[new(3), tail], &[head]) && edited(&[new(5), tail], &[head]));
    assert!(edited(&[tail], &[]), "readers have lost bytes");
    assert!(changed(|state| state.version_mut(FILE).size = 101));
    assert!(changed(|state| *state.version_mut(FILE) = version(3, Some((2, 100)))));
    assert!(changed(|state| state.old_versions.values_mut().for_each(|old| old.version.size = 1)));
    assert!(changed(|state| (edit(state, &[tail], &[head]), state.inode_mut(FILE).changed.0 -= 1)), "same ctime");
    assert!(!changed(|state| state.inode_mut(FILE).place = linked(InodeId::ROOT, "moved")));
}

#[test]
fn a_version_stays_for_a_while_after_it_had_a_name() {
    let gone_after = |time| changed(|state| (state.inodes.remove(&FILE), state.counters.time.0 += time));
    assert!(gone_after(59_000) && !gone_after(60_000));
}

#[test]
fn a_merge_keeps_the_bytes_of_its_revisions() {
    let merged = |size, extents: &[ExtentRecord]| {
        changed(|state| {
            edit(state, extents, &[extent(0..50, (1, 0), 3)]);
            (state.version_mut(FILE).commit, state.version_mut(FILE).size) = (CommitNumber(3), size);
        })
    };
    let (head, tail) = (extent(0..50, (2, 0), 4), |from| extent(50..100, (1, from), 3));
    assert!(!merged(100, &[head, tail(50)]));
    assert!(merged(100, &[head, tail(0)]) && merged(100, &[extent(0..50, (1, 1), 4), tail(50)]), "other bytes");
    assert!(merged(100, &[tail(50)]), "lost bytes");
    assert!(merged(101, &[head, tail(50)]), "another size");
}

#[test]
fn an_epoch_has_one_placement_and_a_chunk_one_epoch() {
    let place = (BlobNumber(1), GroupIndex(0));
    let replaced = |state: &mut StateTables, epoch, nodes: &[u64]| {
        state.groups.insert(place, GroupRecord::new(Epoch(epoch), placed(nodes)));
    };
    assert!(!changed(|state| replaced(state, 2, &[1, 2, 4])));
    assert!(changed(|state| replaced(state, 1, &[1, 2, 4])));
    assert!(changed(|state| replaced(state, 0, &[1, 2, 3])));
    let chunk = key(1, 0, 1).chunk;
    assert!(fails(|state| state.chunks.get_mut(&chunk).unwrap().epoch = Epoch(2)));
    assert!(!fails(|state| state.chunks.remove(&chunk)));
}
