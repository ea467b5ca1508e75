//! Runs random changes by several users, and checks access control against a simple model.
//!
//! The model predicts which requests are allowed, and which names each user sees.

use super::*;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

const USERS: [&str; 2] = ["alice", "bob"];
const DIRECTORIES: [&str; 5] = ["a", "a/b", "a/b/c", "a!", "d/e"];

#[derive(Clone, Debug)]
enum Step {
    Grant(&'static str, Principal, Rights),
    Revoke(&'static str, Principal),
    /// Adds a user to the group `team` (true), or removes the user from it (false).
    Join(&'static str, bool),
    Create(&'static str),
    Delete(&'static str),
    Move(&'static str, &'static str),
}

/// The expected grants and group members.
#[derive(Default)]
struct Model {
    /// The rights for each directory prefix, such as `a/b/`, and principal.
    grants: BTreeMap<(String, Principal), Rights>,
    /// The members of the group `team`.
    team: BTreeSet<&'static str>,
}

impl Model {
    /// Returns the directory prefix and rights of each grant that applies to the user `name`.
    fn grants_of<'m>(&'m self, name: &'m str) -> impl Iterator<Item = (&'m str, Rights)> {
        let applies = move |principal: &Principal| {
            [user(name), group("everyone")].contains(principal)
                || *principal == group("team") && self.team.contains(name)
        };

        self.grants
            .iter()
            .filter(move |((_, grantee), _)| applies(grantee))
            .map(|((prefix, _), rights)| (prefix.as_str(), *rights))
    }

    /// Returns a user's rights on a name. A directory's name must end with a slash.
    fn rights(&self, user: &str, text: &str) -> Rights {
        let mut rights = if user == ADMIN { Rights::ALL } else { Rights::NONE };
        for (prefix, granted_rights) in self.grants_of(user) {
            if text.starts_with(prefix) {
                rights = rights | granted_rights;
            }
        }
        rights
    }

    /// Returns true if `user` has the rights that `step` needs.
    fn allows(&self, user: &str, step: &Step) -> bool {
        let has = |text: &str, needed: Rights| needed.without(self.rights(user, text)).is_empty();

        match *step {
            Step::Grant(directory, ..) | Step::Revoke(directory, _) => {
                has(&format!("{directory}/"), Right::Manage.into())
            }
            Step::Join(..) => user == ADMIN,
            Step::Create(directory) | Step::Delete(directory) => {
                has(&format!("{directory}/"), Right::Write.into())
            }
            Step::Move(from, to) => {
                // Moving a tree that contains grants also needs the manage right at both ends.
                let contains_grants =
                    self.grants.keys().any(|(prefix, _)| prefix.starts_with(&format!("{from}/")));
                let manage = if contains_grants { Right::Manage.into() } else { Rights::NONE };
                has(from, Right::Read | Right::Write | manage)
                    && has(to, manage | Right::Write.into())
            }
        }
    }

    fn apply(&mut self, step: Step) {
        match step {
            Step::Grant(directory, principal, added) => {
                let rights = self.grants.entry((format!("{directory}/"), principal)).or_default();
                *rights = *rights | added;
            }
            Step::Revoke(directory, principal) => {
                _ = self.grants.remove(&(format!("{directory}/"), principal))
            }
            Step::Join(user, true) => _ = self.team.insert(user),
            Step::Join(user, false) => _ = self.team.remove(user),
            Step::Create(_) | Step::Delete(_) => {}
            Step::Move(from, to) => {
                // Grants move with their directories.
                let new_prefix = |prefix: String| {
                    prefix
                        .strip_prefix(&format!("{from}/"))
                        .map(|rest| format!("{to}/{rest}"))
                        .unwrap_or(prefix)
                };
                let grants = std::mem::take(&mut self.grants).into_iter();
                self.grants = grants
                    .map(|((prefix, principal), rights)| ((new_prefix(prefix), principal), rights))
                    .collect();
            }
        }
    }
}

fn send(machine: &mut Machine, step: &Step) -> Result<(), Refusal> {
    match step.clone() {
        Step::Grant(directory, principal, rights) => {
            machine.grant(directory, principal, &rights.to_string()).map(drop)
        }
        Step::Revoke(directory, principal) => machine.revoke(directory, principal).map(drop),
        Step::Join(user, is_member) => machine.set_member("team", user, is_member).map(drop),
        Step::Create(directory) => {
            machine.once(new_file(&format!("{directory}/file"), Expect::Any, 0)).map(drop)
        }
        Step::Delete(directory) => machine
            .once(DeleteFile { path: path(&format!("{directory}/file")), expected: None })
            .map(drop),
        Step::Move(from, to) => machine.once(move_of(from, to)).map(drop),
    }
}

/// Checks the entries that a user sees by name, by id and in a listing against the model.
fn check_visibility(machine: &Machine, model: &Model, user: &str) -> Result<(), TestCaseError> {
    let mut expected_names = Vec::new();
    for entry in machine.list("", None, 1000).entries {
        let text = entry.text().to_string();
        let id = entry.inode();
        let rights = model.rights(user, &text);
        let leads_to_grant = model.grants_of(user).any(|(prefix, _)| prefix.starts_with(&text));
        let is_visible = !rights.is_empty() || leads_to_grant;

        let by_name = machine.query_as(user, |access| {
            crate::find_entry(access, &by_name(text.trim_end_matches('/')))
        });
        prop_assert_eq!(
            by_name.ok().map(|lookup| lookup.rights),
            is_visible.then_some(rights),
            "{}",
            text
        );

        // A lookup by id reveals the name only if the user has the list right.
        let by_id = machine
            .query_as(user, |access| crate::find_entry(access, &FileTarget::Inode(id)))
            .unwrap();
        let shows_name = by_id.entry.map(|entry| entry.text() == text.as_str());
        prop_assert_eq!(
            (shows_name, by_id.rights),
            (is_visible.then_some(rights.has(Right::List)), rights),
            "{}",
            text
        );

        if rights.has(Right::List) {
            expected_names.push(entry.text());
        }
    }

    let mut request = ListFiles { prefix: "".into(), after: None, limit: 2 };
    let mut listed_names = Vec::new();
    while let Ok(page) = machine.query_as(user, |access| crate::list(access, &request)) {
        listed_names.extend(page.entries.iter().map(ListEntry::text));
        request.after = listed_names.last().cloned();
        if !page.more {
            break;
        }
    }

    prop_assert_eq!(listed_names, expected_names);
    Ok(())
}

/// Generates a step, and the user who sends it.
fn steps() -> impl Strategy<Value = (&'static str, Step)> {
    let directory = || select(&DIRECTORIES[..]);
    let principal = || select(vec![user("alice"), user("bob"), group("team"), group("everyone")]);
    let rights = select(&["list", "read", "write", "list,read", "read,write", "all"][..]);

    let step = prop_oneof![
        3 => (directory(), principal(), rights).prop_map(|(on, to, rights)| Step::Grant(on, to, rights.parse().unwrap())),
        1 => (directory(), principal()).prop_map(|(on, from)| Step::Revoke(on, from)),
        1 => (select(&USERS[..]), any::<bool>()).prop_map(|(user, is_member)| Step::Join(user, is_member)),
        3 => directory().prop_map(Step::Create),
        1 => directory().prop_map(Step::Delete),
        2 => (directory(), directory()).prop_map(|(from, to)| Step::Move(from, to)),
    ];
    (select(&[ADMIN, ADMIN, "alice", "bob"][..]), step)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(8))]

    #[test]
    fn users_can_do_and_see_exactly_what_their_grants_allow(steps in vec(steps(), 1..50)) {
        let mut machine = Machine::checked();
        let mut model = Model::default();
        for name in USERS {
            machine.once(AddUser { name: name.to_owned(), ..AddUser::default() }).unwrap();
        }

        for (user, step) in steps {
            let result = machine.as_user(user, |machine| send(machine, &step));
            let is_denied = matches!(result, Err(Refusal::AccessDenied { .. } | Refusal::NotPermitted));
            prop_assert_eq!(is_denied, !model.allows(user, &step), "{} {:?}: {:?}", user, step, result);

            if result.is_ok() {
                model.apply(step);
            }
            for user in USERS {
                check_visibility(&machine, &model, user)?;
            }
        }
        check_last_entries(&machine, 6);
    }
}
