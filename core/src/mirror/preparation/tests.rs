use super::*;
use crate::model::{BucketChange, FileOwner, SetupEntry, UserSettings};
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
        settings: UserSettings { owner: ids(1001), ..UserSettings::default() }.into(),
        home: None.into(),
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

fn steps(facts: &PreparationFacts) -> Vec<(SetupAction, SetupItem)> {
    plan_preparation(ROOT, facts).steps.into_iter().map(|step| (step.action, step.item)).collect()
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
        let plan = plan_preparation(
            ROOT,
            &facts(&[user(name, uid), member(name, "lab"), grant(name, "all")]),
        );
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
fn only_prepared_rights_are_withdrawn_and_only_after_a_complete_record() {
    let mut facts = facts(&[]);
    facts.target = vec![grant("bob", "list,read")];
    facts.prepared = vec![grant("bob", "read")];
    assert_eq!(steps(&facts), [(Withdraw, grant("bob", "read"))]);
    assert_eq!(plan_preparation(ROOT, &facts).only_here, [grant("bob", "list")]);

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
    facts.users.get_mut("bob").unwrap().settings.0.is_disabled = true;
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
    assert_eq!(steps(&facts), [(Restore, grant("bob", "list"))]);
}

#[test]
fn control_characters_and_empty_settings_are_invalid() {
    let setting = |setting| SetupItem::BucketSetting { directory: ROOT, setting };
    for item in [
        user("\x1b[2J", 2000),
        member("ann", "a\nb"),
        setting(BucketChange::Acl(BTreeMap::new())),
        setting(BucketChange::Policy(None)),
    ] {
        assert!(!SetupEntry { item, path: None }.is_valid());
    }
}
