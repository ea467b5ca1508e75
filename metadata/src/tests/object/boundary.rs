//! Requests about buckets at a limit and just beyond it, and requests that no correct gateway
//! sends.

use super::super::access::user;
use super::*;
use dfs_core::limit::*;

#[test]
fn a_bucket_needs_a_directory_an_owner_and_a_user_who_may_own_one() {
    let mut machine = Machine::checked();
    machine.upload("file", 1);
    assert_eq!(
        machine.once(CreateBucket { adopts: true, ..new_bucket("file") }),
        Err(Refusal::NotDirectory)
    );

    let for_bob =
        CreateBucket { owner: Some("bob".to_owned()), has_locking: true, ..new_bucket("bobs") };
    assert_eq!(machine.once(for_bob.clone()), Err(Refusal::UnknownUser { user: "bob".to_owned() }));
    machine.add_signer("bob");
    let bucket = machine.once(for_bob.clone()).unwrap().directory;
    // A bucket with object lock cannot be turned back into a plain directory.
    assert_eq!(
        machine.once(RemoveBucket { bucket, keeps_files: true }),
        refused(BucketRefusal::WrongState)
    );

    machine.user = "mallory";
    assert_eq!(machine.once(for_bob), Err(Refusal::NotPermitted));
    let no_buckets_allowed = BucketRefusal::TooManyBuckets { user: "mallory".to_owned(), limit: 0 };
    assert_eq!(machine.once(new_bucket("mine")), refused(no_buckets_allowed));
    assert_eq!(
        machine.once(RemoveBucket { bucket, keeps_files: false }),
        refused(BucketRefusal::NoSuchBucket)
    );
    machine.signer = Some(Signer::Anonymous);
    assert_eq!(machine.once(new_bucket("mine")), Err(Refusal::NotPermitted));
}

#[test]
fn the_settings_of_a_bucket_have_limits() {
    let mut bucket = Bucket::versioned();
    let group = |number: usize| Principal::Group(format!("g{number}"));
    let tagged = |bytes| [("a".to_owned(), "a".repeat(bytes))].into();
    let overhead = dfs_core::format::encoding::size(&BucketSettings {
        tags: tagged(100_000),
        ..Default::default()
    }) - 100_000;

    // Each setting is accepted exactly at its limit, and refused one step beyond it.
    for excess in [0, 1] {
        let mut check = |change, refusal: Refusal| {
            let expected = if excess > 0 { Some(refusal) } else { None };
            assert_eq!(bucket.change(change).err(), expected);

            // Clear the settings, so that they do not count towards the next check's size.
            for empty in [
                BucketChange::Lifecycle(vec![]),
                BucketChange::Tags([].into()),
                BucketChange::Policy(None),
            ] {
                bucket.change(empty).unwrap();
            }
        };

        let too_large = || BucketRefusal::SettingsTooLarge.into();
        check(
            BucketChange::Lifecycle(vec![LifecycleRule::default(); LIFECYCLE_RULES_MAX + excess]),
            too_large(),
        );
        check(
            BucketChange::Tags(tagged(BUCKET_SETTINGS_BYTES_MAX - overhead + excess)),
            too_large(),
        );

        let grant = PolicyGrant { below: None, principal: user("alice"), rights: Rights::ALL };
        let policy =
            BucketPolicy { text: String::new(), grants: vec![grant; POLICY_GRANTS_MAX + excess] };
        check(BucketChange::Policy(Some(policy)), Refusal::TooManyGrants);

        let acl = (1..DIRECTORY_GRANTS_MAX + excess).map(|number| (group(number), Rights::ALL));
        check(BucketChange::Acl(acl.collect()), Refusal::TooManyGrants);

        let extra_time = excess as u32;
        for period in [
            RetentionPeriod::Days(1 - extra_time),
            RetentionPeriod::Days(36_525 + extra_time),
            RetentionPeriod::Years(100 + extra_time),
        ] {
            check(
                BucketChange::Locking(Locking {
                    default: Some((RetentionMode::Governance, period)),
                }),
                Refusal::Malformed,
            );
        }
    }

    bucket.change(BucketChange::Cors(vec![CorsRule::default()])).unwrap();
}

#[test]
fn a_user_has_a_limited_number_of_access_keys_with_different_ids() {
    let mut machine = Machine::with_nodes(0);
    machine.add_signer("alice");
    assert_eq!(machine.add_key("alice", "alice", None), refused(BucketRefusal::AccessKeyExists));

    for number in 1..ACCESS_KEYS_PER_USER_MAX {
        machine.add_key(&format!("key{number}"), "alice", None).unwrap();
    }
    assert_eq!(machine.add_key("last", "alice", None), refused(BucketRefusal::TooManyAccessKeys));

    // Another user cannot send the command that adds a key for alice.
    let Command::AddAccessKey(add) = machine.log.last().unwrap().command.clone() else {
        panic!("a key was added")
    };
    machine.user = "mallory";
    assert_eq!(machine.once(add), Err(Refusal::NotPermitted));
}

#[test]
fn objects_parts_and_deletions_have_limits() {
    let mut bucket = Bucket::new();
    let upload = bucket.start("parts");
    // Each request is accepted exactly at its limit, and refused one step beyond it.
    for excess in [0, 1] {
        let refusal = |refusal: Refusal| if excess > 0 { Some(refusal) } else { None };
        let mut object = bucket.object("a", 1);
        object.properties.extended.0.insert("user.a".to_owned(), Vec::new());
        let free_bytes = EXTENDED_ATTRIBUTES_BYTES_MAX - object.properties.extended.bytes();
        object.properties.extended.0.insert("user.a".to_owned(), vec![0; free_bytes + excess]);
        assert_eq!(bucket.put_with(object).err(), refusal(Refusal::TooLarge));

        let checksum = ObjectChecksum {
            value: vec![0; 32 + excess],
            ..dfs_formats::Catalog::default().sample().value
        };
        let digests = Some(Digests { checksum: Some(checksum), ..digests(1) });
        assert_eq!(
            bucket.put_with(NewObject { digests, ..bucket.object("a", 1) }).err(),
            refusal(Refusal::Malformed)
        );

        for number in [1 - excess as u16, PARTS_MAX + excess as u16] {
            assert_eq!(
                bucket.part(&upload, number, 0).err(),
                refusal(BucketRefusal::InvalidPart(number).into())
            );
        }

        let object = DeleteObject {
            key: bucket.key("none"),
            version: None,
            condition: ObjectCondition::default(),
        };
        let objects = vec![object; DELETED_FILES_MAX + excess];
        assert_eq!(
            bucket.machine.once(DeleteObjects { objects, bypasses_governance: false }).err(),
            refusal(Refusal::Malformed)
        );
    }

    // Completing the upload fails if a part's ETag does not match.
    let parts = vec![(1, [9; 16])];
    let condition = ObjectCondition::default();
    let complete = CompleteMultipart { upload, parts, condition, digests: digests(99) };
    assert_eq!(bucket.machine.once(complete), refused(BucketRefusal::InvalidPart(1)));
}

#[test]
fn a_key_must_be_of_the_right_kind_and_in_the_right_bucket() {
    let mut bucket = Bucket::versioned();
    bucket.change(BucketChange::Locking(Locking::default())).unwrap();
    bucket.put("file", 1);

    let put = |key| PutDirectory {
        key,
        condition: ObjectCondition::default(),
        extended: Default::default(),
    };
    // Only directory keys end with a slash, and a directory cannot take a file's name.
    assert_eq!(bucket.machine.once(put(bucket.key("d"))), Err(Refusal::Malformed));
    assert_eq!(bucket.machine.once(put(bucket.key("file/"))), Err(Refusal::NameConflict));
    bucket.machine.once(put(bucket.key("d/"))).unwrap();
    let create = CreateMultipart {
        key: bucket.key("new/"),
        properties: ObjectProperties::default(),
        checksum: None,
    };
    assert_eq!(bucket.machine.once(create), Err(Refusal::NameConflict));

    let marker = bucket.delete("file", None).unwrap();
    let deleted_version = bucket.put("other", 1);
    bucket.delete("other", deleted_version).unwrap();
    assert_eq!(bucket.delete("other", deleted_version), Ok(None));
    // A legal hold needs an existing file version: no directory, delete marker or deleted version.
    let cases = [
        ("d/", None, Refusal::NotRegularFile),
        ("file", marker, BucketRefusal::IsMarker.into()),
        ("other", deleted_version, BucketRefusal::NoSuchVersion.into()),
    ];
    for (key, version, refusal) in cases {
        let hold =
            ChangeObject { key: bucket.key(key), version, change: ObjectChange::LegalHold(true) };
        assert_eq!(bucket.machine.once(hold), Err(refusal));
    }

    // One request cannot name keys of different buckets.
    let keys = [bucket.key("a"), ObjectKey::new(InodeId::ROOT, "a").unwrap()];
    let objects = keys
        .clone()
        .map(|key| DeleteObject { key, version: None, condition: ObjectCondition::default() })
        .into();
    assert_eq!(
        bucket.machine.once(DeleteObjects { objects, bypasses_governance: false }),
        Err(Refusal::Malformed)
    );
    let versions = keys.map(|key| (key, deleted_version.unwrap())).into();
    let expire = ExpireObjects { bucket: bucket.id, versions, uploads: Vec::new() };
    assert_eq!(bucket.machine.as_admin(|machine| machine.apply(expire)), Err(Refusal::Malformed));
}

/// A deletion fails if an older version would reappear over a directory, if its delete marker
/// exceeds the quota, or if the user may not write.
#[test]
fn a_deletion_needs_the_right_space_for_its_marker_and_a_free_name_for_an_older_version() {
    let mut bucket = Bucket::versioned();
    bucket.put("a", 1);
    let marker = bucket.delete("a", None).unwrap();
    bucket.put("a/b", 2);
    assert_eq!(bucket.delete("a", marker), Err(BucketRefusal::Conflict("a".into())));

    bucket.machine.as_admin(|machine| machine.set_quota("pics", super::super::quota::files(1)));
    assert_eq!(bucket.delete("none", None), Err(BucketRefusal::NoSpace));

    // Bob may write only below `open/`.
    let grant = PolicyGrant {
        below: Some(name("open")),
        principal: user("bob"),
        rights: Right::Write.into(),
    };
    let bob = bucket.machine.add_signer("bob");
    bucket.machine.as_admin(|machine| machine.set_quota("pics", super::super::quota::files(99)));
    bucket
        .change(BucketChange::Policy(Some(BucketPolicy {
            text: String::new(),
            grants: vec![grant],
        })))
        .unwrap();

    bucket.machine.signer = bob;
    let objects = ["a/b", "open/a"].map(|key| DeleteObject {
        key: bucket.key(key),
        version: None,
        condition: Default::default(),
    });
    let results = bucket
        .machine
        .once(DeleteObjects { objects: objects.into(), bypasses_governance: false })
        .unwrap();
    assert!(matches!(results[..], [Err(BucketRefusal::Denied), Ok(_)]), "{results:?}");

    assert!(matches!(bucket.put_with(bucket.object("c", 1)), Err(Refusal::AccessDenied { .. })));
    for (nonce, key) in [(1, "open/b"), (2, "c")] {
        let request = CreateBlob {
            target: UploadTarget::Replace(bucket.key(key).path()),
            ..create_request(nonce, key)
        };
        assert_eq!(bucket.machine.create(request, &[1, 2, 3]).is_ok(), nonce == 1);
    }
}

/// `ExpireObjects` lists all versions, but the state machine expires only those that a rule
/// selects.
#[test]
fn apply_expires_only_what_a_rule_selects_whatever_the_leader_lists() {
    let mut bucket = Bucket::versioned();
    bucket.change(BucketChange::Locking(Locking::default())).unwrap();
    let versions =
        Vec::from_iter((1..=4).map(|content| (bucket.key("a"), bucket.put("a", content).unwrap())));
    let hold = ChangeObject {
        key: bucket.key("a"),
        version: Some(versions[0].1),
        change: ObjectChange::LegalHold(true),
    };
    bucket.machine.once(hold).unwrap();

    // The object expires on day 3. Uploads and older versions expire after a day, except for the
    // newest older version and version 1, which has the legal hold.
    let expiry = Some(ObjectExpiry::Date(WallTime(START.0 + 3 * DAY_MS)));
    let upload = bucket.start("b");
    let older_version_days = Some(1);
    let older_versions_kept = Some(1);
    let multipart_days = Some(1);
    let rule = LifecycleRule {
        is_enabled: true,
        expiry,
        older_version_days,
        older_versions_kept,
        multipart_days,
        ..Default::default()
    };
    bucket.change(BucketChange::Lifecycle(vec![rule])).unwrap();

    // Each version is shown as `key=content`, and a delete marker as `key=-`.
    for (days, remaining_versions, uploads) in
        [(0, "a=4 a=3 a=2 a=1", 1), (1, "a=4 a=3 a=1", 0), (2, "a=- a=4 a=1", 0)]
    {
        bucket.machine.wait(days * DAY_MS);
        let expire = ExpireObjects {
            bucket: bucket.id,
            versions: versions.clone(),
            uploads: vec![upload.clone()],
        };
        bucket.machine.as_admin(|machine| machine.apply(expire)).unwrap();

        assert_eq!(
            (bucket.versions().join(" "), bucket.machine.row_count(MULTIPARTS.number())),
            (remaining_versions.to_owned(), uploads)
        );
    }
}
