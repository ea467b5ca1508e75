//! Retentions and legal holds.

use super::super::recovery::{recover, recovered};
use super::*;
use dfs_core::limit::LOCK_REVOCATIONS_MAX;
use dfs_core::model::{ConfirmRecovery, Governance, SkipRevocationLists, WithdrawalKind};
use dfs_core::types::id::History;

impl Bucket {
    /// Creates a versioned bucket with object lock enabled.
    fn locked(locking: Locking) -> Bucket {
        let mut bucket = Bucket::versioned();
        bucket.change(BucketChange::Locking(locking)).unwrap();
        bucket
    }

    /// Changes the retention or legal hold of the object `a`.
    fn lock(&mut self, change: ObjectChange) -> Result<(), Refusal> {
        self.machine.once(ChangeObject { key: self.key("a"), version: None, change }).map(drop)
    }

    /// Returns the bucket after a recovery from `backup`, once the revocation lists have returned.
    fn recovered_from(&self, backup: &Machine) -> Bucket {
        let backup = Machine { signer: None, ..backup.clone() };
        let mut bucket = Bucket { machine: recovered(backup, &self.machine), id: self.id };
        bucket.end_wait_for_lists();
        bucket
    }

    fn end_wait_for_lists(&mut self) {
        let nodes = admission_waits(&self.machine.state).unwrap().lists;
        self.machine.apply(SkipRevocationLists { nodes }).unwrap();
    }
}

/// Returns a change that retains an object until `days` after the cluster's start.
fn retention(mode: RetentionMode, days: u64, governance: Governance) -> ObjectChange {
    let retention = Some(ObjectRetention { mode, until: file_time(days * DAY_MS).into() });
    ObjectChange::Retention { retention, bypasses_governance: governance == Governance::Bypass }
}

/// Compliance retention withstands the administrator, a wrong client clock and a metadata recovery.
#[test]
fn no_interface_no_clock_and_no_recovery_ends_a_retention_early() {
    let mut bucket = Bucket::locked(Locking {
        default: Some((RetentionMode::Compliance, RetentionPeriod::Days(2))),
    });
    bucket.machine.signer = None;
    let file = bucket.machine.upload("pics/a", 1);
    let version = Some(ObjectVersion::Id(file.commit));

    // Even the administrator cannot weaken the version's protection. Below, `true` asks to bypass
    // governance, and the numbers are days.
    let fewer_copies =
        bucket.machine.once(SetReplication { target: by_name("pics/a"), copies: Some(1) });
    assert_eq!(fewer_copies, refused(BucketRefusal::Locked));
    assert_eq!(
        bucket.change(BucketChange::Versioning(Versioning::Suspended)),
        refused(BucketRefusal::WrongState)
    );
    assert_eq!(
        bucket.lock(retention(RetentionMode::Compliance, 1, Governance::Bypass)),
        refused(BucketRefusal::Locked)
    );
    assert_eq!(
        bucket.lock(retention(RetentionMode::Governance, 9, Governance::Bypass)),
        refused(BucketRefusal::Locked)
    );

    // A client's clock jumps past the end of the retention. The client sets the same end again, and
    // tries to delete.
    let future_key =
        |bucket: &Bucket, id| RequestKey { time: file_time(9 * DAY_MS), ..bucket.machine.key(id) };
    let same_retention = ChangeObject {
        key: bucket.key("a"),
        version,
        change: retention(RetentionMode::Compliance, 2, Governance::Bypass),
    };
    bucket.machine.apply(future_key(&bucket, 1).of(same_retention)).unwrap();
    let objects =
        vec![DeleteObject { key: bucket.key("a"), version, condition: ObjectCondition::default() }];
    let results = bucket
        .machine
        .apply(future_key(&bucket, 2).of(DeleteObjects { objects, bypasses_governance: true }));
    assert_eq!(results, Ok(vec![Err(BucketRefusal::Locked)]));

    // Remove the file, recover the metadata, and advance to the last millisecond of the retention.
    bucket.machine.remove("pics/a");
    let changes =
        crate::recovery::begin_history(&bucket.machine.state, History::default(), SECRET, START, 0);
    bucket.machine.state.write(changes.unwrap());
    bucket.machine.now = time(&bucket.machine.state).unwrap().0 + 2 * DAY_MS - 1;
    bucket.end_wait_for_lists();

    // The version survives a lifecycle rule, a shortage of space and explicit deletions.
    let rule =
        LifecycleRule { is_enabled: true, older_version_days: Some(1), ..LifecycleRule::default() };
    bucket.change(BucketChange::Lifecycle(vec![rule])).unwrap();
    bucket.expire();
    while bucket.machine.apply(bucket.machine.freeing_early()).unwrap() {}
    assert_eq!(bucket.delete_with("a", version, Governance::Bypass), Err(BucketRefusal::Locked));
    let removal = bucket.machine.once(RemoveBucket { bucket: bucket.id, keeps_files: false });
    assert_eq!(removal, refused(BucketRefusal::NotEmpty));

    bucket.machine.wait(1);
    assert_eq!(bucket.delete("a", version), Ok(None));
}

#[test]
fn the_end_of_a_retention_needs_the_clocks_of_the_metadata_nodes() {
    let mut bucket = Bucket::locked(Locking::default());
    let version = bucket.put("a", 1);
    bucket.lock(retention(RetentionMode::Compliance, 2, Governance::Enforce)).unwrap();
    bucket.machine.wait(2 * DAY_MS);

    // The caller's clock has reached the date, and theirs lack a second.
    let objects =
        vec![DeleteObject { key: bucket.key("a"), version, condition: ObjectCondition::default() }];
    let request = bucket.machine.key(1).of(DeleteObjects { objects, bypasses_governance: false });
    let entry = bucket.machine.entry(request);
    let wall_time = WallTime(entry.wall_time.0 - 1_000);
    bucket.machine.execute(Entry { wall_time, ..entry }).unwrap();
    assert_eq!(bucket.versions(), ["a=1"]);
}

#[test]
fn only_a_manager_bypasses_governance_or_lifts_a_legal_hold() {
    let mut bucket = Bucket::locked(Locking { default: None });
    let version = bucket.put("a", 1);
    let alice = bucket.machine.signer.clone();
    let bob = bucket.machine.add_signer("bob");
    bucket.change(BucketChange::Acl([(access::user("bob"), Right::Write.broad())].into())).unwrap();

    // Bob can only write, so he can add locks but not weaken them.
    bucket.machine.signer = bob;
    bucket.lock(retention(RetentionMode::Governance, 2, Governance::Enforce)).unwrap();
    assert_eq!(bucket.delete_with("a", version, Governance::Bypass), Err(BucketRefusal::Locked));
    assert_eq!(
        bucket.lock(retention(RetentionMode::Governance, 1, Governance::Bypass)),
        refused(BucketRefusal::Locked)
    );
    bucket.lock(ObjectChange::LegalHold(true)).unwrap();
    assert_eq!(bucket.lock(ObjectChange::LegalHold(false)), refused(BucketRefusal::Locked));

    // Alice owns the bucket. She must lift the legal hold before she can bypass governance.
    bucket.machine.signer = alice;
    assert_eq!(bucket.delete_with("a", version, Governance::Bypass), Err(BucketRefusal::Locked));
    bucket.lock(ObjectChange::LegalHold(false)).unwrap();
    assert_eq!(bucket.delete("a", version), Err(BucketRefusal::Locked));
    assert_eq!(bucket.delete_with("a", version, Governance::Bypass), Ok(None));
}

#[test]
fn a_lock_covers_the_headers_and_the_metadata_of_a_version_but_not_its_tags() {
    let mut bucket = Bucket::locked(Locking { default: None });
    bucket.put("a", 1);
    let names =
        [HEADER_ATTRIBUTE, METADATA_ATTRIBUTE, TAG_ATTRIBUTE].map(|start| format!("{start}x"));
    let set = |bucket: &mut Bucket, name: &String, value| {
        let target = FileTarget::Path(bucket.key("a").path());
        let change = AttributeChange::default();
        let extended = Some(ExtendedChange { name: name.clone(), value });
        bucket.machine.once(SetAttributes { target, change, owner: None, extended }).map(drop)
    };

    assert_eq!(
        names.each_ref().map(|name| set(&mut bucket, name, Some(vec![1]))),
        [Ok(()), Ok(()), Ok(())]
    );

    bucket.lock(ObjectChange::LegalHold(true)).unwrap();
    for value in [Some(vec![2]), None] {
        let results = names.each_ref().map(|name| set(&mut bucket, name, value.clone()));
        assert_eq!(
            results,
            [refused(BucketRefusal::Locked), refused(BucketRefusal::Locked), Ok(())]
        );
    }
}

#[test]
fn a_lock_is_refused_where_it_would_not_be_enforced() {
    let mut bucket = Bucket::new();
    // The bucket is not versioned, so object lock cannot be enabled, and no object can be locked.
    assert_eq!(
        bucket.change(BucketChange::Locking(Locking::default())),
        refused(BucketRefusal::WrongState)
    );

    let mut object = bucket.object("a", 1);
    object.properties.lock.legal_hold = Some(true);
    assert_eq!(bucket.put_with(object), refused(BucketRefusal::NoLocking));

    bucket.put("a", 1);
    assert_eq!(bucket.lock(ObjectChange::LegalHold(true)), refused(BucketRefusal::NoLocking));
}

#[test]
fn a_bucket_allows_the_retentions_that_its_owner_is_allowed() {
    let mut bucket = Bucket::locked(Locking { default: None });
    let id = bucket.id;
    let bob = bucket.machine.add_signer("bob");
    bucket.put("a", 1);

    // Transfer the bucket to bob, who may lock objects for two days.
    bucket.machine.as_admin(|machine| {
        machine
            .once(dfs_core::model::ChangeUser {
                name: "bob".to_owned(),
                lock_days: Some(2),
                ..Default::default()
            })
            .unwrap();
        assert_eq!(
            machine
                .once(dfs_core::model::SetBucketOwner { bucket: id, owner: "bob".to_owned() })
                .unwrap()
                .owner,
            "bob"
        );
    });

    let compliance = |days| retention(RetentionMode::Compliance, days, Governance::Enforce);
    assert!(bucket.lock(compliance(1)).is_err(), "the former owner has lost her rights");

    bucket.machine.signer = bob;
    assert_eq!(bucket.lock(compliance(3)), refused(BucketRefusal::LockNotAllowed { days: 2 }));
    bucket.lock(compliance(2)).unwrap();
}

#[test]
fn locks_from_after_a_backup_survive_a_recovery() {
    let compliance = |days| retention(RetentionMode::Compliance, days, Governance::Enforce);
    let (hold, release) = (ObjectChange::LegalHold(true), ObjectChange::LegalHold(false));
    let cases = [
        (vec![compliance(2)], true),
        (vec![compliance(2), compliance(5)], true),
        (vec![hold.clone()], true),
        (vec![hold.clone(), release.clone(), hold.clone()], true),
        (vec![hold, release], false),
    ];

    for (changes, is_locked) in cases {
        // The backup predates even the bucket's versioning.
        let mut bucket = Bucket::new();
        bucket.put("a", 1);
        bucket.put("other", 1);
        let backup = bucket.machine.clone();

        let default = Some((RetentionMode::Governance, RetentionPeriod::Years(1)));
        bucket.change(BucketChange::Versioning(Versioning::Enabled)).unwrap();
        bucket.change(BucketChange::Locking(Locking { default })).unwrap();
        for change in changes {
            bucket.lock(change).unwrap();
        }
        bucket.change(BucketChange::Locking(Locking::default())).unwrap();
        let retention = bucket.open("a", None).unwrap().lock.retention;

        let mut restored = bucket.recovered_from(&backup);
        let locking = |bucket: &Bucket| {
            let state = &bucket.machine.state;
            let info = crate::state::BUCKETS.referred(state, bucket.id).unwrap();
            (info.locking, crate::state::LOCK_LIMITS.get(state, bucket.id).unwrap())
        };
        assert_eq!(locking(&restored), locking(&bucket));
        assert_eq!(restored.open("a", None).unwrap().lock.retention, retention);

        let version = Some(ObjectVersion::Null);
        assert_eq!(restored.delete("a", version).err(), is_locked.then_some(BucketRefusal::Locked));
        assert_eq!(restored.delete("other", version), Ok(None));
    }
}

#[test]
fn no_version_expires_before_the_revocation_lists_have_returned() {
    let mut bucket = Bucket::locked(Locking::default());
    bucket.put("a", 1);
    bucket.put("a", 2);
    let rule =
        LifecycleRule { is_enabled: true, older_version_days: Some(1), ..LifecycleRule::default() };
    bucket.change(BucketChange::Lifecycle(vec![rule])).unwrap();
    bucket.machine.signer = None;
    recover(&mut bucket.machine, 1_800_000_000);
    bucket.machine.wait(3 * DAY_MS);

    bucket.expire();
    assert_eq!(bucket.versions().len(), 2);
    bucket.end_wait_for_lists();
    bucket.expire();
    assert_eq!(bucket.versions().len(), 1);
}

#[test]
fn locks_that_do_not_fit_in_the_revocation_list_protect_all_recovered_versions() {
    let mut bucket = Bucket::locked(Locking::default());
    let version = bucket.put("a", 1);
    let backup = bucket.machine.clone();

    let mut full = counters(&bucket.machine.state).unwrap();
    full.revocations = LOCK_REVOCATIONS_MAX;
    bucket.machine.tamper(|state| COUNTERS.put(state, (), &full));
    bucket.lock(ObjectChange::LegalHold(true)).unwrap();

    let mut restored = bucket.recovered_from(&backup);
    assert_eq!(restored.delete("a", version), Err(BucketRefusal::Locked));
    restored.machine.wait(1);
    let new_version = restored.put("b", 1);
    assert_eq!(restored.delete("b", new_version), Ok(None));

    assert_eq!(restored.machine.apply(ConfirmRecovery { kind: WithdrawalKind::Locks }), Ok(true));
    assert_eq!(restored.delete("a", version), Ok(None));
}

#[test]
fn only_entries_that_protect_data_ask_for_a_backup() {
    let default = Some((RetentionMode::Compliance, RetentionPeriod::Days(1)));
    for (default, expected) in [(None, false), (default, true)] {
        let mut bucket = Bucket::locked(Locking { default });
        let mut replay = bucket.machine.clone();
        bucket.put("a", 1);

        let mut needs_backup = false;
        for entry in &bucket.machine.log[replay.log.len()..] {
            let applied = crate::apply(&replay.state, entry).unwrap();
            needs_backup |= applied.needs_backup;
            replay.state.write(applied.changes);
        }
        assert_eq!(needs_backup, expected);
    }
}
