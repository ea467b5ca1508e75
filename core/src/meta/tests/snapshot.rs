//! Snapshots: the sequences that break simpler designs, rights, limits and schedules.

mod random;

use super::access::user;
use super::recovery::recover;
use super::*;
use crate::limit::{SNAPSHOT_ROWS_PER_ENTRY_MAX, USER_SNAPSHOTS_MAX};
use crate::repair::FileStatus;
use SnapshotRefusal::*;

const HOUR_MS: u64 = 60 * 60 * 1000;

/// The names below a directory, each with the attributes and the origins of its bytes.
type Contents = BTreeMap<String, (FileAttributes, Origins)>;

impl Machine {
    pub(super) fn take(&mut self, directory: &str, name: &str) -> Result<SnapshotInfo, Refusal> {
        self.once(CreateSnapshot { directory: by_name(directory), name: name.to_owned() })
    }

    fn act(&mut self, directory: &str, name: &str, action: SnapshotAction) -> Result<(), Refusal> {
        self.once(ChangeSnapshot { directory: by_name(directory), name: name.to_owned(), action })
    }

    /// Lets everything expire that only the trash keeps.
    pub(super) fn expire_all(&mut self) {
        self.wait(delete_grace_ms());
        self.reclaim_all();
    }

    /// Reads all names below a prefix in small pages, and locates all their blobs.
    fn contents(&self, prefix: &str) -> Contents {
        let (mut all, mut request) = (Contents::new(), ListFiles { prefix: prefix.into(), after: None, limit: 3 });
        loop {
            let page = self.access().list(&request).unwrap();
            for entry in &page.entries {
                let origins = match entry {
                    ListEntry::File(file) => self.origins(file).unwrap(),
                    ListEntry::Directory(_) => Origins::new(),
                };
                all.insert(entry.text().to_string()[prefix.len()..].to_owned(), (entry.attributes(), origins));
                request.after = Some(entry.text());
            }
            if !page.more {
                return all;
            }
        }
    }

    fn differences(&self, directory: &str, from: &str, to: Option<&str>) -> Vec<Difference> {
        let (from, to) = (from.to_owned(), to.map(str::to_owned));
        let (mut request, mut all) =
            (DiffSnapshots { directory: by_name(directory), from, to, after: None }, Vec::new());
        loop {
            let page = self.access().diff_snapshots(&request).unwrap();
            all.extend(page.differences);
            request.after = page.next;
            if request.after.is_none() {
                all.sort();
                return all;
            }
        }
    }

    fn past_rows(&self) -> usize {
        self.rows_of(PAST.number())
    }

    fn snapshot_names(&self, directory: &str) -> Vec<String> {
        let all = self.access().list_snapshots(&ListSnapshots { directory: by_name(directory), after: None }).unwrap();
        all.into_iter().map(|info| info.name).collect()
    }
}

/// Returns a cluster with the edited file `r/d/a` in the snapshot `s` of `r`, and what that has.
fn with_snapshot() -> (Machine, FileInfo, Contents) {
    let mut machine = Machine::checked();
    for (request, directory) in [(1, "r"), (2, "r/d"), (3, "out")] {
        machine.make_directory(request, directory).unwrap();
    }
    let file = machine.send(whole("r/d/a", Expect::Absent, 30)).unwrap();
    let file = machine.send(write(&file, 10..20)).unwrap();
    let contents = machine.contents("r/");
    machine.take("r", "s").unwrap();
    (machine, file, contents)
}

#[test]
fn a_snapshot_keeps_its_bytes_whatever_happens_to_the_file() {
    let changes: [fn(&mut Machine, &FileInfo); 7] = [
        |machine, file| _ = machine.send(write(file, 5..25)).unwrap(),
        |machine, file| _ = machine.send(merge_of(file, 0..30)).unwrap(),
        |machine, file| _ = machine.send(rewrite(file, 7)).unwrap(),
        |machine, _| {
            machine.remove("r/d/a");
            machine.purge("r/");
        },
        |machine, file| {
            machine.remove("r/d/a");
            machine.send(write(file, 0..30)).unwrap();
        },
        |machine, file| {
            machine.rename(9, "r/d/a", "out/a").unwrap();
            machine.take("out", "other").unwrap();
            machine.send(write(file, 0..30)).unwrap();
            machine.act("out", "other", SnapshotAction::Delete).unwrap();
        },
        |machine, _| _ = recover(machine, 1_800_000_000),
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let (mut machine, file, contents) = with_snapshot();
        change(&mut machine, &file);
        machine.apply(ReclaimSpace { is_short: true, ..ReclaimSpace::default() }).unwrap();
        machine.expire_all();
        assert_eq!(machine.contents("r/.snapshots/s/"), contents, "{number}");
        machine.act("r", "s", SnapshotAction::Delete).unwrap();
        assert_eq!(machine.past_rows() + machine.rows_of(ROOTS.number()), 0, "{number}");
    }
}

#[test]
fn a_file_takes_back_bytes_that_only_its_snapshot_keeps() {
    let (mut machine, file, contents) = with_snapshot();
    let past = machine.access().stat(&by_name("r/.snapshots/s/d/a")).unwrap();
    let file = machine.send(write(&file, 10..20)).unwrap();
    machine.expire_all();
    machine.send(copy_range(&past, 10, &file, 10..20)).unwrap();
    machine.expire_all();
    assert_eq!(machine.contents("r/.snapshots/s/"), contents);
    machine.act("r", "s", SnapshotAction::Delete).unwrap();
    machine.expire_all();
    assert_eq!(machine.contents("r/")["d/a"].1, contents["d/a"].1);
}

#[test]
fn a_difference_has_the_former_name_of_an_edited_file_with_another_first_name() {
    let (mut machine, file, _) = with_snapshot();
    machine.link(file.inode, "r/g").unwrap();
    machine.remove("r/d/a");
    machine.link(file.inode, "r/d/a").unwrap();
    machine.send(write(&file, 0..1)).unwrap();
    let found = machine.differences("r", "s", None);
    assert!(found.iter().any(|it| it.name[..] == *b"d/a" && it.kind == DifferenceKind::Modified), "{found:?}");
}

#[test]
fn rows_move_to_the_next_snapshot_that_has_their_file() {
    let (mut machine, file, contents) = with_snapshot();
    machine.remove("r/d/a");
    machine.take("r", "without").unwrap();
    machine.link(file.inode, "r/d/a").unwrap();
    machine.take("r", "newest").unwrap();
    machine.send(write(&file, 0..30)).unwrap();
    machine.act("r", "newest", SnapshotAction::Delete).unwrap();
    machine.expire_all();
    assert_eq!(machine.contents("r/.snapshots/s/"), contents);
    machine.act("r", "s", SnapshotAction::Delete).unwrap();
    machine.reclaim_all();
    assert_eq!(machine.rows_of(BLOBS.number()), 1, "the snapshot in between keeps nothing");
}

#[test]
fn a_write_during_a_deletion_does_not_hide_the_older_value() {
    let (mut machine, file, contents) = with_snapshot();
    machine.is_checked = false;
    machine.take("r", "deleted").unwrap();
    (0..SNAPSHOT_ROWS_PER_ENTRY_MAX)
        .for_each(|number| _ = machine.send(whole(&format!("r/{number}"), Expect::Absent, 0)).unwrap());
    let file = machine.send(write(&file, 0..30)).unwrap();
    machine.act("r", "deleted", SnapshotAction::Delete).unwrap();
    assert_eq!(machine.rows_of(DELETED_SNAPSHOTS.number()), 1);
    machine.send(write(&file, 0..15)).unwrap();
    assert_eq!(machine.contents("r/.snapshots/s/"), contents);
    machine.expire_all();
    consistency::check(&machine.state);
    assert_eq!((machine.contents("r/.snapshots/s/"), machine.rows_of(DELETED_SNAPSHOTS.number())), (contents, 0));
}

#[test]
fn no_hard_link_and_no_directory_crosses_a_root() {
    let (mut machine, file, _) = with_snapshot();
    assert_eq!(machine.link(file.inode, "out/a").err(), Some(Refusal::CrossesMark));
    assert_eq!(
        [machine.rename(7, "r/d", "out/d").err(), machine.rename(8, "out", "r/out").err()],
        [const { Some(Refusal::CrossesMark) }; 2]
    );
    let linked = machine.send(whole("out/a", Expect::Absent, 1)).unwrap();
    machine.link(linked.inode, "new/a").unwrap();
    let prepare = PrepareSnapshots { directory: by_name("new") };
    assert_eq!(machine.take("new", "s"), Err(LinksUnchecked.into()));
    assert_eq!(machine.apply(prepare.clone()), Ok(RootReadiness::CrossingLinks(vec![name("new/a")])));
    machine.link(linked.inode, "new/b").unwrap();
    machine.remove("out/a");
    assert_eq!(machine.apply(prepare), Ok(RootReadiness::Ready));
    machine.take("new", "s").unwrap();
}

#[test]
fn a_directory_is_not_restored_outside_of_its_root_and_a_root_can_move() {
    let (mut machine, _, contents) = with_snapshot();
    let directory = machine.inode("r/d");
    machine.remove("r/d/a");
    machine.remove_directory(7, "r/d", false).unwrap();
    assert_eq!(machine.link(directory, "out/d").err(), Some(Refusal::CrossesMark));
    assert_eq!(machine.remove_directory(8, "r", false), Err(IsRoot.into()));
    machine.rename(9, "r", "gone/r").unwrap();
    machine.take("gone/r", "later").unwrap();
    machine.rename(10, "gone/r", "new/r").unwrap();
    machine.set_attributes("new/r", AttributeChange::default());
    assert_eq!(machine.contents("new/r/.snapshots/s/"), contents);
    let file = machine.access().stat(&by_name("new/r/.snapshots/s/d/a")).unwrap();
    assert_eq!(machine.access().stat(&FileTarget::Revision(file.revision())).unwrap(), file);
}

#[test]
fn a_snapshot_keeps_the_copies_of_a_file_and_has_them_repaired() {
    let (mut machine, file, _) = with_snapshot();
    let groups =
        Vec::from_iter(machine.extents(file.revision()).unwrap().into_iter().map(|(blob, ..)| (blob, GroupIndex(0))));
    let needs = |machine: &Machine| {
        BTreeSet::from_iter(
            group_facts(&machine.state, &groups)
                .unwrap()
                .iter()
                .map(|it| (it.purpose == FileStatus::Visible, it.replication)),
        )
    };
    machine.once(SetReplication { target: by_name("r/d/a"), copies: Some(1) }).unwrap();
    machine.remove("r/d/a");
    machine.wait(delete_grace_ms());
    assert_eq!(needs(&machine), [(true, 3)].into(), "the snapshot reads the extents of the expired file");
    machine.reclaim_all();
    assert_eq!(needs(&machine), [(true, 3)].into());
    assert_eq!(machine.access().list_roots(&ListRoots { after: None }).unwrap().roots[0].kept_bytes, 40);
}

#[test]
fn a_file_is_copied_from_a_snapshot_and_cannot_be_changed_there() {
    let (mut machine, file, contents) = with_snapshot();
    let past = machine.access().stat(&by_name("r/.snapshots/s/d/a")).unwrap();
    assert_eq!(machine.send(write(&past, 0..1)), Err(Refusal::NotFound));
    assert_eq!(machine.delete(7, "r/.snapshots/s/d/a"), Err(ReadOnly.into()));
    assert_eq!(machine.make_directory(8, "r/.snapshots").err(), Some(ReadOnly.into()));
    machine.send(rewrite(&file, 3)).unwrap();
    machine.expire_all();
    let copy = machine.send(copy_of(&past, "r/d/a", Expect::Any)).unwrap();
    machine.act("r", "s", SnapshotAction::Delete).unwrap();
    machine.expire_all();
    assert_eq!(machine.origins(&copy).unwrap(), contents["d/a"].1);
}

#[test]
fn present_grants_on_the_directories_of_that_time_decide() {
    let mut machine = Machine::checked();
    for (request, (directory, owner)) in [(1, ("home/alice", "alice")), (2, ("home/bob", "bob"))] {
        machine.make_directory(request, directory).unwrap();
        machine.grant(directory, user(owner), "all").unwrap();
    }
    let file = machine.send(whole("home/bob/secret", Expect::Absent, 9)).unwrap();
    machine.send(whole("home/alice/own", Expect::Absent, 9)).unwrap();
    machine.take("home", "s").unwrap();
    let secret = machine.access().stat(&by_name("home/.snapshots/s/bob/secret")).unwrap();
    machine.send(rewrite(&file, 1)).unwrap();
    machine.rename(7, "home/bob/secret", "home/alice/given").unwrap();
    machine.user = "alice";
    assert_eq!(Vec::from_iter(machine.contents("home/.snapshots/s/alice/").into_keys()), ["", "own"]);
    let level = |machine: &Machine, prefix: &str| {
        let request = ListLevel { start: InodeId::ROOT, prefix: prefix.into(), after: None, limit: 9 };
        query(machine.access().list_level(&request))
            .map(|page| Vec::from_iter(page.entries.iter().map(|entry| entry.text().to_string())))
    };
    assert_eq!(level(&machine, "home/.snapshots/").unwrap(), ["home/.snapshots/s/"]);
    assert_eq!(level(&machine, "home/.snapshots/s/").unwrap(), ["home/.snapshots/s/alice/"]);
    assert!(matches!(level(&machine, "home/.snapshots/s/bob/"), Err(Refusal::AccessDenied { .. })));
    for missing in ["secret", "none"] {
        let found = query(machine.access().find_entry(&by_name(&format!("home/.snapshots/s/bob/{missing}"))));
        assert!(matches!(found, Err(Refusal::AccessDenied { .. })));
    }
    let locate = LocateGroups { inode: secret.inode, blob: file.blob.unwrap(), first: GroupIndex(0), limit: 1 };
    assert_eq!(query(machine.access().locate(&locate)), Err(Refusal::NotFound));
    assert_eq!(
        query(machine.access().list_extents(&ListExtents { revision: secret.revision(), span: (0..9).into() })),
        Err(Refusal::NotFound)
    );
    assert_eq!(machine.send(copy_of(&secret, "home/alice/stolen", Expect::Any)), Err(Refusal::NotFound));
    machine.user = ADMIN;
    let (directory, principal) = (by_name("home/alice"), user("alice"));
    machine.once(ChangeGrant { directory, principal, added: Rights::NONE, removed: Rights::ALL }).unwrap();
    machine.user = "alice";
    assert!(machine.access().stat(&by_name("home/.snapshots/s/alice/own")).is_err());
}

#[test]
fn a_snapshotter_takes_few_snapshots_and_deletes_only_its_own() {
    let (mut machine, ..) = with_snapshot();
    machine.is_checked = false;
    machine.once(AddUser { name: "alice".to_owned(), home: None }).unwrap();
    machine.grant("r", user("alice"), "all").unwrap();
    machine.user = "alice";
    assert_eq!(machine.take("r", "own"), Err(NotSnapshotter.into()));
    machine.user = ADMIN;
    machine
        .once(SetMembership { group: SNAPSHOTTERS.to_owned(), users: vec!["alice".to_owned()], is_member: true })
        .unwrap();
    machine.user = "alice";
    (0..USER_SNAPSHOTS_MAX).for_each(|number| _ = machine.take("r", &number.to_string()).unwrap());
    assert_eq!(machine.take("r", "more"), Err(TooMany.into()));
    assert_eq!(machine.act("r", "s", SnapshotAction::Delete), Err(NotOwn.into()));
    assert_eq!(machine.act("r", "0", SnapshotAction::Hold), Err(Refusal::NotPermitted));
    machine.user = ADMIN;
    machine.act("r", "0", SnapshotAction::Hold).unwrap();
    machine.user = "alice";
    assert_eq!(["0", "1"].map(|name| machine.act("r", name, SnapshotAction::Delete)), [Err(Held.into()), Ok(())]);
}

#[test]
fn bad_requests_are_refused() {
    let (mut machine, ..) = with_snapshot();
    for name in ["", ".a", "a/b", "a b", "2026-12-29_07.00.00", &"a".repeat(65)] {
        assert_eq!(machine.take("r", name), Err(InvalidName.into()), "{name}");
    }
    assert_eq!(
        [machine.take("r", "s"), machine.take("r/d/a", "s")],
        [Err(NameTaken.into()), Err(Refusal::NotDirectory)]
    );
    assert_eq!(machine.act("r", "a\0", SnapshotAction::Delete), Err(NoSuchSnapshot.into()));
    machine.make_directory(7, "out/.snapshots").unwrap();
    assert_eq!(machine.take("out", "s"), Err(NameInUse.into()));
    machine.make_directory(8, "r/a/b/c/d").unwrap();
    ["r/a/b/c/d", "r/a", "r/a/b"].into_iter().for_each(|directory| _ = machine.take(directory, "s").unwrap());
    assert_eq!(machine.take("r/a/b/c", "s"), Err(TooDeep.into()));
    let mut old = Machine::at_level(FormatLevel::FIRST, 3);
    old.make_directory(1, "r").unwrap();
    assert!(matches!(old.take("r", "s"), Err(Refusal::LevelTooLow { .. })));
}

#[test]
fn a_snapshot_costs_the_same_for_any_tree_and_temporary_files_leave_nothing() {
    let (mut machine, ..) = with_snapshot();
    let changes = |machine: &Machine| {
        let request = machine.key(99).of(CreateSnapshot { directory: by_name("r"), name: "next".to_owned() });
        apply(&machine.state, &machine.entry(request)).unwrap().changes.len()
    };
    let before = changes(&machine);
    (0..20).for_each(|number| _ = machine.send(whole(&format!("r/t{number}"), Expect::Absent, 1)).unwrap());
    assert_eq!(changes(&machine), before);
    (0..20).for_each(|number| _ = machine.remove(&format!("r/t{number}")));
    assert_eq!(machine.past_rows(), 1, "only the times of the directory have changed");
}

#[test]
fn a_difference_names_what_has_changed() {
    let (mut machine, file, _) = with_snapshot();
    machine.send(whole("r/gone", Expect::Absent, 1)).unwrap();
    machine.take("r", "t").unwrap();
    machine.remove("r/gone");
    machine.rename(7, "r/d", "r/e").unwrap();
    machine.send(write(&file, 0..1)).unwrap();
    machine.link(file.inode, "r/link").unwrap();
    let shown = |from, to| {
        Vec::from_iter(machine.differences("r", from, to).into_iter().map(|it| (it.name.to_string(), it.kind)))
    };
    use DifferenceKind::{Added, Modified, Removed, Renamed};
    let expected =
        [("", Modified), ("e/", Renamed("d/".into())), ("e/a", Modified), ("gone", Removed), ("link", Added)];
    assert_eq!(shown("t", None), expected.map(|(name, kind)| (name.to_owned(), kind)));
    assert_eq!(shown("s", Some("t")), [(String::new(), Modified), ("gone".to_owned(), Added)]);
}

#[test]
fn a_schedule_keeps_counts_and_is_not_hurried_by_a_clock() {
    let mut machine = Machine::with_nodes(3);
    let root = machine.make_directory(1, "r").unwrap().inode;
    let schedule = SnapshotSchedule { hourly: 3, daily: 2, ..SnapshotSchedule::default() };
    machine.once(SetSnapshotSchedule { directory: by_name("r"), schedule }).unwrap();
    let run_at = |machine: &mut Machine, hour: u64| {
        let wall = WallTime(1_798_502_400_000 + hour * HOUR_MS);
        for due in due_schedules(&machine.state, ClusterTime(machine.now), wall).unwrap() {
            assert_eq!(due, RunSchedule { root });
            machine.execute(Entry { wall_time: Some(wall).into(), ..machine.entry(due) }).unwrap();
        }
    };
    for hour in 0..52 {
        machine.wait(HOUR_MS);
        run_at(&mut machine, hour);
        if hour == 1 {
            machine.act("r", "2026-12-29_01.00.00", SnapshotAction::Hold).unwrap();
        }
    }
    let kept = ["29_01", "30_00", "31_00", "31_01", "31_02", "31_03"].map(|time| format!("2026-12-{time}.00.00"));
    (100..200).for_each(|day| run_at(&mut machine, 24 * day));
    assert_eq!((machine.snapshot_names("r"), late_schedules(&machine.state).unwrap()), (kept.into(), 0));
    machine.wait(2 * HOUR_MS);
    assert_eq!(late_schedules(&machine.state).unwrap(), 1);
    run_at(&mut machine, 24 * 400);
    assert_eq!((machine.snapshot_names("r").len(), late_schedules(&machine.state).unwrap()), (5, 0));
}
