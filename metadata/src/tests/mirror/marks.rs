//! Tests grants, quotas, homes and buckets in mirrored trees.

use super::*;
use dfs_core::limit::DELETED_SETTINGS_MAX;
use dfs_core::model::IfNotEmpty;

/// Returns a target whose directory `r/empty` has a grant and a quota.
fn with_marks() -> Machine {
    let mut machine = with_target();
    machine.grant("r/empty", user("bob"), "read").unwrap();
    machine.set_quota("r/empty", bytes(9));
    machine
}

/// Returns the settings that `mirror prepare` would offer again.
fn offers(machine: &Machine) -> Vec<DeletedSettings> {
    let request = ListDeletedSettings { root: machine.inode("r"), after: None };
    crate::list_deleted_settings(&machine.access(), &request).unwrap()
}

#[test]
fn a_round_moves_marked_directories_within_its_target_and_sets_no_marks() {
    let mut machine = with_marks();
    let rename = |machine: &mut Machine| machine.rename(8, "r/empty", "r/e").map(drop);
    assert_eq!(machine.as_user(SITE, rename), refused(ReadOnly));

    let round = |machine: &mut Machine| {
        machine.rename(9, "r/empty", "r/d/e").unwrap();

        let quota = SetQuota { target: by_name("r/d/e"), change: Quota::default().into() };
        for result in [
            machine.rename(10, "r/d/e", "out").map(drop),
            machine.rename(11, "r", "out").map(drop),
            machine.grant("r/d/e", user("eve"), "read").map(drop),
            machine.once(quota).map(drop),
        ] {
            assert!(matches!(result, Err(Refusal::AccessDenied { .. })), "{result:?}");
        }
    };
    machine.run_round(goal(2), round).unwrap();
}

#[test]
fn deleted_settings_are_offered_until_they_are_decided_and_never_return_by_themselves() {
    let mut machine = with_marks();
    let directory = machine.inode("r/empty");
    let replace = |machine: &mut Machine| {
        machine.rename(9, "r/empty", "r/aside").unwrap();
        machine.remove_directory(10, "r/aside", IfNotEmpty::Fail).unwrap();
        machine.make_directory(11, "r/empty").unwrap();
    };
    machine.run_round(goal(2), replace).unwrap();
    machine
        .run_round(goal(3), |machine| assert!(machine.link(directory, "r/back").is_err()))
        .unwrap();

    machine.change_role(Promote { is_forced: true }).unwrap();
    machine.expire_all();
    let offer = offers(&machine).remove(0);
    assert_eq!((&offer.path[..], offer.quota.bytes), (&b"empty"[..], Some(9)));
    assert!(offer.grants.contains_key(&user("bob")));

    machine.grant("r/empty", user("bob"), "list").unwrap();
    machine.set_quota("r/empty", bytes(5));
    assert_eq!(offers(&machine), []);
}

#[test]
fn the_settings_of_deleted_directories_are_bounded() {
    use crate::state::{DELETED_SETTINGS, Transaction};
    use crate::tree::deleted_settings;

    let machine = with_marks();
    let root = machine.inode("r");
    let directory = machine.inode("r/empty");
    let mut tx = Transaction::open(machine.access().view).unwrap();
    deleted_settings::record(&mut tx, directory).unwrap();

    let record = tx.get(DELETED_SETTINGS, (root, "empty".into())).unwrap().unwrap();
    for number in 0..DELETED_SETTINGS_MAX {
        let other = DeletedSettings { path: number.to_string().into(), ..record.clone() };
        tx.put(DELETED_SETTINGS, (root, other.path.clone()), &other);
    }
    deleted_settings::record(&mut tx, directory).unwrap();

    let keys = DELETED_SETTINGS.range(..).keys(&tx.state, usize::MAX).unwrap();
    assert_eq!(keys.len(), DELETED_SETTINGS_MAX);
}

#[test]
fn a_mirrored_directory_can_become_a_home_at_both_sites() {
    let mut target = with_target();
    target.run_round(goal(2), |machine| machine.create_empty("r/implicit/a").unwrap()).unwrap();

    for (mut machine, directory) in [(target, "r/implicit"), (with_source(), "r")] {
        let home = Home { directory: directory.parse().unwrap(), quota: Quota::default() };
        machine
            .once(AddUser { name: "bob".to_owned(), home: Some(home), ..AddUser::default() })
            .unwrap();
        machine.once(RemoveUser { name: "bob".to_owned() }).unwrap();
    }
}

#[test]
fn a_bucket_acl_and_a_policy_for_a_missing_prefix_do_not_stop_a_mirror() {
    let mut machine = with_target();
    machine.grant("r", user(SITE), "list,read,write").unwrap();
    machine.rename(9, "r", "bucket").unwrap();
    let create = CreateBucket {
        name: "bucket".parse().unwrap(),
        owner: None,
        adopts: true,
        acl: BucketAcl::default(),
        has_locking: false,
    };
    let bucket = machine.once(create).unwrap().directory;

    let grant = PolicyGrant {
        below: Some("later".parse().unwrap()),
        principal: Principal::Group("staff".to_owned()),
        rights: Right::Read.into(),
    };
    let policy = BucketPolicy { text: "{}".to_owned(), grants: vec![grant] };
    for change in [BucketChange::Acl(BucketAcl::default()), BucketChange::Policy(Some(policy))] {
        assert!(machine.once(ChangeBucket { bucket, change }).unwrap().is_empty());
    }
}
