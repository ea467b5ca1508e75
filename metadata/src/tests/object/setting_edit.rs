//! An edit of a setting takes effect only if the setting is as its editor saw it.

use super::*;
use crate::check_setting_edit;
use dfs_core::format::FormatLevel;
use dfs_core::model::{
    ChangeUser, EditSetting, NewSetting, Quota, SetClass, SetQuota, SetSnapshotSchedule,
    SettingDigest, SnapshotSchedule,
};
use dfs_core::placement::class::ClassPreference;

#[test]
fn the_second_of_two_edits_of_one_value_is_refused() {
    let Bucket { mut machine, id } = Bucket::new();
    machine.signer = None;
    let directory = FileTarget::Inode(id);
    let change = Quota { bytes: Some(1 << 20), files: None }.into();
    let rules = BucketChange::Lifecycle(vec![LifecycleRule::default()]);
    let schedule = SnapshotSchedule { daily: 1, ..SnapshotSchedule::default() };
    let user = ChangeUser { name: "alice".to_owned(), quota: change, ..ChangeUser::default() };
    let limit = SetBucketLimit { user: "alice".to_owned(), buckets: 2 };

    // Each edit has seen the initial value. Those before it have changed only other settings.
    for (seen, change) in [
        (
            SettingDigest::of(&Vec::<LifecycleRule>::new()),
            NewSetting::Bucket(ChangeBucket { bucket: id, change: rules }),
        ),
        (
            SettingDigest::of(&SnapshotSchedule::default()),
            NewSetting::Schedule(SetSnapshotSchedule { directory: directory.clone(), schedule }),
        ),
        (
            SettingDigest::of(&Quota::default()),
            NewSetting::Quota(SetQuota { target: directory.clone(), change }),
        ),
        (SettingDigest::of(&Quota::default()), NewSetting::UserQuota(user)),
        (SettingDigest::of(&1_u32), NewSetting::BucketLimit(limit)),
    ] {
        let edit = EditSetting { seen, change };
        assert_eq!(machine.once(edit.clone()), Ok(()), "{edit:?}");
        assert_eq!(machine.once(edit.clone()), Err(Refusal::SettingChanged), "{edit:?}");
    }

    let change = NewSetting::Class(SetClass { target: directory, class: None });
    let seen = SettingDigest::of(&ClassPreference::Auto);
    assert_eq!(machine.once(EditSetting { seen, change }), Ok(()));
}

#[test]
fn an_edit_that_can_protect_data_asks_for_a_backup() {
    let Bucket { mut machine, id } = Bucket::new();
    machine.signer = None;
    let before = machine.clone();

    let change = Quota { bytes: Some(1 << 20), files: None }.into();
    let change = NewSetting::Quota(SetQuota { target: FileTarget::Inode(id), change });
    machine.once(EditSetting { seen: SettingDigest::of(&Quota::default()), change }).unwrap();
    assert!(crate::apply(&before.state, &machine.log[before.log.len()]).unwrap().needs_backup);
}

#[test]
fn an_edit_needs_the_rights_of_its_change() {
    let Bucket { mut machine, .. } = Bucket::new();
    let change = NewSetting::BucketLimit(SetBucketLimit { user: "alice".to_owned(), buckets: 9 });
    for seen in [1_u32, 2] {
        let edit = EditSetting { seen: SettingDigest::of(&seen), change: change.clone() };
        assert_eq!(machine.once(edit), Err(Refusal::NotPermitted));
    }
}

#[test]
fn at_level_4_the_leader_compares_the_setting() {
    let mut machine = Machine::at_level(FormatLevel::BASE, 0);
    machine.add_signer("alice");
    let change = NewSetting::BucketLimit(SetBucketLimit { user: "alice".to_owned(), buckets: 9 });

    for (seen, outcome) in [(1_u32, Ok(())), (2, Err(Refusal::SettingChanged))] {
        let edit = EditSetting { seen: SettingDigest::of(&seen), change: change.clone() };
        let once = machine.key(777).of(edit);
        assert_eq!(query(check_setting_edit(&machine.access(), &once)), outcome);
    }
}

#[test]
fn an_edit_can_be_based_on_the_last_change_of_a_bucket() {
    let mut bucket = Bucket::new();
    for change in [
        BucketChange::Versioning(Versioning::Enabled),
        BucketChange::Locking(Locking::default()),
        BucketChange::Lifecycle(vec![LifecycleRule::default()]),
        BucketChange::Cors(vec![Default::default()]),
        BucketChange::Tags([("a".to_owned(), "b".to_owned())].into()),
        BucketChange::Policy(Some(BucketPolicy { text: "{}".to_owned(), grants: Vec::new() })),
        BucketChange::PublicAccess(Some(Default::default())),
        BucketChange::OwnerEnforced(true),
    ] {
        bucket.change(change.clone()).unwrap();
        let seen = SettingDigest::of_value_after(&change).unwrap();
        let change = NewSetting::Bucket(ChangeBucket { bucket: bucket.id, change });
        assert_eq!(bucket.machine.once(EditSetting { seen, change }), Ok(()));
    }
}
