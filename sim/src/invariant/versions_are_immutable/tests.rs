use super::super::tests::state::{DELETED, DIRECTORY, FILE, blob, directory, extent, file, linked, version};
use super::super::tests::{TestEvidence, key, placed};
use super::*;
use dfs_core::meta::inspect::{ExtentRecord, GroupRecord, VersionRecord};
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

/// Gives these extents to [`FILE`], with a commit.
fn edit(state: &mut StateTables, extents: &[ExtentRecord]) {
    state.set_extents(FILE, extents);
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
    assert!(!becomes(1, stored(100)) && !becomes(1, BlobState::Freed) && !becomes(2, stored(7)));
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
            let mut reservation = InodeReservation { user: String::new(), used: Default::default() };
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
    let whole = extent(0..100, Some((1, 0)), 3);
    let edited = |extents: &[ExtentRecord]| changed(|state| edit(state, extents));
    assert!(!edited(&[whole, extent(0..9, None, 4)]));
    assert!(edited(&[whole, extent(0..9, None, 3)]) && edited(&[whole, extent(0..9, None, 5)]));
    assert!(edited(&[extent(9..100, Some((1, 9)), 3), extent(0..9, None, 4)]));
    assert!(changed(|state| state.version_mut(FILE).size = 101));
    assert!(changed(|state| *state.version_mut(FILE) = version(3, Some((2, 100)))));
    assert!(changed(|state| state.old_versions.values_mut().for_each(|old| old.version.size = 1)));
    assert!(
        changed(|state| (edit(state, &[whole, extent(0..9, None, 4)]), state.inode_mut(FILE).changed.0 -= 1)),
        "same ctime"
    );
    assert!(!changed(|state| state.inode_mut(FILE).place = linked(InodeId::ROOT, "moved")));
}

#[test]
fn a_version_stays_for_a_while_after_it_had_a_name() {
    let gone_after = |time| changed(|state| (state.inodes.remove(&FILE), state.counters.time.0 += time));
    assert!(gone_after(59_000) && !gone_after(60_000));
}

#[test]
fn a_merge_keeps_the_bytes_of_its_revisions() {
    let (whole, later) = (extent(0..100, Some((1, 0)), 3), extent(0..9, None, 4));
    let merged = |size, extents: &[ExtentRecord]| {
        let merge = |state: &mut StateTables| {
            let old = state.version_mut(FILE).clone();
            *state.version_mut(FILE) = VersionRecord { created: CommitNumber(5), size, ..old.clone() };
            state.keep_old(FILE, old);
            state.set_extents(FILE, extents);
            state.counters.next_commit.0 += 1;
        };
        changed_again(|state| edit(state, &[whole, later]), merge)
    };
    let (head, tail) = (extent(0..50, Some((2, 0)), 3), |from| extent(50..100, Some((1, from)), 3));
    assert!(!merged(100, &[head, tail(50), later]));
    assert!(merged(100, &[head, tail(0), later]), "other bytes");
    assert!(merged(100, &[head, later]), "lost bytes");
    assert!(merged(100, &[head, tail(50), extent(0..8, None, 4)]), "another later edit");
    assert!(merged(101, &[head, tail(50), later]), "another size");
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
