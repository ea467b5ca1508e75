//! A batch has the effect of its changes' own entries.

use super::*;
use dfs_core::limit::{BATCH_CHANGES_MAX, CLIENT_CLOCK_AHEAD_MAX_MS, REQUEST_KEPT_MS};

#[test]
fn a_batch_writes_the_same_rows_as_single_entries() {
    let mut machine = with_tree();
    machine.take_snapshot("top", "s").unwrap();
    machine.set_quota("top", quota::files(100));
    machine.operation = OperationId(7);
    let commit = machine.stage(new_file("top/a/x", Expect::Absent, 10));
    let changes = [
        mkdir("top/a", None),
        Change::Commit(Box::new(commit)),
        Change::MoveName(MoveName { replaces: true, ..move_of("top/a/x", "top/d/f") }),
        touch(machine.inode("top/e/h")),
        unlink("top/e/h"),
        rmdir("top/a"),
    ];
    let entry = machine.mount_entry(ALICE, machine.batch_of(None, changes));
    let entry = Entry { caller: machine.caller(), ..entry };

    let mut unbatched = machine.clone();
    let outcome = machine.execute(entry.clone()).unwrap();
    assert_eq!(outcome.applied_parts(), 6);

    // Each form is also a retry of the other.
    for part in entry.parts() {
        assert_eq!(
            unbatched.execute(part.clone().into_owned()),
            machine.execute(part.into_owned())
        );
    }
    assert_eq!(unbatched.execute(entry), Ok(outcome));

    // Only the number of entries differs.
    let history = counters(&machine.state).unwrap().history;
    let totals = inspect::Counters { history, ..counters(&unbatched.state).unwrap() };
    unbatched.tamper(|state| COUNTERS.put(state, (), &totals));
    assert_eq!(machine.state.pairs, unbatched.state.pairs);
}

#[test]
fn a_refusal_ends_a_batch_and_skips_its_step() {
    let (mut machine, id) = with_delegation(WriteBack);
    machine.set_quota("top/e", quota::files(1));
    let session = machine.as_user("alice", |machine| {
        machine.once(OpenSession { label: "mount".to_owned() }).unwrap()
    });
    machine.apply(EndSession { session }).unwrap();

    // A name in use, a missing right, a full quota, and an ended session.
    let cases = [("top/d/f", None), ("x", None), ("top/e/x", None), ("top/d/x", Some(session))];
    for (text, session) in cases {
        let mut machine = machine.clone();
        let mut batch = machine.batch_of(None, ["top/d/first", text, "top/d/last"].map(create));
        batch.changes[1].key.session = session;
        batch.delegation = Return(id);

        let reply = machine.send_batch(ALICE, batch);
        assert!(reply.refusal.is_some() && reply.grant.is_some(), "{text}");
        assert_eq!(reply.results.len(), 1);
        assert_eq!(counters(&machine.state).unwrap().files, 4);
    }
}

#[test]
fn a_batch_needs_a_mount_and_stops_when_its_reply_is_full() {
    let mut machine = with_tree();
    assert_eq!(machine.apply(machine.batch_of(None, [])), Err(Refusal::Malformed));

    // A change by id is short, but its result has the whole path.
    let long_path = format!("top/{}", vec!["x".repeat(200); 20].join("/"));
    let change = touch(machine.upload(&long_path, 1).inode);
    let oversized_batch = machine.batch_of(None, vec![change.clone(); BATCH_CHANGES_MAX + 1]);
    assert_eq!(
        machine.execute(machine.mount_entry(ALICE, oversized_batch)),
        Err(Refusal::Malformed)
    );

    let mut batch = machine.batch_of(None, vec![change; BATCH_CHANGES_MAX]);
    batch.delegation = machine.extension(ALICE, WriteBack, "top/d");
    let reply = machine.send_batch(ALICE, batch);
    assert!((1..BATCH_CHANGES_MAX).contains(&reply.results.len()));
    assert!(reply.refusal.is_none() && reply.grant.is_none());
}

#[test]
fn batches_expire_results_as_fast_as_they_add_them() {
    let mut machine = with_tree();
    let changes = vec![touch(machine.inode("top/d/f")); BATCH_CHANGES_MAX];
    machine.send_batch(ALICE, machine.batch_of(None, changes.clone()));

    machine.now += REQUEST_KEPT_MS + 1;
    machine.send_batch(ALICE, machine.batch_of(None, changes));
    assert_eq!(machine.row_count(REQUESTS.number()), BATCH_CHANGES_MAX);
}

#[test]
fn a_directory_takes_a_reserved_id_once() {
    let mut machine = with_tree();
    let id = machine.as_user("alice", |machine| machine.once(ReserveInodes)).unwrap().start;
    let not_reserved = Err(Refusal::InodeNotReserved);

    assert_eq!(machine.send_change(BOB, None, mkdir("top/a", Some(id))), not_reserved);
    machine.send_change(ALICE, None, mkdir("top/a", Some(id))).unwrap();
    assert_eq!(machine.inode("top/a"), id);
    assert_eq!(machine.send_change(ALICE, None, mkdir("top/b", Some(id))), not_reserved);
}

#[test]
fn a_deferred_ctime_lies_between_the_grant_and_now() {
    let mut machine = with_tree();
    machine.now = 1000;
    let mut batch = machine.batch_of(None, [create("top/d/first")]);
    batch.delegation = machine.extension(ALICE, WriteBack, "top/d");
    let id = machine.send_batch(ALICE, batch).grant.unwrap().id;

    let texts = ["top/d/early", "top/d/honest", "top/d/late"];
    let mut batch = machine.batch_of(Some(id), texts.map(create));
    for (change, time) in batch.changes.iter_mut().zip([0, 1500, 2 * CLIENT_CLOCK_AHEAD_MAX_MS]) {
        change.key.time = file_time(time);
    }

    let mut entry = machine.mount_entry(ALICE, batch);
    let digest = entry.request_digest();
    entry.set_wall_time(WallTime(START.0 + 2000));
    assert_eq!(entry.request_digest(), digest);

    machine.execute(entry).unwrap();
    let times = texts.map(|text| machine.stat(text).unwrap().changed);
    assert_eq!(times, [1000, 1500, 2000].map(file_time));
}
