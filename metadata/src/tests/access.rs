//! Users, groups and grants, and what they allow.

mod listing;
mod old_bytes;
mod oracle;
mod sequences;
mod shares;
mod usage;

use super::*;
use dfs_core::limit::{DIRECTORY_GRANTS_MAX, SESSIONS_MAX, USER_GROUPS_MAX};
use dfs_core::model::IfNotEmpty;

pub fn user(name: &str) -> Principal {
    Principal::User(name.to_owned())
}

fn group(name: &str) -> Principal {
    Principal::Group(name.to_owned())
}

/// Returns the directory with this name; `/` is the root.
fn directory(text: &str) -> FileTarget {
    if text == "/" { FileTarget::Inode(InodeId::ROOT) } else { by_name(text) }
}

fn denied<T>(user: &str, right: Right, name: &str) -> Result<T, Refusal> {
    Err(Refusal::AccessDenied { user: user.into(), right, name: name.into() })
}

impl Machine {
    /// Grants `rights`, such as `list,read`, on the directory named `text`.
    pub fn grant(
        &mut self,
        text: &str,
        principal: Principal,
        rights: &str,
    ) -> Result<ChangedGrant, Refusal> {
        let added = rights.parse().unwrap();
        self.once(ChangeGrant {
            directory: directory(text),
            principal,
            added,
            removed: Rights::NONE,
        })
    }

    /// Withdraws all rights on the directory named `text`.
    pub fn revoke(&mut self, text: &str, principal: Principal) -> Result<ChangedGrant, Refusal> {
        self.once(ChangeGrant {
            directory: directory(text),
            principal,
            added: Rights::NONE,
            removed: Rights::ALL,
        })
    }

    fn set_member(
        &mut self,
        group: &str,
        user: &str,
        is_member: bool,
    ) -> Result<Vec<String>, Refusal> {
        self.once(SetMembership {
            group: group.to_owned(),
            users: vec![user.to_owned()],
            is_member,
        })
    }

    /// Creates a directory, and gives a user rights on it.
    pub fn share(&mut self, text: &str, name: &str, rights: &str) {
        self.once(MakeDirectory {
            path: path(text),
            attributes: START.into(),
            is_exclusive: false,
        })
        .unwrap();
        self.grant(text, user(name), rights).unwrap();
    }

    /// Runs `step` as another user.
    pub fn as_user<T>(&mut self, user: &'static str, step: impl FnOnce(&mut Machine) -> T) -> T {
        let previous_user = std::mem::replace(&mut self.user, user);
        let result = step(self);
        self.user = previous_user;
        result
    }

    /// Runs a query with the rights of `user`.
    pub(in crate::tests) fn query_as<T>(
        &self,
        user: &str,
        ask: impl FnOnce(&Access<'_>) -> Result<T, MetadataError>,
    ) -> Result<T, Refusal> {
        query(
            Access::of(&self.state, &Caller::Client(user.to_owned()))
                .and_then(|access| ask(&access)),
        )
    }

    /// Returns a user's rights on a name, as text such as `list,read`.
    fn rights(&self, user: &str, text: &str) -> String {
        self.query_as(user, |access| crate::find_entry(access, &by_name(text)))
            .map_or(Rights::NONE, |lookup| lookup.rights)
            .to_string()
    }

    /// Opens an upload for the name `opened_for`, and attaches it to `commit`.
    ///
    /// The commit may have a different target.
    pub fn stage_for(&mut self, opened_for: &str, commit: CheckedCommit) -> CheckedCommit {
        let nonce = self.log.len() as u128;
        let size = uploaded_bytes(&commit.ranges);
        let blob = self.create(replace_request(nonce, opened_for), &[1, 2, 3]).unwrap().blob;

        // Report a single chunk, stored on nodes 1 and 2.
        let reports = vec![report(0, 1, vec![chunk(0, size as u32, 0, &[1, 2])])];
        commit.with_upload(Some(CheckedUpload::Open(finished_upload(blob, nonce, size, reports))))
    }
}

/// Returns a cluster with homes for alice and mallory, and the file `home/alice/pay`.
pub fn with_homes() -> (Machine, FileInfo) {
    let mut machine = Machine::checked();
    for user in ["alice", "mallory"] {
        machine
            .once(AddUser {
                name: user.to_owned(),
                home: Some(name(&format!("home/{user}")).into()),
                ..AddUser::default()
            })
            .unwrap();
    }

    let file = machine.upload("home/alice/pay", 1);
    (machine, file)
}

#[test]
fn rights_are_the_union_of_the_grants_along_the_path() {
    let (mut machine, _) = with_homes();
    machine.upload("a/b/c/file", 0);
    machine.grant("/", group("everyone"), "list").unwrap();
    machine.grant("a/b", group("team"), "read").unwrap();
    machine.grant("a/b/c", user("alice"), "write").unwrap();
    // Neither of these two groups includes the user alice.
    machine.grant("a", group("anonymous"), "all").unwrap();
    machine.grant("a", group("alice"), "all").unwrap();
    assert_eq!(machine.rights("alice", "a/b/c/file"), "list,write");

    machine.set_member("team", "alice", true).unwrap();
    let rights =
        ["a", "a/b", "a/b/c/file", "a/b/c/new/deeper"].map(|text| machine.rights("alice", text));
    assert_eq!(rights, ["list", "list,read", "list,read,write", "list,read,write"]);
    assert_eq!(machine.rights("never-added", "a/b/c/file"), "list");

    let visible_grants = |user| {
        let grants = machine.query_as(user, |access| {
            crate::show_grants(access, &ShowGrants { target: by_name("a/b"), skipped: 0 })
        });
        Vec::from_iter(
            grants
                .unwrap()
                .iter()
                .map(|grant| format!("{} {}", grant.name.or_root(), grant.principal)),
        )
    };
    assert_eq!(
        visible_grants("alice"),
        ["a/b group team", "/ group everyone"],
        "only a manager sees the grants of others"
    );
    // The admin sees all four grants on the path to `a/b`, so skipping two leaves two.
    assert_eq!(
        crate::show_grants(&machine.access(), &ShowGrants { target: by_name("a/b"), skipped: 2 })
            .unwrap()
            .len(),
        2
    );
}

#[test]
fn a_refusal_does_not_show_whether_a_name_or_an_id_exists() {
    let (mut machine, file) = with_homes();

    // Mallory has no rights in alice's home. Existing and missing names get the same refusal.
    for text in
        ["home/alice/pay", "home/alice/none", "home/alice/pay/below", "home/alice", "home/nobody"]
    {
        assert_eq!(
            machine.query_as("mallory", |access| crate::stat(access, &by_name(text))),
            denied("mallory", Right::Read, text)
        );
        let delete = DeleteFile { path: path(text), expected: None };
        let parent = text.rsplit_once('/').unwrap().0;
        assert_eq!(
            machine.as_user("mallory", |machine| machine.once(delete)),
            denied("mallory", Right::Write, parent)
        );
    }

    // Alice's inodes look exactly like inode 999, which does not exist.
    for id in [file.inode, machine.inode("home/alice"), InodeId(999)] {
        let lookup =
            machine.query_as("mallory", |access| crate::find_entry(access, &FileTarget::Inode(id)));
        assert_eq!(
            lookup,
            Ok(FoundEntry {
                is_sealed: false,
                is_read_only: false,
                entry: None,
                rights: Rights::NONE
            })
        );

        let set = SetAttributes {
            target: FileTarget::Inode(id),
            change: AttributeChange::default(),
            owner: None,
            extended: None,
        };
        assert_eq!(machine.as_user("mallory", |machine| machine.once(set)), Err(Refusal::NotFound));

        let delete = DeleteFile { path: FilePath::in_directory(id, name("pay")), expected: None };
        assert_eq!(
            machine.as_user("mallory", |machine| machine.once(delete)),
            Err(Refusal::DirectoryGone)
        );

        let target = CommitTarget::Nameless(id, new_inode());
        let commit: CheckedCommit = Commit::whole(target, Expect::Any, 0);
        assert_eq!(
            machine.as_user("mallory", |machine| machine.once(commit)),
            Err(Refusal::NotFound)
        );
    }
}

/// A lookup by inode id reveals the name only with the list right, and the data only with read.
#[test]
fn a_batch_locates_only_the_blobs_that_the_caller_may_read() {
    let (mut machine, file) = with_homes();
    let blob = FileBlob { inode: file.inode, blob: file.blob.unwrap() };
    let request = LocateBlobs { blobs: vec![FileBlob { inode: InodeId::ROOT, ..blob }, blob] };

    for (user, rights, expected_blobs) in
        [("reader", "read", vec![blob]), ("lister", "list", vec![])]
    {
        machine.grant("home/alice", self::user(user), rights).unwrap();
        let locations =
            machine.query_as(user, |access| crate::locate_blobs(access, &request)).unwrap();
        assert_eq!(Vec::from_iter(locations.into_keys()), expected_blobs, "{user}");
    }

    let request = LocateBlobs { blobs: vec![blob; dfs_core::limit::LOCATE_BLOBS_MAX + 1] };
    assert!(machine.query_as("reader", |access| crate::locate_blobs(access, &request)).is_err());
}

#[test]
fn without_list_an_id_shows_no_name_and_without_read_no_bytes() {
    let (mut machine, file) = with_homes();
    let by_id = FileTarget::Inode(file.inode);
    let hidden_name = FileName::of_nameless(file.inode);
    let extended =
        Some(ExtendedChange { name: "user.note".to_owned(), value: Some(b"secret".to_vec()) });
    machine
        .once(SetAttributes {
            target: by_id.clone(),
            change: AttributeChange::default(),
            owner: None,
            extended,
        })
        .unwrap();
    let locate = LocateGroups {
        inode: file.inode,
        blob: file.blob.unwrap(),
        first: GroupIndex(0),
        limit: 1,
    };

    for (user, rights) in [("reader", "read"), ("writer", "write"), ("lister", "list")] {
        machine.grant("home/alice", self::user(user), rights).unwrap();
        // Only the lister sees the name. Only the writer cannot see the extended attributes.
        let info = machine.query_as(user, |access| crate::stat(access, &by_id)).unwrap();
        assert_eq!(
            (info.name == hidden_name, info.extended.0.is_empty()),
            (user != "lister", user == "writer"),
            "{user}"
        );

        let (_, groups) = machine
            .query_as(user, |access| crate::open_entry(access, &by_name("home/alice/pay")))
            .unwrap();
        let locations = machine.query_as(user, |access| crate::locate(access, &locate));
        assert_eq!([!groups.is_empty(), locations.is_ok()], [user == "reader"; 2], "{user}");
    }

    // The reply to a write hides the name and the extended attributes too.
    let truncated =
        machine.as_user("writer", |machine| machine.once(rewrite(&file, 0))).unwrap().file;
    assert_eq!((truncated.name, truncated.extended.0.len()), (hidden_name, 0));
}

/// A right on any of a file's hard links gives access to it, but adding a link needs write access.
#[test]
fn a_link_gives_no_new_right_and_a_file_is_judged_at_any_of_its_names() {
    let (mut machine, file) = with_homes();
    machine.link(file.inode, "home/alice/shared/pay").unwrap();
    machine.grant("home/alice/shared", user("mallory"), "list,read").unwrap();

    let info = machine
        .query_as("mallory", |access| crate::stat(access, &FileTarget::Inode(file.inode)))
        .unwrap();
    assert_eq!(info.name, FileName::of_nameless(file.inode), "the first name stays hidden");

    // Once the file is in the trash, mallory still cannot link it into her own home.
    machine.remove("home/alice/pay");
    machine.remove("home/alice/shared/pay");
    let result =
        machine.as_user("mallory", |machine| machine.link(file.inode, "home/mallory/mine"));
    assert_eq!(result, denied("mallory", Right::Write, "home/alice/shared/pay"));
}

#[test]
fn only_a_manager_chooses_the_number_of_copies() {
    let (mut machine, _) = with_homes();
    machine.grant("home/alice", user("mallory"), "list,read,write").unwrap();
    machine.user = "mallory";

    // Setting a replica count needs the manage right. Only resetting a file's count (`None`) does
    // not.
    let set = |text, copies| SetReplication { target: by_name(text), copies };
    assert_eq!(
        machine.once(set("home/alice/pay", Some(1))),
        denied("mallory", Right::Manage, "home/alice/pay")
    );
    assert_eq!(
        machine.once(set("home/alice", None)),
        denied("mallory", Right::Manage, "home/alice")
    );
    machine.once(set("home/alice/pay", None)).unwrap();

    let single = |text| CreateBlob { replication: Some(1), ..create_request(1, text) };
    assert_eq!(
        machine.create(single("home/alice/new"), &[1]),
        denied("mallory", Right::Manage, "home/alice")
    );

    // Mallory may upload a single replica in her own home. If she commits that upload in alice's
    // home, the file gets the default of three.
    let blob = machine.create(single("home/mallory/new"), &[1]).unwrap().blob;
    let upload = Some(CheckedUpload::Open(finished_upload(
        blob,
        1,
        9,
        vec![report(0, 1, vec![chunk(0, 9, 0, &[1])])],
    )));
    let commit = |replication| {
        let target =
            CommitTarget::Path(path("home/alice/new"), NewInode { replication, ..new_inode() });
        Commit { upload: upload.clone(), ..Commit::whole(target, Expect::Any, 9) }
    };
    assert_eq!(machine.once(commit(Some(1))), denied("mallory", Right::Manage, "home/alice"));
    assert_eq!(machine.once(commit(None)).unwrap().file.replication, 3);
}

/// A shared lock needs the read right, and an exclusive lock needs write. An inode id that has no
/// file yet can be locked only by the user who reserved it.
#[test]
fn locks_need_rights_and_nobody_locks_the_future_files_of_others() {
    let (mut machine, file) = with_homes();
    machine.grant("home/alice", user("mallory"), "read").unwrap();
    let alice_ids = machine.as_user("alice", |machine| machine.once(ReserveInodes)).unwrap();

    machine.user = "mallory";
    let own_ids = machine.once(ReserveInodes).unwrap();
    let session = machine.once(OpenSession { label: "".into() }).unwrap();
    // Sets the session's lock on the bytes `0..end` of `inode`.
    let claim = |machine: &mut Machine, inode, mode, end| {
        let locks = Some(vec![Lock { kind: LockKind::Record, mode, range: 0..end, process: 1 }]);
        machine.apply(SetClaim { session, inode, number: machine.log.len() as u64, locks })
    };

    let hidden_name = format!("#{}", file.inode);
    assert_eq!(
        claim(&mut machine, file.inode, LockMode::Exclusive, 9),
        denied("mallory", Right::Write, &hidden_name)
    );
    claim(&mut machine, file.inode, LockMode::Shared, 9).unwrap();

    claim(&mut machine, own_ids.start, LockMode::Exclusive, 9).unwrap();
    for future_inode in [alice_ids.start, own_ids.end] {
        assert_eq!(
            claim(&mut machine, future_inode, LockMode::Exclusive, 9),
            Err(Refusal::NotFound)
        );
    }

    // Without her grant, mallory can shrink her lock, but cannot extend it.
    machine.as_user(ADMIN, |machine| machine.revoke("home/alice", user("mallory"))).unwrap();
    assert_eq!(claim(&mut machine, file.inode, LockMode::Shared, 10), Err(Refusal::NotFound));
    assert_eq!(
        claim(&mut machine, file.inode, LockMode::Shared, 5),
        Ok(ClaimOutcome::Granted(None))
    );

    // Alice sees neither mallory's session nor its locks, and mallory sees no file names.
    let sessions = |user| {
        machine
            .query_as(user, |access| crate::list_sessions(access, &ListSessions { after: None }))
            .unwrap()
            .len()
    };
    let claims = |user| {
        machine
            .query_as(user, |access| {
                crate::list_claims(access, &ListClaims { session, after: None })
            })
            .unwrap()
    };
    assert_eq!((sessions("mallory"), sessions("alice"), claims("alice")), (1, 0, vec![]));
    assert!(claims("mallory").iter().all(|claim| claim.name == FileName::of_nameless(claim.inode)));
}

#[test]
fn one_user_cannot_take_all_sessions() {
    let mut machine = Machine { user: "mallory", ..Machine::with_nodes(0) };
    let open = |machine: &mut Machine| machine.once(OpenSession { label: String::new() });
    assert_eq!((0..).take_while(|_| open(&mut machine).is_ok()).count() as u64, SESSIONS_MAX / 2);
    machine.as_user("alice", open).unwrap();
}

#[test]
fn a_removed_user_can_do_nothing_and_its_name_is_never_used_again() {
    let (mut machine, _) = with_homes();
    let add = |name: &str| AddUser { name: name.to_owned(), ..AddUser::default() };
    assert_eq!(machine.once(add("alice")), Err(Refusal::UserExists { user: "alice".into() }));
    assert_eq!(
        machine.as_user("alice", |machine| machine.once(add("bob"))),
        Err(Refusal::NotPermitted)
    );

    machine.once(RemoveUser { name: "alice".to_owned() }).unwrap();
    assert_eq!(machine.query_as("alice", crate::who_am_i), Err(Refusal::Revoked));
    assert_eq!(
        machine.as_user("alice", |machine| machine.delete(1, "home/alice/pay")),
        Err(Refusal::Revoked)
    );
    let user_removed = Some(Refusal::UserRemoved { user: "alice".into() });
    assert_eq!(machine.once(add("alice")).err(), user_removed);
    assert_eq!(machine.grant("home", user("alice"), "read").err(), user_removed);
    assert_eq!(machine.revoke("home/alice", user("alice")).unwrap().before, Rights::ALL);

    for invalid_name in ["", "a\0b", "a/b", &"x".repeat(65)] {
        assert_eq!(machine.once(add(invalid_name)), Err(Refusal::Malformed));
        assert_eq!(machine.grant("home", group(invalid_name), "read"), Err(Refusal::Malformed));
    }
}

#[test]
fn groups_and_grants_have_limits() {
    let (mut machine, _) = with_homes();
    assert_eq!(machine.set_member("everyone", "alice", false), Err(Refusal::BuiltInGroup));
    assert_eq!(
        machine.set_member("team", "bob", true),
        Err(Refusal::UnknownUser { user: "bob".into() })
    );
    assert_eq!(machine.grant("home/alice/pay", user("bob"), "read"), Err(Refusal::NotDirectory));

    let group_count = (0..)
        .take_while(|number| machine.set_member(&format!("g{number}"), "alice", true).is_ok())
        .count();
    let grant_count = (0..)
        .take_while(|number| machine.grant("home", user(&format!("u{number}")), "read").is_ok())
        .count();
    assert_eq!((group_count, grant_count), (USER_GROUPS_MAX, DIRECTORY_GRANTS_MAX));
}

/// A directory with a grant outlives its last file. Its grants are inactive while it is in the
/// trash, and are deleted when it expires.
#[test]
fn a_directory_with_a_grant_stays_and_its_grants_rest_while_it_is_in_the_trash() {
    let mut machine = Machine::checked();
    let file = machine.upload("a/file", 1);
    let directory = machine.inode("a");
    machine.grant("a", user("bob"), "all").unwrap();
    machine.remove("a/file");

    // Returns true if bob can see the deleted file, which needs his grant on its directory.
    let sees = |machine: &Machine| {
        machine
            .query_as("bob", |access| crate::stat(access, &FileTarget::Inode(file.inode)))
            .is_ok()
    };
    assert!(sees(&machine));

    machine.remove_directory(1, "a", IfNotEmpty::Fail).unwrap();
    assert!(!sees(&machine));

    // Restoring the directory, under the name `b`, reactivates the grant.
    machine.link(directory, "b").unwrap();
    assert!(sees(&machine));

    machine.remove_directory(2, "b", IfNotEmpty::Fail).unwrap();
    machine.wait(delete_grace_ms());
    machine.reclaim_all();
    assert_eq!(
        [GRANTS.number(), GRANTED_TO.number()].map(|table| machine.row_count(table)),
        [0, 0]
    );
}

/// Members of `observers` may read events and reports, but see `#id` for names they may not list.
#[test]
fn an_observer_sees_a_name_only_with_list() {
    let (mut machine, _) = with_homes();
    let change = machine.grant("home/alice", user("bob"), "read").unwrap();
    let decision = Decision::GrantChanged { by: ADMIN.to_owned(), principal: user("bob"), change };
    machine.apply(RecordEvents { events: vec![Event { at: START, decision }] }).unwrap();

    // Returns the names that `user` sees in the first event and in the report on replica counts.
    let visible_names = |machine: &Machine, user| {
        let request = CountCopies { without: None, after: None };
        let (events, counts) = machine.query_as(user, |access| {
            Ok((
                crate::events(access, 0, FormatLevel::NEWEST)?,
                crate::count_copies(access, request, &BTreeMap::new())?,
            ))
        })?;
        Ok([
            events[0].1.decision.clone().place_mut().unwrap().to_string(),
            counts.files[0].to_string(),
        ])
    };
    assert_eq!(
        visible_names(&machine, "alice"),
        Err(Refusal::NotObserver { user: "alice".into() })
    );

    machine.set_member("observers", "alice", true).unwrap();
    machine.set_member("observers", "mallory", true).unwrap();
    assert_eq!(visible_names(&machine, "alice").unwrap(), ["home/alice", "home/alice/pay"]);
    assert!(visible_names(&machine, "mallory").unwrap().iter().all(|name| name.starts_with('#')));
}

#[test]
fn a_check_reads_a_few_keys_per_level_however_many_users_and_grants_there_are() {
    let mut machine = Machine::with_nodes(3);
    let deep = "a/b/c/d/e/f/g/h/i/j";
    machine.share("a", "alice", "list,read,write");
    machine.upload(&format!("{deep}/first"), 0);

    // Count the keys that an upload reads, and the keys that opening the file reads.
    let cost = |machine: &mut Machine, user: &'static str| {
        let text = format!("{deep}/{:05}", machine.log.len());
        machine.as_user(user, |machine| {
            machine.state.touched.set(0);
            machine.upload(&text, 0);
            let upload_cost = machine.state.touched.replace(0);
            crate::open_entry(&machine.access(), &by_name(&text)).unwrap();
            [upload_cost, machine.state.touched.get()]
        })
    };

    let admin_cost = cost(&mut machine, ADMIN);
    let user_cost = cost(&mut machine, "alice");
    assert!(
        user_cost[0] <= admin_cost[0] + 40 && user_cost[1] <= admin_cost[1] + 25,
        "{user_cost:?} for {admin_cost:?}"
    );

    // Adding 500 users with a grant each must not change alice's cost.
    for number in 0..500 {
        let other = format!("user-{number}");
        let shared_directory = format!("a/user-{number}");
        machine.once(AddUser { name: other.clone(), ..AddUser::default() }).unwrap();
        let attributes = file_time(machine.now).into();
        machine
            .once(MakeDirectory {
                path: name(&shared_directory).into(),
                attributes,
                is_exclusive: true,
            })
            .unwrap();
        machine.grant(&shared_directory, user(&other), "list,read,write,manage").unwrap();
    }
    assert_eq!(cost(&mut machine, "alice"), user_cost);
}
