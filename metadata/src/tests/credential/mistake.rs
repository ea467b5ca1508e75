//! Tests the leader's checks of new users and of memberships.

use super::*;
use crate::{check_membership, check_new_user};

fn user(name: &str) -> AddUser {
    AddUser { name: name.to_owned(), ..AddUser::default() }
}

fn membership(group: &str, users: &[&str], is_member: bool) -> SetMembership {
    let users = users.iter().map(ToString::to_string).collect();
    SetMembership { group: group.to_owned(), users, is_member }
}

fn similar(name: Option<&str>) -> Result<(), Refusal> {
    name.map_or(Ok(()), |name| Err(SignOnRefusal::SimilarName(name.to_owned()).into()))
}

#[test]
fn a_new_name_must_differ_in_more_than_case() {
    let mut machine = founded();
    // An earlier release has allowed the pairs.
    for name in ["McKay-2", "mckay-20", "pair", "PAIR"] {
        machine.once(user(name)).unwrap();
    }
    for group in ["Science", "two", "TWO"] {
        machine.once(membership(group, &["pair"], true)).unwrap();
    }

    for (name, other) in [
        ("ALICE", Some("alice")),
        ("mckay-2", Some("McKay-2")),
        ("MCKAY-20", Some("mckay-20")),
        ("mckay", None),
        ("alice2", None),
        ("pair", None),
    ] {
        assert_eq!(query(check_new_user(&machine.access(), &user(name))), similar(other), "{name}");
    }
    for (name, other) in [
        ("science", Some("Science")),
        ("Administrators", Some(ADMINISTRATORS)),
        ("Science", None),
        ("two", None),
        ("art", None),
    ] {
        let request = membership(name, &["alice"], true);
        assert_eq!(query(check_membership(&machine.access(), &request)), similar(other), "{name}");
    }
}

#[test]
fn an_administrator_can_leave_only_if_another_can_sign_in() {
    let mut machine = founded();
    machine.once(user("second")).unwrap();
    machine.once(membership(ADMINISTRATORS, &["alice", "second"], true)).unwrap();
    let give_password = |machine: &mut Machine, user: &str| {
        let hash = Some(Password("secret".to_owned()).hash(user));
        machine.once(SetPassword { user: user.to_owned(), hash }).unwrap();
    };
    let remove = |machine: &Machine, users: &[&str]| {
        let alice = Caller::Admin("alice".to_owned());
        let access = Access::of(&machine.state, &alice).unwrap();
        query(check_membership(&access, &membership(ADMINISTRATORS, users, false)))
    };
    let refusal = Err(SignOnRefusal::LastAdministrator.into());

    give_password(&mut machine, "alice");
    assert_eq!(remove(&machine, &["alice"]), refusal);
    assert_eq!(remove(&machine, &["second"]), Ok(()));

    give_password(&mut machine, "second");
    assert_eq!(remove(&machine, &["alice"]), Ok(()));
    assert_eq!(remove(&machine, &["second", "alice"]), refusal);

    let is_disabled = Some(true);
    machine.once(ChangeUser { name: "second".into(), is_disabled, ..Default::default() }).unwrap();
    assert_eq!(remove(&machine, &["alice"]), refusal);
}

#[test]
fn a_search_for_a_group_says_when_it_has_not_seen_all_users() {
    let mut machine = founded();
    machine.once(membership("lab", &["alice"], true)).unwrap();
    let is_known = |view: &dyn StateReader, group: &str| {
        let directory = FileTarget::Inode(InodeId::ROOT);
        let request = FindPrincipal { directory, principal: Principal::Group(group.to_owned()) };
        crate::find_principal(&Access::of(view, &Caller::Cluster).unwrap(), &request)
    };
    let groups = ["lab", SNAPSHOTTERS, "lba"];
    assert_eq!(groups.map(|group| is_known(&machine.state, group).unwrap()), [true, true, false]);

    let mut state = crate::table::StateOverlay::new(&machine.state);
    for number in 0..dfs_core::limit::SEARCHED_USERS_MAX {
        USERS.put(&mut state, number.to_string(), &Default::default());
    }
    let outcome = is_known(&state, "lba");
    assert!(matches!(outcome, Err(crate::table::MetadataError::Refused(Refusal::TooLarge))));
}
