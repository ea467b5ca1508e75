use super::*;
use crate::model::{
    BucketChange, FileOwner, LifecycleRule, Locking, RetentionMode, RetentionPeriod, SetupEntry,
    UserSettings, Versioning,
};
use SetupAction::{Add, Restore, Withdraw};

const ROOT: InodeId = InodeId(7);

fn ids(uid: u32) -> Option<FileOwner> {
    Some(FileOwner { user: uid, group: uid })
}

fn user(name: &str, uid: u32) -> SetupItem {
    SetupItem::User { user: name.to_owned(), owner: ids(uid) }
}

fn member(user: &str, group: &str) -> SetupItem {
    SetupItem::Membership { user: user.to_owned(), group: group.to_owned() }
}

fn disabled(user: &str) -> SetupItem {
    SetupItem::Disabled { user: user.to_owned() }
}

fn grant(user: &str, rights: &str) -> SetupItem {
    let principal = Principal::User(user.to_owned());
    SetupItem::Grant { directory: ROOT, principal, rights: rights.parse().unwrap() }
}

fn quota(bytes: u64) -> SetupItem {
    SetupItem::Quota { directory: ROOT, quota: Quota { bytes: Some(bytes), files: None } }
}

/// Returns a target with the user `bob`, whose group `hr` has rights outside the tree.
fn facts(source: &[SetupItem]) -> PreparationFacts {
    let bob = UserInfo {
        name: "bob".to_owned(),
        groups: vec!["hr".to_owned()],
        buckets_max: 0,
        settings: UserSettings { owner: ids(1001), ..UserSettings::default() },
        home: None,
        binding: None,
        has_password: false,
    };
    PreparationFacts {
        source: source.to_vec(),
        is_complete: true,
        users: [("bob".to_owned(), bob)].into(),
        reserved_names: ["admin".to_owned()].into(),
        certified_names: ["robot".to_owned()].into(),
        outside: ["hr", "payroll"].map(|group| Principal::Group(group.to_owned())).into(),
        ..PreparationFacts::default()
    }
}

fn plan(facts: &PreparationFacts) -> PreparationPlan {
    plan_preparation(ROOT, facts, PreparationOptions::default())
}

fn plan_keeping_own(facts: &PreparationFacts) -> PreparationPlan {
    let missing_items = MissingItems::KeepOwn;
    plan_preparation(ROOT, facts, PreparationOptions { missing_items, skips_warnings: false })
}

fn actions(plan: PreparationPlan) -> Vec<(SetupAction, SetupItem)> {
    plan.steps.into_iter().map(|step| (step.action, step.item)).collect()
}

fn steps(facts: &PreparationFacts) -> Vec<(SetupAction, SetupItem)> {
    actions(plan(facts))
}

fn setting(setting: BucketChange) -> SetupItem {
    SetupItem::BucketSetting { directory: ROOT, setting }
}

#[test]
fn a_user_is_added_before_its_groups_and_grants() {
    let principal = Principal::User("ann".to_owned());
    let inherited =
        SetupItem::InheritedGrant { directory: ROOT, principal, rights: "list".parse().unwrap() };
    let facts = facts(&[grant("ann", "read"), inherited, member("ann", "lab"), user("ann", 2000)]);

    let items = [user("ann", 2000), member("ann", "lab"), grant("ann", "list,read")];
    assert_eq!(steps(&facts), items.map(|item| (Add, item)));
}

#[test]
fn a_name_or_uid_of_somebody_else_gets_nothing() {
    for (name, uid) in [
        ("bob", 2000),
        ("eve", 1001),
        ("eve", 0),
        ("admin", 2000),
        ("robot", 2000),
        ("mirror-7-1", 2000),
    ] {
        let plan = plan(&facts(&[user(name, uid), member(name, "lab"), grant(name, "all")]));
        assert!(plan.steps.is_empty() && plan.refused.len() == 3, "{plan:?}");
    }
    assert_eq!(steps(&facts(&[grant("bob", "all")])), []);
}

#[test]
fn a_source_changes_no_right_outside_the_tree() {
    let mut source = vec![user("eve", 2000), user("bob", 1001), disabled("bob")];
    source.extend(["hr", "payroll", "snapshotters", "observers"].map(|group| member("eve", group)));
    assert_eq!(steps(&facts(&source)), [(Add, user("eve", 2000))]);
}

#[test]
fn own_rights_stay_on_request_and_none_are_withdrawn_before_a_complete_record() {
    let mut facts = facts(&[]);
    facts.target = vec![grant("bob", "list,read")];
    facts.prepared = vec![grant("bob", "read")];
    assert_eq!(actions(plan_keeping_own(&facts)), [(Withdraw, grant("bob", "read"))]);
    assert_eq!(plan_keeping_own(&facts).only_here, [grant("bob", "list")]);
    assert_eq!(steps(&facts), [(Withdraw, grant("bob", "read")), (Withdraw, grant("bob", "list"))]);

    facts.is_complete = false;
    assert_eq!(steps(&facts), []);
}

#[test]
fn a_prepared_user_who_left_is_disabled_unless_it_has_other_rights() {
    let mut facts = facts(&[]);
    facts.prepared = vec![user("bob", 1001)];
    assert_eq!(steps(&facts), []);

    facts.outside.clear();
    assert_eq!(steps(&facts), [(Add, disabled("bob"))]);
}

#[test]
fn a_source_enables_no_user_that_the_target_disabled() {
    let mut facts = facts(&[user("bob", 1001)]);
    facts.outside.clear();
    facts.users.get_mut("bob").unwrap().settings.is_disabled = true;
    facts.prepared = vec![user("bob", 1001)];
    assert_eq!(steps(&facts), []);

    facts.prepared.push(disabled("bob"));
    assert_eq!(steps(&facts), [(Withdraw, disabled("bob"))]);
}

#[test]
fn the_targets_own_quota_on_the_tree_stays() {
    let mut facts = facts(&[quota(9000)]);
    facts.target = vec![quota(10)];
    assert_eq!(steps(&facts), []);

    facts.prepared = vec![quota(10)];
    assert_eq!(steps(&facts), [(SetupAction::Replace(Box::new(quota(10))), quota(9000))]);
}

#[test]
fn the_targets_own_grants_on_a_deleted_directory_are_offered_again() {
    let directory = InodeId(9);
    let principal = Principal::User("bob".to_owned());
    let deleted = DeletedSettings {
        path: NameBytes::default(),
        directory,
        time: Default::default(),
        grants: [(principal.clone(), "list,read".parse().unwrap())].into(),
        quota: Quota::default(),
        home_of: Vec::new(),
    };

    let mut facts = facts(&[]);
    facts.deleted.insert(ROOT, deleted);
    facts.prepared =
        vec![SetupItem::Grant { directory, principal, rights: "read".parse().unwrap() }];
    assert_eq!(actions(plan_keeping_own(&facts)), [(Restore, grant("bob", "list"))]);
    assert_eq!(steps(&facts), [], "the source does not give that right");
}

#[test]
fn a_restored_home_gets_its_prepared_settings_back_on_request() {
    let directory = InodeId(9);
    let principal = Principal::User("bob".to_owned());
    let rights: Rights = "all".parse().unwrap();
    let limit = Quota { bytes: Some(10), files: None };
    let home = |directory| SetupItem::Home { user: "bob".to_owned(), directory };
    let deleted = DeletedSettings {
        path: NameBytes::default(),
        directory,
        time: Default::default(),
        grants: [(principal.clone(), rights)].into(),
        quota: limit,
        home_of: vec!["bob".to_owned()],
    };

    let mut facts = facts(&[]);
    facts.outside.clear();
    facts.users.get_mut("bob").unwrap().home = Some(directory);
    facts.deleted.insert(ROOT, deleted);
    facts.prepared = vec![
        user("bob", 1001),
        home(directory),
        SetupItem::Grant { directory, principal, rights },
        SetupItem::Quota { directory, quota: limit },
    ];
    assert_eq!(steps(&facts), [(Add, disabled("bob"))]);

    let options =
        PreparationOptions { missing_items: MissingItems::Restore, skips_warnings: false };
    let expected = [grant("bob", "all"), quota(10), home(ROOT)].map(|item| (Restore, item));
    assert_eq!(actions(plan_preparation(ROOT, &facts, options)), expected);
}

#[test]
fn a_user_who_is_removed_here_and_disabled_at_the_source_is_no_difference() {
    let home = SetupItem::Home { user: "ann".to_owned(), directory: ROOT };
    let mut facts = facts(&[user("ann", 2000), home]);
    facts.reserved_names.insert("ann".to_owned());
    assert_eq!(plan(&facts).refused.len(), 2);

    facts.source.push(disabled("ann"));
    assert_eq!(plan(&facts), PreparationPlan::default());
}

#[test]
fn control_characters_and_empty_settings_are_invalid() {
    for item in [
        user("\x1b[2J", 2000),
        member("ann", "a\nb"),
        setting(BucketChange::Acl(BTreeMap::new())),
        setting(BucketChange::Policy(None)),
    ] {
        assert!(!SetupEntry { item, path: None }.is_valid());
    }
}

#[test]
fn a_source_disables_nobody_who_can_create_buckets_or_use_the_rights_of_everyone() {
    let robot = SetupItem::User { user: "robot".to_owned(), owner: None };
    let mut facts = facts(&[user("bob", 1001), disabled("bob")]);
    facts.outside.clear();
    facts.users.get_mut("bob").unwrap().buckets_max = 1;
    assert_eq!(steps(&facts), []);

    facts.source = vec![robot, disabled("robot")];
    facts.target = vec![grant("robot", "read")];
    facts.outside.insert(Principal::Group("everyone".to_owned()));
    assert_eq!(actions(plan_keeping_own(&facts)), []);
}

#[test]
fn a_change_reaches_a_related_tree_only_if_its_record_has_it_too() {
    let mut facts = facts(&[user("bob", 1001), disabled("bob")]);
    facts.outside.clear();
    let mut tree = RelatedTree {
        source: vec![user("bob", 1001)],
        grantees: [Principal::Group("hr".to_owned())].into(),
        ..RelatedTree::default()
    };
    facts.related.insert(InodeId(8), tree.clone());
    assert_eq!(steps(&facts), []);

    tree.source.push(disabled("bob"));
    facts.related.insert(InodeId(8), tree);
    assert_eq!(steps(&facts), [(Add, disabled("bob"))]);
    assert!(plan(&facts).steps[0].is_shared);
}

#[test]
fn pruning_withdraws_the_targets_own_rights_in_the_tree_but_not_its_quota() {
    let options = PreparationOptions { missing_items: MissingItems::Prune, skips_warnings: false };
    let mut facts = facts(&[]);
    facts.target = vec![user("bob", 1001), member("bob", "hr"), grant("bob", "read"), quota(10)];
    assert_eq!(actions(plan_keeping_own(&facts)), []);

    let mut expected = vec![(Withdraw, grant("bob", "read"))];
    assert_eq!(actions(plan_preparation(ROOT, &facts, options)), expected);

    facts.outside.clear();
    expected.extend([(Withdraw, member("bob", "hr")), (Add, disabled("bob"))]);
    assert_eq!(actions(plan_preparation(ROOT, &facts, options)), expected);
}

#[test]
fn a_failback_withdraws_the_access_that_the_other_site_revoked() {
    let read: Rights = "read".parse().unwrap();
    let group = |name: &str| Principal::Group(name.to_owned());
    let to_group =
        |name| SetupItem::Grant { directory: ROOT, principal: group(name), rights: read };
    let policy = BucketPolicy { text: "{}".to_owned(), grants: Vec::new() };
    let policy = setting(BucketChange::Policy(Some(policy)));
    let lifecycle = setting(BucketChange::Lifecycle(vec![LifecycleRule::default()]));
    let inherited =
        SetupItem::InheritedGrant { directory: ROOT, principal: group("lab"), rights: read };

    // This site made all its items itself, while it was the source.
    let mut facts = facts(&[to_group("hr")]);
    facts.outside.clear();
    facts.target =
        vec![user("bob", 1001), member("bob", "hr"), grant("bob", "all"), to_group("hr")];
    facts.target.extend([policy.clone(), lifecycle.clone(), inherited.clone()]);

    let withdrawn = [policy, grant("bob", "all"), member("bob", "hr")];
    assert_eq!(steps(&facts), withdrawn.map(|item| (Withdraw, item)));
    assert_eq!(plan(&facts).only_here, [lifecycle, inherited]);

    facts.source.push(to_group(EVERYONE));
    assert!(steps(&facts).contains(&(Add, disabled("bob"))));
}

#[test]
fn a_bucket_gets_its_settings_in_order_and_keeps_its_versions_when_they_are_withdrawn() {
    let lifecycle = setting(BucketChange::Lifecycle(vec![LifecycleRule::default()]));
    let items = [
        SetupItem::Bucket { directory: ROOT, owner: None },
        setting(BucketChange::Versioning(Versioning::Enabled)),
        setting(BucketChange::Locking(Locking::default())),
        lifecycle.clone(),
    ];
    let mut facts = facts(&items);
    facts.source.reverse();
    facts.paths.insert(ROOT, "copies/vault".as_bytes().into());
    assert_eq!(steps(&facts), []);

    facts.paths.insert(ROOT, "vault".as_bytes().into());
    assert_eq!(steps(&facts), items.clone().map(|item| (Add, item)));

    facts.source.clear();
    facts.target = items.to_vec();
    facts.prepared = items.to_vec();
    assert_eq!(steps(&facts), [(Withdraw, lifecycle)]);
}

#[test]
fn each_step_that_endangers_older_versions_has_a_warning_and_can_be_skipped() {
    let default = Some((RetentionMode::Compliance, RetentionPeriod::Days(30)));
    let mut facts = facts(&[
        user("ann", 2000),
        setting(BucketChange::Versioning(Versioning::Suspended)),
        setting(BucketChange::Locking(Locking::default())),
        setting(BucketChange::Lifecycle(vec![LifecycleRule::default()])),
    ]);
    facts.target = vec![
        SetupItem::Bucket { directory: ROOT, owner: None },
        setting(BucketChange::Versioning(Versioning::Enabled)),
        setting(BucketChange::Locking(Locking { default })),
    ];

    let warnings: Vec<_> = plan(&facts).steps.iter().filter_map(PreparationStep::warning).collect();
    assert_eq!(
        warnings,
        [SetupWarning::Suspension, SetupWarning::WeakerRetention, SetupWarning::Lifecycle]
    );

    let options =
        PreparationOptions { missing_items: MissingItems::Withdraw, skips_warnings: true };
    assert_eq!(actions(plan_preparation(ROOT, &facts, options)), [(Add, user("ann", 2000))]);
}

#[test]
fn an_interrupted_step_is_repeated_unless_somebody_took_its_name() {
    // Both users were remembered, but not added. Then the target added its own bob.
    let users = [user("ann", 2000), user("bob", 2001)];
    let mut facts = facts(&users);
    facts.outside.clear();
    facts.prepared = users.to_vec();
    assert_eq!(steps(&facts), [(Add, user("ann", 2000))]);

    facts.source.clear();
    assert_eq!(steps(&facts), []);
}

#[test]
fn a_prepared_home_is_withdrawn_once_the_source_no_longer_has_it() {
    let home = SetupItem::Home { user: "bob".to_owned(), directory: ROOT };
    let mut facts = facts(&[user("bob", 1001)]);
    facts.outside.clear();
    facts.users.get_mut("bob").unwrap().home = Some(ROOT);
    facts.target = vec![home.clone()];
    assert_eq!(steps(&facts), []);

    facts.prepared = vec![user("bob", 1001), home.clone()];
    assert_eq!(steps(&facts), [(Withdraw, home)]);
}

#[test]
fn anonymous_gets_only_the_current_state_from_a_source_with_broad_grants() {
    let principal = Principal::Group(crate::model::ANONYMOUS.to_owned());
    let public =
        |rights| SetupItem::Grant { directory: ROOT, principal: principal.clone(), rights };
    let broad: Rights = "list,read".parse().unwrap();
    let narrow = broad & Rights::CURRENT;
    let inherited =
        SetupItem::InheritedGrant { directory: ROOT, principal: principal.clone(), rights: broad };

    for source_item in [public(broad), inherited] {
        let mut facts = facts(&[source_item]);
        assert_eq!(steps(&facts), [(Add, public(narrow))]);

        // The sites then agree, whichever form the target's level stores.
        facts.prepared = vec![public(broad)];
        for stored in [narrow, broad] {
            facts.target = vec![public(stored)];
            assert_eq!(plan(&facts), PreparationPlan::default());
        }
    }
}

#[test]
fn a_policy_that_the_target_has_narrowed_matches_its_source_and_is_withdrawn_with_it() {
    let policy = |rights| {
        let principal = Principal::Group(crate::model::ANONYMOUS.to_owned());
        let grants = vec![crate::model::PolicyGrant { below: None, principal, rights }];
        setting(BucketChange::Policy(Some(BucketPolicy { text: "{}".to_owned(), grants })))
    };
    let broad: Rights = "read".parse().unwrap();
    let mut facts = facts(&[policy(broad)]);
    facts.prepared = vec![policy(broad)];
    facts.target = vec![policy(broad & Rights::CURRENT)];
    assert_eq!(plan(&facts), PreparationPlan::default());

    facts.source.clear();
    assert_eq!(steps(&facts), [(Withdraw, policy(broad))]);
}

#[test]
fn a_target_notices_each_way_in_which_its_source_revokes_prepared_access() {
    let group = |name: &str| Principal::Group(name.to_owned());
    let group_grant =
        |name| SetupItem::Grant { directory: ROOT, principal: group(name), rights: Rights::ALL };
    let policy = |rights: &str| {
        let rights = rights.parse().unwrap();
        let grants =
            vec![crate::model::PolicyGrant { below: None, principal: group("lab"), rights }];
        let setting = BucketChange::Policy(Some(BucketPolicy { text: String::new(), grants }));
        SetupItem::BucketSetting { directory: ROOT, setting }
    };
    let warns = |prepared: &[SetupItem], source: &[SetupItem], target: &[SetupItem]| {
        let facts = PreparationFacts {
            prepared: prepared.to_vec(),
            target: target.to_vec(),
            ..facts(source)
        };
        revoked_access::keeps_revoked_access(ROOT, &facts)
    };

    // Each pair is the source's setup before and after a revocation.
    let ann = || user("ann", 2000);
    for (before, after) in [
        (vec![grant("ann", "list,read")], vec![grant("ann", "list")]),
        (vec![ann(), group_grant("lab"), member("ann", "lab")], vec![group_grant("lab")]),
        (vec![ann(), group_grant(EVERYONE)], vec![group_grant(EVERYONE)]),
        (vec![ann()], vec![ann(), disabled("ann")]),
        (vec![policy("list,read")], vec![policy("list")]),
        (vec![policy("read")], vec![]),
    ] {
        assert!(warns(&before, &after, &before), "{before:?}");
        assert!(!warns(&before, &before, &before), "nothing is revoked: {before:?}");
        assert!(!warns(&before, &after, &after), "it is revoked here too: {before:?}");
        assert!(!warns(&[], &after, &before), "it is the target's own: {before:?}");
    }
    assert!(!warns(&[quota(1)], &[], &[quota(1)]));
}
