//! Tests mirror roles: read-only roots, rounds, switchovers and recoveries.
//!
//! The mirrored directory is `r`.

mod checkpoint;
mod history;
mod marks;

mod setup;

use super::access::user;
use super::quota::{assert_over_quota, bytes};
use super::recovery::recover;
use super::*;
use MirrorChange::{Allow, Confirm, Demote, Pause, Promote, Remove, Resume};
use MirrorRefusal::{
    Diverged, IsCheckpoint, NeedsForce, NestedRoot, NotEmpty, NotTarget, OtherUser, Paused,
    ReadOnly, RoundOpen, Superseded, TooManySnapshots, Unconfirmed,
};
use dfs_core::limit::MIRROR_SNAPSHOTS_MAX;
use dfs_core::model::IfNotEmpty;
use dfs_core::types::id::{SessionId, SnapshotId};

const HOUR_MS: u64 = 60 * 60 * 1000;
/// The user that all mirrors run as.
const SITE: &str = "site";

/// Returns the source snapshot `id` as the state that a mirror round should reach.
fn goal(id: u64) -> MirrorGoal {
    MirrorGoal { id: SnapshotId(id), time: WallTime(id), is_last: false }
}

fn refused<T>(refusal: MirrorRefusal) -> Result<T, Refusal> {
    Err(refusal.into())
}

/// Builds the change that makes a directory a mirror target.
///
/// `common` is a snapshot that both sites have. `keep` names a snapshot that saves the current
/// contents.
fn add(common: Option<SnapshotId>, keep: Option<&str>) -> MirrorChange {
    let source = MirrorSource { cluster: ClusterId(2), root: InodeId(7) };
    let user = SITE.to_owned();
    let keep = keep.map(str::to_owned);
    MirrorChange::Add(NewTarget {
        source,
        user,
        pace: MirrorPace::default(),
        needs_schedule: false,
        common,
        keep,
    })
}

impl Machine {
    /// Changes the mirror role of the directory `r`, as the administrator.
    fn change_role(&mut self, change: MirrorChange) -> Result<(), Refusal> {
        self.as_user(ADMIN, |machine| {
            machine.once(ChangeMirror { directory: by_name("r"), change })
        })
    }

    /// Returns the state of the directory `r` as a mirror target.
    fn target(&self) -> TargetRole {
        let status =
            crate::show_mirror(&self.access(), &ShowMirror { directory: by_name("r") }).unwrap();
        status.mirror.unwrap().target().unwrap().clone()
    }

    /// Runs requests as the mirror's user, in this session.
    fn in_session<T>(&mut self, session: SessionId, requests: impl FnOnce(&mut Machine) -> T) -> T {
        self.session = Some(session);
        let result = self.as_user(SITE, requests);
        self.session = None;
        result
    }

    /// Advances the mirror round on the directory `r`, as the mirror's user.
    fn step(&mut self, session: SessionId, step: RoundStep) -> Result<(), Refusal> {
        self.in_session(session, |machine| {
            machine.once(AdvanceMirror { directory: by_name("r"), step })
        })
    }

    fn open_session(&mut self) -> SessionId {
        self.as_user(SITE, |machine| machine.once(OpenSession { label: String::new() })).unwrap()
    }

    /// Begins a mirror round towards the source snapshot `goal` in a new session, and returns the
    /// session.
    fn begin(&mut self, goal: MirrorGoal) -> Result<SessionId, Refusal> {
        let session = self.open_session();
        let from = self.target().base().map(|base| base.goal.id);
        self.step(session, RoundStep::Begin { from, goal }).map(|()| session)
    }

    /// Runs a mirror round from start to end. `requests` makes its changes to the target directory.
    fn run_round(
        &mut self,
        goal: MirrorGoal,
        requests: impl FnOnce(&mut Machine),
    ) -> Result<(), Refusal> {
        let session = self.begin(goal)?;
        self.in_session(session, requests);
        self.step(session, RoundStep::Complete)
    }

    /// Takes the source's snapshot for the next round.
    fn take_for_mirror(&mut self) -> Result<MirrorGoal, Refusal> {
        self.as_user(SITE, |machine| machine.once(TakeMirrorSnapshot { directory: by_name("r") }))
    }

    fn create_empty(&mut self, text: &str) -> Result<(), Refusal> {
        self.send(new_file(text, Expect::Absent, 0)).map(drop)
    }
}

/// Returns a cluster with the empty directory `r`, on which the mirror's user has these rights.
fn with_root(rights: &str) -> Machine {
    let mut machine = Machine::checked();
    machine.once(AddUser { name: SITE.to_owned(), ..AddUser::default() }).unwrap();
    machine.make_directory(1, "r").unwrap();

    // Grant `write` on `/`, because the tests open all uploads in the root of the tree.
    machine.grant(if rights.contains("write") { "/" } else { "r" }, user(SITE), rights).unwrap();
    machine
}

/// Fills `r` with an edited file, an empty directory and a deleted file.
fn fill(machine: &mut Machine) {
    machine.make_directory(2, "r/d").unwrap();
    machine.make_directory(3, "r/empty").unwrap();
    let file = machine.send(new_file("r/d/a", Expect::Absent, 30)).unwrap();
    machine.send(write(&file, 10..20)).unwrap();
    machine.send(new_file("r/gone", Expect::Absent, 1)).unwrap();
    machine.remove("r/gone");
}

/// Returns a cluster whose directory `r` is a mirror target that has copied source snapshot 1.
fn with_target() -> Machine {
    let mut machine = with_root("list,read,write");
    let common_snapshot = None;
    let keep_as = None;
    machine.change_role(add(common_snapshot, keep_as)).unwrap();
    machine.run_round(goal(1), fill).unwrap();
    machine
}

/// Returns a cluster in which `r` has files and is a mirror source.
fn with_source() -> Machine {
    let mut machine = with_root("list,read");
    fill(&mut machine);
    machine.change_role(Allow(SITE.to_owned())).unwrap();
    machine
}

#[test]
fn a_read_only_root_refuses_every_change_of_its_files_and_allows_the_rest() {
    type Change = fn(&mut Machine, &FileInfo) -> Result<(), Refusal>;
    let changes: [Change; 15] = [
        |machine, _| machine.send(new_file("r/new", Expect::Absent, 1)).map(drop),
        |machine, _| machine.send(new_file("r/d/a", Expect::Any, 1)).map(drop),
        |machine, file| machine.send(write(file, 0..1)).map(drop),
        |machine, file| machine.send(punch(file, 0..1)).map(drop),
        |machine, _| machine.delete(9, "r/d/a").map(drop),
        |machine, _| machine.rename(9, "r/d/a", "out").map(drop),
        |machine, _| machine.rename(9, "r/d", "r/e").map(drop),
        |machine, file| machine.link(file.inode, "r/b").map(drop),
        |machine, _| machine.link(machine.deleted_files()[0].inode, "r/gone").map(drop),
        |machine, _| machine.make_directory(9, "r/e").map(drop),
        |machine, _| machine.remove_directory(9, "r/empty", IfNotEmpty::Fail),
        |machine, _| machine.remove_directory(9, "r/d", IfNotEmpty::Defer),
        |machine, _| {
            let change = AttributeChange { mode: Some(0o700.into()), ..AttributeChange::default() };
            machine
                .once(SetAttributes { target: by_name("r"), change, owner: None, extended: None })
                .map(drop)
        },
        |machine, _| {
            let extended = Some(ExtendedChange { name: "user.a".to_owned(), value: Some(vec![1]) });
            machine
                .once(SetAttributes {
                    target: by_name("r/d/a"),
                    change: Default::default(),
                    owner: None,
                    extended,
                })
                .map(drop)
        },
        |machine, _| machine.create(create_request(9, "r/new"), &[1, 2, 3]).map(drop),
    ];

    let mut demoted = with_source();
    demoted.change_role(Demote).unwrap();
    let mut during_round = with_target();
    during_round.begin(goal(2)).unwrap();

    // The directory `r` is read-only in all three clusters. On an active source, each change
    // succeeds.
    for mut machine in [with_target(), during_round, demoted] {
        let file = machine.stat("r/d/a").unwrap();
        for (number, change) in changes.into_iter().enumerate() {
            assert_eq!(change(&mut machine, &file), refused(ReadOnly), "{number}");
            assert_eq!(change(&mut with_source(), &file), Ok(()), "{number}");
        }
        let files = vec![super::times::touch_of(&file)];
        assert_eq!(machine.once(TouchFiles { files }), Ok(vec![file.inode]), "the file is skipped");

        // An administrator may still make changes that leave the mirrored contents as they are.
        machine.send(merge_of(&file, 0..30)).unwrap();
        machine.grant("/", user("alice"), "all").unwrap();
        assert_eq!(
            machine.as_user("alice", |machine| machine.send(merge_of(&file, 0..30))),
            refused(ReadOnly)
        );
        machine.grant("r/d", user("alice"), "all").unwrap();
        machine.set_quota("r/empty", bytes(1));
        machine.once(SetReplication { target: by_name("r/d/a"), copies: Some(2) }).unwrap();
        machine.rename(10, "r", "elsewhere/r").unwrap();
        machine.expire_all();
        assert_eq!(machine.deleted_files(), []);
    }
}

/// Only the session that began the latest mirror round may write to the target, until that round
/// ends.
#[test]
fn only_the_newest_run_changes_a_target_and_only_during_its_round() {
    let mut machine = with_target();
    let create = |machine: &mut Machine, session| {
        machine.in_session(session, |machine| machine.create_empty("r/new"))
    };
    let [old_session, new_session] = [(); 2].map(|()| machine.begin(goal(2)).unwrap());
    assert_eq!(
        (create(&mut machine, old_session), machine.step(old_session, RoundStep::Complete)),
        (refused(ReadOnly), refused(Superseded))
    );

    machine.change_role(Pause).unwrap();
    assert_eq!(
        (create(&mut machine, new_session), machine.begin(goal(2))),
        (refused(ReadOnly), refused(Paused))
    );

    machine.change_role(Resume).unwrap();
    let last_session = machine.begin(goal(2)).unwrap();
    machine.step(last_session, RoundStep::Complete).unwrap();
    assert_eq!(create(&mut machine, last_session), refused(ReadOnly));
    // The target has reached snapshot 2, so a round cannot start from snapshot 1.
    assert_eq!(
        machine.step(old_session, RoundStep::Begin { from: Some(SnapshotId(1)), goal: goal(3) }),
        refused(Superseded)
    );

    machine.change_role(Promote { is_forced: true }).unwrap();
    assert_eq!(
        machine.step(last_session, RoundStep::Begin { from: Some(SnapshotId(2)), goal: goal(3) }),
        refused(NotTarget)
    );
}

/// An unfinished mirror round blocks other rounds, snapshots and promotion until it is completed or
/// rolled back.
#[test]
fn an_open_round_is_finished_or_restored_before_anything_else() {
    let mut machine = with_target();
    let session = machine.begin(goal(2)).unwrap();
    assert_eq!(machine.begin(goal(3)), refused(RoundOpen));
    assert_eq!(machine.take_snapshot("r", "half"), refused(RoundOpen));
    assert_eq!(
        [Promote { is_forced: true }, Remove].map(|change| machine.change_role(change)),
        [(); 2].map(|()| refused(RoundOpen))
    );

    // A round cannot complete while its work directory exists.
    let work_directory = format!("r/{}", goal(2).work_directory());
    machine.in_session(session, |machine| machine.make_directory(9, &work_directory)).unwrap();
    assert_eq!(machine.step(session, RoundStep::Complete), refused(RoundOpen));

    machine
        .in_session(session, |machine| {
            machine.remove_directory(10, &work_directory, IfNotEmpty::Fail)
        })
        .unwrap();
    // Roll the round back, which leaves the target at source snapshot 1.
    machine.step(session, RoundStep::Restore).unwrap();
    machine.step(session, RoundStep::Complete).unwrap();
    assert_eq!(machine.target().checkpoint.unwrap().goal, goal(1));
    machine.begin(goal(3)).unwrap();
}

/// Each mirror round ends in a checkpoint, a snapshot with the id of the source's. It replaces the
/// previous checkpoint, unless that has a hold.
#[test]
fn the_checkpoint_has_the_id_of_its_goal_and_stays_only_if_it_is_held() {
    let mut machine = with_target();
    assert_eq!(
        machine.change_snapshot("r", LATEST_SNAPSHOT, SnapshotAction::Delete),
        refused(IsCheckpoint)
    );

    machine.change_snapshot("r", LATEST_SNAPSHOT, SnapshotAction::Hold).unwrap();
    let held_name = SnapshotInfo::name_for_mirror(machine.target().checkpoint.unwrap().number);
    for id in 2..=3 {
        machine.run_round(goal(id), |_| ()).unwrap();
    }

    let snapshots = crate::list_snapshots(
        &machine.access(),
        &ListSnapshots { directory: by_name("r"), after: None },
    )
    .unwrap();
    assert_eq!(
        Vec::from_iter(snapshots.iter().map(|snapshot| (&snapshot.name[..], snapshot.id.0))),
        [(&held_name[..], 1), (LATEST_SNAPSHOT, 3)]
    );
    // Names of this form are reserved for mirrors.
    assert_eq!(machine.take_snapshot("r", "mirror-99"), Err(SnapshotRefusal::InvalidName.into()));
}

/// A scheduled snapshot of a mirror target waits until the current round is complete.
#[test]
fn the_schedule_of_a_target_takes_only_complete_rounds() {
    let mut machine = with_target();
    let schedule = SnapshotSchedule { hourly: 2, ..SnapshotSchedule::default() };
    machine.once(SetSnapshotSchedule { directory: by_name("r"), schedule }).unwrap();

    let session = machine.begin(goal(2)).unwrap();
    machine.wait(HOUR_MS);
    machine.apply(RunSchedule { root: machine.inode("r") }).unwrap();
    assert_eq!(machine.snapshot_names("r"), [LATEST_SNAPSHOT]);

    machine.step(session, RoundStep::Complete).unwrap();
    let scheduled_name = machine.snapshot_names("r")[1].clone();
    for id in 3..9 {
        machine.run_round(goal(id), |machine| drop(machine.delete(id.into(), "r/d/a"))).unwrap();
    }

    // The scheduled snapshot keeps the file that later rounds deleted, and the mirror's user cannot
    // delete it.
    crate::stat(&machine.access(), &by_name(&format!("r/.snapshots/{scheduled_name}/d/a")))
        .unwrap();
    assert!(
        machine
            .as_user(SITE, |machine| machine.change_snapshot(
                "r",
                &scheduled_name,
                SnapshotAction::Delete
            ))
            .is_err()
    );
}

/// A mirror round may link across quota directories and exceed a quota for a while, but cannot
/// complete until it fits again.
#[test]
fn a_round_passes_marks_and_its_quotas_are_checked_at_its_end() {
    let mut machine = with_target();
    machine.set_quota("r/d", bytes(50));
    let file = machine.stat("r/d/a").unwrap();

    let session = machine.begin(goal(2)).unwrap();
    machine.in_session(session, |machine| {
        machine.link(file.inode, "r/b").unwrap();
        machine.rename(9, "r/b", "r/d/b").unwrap();
        machine
            .create(
                CreateBlob { size_hint: Some(100), ..create_request(9, "r/d/large") },
                &[1, 2, 3],
            )
            .unwrap();
        assert_eq!(
            assert_over_quota(machine.send(new_file("r/d/large", Expect::Absent, 100)).map(drop))
                .limit,
            50
        );
        machine.send(new_file("r/d/large", Expect::Absent, 35)).unwrap();
        assert_eq!(machine.rename(10, "r/empty", "out"), Err(Refusal::CrossesMark));
    });

    // `r/d` now exceeds its 50 bytes, so neither the round nor its rollback can complete.
    assert_eq!(assert_over_quota(machine.step(session, RoundStep::Complete)).limit, 50);
    let mut restored = machine.clone();
    restored.step(session, RoundStep::Restore).unwrap();
    assert_eq!(assert_over_quota(restored.step(session, RoundStep::Complete)).limit, 50);

    machine.in_session(session, |machine| machine.remove("r/d/large"));
    machine.step(session, RoundStep::Complete).unwrap();

    // An exceeded quota does not block a round that adds nothing to that directory.
    machine.set_quota("r/d", bytes(1));
    machine.run_round(goal(3), |machine| machine.create_empty("r/other").unwrap()).unwrap();
}

/// `SetMirroredFacts` copies a source file's attributes and digests. It works only during a round,
/// and only inside the target.
#[test]
fn only_a_round_sets_facts_exactly() {
    let mut machine = with_target();
    let inode = machine.inode("r/d/a");
    let digests = Some(Digests { etag: Etag::EMPTY, checksum: None });
    let facts = SetMirroredFacts {
        inode,
        attributes: FileTime(5).into(),
        extended: Default::default(),
        digests,
        is_kept: true,
    };
    let outside_facts = SetMirroredFacts { inode: machine.upload("out", 0).inode, ..facts.clone() };
    assert_eq!(machine.once(facts.clone()), refused(Superseded));

    let set = |machine: &mut Machine| {
        assert_eq!(
            [facts.clone(), outside_facts.clone()].map(|facts| machine.once(facts)),
            [Ok(()), refused(Superseded)]
        );
    };
    machine.run_round(goal(2), set).unwrap();

    // The round's snapshot has the new values. `trace_inode` finds only inodes inside that
    // snapshot.
    let file = crate::stat(&machine.access(), &by_name("r/.snapshots/latest/d/a")).unwrap();
    let trace = crate::trace_inode(&machine.access(), TraceInode { revision: file.revision() })
        .unwrap()
        .unwrap();
    assert_eq!(
        (file.attributes, &trace.name[..], trace.digests),
        (facts.attributes, &b"d/a"[..], facts.digests)
    );

    for inode in [outside_facts.inode, InodeId::ROOT] {
        assert_eq!(
            crate::trace_inode(
                &machine.access(),
                TraceInode { revision: Revision { inode, ..file.revision() } }
            )
            .unwrap(),
            None
        );
    }
}

#[test]
fn a_held_snapshot_does_not_keep_a_mirror_from_abandoning_its_goal() {
    let mut machine = with_source();
    machine.take_for_mirror().unwrap();
    let names = machine.snapshot_names("r");
    machine.change_snapshot("r", &names[0], SnapshotAction::Hold).unwrap();

    // Take the base, the goal, and the snapshot that replaces the goal.
    for _ in 0..MIRROR_SNAPSHOTS_MAX {
        machine.take_for_mirror().unwrap();
    }
    assert_eq!(machine.take_for_mirror(), refused(TooManySnapshots));
}

/// At the source, the mirror's user may only take and delete a limited number of its own snapshots.
#[test]
fn the_user_of_a_source_keeps_a_few_snapshots_and_can_change_nothing_else() {
    let mut machine = with_source();
    machine.take_snapshot("r", "other").unwrap();
    for _ in 0..MIRROR_SNAPSHOTS_MAX {
        assert!(!machine.take_for_mirror().unwrap().is_last);
    }
    assert_eq!(machine.take_for_mirror(), refused(TooManySnapshots));

    let names = machine.snapshot_names("r");
    machine.as_user(SITE, |machine| {
        assert!(
            machine.change_snapshot("r", "other", SnapshotAction::Delete).is_err()
                && machine.delete(9, "r/d/a").is_err()
        );
        assert!(machine.change_snapshot("r", &names[1], SnapshotAction::Hold).is_err());
        machine.change_snapshot("r", &names[1], SnapshotAction::Delete).unwrap();
    });

    machine.grant("r", user("alice"), "all").unwrap();
    let by_alice = machine
        .as_user("alice", |machine| machine.once(TakeMirrorSnapshot { directory: by_name("r") }));
    assert_eq!(by_alice, refused(OtherUser));

    // A demoted source is read-only, so its next snapshot is marked as the final one.
    machine.change_role(Demote).unwrap();
    assert!(machine.take_for_mirror().unwrap().is_last);
}

/// A target can be promoted without force only after it has copied the demoted source's final
/// snapshot.
#[test]
fn a_switch_without_force_needs_the_last_state_of_a_demoted_source() {
    let mut target = with_target();
    let mut source = with_source();
    source.change_role(Demote).unwrap();
    for machine in [&mut target, &mut source] {
        assert_eq!(machine.change_role(Promote { is_forced: false }), refused(NeedsForce));
    }
    assert_eq!(source.change_role(Remove), refused(NeedsForce));

    target.run_round(MirrorGoal { is_last: true, ..goal(2) }, |_| ()).unwrap();
    target.change_role(Promote { is_forced: false }).unwrap();
    source.change_role(Promote { is_forced: true }).unwrap();
    for machine in [&mut target, &mut source] {
        machine.create_empty("r/new").unwrap();
    }
}

/// A former source becomes a mirror target only if its unmirrored changes are saved in a snapshot.
#[test]
fn a_failback_keeps_what_only_this_site_has() {
    let mut machine = with_source();
    let common = Some(machine.take_for_mirror().unwrap().id);
    // `add` makes `r` a target. It takes a snapshot that both sites have, and a name under which to
    // save the current contents.
    assert_eq!(machine.change_role(add(None, None)), refused(NotEmpty));

    let mut unrelated = machine.clone();
    unrelated.change_role(add(None, Some("lost"))).unwrap();
    assert_eq!(unrelated.snapshot_names("r"), ["lost"]);

    // A merge or a grant does not make the site diverge from the common snapshot.
    machine.send(merge_of(&machine.stat("r/d/a").unwrap(), 0..30)).unwrap();
    machine.grant("r/d", user("alice"), "all").unwrap();
    let mut unchanged = machine.clone();
    unchanged.change_role(add(common, None)).unwrap();
    assert_eq!(unchanged.target().round, None);

    // A new file makes the site diverge, so the failback must save the contents in a snapshot.
    machine.create_empty("r/late").unwrap();
    assert_eq!(machine.change_role(add(common, None)), refused(Diverged));
    machine.change_role(add(common, Some("lost"))).unwrap();
    crate::stat(&machine.access(), &by_name("r/.snapshots/lost/late")).unwrap();
    assert_eq!(
        machine.change_snapshot("r", "lost", SnapshotAction::Delete),
        Err(SnapshotRefusal::Held.into())
    );

    // No new round can begin until `r` is rolled back to the common snapshot.
    machine.grant("r", user(SITE), "write").unwrap();
    assert!(machine.target().is_restoring() && machine.begin(goal(2)) == refused(RoundOpen));
}

/// After a recovery, mirror sources and targets are frozen until an administrator confirms their
/// roles.
#[test]
fn after_a_recovery_a_root_with_a_role_waits_for_an_administrator() {
    let mut source = with_source();
    let mut target = with_target();
    for machine in [&mut source, &mut target] {
        recover(machine, 1_800_000_000);
    }
    // Other role changes do not count as a confirmation.
    source.change_role(Allow(SITE.to_owned())).unwrap();
    target.change_role(Resume).unwrap();

    let results = |source: &mut Machine, target: &mut Machine| {
        [
            source.create_empty("r/new"),
            source.take_for_mirror().map(drop),
            target.begin(goal(2)).map(drop),
        ]
    };
    assert_eq!(results(&mut source, &mut target), [(); 3].map(|()| refused(Unconfirmed)));

    for machine in [&mut source, &mut target] {
        machine.change_role(Confirm).unwrap();
    }
    assert_eq!(results(&mut source, &mut target), [Ok(()), Ok(()), Ok(())]);
}

#[test]
fn a_directory_with_a_mirror_below_it_cannot_become_a_target() {
    let mut machine = Machine::with_nodes(3);
    machine.once(AddUser { name: SITE.to_owned(), ..AddUser::default() }).unwrap();
    machine.make_directory(1, "r/d").unwrap();
    machine.grant("/", user(SITE), "list,read,write").unwrap();
    machine.once(ChangeMirror { directory: by_name("r/d"), change: add(None, None) }).unwrap();

    assert_eq!(machine.change_role(add(None, None)), refused(NestedRoot));
}

#[test]
fn the_whole_tree_of_a_new_cluster_can_be_a_target() {
    let mut machine = Machine::checked();
    machine.once(AddUser { name: SITE.to_owned(), ..AddUser::default() }).unwrap();
    machine
        .once(ChangeMirror { directory: FileTarget::Inode(InodeId::ROOT), change: add(None, None) })
        .unwrap();
    assert_eq!(machine.create_empty("a"), refused(ReadOnly));
}

#[test]
fn split_hard_links_stay_recorded_while_a_round_is_open() {
    let mut machine = with_target();
    let session = machine.begin(goal(2)).unwrap();
    for step in [RoundStep::SplitLinks(true), RoundStep::SplitLinks(false), RoundStep::Complete] {
        machine.step(session, step).unwrap();
        assert!(*machine.target().has_split_links, "{step:?}");
    }

    machine.step(session, RoundStep::SplitLinks(false)).unwrap();
    assert!(!*machine.target().has_split_links);
}

/// A full resync first rolls back an unfinished round, and keeps the last complete round's
/// snapshot.
#[test]
fn a_resync_holds_the_checkpoint_and_undoes_an_open_round_first() {
    let mut machine = with_target();
    let old_session = machine.begin(goal(2)).unwrap();
    machine.step(old_session, RoundStep::Verified(3)).unwrap();

    machine.change_role(MirrorChange::Resync(machine.target().source)).unwrap();
    assert_eq!(
        (machine.step(old_session, RoundStep::Complete), machine.begin(goal(2))),
        (refused(Superseded), refused(RoundOpen))
    );

    machine.step(old_session, RoundStep::Restore).unwrap();
    machine.step(old_session, RoundStep::Complete).unwrap();
    assert!(machine.target().base().is_none() && machine.target().verified.is_some());

    // Without a base snapshot, a round for a newer goal may replace the open round.
    let session = machine.begin(goal(2)).unwrap();
    machine.in_session(session, |machine| machine.create_empty("r/new")).unwrap();
    machine.begin(goal(3)).unwrap();
    assert!(machine.stat("r/new").unwrap().commit < machine.target().round.unwrap().first_commit);

    machine.run_round(goal(3), |_| ()).unwrap();
    assert!(machine.target().base().is_some() && machine.target().verified.is_none());
    // The checkpoint from before the resync remains next to the new one.
    assert_eq!(machine.snapshot_names("r").len(), 2);
}

/// A mirror's user gets no rights from `everyone`, cannot lock files, and is disabled when the
/// target is promoted.
#[test]
fn the_user_of_a_mirror_has_only_its_own_grants_and_ends_with_its_target() {
    let mut machine = Machine::checked();
    let settings = UserSettings { is_mirror: true, ..Default::default() };
    machine.once(AddUser { name: SITE.to_owned(), home: None, settings }).unwrap();
    machine.make_directory(1, "r").unwrap();

    machine.grant("/", Principal::Group(EVERYONE.to_owned()), "all").unwrap();
    assert!(matches!(
        machine.as_user(SITE, |machine| machine.create_empty("a")),
        Err(Refusal::AccessDenied { .. })
    ));

    machine.grant("r", user(SITE), "list,read,write").unwrap();
    machine.change_role(add(None, None)).unwrap();
    machine.run_round(goal(1), |machine| machine.create_empty("r/f").unwrap()).unwrap();

    let session = machine.open_session();
    let inode = machine.inode("r/f");
    let locks =
        Some(vec![Lock { process: 1, kind: LockKind::Flock, mode: LockMode::Shared, range: 0..1 }]);
    let claim = machine
        .as_user(SITE, |machine| machine.apply(SetClaim { session, inode, number: 1, locks }));
    assert_eq!(claim.map(drop), Err(Refusal::NotPermitted));

    machine.change_role(Promote { is_forced: true }).unwrap();
    assert!(matches!(
        machine.as_user(SITE, |machine| machine.create_empty("r/a")),
        Err(Refusal::UserDisabled { .. })
    ));
}

#[test]
fn a_lookup_says_that_a_name_is_read_only() {
    let mut machine = with_target();
    let is_read_only = |machine: &Machine, target: FileTarget| {
        let lookup = crate::find_entry(&machine.access(), &target).unwrap();
        assert_ne!(lookup.rights.has(Right::Write), lookup.is_read_only);
        lookup.is_read_only
    };

    // Everything in the mirror target `r` is read-only, even missing names, until it is promoted.
    let targets = [
        by_name("r"),
        by_name("r/d/a"),
        by_name("r/new/x"),
        FileTarget::Inode(machine.inode("r/d/a")),
        by_name("out"),
    ];
    assert_eq!(
        targets.clone().map(|target| is_read_only(&machine, target)),
        [true, true, true, true, false]
    );

    machine.change_role(Promote { is_forced: true }).unwrap();
    assert_eq!(targets.map(|target| is_read_only(&machine, target)), [false; 5]);
}

/// A mirror without a completed round for an hour is late, unless its initial copy is still
/// running.
#[test]
fn a_target_is_late_unless_a_process_fills_it_for_the_first_time() {
    use dfs_core::wire::problem::MirrorFault::{Fails, Late};
    // Returns the mirror's fault, given its process's activity report (`None` if there is no
    // process).
    let fault = |machine: &Machine, activity| {
        MirrorStatus { activity, ..all_mirrors(&machine.state).unwrap().remove(0) }.fault()
    };

    let mut empty = with_root("list,read,write");
    let mut filled = with_target();
    empty.change_role(add(None, None)).unwrap();

    let working = MirrorActivity { work: Some(MirrorWork::default()), ..Default::default() };
    let mut failing = MirrorActivity {
        failure: Some(MirrorFailure { message: "é\n".repeat(900), advice: String::new() }),
        ..working.clone()
    };
    // `clean` shortens the message and removes its line breaks.
    failing.clean();
    assert!(
        failing
            .failure
            .as_ref()
            .is_some_and(|failure| failure.message.len() <= 512 && !failure.message.contains('\n'))
    );

    assert_eq!(
        [fault(&empty, None), fault(&filled, None), fault(&filled, Some(failing))],
        [None, None, Some(Fails)]
    );

    for machine in [&mut empty, &mut filled] {
        machine.wait(HOUR_MS);
    }
    let faults =
        [fault(&empty, None), fault(&empty, Some(working.clone())), fault(&filled, Some(working))];
    assert_eq!(faults, [Some(Late), None, Some(Late)]);
}

/// Returns the mirror's status at `wall_ms` by the leader's clock.
fn status_at(machine: &Machine, wall_ms: u64) -> MirrorStatus {
    let status = all_mirrors(&machine.state).unwrap().remove(0);
    MirrorStatus { wall_time: Some(WallTime(wall_ms)), ..status }
}

fn lag_hours(status: &MirrorStatus) -> u64 {
    status.lag().unwrap().as_secs() / 3600
}

#[test]
fn the_lag_survives_an_outage_a_rollback_and_a_clock_that_is_set_back() {
    let mut machine = with_target();
    let session = machine.begin(goal(2)).unwrap();
    machine.step(session, RoundStep::Restore).unwrap();
    machine.step(session, RoundStep::Complete).unwrap();

    let after_outage = status_at(&machine, 72 * HOUR_MS + 1);
    assert_eq!(lag_hours(&after_outage), 72);
    assert!(after_outage.fault().is_some());

    machine.wait(HOUR_MS);
    assert_eq!(lag_hours(&status_at(&machine, 0)), 1);
}

#[test]
fn a_recovery_adds_nothing_to_the_lag_at_either_site() {
    for mut machine in [with_source(), with_target()] {
        machine.wait(HOUR_MS);
        super::recovery::recover(&mut machine, 1_800_000_000);
        machine.wait(HOUR_MS);
        assert_eq!(lag_hours(&status_at(&machine, 0)), 2);
    }
}

#[test]
fn a_goal_is_dated_by_the_clock_of_the_target() {
    let second = MirrorPace::INTERVAL_MIN;
    let date = |claim, age: u32| goal(claim).dated(second * age, WallTime(50_000), second).time.0;

    assert_eq!([50_300, 0, u64::MAX].map(|claim| date(claim, 0)), [50_300, 50_000, 51_001]);
    assert_eq!(date(u64::MAX, 20), 31_001, "a reused snapshot keeps its age");
}

#[test]
fn a_source_judges_a_target_by_its_complete_rounds_and_its_interval() {
    let report = |machine: &mut Machine, checkpoint, hours: u32| {
        let interval = MirrorPace::INTERVAL_MIN * 3600 * hours;
        let request = RecordMirrorCopy { directory: by_name("r"), checkpoint, interval };
        machine.as_user(SITE, |machine| machine.once(request)).unwrap();
    };
    let is_late = |machine: &Machine, wall_ms| status_at(machine, wall_ms).fault().is_some();

    // The target never came, and then takes a snapshot without completing it.
    let mut machine = with_source();
    assert!(!is_late(&machine, 0));
    machine.wait(25 * HOUR_MS);
    assert!(is_late(&machine, 0));
    report(&mut machine, None, 1);
    let first = machine.take_for_mirror().unwrap();
    assert!(is_late(&machine, 0));

    let after = |hours: u64| first.time.0 + hours * HOUR_MS;
    report(&mut machine, Some(first.id), 1);
    assert_eq!([2, 3].map(|hours| is_late(&machine, after(hours))), [false, true]);
    report(&mut machine, Some(first.id), 168);
    assert!(!is_late(&machine, after(200)));
    report(&mut machine, Some(first.id), u32::MAX);
    assert!(is_late(&machine, after(2000)));
}

#[test]
fn a_source_estimates_the_lag_of_a_target_that_sends_no_reports() {
    let mut machine = with_source();
    let base = machine.take_for_mirror().unwrap();
    machine.wait(25 * HOUR_MS);
    machine.take_for_mirror().unwrap();

    let status = status_at(&machine, base.time.0 + 25 * HOUR_MS);
    assert_eq!(lag_hours(&status), 25);
    assert!(status.fault().is_some());
}

#[test]
fn a_change_needs_the_right_role_and_a_source_has_few_users() {
    let mut machine = with_root("list,read,write");
    assert_eq!(machine.change_role(Demote), refused(MirrorRefusal::NotSource));
    machine.change_role(add(None, None)).unwrap();
    assert_eq!(machine.change_role(Demote), refused(MirrorRefusal::IsTarget));
    let session = machine.open_session();
    assert_eq!(machine.step(session, RoundStep::Restore), refused(MirrorRefusal::NoCheckpoint));

    // The source already allows one user, so the last of these exceeds the limit.
    let mut machine = with_source();
    for number in 1..=dfs_core::limit::MIRROR_USERS_MAX {
        let name = format!("site-{number}");
        machine.once(AddUser { name: name.clone(), ..AddUser::default() }).unwrap();
        let expected = if number < dfs_core::limit::MIRROR_USERS_MAX {
            Ok(())
        } else {
            refused(MirrorRefusal::TooManyUsers)
        };
        assert_eq!(machine.change_role(Allow(name)), expected);
    }
}

#[test]
fn a_change_of_role_recalls_read_leases_and_an_idle_round_does_not() {
    let mut machine = with_target();
    check_last_entries(&machine, usize::MAX);

    let session = machine.begin(goal(2)).unwrap();
    let round = machine.lease_effect(|machine| machine.step(session, RoundStep::Complete).unwrap());
    assert!(round.invalidations.is_empty());
}
