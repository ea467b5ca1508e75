//! Buckets, their grants, and access keys.

use super::access::user;
use super::*;
use crate::inode::account;
use crate::tests::quota::bytes;
use dfs_core::model::ChangeUser;
use dfs_core::types::id::History;

#[test]
fn a_user_gets_no_bucket_while_its_removed_ones_have_more_in_the_trash_than_its_quota() {
    let mut machine = Machine::checked();
    machine.signer = machine.add_signer("eve");
    let change =
        ChangeUser { name: "eve".to_owned(), quota: bytes(100).into(), ..Default::default() };
    machine.as_admin(|machine| machine.once(change)).unwrap();

    // Two removed buckets leave 120 bytes in the trash, which exceeds the quota of 100.
    for name in ["first", "second"] {
        let bucket = machine.add_bucket(name);
        let file = format!("{name}/a");
        machine.as_admin(|machine| {
            machine.store(&file, 60).unwrap();
            machine.remove(&file);
        });
        machine.once(RemoveBucket { bucket, keeps_files: false }).unwrap();
    }

    let refusal = machine.once(new_bucket("third")).unwrap_err();
    assert_eq!(
        (refusal.is_retryable(), refusal),
        (false, BucketRefusal::RemovedBucketsFull.into())
    );

    machine.as_admin(|machine| machine.purge("first/"));
    machine.once(new_bucket("third")).unwrap();
}

#[test]
fn a_request_for_a_removed_bucket_does_not_bring_it_back() {
    let mut bucket = Bucket::new();
    // The fixture's user owns `pics`, and may own only one bucket.
    assert_eq!(bucket.machine.once(new_bucket("pics")), refused(BucketRefusal::AlreadyOwned));
    assert!(matches!(
        bucket.machine.once(new_bucket("more")),
        Err(Refusal::Bucket(BucketRefusal::TooManyBuckets { .. }))
    ));

    bucket.put("d/a", 1);
    let remove = RemoveBucket { bucket: bucket.id, keeps_files: false };
    assert_eq!(bucket.machine.once(remove.clone()), refused(BucketRefusal::NotEmpty));

    bucket.delete("d/a", None).unwrap();
    bucket.machine.once(remove).unwrap();
    // A new bucket with the same name has another id, so requests with the old id fail.
    assert_ne!(bucket.machine.once(new_bucket("pics")).unwrap().directory, bucket.id);
    assert_eq!(bucket.put_with(bucket.object("a", 1)), refused(BucketRefusal::NoSuchBucket));
}

#[test]
fn only_a_manager_adopts_a_directory_and_hard_links_prevent_versioning() {
    let Bucket { mut machine, .. } = Bucket::new();
    let file = machine.as_admin(|machine| machine.upload("docs/a", 1));
    machine.as_admin(|machine| machine.link(file.inode, "elsewhere")).unwrap();

    // Adopting turns an existing directory into a bucket, and needs the manage right on it.
    machine.signer = machine.add_signer("bob");
    assert_eq!(machine.once(new_bucket("docs")), refused(BucketRefusal::NameTaken));
    let adopt = CreateBucket { adopts: true, ..new_bucket("docs") };
    assert!(matches!(machine.once(adopt.clone()), Err(Refusal::AccessDenied { .. })));

    machine.as_admin(|machine| machine.grant("docs", user("bob"), "manage")).unwrap();
    let mut bucket = Bucket { id: machine.once(adopt).unwrap().directory, machine };
    assert_eq!(bucket.open("a", None).unwrap().summary.size, file.size);
    assert_eq!(
        bucket.change(BucketChange::Versioning(Versioning::Enabled)),
        refused(BucketRefusal::HasHardLinks)
    );

    bucket.machine.once(RemoveBucket { bucket: bucket.id, keeps_files: true }).unwrap();
    assert!(bucket.machine.stat("docs/a").is_ok());
}

/// A right that both the policy and the ACL grant remains until both have dropped it.
#[test]
fn a_policy_and_an_acl_do_not_withdraw_each_other() {
    let mut bucket = Bucket::new();
    let anonymous = || Principal::Group(ANONYMOUS.to_owned());
    let grant = |below: Option<&str>, rights| PolicyGrant {
        below: below.map(name),
        principal: anonymous(),
        rights,
    };
    let grants = vec![grant(None, Right::List.broad()), grant(Some("public"), Right::Read.broad())];

    // Apply a change, and return the rights of an anonymous request outside and inside `public/`.
    let rights = |bucket: &mut Bucket, change| {
        bucket.change(change).unwrap();
        let caller = Caller::Signed { gateway: String::new(), signer: Signer::Anonymous };
        let look_up = |text| {
            crate::find_entry(&Access::of(&bucket.machine.state, &caller).unwrap(), &by_name(text))
        };
        ["pics/a", "pics/public/a"]
            .map(|text| look_up(text).map_or(Rights::NONE, |lookup| lookup.rights).to_string())
    };

    let acl = || BucketChange::Acl([(anonymous(), Right::List.broad())].into());
    let policy =
        || BucketChange::Policy(Some(BucketPolicy { text: "{}".into(), grants: grants.clone() }));
    let everyone = BucketChange::Acl([(Principal::Group(EVERYONE.to_owned()), Rights::ALL)].into());

    assert_eq!(rights(&mut bucket, everyone), ["none", "none"], "nobody is no user");
    assert_eq!(rights(&mut bucket, acl()), ["list", "list"]);
    assert_eq!(rights(&mut bucket, policy()), ["list", "list,read"]);
    assert_eq!(rights(&mut bucket, BucketChange::Policy(None)), ["list", "list"]);
    assert_eq!(rights(&mut bucket, policy()), ["list", "list,read"]);
    assert_eq!(rights(&mut bucket, BucketChange::Acl(BucketAcl::new())), ["list", "list,read"]);
    assert_eq!(rights(&mut bucket, BucketChange::Policy(None)), ["none", "none"]);
}

/// A revoked access key stays invalid even if a new key gets the same id.
#[test]
fn a_revoked_key_stops_at_once_also_if_its_id_returns() {
    let mut bucket = Bucket::new();
    bucket.put("a", 1);
    assert_eq!(
        bucket.machine.add_key("second", "alice", None),
        Err(Refusal::NotPermitted),
        "a key makes no keys"
    );

    bucket
        .machine
        .as_admin(|machine| machine.once(RevokeAccessKey { id: "alice".parse().unwrap() }))
        .unwrap();
    bucket
        .machine
        .as_admin(|machine| machine.add_key("alice", "alice", Some("another-secret")))
        .unwrap();
    assert_eq!(bucket.open("a", None), refused(BucketRefusal::NoSuchAccessKey));
    assert_eq!(bucket.put_with(bucket.object("a", 2)), refused(BucketRefusal::NoSuchAccessKey));

    // Removing the user deletes her remaining access key too.
    bucket
        .machine
        .as_admin(|machine| machine.once(RemoveUser { name: "alice".to_owned() }))
        .unwrap();
    assert_eq!(
        bucket.machine.row_count(ACCESS_KEYS.number())
            + bucket.machine.row_count(USER_KEYS.number()),
        0
    );
}

/// A backup contains no secrets, so its access keys work only after the master secret is imported
/// again.
#[test]
fn a_backup_shows_no_secret_and_keys_work_again_with_the_exported_one() {
    let Bucket { mut machine, .. } = Bucket::new();
    machine.signer = None;
    let imported_secret = "a-secret-of-another-system-that-is-longer-than-one-block";
    machine.add_key("old", "alice", Some(imported_secret)).unwrap();

    let secrets = |machine: &Machine| {
        ["alice", "old"]
            .map(|id| query(access_key(&machine.state, &id.parse().unwrap())).map(|key| key.secret))
    };
    let secrets_before = secrets(&machine);
    let exported_secret = crate::export_key_secret(&machine.access()).unwrap();
    assert_eq!(secrets_before[1].as_ref().map(AccessSecret::reveal), Ok(imported_secret));
    // Import the master secret, so that the log has an entry that contains it.
    machine.once(ImportKeySecret { secret: exported_secret }).unwrap();

    // Replay the log as a backup stores it, with its secrets hidden.
    let mut restored = Machine { user: ADMIN, ..Machine::default() };
    for mut entry in machine.log.clone() {
        entry.command.hide_secrets();
        let bytes = dfs_core::format::encoding::encode(&entry);
        for secret_start in [&imported_secret.as_bytes()[..8], &exported_secret.0[..8]] {
            assert!(!bytes.windows(8).any(|part| part == secret_start));
        }
        drop(restored.execute(entry));
    }

    // Recover both the original state and the backup.
    for machine in [&mut machine, &mut restored] {
        let changes = crate::recovery::begin_history(
            &machine.state,
            History::default(),
            TokenSecret([2; 32]),
            START,
            0,
        );
        machine.state.write(changes.unwrap());
        machine.now = time(&machine.state).unwrap().0;
    }
    assert_eq!(secrets(&machine), secrets_before, "the state of a metadata node has the secret");
    assert_eq!(
        secrets(&restored),
        [refused(BucketRefusal::SecretLost), refused(BucketRefusal::SecretLost)]
    );

    // A wrong master secret is refused, and the exported one restores both keys.
    assert_eq!(
        restored.once(ImportKeySecret { secret: KeySecret([3; 32]) }),
        Err(Refusal::NotFound)
    );
    restored.once(ImportKeySecret { secret: exported_secret }).unwrap();
    assert_eq!(secrets(&restored), secrets_before);
}

#[test]
fn a_home_that_is_a_bucket_of_another_user_always_counts_for_one_of_them() {
    let mut machine = Machine::with_nodes(3);
    let limit = |user: &str, home| ChangeUser {
        name: user.to_owned(),
        quota: bytes(100).into(),
        home,
        ..Default::default()
    };
    let [shared, other] = [("eve", "shared"), ("bob", "other")].map(|(user, bucket)| {
        machine.add_signer(user);
        let request = CreateBucket { owner: Some(user.to_owned()), ..new_bucket(bucket) };
        machine.as_admin(|machine| machine.once(request)).unwrap().directory
    });

    for (change, payer) in [
        (limit("bob", Some(shared)), "bob"),
        (limit("eve", None), "bob"),
        (limit("bob", Some(other)), "eve"),
    ] {
        machine.as_admin(|machine| machine.once(change)).unwrap();
        assert_eq!(account::of(&machine.state, shared).unwrap().unwrap().user, payer);
    }
}

#[test]
fn a_marked_directory_takes_no_hard_link_into_or_out_of_a_bucket() {
    let Bucket { mut machine, .. } = Bucket::new();
    machine.as_admin(|machine| {
        for (directory, other_name, target) in [("pics/d", "pics/b", "out"), ("e", "b", "pics/e")] {
            let file = machine.upload(&format!("{directory}/a"), 1);
            machine.link(file.inode, other_name).unwrap();
            machine.grant(directory, user("alice"), "read").unwrap();
            assert_eq!(machine.once(move_of(directory, target)), Err(Refusal::CrossesMark));
        }
        machine.once(move_of("pics/d", "pics/deeper/d")).unwrap();
    });
}

#[test]
fn an_append_keeps_the_encoding_and_unrelated_metadata() {
    let kept = ["header.content-encoding", "meta.file", "meta.shoe-size"];
    let dropped = ["meta.file-size", "meta.md5chksum", "meta.mtime", "meta.x-amz-iv"];
    let attribute = |name: &str| format!("user.s3.{name}");

    let mut bucket = Bucket::new();
    let mut object = bucket.object("a", 1);
    for name in kept.into_iter().chain(dropped) {
        object.properties.extended.0.insert(attribute(name), b"1".to_vec());
    }
    let file = bucket.store(CommitTarget::Object(Box::new(object)), 10).unwrap().file;

    let file = bucket.machine.as_admin(|machine| machine.send(write(&file, 10..12))).unwrap();
    assert_eq!(Vec::from_iter(file.extended.0.keys().cloned()), kept.map(attribute));

    let file = bucket.machine.as_admin(|machine| machine.send(rewrite(&file, 3))).unwrap();
    assert!(!file.extended.0.contains_key(&attribute("header.content-encoding")));
}
