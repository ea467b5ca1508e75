//! Rare branches of `apply`, which the recorded logs of a release must cover too.

use super::access::user;
use super::joining::{enrolment, invite};
use super::quota::{bytes, files};
use super::*;
use dfs_core::limit::UPLOAD_EXPIRY_MIN_MS;
use dfs_core::model::{
    DescribeHost, ExcuseMembers, HostDescription, InvitedRole, JoinRefusal, KeyHolder, LocateHost,
    OwnerChange,
};
use dfs_core::placement::location::Location;
use dfs_core::types::id::{KeyId, NodeName, Role, SessionId};

#[test]
fn a_write_clears_set_id_bits_and_a_file_of_another_type_inherits_no_mode() {
    let mut machine = Machine::checked();
    machine.upload("a", 1);

    // As on Linux, setuid is always cleared, and setgid only if the group may execute the file.
    for (before, after) in [(0o6755, 0o755), (0o6745, 0o2745)] {
        machine.set_attributes(
            "a",
            AttributeChange { mode: Some(before.into()), ..Default::default() },
        );
        machine.set_attributes("a", AttributeChange { clears_set_id: true, ..Default::default() });
        assert_eq!(machine.stat("a").unwrap().attributes.mode, Some(after.into()));
    }

    let fifo = FileAttributes { file_type: FileType::Fifo, ..START.into() };
    let replaced =
        machine.send(Commit::whole(CommitTarget::Path(path("a"), fifo.into()), Expect::Any, 0));
    assert_eq!(replaced.unwrap().attributes.mode, None);
}

/// An upload may use the quota of the file that it replaces only if replacing it really frees that
/// quota.
#[test]
fn an_upload_gets_no_credit_for_a_file_that_stays_or_has_left_the_quota() {
    let mut machine = Machine::checked();
    let home = Home { directory: name("d"), quota: bytes(150) };
    machine
        .once(AddUser { name: "alice".to_owned(), home: Some(home), ..AddUser::default() })
        .unwrap();
    let file = machine.store("d/a", 100).unwrap();
    let upload =
        |nonce, target| CreateBlob { target, size_hint: Some(100), ..create_request(nonce, "d/a") };

    // The replaced file would stay, because it has a second link.
    machine.link(file.inode, "d/b").unwrap();
    let over_linked_file =
        machine.create(upload(1, UploadTarget::Replace(path("d/a"))), &[1, 2, 3]);
    assert!(matches!(over_linked_file, Err(Refusal::QuotaExceeded(_))), "{over_linked_file:?}");

    // The deleted file no longer counts against the quota.
    machine.remove("d/a");
    machine.remove("d/b");
    machine.store("d/c", 100).unwrap();
    let into_deleted_file = machine.create(upload(2, UploadTarget::Inode(file.inode)), &[1, 2, 3]);
    assert!(matches!(into_deleted_file, Err(Refusal::QuotaExceeded(_))), "{into_deleted_file:?}");
}

#[test]
fn a_replaced_key_of_a_metadata_node_and_the_key_of_a_removed_node_do_not_join_again() {
    let mut machine = Machine::with_nodes(3);
    // Invitation 1 admits host key 10, with metadata node key 11 and storage node key 12 (node 4).
    invite(&mut machine, 1, InvitedRole::Metadata, 1);
    let command = enrolment(1, 10, &[(Role::Metadata, 11), (Role::Storage, 12)]);
    let holders = machine.apply(command.clone()).unwrap().holders;

    machine.register(4, 4, 4).unwrap();
    machine.once(SetNodeMode { node: NodeId(4), mode: NodeMode::Removed }).unwrap();
    assert_eq!(machine.apply(command.clone()), Err(Refusal::NodeRemoved));

    // Key 13 replaces the metadata node's key.
    machine
        .apply(RecordHolder { key: KeyId([13; 16]), holder: KeyHolder::clone(&holders[1]) })
        .unwrap();
    assert_eq!(machine.apply(command), Err(Refusal::Revoked));
}

/// `TakeClaims` revokes a session's hold on a file only if the hold exists and its user lost the
/// right.
#[test]
fn the_leader_cannot_take_a_claim_that_is_allowed_or_gone() {
    let mut machine = Machine::checked();
    let inode = machine.upload("a", 1).inode;
    machine.grant("/", user("alice"), "read").unwrap();

    // The admin and alice hold the file open. Bob has no grant, so he cannot.
    let sessions = [ADMIN, "alice", "bob"].map(|name| {
        machine.user = name;
        let session = machine.once(OpenSession { label: String::new() }).unwrap();
        let result = machine.apply(SetClaim { session, inode, number: 1, locks: Some(Vec::new()) });
        assert_eq!(result.is_ok(), name != "bob");
        session
    });

    machine.user = ADMIN;
    let claims =
        sessions.into_iter().chain([SessionId(99)]).map(|session| (session, inode)).collect();
    machine.apply(TakeClaims { claims }).unwrap();
    // Both holds remain, and none was recorded as lost.
    assert_eq!(
        (machine.row_count(CLAIMED_BY.number()), machine.row_count(LOST_CLAIMS.number())),
        (2, 0)
    );
}

/// Without the list right, a change by inode id does not reveal the name. A quota on an unknown
/// inode fails.
#[test]
fn a_user_learns_no_name_from_a_change_by_id_and_cannot_limit_what_is_missing() {
    let mut machine = Machine::checked();
    machine.make_directory(1, "d").unwrap();
    let directory = machine.make_directory(2, "d/e").unwrap().inode;
    let file = machine.upload("d/a", 1).inode;
    machine.grant("d", user("alice"), "write").unwrap();

    machine.user = "alice";
    for inode in [directory, file] {
        let request = SetAttributes {
            target: FileTarget::Inode(inode),
            change: AttributeChange::default(),
            owner: None,
            extended: None,
        };
        let returned_name = match machine.once(request).unwrap() {
            ListEntry::File(file) => file.name,
            ListEntry::Directory(directory) => directory.name,
        };
        assert_eq!(returned_name, FileName::of_nameless(inode));
    }

    assert!(
        machine
            .once(SetQuota { target: FileTarget::Inode(InodeId(999)), change: files(1).into() })
            .is_err()
    );
}

#[test]
fn an_idle_upload_through_a_gateway_expires_early() {
    let mut machine = Machine::checked();
    machine.upload("file", 1);
    let bucket = |name: &str| CreateBucket {
        name: name.parse().unwrap(),
        owner: None,
        adopts: false,
        has_locking: false,
        acl: [].into(),
    };

    assert_eq!(machine.once(bucket("file")), Err(BucketRefusal::NameTaken.into()));

    let id = machine.once(bucket("pics")).unwrap().directory;
    machine.grant("pics", Principal::Group(ANONYMOUS.to_owned()), "write").unwrap();
    // A signer makes the upload (nonce 1) come through an S3 gateway.
    machine.signer = Some(Signer::Anonymous);
    let target = UploadTarget::Replace(ObjectKey::new(id, "a").unwrap().path());
    machine.create(CreateBlob { target, ..create_request(1, "a") }, &[1, 2, 3]).unwrap();
    machine.signer = None;

    for (pause_ms, open_uploads) in [(UPLOAD_EXPIRY_MIN_MS - 1, 1), (1, 0)] {
        machine.wait(pause_ms);
        machine
            .apply(ReclaimSpace {
                expired_uploads: vec![UploadNonce(1)],
                ..ReclaimSpace::default()
            })
            .unwrap();
        let [_, _, upload_count, _] = machine.totals();
        assert_eq!(upload_count, open_uploads);
    }
}

/// Changing only a file's user, and then only its group, keeps both changes.
#[test]
fn changes_of_only_the_user_and_of_only_the_group_both_stay() {
    let mut machine = Machine::checked();
    machine.upload("a", 1);

    for (user, group, expected) in [(Some(1), None, (1, 8)), (None, Some(2), (1, 2))] {
        // The file starts without an owner, so `default` supplies the part that is not given.
        let default = FileOwner { user: 7, group: 8 };
        let change = AttributeChange::default();
        let owner = Some(OwnerChange { user, group, default });
        machine
            .once(SetAttributes { target: by_name("a"), change, owner, extended: None })
            .unwrap();
        assert_eq!(
            machine.stat("a").unwrap().attributes.owner.map(|owner| (owner.user, owner.group)),
            Some(expected)
        );
    }
}

#[test]
fn the_maintenance_of_a_metadata_node_ends_at_its_time_or_when_it_is_cancelled() {
    let mut machine = Machine::checked();
    // Puts a node in maintenance until a time (0 cancels it), and returns all nodes in maintenance.
    let excuse = |machine: &mut Machine, node, until| {
        machine
            .apply(ExcuseMembers {
                nodes: vec![NodeName::metadata(NodeId(node))],
                until: ClusterTime(until),
            })
            .unwrap()
    };

    assert_eq!(
        [excuse(&mut machine, 1, 1000), excuse(&mut machine, 2, 2000)],
        [ids(&[1]), ids(&[1, 2])]
    );

    machine.wait(1000);
    assert_eq!(
        [excuse(&mut machine, 3, 2000), excuse(&mut machine, 2, 0)],
        [ids(&[2, 3]), ids(&[3])]
    );
}

#[test]
fn only_a_host_that_has_joined_gets_a_description() {
    let mut machine = Machine::with_nodes(3);
    // The host `oak` joins through an invitation. The numbers stand for keys.
    invite(&mut machine, 1, InvitedRole::Storage, 1);
    machine.apply(enrolment(1, 10, &[(Role::Storage, 12)])).unwrap();
    let description = HostDescription { is_stopping: true, ..HostDescription::default() };
    let describe =
        |name: &str| DescribeHost { name: name.to_owned(), description: description.clone() };

    assert_eq!(machine.apply(describe("unknown")), Err(JoinRefusal::UnknownHost.into()));

    machine.apply(describe("oak")).unwrap();
    assert_eq!(host_description(&machine.state, "oak").unwrap(), Some(description));
}

#[test]
fn only_a_host_that_has_joined_gets_a_location() {
    let mut machine = Machine::at_level(FormatLevel::RELEASE_0_5, 3);
    invite(&mut machine, 1, InvitedRole::Storage, 1);
    machine.apply(enrolment(1, 10, &[(Role::Storage, 12)])).unwrap();
    let east = Location { zone: "east".to_owned(), rack: String::new(), host: "oak".to_owned() };

    let unknown = LocateHost { name: "unknown".to_owned(), location: Some(east.clone()) };
    assert_eq!(machine.apply(unknown), Err(JoinRefusal::UnknownHost.into()));

    for location in [Some(east), None] {
        machine.apply(LocateHost { name: "oak".to_owned(), location: location.clone() }).unwrap();
        let nodes = crate::StorageNodes::read(&machine.state).unwrap();
        assert_eq!(nodes.host_location("oak"), location);
    }
}
