//! Space that deleted files and expired uploads used.

use super::extent::{UNIT, copy, extents, upload};
use super::*;
use crate::limit::{
    DELETE_GRACE_MIN_MS, FREED_BLOBS_PER_HEARTBEAT_MAX, FREED_GROUPS_PER_ENTRY_MAX, UPLOAD_EXPIRY_MIN_MS,
};
use proptest::prelude::*;

/// The tables with the content of files.
const CONTENT: [u8; 8] = [
    FILES.number(),
    GROUPS.number(),
    NONCES.number(),
    PLACED_ON.number(),
    EXTENTS.number(),
    USES.number(),
    UNUSED.number(),
    REMOVED.number(),
];

fn reclaim_once(machine: &mut Machine, deleted_before: u64) -> bool {
    let command = ReclaimSpace { deleted_before, ..ReclaimSpace::default() };
    let expected = query(can_reclaim(&machine.state, ClusterTime(machine.now), &command)).unwrap();
    assert_eq!(machine.apply(command), Ok(expected));
    expected
}

/// Does all that can be done, and returns the number of entries that this took.
fn reclaim(machine: &mut Machine, deleted_before: u64) -> usize {
    (0..).take_while(|_| reclaim_once(machine, deleted_before)).count()
}

fn freed(machine: &Machine) -> Vec<FileId> {
    let end = counters(&machine.state).unwrap().next_deletable;
    let page = freed_blobs(&machine.state, 0, end).unwrap();
    assert_eq!(page.next, end);
    page.blobs.iter().map(|blob| blob.file).collect()
}

#[test]
fn a_deleted_file_frees_its_chunks_when_it_can_no_longer_be_restored() {
    let mut machine = Machine::with_nodes(3);
    let empty = machine.state.pairs.clone();
    let file = machine.upload("a", 3).file;
    let kept = machine.upload("b", 1).file;
    machine.delete(1, by_name("a")).unwrap();
    assert_eq!(counters(&machine.state).unwrap().removed_bytes, 3 * u64::from(CHUNK));
    machine.now += delete_grace_ms() - 1;
    assert_eq!(reclaim(&mut machine, 0), 0);
    assert!(stat(&machine.state, &FileTarget::Id(file)).is_ok());
    machine.now += 1;
    assert_eq!(reclaim(&mut machine, 0), 1);
    assert!(stat(&machine.state, &FileTarget::Id(file)).is_err());
    assert_eq!(freed(&machine), [file]);
    assert_eq!(counters(&machine.state).unwrap().freed_bytes, 3 * u64::from(CHUNK));
    assert_eq!([0, 1].map(|from| listed_bytes(&machine.state, from).unwrap()), [3 * u64::from(CHUNK), 0]);
    assert_eq!(freed_blobs(&machine.state, 0, 0).unwrap().blobs, [], "no backup has it yet");
    assert_eq!(freed_blobs(&machine.state, 1, 1).unwrap().blobs, [], "the node has deleted it");
    assert_eq!(reclaim(&mut machine, 1), 1);
    let totals = counters(&machine.state).unwrap();
    assert_eq!((totals.removed_bytes, totals.freed_bytes), (0, 0));
    machine.delete(2, by_name("b")).unwrap();
    machine.now += delete_grace_ms();
    reclaim(&mut machine, 0);
    assert_eq!(freed(&machine), [kept]);
    reclaim(&mut machine, u64::MAX);
    machine.state.pairs.retain(|own, _| {
        ![REQUESTS.number(), REQUEST_ORDER.number(), QUEUE_BOUNDS.number()].contains(&own[0])
            && own[..] != COUNTERS.encode(&())
    });
    assert!(
        machine.state.pairs.keys().eq(empty.keys().filter(|own| own[..] != COUNTERS.encode(&()))),
        "nothing is left"
    );
}

#[test]
fn deleted_files_are_freed_early_if_there_is_little_space() {
    let mut machine = Machine::with_nodes(3);
    let files = ["a", "b"].map(|name| machine.upload(name, 1).file);
    machine.delete(1, by_name("a")).unwrap();
    machine.now += 1;
    machine.delete(2, by_name("b")).unwrap();
    machine.now += DELETE_GRACE_MIN_MS - 1;
    let command = ReclaimSpace { is_short: true, ..ReclaimSpace::default() };
    assert_eq!(reclaim(&mut machine, 0), 0);
    assert_eq!(machine.apply(command.clone()), Ok(true));
    assert_eq!(freed(&machine), [files[0]]);
    assert_eq!(machine.apply(command.clone()), Ok(false), "the other was deleted later");
    machine.now += 1;
    assert_eq!(machine.apply(command), Ok(true));
    assert_eq!(freed(&machine), files);
}

#[test]
fn uploads_expire_early_if_there_is_little_space() {
    let mut machine = Machine::with_nodes(3);
    machine.open(1, "a");
    let expired = |machine: &Machine, is_short| expired_uploads(&machine.state, is_short, None).unwrap().0;
    let close = |machine: &mut Machine, is_short| {
        machine.apply(ReclaimSpace { deleted_before: 0, is_short, expired_uploads: vec![UploadNonce(1)] })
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
fn large_files_and_many_files_are_freed_in_steps() {
    let mut machine = Machine::with_nodes(3);
    let groups = FREED_GROUPS_PER_ENTRY_MAX + 9;
    let file = machine.open(1, "large");
    for group in 1..groups {
        // Each request reports a chunk of the last group, so that the next group can be placed.
        let mut request = allocate_request(file, 1, group, 1);
        request.reports = vec![report(group - 1, 1, vec![chunk(group * 16 - 16, CHUNK, 0, &[1, 2])])];
        machine.allocate(request, &[1, 2, 3]).unwrap();
    }
    let files = FREED_BLOBS_PER_HEARTBEAT_MAX as u128 + 100;
    for number in 0..files {
        machine.upload("small", 1);
        machine.delete(number, by_name("small")).unwrap();
    }
    machine.now += ClusterSettings::default().upload_expiry_ms;
    machine.apply(Tick).unwrap();
    let (expired, rest) = expired_uploads(&machine.state, false, None).unwrap();
    assert_eq!((expired.clone(), rest), (vec![UploadNonce(1)], None));
    machine.apply(ReclaimSpace { expired_uploads: expired, ..ReclaimSpace::default() }).unwrap();
    assert_eq!(freed(&machine), [], "its groups are still recorded");
    machine.state.scan_limit_max.set(0);
    assert!(reclaim(&mut machine, 0) < 20);
    assert!(machine.state.scan_limit_max.get() <= 512);
    let end = counters(&machine.state).unwrap().next_deletable;
    assert_eq!(u128::from(end), files + 1);
    let page = freed_blobs(&machine.state, 0, end).unwrap();
    assert_eq!((page.blobs[0].file, page.blobs.len()), (file, FREED_BLOBS_PER_HEARTBEAT_MAX));
    assert!(wire::encode(&page).len() < crate::limit::MESSAGE_BYTES_MAX / 4);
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
    let reports = vec![report(0, 1, vec![chunk(0, CHUNK, 0, &[1, 2])])];
    machine
        .allocate(AllocateGroup { reports: reports.clone(), ..allocate_request(busy, 2, 1, 1) }, &[1, 2, 3])
        .unwrap();
    machine.now += 1;
    let both = ReclaimSpace { expired_uploads: [1, 2, 3].map(UploadNonce).to_vec(), ..ReclaimSpace::default() };
    assert_eq!(machine.apply(both), Ok(true));
    assert_eq!(freed(&machine), [idle]);
    assert_eq!(machine.apply(commit_request(idle, 1, CHUNK.into(), reports.clone())), Err(Refusal::OutcomeUnknown));
    assert!(machine.apply(commit_request(busy, 2, CHUNK.into(), reports)).is_ok());
    assert_eq!(machine.totals()[2], 0);
}

#[test]
fn after_a_recovery_the_list_continues_with_other_numbers() {
    let mut machine = Machine::with_nodes(3);
    machine.open(1, "open");
    let old = machine.upload("a", 1).file;
    machine.delete(1, by_name("a")).unwrap();
    machine.now += delete_grace_ms();
    reclaim(&mut machine, 0);
    let before = FREED.bounds(&machine.state).unwrap().next;
    let mut again = machine.clone();
    super::recovery::recover(&mut machine, 1_800_000_000);
    super::recovery::recover(&mut again, 1_800_000_060);
    let next = |machine: &Machine| FREED.bounds(&machine.state).unwrap().next;
    assert!(next(&again) > next(&machine) + 1_000_000, "another recovery from the same copy");
    assert_eq!(freed(&machine), [old], "storage nodes may not have deleted it yet");
    machine.now = time(&machine.state).unwrap().0;
    let new = machine.upload("b", 1).file;
    machine.delete(2, by_name("b")).unwrap();
    machine.now += ClusterSettings::default().upload_expiry_ms;
    reclaim(&mut machine, before);
    assert_eq!(freed(&machine), [new], "the upload that the recovery has closed is kept");
}

#[derive(Clone, Debug)]
enum Change {
    Upload(usize, u32),
    Append(usize, u32),
    /// Replaces the middle of a file.
    Splice(usize, u32),
    Copy(usize, usize),
    Delete(usize),
    Wait,
    Reclaim,
}

fn change() -> impl Strategy<Value = Change> {
    let (name, units) = (0_usize..3, 0_u32..130);
    prop_oneof![
        1 => (name.clone(), units.clone()).prop_map(|(name, units)| Change::Upload(name, units)),
        2 => (name.clone(), units.clone()).prop_map(|(name, units)| Change::Append(name, units)),
        2 => (name.clone(), units).prop_map(|(name, units)| Change::Splice(name, units)),
        2 => (name.clone(), name.clone()).prop_map(|(from, to)| Change::Copy(from, to)),
        2 => name.prop_map(Change::Delete),
        1 => Just(Change::Wait),
        2 => Just(Change::Reclaim),
    ]
}

/// Checks that all bytes of a file can be read.
fn check_readable(machine: &Machine, info: &FileInfo) {
    for (content, _, _) in extents(machine, info.file).unwrap() {
        let request = LocateGroups { file: info.file, content, first: GroupIndex(0), limit: 64 };
        let groups = locate(&machine.state, &request).unwrap();
        assert!(!groups.is_empty() && groups.iter().all(|group| !group.chunks.is_empty()));
    }
}

proptest! {
    #[test]
    fn content_is_freed_once_and_only_when_no_file_uses_it(changes in proptest::collection::vec(change(), 1..30)) {
        let names = ["a", "b", "c"];
        let mut machine = Machine::with_nodes(3);
        let mut uploaded = BTreeSet::new();
        for change in changes {
            let next = counters(&machine.state).unwrap().next_file;
            let mut put = |machine: &mut Machine, name: usize, replace, units| {
                if upload(machine, names[name], replace, units * UNIT).is_ok() && units > 0 {
                    uploaded.insert(next);
                }
            };
            match change {
                Change::Upload(name, units) => put(&mut machine, name, Replace::Any, units),
                Change::Append(name, units) => put(&mut machine, name, Replace::Append, units),
                Change::Splice(name, units) => {
                    let Ok(FileInfo { file, size, lineage, .. }) = machine.stat(names[name]) else { continue };
                    let splice = Splice { version: file, last_edit: lineage.last_edit, offset: size / 3, length: size / 3 };
                    put(&mut machine, name, Replace::Splice(splice), units);
                }
                Change::Copy(from, to) => drop(copy(&mut machine, by_name(names[from]), names[to], Replace::Any)),
                Change::Delete(name) => drop(machine.delete(next.0.into(), by_name(names[name]))),
                Change::Wait => machine.now += delete_grace_ms() * 2 / 3,
                Change::Reclaim => drop(reclaim(&mut machine, 0)),
            }
            names.iter().filter_map(|name| machine.stat(name).ok()).for_each(|info| check_readable(&machine, &info));
            let request = ListDeleted { prefix: String::new(), whole_name: false, after: None, limit: 1000 };
            let deleted = list_deleted(&machine.state, ClusterTime(machine.now), &request).unwrap();
            deleted.files.iter().for_each(|deleted| check_readable(&machine, &deleted.info));
        }
        for (request, name) in (1_000_000..).zip(names) {
            let _ = machine.delete(request, by_name(name));
        }
        machine.now += delete_grace_ms();
        reclaim(&mut machine, 0);
        prop_assert_eq!(machine.bytes_of(&CONTENT[1..]), 0);
        let freed = freed(&machine);
        prop_assert_eq!(freed.len(), uploaded.len());
        prop_assert_eq!(freed.into_iter().collect::<BTreeSet<_>>(), uploaded);
        reclaim(&mut machine, u64::MAX);
        let totals = counters(&machine.state).unwrap();
        prop_assert_eq!((totals.freed_bytes, totals.removed_bytes, machine.bytes_of(&[FREED.number()])), (0, 0, 0));
        prop_assert_eq!(machine.bytes_of(&CONTENT), 0);
    }
}
