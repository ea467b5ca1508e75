//! A native write enters a user's bucket only if its sender knows that it is one.
//!
//! Eve has created the bucket `lure` through S3, and has given all users all rights on it.

use super::access::user;
use super::*;
use crate::state::{UNCONFIRMED_BUCKETS, UNCONFIRMED_COUNT};
use dfs_core::format::FormatLevel;
use dfs_core::limit::BUCKET_ACCEPTANCES_MAX;
use dfs_core::model::{ADMINISTRATORS, RaiseLevel};
use dfs_core::types::id::{HolderId, MountId};

fn with_lure_in(mut machine: Machine) -> Machine {
    machine.once(AddUser { name: "bob".to_owned(), ..AddUser::default() }).unwrap();
    machine.signer = machine.add_signer("eve");
    let acl = [(Principal::Group(EVERYONE.to_owned()), Rights::ALL)].into();
    machine.once(CreateBucket { acl, ..new_bucket("lure") }).unwrap();
    machine.signer = None;
    machine
}

fn with_lure() -> Machine {
    with_lure_in(Machine::checked())
}

fn not_accepted<T>(owner: &str) -> Result<T, Refusal> {
    let bucket = ForeignBucket { name: "lure".into(), owner: owner.to_owned() };
    refused(BucketRefusal::NotAccepted(Box::new(bucket)))
}

fn put_as(machine: &mut Machine, sender: &'static str, text: &str) -> Result<(), Refusal> {
    machine.as_user(sender, |machine| machine.once(new_file(text, Expect::Any, 0)).map(drop))
}

fn accept_as(
    machine: &mut Machine,
    sender: &'static str,
    for_everyone: bool,
) -> Result<Option<String>, Refusal> {
    let request = AcceptBucket { name: name("lure"), for_everyone };
    machine.as_user(sender, |machine| machine.apply(request))
}

/// Tries each way of bringing data into `lure`, in an order in which all can succeed.
fn try_all_writes(machine: &mut Machine) -> Vec<Result<(), Refusal>> {
    let bait = machine.stat("lure/deep/bait").unwrap();
    let own = machine.stat("own/a").unwrap();
    let deleted = machine.deleted_files()[0].inode;
    let deep = machine.inode("lure/deep");
    let by_id = FilePath::in_directory(deep, name("by-id"));
    let nameless = Commit::whole(CommitTarget::Nameless(deep, new_inode()), Expect::Any, 0);
    let attribute = SetAttributes {
        target: by_name("lure/deep/bait"),
        change: Default::default(),
        owner: None,
        extended: Some(ExtendedChange {
            name: "user.note".to_owned(),
            value: Some(b"secret".into()),
        }),
    };
    let mkdir =
        |text| MakeDirectory { path: path(text), attributes: START.into(), is_exclusive: false };
    let paths = [path("own/a"), path("lure/deep/bait")];
    let nonce = machine.log.len() as u128;

    vec![
        machine.create(create_request(nonce, "lure/large"), &[1, 2, 3]).map(drop),
        machine.once(new_file("lure/new/small", Expect::Absent, 0)).map(drop),
        machine.once(new_file_at(by_id, Expect::Absent, 0)).map(drop),
        machine.once(nameless).map(drop),
        machine.once(rewrite(&bait, 0)).map(drop),
        machine.once(append("lure/log", 0)).map(drop),
        machine.once(attribute).map(drop),
        machine.once(copy_of(&own, "lure/copy", Expect::Absent)).map(drop),
        machine.once(mkdir("lure")).map(drop),
        machine.once(mkdir("lure/directory")).map(drop),
        machine.link(deleted, "lure/restored").map(drop),
        machine.once(ExchangeNames { paths, expected: None }).map(drop),
        machine.once(move_of("own/a", "lure/moved")).map(drop),
    ]
}

#[test]
fn no_native_write_enters_a_bucket_before_its_sender_has_accepted_it() {
    for sender in [ADMIN, "bob"] {
        let mut machine = with_lure();
        put_as(&mut machine, "eve", "lure/deep/bait").unwrap();
        machine.make_directory(900, "own").unwrap();
        machine.grant("own", user("bob"), "all").unwrap();
        machine.upload("own/a", 1);
        machine.upload("own/deleted", 1);
        machine.remove("own/deleted");

        machine.user = sender;
        for (step, result) in try_all_writes(&mut machine).into_iter().enumerate() {
            assert_eq!(result, not_accepted("eve"), "step {step} of {sender}");
        }

        assert_eq!(accept_as(&mut machine, sender, false), Ok(Some("eve".to_owned())));
        assert_eq!(accept_as(&mut machine, sender, false), Ok(None));
        for (step, result) in try_all_writes(&mut machine).into_iter().enumerate() {
            assert_eq!(result, Ok(()), "step {step} of {sender}");
        }
    }
}

#[test]
fn an_acceptance_counts_for_one_user_and_a_confirmation_for_all() {
    let mut machine = with_lure();
    accept_as(&mut machine, ADMIN, false).unwrap();
    assert_eq!(put_as(&mut machine, "bob", "lure/a"), not_accepted("eve"));
    assert_eq!(accept_as(&mut machine, "eve", true), Err(Refusal::NotPermitted));

    accept_as(&mut machine, ADMIN, true).unwrap();
    put_as(&mut machine, "bob", "lure/a").unwrap();
    assert_eq!(machine.bytes_of(&[UNCONFIRMED_BUCKETS.number(), UNCONFIRMED_COUNT.number()]), 0);
}

#[test]
fn s3_requests_reads_and_deletions_need_no_acceptance() {
    let mut machine = with_lure();
    put_as(&mut machine, "eve", "lure/a").unwrap();
    machine
        .as_user("bob", |machine| crate::open_entry(&machine.access(), &by_name("lure/a")))
        .unwrap();
    machine.remove("lure/a");

    machine.signer = machine.add_signer("carol");
    Bucket { id: machine.inode("lure"), machine }.put("b", 1);
}

#[test]
fn a_user_without_rights_learns_nothing_about_the_bucket() {
    let mut machine = with_lure();
    machine.revoke("lure", Principal::Group(EVERYONE.to_owned())).unwrap();

    assert!(matches!(put_as(&mut machine, "bob", "lure/a"), Err(Refusal::AccessDenied { .. })));
    assert!(matches!(accept_as(&mut machine, "bob", false), Err(Refusal::AccessDenied { .. })));
}

#[test]
fn the_buckets_of_administrators_and_of_the_last_release_are_confirmed() {
    let mut upgraded = with_lure_in(Machine::at_level(FormatLevel::BASE, 3));
    upgraded.once(RaiseLevel { level: FormatLevel::RELEASE_0_5 }).unwrap();
    put_as(&mut upgraded, "bob", "lure/a").unwrap();

    let mut machine = with_lure();
    machine.once(CreateBucket { owner: Some("eve".to_owned()), ..new_bucket("given") }).unwrap();
    put_as(&mut machine, ADMIN, "given/a").unwrap();

    let signer = machine.add_signer("carol");
    let users = vec!["carol".to_owned()];
    machine.once(SetMembership { group: ADMINISTRATORS.into(), users, is_member: true }).unwrap();
    machine.signer = signer;
    machine.once(new_bucket("carols")).unwrap();
    machine.signer = None;
    put_as(&mut machine, ADMIN, "carols/a").unwrap();
}

#[test]
fn a_bucket_that_is_made_again_must_be_accepted_again() {
    for for_everyone in [false, true] {
        let mut machine = with_lure();
        accept_as(&mut machine, ADMIN, for_everyone).unwrap();
        let bucket = machine.inode("lure");
        machine.as_user("eve", |machine| {
            machine.once(RemoveBucket { bucket, keeps_files: false }).unwrap();
            machine.once(new_bucket("lure")).unwrap();
        });
        assert_eq!(put_as(&mut machine, ADMIN, "lure/a"), not_accepted("eve"));

        // The first directory's record leaves the trash with it.
        machine.expire_all();
        assert_eq!(machine.row_count(UNCONFIRMED_BUCKETS.number()), 1);
    }
}

#[test]
fn the_owner_cannot_turn_a_bucket_into_a_directory_that_takes_writes() {
    let mut machine = with_lure();
    let bucket = machine.inode("lure");
    machine.as_user("eve", |machine| {
        machine.once(RemoveBucket { bucket, keeps_files: true }).unwrap();
        machine.make_directory(900, "lure/db").unwrap();
        machine.grant("lure/db", user("eve"), "all").unwrap();
        machine.revoke("lure", user("eve")).unwrap();
        machine.revoke("lure", Principal::Group(EVERYONE.to_owned())).unwrap();
    });
    assert_eq!(put_as(&mut machine, ADMIN, "lure/db/dump"), not_accepted("eve"));

    machine.grant("lure", user("eve"), "all").unwrap();
    let adoption = CreateBucket { adopts: true, ..new_bucket("lure") };
    machine.as_user("eve", |machine| machine.once(adoption)).unwrap();
    assert_eq!(put_as(&mut machine, ADMIN, "lure/db/dump"), not_accepted("eve"));
}

#[test]
fn a_change_of_owner_confirms_nothing() {
    let mut machine = with_lure();
    let bucket = machine.inode("lure");
    machine.once(SetBucketOwner { bucket, owner: "bob".to_owned() }).unwrap();

    assert_eq!(put_as(&mut machine, ADMIN, "lure/a"), not_accepted("bob"));
    put_as(&mut machine, "bob", "lure/a").unwrap();
    put_as(&mut machine, "eve", "lure/b").unwrap();
}

#[test]
fn a_bounded_number_of_users_can_accept_one_bucket() {
    let mut machine = with_lure();
    let bucket = machine.inode("lure");
    let mut record = UNCONFIRMED_BUCKETS.referred(&machine.state, bucket).unwrap();
    record.accepted_by.extend((0..BUCKET_ACCEPTANCES_MAX).map(|number| number.to_string()));
    machine.tamper(|state| UNCONFIRMED_BUCKETS.put(state, bucket, &record));

    assert_eq!(accept_as(&mut machine, "bob", false), refused(BucketRefusal::TooManyAcceptances));
    accept_as(&mut machine, ADMIN, true).unwrap();
}

/// A mount acknowledges writes before the cluster sees them.
#[test]
fn a_mount_gets_neither_the_right_to_write_nor_a_delegation() {
    let mut machine = with_lure();
    machine.apply(AddLeaseHolder { holder: HolderId(1), user: "bob".to_owned() }).unwrap();
    let bucket = machine.inode("lure");

    let mount_may_write = |machine: &mut Machine| {
        let request = DelegationRequest {
            holder: HolderId(1),
            mode: DelegationMode::NewFiles,
            directories: vec![bucket],
        };
        let batch =
            CheckedBatch { changes: Vec::new(), delegation: DelegationStep::Extend(request) };
        machine.as_user("bob", |machine| {
            let rights = crate::find_entry(&machine.access(), &by_name("lure/new")).unwrap().rights;
            let entry = Entry { mount: Some(MountId(1)), ..machine.entry(batch) };
            let result = CheckedBatch::outcome(machine.execute(entry).unwrap()).unwrap();
            [rights.has(Right::Add), result.grant.is_some()]
        })
    };
    assert_eq!(mount_may_write(&mut machine), [false, false]);
    accept_as(&mut machine, "bob", false).unwrap();
    assert_eq!(mount_may_write(&mut machine), [true, true]);
}

#[test]
fn only_an_accepted_bucket_becomes_the_target_of_a_mirror() {
    let mut machine = with_lure();
    let target = NewTarget {
        source: MirrorSource { cluster: ClusterId(2), root: InodeId(7) },
        user: "bob".to_owned(),
        pace: MirrorPace::default(),
        needs_schedule: false,
        common: None,
        keep: None,
    };
    let change = |change| ChangeMirror { directory: by_name("lure"), change };
    let add = change(MirrorChange::Add(target));
    machine.apply(PrepareSnapshots { directory: by_name("lure") }).unwrap();
    assert_eq!(machine.once(add.clone()), not_accepted("eve"));

    // A source can become the target of its own copy, and the mirror's user is not asked.
    machine.once(change(MirrorChange::Allow("bob".to_owned()))).unwrap();
    machine.once(add).unwrap();
    assert_eq!(put_as(&mut machine, "bob", "lure/a"), Err(MirrorRefusal::ReadOnly.into()));
}
