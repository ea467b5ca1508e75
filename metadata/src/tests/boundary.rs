//! Requests at a limit and just beyond it, and requests that no correct client sends.

use super::access::user;
use super::joining::{enrolment, invite, issuer};
use super::*;
use crate::record::Counters;
use dfs_core::limit::*;
use dfs_core::model::{InvitationInfo, InvitedRole, JoinRefusal, KeyHolder, RevokeIssuers};
use dfs_core::placement::location::Location;
use dfs_core::settings::{CLUSTER_SETTINGS, InvalidSettings, SettingChange};
use dfs_core::types::id::{History, KeyId, Role, SessionId};
use std::ops::Range;

fn key(number: usize) -> KeyId {
    KeyId((number as u128).to_be_bytes())
}

#[test]
fn each_setting_is_refused_just_outside_of_its_bounds() {
    let mut machine = Machine::with_nodes(REPLICATION_MAX.into());
    for setting in CLUSTER_SETTINGS {
        let valid_values = [setting.min, setting.max, setting.default()];
        let invalid_values =
            setting.min.checked_sub(1).into_iter().chain(setting.max.checked_add(1));

        for value in invalid_values.chain(valid_values) {
            let result = machine
                .once(ChangeSettings { changes: vec![SettingChange { key: setting.key, value }] });
            let is_outside =
                matches!(result, Err(Refusal::Settings(InvalidSettings::OutOfBounds { .. })));
            assert_eq!(is_outside, !valid_values.contains(&value), "{}: {result:?}", setting.name);
        }
    }
}

#[test]
fn lists_in_commands_have_a_limit() {
    let mut machine = Machine::with_nodes(1);
    machine.once(AddUser { name: "alice".to_owned(), ..AddUser::default() }).unwrap();

    // Send three commands whose lists are exactly at their limit, and then one item too long.
    for excess in [0, 1] {
        let users = vec!["alice".to_owned(); CHANGED_MEMBERS_MAX + excess];
        let membership_result =
            machine.once(SetMembership { group: "staff".to_owned(), users, is_member: true });

        let expired_uploads = vec![UploadNonce(1); UPLOADS_CHECKED_AT_ONCE + excess];
        let reclaim_result =
            machine.apply(ReclaimSpace { expired_uploads, ..ReclaimSpace::default() });

        let record =
            dfs_formats::Catalog::default().sample::<wire::membership::InventoryRecord>().value;
        let records = vec![record; DROPPED_COPIES_MAX + excess];
        let alive = BTreeSet::new();
        let uncount_result = machine.apply(UncountCopies {
            node: NodeId(1),
            incarnation: Incarnation(1),
            records,
            alive,
            is_one_per_host: false,
        });

        let refusals = [Refusal::TooLarge, Refusal::Malformed, Refusal::Malformed];
        let expected = if excess > 0 { refusals.map(Some) } else { [None, None, None] };
        assert_eq!([membership_result.err(), reclaim_result.err(), uncount_result.err()], expected);
    }
}

#[test]
fn sessions_reserved_ranges_and_issuers_have_a_limit() {
    let mut machine = Machine::with_nodes(0);
    // Leave space for one more session, and try to open two.
    let nearly_full_counters =
        Counters { sessions: SESSIONS_MAX - 1, ..counters(&machine.state).unwrap() };
    machine.tamper(|state| COUNTERS.put(state, (), &nearly_full_counters));
    let refusals = [0, 1].map(|_| machine.once(OpenSession { label: String::new() }).err());
    assert_eq!(refusals, [None, Some(Refusal::TooManyLocks)]);

    // One reservation too many succeeds, but the stored list does not grow beyond its limit.
    for _ in 0..=RESERVED_RANGES_MAX {
        machine.apply(ReserveIds { random: 0 }).unwrap();
    }
    assert_eq!(counters(&machine.state).unwrap().reserved.len(), RESERVED_RANGES_MAX);

    for number in 0..ISSUERS_MAX {
        machine.once(issuer(number as u8)).unwrap();
    }
    assert_eq!(machine.once(issuer(200)), Err(Refusal::TooLarge));
}

#[test]
fn invitations_have_a_limit_and_name_a_possible_user() {
    let mut machine = Machine::with_nodes(0);
    machine.once(AddUser { name: "gone".to_owned(), ..AddUser::default() }).unwrap();
    machine.once(RemoveUser { name: "gone".to_owned() }).unwrap();

    // Invites `user` with the key `number`. Returns false if that invitation already exists.
    let mut add = |number, user: &str| {
        let role = InvitedRole::User(user.to_owned());
        let expires = WallTime(2);
        let by = "root".to_owned();
        let info = InvitationInfo {
            key: key(number),
            role,
            uses: 1,
            used: 0,
            expires,
            by,
            by_key: key(0),
            is_revoked: false,
        };
        machine.apply(AddInvitation { info, now: WallTime(1) })
    };

    assert_eq!(add(1, "a b"), Err(Refusal::Malformed));
    assert_eq!(add(1, "gone"), Err(Refusal::UserRemoved { user: "gone".to_owned() }));
    assert_eq!([add(1, "alice"), add(1, "alice")], [Ok(true), Ok(false)]);

    for number in 2..=INVITATIONS_MAX {
        assert_eq!(add(number, "alice"), Ok(true));
    }
    assert_eq!(add(0, "alice"), Err(JoinRefusal::TooManyInvitations.into()));
}

#[test]
fn a_host_has_a_valid_name_and_a_limited_number_of_nodes() {
    let mut machine = Machine::with_nodes(0);
    invite(&mut machine, 1, InvitedRole::Metadata, 9);

    // The numbers are keys: 1 is the invitation's, 10 the host's, and 11 the node's.
    let first = enrolment(1, 10, &[(Role::Metadata, 11)]);
    assert_eq!(
        machine.apply(Enrol { name: "a b".to_owned(), ..first.clone() }),
        Err(Refusal::Malformed)
    );
    assert_eq!(
        machine.apply(enrolment(1, 10, &[(Role::Storage, 11)])),
        Err(JoinRefusal::OtherRole.into())
    );
    machine.apply(first).unwrap();

    // Adds one storage node to the host for each key number.
    let mut add_disks = |numbers: Range<usize>| {
        let nodes = numbers.map(|number| (Role::Storage, key(number))).collect();
        machine.apply(Enrol { nodes, ..enrolment(10, 10, &[]) }).map(drop)
    };
    assert_eq!(add_disks(1..JOINED_NODES_MAX + 2), Err(Refusal::TooLarge));

    // Fill the host up to its limit.
    for start in (1..HOST_NODES_MAX).step_by(JOINED_NODES_MAX) {
        add_disks(start..HOST_NODES_MAX.min(start + JOINED_NODES_MAX)).unwrap();
    }
    assert_eq!(add_disks(5000..5001), Err(JoinRefusal::TooManyNodes.into()));
    let holder =
        KeyHolder { role: Role::Storage, name: "5000".to_owned(), host: Some("oak".to_owned()) };
    assert_eq!(
        machine.apply(RecordHolder { key: key(5000), holder }),
        Err(JoinRefusal::TooManyNodes.into())
    );
}

#[test]
fn a_revoked_key_does_not_join_and_a_taken_host_name_gets_a_number() {
    let mut machine = Machine::with_nodes(0);
    // The numbers stand for keys: 1 and 2 are invitations, and the larger ones try to join.
    invite(&mut machine, 1, InvitedRole::Admin("second".to_owned()), 9);
    machine.once(CheckedRevokeKey { key: KeyId([10; 16]), sender: key(0) }).unwrap();
    assert_eq!(machine.apply(enrolment(1, 10, &[])), Err(Refusal::Revoked));
    assert_eq!(machine.apply(enrolment(1, 11, &[])).unwrap().holders[0].role, Role::Admin);

    // `enrolment` takes the invitation's key, the host's key and the host's nodes. The third host
    // asks for the taken name `oak`, and gets a suffix that is still unused.
    invite(&mut machine, 2, InvitedRole::Storage, 9);
    for (holder, requested_name, assigned_name) in
        [(20, "oak", "oak"), (30, "oak-3", "oak-3"), (40, "oak", "oak-4")]
    {
        let command = Enrol {
            name: requested_name.to_owned(),
            ..enrolment(2, holder, &[(Role::Storage, holder + 1)])
        };
        assert_eq!(machine.apply(command).unwrap().holders[0].host.as_deref(), Some(assigned_name));
    }
}

/// Rotating the certificate issuer after a disaster recovery revokes all issuers from before it.
#[test]
fn a_rotation_after_a_recovery_revokes_the_issuers_of_earlier_histories() {
    let mut machine = Machine::with_nodes(0);
    let history = History::default().next([], START, 7);
    machine
        .state
        .write(crate::recovery::begin_history(&machine.state, history, SECRET, START, 0).unwrap());
    machine.now = counters(&machine.state).unwrap().time.0;

    machine.once(issuer(1)).unwrap();
    machine.apply(RevokeIssuers { before: issuer(1).id }).unwrap();
    assert!(is_revoked(&machine.state, &Revoked::IssuersBefore(history)).unwrap());
}

#[test]
fn a_removed_node_can_only_become_active_and_a_location_has_valid_names() {
    let mut machine = Machine::with_nodes(4);
    let modes = [NodeMode::Removed, NodeMode::Removed, NodeMode::Draining, NodeMode::Active];
    let results = modes.map(|mode| machine.once(SetNodeMode { node: NodeId(4), mode }).err());
    assert_eq!(results, [None, None, Some(Refusal::NodeRemoved), None]);

    // Repeat node 1's registration with a space in the host name.
    let Command::RegisterNode(register) = machine.log[1].command.clone() else {
        panic!("a node has registered")
    };
    let location = Location { host: "a b".to_owned(), ..Location::default() };
    assert_eq!(machine.apply(RegisterNode { location, ..register }), Err(Refusal::Malformed));
}

#[test]
fn requests_about_what_does_not_exist_change_nothing() {
    let mut machine = Machine::with_nodes(3);
    // `Ok(false)` and `Ok(None)` mean that the command had no effect.
    assert_eq!(machine.once(RaiseLevel { level: FormatLevel::OLDEST }), Ok(false));
    assert_eq!(machine.apply(EndSession { session: SessionId(99) }), Ok(None));
    let abort = |blob| AbortUpload { blob, nonce: None };
    assert_eq!(machine.apply(abort(BlobNumber(99))), Ok(false));

    let open = machine.open(1, "open");
    let file = machine.upload("a", 1);
    let change = SetReplication { target: FileTarget::Revision(file.revision()), copies: Some(2) };
    assert_eq!(machine.once(change), Err(Refusal::Malformed));

    // At level 4, the bit 0x80 is not a valid right.
    let mut old_machine = Machine::at_level(FormatLevel::BASE, 0);
    let directory = FileTarget::Inode(InodeId::ROOT);
    let added = wire::decode(&[0x80]).unwrap();
    let grant = ChangeGrant { directory, principal: user("alice"), added, removed: Rights::NONE };
    assert_eq!(old_machine.once(grant), Err(Refusal::Malformed));

    // To an ordinary user, another user's upload looks the same as a missing one.
    machine.user = "mallory";
    assert_eq!(
        [BlobNumber(99), open].map(|blob| machine.apply(abort(blob))),
        [const { Err(Refusal::UploadGone) }; 2]
    );
    let quota = SetQuota {
        target: FileTarget::Inode(InodeId::ROOT),
        change: super::quota::files(1).into(),
    };
    assert_eq!(machine.once(quota), Err(Refusal::NotPermitted));
}
