//! Deleting files, and the stored request outcomes that make retries safe.

use super::super::record::Counters;
use super::*;
use dfs_core::limit::{
    CLUSTER_TIME_KEPT_MS, DELETED_FILES_MAX, REQUEST_KEPT_MS, REQUESTS_EXPIRED_PER_ENTRY_MAX,
    REQUESTS_KEPT_BYTES_MAX, REQUESTS_KEPT_MAX, STATE_TIME_BEHIND_MAX_MS,
};

/// Returns the number of request outcomes that are kept for retries.
fn kept_outcomes(machine: &Machine) -> usize {
    machine.state.pairs.keys().filter(|key| key[0] == REQUESTS.number()).count()
}

/// Changes the stored counters without a log entry.
fn set_counters(machine: &mut Machine, change: impl Fn(&mut Counters)) {
    let key = COUNTERS.encode(&());
    let mut counters = Counters::from_bytes(&machine.state.pairs[&key[..]]).unwrap();
    change(&mut counters);
    machine.state.pairs.insert(key.to_vec(), counters.to_bytes(FormatLevel::NEWEST));
}

#[test]
fn a_deleted_name_is_gone_and_free_again() {
    let mut machine = Machine::with_nodes(3);
    let info = machine.upload("a/b/c", 1);
    machine.upload("a/d", 1);

    let deleted = machine.delete(1, "a/b/c").unwrap();
    assert_eq!(deleted, FileInfo { links: 0, changed: deleted.changed, ..info });
    assert_eq!(machine.stat("a/b/c"), Err(Refusal::NotFound));
    assert_eq!(machine.names(), ["a/d"]);
    assert_eq!(counters(&machine.state).unwrap().files, 1);

    machine.upload("a/b", 1);
    assert_eq!(machine.names(), ["a/b", "a/d"], "the directory went with its last entry");
}

#[test]
fn a_name_is_deleted_only_if_it_has_the_expected_file() {
    let mut machine = Machine::checked();
    let old = machine.upload("a/b", 1);
    let new = machine.send(new_file("a/b", Expect::Any, 1)).unwrap();

    let mut delete = |expected| {
        machine
            .once(DeleteFile { path: path("a/b"), expected: Some(expected) })
            .map(|info| info.inode)
    };
    assert_eq!(
        [old.inode, new.inode, new.inode].map(&mut delete),
        [Err(Refusal::NotFound), Ok(new.inode), Err(Refusal::NotFound)]
    );
    assert_eq!(machine.row_count(ENTRIES.number()), 0, "no name and no directory is left");
}

#[test]
fn only_committed_files_can_be_deleted() {
    let mut machine = Machine::with_nodes(3);
    machine.open(1, "open");
    machine.upload("a/b", 1);

    for text in ["a", "open", "a/c", "a/b/c"] {
        assert_eq!(machine.delete(1, text), Err(Refusal::NotFound), "{text}");
    }
}

#[test]
fn a_retried_delete_does_not_remove_what_came_later() {
    let mut machine = Machine::with_nodes(3);
    machine.upload("a", 1);
    let first_tried_ms = machine.now;
    let first = machine.delete_tried_at(1, "a", first_tried_ms).unwrap();
    let second = machine.upload("a", 2);

    // Request 1 is retried. It gets its stored result until that expires, and is refused
    // afterwards.
    machine.now += REQUEST_KEPT_MS;
    assert_eq!(machine.delete_tried_at(1, "a", first_tried_ms), Ok(first));

    machine.now += 1;
    assert_eq!(machine.delete_tried_at(1, "a", first_tried_ms), Err(Refusal::OutcomeUnknown));
    assert_eq!(machine.delete_tried_at(2, "a", first_tried_ms), Err(Refusal::OutcomeUnknown));
    assert_eq!(machine.stat("a"), Ok(second));
}

#[test]
fn each_entry_drops_some_expired_outcomes() {
    let mut machine = Machine::with_nodes(3);
    let count = REQUESTS_EXPIRED_PER_ENTRY_MAX + 3;
    for request in 0..count {
        machine.now += 1;
        machine.make_directory(request as u128, "a").unwrap();
    }
    assert_eq!(kept_outcomes(&machine), count);
    assert!(needs_ticks(&machine.state, ClusterTime(machine.now)).unwrap());

    // All but the last two have expired, which is one more than a single entry may drop.
    machine.now += REQUEST_KEPT_MS - 1;
    machine.apply(Tick).unwrap();
    assert_eq!(kept_outcomes(&machine), 3);
    machine.apply(Tick).unwrap();
    assert_eq!(kept_outcomes(&machine), 2);

    machine.state.touched.set(0);
    machine.execute(Entry { caller: Caller::Cluster, ..machine.entry(Tick) }).unwrap();
    assert_eq!(
        machine.state.touched.get(),
        2,
        "only the counters and the level are read if nothing has expired"
    );
}

#[test]
fn a_refused_entry_drops_expired_outcomes_too() {
    let mut machine = Machine::with_nodes(3);
    machine.upload("a", 0);
    machine.delete(1, "a").unwrap();

    machine.now += REQUEST_KEPT_MS + 1;
    assert_eq!(machine.delete(2, "a"), Err(Refusal::NotFound));
    assert_eq!(kept_outcomes(&machine), 0);
    assert!(!needs_ticks(&machine.state, ClusterTime(machine.now)).unwrap());
}

/// If a stored result is evicted early, a retry of its request gets `OutcomeUnknown` and does not
/// run again.
#[test]
fn when_an_outcome_is_dropped_early_its_retry_is_refused() {
    // Either the number of outcomes or their total size reaches its limit.
    let by_number = |machine: &mut Machine| {
        machine.tamper(|state| REQUEST_ORDER.skip_to(state, REQUESTS_KEPT_MAX).unwrap());
    };
    let by_size = |machine: &mut Machine| {
        set_counters(machine, |counters| counters.request_bytes = REQUESTS_KEPT_BYTES_MAX)
    };
    let request =
        |number: u64| request_key(number.into(), 10 * number).of(new_file("a", Expect::Any, 0));

    for fill in [by_number as fn(&mut Machine), by_size] {
        let mut machine = Machine::with_nodes(3);
        let mut results = Vec::new();
        // The table is full when request 3 arrives, which evicts the result of request 1.
        for number in 1..=3 {
            if number == 3 {
                fill(&mut machine);
            }
            machine.now += 10;
            results.push(machine.apply(request(number)).unwrap());
        }

        assert_eq!(kept_outcomes(&machine), 2);
        assert_eq!(machine.apply(request(1)), Err(Refusal::OutcomeUnknown));
        assert_eq!(
            machine.apply(request(2)).as_ref(),
            Ok(&results[1]),
            "the next result is still kept"
        );
        assert_eq!(machine.stat("a").as_ref(), Ok(&results[2].file));
    }
}

#[test]
fn the_size_of_kept_outcomes_is_counted() {
    let mut machine = Machine::with_nodes(3);
    for request in 0..20_u128 {
        machine.now += 1;
        let text = "x".repeat(1 + request as usize * 10);
        machine.upload(&text, 0);
        machine.delete(request, &text).unwrap();
    }

    // `set_counters` serves only to read the counter here.
    let counted_bytes = Cell::new(0);
    set_counters(&mut machine, |counters| counted_bytes.set(counters.request_bytes));
    let stored_bytes = machine.bytes_of(&[REQUESTS.number(), REQUEST_ORDER.number()]) as u64;
    // The counter may overestimate each of the 40 outcomes by less than 32 bytes.
    assert!(
        (stored_bytes..stored_bytes + 40 * 32).contains(&counted_bytes.get()),
        "{counted_bytes:?} for {stored_bytes} bytes"
    );

    machine.now += REQUEST_KEPT_MS * 2;
    for _ in 0..5 {
        machine.apply(Tick).unwrap();
    }
    set_counters(&mut machine, |counters| counted_bytes.set(counters.request_bytes));
    assert_eq!(
        (counted_bytes.get(), machine.bytes_of(&[REQUESTS.number(), REQUEST_ORDER.number()])),
        (0, 0)
    );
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
    machine.wait(REQUEST_KEPT_MS + 1);

    let needs_tick_after = |machine: &Machine, lag_ms| {
        needs_ticks(&machine.state, ClusterTime(machine.now + lag_ms)).unwrap()
    };
    assert!(!needs_tick_after(&machine, STATE_TIME_BEHIND_MAX_MS - 1), "nothing waits for it");
    assert!(needs_tick_after(&machine, STATE_TIME_BEHIND_MAX_MS));

    // A new request can carry a cluster time that lags this far behind. It must not be refused as
    // an expired retry.
    let first_tried_ms = machine.now;
    machine.now += STATE_TIME_BEHIND_MAX_MS + CLUSTER_TIME_KEPT_MS;
    assert!(machine.delete_tried_at(1, "a", first_tried_ms).is_ok());
}

#[test]
fn a_pause_of_the_leader_does_not_age_requests() {
    let mut machine = Machine::with_nodes(3);
    for name in ["executed", "lost", "forgotten"] {
        machine.upload(name, 1);
    }
    let first_tried_ms = machine.now;
    let executed = machine.delete_tried_at(1 << 100, "executed", first_tried_ms).unwrap();

    // The second pause begins before any client could retry.
    for _ in 0..2 {
        let began = ClusterTime(machine.now);
        machine.now += 4 * REQUEST_KEPT_MS;
        machine.apply(crate::RecordPause { began }).unwrap();
        machine.apply(Tick).unwrap();
    }
    assert_eq!(machine.delete_tried_at(1 << 100, "executed", first_tried_ms), Ok(executed));
    assert!(machine.delete_tried_at(2 << 100, "lost", first_tried_ms).is_ok());

    machine.now += REQUEST_KEPT_MS + 1;
    let late = machine.delete_tried_at(3 << 100, "forgotten", first_tried_ms);
    assert_eq!(late, Err(Refusal::OutcomeUnknown));
}

#[test]
fn a_moved_file_is_not_deleted_under_its_old_name() {
    let mut machine = Machine::with_nodes(3);
    let info = machine.upload("inbox/a", 1);
    machine.rename(1, "inbox", "archive").unwrap();

    assert_eq!(machine.apply(delete_files(2, &[("inbox/a", info.inode)])), Ok(vec![false]));
    assert!(machine.stat("archive/a").is_ok());

    assert_eq!(machine.apply(delete_files(3, &[("archive/a", info.inode)])), Ok(vec![true]));
    assert_eq!(machine.stat("archive/a"), Err(Refusal::NotFound));
}

/// Returns a request that deletes each name if it still refers to the given inode.
fn delete_files(request: u128, files: &[(&str, InodeId)]) -> Once<DeleteFiles> {
    let files = files
        .iter()
        .map(|(text, inode)| DeleteFile { path: path(text), expected: Some(*inode) })
        .collect();
    request_key(request, 0).of(DeleteFiles { files })
}

#[test]
fn one_request_deletes_many_files_once() {
    let mut machine = Machine::checked();
    let files =
        ["a/1", "a/2", "a/3", "a/4", "a/5"].map(|text| (text, machine.upload(text, 1).inode));
    machine.delete(1, "a/2").unwrap();

    // `a/2` is already gone, `a/4` has another inode, and `a/1` is listed twice.
    let request = delete_files(2, &[files[0], files[1], files[2], ("a/4", InodeId(99)), files[0]]);
    let expected = Ok(vec![true, false, true, false, false]);
    assert_eq!(machine.apply(request.clone()), expected);
    assert_eq!(machine.names(), ["a/4", "a/5"]);
    assert_eq!(machine.apply(request), expected, "a retry gets the same reply");

    assert_eq!(
        machine.apply(delete_files(3, &[files[3]; DELETED_FILES_MAX + 1])),
        Err(Refusal::Malformed)
    );
    assert!(machine.stat("a/4").is_ok());
}
