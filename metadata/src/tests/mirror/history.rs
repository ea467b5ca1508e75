//! Tests targets that are buckets, or that have older versions and nested snapshots.

use super::*;
use dfs_core::model::IfNotEmpty;

/// Makes `r` the bucket `pics`, and returns a selection of all its keys.
fn serve_target(machine: &mut Machine) -> KeySelection {
    machine.once(SetBucketLimit { user: SITE.to_owned(), buckets: 1 }).unwrap();
    machine.rename(20, "r", "pics").unwrap();
    let request = CreateBucket {
        name: "pics".parse().unwrap(),
        owner: Some(SITE.to_owned()),
        adopts: true,
        has_locking: false,
        acl: BucketAcl::new(),
    };

    let bucket = machine.once(request).unwrap().directory;
    KeySelection {
        bucket,
        prefix: String::new(),
        delimiter: String::new(),
        after: String::new(),
        limit: 100,
    }
}

/// Returns the keys and sizes of a listing's files. A delete marker has the size 0.
fn files_of(page: KeyPage<ObjectSummary>) -> Vec<String> {
    let describe = |item: KeyItem<ObjectSummary>| match item {
        KeyItem::One(object) if !object.key.ends_with('/') => {
            Some(format!("{} {}", object.key, object.size))
        }
        _ => None,
    };
    page.items.into_iter().filter_map(describe).collect()
}

/// Returns a target that is the bucket `pics`, the session of its open round, and all its keys.
fn with_versioning(versioning: Versioning) -> (Machine, SessionId, KeySelection) {
    let mut machine = with_target();
    let session = machine.begin(goal(2)).unwrap();
    let keys = serve_target(&mut machine);

    let change = BucketChange::Versioning(versioning);
    machine.once(ChangeBucket { bucket: keys.bucket, change }).unwrap();
    (machine, session, keys)
}

/// Returns a former source that has become a target. Its directory `r/d` has the snapshot `monday`.
fn with_nested_root() -> Machine {
    let mut machine = with_source();
    machine.grant("/", user(SITE), "list,read,write").unwrap();
    machine.take_snapshot("r/d", "monday").unwrap();
    let common = machine.take_for_mirror().unwrap().id;
    machine.change_role(add(Some(common), None)).unwrap();
    machine
}

#[test]
fn s3_shows_the_checkpoint_until_the_round_is_complete() {
    let mut machine = with_target();
    let session = machine.begin(goal(2)).unwrap();
    let keys = serve_target(&mut machine);
    let key = ObjectKey::new(keys.bucket, "d/a").unwrap();
    let open = OpenObject { key, version: None, parts: PartRange::default(), locates: true };
    let list = ListObjects { keys };

    machine.in_session(session, |machine| machine.rename(21, "pics/d", "pics/e")).unwrap();
    assert_eq!(crate::open_object(&machine.access(), &open).unwrap().0.summary.size, 30);
    assert_eq!(files_of(crate::list_objects(&machine.access(), &list).unwrap()), ["d/a 30"]);

    let complete = AdvanceMirror { directory: by_name("pics"), step: RoundStep::Complete };
    machine.in_session(session, |machine| machine.once(complete)).unwrap();
    assert_eq!(files_of(crate::list_objects(&machine.access(), &list).unwrap()), ["e/a 30"]);
}

#[test]
fn no_listing_of_a_bucket_without_versioning_shows_an_open_round() {
    for is_above_target in [false, true] {
        let mut machine = with_target();
        let session = machine.begin(goal(2)).unwrap();
        machine.in_session(session, |machine| {
            machine.rename(21, "r/d", "r/e").unwrap();
            machine.send(new_file("r/e/a", Expect::Any, 5)).unwrap();
        });

        let mut expected = vec!["d/a 30"];
        if is_above_target {
            machine.rename(22, "r", "copy").unwrap();
            for name in ["r/before", "r/later/file"] {
                machine.send(new_file(name, Expect::Absent, 1)).unwrap();
            }
            machine.rename(23, "copy", "r/copy").unwrap();
            expected = vec!["before 1", "copy/d/a 30", "later/file 1"];
        }
        let keys = serve_target(&mut machine);

        let objects = crate::list_objects(&machine.access(), &ListObjects { keys: keys.clone() });
        assert_eq!(files_of(objects.unwrap()), expected);
        let versions = crate::list_versions(&machine.access(), &ListVersions { keys, after: None });
        assert_eq!(files_of(versions.unwrap()), expected);
    }
}

#[test]
fn a_round_adds_versions_but_none_for_its_work_files() {
    let (mut machine, session, keys) = with_versioning(Versioning::Enabled);
    let list = ListVersions { keys, after: None };
    let work_path = format!("pics/{}/new", goal(2).work_directory());

    machine.in_session(session, |machine| {
        let work_file = machine.send(new_file(&work_path, Expect::Absent, 9)).unwrap();
        machine.send(write(&work_file, 0..1)).unwrap();

        let version = machine.send(new_file("pics/d/a", Expect::Any, 5)).unwrap();
        assert_eq!(machine.send(write(&version, 0..1)), Err(BucketRefusal::Sealed.into()));
    });
    assert_eq!(
        files_of(crate::list_versions(&machine.access(), &list).unwrap()),
        ["d/a 5", "d/a 30"]
    );

    machine.in_session(session, |machine| {
        machine.remove(&work_path);
        machine.remove("pics/d/a");
    });
    assert_eq!(
        files_of(crate::list_versions(&machine.access(), &list).unwrap()),
        ["d/a 0", "d/a 5", "d/a 30"]
    );
}

#[test]
fn a_round_moves_no_directory_across_a_nested_root() {
    let mut machine = with_nested_root();
    let session = machine.begin(goal(2)).unwrap();

    let result = machine.in_session(session, |machine| machine.rename(21, "r/empty", "r/d/empty"));
    assert_eq!(result.err(), Some(Refusal::CrossesMark));
}

#[test]
fn a_nested_root_gets_no_snapshot_of_half_a_round_and_no_mirror() {
    let mut machine = with_nested_root();
    let allow = ChangeMirror { directory: by_name("r/d"), change: Allow(SITE.to_owned()) };
    assert_eq!(machine.once(allow), refused(NestedRoot));

    let session = machine.begin(goal(2)).unwrap();
    assert_eq!(machine.take_snapshot("r/d", "half"), refused(RoundOpen));
    machine.step(session, RoundStep::Complete).unwrap();
    machine.take_snapshot("r/d", "whole").unwrap();
}

#[test]
fn a_round_keeps_the_null_version_while_versioning_is_suspended() {
    let (mut machine, session, keys) = with_versioning(Versioning::Suspended);
    machine.in_session(session, |machine| {
        machine.send(new_file("pics/d/a", Expect::Any, 5)).unwrap();
        machine.remove("pics/d/a");
    });

    let versions =
        crate::list_versions(&machine.access(), &ListVersions { keys, after: None }).unwrap();
    assert_eq!(files_of(versions), ["d/a 0", "d/a 5", "d/a 30"]);
}

#[test]
fn a_round_sets_headers_and_digests_only_on_its_own_versions() {
    let (mut machine, session, _) = with_versioning(Versioning::Enabled);
    let set_facts = |machine: &mut Machine, attribute: &str, digests: Option<Digests>| {
        let FileInfo { inode, attributes, mut extended, .. } =
            crate::stat(&machine.access(), &by_name("pics/d/a")).unwrap();
        extended.0.insert(attribute.to_owned(), vec![1]);
        machine.once(SetMirroredFacts { inode, attributes, extended, digests, is_kept: true })
    };
    let digests = Some(Digests { etag: Etag::EMPTY, checksum: None });

    machine.in_session(session, |machine| {
        let refusal = Err(BucketRefusal::Sealed.into());
        assert_eq!(set_facts(machine, "user.s3.meta.key", None), refusal);
        assert_eq!(set_facts(machine, "user.s3.tag.team", digests.clone()), refusal);
        set_facts(machine, "user.s3.tag.team", None).unwrap();

        machine.send(new_file("pics/d/a", Expect::Any, 5)).unwrap();
        set_facts(machine, "user.s3.meta.key", digests).unwrap();
    });
}

#[test]
fn a_round_moves_a_directory_but_no_version() {
    let (mut machine, session, _) = with_versioning(Versioning::Enabled);

    machine.in_session(session, |machine| {
        let refusal = Some(BucketRefusal::Sealed.into());
        assert_eq!(machine.rename(21, "pics/d/a", "pics/b").err(), refusal);
        assert_eq!(machine.rename(22, "pics/d", "pics/e").err(), refusal);

        machine.remove("pics/d/a");
        machine.rename(23, "pics/d", "pics/e").unwrap();
    });
}

#[test]
fn the_schedule_of_a_nested_root_pauses_while_it_is_deleted() {
    let mut machine = with_nested_root();
    let kept_path = format!("r/{KEPT_ROOTS_DIRECTORY}/d-{}", machine.inode("r/d"));
    let schedule = SnapshotSchedule { hourly: 5, ..SnapshotSchedule::default() };
    machine.once(SetSnapshotSchedule { directory: by_name("r/d"), schedule }).unwrap();
    machine.run_round(goal(2), |_| ()).unwrap();
    assert_eq!(machine.snapshot_names("r/d").len(), 2);

    machine.wait(2 * HOUR_MS);
    let delete = |machine: &mut Machine| {
        machine.remove("r/d/a");
        machine.remove_directory(21, "r/d", IfNotEmpty::Fail).unwrap();
    };
    machine.run_round(goal(3), delete).unwrap();
    assert_eq!(machine.snapshot_names(&kept_path).len(), 2);

    let put_back = |machine: &mut Machine| {
        machine.rename(22, &kept_path, "r/d").unwrap();
    };
    machine.run_round(goal(4), put_back).unwrap();
    assert_eq!(machine.snapshot_names("r/d").len(), 3);
}

#[test]
fn a_setting_that_is_withdrawn_from_a_kept_directory_is_not_offered_to_its_successor() {
    let mut machine = with_nested_root();
    let kept_path = format!("r/{KEPT_ROOTS_DIRECTORY}/d-{}", machine.inode("r/d"));
    machine.grant("r/d", user("bob"), "read").unwrap();
    machine.grant("r/d", user("eve"), "read").unwrap();
    machine.set_quota("r/d", bytes(1000));

    let replace = |machine: &mut Machine| {
        machine.remove("r/d/a");
        machine.remove_directory(21, "r/d", IfNotEmpty::Fail).unwrap();
        machine.make_directory(22, "r/d").unwrap();
    };
    machine.run_round(goal(2), replace).unwrap();

    machine.revoke(&kept_path, user("eve")).unwrap();
    machine.set_quota(&kept_path, Quota::default());

    let request = ListDeletedSettings { root: machine.inode("r"), after: None };
    let offer = crate::list_deleted_settings(&machine.access(), &request).unwrap().remove(0);
    assert_eq!(Vec::from_iter(offer.grants.into_keys()), [user("bob")]);
    assert_eq!(offer.quota, Quota::default());
}

#[test]
fn a_bucket_loses_its_grants_when_a_round_reuses_it() {
    let mut machine = with_root("list,read,write");
    let bucket = serve_target(&mut machine).bucket;
    let change = BucketChange::Versioning(Versioning::Enabled);
    machine.once(ChangeBucket { bucket, change }).unwrap();
    machine.grant("pics", user("bob"), "read").unwrap();

    let root = InodeId::ROOT;
    let change = add(None, Some("before"));
    machine.once(ChangeMirror { directory: FileTarget::Inode(root), change }).unwrap();
    let session = machine.open_session();
    machine.in_session(session, |machine| {
        let step = RoundStep::Begin { from: None, goal: goal(1) };
        machine.once(AdvanceMirror { directory: FileTarget::Inode(root), step }).unwrap();

        // A resumed round repeats the request.
        for _ in 0..2 {
            let pairs = vec![DirectoryPair { original: InodeId(9), copy: bucket }];
            machine.once(RecordOriginals { root, pairs, reuses_buckets: true }).unwrap();
        }
    });

    assert!(crate::show_bucket(&machine.access(), &ShowBucket { bucket }).unwrap().acl.is_empty());
    let request = ListDeletedSettings { root, after: None };
    let offers = crate::list_deleted_settings(&machine.access(), &request).unwrap();
    assert!(offers[0].grants.contains_key(&user("bob")));
}

#[test]
fn a_directory_that_a_round_reuses_keeps_only_the_grants_of_a_policy() {
    let mut machine = with_target();
    machine.grant("r/d", user("bob"), "read").unwrap();
    let session = machine.begin(goal(2)).unwrap();
    let root = serve_target(&mut machine).bucket;
    open_prefix(&mut machine, root, "d");

    let copy = machine.inode("pics/d");
    for _ in 0..2 {
        let pairs = vec![DirectoryPair { original: InodeId(9), copy }];
        let request = RecordOriginals { root, pairs, reuses_buckets: true };
        machine.in_session(session, |machine| machine.once(request)).unwrap();
    }

    let grants = crate::inode::grants::on(&machine.state, copy).unwrap();
    let everyone = Principal::Group(dfs_core::model::EVERYONE.to_owned());
    assert_eq!(Vec::from_iter(grants.0.into_keys()), [everyone]);
    let request = ListDeletedSettings { root, after: None };
    let offer = crate::list_deleted_settings(&machine.access(), &request).unwrap().remove(0);
    assert_eq!(Vec::from_iter(offer.grants.into_keys()), [user("bob")]);
}

/// Returns true if `reader` has any access to the file at `path`.
fn can_see(machine: &mut Machine, reader: &'static str, path: &str) -> bool {
    machine.as_user(reader, |machine| crate::stat(&machine.access(), &by_name(path)).is_ok())
}

#[test]
fn a_directory_moved_under_a_grant_exposes_only_its_later_snapshots() {
    let mut machine = with_nested_root();
    machine.grant("r/empty", user("eve"), "list,read").unwrap();
    machine.grant("r/d", user("bob"), "list,read").unwrap();

    // The second move starts under the grant, which must not make it count.
    for (round, from, to) in [(22_u64, "r/d", "r/empty/d"), (23, "r/empty/d", "r/empty/e")] {
        let rename =
            |machine: &mut Machine| drop(machine.rename(u128::from(round), from, to).unwrap());
        machine.run_round(goal(round), rename).unwrap();

        let old_file = format!("{to}/.snapshots/monday/a");
        assert!(can_see(&mut machine, "bob", &old_file));
        assert!(!can_see(&mut machine, "eve", &old_file));
    }

    machine.take_snapshot("r/empty/e", "tuesday").unwrap();
    machine.change_role(Promote { is_forced: true }).unwrap();
    assert!(can_see(&mut machine, "eve", "r/empty/e/.snapshots/tuesday/a"));
    assert!(!can_see(&mut machine, "eve", "r/empty/e/.snapshots/monday/a"));
}

/// Sets a bucket policy that lets everyone read the keys below `directory`.
fn open_prefix(machine: &mut Machine, bucket: InodeId, directory: &str) {
    let grant = PolicyGrant {
        below: Some(directory.parse().unwrap()),
        principal: Principal::Group(dfs_core::model::EVERYONE.to_owned()),
        rights: Right::Read.into(),
    };
    let policy = BucketPolicy { text: "{}".to_owned(), grants: vec![grant] };
    machine.once(ChangeBucket { bucket, change: BucketChange::Policy(Some(policy)) }).unwrap();
}

#[test]
fn a_directory_moved_to_a_policy_prefix_exposes_no_older_snapshot() {
    let mut machine = with_target();
    machine.grant("r/d", user("bob"), "read").unwrap();
    machine.take_snapshot("r", "monday").unwrap();
    let session = machine.begin(goal(2)).unwrap();
    let bucket = serve_target(&mut machine).bucket;

    open_prefix(&mut machine, bucket, "public");
    machine.in_session(session, |machine| machine.rename(21, "pics/d", "pics/public")).unwrap();

    assert!(can_see(&mut machine, "eve", "pics/public/a"));
    assert!(can_see(&mut machine, "bob", "pics/.snapshots/monday/d/a"));
    assert!(!can_see(&mut machine, "eve", "pics/.snapshots/monday/d/a"));
}

#[test]
fn a_policy_below_a_moved_directory_exposes_no_older_history() {
    for is_policy_first in [true, false] {
        let mut machine = with_target();
        let add_subdirectory = |machine: &mut Machine| {
            for name in ["r/d/inner/kept", "r/d/inner/secret"] {
                machine.send(new_file(name, Expect::Absent, 5)).unwrap();
            }
        };
        machine.run_round(goal(2), add_subdirectory).unwrap();
        machine.grant("r/d/inner", user("bob"), "read").unwrap();
        machine.take_snapshot("r", "monday").unwrap();
        let session = machine.begin(goal(3)).unwrap();
        let bucket = serve_target(&mut machine).bucket;

        if is_policy_first {
            open_prefix(&mut machine, bucket, "site/inner");
        }
        let deleted_file = machine.in_session(session, |machine| {
            let file = machine.remove("pics/d/inner/secret");
            machine.rename(21, "pics/d", "pics/site").unwrap();
            FileTarget::Inode(file.inode)
        });
        if !is_policy_first {
            open_prefix(&mut machine, bucket, "site/inner");
        }

        assert!(can_see(&mut machine, "eve", "pics/site/inner/kept"));
        for (reader, has_access) in [("bob", true), ("eve", false)] {
            let in_snapshot =
                can_see(&mut machine, reader, "pics/.snapshots/monday/d/inner/secret");
            let in_trash = machine
                .as_user(reader, |machine| crate::stat(&machine.access(), &deleted_file).is_ok());
            assert_eq!([in_snapshot, in_trash], [has_access; 2], "{reader}");
        }
    }
}

#[test]
fn a_directory_moved_to_a_policy_prefix_exposes_only_its_later_trash() {
    let mut machine = with_target();
    machine.grant("r/d", user("bob"), "read").unwrap();
    let session = machine.begin(goal(2)).unwrap();
    let bucket = serve_target(&mut machine).bucket;
    open_prefix(&mut machine, bucket, "public");

    let deleted_files = machine.in_session(session, |machine| {
        machine.send(new_file("pics/d/secret", Expect::Absent, 5)).unwrap();
        let before_move = machine.remove("pics/d/secret");
        machine.rename(21, "pics/d", "pics/public").unwrap();
        let after_move = machine.remove("pics/public/a");
        [before_move.inode, after_move.inode]
    });
    let visible_to = |machine: &mut Machine, reader: &'static str| {
        machine.as_user(reader, |machine| {
            deleted_files
                .map(|inode| crate::stat(&machine.access(), &FileTarget::Inode(inode)).is_ok())
        })
    };
    assert_eq!(visible_to(&mut machine, "bob"), [true, true]);
    assert_eq!(visible_to(&mut machine, "eve"), [false, true]);

    promote_bucket(&mut machine, session);
    assert_eq!(visible_to(&mut machine, "eve"), [false, true]);
}

/// Returns a bucket in which a round gave the path `d` to eve's directory, and all its keys.
///
/// The null version of `d/a` and its delete marker predate the move. Two versions follow it.
fn with_moved_grant() -> (Machine, KeySelection) {
    let (mut machine, session, keys) = with_versioning(Versioning::Enabled);
    machine.grant("pics/empty", user("eve"), "list,read,write").unwrap();
    machine.in_session(session, |machine| {
        machine.remove("pics/d/a");
        machine.rename(21, "pics/d", "pics/e").unwrap();
        machine.rename(22, "pics/empty", "pics/d").unwrap();
        machine.send(new_file("pics/d/a", Expect::Any, 5)).unwrap();
        machine.send(new_file("pics/d/a", Expect::Any, 6)).unwrap();
    });

    promote_bucket(&mut machine, session);
    (machine, keys)
}

/// Completes the open round of `pics`, and makes the bucket writable.
fn promote_bucket(machine: &mut Machine, session: SessionId) {
    let complete = AdvanceMirror { directory: by_name("pics"), step: RoundStep::Complete };
    machine.in_session(session, |machine| machine.once(complete)).unwrap();

    let change = Promote { is_forced: true };
    machine.once(ChangeMirror { directory: by_name("pics"), change }).unwrap();
}

#[test]
fn a_grant_moved_to_a_prefix_covers_none_of_its_older_versions() {
    let (mut machine, keys) = with_moved_grant();
    let key = ObjectKey::new(keys.bucket, "d/a").unwrap();
    let version = Some(ObjectVersion::Null);
    let open = OpenObject { key, version, parts: PartRange::default(), locates: false };
    let list = ListVersions { keys: KeySelection { prefix: "d/".to_owned(), ..keys }, after: None };
    assert!(crate::open_object(&machine.access(), &open).is_ok());

    machine.as_user("eve", |machine| {
        assert!(crate::open_object(&machine.access(), &open).is_err());
        assert_eq!(
            files_of(crate::list_versions(&machine.access(), &list).unwrap()),
            ["d/a 6", "d/a 5"]
        );
    });
}

#[test]
fn a_long_listing_names_no_hidden_version_in_its_cursor() {
    use crate::state::KEPT_VERSIONS;
    use crate::table::Record;

    // Copy the rows of `d/a`'s hidden versions: real ones would take a log entry each.
    let (mut machine, keys) = with_moved_grant();
    let rows = KEPT_VERSIONS.range(..).rows(&machine.state, 10).unwrap();
    let ((bucket, _, number), row) = rows.last().unwrap();
    for index in 0..=dfs_core::limit::PASSED_KEYS_MAX {
        let key = (*bucket, format!("d/secret-{index}").as_bytes().into(), *number);
        let value = row.to_bytes(dfs_core::format::FormatLevel::NEWEST);
        machine.state.write([(KEPT_VERSIONS.encode(&key), Some(value))].into());
    }

    let list = ListVersions { keys: KeySelection { prefix: "d/".to_owned(), ..keys }, after: None };
    let page = machine.as_user("eve", |machine| crate::list_versions(&machine.access(), &list));
    assert!(matches!(page, Err(crate::table::MetadataError::Refused(_))), "{page:?}");
}

#[test]
fn a_grant_moved_to_a_prefix_allows_deleting_only_later_versions() {
    let (mut machine, keys) = with_moved_grant();
    let key = ObjectKey::new(keys.bucket, "d/a").unwrap();
    let keys = KeySelection { prefix: "d/a".to_owned(), ..keys };
    let list = ListVersions { keys, after: None };

    let mut objects = Vec::new();
    for item in crate::list_versions(&machine.access(), &list).unwrap().items {
        if let KeyItem::One(object) = item {
            let version = Some(object.version);
            let condition = ObjectCondition::default();
            objects.push(DeleteObject { key: key.clone(), version, condition });
        }
    }

    // Delete the oldest first, so that no version becomes current.
    objects.reverse();
    let request = DeleteObjects { objects, bypasses_governance: false };
    let results = machine.as_user("eve", |machine| machine.once(request)).unwrap();
    assert_eq!(
        results,
        [Err(BucketRefusal::Denied), Err(BucketRefusal::Denied), Ok(None), Ok(None)]
    );
    assert_eq!(
        files_of(crate::list_versions(&machine.access(), &list).unwrap()),
        ["d/a 0", "d/a 30"]
    );
}

#[test]
fn a_directory_moved_under_a_grant_exposes_no_diff_of_an_older_snapshot() {
    let mut machine = with_nested_root();
    machine.grant("r/empty", user("eve"), "list,read").unwrap();
    machine.grant("r/d", user("bob"), "list,read").unwrap();
    let rename = |machine: &mut Machine| {
        machine.rename(21, "r/d", "r/empty/d").unwrap();
    };
    machine.run_round(goal(2), rename).unwrap();
    machine.take_snapshot("r/empty/d", "tuesday").unwrap();

    let mut can_diff = |reader: &'static str, from: &str| {
        let directory = by_name("r/empty/d");
        let request = DiffSnapshots { directory, from: from.to_owned(), to: None, after: None };
        machine
            .as_user(reader, |machine| crate::diff_snapshots(&machine.access(), &request).is_ok())
    };
    assert!(can_diff("bob", "monday"));
    assert!(can_diff("eve", "tuesday"));
    assert!(!can_diff("eve", "monday"));
}

#[test]
fn a_rename_in_a_round_takes_no_snapshot_from_its_readers() {
    let mut machine = with_nested_root();
    machine.grant("r", user("ann"), "list,read").unwrap();
    machine.grant("r/d", user("bob"), "list,read").unwrap();
    let rename = |machine: &mut Machine| {
        machine.rename(21, "r/d", "r/e").unwrap();
    };
    machine.run_round(goal(2), rename).unwrap();

    for reader in ["ann", "bob"] {
        assert!(can_see(&mut machine, reader, "r/.snapshots/latest/e/a"), "{reader}");
    }

    machine.change_role(Promote { is_forced: true }).unwrap();
    for reader in ["ann", "bob"] {
        assert!(can_see(&mut machine, reader, "r/e/.snapshots/monday/a"), "{reader}");
    }
}

#[test]
fn a_grant_moved_to_a_prefix_allows_changing_only_later_versions() {
    let (mut machine, keys) = with_moved_grant();
    let mut clear_tags = |version: Option<ObjectVersion>| {
        let key = ObjectKey::new(keys.bucket, "d/a").unwrap();
        let request = ChangeObject { key, version, change: ObjectChange::Tags(BTreeMap::new()) };
        machine.as_user("eve", |machine| machine.once(request))
    };

    clear_tags(None).unwrap();
    assert_eq!(clear_tags(Some(ObjectVersion::Null)), Err(BucketRefusal::Denied.into()));
}

#[test]
fn a_grant_that_returns_to_its_prefix_covers_its_own_versions_and_markers() {
    let (mut machine, session, keys) = with_versioning(Versioning::Enabled);
    machine.grant("pics/d", user("bob"), "list,read").unwrap();
    machine.in_session(session, |machine| {
        machine.remove("pics/d/a");
        machine.rename(21, "pics/d", "pics/e").unwrap();
        machine.rename(22, "pics/e", "pics/d").unwrap();
    });

    let list = ListVersions { keys: KeySelection { prefix: "d/".to_owned(), ..keys }, after: None };
    let page =
        machine.as_user("bob", |machine| crate::list_versions(&machine.access(), &list)).unwrap();
    assert_eq!(files_of(page), ["d/a 0", "d/a 30"]);
}
