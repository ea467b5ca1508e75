//! Reclaiming the space of deleted files and expired uploads.

use super::*;
use dfs_core::limit::{
    DELETE_GRACE_MIN_MS, FREED_BLOBS_PER_HEARTBEAT_MAX, FREED_GROUPS_PER_ENTRY_MAX,
    UPLOAD_EXPIRY_MIN_MS,
};
use proptest::prelude::*;

/// The tables that describe the content of files.
const CONTENT: [u8; 11] = [
    BLOBS.number(),
    GROUPS.number(),
    UPLOADS.number(),
    PLACED_ON.number(),
    EXTENTS.number(),
    USES.number(),
    LINKS.number(),
    OLD_VERSIONS.number(),
    OLD_REVISIONS.number(),
    TRASH.number(),
    REMOVED.number(),
];

/// Applies one [`ReclaimSpace`] entry, and returns true if it had work to do.
///
/// Also checks that [`can_reclaim`] predicts this result.
fn reclaim_once(machine: &mut Machine, deleted_before: u64) -> bool {
    let command = ReclaimSpace { deleted_before, ..ReclaimSpace::default() };
    let has_work = query(can_reclaim(&machine.state, ClusterTime(machine.now), &command)).unwrap();
    assert_eq!(machine.apply(command), Ok(has_work));
    has_work
}

/// Reclaims space until no work remains, and returns the number of entries that did work.
///
/// `deleted_before` is the position in the queue of freed blobs up to which all nodes have deleted
/// them.
fn reclaim(machine: &mut Machine, deleted_before: u64) -> usize {
    (0..).take_while(|_| reclaim_once(machine, deleted_before)).count()
}

/// Returns the freed blobs, which storage nodes may delete.
fn freed(machine: &Machine) -> Vec<BlobNumber> {
    let end = counters(&machine.state).unwrap().next_deletable;
    let page = freed_blobs(&machine.state, 0, end).unwrap();
    assert_eq!(page.next, end);
    page.blobs.iter().map(|blob| blob.number).collect()
}

#[test]
fn the_disk_space_of_the_freed_blobs_is_known_from_each_position() {
    let mut machine = Machine::with_nodes(3);
    for (request, name) in (1..).zip(["a", "b", "c", "d", "e"]) {
        machine.upload(name, 1);
        machine.delete(request, name).unwrap();
    }
    machine.now += delete_grace_ms();
    reclaim(&mut machine, 0);

    for from in 0..=5 {
        let bytes = listed_disk_bytes(&machine.state, from).unwrap();
        assert_eq!(bytes, (5 - from) * 3 * u64::from(CHUNK));
    }
}

#[test]
fn a_deleted_file_frees_its_chunks_when_it_can_no_longer_be_restored() {
    let mut machine = Machine::with_nodes(3);
    let initial_rows = machine.state.pairs.clone();
    let FileInfo { inode, blob: Some(blob), .. } = machine.upload("a", 3) else {
        panic!("one blob")
    };
    let second_blob = machine.upload_blob("b", 1);

    machine.delete(1, "a").unwrap();
    assert_eq!(counters(&machine.state).unwrap().removed_bytes, 3 * u64::from(CHUNK));
    machine.now += delete_grace_ms() - 1;
    // `reclaim` takes the number of freed blobs that the nodes have deleted, and returns how many
    // log entries did work.
    assert_eq!(reclaim(&mut machine, 0), 0);
    assert!(machine.by_id(inode).is_ok());

    machine.now += 1;
    assert_eq!(reclaim(&mut machine, 0), 1);
    assert!(machine.by_id(inode).is_err());
    assert_eq!(freed(&machine), [blob]);
    assert_eq!(counters(&machine.state).unwrap().freed_bytes, 3 * u64::from(CHUNK));
    assert_eq!(
        [0, 1].map(|from| listed_disk_bytes(&machine.state, from).unwrap()),
        [3 * 3 * u64::from(CHUNK), 0]
    );
    assert_eq!(freed_blobs(&machine.state, 0, 0).unwrap().blobs, [], "no backup has it yet");
    assert_eq!(freed_blobs(&machine.state, 1, 1).unwrap().blobs, [], "the node has deleted it");

    // All storage nodes have deleted the blob.
    assert_eq!(reclaim(&mut machine, 1), 1);
    let totals = counters(&machine.state).unwrap();
    assert_eq!((totals.removed_bytes, totals.freed_bytes), (0, 0));

    machine.delete(2, "b").unwrap();
    machine.now += delete_grace_ms();
    reclaim(&mut machine, 0);
    assert_eq!(freed(&machine), [second_blob]);
    reclaim(&mut machine, u64::MAX);

    // Apart from bookkeeping and the root directory, the state has the same keys as at the start.
    let bookkeeping_tables =
        [REQUESTS.number(), REQUEST_ORDER.number(), QUEUE_BOUNDS.number(), TRASH_LOSSES.number()];
    machine.state.pairs.retain(|key, _| {
        !bookkeeping_tables.contains(&key[0])
            && key[..] != COUNTERS.encode(&())
            && key[..] != INODES.encode(&InodeId::ROOT)
    });
    let initial_keys = initial_rows.keys().filter(|key| key[..] != COUNTERS.encode(&()));
    assert!(machine.state.pairs.keys().eq(initial_keys), "nothing is left");
}

#[test]
fn deleted_files_are_freed_early_if_there_is_little_space() {
    let mut machine = Machine::with_nodes(3);
    let blobs = ["a", "b"].map(|name| machine.upload_blob(name, 1));
    machine.delete(1, "a").unwrap();
    machine.now += 1;
    machine.delete(2, "b").unwrap();
    machine.now += DELETE_GRACE_MIN_MS - 1;

    // If space is short, a file is freed after only the minimum grace period.
    let command = machine.freeing_early();
    assert_eq!(reclaim(&mut machine, 0), 0);
    assert_eq!(machine.apply(command.clone()), Ok(true));
    assert_eq!(freed(&machine), [blobs[0]]);
    assert_eq!(machine.apply(command.clone()), Ok(false), "the other was deleted later");

    machine.now += 1;
    assert_eq!(machine.apply(command), Ok(true));
    assert_eq!(freed(&machine), blobs);
}

#[test]
fn uploads_expire_early_if_there_is_little_space() {
    let mut machine = Machine::with_nodes(3);
    machine.open(1, "a");
    // `is_short` means that space is short. `close` returns true if it closed the upload.
    let expired =
        |machine: &Machine, is_short| expired_uploads(&machine.state, is_short, None).unwrap().0;
    let close = |machine: &mut Machine, is_short| {
        machine.apply(ReclaimSpace {
            deleted_before: 0,
            is_short,
            expired_uploads: vec![UploadNonce(1)],
            ..ReclaimSpace::default()
        })
    };

    machine.now += UPLOAD_EXPIRY_MIN_MS - 1;
    machine.apply(Tick).unwrap();
    assert_eq!(expired(&machine, true), []);
    assert_eq!(close(&mut machine, true), Ok(false));

    machine.now += 1;
    machine.apply(Tick).unwrap();
    assert_eq!((expired(&machine, false), expired(&machine, true)), (vec![], vec![UploadNonce(1)]));
    assert_eq!(close(&mut machine, false), Ok(false));
    assert_eq!(close(&mut machine, true), Ok(true));
}

#[test]
#[ignore = "slow; .ci/nightly runs it"]
fn large_files_and_many_files_are_freed_in_steps() {
    let mut machine = Machine::with_nodes(3);
    let groups = FREED_GROUPS_PER_ENTRY_MAX + 9;
    let blob = machine.open(1, "large");
    for group in 1..groups {
        // Each request reports a chunk of the previous group, so that the next group can be placed.
        let mut request = allocate_request(blob, 1, group, 1);
        request.reports =
            vec![report(group - 1, 1, vec![chunk(group * 16 - 16, CHUNK, 0, &[1, 2])])];
        machine.allocate(request, &[1, 2, 3]).unwrap();
    }

    let blobs = FREED_BLOBS_PER_HEARTBEAT_MAX as u128 + 100;
    for number in 0..blobs {
        machine.upload("small", 1);
        machine.delete(number, "small").unwrap();
    }

    machine.now += ClusterSettings::default().upload_expiry_ms;
    machine.apply(Tick).unwrap();
    let (expired, rest) = expired_uploads(&machine.state, false, None).unwrap();
    assert_eq!((expired.clone(), rest), (vec![UploadNonce(1)], None));
    machine.apply(ReclaimSpace { expired_uploads: expired, ..ReclaimSpace::default() }).unwrap();
    assert_eq!(freed(&machine), [], "its groups are still recorded");

    machine.state.scan_limit_max.set(0);
    assert!(
        reclaim(&mut machine, 0) < 40,
        "an item and its extent are two of the steps of an entry"
    );
    assert!(machine.state.scan_limit_max.get() <= 512);

    // The freed blobs fill one page, and 101 more are on a second page.
    let end = counters(&machine.state).unwrap().next_deletable;
    assert_eq!(u128::from(end), blobs + 1);
    let page = freed_blobs(&machine.state, 0, end).unwrap();
    assert_eq!((page.blobs[0].number, page.blobs.len()), (blob, FREED_BLOBS_PER_HEARTBEAT_MAX));
    assert!(wire::encode(&page).len() < dfs_core::limit::MESSAGE_BYTES_MAX / 4);
    let last = freed_blobs(&machine.state, page.next, end).unwrap();
    assert_eq!((last.blobs.len(), last.next), (101, end));

    reclaim(&mut machine, page.next);
    assert_eq!(freed(&machine).len(), 101);
    reclaim(&mut machine, end);
    assert_eq!(machine.bytes_of(&CONTENT) + machine.bytes_of(&[FREED.number()]), 0);
}

#[test]
fn an_upload_expires_after_a_time_without_progress() {
    let mut machine = Machine::with_nodes(3);
    let [idle, busy] = [1, 2].map(|nonce| machine.open(nonce, "a"));
    let expiry = ClusterSettings::default().upload_expiry_ms;

    machine.now += expiry - 1;
    machine.apply(Tick).unwrap();
    assert_eq!(expired_uploads(&machine.state, false, None).unwrap().0, []);

    // Just before it would expire, `busy` (nonce 2) reports a chunk and allocates its next group.
    let reports = vec![report(0, 1, vec![chunk(0, CHUNK, 0, &[1, 2])])];
    machine
        .allocate(
            AllocateGroup { reports: reports.clone(), ..allocate_request(busy, 2, 1, 1) },
            &[1, 2, 3],
        )
        .unwrap();

    machine.now += 1;
    let expire_all = ReclaimSpace {
        expired_uploads: [1, 2, 3].map(UploadNonce).to_vec(),
        ..ReclaimSpace::default()
    };
    assert_eq!(machine.apply(expire_all), Ok(true));
    assert_eq!(freed(&machine), [idle]);

    assert_eq!(
        machine.commit(finished_upload(idle, 1, CHUNK.into(), reports.clone())),
        Err(Refusal::UploadGone)
    );
    assert!(machine.commit(finished_upload(busy, 2, CHUNK.into(), reports)).is_ok());
    let [_, _, open_uploads, _] = machine.totals();
    assert_eq!(open_uploads, 0);
}

/// The queue of freed blobs survives a recovery, but new entries get numbers unique to that
/// recovery.
#[test]
fn after_a_recovery_the_list_continues_with_other_numbers() {
    let mut machine = Machine::with_nodes(3);
    machine.open(1, "open");
    let old = machine.upload_blob("a", 1);
    machine.delete(1, "a").unwrap();
    machine.now += delete_grace_ms();
    reclaim(&mut machine, 0);
    let end_before_recovery = FREED.bounds(&machine.state).unwrap().next;

    let mut fork = machine.clone();
    super::recovery::recover(&mut machine, 1_800_000_000);
    super::recovery::recover(&mut fork, 1_800_000_060);
    let next = |machine: &Machine| FREED.bounds(&machine.state).unwrap().next;
    assert!(next(&fork) > next(&machine) + 1_000_000, "another recovery from the same copy");
    assert_eq!(freed(&machine), [old], "storage nodes may not have deleted it yet");

    let new = machine.upload_blob("b", 1);
    machine.delete(2, "b").unwrap();
    machine.now += ClusterSettings::default().upload_expiry_ms;
    reclaim(&mut machine, end_before_recovery);
    assert_eq!(freed(&machine), [new], "the upload that the recovery has closed is kept");
}

/// A blob that three files share is freed with the last of them, in any order of deletion.
#[test]
fn a_blob_is_freed_with_its_last_user_whichever_that_is() {
    for order in [["a", "b", "c"], ["c", "b", "a"], ["b", "a", "c"]] {
        let mut machine = Machine::checked();
        let original = machine.upload("a", 1);
        let copy = machine.send(copy_of(&original, "b", Expect::Absent)).unwrap();
        machine.send(Commit { size: 1, ..copy_of(&copy, "c", Expect::Absent) }).unwrap();

        for text in order {
            assert_eq!(freed(&machine), []);
            check_readable(&machine, &machine.stat(text).unwrap());
            machine.remove(text);
            machine.now += delete_grace_ms();
            reclaim(&mut machine, 0);
        }
        assert_eq!(freed(&machine), [original.blob.unwrap()]);
    }
}

/// A random operation on a file. Sizes are in bytes, and times in milliseconds.
#[derive(Clone, Debug)]
enum Change {
    Upload(u64),
    Append(u64),
    /// Overwrites bytes from the middle of the file.
    Write(u64),
    Rewrite(u64),
    /// Merges the first half of the file.
    Merge,
    CopyTo(usize),
    LinkTo(usize),
    /// Sets the replication factor.
    Copies(u8),
    Delete,
    Purge,
    Wait(u64),
    Reclaim,
}

/// Generates a change, and the index of the file name to which it applies.
fn change() -> impl Strategy<Value = (usize, Change)> {
    let name = 0_usize..3;
    let bytes = 0_u64..130_000;
    let change = prop_oneof![
        2 => bytes.clone().prop_map(Change::Upload),
        2 => bytes.clone().prop_map(Change::Append),
        2 => bytes.clone().prop_map(|bytes| Change::Write(bytes + 1)),
        1 => bytes.prop_map(Change::Rewrite),
        1 => Just(Change::Merge),
        2 => name.clone().prop_map(Change::CopyTo),
        1 => name.clone().prop_map(Change::LinkTo),
        1 => (1_u8..=3).prop_map(Change::Copies),
        2 => Just(Change::Delete),
        1 => Just(Change::Purge),
        1 => prop::sample::select(vec![DELETE_GRACE_MIN_MS, delete_grace_ms() * 2 / 3]).prop_map(Change::Wait),
        2 => Just(Change::Reclaim),
    ];
    (name, change)
}

/// Checks that all bytes of a file can be read.
fn check_readable(machine: &Machine, info: &FileInfo) {
    for (blob, _, _) in machine.extents(info.revision()).unwrap() {
        let groups = machine.locate_in(info.inode, blob).unwrap();
        assert!(!groups.is_empty() && groups.iter().all(|group| !group.chunks.is_empty()));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn content_is_freed_once_and_only_when_no_file_uses_it(changes in proptest::collection::vec(change(), 1..30)) {
        let names = ["a", "b", "c"];
        let mut machine = Machine::checked();

        for (name_index, change) in changes {
            let text = names[name_index];
            match (change, machine.stat(text)) {
                (Change::Upload(bytes), _) => drop(machine.send(new_file(text, Expect::Any, bytes)).unwrap()),
                (Change::Append(bytes), _) => drop(machine.send(append(text, bytes)).unwrap()),
                (Change::Purge, _) => drop(machine.purge(text)),
                (Change::Wait(milliseconds), _) => machine.wait(milliseconds),
                (Change::Reclaim, _) => drop(reclaim(&mut machine, 0)),
                (_, Err(_)) => {}
                (Change::Write(bytes), Ok(file)) => {
                    machine.send(write(&file, file.size / 2..file.size / 2 + bytes)).unwrap();
                }
                (Change::Rewrite(bytes), Ok(file)) => drop(machine.send(rewrite(&file, bytes)).unwrap()),
                (Change::Merge, Ok(file)) => drop(machine.send(merge_of(&file, 0..file.size / 2)).unwrap()),
                (Change::CopyTo(to), Ok(file)) => drop(machine.send(copy_of(&file, names[to], Expect::Any)).unwrap()),
                (Change::LinkTo(to), Ok(file)) => {
                    machine.once(MakeLink { inode: file.inode, path: path(names[to]), replaces: true }).unwrap();
                }
                (Change::Copies(copies), _) => {
                    machine.once(SetReplication { target: by_name(text), copies: Some(copies) }).unwrap();
                }
                (Change::Delete, _) => drop(machine.remove(text)),
            }

            for file in names.iter().filter_map(|name| machine.stat(name).ok()) {
                check_readable(&machine, &file);
            }
            for file in machine.deleted_files() {
                check_readable(&machine, &file);
            }
        }

        // After all files are deleted, every uploaded blob is freed exactly once.
        for (request, name) in (1_000_000..).zip(names) {
            let _ = machine.delete(request, name);
        }
        machine.now += delete_grace_ms();
        reclaim(&mut machine, 0);
        prop_assert_eq!(machine.bytes_of(&CONTENT[1..]), 0);
        let mut freed = freed(&machine);
        freed.sort();
        let uploaded = (1..counters(&machine.state).unwrap().next_blob.0).map(BlobNumber);
        prop_assert_eq!(freed, uploaded.collect::<Vec<_>>());

        reclaim(&mut machine, u64::MAX);
        let totals = counters(&machine.state).unwrap();
        prop_assert_eq!((totals.freed_bytes, totals.removed_bytes, machine.bytes_of(&[FREED.number()])), (0, 0, 0));
        prop_assert_eq!(machine.bytes_of(&CONTENT), 0);
        prop_assert!(machine.row_count(INODES.number()) <= 1, "only the root is left");
    }
}
