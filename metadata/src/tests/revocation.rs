//! The revocation list.

use super::*;
use dfs_core::limit::{REVOCATIONS_MAX, REVOCATIONS_PAGE_MAX};
use dfs_core::types::id::KeyId;

fn key(number: u128) -> KeyId {
    KeyId(number.to_be_bytes())
}

fn apply_as<C: LogCommand>(
    machine: &mut Machine,
    caller: Caller,
    command: C,
) -> Result<C::Outcome, Refusal> {
    let entry = Entry::new(ClusterTime(machine.now), machine.leadership, caller, command);
    machine.execute(entry).map(|outcome| C::outcome(outcome).unwrap())
}

/// Revokes the key `revoked` as an administrator who uses the key `sender`. Returns true if it was
/// still valid.
fn revoke(machine: &mut Machine, sender: u128, revoked: u128) -> Result<bool, Refusal> {
    let request = machine.key(machine.log.len() as u128);
    let command = request.of(CheckedRevokeKey { key: key(revoked), sender: key(sender) });
    apply_as(machine, Caller::Admin("root".to_owned()), command)
}

/// Adds entries to the revocation list, and returns how many were new.
fn record(machine: &mut Machine, entries: &[Revoked]) -> Result<u64, Refusal> {
    apply_as(machine, Caller::Cluster, RecordRevocations { entries: entries.to_vec() })
}

#[test]
fn the_list_has_each_entry_once_in_the_order_of_arrival() {
    let mut machine = Machine::checked();
    let entries =
        [Revoked::User("bob".to_owned()), Revoked::Member(NodeId(3)), Revoked::Key(key(7))];

    assert_eq!(record(&mut machine, &entries[..2]), Ok(2));
    // Key 1 revokes key 7 twice, and only the first time adds an entry.
    assert_eq!((revoke(&mut machine, 1, 7), revoke(&mut machine, 1, 7)), (Ok(true), Ok(false)));
    assert_eq!(record(&mut machine, &entries), Ok(0));

    assert_eq!(revocations(&machine.state, 0).unwrap(), entries);
    assert_eq!(revocations(&machine.state, 2).unwrap(), entries[2..]);
    assert_eq!(revocations(&machine.state, u64::MAX).unwrap(), []);

    assert!(entries.iter().all(|entry| is_revoked(&machine.state, entry).unwrap()));
    for other in [Revoked::User("bo".to_owned()), Revoked::Member(NodeId(7)), Revoked::Key(key(3))]
    {
        assert!(!is_revoked(&machine.state, &other).unwrap(), "{other}");
    }
}

/// Administrators cannot revoke themselves, and of two who revoke each other, only the first
/// succeeds.
#[test]
fn one_admin_remains_whatever_admins_revoke() {
    let mut machine = Machine::checked();
    assert_eq!(revoke(&mut machine, 1, 1), Err(Refusal::OwnAccess));
    assert_eq!(revoke(&mut machine, 1, 2), Ok(true));
    assert_eq!(
        revoke(&mut machine, 2, 1),
        Err(Refusal::Revoked),
        "it was sent before the other one was applied"
    );

    let own_name = RecordRevocations { entries: vec![Revoked::User("root".to_owned())] };
    assert_eq!(
        apply_as(&mut machine, Caller::Admin("root".to_owned()), own_name),
        Err(Refusal::OwnAccess)
    );
}

#[test]
fn pages_and_the_list_have_limits() {
    let mut machine = Machine::with_nodes(1);
    let longest: Vec<_> =
        (0..REVOCATIONS_PAGE_MAX).map(|number| Revoked::User(format!("{number:064}"))).collect();
    record(&mut machine, &longest).unwrap();
    revoke(&mut machine, 1, 2).unwrap();
    // The first page is full, so it lacks the key that was just revoked.
    assert_eq!(revocations(&machine.state, 0).unwrap(), longest);

    let full =
        record::Counters { revocations: REVOCATIONS_MAX, ..counters(&machine.state).unwrap() };
    machine.tamper(|state| COUNTERS.put(state, (), &full));
    // With a full list, revoking key 2 again is harmless, but the new key 3 is refused.
    assert_eq!(
        (revoke(&mut machine, 1, 2), revoke(&mut machine, 1, 3)),
        (Ok(false), Err(Refusal::TooManyRevocations))
    );
}
