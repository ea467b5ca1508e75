//! Tests disabled administrators, and the privileges that a recovery must not bring back.

use super::super::recovery::recovered;
use super::*;

fn set_disabled(user: &str, is_disabled: bool) -> ChangeUser {
    ChangeUser { name: user.into(), is_disabled: Some(is_disabled), ..ChangeUser::default() }
}

/// Gives or withdraws all privileges of alice and of storage node 4.
fn set_privileges(machine: &mut Machine, are_given: bool) {
    let limit = if are_given { 9 } else { 2 };
    let mode = if are_given { NodeMode::Active } else { NodeMode::Removed };

    machine
        .once(ChangeUser { lock_days: Some(limit), ..set_disabled("alice", !are_given) })
        .unwrap();
    machine.once(SetBucketLimit { user: "alice".into(), buckets: limit }).unwrap();
    machine.once(alice_in_team(are_given)).unwrap();
    machine.once(SetNodeMode { node: NodeId(4), mode }).unwrap();
}

#[test]
fn a_recovery_keeps_only_the_privileges_that_both_the_backup_and_the_lost_state_had() {
    let privileges = |machine: &Machine| {
        let user = USERS.get(&machine.state, "alice".to_owned()).unwrap();
        (user, node(&machine.state, NodeId(4)).unwrap().unwrap().mode)
    };
    let mut original = founded();
    original.register(3, 3, 3).unwrap();
    original.register(4, 4, 4).unwrap();
    set_privileges(&mut original, true);
    assert_eq!(revocations(&original.state, 0).unwrap(), []);

    let mut withdrawn = original.clone();
    set_privileges(&mut withdrawn, false);
    let mut given_back = withdrawn.clone();
    set_privileges(&mut given_back, true);

    assert_eq!(privileges(&recovered(original.clone(), &withdrawn)), privileges(&withdrawn));
    assert_eq!(privileges(&recovered(original.clone(), &given_back)), privileges(&original));
    assert_eq!(privileges(&recovered(withdrawn.clone(), &given_back)), privileges(&withdrawn));
}

#[test]
fn a_disabled_administrator_is_refused_even_if_the_backup_lacks_the_user() {
    let backup = with_stolen_key();
    let mut machine = backup.clone();
    machine.once(AddUser { name: "carol".into(), ..AddUser::default() }).unwrap();
    assert_eq!(machine.once_with_key(2, set_disabled("carol", true)), Err(Refusal::OwnAccess));
    machine.once(set_disabled("carol", true)).unwrap();

    for mut machine in [recovered(backup, &machine), machine] {
        assert_eq!(
            machine.once_with_key(2, set_disabled("carol", false)),
            Err(Refusal::UserDisabled { user: "carol".into() })
        );
        assert_eq!(machine.state_of(2), Some(CredentialState::Disabled));
    }
}
