//! Tests which keys a recovered cluster accepts, and how it gets its lost revocations back.

use super::super::recovery::{recover, recovered};
use super::*;
use crate::recovery::admit_administrator;

/// The time of the recoveries, in seconds.
const AT: u64 = 1_800_000_000;

/// Builds a storage node's report that it has saved `saved` entries of the revocation list.
fn list_report(machine: &Machine, id: u64, saved: u64) -> RecordListReport {
    RecordListReport {
        node: NodeId(id),
        incarnation: node(&machine.state, NodeId(id)).unwrap().unwrap().incarnation,
        saved,
    }
}

/// Records that storage node `id` has saved `saved` entries of the revocation list.
fn report_list(machine: &mut Machine, id: u64, saved: u64) {
    machine.apply(list_report(machine, id, saved)).unwrap();
}

/// Records a key's first use. Returns false if the key has to wait for admission.
fn use_key(machine: &mut Machine, presented: &PresentedKey) -> Result<bool, Refusal> {
    machine.apply(RecordKeyUse { presented: presented.clone() })
}

/// Builds the command that records the first use of key `id`, by node 1 of `role` on host `oak`.
///
/// The key's certificate is `age_ms` old.
fn root_key(id: u8, role: Role, age_ms: u64) -> RecordRootKey {
    let holder = KeyHolder { role, name: "1".into(), host: Some("oak".into()) };
    let signed_after = Some(WallTime(START.0 - age_ms));
    RecordRootKey {
        presented: PresentedKey { key: key(id), holder, signed_after, is_member: true },
    }
}

/// Of several keys for one node, the newest certificate wins, even if an older one is used later.
#[test]
fn a_key_that_was_replaced_before_its_first_use_is_revoked_and_replaces_nothing() {
    use CredentialState::{Revoked as Ended, Valid};
    for role in [Role::Metadata, Role::Storage, Role::Host] {
        let mut machine = founded();
        // Each pair is (key, age of its certificate in ms).
        let uses = [(14, 9000), (34, 1000), (24, 5000)]
            .map(|(id, age)| machine.apply(root_key(id, role, age)));
        assert_eq!(uses, [Ok(true), Ok(true), Ok(false)]);
        assert_eq!([14, 34].map(|id| machine.state_of(id).unwrap()), [Ended, Valid]);
        assert!(is_revoked(&machine.state, &Revoked::Key(key(24))).unwrap());
    }
}

#[test]
fn a_replaced_key_is_revoked_at_its_first_request() {
    for role in [Role::Metadata, Role::Storage, Role::Host] {
        let mut machine = founded();
        machine.apply(root_key(14, role, 5000)).unwrap();
        let plan = |age_ms, name: &str| {
            let RecordRootKey { mut presented } = root_key(24, role, age_ms);
            presented.holder = KeyHolder { role, name: name.to_owned(), host: None };
            crate::plan_superseded_key(&machine.state, &presented).unwrap()
        };

        // A newer key, and the key of another node, are not affected.
        assert_eq!([plan(1000, "1"), plan(9000, "2")], [None, None]);
        let revocation = plan(9000, "1").unwrap();
        assert_eq!(machine.apply(revocation), Ok(false));
        assert!(is_revoked(&machine.state, &Revoked::Key(key(24))).unwrap());
    }
}

#[test]
fn an_unknown_key_of_a_metadata_node_waits_until_the_node_is_a_member() {
    let mut machine = founded();
    recover(&mut machine, AT);

    // `use_key` returns false while the key has to wait, and true once it is admitted.
    let ghost = presented(3, Role::Metadata, "4");
    assert_eq!(
        query(check_raft_peer(&machine.state, &ghost)),
        Err(Refusal::KeyNotAdmitted { key: ghost.key })
    );
    assert_eq!(use_key(&mut machine, &ghost), Ok(false));
    assert_eq!(use_key(&mut machine, &PresentedKey { is_member: true, ..ghost }), Ok(true));
    assert_eq!(admission_waits(&machine.state).unwrap().keys, 0);
}

/// After a recovery, only the recovering administrator (key 7) is served, until each storage node
/// has sent back its revocation list, or was removed or skipped.
#[test]
fn only_the_recorded_administrator_is_served_until_each_list_has_returned_or_is_abandoned() {
    let mut machine = founded();
    machine.register(3, 3, 3).unwrap();
    machine.register(4, 4, 4).unwrap();
    let stale_report = list_report(&machine, 1, 0);

    recover(&mut machine, AT);
    let admin = RecoveryAdmin { key: key(7), name: "rescuer".into(), host: None };
    machine.state.write(admit_administrator(&machine.state, &admin).unwrap());

    let check = |machine: &Machine, id| query(check_lists_returned(&machine.state, Some(key(id))));
    assert_eq!(
        query(judge_public_key(&machine.state, &presented(7, Role::Admin, "rescuer"))),
        Ok(PublicKeyVerdict::Listed)
    );
    assert_eq!(check(&machine, 7), Ok(()));

    assert_eq!(
        machine.apply(stale_report),
        Err(Refusal::StaleIncarnation),
        "it was for the earlier history"
    );
    assert_eq!(
        check(&machine, ROOT),
        Err(Refusal::RevocationsAwaited { first: NodeId(1), nodes: 4 })
    );

    // Nodes 1 and 2 return their lists and node 3 is removed, which leaves only node 4.
    for node in 1..=2 {
        report_list(&mut machine, node, 0);
    }
    machine.once(SetNodeMode { node: NodeId(3), mode: NodeMode::Removed }).unwrap();
    assert_eq!(admission_waits(&machine.state).unwrap().lists, [NodeId(4)]);

    assert_eq!(
        machine.apply(SkipRevocationLists { nodes: vec![NodeId(9)] }),
        Err(Refusal::UnknownNode)
    );
    assert!(check(&machine, ROOT).is_err());
    machine.apply(SkipRevocationLists { nodes: vec![NodeId(4)] }).unwrap();
    assert_eq!(check(&machine, ROOT), Ok(()));
}

#[test]
fn an_unknown_key_of_a_client_waits_for_an_administrator() {
    let mut machine = founded();
    recover(&mut machine, AT);

    let unknown_keys = [
        presented(3, Role::Admin, "root"),
        presented(4, Role::Client, "alice"),
        presented(5, Role::Gateway, "1"),
    ];
    // The first use puts a key on the waiting list (`Ok(false)`), and later uses are refused.
    for ghost in &unknown_keys {
        assert_eq!(use_key(&mut machine, ghost), Ok(false));
        assert_eq!(
            query(judge_public_key(&machine.state, ghost)),
            Err(Refusal::KeyNotAdmitted { key: ghost.key })
        );
        assert_eq!(use_key(&mut machine, ghost), Err(Refusal::KeyNotAdmitted { key: ghost.key }));
    }

    assert_eq!(
        (admission_waits(&machine.state).unwrap().keys, machine.state_of(3)),
        (3, Some(CredentialState::Waiting))
    );
    // A storage node's key does not have to wait.
    assert_eq!(use_key(&mut machine, &presented(6, Role::Storage, "9")), Ok(true));

    let admit = |machine: &mut Machine, id| {
        machine.once_with_key(ROOT, AdmitKey { key: key(id), holder: None })
    };
    machine.revoke_with(ROOT, 3);
    // Key 3 was revoked, key 4 is admitted (a repeat has no effect), and key 8 was never seen.
    assert_eq!(
        [3, 4, 4, 8].map(|id| admit(&mut machine, id)),
        [Err(Refusal::NotFound), Ok(true), Ok(false), Err(Refusal::NotFound)]
    );

    assert_eq!(use_key(&mut machine, &unknown_keys[0]), Err(Refusal::Revoked));
    assert_eq!(
        query(judge_public_key(&machine.state, &unknown_keys[1])),
        Ok(PublicKeyVerdict::Listed)
    );
    assert!(renewable_holder(&machine.state, key(4)).is_ok());
    assert_eq!(admission_waits(&machine.state).unwrap().keys, 1);

    machine.revoke_with(ROOT, 4);
    assert_eq!(admit(&mut machine, 4), Err(Refusal::KeyRevoked { key: key(4) }));
}

/// After a recovery, an unknown key is admitted at once only if its certificate was signed since
/// then.
#[test]
fn the_authority_lets_a_key_in_only_with_a_certificate_from_after_the_recovery() {
    let mut machine = founded();
    recover(&mut machine, AT);

    // The recovery happened at `AT` seconds. Both commands that record a key apply the same rule.
    for (id, signed, is_accepted) in [(3, AT * 1000 - 1, false), (4, AT * 1000, true)] {
        let signed = |id| PresentedKey {
            signed_after: Some(WallTime(signed)),
            ..presented(id, Role::Admin, "bob")
        };
        assert_eq!(machine.apply(RecordRootKey { presented: signed(id) }), Ok(is_accepted));
        assert_eq!(use_key(&mut machine, &signed(id + 10)), Ok(is_accepted));
    }
}

/// Revocations that a backup lacks take effect again when storage nodes send them back.
#[test]
fn returned_revocations_end_access_keys_rights_and_users_again() {
    let mut machine = founded();
    machine.invite_and_enrol(ROOT, 2, InvitedRole::Admin("carol".into()), &[]);
    machine.once(AddUser { name: "bob".into(), ..AddUser::default() }).unwrap();
    let signers = [(ROOT, "revoked"), (2, "made"), (ROOT, "kept")]
        .map(|(by, id)| machine.access_key_with(by, id));
    machine.change_rights(ROOT, "list,read,write", "");
    let mut restored = machine.clone();

    // The backup in `restored` misses the following five revocations.
    machine.once(RevokeAccessKey { id: "revoked".parse().unwrap() }).unwrap();
    machine.revoke_with(ROOT, 2);
    machine.once(RemoveUser { name: "bob".into() }).unwrap();
    machine.change_rights(ROOT, "", "read,write");
    machine
        .once(MakeDirectory { path: path("lost"), attributes: START.into(), is_exclusive: false })
        .unwrap();
    let directory = by_name("lost");
    let principal = Principal::Group(EVERYONE.into());
    machine.grant("lost", principal.clone(), "all").unwrap();
    machine
        .once(ChangeGrant { directory, principal, added: Rights::NONE, removed: Rights::ALL })
        .unwrap();
    let returned_list = RecordRevocations { entries: revocations(&machine.state, 0).unwrap() };

    recover(&mut restored, AT);
    let mut granted_again = restored.clone();
    assert_eq!(restored.apply(returned_list.clone()), Ok(5));
    assert_eq!(signers.map(|signer| restored.accepts(&signer)), [false, false, true]);
    assert!(!USERS.contains(&restored.state, "bob".to_owned()).unwrap());
    let rights = |machine: &Machine| {
        Vec::from_iter(
            GRANTS
                .referred(&machine.state, InodeId::ROOT)
                .unwrap()
                .0
                .values()
                .map(Rights::to_string),
        )
    };
    assert_eq!(rights(&restored), ["list"]);

    // A grant from after the recovery is not undone by an older revocation.
    granted_again.change_rights(ROOT, "all", "");
    granted_again.apply(returned_list).unwrap();
    assert_eq!(rights(&granted_again), ["list,read,write,manage"]);
}

/// Key 34 replaces a metadata node's key 14. Revocation lists signed with key 14 stay valid until
/// every storage node has saved a newer list.
#[test]
fn the_lost_key_of_a_metadata_node_is_revoked_and_its_signatures_count_until_all_nodes_have_others()
{
    let mut machine = founded();
    for id in [14, 34] {
        machine.apply(root_key(id, Role::Metadata, 0)).unwrap();
    }
    assert_eq!(
        [14, 34].map(|id| machine.state_of(id).unwrap()),
        [CredentialState::Revoked, CredentialState::Valid]
    );

    // Storage node 1 has saved the list's one new entry, and node 2 has not.
    report_list(&mut machine, 1, 1);
    report_list(&mut machine, 2, 0);
    assert!(is_replaced_signer(&machine.state, key(14)).unwrap(), "node 2 has an older list");

    report_list(&mut machine, 2, 1);
    assert!(!is_replaced_signer(&machine.state, key(14)).unwrap());
}

#[test]
fn a_key_of_a_metadata_node_that_its_host_does_not_list_is_shown_as_replaced() {
    let mut machine = Machine::with_nodes(0);
    let holder = KeyHolder { role: Role::Metadata, name: "1".into(), host: Some("oak".into()) };
    machine.tamper(|state| crate::state::HOLDERS.put(state, key(14), &holder));

    let states = Vec::from_iter(machine.credentials().into_iter().map(|info| info.state));
    assert_eq!(states, [CredentialState::Replaced]);
}

#[test]
fn a_withdrawal_that_does_not_fit_in_the_list_makes_a_recovery_wait_for_an_administrator() {
    use dfs_core::limit::{ADMIN_REVOCATIONS_MAX, REVOCATIONS_MAX, UNLISTED_PERIOD_MS};
    use dfs_core::model::WithdrawalKind;
    let waits = |machine: &Machine| query(check_rights_confirmed(&machine.state)).is_err();

    for revocations in [ADMIN_REVOCATIONS_MAX, REVOCATIONS_MAX] {
        let mut machine = founded();
        machine.change_rights(ROOT, "list,read", "");
        let before_overflow = machine.clone();
        assert!(!waits(&recovered(before_overflow.clone(), &machine)));

        let mut full = counters(&machine.state).unwrap();
        full.revocations = revocations;
        machine.tamper(|state| COUNTERS.put(state, (), &full));
        machine.change_rights(ROOT, "", "read");
        let between_withdrawals = machine.clone();
        machine.change_rights(ROOT, "", "list");
        assert_eq!(counters(&machine.state).unwrap().revocations, revocations + 1);

        for backup in [before_overflow, between_withdrawals] {
            let mut restored = recovered(backup, &machine);
            assert!(waits(&restored));
            assert_eq!(restored.apply(ConfirmRecovery { kind: WithdrawalKind::Rights }), Ok(true));
            assert!(!waits(&restored));
        }

        // A later backup has all of them, unless the list has no space left to show that.
        machine.wait(UNLISTED_PERIOD_MS + 1);
        machine.change_rights(ROOT, "read", "");
        assert_eq!(waits(&recovered(machine.clone(), &machine)), revocations == REVOCATIONS_MAX);
    }
}
