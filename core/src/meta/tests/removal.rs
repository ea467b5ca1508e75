//! Deletions and kept outcomes.

use super::super::record::Counters;
use super::*;
use crate::limit::{
    CLUSTER_TIME_KEPT_MS, DELETED_FILES_MAX, NAME_BYTES_MAX, REQUEST_KEPT_MS, REQUESTS_EXPIRED_PER_ENTRY_MAX,
    REQUESTS_KEPT_BYTES_MAX, REQUESTS_KEPT_MAX, STATE_TIME_BEHIND_MAX_MS,
};

/// Returns the number of kept outcomes.
fn kept(machine: &Machine) -> usize {
    machine.state.pairs.keys().filter(|key| key[0] == REQUESTS.number()).count()
}

fn set_counters(machine: &mut Machine, change: impl Fn(&mut Counters)) {
    let key = COUNTERS.encode(&());
    let mut counters = Counters::from_bytes(&machine.state.pairs[&key[..]]).unwrap();
    change(&mut counters);
    machine.state.pairs.insert(key.to_vec(), counters.to_bytes());
}

#[test]
fn a_deleted_name_is_gone_and_free_again() {
    let mut machine = Machine::with_nodes(3);
    let info = machine.upload("a/b/c", 1);
    machine.upload("a/d", 1);
    assert_eq!(machine.delete(1, by_name("a/b/c")), Ok(info.clone()));
    assert_eq!(machine.stat("a/b/c"), Err(Refusal::NotFound));
    assert_eq!(machine.names(), ["a/d"]);
    assert_eq!(counters(&machine.state).unwrap().files, 1);
    machine.upload("a/b", 1);
    assert_eq!(machine.names(), ["a/b", "a/d"], "the directory went with its last entry");
}

/// Returns the ids of the files that can be restored, read in pages of this length.
fn deleted(machine: &Machine, prefix: &str, limit: u32) -> Vec<u64> {
    let (mut files, mut after) = (Vec::new(), None);
    loop {
        let request = ListDeleted { prefix: prefix.to_owned(), whole_name: false, after, limit };
        let page = list_deleted(&machine.state, ClusterTime(machine.now), &request).unwrap();
        assert!(page.files.len() <= limit as usize);
        files.extend(page.files.into_iter().map(|deleted| deleted.info.file.0));
        after = page.next;
        if after.is_none() {
            return files;
        }
    }
}

#[test]
fn a_deleted_file_can_be_restored_for_a_while_by_a_copy_of_its_id() {
    let mut machine = Machine::with_nodes(3);
    let info = machine.upload("a/b", 2);
    machine.now = 1_000;
    machine.delete(1, by_name("a/b")).unwrap();
    machine.upload("a/bc", 0);
    machine.delete(9, by_name("a/bc")).unwrap();
    machine.now += 400;
    let request = ListDeleted { prefix: "a/b".to_owned(), whole_name: true, after: None, limit: 9 };
    let page = list_deleted(&machine.state, ClusterTime(machine.now), &request).unwrap();
    let (reason, left_ms) = (RemovalReason::Deleted, delete_grace_ms() - 400);
    assert_eq!(page.files, [DeletedFile { info: info.clone(), reason, removed_ms: 400, left_ms }]);
    let restore = |machine: &mut Machine, request| {
        let (from, to) = (FileTarget::Id(info.file), name("a/b"));
        let first_tried = ClusterTime(machine.now);
        machine.apply(RequestKey { id: RequestId(request), first_tried }.of(CopyFile {
            from,
            to,
            replace: Replace::Never,
        }))
    };
    let restored = restore(&mut machine, 2).unwrap();
    assert_eq!((restored.size, restored.attributes), (info.size, info.attributes));
    assert_eq!(machine.locate(info.file).len(), 1, "running downloads can finish");
    machine.delete(3, by_name("a/b")).unwrap();
    machine.now = 1_000 + delete_grace_ms();
    machine.apply(Tick).unwrap();
    assert_eq!(deleted(&machine, "a/b", 9), [restored.file.0], "the others are too old");
    assert_eq!(restore(&mut machine, 4), Err(Refusal::NotFound));
}

#[test]
fn removed_files_are_listed_by_name_and_the_latest_first() {
    let mut machine = Machine::with_nodes(3);
    let mut remove = |text: &str| {
        let file = machine.upload(text, 0).file.0;
        machine.delete(file.into(), by_name(text)).unwrap();
        machine.now += 1;
        file
    };
    let [b, first, below, second, longer] = ["b", "a", "a/c", "a", "ab"].map(&mut remove);
    for limit in 1..6 {
        assert_eq!(deleted(&machine, "", limit), [second, first, below, longer, b]);
        assert_eq!(deleted(&machine, "a/", limit), [below]);
    }
    // The upload that is committed last replaces the newer version, and is then deleted in the same millisecond.
    let [old, new] = [1, 2].map(|nonce| {
        let request = CreateFile { replace: Replace::Any, ..create_request(nonce, "c") };
        machine.create(request, &[1, 2, 3]).unwrap().file
    });
    machine.apply(commit_request(new, 2, 0, vec![])).unwrap();
    machine.apply(commit_request(old, 1, 0, vec![])).unwrap();
    machine.delete(99, by_name("c")).unwrap();
    assert_eq!(deleted(&machine, "c", 9), [old.0, new.0]);
}

#[test]
fn a_file_is_deleted_by_its_id_too() {
    let mut machine = Machine::with_nodes(3);
    let info = machine.upload("a/b", 1);
    assert_eq!(machine.delete(1, FileTarget::Id(info.file)), Ok(info.clone()));
    assert_eq!(machine.delete(2, FileTarget::Id(info.file)), Err(Refusal::NotFound));
    assert_eq!(machine.bytes_of(&[ENTRIES.number(), DIRECTORIES.number()]), 0, "no name and no directory is left");
}

#[test]
fn only_committed_files_can_be_deleted() {
    let mut machine = Machine::with_nodes(3);
    let open = machine.open(1, "open");
    machine.upload("a/b", 1);
    for target in [by_name("a"), by_name("open"), by_name("a/c"), by_name("a/b/c"), FileTarget::Id(open)] {
        assert_eq!(machine.delete(1, target.clone()), Err(Refusal::NotFound), "{target:?}");
    }
}

#[test]
fn a_retried_delete_does_not_remove_what_came_later() {
    let mut machine = Machine::with_nodes(3);
    let first = machine.upload("a", 1);
    let tried = machine.now;
    machine.delete_tried_at(1, by_name("a"), tried).unwrap();
    let second = machine.upload("a", 2);
    machine.now += REQUEST_KEPT_MS;
    assert_eq!(machine.delete_tried_at(1, by_name("a"), tried), Ok(first));
    machine.now += 1;
    assert_eq!(machine.delete_tried_at(1, by_name("a"), tried), Err(Refusal::OutcomeUnknown));
    assert_eq!(machine.delete_tried_at(2, by_name("a"), tried), Err(Refusal::OutcomeUnknown));
    assert_eq!(machine.stat("a"), Ok(second));
}

#[test]
fn each_entry_drops_some_expired_outcomes() {
    let mut machine = Machine::with_nodes(3);
    let count = REQUESTS_EXPIRED_PER_ENTRY_MAX + 3;
    for request in 0..count {
        machine.now += 1;
        machine.upload("a", 0);
        machine.delete(request as u128, by_name("a")).unwrap();
    }
    assert_eq!(kept(&machine), count);
    assert!(needs_ticks(&machine.state, ClusterTime(machine.now)).unwrap());
    // All but the last two have expired.
    machine.now += REQUEST_KEPT_MS - 1;
    machine.apply(Tick).unwrap();
    assert_eq!(kept(&machine), 3);
    machine.apply(Tick).unwrap();
    assert_eq!(kept(&machine), 2);
    machine.state.touched.set(0);
    machine.apply(Tick).unwrap();
    assert_eq!(machine.state.touched.get(), 1, "only the counters are read if nothing has expired");
}

#[test]
fn a_refused_entry_drops_expired_outcomes_too() {
    let mut machine = Machine::with_nodes(3);
    machine.upload("a", 0);
    machine.delete(1, by_name("a")).unwrap();
    machine.now += REQUEST_KEPT_MS + 1;
    assert_eq!(machine.delete(2, by_name("a")), Err(Refusal::NotFound));
    assert_eq!(kept(&machine), 0);
    assert!(!needs_ticks(&machine.state, ClusterTime(machine.now)).unwrap());
}

#[test]
fn when_an_outcome_is_dropped_early_its_retry_is_refused() {
    let by_number = |machine: &mut Machine| {
        machine.tamper(|state| REQUEST_ORDER.skip_to(state, REQUESTS_KEPT_MAX).unwrap());
    };
    let by_size =
        |machine: &mut Machine| set_counters(machine, |counters| counters.request_bytes = REQUESTS_KEPT_BYTES_MAX);
    for fill in [by_number as fn(&mut Machine), by_size] {
        let mut machine = Machine::with_nodes(3);
        for request in 0..2 {
            machine.now += 10;
            machine.upload("a", 0);
            machine.delete(request, by_name("a")).unwrap();
        }
        let tried = machine.now;
        fill(&mut machine);
        machine.now += 10;
        machine.upload("a", 0);
        machine.delete(2, by_name("a")).unwrap();
        assert_eq!(kept(&machine), 2);
        let present = machine.upload("a", 1);
        assert_eq!(machine.delete_tried_at(0, by_name("a"), tried - 10), Err(Refusal::OutcomeUnknown));
        assert!(machine.delete_tried_at(1, by_name("a"), tried).is_ok(), "the next answer is kept still");
        assert_eq!(machine.stat("a"), Ok(present));
    }
}

#[test]
fn the_size_of_kept_outcomes_is_counted() {
    let mut machine = Machine::with_nodes(3);
    for request in 0..20_u128 {
        machine.now += 1;
        let text = "x".repeat(1 + request as usize * 10);
        machine.upload(&text, 0);
        machine.delete(request, by_name(&text)).unwrap();
    }
    let counted = Cell::new(0);
    set_counters(&mut machine, |counters| counted.set(counters.request_bytes));
    let stored = machine.bytes_of(&[REQUESTS.number(), REQUEST_ORDER.number()]) as u64;
    assert!((stored..stored + 20 * 32).contains(&counted.get()), "{counted:?} for {stored} bytes");
    machine.now += REQUEST_KEPT_MS * 2;
    for _ in 0..3 {
        machine.apply(Tick).unwrap();
    }
    set_counters(&mut machine, |counters| counted.set(counters.request_bytes));
    assert_eq!((counted.get(), machine.bytes_of(&[REQUESTS.number(), REQUEST_ORDER.number()])), (0, 0));
}

#[test]
fn time_never_goes_back() {
    let mut machine = Machine::with_nodes(0);
    machine.now = 50;
    machine.apply(Tick).unwrap();
    machine.now = 20;
    machine.apply(Tick).unwrap();
    assert_eq!(time(&machine.state).unwrap(), ClusterTime(50));
}

#[test]
fn cluster_time_stays_close_to_the_leaders_clock() {
    let mut machine = Machine::with_nodes(3);
    machine.upload("a", 1);
    let behind = |machine: &Machine, by| needs_ticks(&machine.state, ClusterTime(machine.now + by)).unwrap();
    assert!(!behind(&machine, STATE_TIME_BEHIND_MAX_MS - 1), "nothing waits for it");
    assert!(behind(&machine, STATE_TIME_BEHIND_MAX_MS));
    // A request with the time of the state before its next tick is not taken for a retry.
    let tried = machine.now;
    machine.now += STATE_TIME_BEHIND_MAX_MS + CLUSTER_TIME_KEPT_MS;
    assert!(machine.delete_tried_at(1, by_name("a"), tried).is_ok());
}

#[test]
fn a_moved_file_is_not_deleted_under_its_old_name() {
    let mut machine = Machine::with_nodes(3);
    let info = machine.upload("inbox/a", 1);
    machine.rename(1, "inbox", "archive").unwrap();
    assert_eq!(machine.apply(delete_files(2, "inbox/", &[info.file])), Ok(vec![]));
    assert!(machine.stat("archive/a").is_ok());
    assert_eq!(machine.apply(delete_files(3, "archive/", &[info.file])), Ok(vec![info.file]));
    assert_eq!(machine.stat("archive/a"), Err(Refusal::NotFound));
}

fn delete_files(request: u128, prefix: &str, files: &[FileId]) -> Once<DeleteFiles> {
    let (request, first_tried) = (RequestId(request), ClusterTime(0));
    RequestKey { id: request, first_tried }.of(DeleteFiles { prefix: prefix.to_owned(), files: files.to_vec() })
}

#[test]
fn one_request_deletes_many_files_once() {
    let mut machine = Machine::with_nodes(3);
    let files: Vec<FileId> = (1..=5).map(|file| machine.upload(&format!("a/{file}"), file).file).collect();
    machine.delete(1, by_name("a/2")).unwrap();
    let request = delete_files(2, "a/", &[files[0], files[1], files[2], FileId(99), files[0]]);
    let deleted = Ok(vec![files[0], files[2]]);
    assert_eq!(machine.apply(request.clone()), deleted);
    assert_eq!(machine.list("", None, 10).entries.len(), 2);
    assert_eq!(machine.apply(request), deleted, "a retry gets the same reply");
    let too_many = delete_files(3, "a/", &vec![files[3]; DELETED_FILES_MAX + 1]);
    assert_eq!(machine.apply(too_many), Err(Refusal::Malformed));
    assert_eq!(machine.apply(delete_files(4, &"a".repeat(NAME_BYTES_MAX + 1), &files)), Err(Refusal::Malformed));
    assert!(machine.stat("a/4").is_ok());
}
