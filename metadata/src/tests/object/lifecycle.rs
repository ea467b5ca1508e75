//! The expiry of objects and versions.

use super::*;
use dfs_core::limit::LIFECYCLE_PAGE_MAX;

/// Returns an enabled rule that matches every object and expires nothing.
fn rule() -> LifecycleRule {
    LifecycleRule { is_enabled: true, ..LifecycleRule::default() }
}

/// Lifecycle rules first hide an object behind a delete marker, then remove it, and then the
/// marker.
#[test]
fn objects_become_versions_and_then_go_with_their_markers() {
    let mut bucket = Bucket::versioned();
    let filter = ObjectFilter { prefix: "old".into(), ..ObjectFilter::default() };
    let expiry_rule = LifecycleRule {
        filter,
        expiry: Some(ObjectExpiry::Days(2)),
        older_version_days: Some(1),
        ..rule()
    };
    let disabled_rule =
        LifecycleRule { is_enabled: false, expiry: Some(ObjectExpiry::Days(1)), ..rule() };
    bucket.change(BucketChange::Lifecycle(vec![expiry_rule, disabled_rule])).unwrap();
    for (key, content) in [("new", 1), ("old", 2), ("old", 3)] {
        bucket.put(key, content);
    }

    // Each version is shown as `key=content`, and a delete marker as `key=-`.
    let mut versions_after = |milliseconds| {
        bucket.machine.wait(milliseconds);
        bucket.expire();
        bucket.versions().join(" ")
    };
    assert_eq!(versions_after(DAY_MS - 1), "new=1 old=3 old=2");
    assert_eq!(versions_after(1), "new=1 old=3");
    assert_eq!(versions_after(DAY_MS), "new=1 old=- old=3");
    assert_eq!(versions_after(DAY_MS), "new=1 old=-");
    assert_eq!(versions_after(DAY_MS), "new=1");
}

#[test]
fn a_pass_reaches_every_version_and_keeps_the_newest() {
    let mut bucket = Bucket::versioned();
    bucket.machine.is_checked = false;
    let keep_one =
        LifecycleRule { older_version_days: Some(1), older_versions_kept: Some(1), ..rule() };
    bucket.change(BucketChange::Lifecycle(vec![keep_one])).unwrap();

    // Give each key more versions than fit into one page. Their contents are 0 to 210.
    for key in ["a", "b"] {
        for content in 0..=LIFECYCLE_PAGE_MAX as u8 + 10 {
            assert!(bucket.put(key, content).is_some());
        }
    }
    bucket.delete("b", None).unwrap();
    bucket.machine.is_checked = true;

    bucket.machine.wait(DAY_MS);
    bucket.expire();
    // Each version is shown as `key=content`, and a delete marker as `key=-`.
    assert_eq!(bucket.versions(), ["a=210", "a=209", "b=-", "b=210"]);
}

#[test]
fn the_log_entry_checks_each_object_again() {
    let mut bucket = Bucket::new();
    let tags = BTreeMap::from([("kind".to_owned(), "scratch".to_owned())]);
    let filter = ObjectFilter { tags: tags.clone(), ..ObjectFilter::default() };
    bucket
        .change(BucketChange::Lifecycle(vec![LifecycleRule {
            filter,
            expiry: Some(ObjectExpiry::Days(1)),
            ..rule()
        }]))
        .unwrap();

    let tag = |bucket: &mut Bucket, key, tags| {
        bucket
            .machine
            .once(ChangeObject {
                key: bucket.key(key),
                version: None,
                change: ObjectChange::Tags(tags),
            })
            .unwrap()
    };
    for key in ["expired", "replaced", "untagged"] {
        bucket.put(key, 1);
        tag(&mut bucket, key, tags.clone());
    }

    // The leader selects all three objects for expiry.
    bucket.machine.wait(DAY_MS);
    let command = LifecyclePass::default()
        .advance(&bucket.machine.state, ClusterTime(DAY_MS), START)
        .unwrap()
        .unwrap();
    assert_eq!(command.versions.len(), 3);

    // Two of them change before the entry is applied.
    bucket.put("replaced", 2);
    tag(&mut bucket, "replaced", tags);
    tag(&mut bucket, "untagged", BTreeMap::new());

    // An ordinary user may not send the command. When applied, it skips the two changed objects.
    assert_eq!(bucket.machine.apply(command.clone()), Err(Refusal::NotPermitted));
    bucket.machine.as_admin(|machine| machine.apply(command)).unwrap();
    assert_eq!(bucket.versions(), ["replaced=2", "untagged=1"]);
}

#[test]
fn a_moved_file_expires_as_if_it_were_new() {
    let mut bucket = Bucket::new();
    for key in ["old/file", "old/directory/file", "tmp/stays"] {
        bucket.put(key, 1);
    }
    bucket.machine.wait(30 * DAY_MS);

    let mut one_week_rule = LifecycleRule { expiry: Some(ObjectExpiry::Days(7)), ..rule() };
    one_week_rule.filter.prefix = "tmp/".to_owned();
    bucket.change(BucketChange::Lifecycle(vec![one_week_rule])).unwrap();

    for name in ["file", "directory"] {
        let request = move_of(&format!("pics/old/{name}"), &format!("pics/tmp/{name}"));
        bucket.machine.as_admin(|machine| machine.once(request)).unwrap();
    }

    // The 30-day-old `tmp/stays` expires at once, and the two moved files a week after their move.
    for (days, remaining_objects) in [(0, 2), (6, 2), (2, 0)] {
        bucket.machine.wait(days * DAY_MS);
        bucket.expire();
        assert_eq!(bucket.versions().len(), remaining_objects, "after {days} more days");
    }
}

/// Lifecycle rules skip a directory that is read-only because it is a demoted mirror source.
#[test]
fn nothing_expires_in_a_read_only_root() {
    let mut bucket = Bucket::new();
    bucket
        .change(BucketChange::Lifecycle(vec![LifecycleRule {
            expiry: Some(ObjectExpiry::Days(1)),
            ..rule()
        }]))
        .unwrap();
    for key in ["a", "demoted/b"] {
        bucket.put(key, 1);
    }

    for change in [MirrorChange::Allow("alice".to_owned()), MirrorChange::Demote] {
        bucket
            .machine
            .as_admin(|machine| {
                machine.once(ChangeMirror { directory: by_name("pics/demoted"), change })
            })
            .unwrap();
    }

    bucket.machine.wait(DAY_MS);
    bucket.expire();
    assert!(
        bucket.machine.stat("pics/a").is_err() && bucket.machine.stat("pics/demoted/b").is_ok()
    );
}

#[test]
fn a_pass_reads_only_the_prefixes_of_its_rules_and_resumes_from_its_stored_position() {
    let mut bucket = Bucket::new();
    bucket.machine.is_checked = false;
    let expiry_rules = ["c", "a", "a1"].map(|prefix| LifecycleRule {
        filter: ObjectFilter { prefix: prefix.into(), ..ObjectFilter::default() },
        expiry: Some(ObjectExpiry::Days(1)),
        ..rule()
    });
    let mut rules = expiry_rules.to_vec();
    rules.push(LifecycleRule { multipart_days: Some(1), ..rule() });
    bucket.change(BucketChange::Lifecycle(rules)).unwrap();
    for number in 0..150 {
        for prefix in ["a", "b", "c"] {
            bucket.put(&format!("{prefix}{number}"), 1);
        }
    }

    let mut pass = LifecyclePass::default();
    for expired_count in [200, 100] {
        let command = pass.advance(&bucket.machine.state, ClusterTime(2 * DAY_MS), START);
        assert_eq!(command.unwrap().unwrap().versions.len(), expired_count);
        pass =
            dfs_core::format::encoding::decode(&dfs_core::format::encoding::encode(&pass)).unwrap();
    }
    assert_eq!(pass.items(), 301, "the bucket, and the objects under `a` and `c`");
}
