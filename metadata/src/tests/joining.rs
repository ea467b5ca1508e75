//! Invitations, hosts, the issuer, and a cluster that begins with one disk.

use super::*;
use dfs_core::model::{
    InvitationInfo, InvitedRole, JoinRefusal, KeyHolder, NodeMode, PrivateKey, RemoveHost,
    RevokeInvitation, RevokeIssuers, Revoked, SetIssuer, SetNodeMode,
};
use dfs_core::placement::quorum::WriteQuorum;
use dfs_core::types::id::{KeyId, Role};
use dfs_core::types::time::WallTime;

const NOW: WallTime = WallTime(1000);

fn key(number: u8) -> KeyId {
    KeyId([number; 16])
}

/// Adds the invitation `id`, made by `root` with key 98. It expires 1 ms after [`NOW`].
pub fn invite(machine: &mut Machine, id: u8, role: InvitedRole, uses: u32) {
    let expires = WallTime(NOW.0 + 1);
    let by = "root".to_owned();
    let info = InvitationInfo {
        key: key(id),
        role,
        uses,
        used: 0,
        expires,
        by,
        by_key: key(98),
        is_revoked: false,
    };
    assert_eq!(machine.apply(AddInvitation { info, now: NOW }), Ok(true));
}

/// Builds a request to enrol the key `holder` and its nodes' keys under the host name `oak`.
///
/// `sender` is the key that authorises the request: an invitation, or the host's own key.
pub fn enrolment(sender: u8, holder: u8, nodes: &[(Role, u8)]) -> Enrol {
    let nodes = nodes.iter().map(|(role, id)| (*role, key(*id))).collect();
    Enrol { sender: key(sender), holder: key(holder), name: "oak".to_owned(), nodes, now: NOW }
}

/// Enrols the key `holder` and its `nodes`, authorised by the key `sender`. Returns their assigned
/// names, separated by commas.
fn join(
    machine: &mut Machine,
    sender: u8,
    holder: u8,
    nodes: &[(Role, u8)],
) -> Result<String, Refusal> {
    let holders = machine.apply(enrolment(sender, holder, nodes))?.holders;
    Ok(holders.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "))
}

/// Builds a request to install a fake certificate issuer with the key `number`.
pub fn issuer(number: u8) -> SetIssuer {
    SetIssuer { certificate: vec![number], id: key(number), key: PrivateKey([number; 32]) }
}

/// Joining again with the same keys returns the same names, and does not use up the invitation.
#[test]
fn a_use_is_counted_once_and_the_same_keys_get_the_same_names() {
    let mut machine = Machine::with_nodes(2);
    // Invitation 1 has two uses. `join` takes the authorising key, the host's key (10, 20, ...) and
    // the keys of the host's nodes.
    invite(&mut machine, 1, InvitedRole::Storage, 2);
    let disks = [(Role::Storage, 11), (Role::Storage, 12)];

    for _ in 0..3 {
        assert_eq!(join(&mut machine, 1, 10, &disks).unwrap(), "host oak, storage-3, storage-4");
    }

    assert_eq!(join(&mut machine, 1, 20, &disks), Err(JoinRefusal::KeyInUse.into()));
    assert_eq!(
        join(&mut machine, 1, 20, &[(Role::Metadata, 21)]),
        Err(JoinRefusal::OtherRole.into())
    );
    assert_eq!(join(&mut machine, 1, 20, &[(Role::Storage, 21)]).unwrap(), "host oak-2, storage-5");
    assert_eq!(join(&mut machine, 1, 30, &[(Role::Storage, 31)]), Err(JoinRefusal::UsedUp.into()));
    assert_eq!(join(&mut machine, 1, 10, &[(Role::Storage, 13)]), Err(JoinRefusal::UsedUp.into()));
    assert!(join(&mut machine, 1, 10, &disks).is_ok(), "a repetition needs no use");

    // A host adds a disk with its own key. A node's key or a gateway's host cannot do that.
    assert_eq!(join(&mut machine, 10, 10, &[(Role::Storage, 13)]).unwrap(), "host oak, storage-6");
    assert_eq!(
        join(&mut machine, 11, 11, &[(Role::Storage, 14)]),
        Err(JoinRefusal::UnknownHost.into())
    );
    invite(&mut machine, 2, InvitedRole::Gateway, 1);
    join(&mut machine, 2, 40, &[(Role::Gateway, 41)]).unwrap();
    assert_eq!(
        join(&mut machine, 40, 40, &[(Role::Storage, 42)]),
        Err(JoinRefusal::OtherRole.into())
    );
}

/// An invitation stops working when it expires, when it or its author is revoked, or after a
/// recovery.
#[test]
fn an_invitation_ends_with_its_time_its_revocation_its_author_and_a_recovery() {
    // Each case invalidates invitation 1, which `root` made with key 98, and gives the expected
    // refusal.
    type Ending = fn(&mut Machine, &mut Enrol);
    let endings: [(Ending, JoinRefusal); 5] = [
        (|_, command| command.now.0 += 1, JoinRefusal::Expired),
        (
            |machine, _| assert_eq!(machine.apply(RevokeInvitation { key: key(1) }), Ok(true)),
            JoinRefusal::Revoked,
        ),
        (
            |machine, _| {
                assert_eq!(
                    machine
                        .apply(RecordRevocations { entries: vec![Revoked::User("root".into())] }),
                    Ok(1)
                )
            },
            JoinRefusal::Revoked,
        ),
        (
            |machine, _| {
                assert_eq!(
                    machine.once(CheckedRevokeKey { key: key(98), sender: key(99) }),
                    Ok(true)
                )
            },
            JoinRefusal::Revoked,
        ),
        (|machine, _| _ = super::recovery::recover(machine, 0), JoinRefusal::UnknownInvitation),
    ];

    for (end, refusal) in endings {
        let mut machine = Machine::with_nodes(0);
        let mut command = enrolment(1, 10, &[]);
        invite(&mut machine, 1, InvitedRole::Admin("bob".into()), 1);

        end(&mut machine, &mut command);
        assert_eq!(machine.apply(command), Err(refusal.into()));
    }
}

#[test]
fn only_a_known_key_that_is_not_barred_is_renewed() {
    let mut machine = Machine::with_nodes(3);
    // Keys 1 and 2 are invitations, 10 is a host, 11 its storage node, and 20 is alice.
    invite(&mut machine, 1, InvitedRole::Storage, 1);
    invite(&mut machine, 2, InvitedRole::User("alice".into()), 1);
    join(&mut machine, 1, 10, &[(Role::Storage, 11)]).unwrap();
    join(&mut machine, 2, 20, &[]).unwrap();

    let renew = |machine: &Machine, id| {
        query(renewable_holder(&machine.state, key(id))).map(|holder| holder.to_string())
    };

    // An attempt to record another holder for alice's key has no effect.
    let holder = KeyHolder { role: Role::Admin, name: "mallory".into(), host: None };
    machine.apply(RecordHolder { key: key(20), holder }).unwrap();
    assert_eq!(
        [1, 11, 20].map(|id| renew(&machine, id)),
        [Err(JoinRefusal::UnknownKey.into()), Ok("storage-4".into()), Ok("client alice".into())]
    );

    // The host can be removed only after its storage node, number 4.
    machine.register(4, 4, 4).unwrap();
    let remove = || RemoveHost { name: "oak".into() };
    assert!(matches!(machine.once(remove()), Err(Refusal::Join(JoinRefusal::HostHasNode(_)))));

    machine.once(SetNodeMode { node: NodeId(4), mode: NodeMode::Removed }).unwrap();
    machine.apply(RecordRevocations { entries: vec![Revoked::User("alice".into())] }).unwrap();
    assert_eq!(
        [11, 20].map(|id| renew(&machine, id)),
        [Err(Refusal::NodeRemoved), Err(Refusal::Revoked)]
    );

    machine.once(remove()).unwrap();
    assert!([10, 11].iter().all(|id| is_revoked(&machine.state, &Revoked::Key(key(*id))).unwrap()));
}

/// A removed metadata node knows the issuer's private key, so that issuer is flagged until it is
/// replaced and revoked.
#[test]
fn a_removed_metadata_node_exposes_the_issuers_until_they_are_revoked() {
    let mut machine = Machine::with_nodes(0);
    // Returns, for each issuer, whether a removed node knows its private key.
    let exposed = |machine: &Machine| {
        issuers(&machine.state)
            .unwrap()
            .iter()
            .map(|info| info.known_to.is_some())
            .collect::<Vec<_>>()
    };
    let revoke = |machine: &mut Machine, id| {
        machine.once(CheckedRevokeKey { key: key(id), sender: key(99) })
    };

    machine.once(issuer(1)).unwrap();
    machine.apply(RecordRevocations { entries: vec![Revoked::Member(NodeId(2))] }).unwrap();
    assert_eq!(revoke(&mut machine, 1), Err(JoinRefusal::IssuerInUse.into()));

    machine.once(issuer(2)).unwrap();
    assert_eq!(exposed(&machine), [true, false]);
    assert_eq!(
        [1, 2, 3].map(|id| is_replaced(&machine.state, key(id), Default::default()).unwrap()),
        [true, false, false]
    );

    assert_eq!(machine.apply(RevokeIssuers { before: key(2) }), Ok(vec![key(1)]));
    assert_eq!(
        machine.apply(RevokeIssuers { before: key(1) }),
        Ok(Vec::new()),
        "an earlier rotation ends late"
    );
    assert_eq!(
        (exposed(&machine), query(signing_issuer(&machine.state))),
        (vec![false], Ok(issuer(2)))
    );
    assert_eq!(machine.once(issuer(1)), Err(JoinRefusal::ForeignIssuer.into()));
}

/// Keys signed directly by the root authority are recorded under their host, and replace its older
/// keys.
#[test]
fn keys_that_the_root_has_certified_become_those_of_their_host() {
    let mut machine = Machine::with_nodes(0);
    // Records that key `id` belongs to the node or host `name` on the machine `oak`.
    let record = |machine: &mut Machine, id, role, name: &str| {
        let holder = KeyHolder { role, name: name.into(), host: Some("oak".into()) };
        machine.apply(RecordHolder { key: key(id), holder })
    };

    record(&mut machine, 11, Role::Storage, "7").unwrap();
    record(&mut machine, 10, Role::Host, "3").unwrap();
    assert_eq!(join(&mut machine, 10, 10, &[(Role::Storage, 12)]).unwrap(), "host oak, storage-8");
    assert_eq!(record(&mut machine, 20, Role::Host, "4"), Err(JoinRefusal::NameInUse.into()));

    // The machine loses its keys, and gets new ones.
    record(&mut machine, 30, Role::Host, "3").unwrap();
    record(&mut machine, 31, Role::Storage, "7").unwrap();
    assert_eq!(
        query(renewable_holder(&machine.state, key(11))),
        Err(JoinRefusal::UnknownKey.into())
    );
    assert_eq!(
        join(&mut machine, 10, 10, &[(Role::Storage, 13)]),
        Err(JoinRefusal::UnknownHost.into())
    );

    // The lost keys are refused if they turn up again.
    assert_eq!(record(&mut machine, 10, Role::Host, "3"), Err(Refusal::Revoked));
    assert_eq!(record(&mut machine, 11, Role::Storage, "7"), Err(Refusal::Revoked));

    // Key 34 replaces key 14 of metadata node 2.
    for id in [14, 34] {
        record(&mut machine, id, Role::Metadata, "2").unwrap();
    }
    assert_eq!(record(&mut machine, 14, Role::Metadata, "2"), Err(Refusal::Revoked));
    assert_eq!(query(renewable_holder(&machine.state, key(14))), Err(Refusal::Revoked));
    assert!(is_revoked(&machine.state, &Revoked::Key(key(14))).unwrap());
    assert!([30, 31, 34].iter().all(|id| renewable_holder(&machine.state, key(*id)).is_ok()));

    machine.once(RemoveHost { name: "oak".into() }).unwrap();
    assert!(
        [12, 30, 31, 34]
            .iter()
            .all(|id| is_revoked(&machine.state, &Revoked::Key(key(*id))).unwrap())
    );
}

#[test]
fn a_backup_has_no_key_of_an_issuer() {
    let mut machine = Machine::with_nodes(0);
    machine.once(issuer(1)).unwrap();

    let mut entry = machine.log.last().unwrap().clone();
    entry.command.hide_secrets();
    assert_eq!(
        entry.command,
        Command::SetIssuer(SetIssuer { key: PrivateKey::HIDDEN, ..issuer(1) })
    );
}

/// Returns a cluster whose first host has these disks, of which only the first has registered.
fn founded(disks: &[(Role, u8)]) -> Machine {
    let mut machine = Machine::with_nodes(0);
    invite(&mut machine, 1, InvitedRole::Storage, 1);
    join(&mut machine, 1, 10, disks).unwrap();
    machine.register(1, 1, 1).unwrap();
    machine
}

#[test]
fn one_copy_is_enough_only_until_the_cluster_has_had_a_second_disk() {
    // `founded` enrols a host with these disks, and registers the first. The quorum is one only if
    // exactly one disk was enrolled.
    let write_quorum = |machine: &Machine| quorum(&machine.state, 3).unwrap();
    assert_eq!(
        write_quorum(&founded(&[(Role::Storage, 11), (Role::Storage, 12)])),
        WriteQuorum::anywhere(2)
    );
    assert_eq!(write_quorum(&Machine::with_nodes(1)), WriteQuorum::anywhere(2));

    let mut machine = founded(&[(Role::Storage, 11)]);
    assert_eq!(write_quorum(&machine), WriteQuorum::anywhere(1));
    machine.register(2, 2, 2).unwrap();
    assert_eq!(write_quorum(&machine), WriteQuorum::anywhere(2));
}

/// An upload that began when the cluster had one disk needs two replicas to commit once there is a
/// second.
#[test]
fn uploads_to_the_only_disk_go_on_after_a_second_one_has_registered_but_need_two_copies() {
    let mut machine = founded(&[(Role::Storage, 11)]);
    let blob = machine.create(create_request(1, "large"), &[1]).unwrap().blob;
    let small_number = machine.apply(ReserveIds { random: 0 }).unwrap().ids.start;
    let mut small = SmallBlob {
        chunk: chunk(0, 9, 0, &[1]),
        ..super::small_file::small(&machine, small_number)
    };
    small.nodes.truncate(1);
    machine.register(2, 2, 2).unwrap();

    // After this refusal, the client sends the file again.
    assert_eq!(
        machine.once(super::small_file::stored_as("small", small)),
        Err(Refusal::CopiesLost)
    );

    // The large upload keeps its one-node placement, but its commit waits for a second replica.
    let allocation = machine.create(create_request(1, "large"), &[1]).unwrap().first_group.unwrap();
    assert_eq!((allocation.nodes.len(), allocation.write_quorum), (1, WriteQuorum::anywhere(1)));
    let reports = vec![report(0, 1, vec![chunk(0, CHUNK, 0, &[1])])];
    assert_eq!(
        machine.commit(finished_upload(blob, 1, CHUNK.into(), reports)),
        Err(Refusal::CopiesPending { chunks: 1 })
    );
}

#[test]
fn a_wrong_clock_neither_deletes_nor_prolongs_an_invitation() {
    let mut machine = Machine::with_nodes(0);
    invite(&mut machine, 1, InvitedRole::Metadata, 1);
    let is_valid = |machine: &Machine| valid_invitation(&machine.state, key(1), NOW).is_ok();

    // Another invitation is made while the clock is far ahead.
    let info = InvitationInfo { key: key(2), ..invitations(&machine.state).unwrap().remove(0) };
    machine.apply(AddInvitation { info, now: WallTime(u64::MAX) }).unwrap();
    assert!(is_valid(&machine));

    // The clock is set back.
    machine.wait(1);
    assert!(!is_valid(&machine));
}
