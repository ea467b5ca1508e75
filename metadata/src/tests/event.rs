//! Checks that a change of rights, keys or quotas, or a purge, writes its event in the same entry.

use super::access::user;
use super::*;
use dfs_core::types::id::KeyId;

/// Returns the decisions in the event log.
fn decisions(machine: &Machine) -> Vec<Decision> {
    events(&machine.state, 0, FormatLevel::NEWEST)
        .unwrap()
        .into_iter()
        .map(|(_, event)| event.decision)
        .collect()
}

/// Uploads and deletes the file `text`, then purges `prefix`.
fn purge_new_file(machine: &mut Machine, text: &str, prefix: &str) {
    machine.upload(text, 1);
    machine.remove(text);
    machine.purge(prefix);
}

#[test]
fn each_change_has_its_event_in_the_same_entry() {
    let mut machine = Machine::with_nodes(3);
    machine.once(AddUser { name: "alice".to_owned(), ..AddUser::default() }).unwrap();
    machine.make_directory(1, "d").unwrap();
    machine.grant("d", user("alice"), "read").unwrap();
    machine.set_quota("d", quota::files(5));
    purge_new_file(&mut machine, "d/a", "d/");
    machine.once(CheckedRevokeKey { key: KeyId([1; 16]), sender: KeyId([2; 16]) }).unwrap();

    let logged_decisions = decisions(&machine);
    let is_complete = matches!(
        &logged_decisions[..],
        [
            Decision::UserAdded { .. },
            Decision::GrantChanged { .. },
            Decision::QuotaChanged { .. },
            Decision::Purged { files: 1, .. },
            Decision::KeyRevoked { by, .. },
        ] if by == ADMIN
    );
    assert!(is_complete, "{logged_decisions:?}");
}

#[test]
fn a_retry_a_refusal_and_a_request_that_changes_nothing_have_no_event() {
    let mut machine = Machine::with_nodes(3);
    let add = || AddUser { name: "alice".to_owned(), ..AddUser::default() };

    // Only the first request adds the user. The second has the same request id, so it is a retry.
    for _ in 0..2 {
        machine.apply(machine.key(1).of(add())).unwrap();
    }
    // A new request for the same user is refused, and the purge finds nothing.
    machine.once(add()).unwrap_err();
    machine.purge("a");

    assert_eq!(decisions(&machine).len(), 1);
}

/// Back-to-back purges of the same prefix share one event. Another prefix or a pause starts a new
/// one.
#[test]
fn the_entries_of_one_purge_share_an_event() {
    let mut machine = Machine::with_nodes(3);
    for (text, prefix, pause) in [("a1", "a", 0), ("a2", "a", 0), ("b", "b", 1000), ("b", "b", 0)] {
        purge_new_file(&mut machine, text, prefix);
        machine.wait(pause);
    }

    let files = |decision| if let Decision::Purged { files, .. } = decision { files } else { 0 };
    assert_eq!(Vec::from_iter(decisions(&machine).into_iter().map(files)), [2, 1, 1]);
}
