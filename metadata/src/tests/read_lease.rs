//! What read leases cover, which changes recall them, and which requests wait for a recall.

mod coherence;

pub use coherence::check_last_entries;

use super::access::user;
use super::recovery::recover;
use super::*;
use crate::AppliedChange;
use crate::CandidateMode;
use crate::Invalidation;
use crate::LeasePath;
use crate::ReadSet;
use dfs_core::format::encoding;
use dfs_core::lease::read_lease::LeaseCache;
use dfs_core::limit::{LEASE_FACTS_BYTES_MAX, LISTED_AHEAD_MAX, REQUEST_KEPT_MS};
use dfs_core::model::{ChangeUser, IfNotEmpty};
use dfs_core::types::id::HolderId;
use dfs_core::types::name::NameBytes;
use std::ops::RangeBounds;
use std::time::Duration;

fn caller(user: &str) -> Caller {
    if user == ADMIN { Caller::Admin(user.to_owned()) } else { Caller::Client(user.to_owned()) }
}

fn lookup(directory: InodeId, name: FileName) -> LeaseQuery {
    LeaseQuery::Name { directory, name, listing: None }
}

fn listing(directory: InodeId, walk_root: Option<InodeId>) -> LeaseQuery {
    LeaseQuery::Page { directory, after: NameBytes::default(), limit: 1000, walk_root }
}

fn read(view: &dyn StateReader, user: &str, request: &LeaseQuery) -> Result<LeasedResult, Refusal> {
    query(crate::read_leased(
        &query(Access::of(view, &caller(user)))?,
        request,
        CandidateMode::Collect,
    ))
}

fn answer(
    view: &dyn StateReader,
    user: &str,
    request: &LeaseQuery,
) -> Result<LeaseAnswer, Refusal> {
    Ok(query(crate::read_leased(
        &query(Access::of(view, &caller(user)))?,
        request,
        CandidateMode::Skip,
    ))?
    .answer)
}

/// Returns true if a reply with this read set waits for the recalls of `change`.
fn meets(read_set: &ReadSet, change: &AppliedChange) -> bool {
    change.rows.iter().any(|row| {
        read_set.keys.contains(row) || read_set.ranges.iter().any(|range| range.contains(row))
    })
}

impl Machine {
    /// Runs a step that adds one log entry, and returns that entry's effect on leases.
    pub fn lease_effect<T>(&mut self, step: impl FnOnce(&mut Machine) -> T) -> AppliedChange {
        let before = self.state.clone();
        let index = self.log.len();
        step(self);

        assert_eq!(self.log.len(), index + 1);
        apply_tracked(&before, &self.log[index]).unwrap().1
    }

    fn add_empty_file(&mut self, text: &str) {
        self.once(new_file(text, Expect::Absent, 0)).unwrap();
    }

    fn withdraw_all(&mut self, text: &str, name: &str) {
        let directory = by_name(text);
        self.once(ChangeGrant {
            directory,
            principal: user(name),
            added: Rights::NONE,
            removed: Rights::ALL,
        })
        .unwrap();
    }

    /// Returns the leases that a user can get with a query.
    fn candidate_leases(&self, user: &str, request: &LeaseQuery) -> Vec<InodeId> {
        let candidates = read(&self.state, user, request).unwrap().candidates;
        candidates.iter().map(|candidate| candidate.path.inode).collect()
    }
}

/// Returns a cluster with homes for alice and bob, and with these empty files.
fn with_files(texts: &[&str]) -> Machine {
    let mut machine = Machine::with_nodes(3);
    for user in ["alice", "bob"] {
        let home = Some(name(&format!("home/{user}")).into());
        machine.once(AddUser { name: user.to_owned(), home, ..AddUser::default() }).unwrap();
    }
    for text in texts {
        machine.add_empty_file(text);
    }
    machine
}

#[test]
fn holders_are_recorded_and_a_recovery_removes_them() {
    let mut machine = Machine::checked();
    for holder in [1, 2].map(HolderId) {
        machine.apply(AddLeaseHolder { holder, user: "alice".to_owned() }).unwrap();
    }
    let removal = RemoveLeaseHolders { holders: vec![HolderId(1), HolderId(9)] };
    assert_eq!(machine.lease_effect(|machine| machine.apply(removal)), AppliedChange::default());
    assert_eq!(lease_holders(&machine.state).unwrap(), [(HolderId(2), "alice".to_owned())].into());

    recover(&mut machine, 1_800_000_000);
    assert!(lease_holders(&machine.state).unwrap().is_empty());
}

#[test]
fn a_new_file_delays_only_the_requests_that_reveal_it() {
    let mut machine = with_files(&["d/other", "d/sub/x"]);
    let creation = machine.lease_effect(|machine| machine.add_empty_file("d/the-longest-name"));
    let entry = machine.log.last().unwrap().clone();

    let waits = |text| {
        let view = TrackedView::new(&machine.state);
        answer(&view, ADMIN, &lookup(InodeId::ROOT, name(text))).unwrap();
        meets(&view.into_read_set(), &creation)
    };
    assert_eq!(["d", "d/the-longest-name"].map(waits), [true; 2]);
    assert_eq!(["d/other", "d/absent", "d/sub", "d/sub/x"].map(waits), [false; 4]);

    let retry = machine.lease_effect(|machine| machine.execute(entry).unwrap());
    let refusal =
        machine.lease_effect(|machine| machine.remove_directory(1, "d", IfNotEmpty::Fail));
    let change_below = machine.lease_effect(|machine| machine.add_empty_file("d/sub/y"));
    assert!(meets(&retry.read_set, &creation) && meets(&refusal.read_set, &creation));
    assert!(!meets(&change_below.read_set, &creation));
}

#[test]
fn checks_of_callers_and_the_expiry_of_results_wait_for_nothing() {
    let mut machine = with_files(&["a"]);
    let session = machine.once(OpenSession { label: String::new() }).unwrap();

    let view = TrackedView::new(&machine.state);
    Access::of(&view, &caller("alice")).unwrap();
    session_lease(&view, session, ADMIN).unwrap();
    assert!(view.into_read_set().is_empty());

    let expiry = machine.lease_effect(|machine| machine.wait(2 * REQUEST_KEPT_MS));
    assert_eq!(expiry, AppliedChange::default());
}

#[test]
fn a_snapshot_recalls_nothing_and_waits_for_earlier_changes() {
    let mut machine = with_files(&["home/bob/d/a"]);
    let creation = machine.lease_effect(|machine| machine.add_empty_file("home/bob/d/b"));
    let snapshot = machine.lease_effect(|machine| machine.take_snapshot("home/bob", "s").unwrap());
    assert!(snapshot.invalidations.is_empty() && meets(&snapshot.read_set, &creation));

    for text in [".snapshots", ".snapshots/s/d/b"] {
        let request = lookup(machine.inode("home/bob"), name(text));
        assert_eq!(machine.candidate_leases("bob", &request), []);

        let view = TrackedView::new(&machine.state);
        answer(&view, "bob", &request).unwrap();
        assert!(meets(&view.into_read_set(), &snapshot), "{text}");
    }
}

#[test]
fn the_path_to_a_home_is_leased_until_it_is_no_longer_visible() {
    let mut machine = with_files(&[]);
    let [homes, own_home] = ["home", "home/alice"].map(|text| machine.inode(text));
    assert_eq!(machine.candidate_leases("alice", &listing(homes, Some(homes))), [own_home, homes]);

    machine.withdraw_all("home/alice", "alice");
    machine.rename(1, "home/bob", "other/bob").unwrap();
    machine.make_directory(2, "other/kept").unwrap();
    machine.rename(3, "other", "top/middle/other").unwrap();
    machine.remove_directory(4, "top/middle/other/bob", IfNotEmpty::Fail).unwrap();
    check_last_entries(&machine, 5);
}

#[test]
fn an_ordinary_users_grant_recalls_only_its_own_tree() {
    let mut machine = with_files(&[]);
    let shared = machine.make_directory(1, "home/alice/shared").unwrap().inode;
    machine.user = "alice";

    let grant = machine
        .lease_effect(|machine| machine.grant("home/alice/shared", user("bob"), "read").unwrap());
    let withdrawal =
        machine.lease_effect(|machine| machine.withdraw_all("home/alice/shared", "bob"));
    for change in [grant, withdrawal] {
        let recalls = [Invalidation::Tree(shared), Invalidation::Names(shared)];
        assert_eq!(change.invalidations, recalls.into());
    }
    check_last_entries(&machine, 2);
}

#[test]
fn a_new_or_lowered_quota_recalls_its_tree() {
    let mut machine = with_files(&[]);
    let recall = Invalidation::Tree(machine.inode("home/bob"));

    for limit in [1000, 10] {
        let quota = Quota { bytes: Some(limit), files: None };
        let request = SetQuota { target: by_name("home/bob"), change: quota.into() };
        let change = machine.lease_effect(|machine| machine.once(request).unwrap());
        assert!(change.invalidations.contains(&recall));

        let request =
            ChangeUser { name: "bob".into(), quota: quota.into(), ..ChangeUser::default() };
        let change = machine.lease_effect(|machine| machine.once(request).unwrap());
        assert!(change.invalidations.contains(&recall));
    }
}

#[test]
fn a_grant_above_a_second_name_recalls_the_file() {
    let mut machine = with_files(&["d/one/a"]);
    let file = machine.inode("d/one/a");
    machine.link(file, "d/two/b").unwrap();
    machine.grant("d", user("bob"), "list").unwrap();
    assert_eq!(machine.candidate_leases("bob", &LeaseQuery::Inode(file)), [file]);

    machine.grant("d/two", user("bob"), "read").unwrap();
    machine.withdraw_all("d/two", "bob");
    machine.remove("d/one/a");
    check_last_entries(&machine, 5);
}

#[test]
fn only_its_own_changes_recall_a_file_that_is_leased_alone() {
    let mut machine = with_files(&["d/a", "e/other"]);
    let file = machine.stat("d/a").unwrap();
    let id = file.inode;
    let recall = Invalidation::Item { lease: id, item: CachedItem::Inode(id) };
    assert_eq!(machine.candidate_leases(ADMIN, &LeaseQuery::Alone(id)), [id]);

    let creation = machine.lease_effect(|machine| machine.add_empty_file("d/b"));
    assert!(!creation.invalidations.contains(&recall));

    let commit = machine.stage(rewrite(&file, 9));
    let change = machine.lease_effect(|machine| machine.once(commit).unwrap());
    assert!(change.invalidations.contains(&recall));

    // Another directory can give other rights, so even the author must drop its lease.
    let rename = MoveName { from: path("d/a"), to: path("e/a"), replaces: false, expected: None };
    let change = machine.lease_effect(|machine| machine.once(rename).unwrap());
    assert!(change.invalidations.contains(&Invalidation::Tree(id)));
    check_last_entries(&machine, 4);
}

#[test]
fn a_removed_user_and_the_setting_recall_whole_caches() {
    let mut machine = with_files(&[]);
    let removal = machine.lease_effect(|machine| machine.once(RemoveUser { name: "bob".into() }));
    assert!(removal.invalidations.contains(&Invalidation::User("bob".to_owned())));

    let changes = vec!["read_leases=0".parse().unwrap()];
    let change = machine.lease_effect(|machine| machine.once(ChangeSettings { changes }));
    assert_eq!(change.invalidations, [Invalidation::All].into());
}

/// Asserts that a mount with a warm cache announces all that its change invalidates.
fn assert_announced<R, T>(machine: &mut Machine, targets: &[FileTarget], request: R)
where
    Once<R>: LogCommand<Outcome = T>,
{
    let now = Duration::ZERO;
    let mut cache = LeaseCache::new(usize::MAX);
    cache.handle_started(HolderId(1), now);
    let walk = listing(InodeId::ROOT, Some(InodeId::ROOT));
    let candidates = read(&machine.state, ADMIN, &walk).unwrap().candidates;
    let ticket = cache.begin_read(now).unwrap();
    let facts = candidates.into_iter().map(|candidate| candidate.facts).collect();
    cache.finish_read(ticket, &walk, LeaseGrants { facts, names: Vec::new() });

    let items = cache.begin_change(RequestId(1), targets, now).unwrap().intent.items;
    for invalidation in machine.lease_effect(|machine| machine.once(request).unwrap()).invalidations
    {
        let has_intent = match &invalidation {
            Invalidation::Item { item, .. } => items.contains(item),
            Invalidation::Tree(root) => items.contains(&CachedItem::Lease(*root)),
            Invalidation::Moved { old_name, .. } => items.contains(old_name),
            Invalidation::Names(_) => true,
            Invalidation::Delegated { .. } | Invalidation::User(_) | Invalidation::All => false,
        };
        assert!(has_intent, "{invalidation:?} is not among {items:?}");
    }
}

#[test]
fn the_changes_of_a_mount_invalidate_only_what_it_announces() {
    let machine = &mut with_files(&["top/d/old"]);
    let file = machine.stat("top/d/old").unwrap();
    let directory = machine.inode("top/d");
    let at = |text| FilePath::in_directory(directory, name(text));
    let target = |text| FileTarget::Path(at(text));
    let by_id = || FileTarget::Inode(file.inode);

    let commit = machine.stage(rewrite(&file, 9));
    assert_announced(machine, &[by_id()], commit);
    let change = AttributeChange { mode: Some(0o700.into()), ..AttributeChange::default() };
    assert_announced(
        machine,
        &[by_id()],
        SetAttributes { target: by_id(), change, owner: None, extended: None },
    );

    let creation = new_file_at(at("a-longer-name"), Expect::Absent, 0);
    assert_announced(machine, &[target("a-longer-name")], creation);
    let rename =
        MoveName { from: at("a-longer-name"), to: at("old"), replaces: true, expected: None };
    assert_announced(machine, &[target("a-longer-name"), target("old")], rename);
    assert_announced(machine, &[target("old")], DeleteFile { path: at("old"), expected: None });

    let mkdir = MakeDirectory { path: at("sub"), attributes: START.into(), is_exclusive: true };
    assert_announced(machine, &[target("sub")], mkdir);
    let rmdir = RemoveDirectory { path: at("sub"), when_empty: false, expected: None };
    assert_announced(machine, &[target("sub")], rmdir);
    check_last_entries(machine, 7);
}

#[test]
fn announced_items_are_described_only_to_those_who_may_see_them() {
    let mut machine = with_files(&["home/alice/pay"]);
    let new = machine.make_directory(1, "home/alice/new").unwrap();
    let file = machine.inode("home/alice/pay");
    let items = [
        CachedItem::Name(new.parent, "new".into()),
        CachedItem::Name(new.parent, "absent".into()),
        CachedItem::Name(file, "below-a-file".into()),
        CachedItem::Inode(file),
        CachedItem::Lease(InodeId(u64::MAX)),
    ];

    machine.user = "bob";
    assert_eq!(crate::describe_items(&machine.access(), &items).unwrap(), []);

    machine.user = "alice";
    let candidates = crate::describe_items(&machine.access(), &items).unwrap();
    let [parent, child] = &candidates[..] else { panic!("{candidates:?}") };
    assert_eq!(parent.facts.names.len(), 3);
    assert_eq!(child.facts.listed, Some(ListedRange { after: "".into(), through: None }));
}

#[test]
fn a_walk_continues_below_and_after_a_directory_up_to_its_root() {
    let machine = with_files(&["r/a/f", "r/b/a/f", "r/b/b/c/f", "r/b/c/f", "r/c/f", "s/f"]);
    let request = listing(machine.inode("r/b/b"), Some(machine.inode("r")));

    let leases = ["r/b/b", "r/b/b/c", "r/b/c", "r/c"].map(|text| machine.inode(text));
    assert_eq!(machine.candidate_leases(ADMIN, &request), leases);
}

#[test]
fn a_walk_is_limited_in_entries_and_bytes() {
    for width in [4, 250] {
        let mut machine = with_files(&[]);
        for number in 0..=LISTED_AHEAD_MAX {
            machine.add_empty_file(&format!("r/{}/{number:0width$}", number % 3));
        }

        let root = machine.inode("r");
        let candidates =
            read(&machine.state, ADMIN, &listing(root, Some(root))).unwrap().candidates;
        let facts: Vec<_> =
            candidates.into_iter().skip(1).map(|candidate| candidate.facts).collect();
        let name_count: usize = facts.iter().map(|facts| facts.names.len()).sum();
        assert!(name_count <= LISTED_AHEAD_MAX as usize);
        assert!(encoding::size(&facts) < LEASE_FACTS_BYTES_MAX + 1024);
        assert!(facts[2].listed.as_ref().unwrap().through.is_some());
    }
}
