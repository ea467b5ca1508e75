use super::super::tests::state::{
    DELETED, DIRECTORY, FILE, blob, blob_version, directory, empty_version, extent, file, linked,
};
use super::super::tests::{TestEvidence, key, placed};
use super::*;
use dfs_core::types::time::ClusterTime;
use dfs_metadata::inspect::{ExtentRecord, GroupRecord, Retention};

/// Returns whether the invariant fails after `change` is applied to a consistent state.
fn fails<R>(change: impl FnOnce(&mut NewestState) -> R) -> bool {
    let mut invariant = VersionsAreImmutable::default();
    let mut test = TestEvidence::consistent();
    // The first check records the state, and must cover over ten items. The second sees no change.
    assert!(invariant.check(&test.evidence()).unwrap() > 10);
    assert!(invariant.check(&test.evidence()).is_ok());

    change(test.view.newest_state.as_mut().unwrap());
    invariant.check(&test.evidence()).is_err()
}

/// Returns whether the invariant fails after `change` is applied to the state's tables.
fn fails_after<R>(change: impl FnOnce(&mut StateTables) -> R) -> bool {
    fails(|state| change(std::sync::Arc::make_mut(&mut state.tables)))
}

/// Returns true if the invariant fails after a second change. The first one must be valid.
fn fails_after_both<R, S>(
    first: impl FnOnce(&mut StateTables) -> R,
    second: impl FnOnce(&mut StateTables) -> S,
) -> bool {
    let mut invariant = VersionsAreImmutable::default();
    let mut test = TestEvidence::consistent();
    invariant.check(&test.evidence()).unwrap();

    test.change_tables(first);
    invariant.check(&test.evidence()).unwrap();

    test.change_tables(second);
    invariant.check(&test.evidence()).is_err()
}

/// Edits [`FILE`] in place as commit 4, and advances its ctime and the commit counter.
fn edit(state: &mut StateTables, extents: &[ExtentRecord], displaced: &[ExtentRecord]) {
    state.change(FILE, 4, extents, displaced);
    state.inode_mut(FILE).changed.0 += 1;
    state.counters.next_commit.0 += 1;
}

#[test]
fn counters_never_fall() {
    // `fails_after` checks the invariant after a change to a state whose time is 1,000 ms.
    assert!(!fails_after(|state| state.counters.time = ClusterTime(5_000)));
    assert!(fails_after(|state| state.counters.time = ClusterTime(500)));
    assert!(fails_after(|state| state.counters.next_blob.0 -= 1));
    assert!(fails_after(|state| state.counters.next_inode.0 -= 1));
    assert!(fails_after(|state| state.counters.next_commit.0 -= 1));
}

#[test]
fn blob_numbers_are_never_reused() {
    // The fixture has the blobs 1 and 2, and its next blob number is 5.
    let stored_blob = || blob(BlobState::Stored { length: 100, first_user: None });
    let fails_with_new_blob = |number, next_number| {
        fails_after(|state| {
            state.blobs.insert(BlobNumber(number), stored_blob());
            state.counters.next_blob = BlobNumber(next_number);
        })
    };

    assert!(!fails_with_new_blob(5, 6));
    assert!(fails_with_new_blob(5, 5) && fails_with_new_blob(4, 6));

    // A deleted blob must not reappear.
    assert!(fails_after_both(
        |state| state.blobs.remove(&BlobNumber(1)),
        |state| state.blobs.insert(BlobNumber(1), stored_blob())
    ));
}

#[test]
fn a_blob_never_returns_to_an_earlier_stage_or_changes() {
    // In the fixture, blob 1 is stored with 100 bytes, and blob 2 is still being uploaded.
    let fails_as = |number, stage| fails_after(|state| state.blob_mut(number).state = stage);
    let stored = |length| BlobState::Stored { length, first_user: None };

    assert!(
        !fails_as(1, stored(100))
            && !fails_as(1, BlobState::Freed { position: 0 })
            && !fails_as(2, stored(7))
    );
    assert!(fails_as(1, stored(101)) && fails_as(1, BlobState::Abandoned));
    assert!(
        fails_after(|state| state.blob_mut(1).state = state.blob_mut(2).state.clone()),
        "uploaded again"
    );
}

#[test]
fn inode_ids_are_never_reused() {
    // The fixture's next inode id is 5.
    let create = |inode| {
        move |state: &mut StateTables| {
            state.inodes.insert(inode, directory(linked(DIRECTORY, "new"), Default::default()))
        }
    };
    assert!(!fails_after_both(
        |_| (),
        |state| (create(InodeId(5))(state), state.counters.next_inode.0 += 1)
    ));
    assert!(fails_after(create(InodeId(5))), "beyond the counter");
    assert!(fails_after(create(DELETED)), "a file becomes a directory");
    assert!(fails_after_both(|state| state.inodes.remove(&DELETED), create(DELETED)));

    // A reserved id may be used only in the step that sets its bit in `used`.
    let first = InodeId(RESERVED_INODES);
    let reserve = |used_bits| {
        move |state: &mut StateTables| {
            let mut reservation = InodeReservation::default();
            reservation.used[0] = used_bits;
            state.reservations.insert(first, reservation);
            state.counters.next_inode = InodeId(2 * RESERVED_INODES);
        }
    };
    let fails_with_bits = |before, after| {
        fails_after_both(reserve(before), |state| (reserve(after)(state), create(first)(state)))
    };
    assert!(!fails_with_bits(0, 1));
    assert!(fails_with_bits(1, 1) && fails_with_bits(0, 0) && fails_with_bits(2, 1));
}

#[test]
fn commit_numbers_are_never_reused() {
    // Adds a file for each commit, and advances the next commit number from 4 to 6.
    let fails_with_commits = |commits: &[u64]| {
        fails_after(|state| {
            for (inode, commit) in (5..).zip(commits) {
                state
                    .inodes
                    .insert(InodeId(inode), file(linked(DIRECTORY, "new"), empty_version(*commit)));
            }
            state.counters.next_inode = InodeId(9);
            state.counters.next_commit = CommitNumber(6);
        })
    };

    assert!(!fails_with_commits(&[4, 5]));
    assert!(fails_with_commits(&[3]) && fails_with_commits(&[6]) && fails_with_commits(&[4, 4]));
}

/// An in-place edit must stamp new extents with its own commit, and keep the extents it displaces.
#[test]
fn a_version_changes_only_by_the_extents_of_new_commits() {
    // Commit 3 wrote the 100 bytes of `FILE` as blob 1, and the edit is commit 4. `extent` takes a
    // file range, a blob, an offset in that blob and a commit.
    let head = extent(0..9, 1, 0, 3);
    let tail = extent(9..100, 1, 9, 3);
    let new_head = |commit| extent(0..9, 2, 0, commit);
    let fails_after_edit =
        |extents: &[_], displaced: &[_]| fails_after(|state| edit(state, extents, displaced));

    assert!(
        !fails_after_edit(&[tail], &[head]) && !fails_after_edit(&[new_head(4), tail], &[head])
    );
    assert!(
        fails_after_edit(&[new_head(3), tail], &[head])
            && fails_after_edit(&[new_head(5), tail], &[head])
    );
    assert!(fails_after_edit(&[tail], &[]), "readers have lost bytes");

    assert!(fails_after(|state| state.version_mut(FILE).size = 101));
    assert!(fails_after(|state| *state.version_mut(FILE) = blob_version(3, 2, 100)));
    assert!(fails_after(|state| state
        .old_versions
        .values_mut()
        .for_each(|old| old.version.size = 1)));
    assert!(
        fails_after(|state| (edit(state, &[tail], &[head]), state.inode_mut(FILE).changed.0 -= 1)),
        "same ctime"
    );
    assert!(!fails_after(|state| state.inode_mut(FILE).place = linked(InodeId::ROOT, "moved")));
}

/// A file's version must remain for at least 60 s after it last had a name.
#[test]
fn a_version_stays_for_a_while_after_it_had_a_name() {
    let fails_if_gone_after = |elapsed_ms| {
        fails_after(|state| (state.inodes.remove(&FILE), state.counters.time.0 += elapsed_ms))
    };
    assert!(fails_if_gone_after(59_000) && !fails_if_gone_after(60_000));

    // A version that is first seen when it has expired must not hide the removal of another.
    assert!(fails_after(|state| {
        state.inodes.remove(&FILE);
        state.keep_old(DELETED, empty_version(4));
        for version in state.old_versions.values_mut() {
            version.trash.retention = Retention::Expired;
        }
    }));
}

/// Merging extents may move bytes to a new blob, but must not change the file's content or size.
#[test]
fn a_merge_keeps_the_bytes_of_its_revisions() {
    // `FILE` consists of the 100 bytes of blob 1, and the merge replaces the first 50. `extent`
    // takes a file range, a blob, an offset in that blob and a commit.
    let fails_after_merge = |size, extents: &[ExtentRecord]| {
        fails_after(|state| {
            edit(state, extents, &[extent(0..50, 1, 0, 3)]);
            state.version_mut(FILE).commit = CommitNumber(3);
            state.version_mut(FILE).size = size;
        })
    };
    let head = extent(0..50, 2, 0, 4);
    let tail = |from| extent(50..100, 1, from, 3);

    assert!(!fails_after_merge(100, &[head, tail(50)]));
    assert!(
        fails_after_merge(100, &[head, tail(0)])
            && fails_after_merge(100, &[extent(0..50, 1, 1, 4), tail(50)]),
        "other bytes"
    );
    assert!(fails_after_merge(100, &[tail(50)]), "lost bytes");
    assert!(fails_after_merge(101, &[head, tail(50)]), "another size");
}

/// A group's nodes change only with a higher epoch, and a stored chunk's epoch never changes.
#[test]
fn an_epoch_has_one_placement_and_a_chunk_one_epoch() {
    // In the fixture, this group is placed on nodes 1, 2 and 3 under epoch 1.
    let group_key = (BlobNumber(1), GroupIndex(0));
    let place_group = |state: &mut StateTables, epoch, nodes: &[u64]| {
        state.groups.insert(group_key, GroupRecord::new(Epoch(epoch), placed(nodes)));
    };
    assert!(!fails_after(|state| place_group(state, 2, &[1, 2, 4])));
    assert!(fails_after(|state| place_group(state, 1, &[1, 2, 4])));
    assert!(fails_after(|state| place_group(state, 0, &[1, 2, 3])));

    let chunk = key(1, 0, 1).chunk;
    assert!(fails(|state| state.chunks.get_mut(&chunk).unwrap().epoch = Epoch(2)));
    assert!(!fails(|state| state.chunks.remove(&chunk)));
}
