//! Checks that a change of rights, keys or quotas, or a purge, writes its event in the same entry.

use super::access::user;
use super::*;
use crate::id::KeyId;
use crate::limit::EVENTS_PAGE_MAX;

/// Returns the decisions in the event log, as a client of this format level sees them.
fn decisions(machine: &Machine, level: FormatLevel) -> Vec<Decision> {
    events(&machine.state, 0, level).unwrap().into_iter().map(|(_, event)| event.decision).collect()
}

/// Uploads and deletes the file `text`, then purges `prefix`.
fn purge_new_file(machine: &mut Machine, text: &str, prefix: &str) {
    machine.upload(text, 1);
    machine.remove(text);
    machine.purge(prefix);
}

/// From format level 2 on, an administrative change records its event in the same log entry.
#[test]
fn each_change_has_its_event_in_the_same_entry_from_the_second_level_on() {
    for level in [FormatLevel::FIRST, FormatLevel::SECOND] {
        let mut machine = Machine::at_level(level, 3);
        machine.once(AddUser { name: "alice".to_owned(), home: None }).unwrap();
        machine.make_directory(1, "d").unwrap();
        machine.grant("d", user("alice"), "read").unwrap();
        machine.set_quota("d", quota::files(5));
        purge_new_file(&mut machine, "d/a", "d/");
        machine.once(CheckedRevokeKey { key: KeyId([1; 16]), sender: KeyId([2; 16]) }).unwrap();

        let logged_decisions = decisions(&machine, level);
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
        assert!(
            if level == FormatLevel::FIRST { logged_decisions.is_empty() } else { is_complete },
            "{logged_decisions:?}"
        );
    }
}

#[test]
fn a_retry_a_refusal_and_a_request_that_changes_nothing_have_no_event() {
    let mut machine = Machine::with_nodes(3);
    let add = || AddUser { name: "alice".to_owned(), home: None };

    // Only the first request adds the user. The second has the same request id, so it is a retry.
    for _ in 0..2 {
        machine.apply(machine.key(1).of(add())).unwrap();
    }
    // A new request for the same user is refused, and the purge finds nothing.
    machine.once(add()).unwrap_err();
    machine.purge("a");

    assert_eq!(decisions(&machine, FormatLevel::NEWEST).len(), 1);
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
    assert_eq!(
        Vec::from_iter(decisions(&machine, FormatLevel::NEWEST).into_iter().map(files)),
        [2, 1, 1]
    );
}

/// Events that an old client cannot decode are skipped, even if they fill more than a page.
#[test]
fn an_older_client_gets_the_events_after_any_number_that_it_cannot_decode() {
    let mut machine = Machine::with_nodes(3);
    for number in 0..=EVENTS_PAGE_MAX {
        purge_new_file(&mut machine, &number.to_string(), &number.to_string());
    }
    machine.once(AddUser { name: "alice".to_owned(), home: None }).unwrap();

    assert!(matches!(decisions(&machine, FormatLevel::FIRST)[..], [Decision::UserAdded { .. }]));
}
