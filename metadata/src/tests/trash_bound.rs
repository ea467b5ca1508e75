//! The trash does not count against a quota, but the quota still bounds its size.

use super::quota::{assert_over_quota, bytes, files};
use super::*;
use crate::SpaceReports;
use dfs_core::limit::{DISPLACED_BYTES_ALLOWED, DISPLACED_KEPT_MS, PURGE_DELAY_MS};
use dfs_core::model::{LimitChange, QuotaChange, SetQuota};

/// Stores a file and deletes it, which puts it into the trash.
fn discard(machine: &mut Machine, text: &str, size: u64) -> FileInfo {
    machine.store(text, size).unwrap();
    machine.remove(text)
}

/// Returns the names in the trash.
fn restorable(machine: &Machine) -> Vec<String> {
    machine.deleted("", 100).iter().map(|item| item.entry.text().to_string()).collect()
}

/// Once a directory's trash exceeds the size of its quota, its oldest items are purged.
#[test]
fn above_one_quota_the_oldest_trash_of_that_directory_is_freed_early() {
    for quota in [bytes(100), files(2)] {
        let mut machine = Machine::with_quota(quota);
        discard(&mut machine, "elsewhere", 1000);
        let oldest = discard(&mut machine, "q/c", 50);
        discard(&mut machine, "q/b", 50);
        assert_eq!(machine.apply(ReclaimSpace::default()), Ok(false));

        discard(&mut machine, "q/a", 50);
        machine.reclaim_all();
        assert_eq!(restorable(&machine), ["elsewhere", "q/a", "q/b"]);
        assert!(machine.by_id(oldest.inode).is_ok(), "a mount that has it open can still claim it");

        machine.wait(PURGE_DELAY_MS);
        machine.reclaim_all();
        assert_eq!(machine.by_id(oldest.inode), Err(Refusal::NotFound));
    }
}

/// Returns a machine whose `q` has this quota, and whose users may not purge anything for an hour.
fn with_protected_trash(quota: Quota) -> Machine {
    let mut machine = Machine::with_quota(quota);
    machine.once(ChangeSettings { changes: vec!["purge_after_ms=1h".parse().unwrap()] }).unwrap();
    machine
}

/// Stores and deletes the files `q/junk-0` to `q/junk-9`, of 50 bytes each.
fn churn(machine: &mut Machine) {
    for number in 0..10 {
        machine.wait(PURGE_DELAY_MS);
        machine.reclaim_all();
        discard(machine, &format!("q/junk-{number}"), 50);
        machine.reclaim_all();
    }
}

#[test]
fn new_files_do_not_push_older_ones_out_of_a_protected_trash() {
    for quota in [bytes(100), files(2)] {
        let mut machine = with_protected_trash(quota);
        machine.apply(SetOverdraftLimit { bytes: u64::MAX }).unwrap();
        machine.store("q/a", 50).unwrap();
        machine.store("q/b", 50).unwrap();

        // The second file is deleted when the trash is already full.
        machine.remove("q/a");
        churn(&mut machine);
        machine.remove("q/b");
        churn(&mut machine);
        assert_eq!(restorable(&machine), ["q/a", "q/b", "q/junk-8", "q/junk-9"]);

        assert_eq!(machine.purge("q/a").files, 1);
        machine.wait(delete_grace_ms());
        machine.reclaim_all();
        assert!(restorable(&machine).is_empty());
    }
}

#[test]
fn a_quota_spares_no_more_than_its_own_size() {
    let mut machine = with_protected_trash(bytes(1000));
    let names = ["q/a", "q/b", "q/c", "q/d"];
    for name in names {
        machine.store(name, 100).unwrap();
    }
    for name in names {
        machine.remove(name);
    }

    machine.set_quota("q", bytes(200));
    machine.reclaim_all();
    assert_eq!(restorable(&machine), names);

    machine.set_quota("q", bytes(100));
    machine.reclaim_all();
    assert_eq!(restorable(&machine), ["q/b", "q/d"]);
}

/// The file is written when the trash already has an item, so the quota cannot spare it.
#[test]
fn the_user_who_wrote_most_of_a_full_trash_loses_it() {
    for quota in [bytes(150), files(3)] {
        let (mut machine, _) = super::access::with_homes();
        machine.share("q", "alice", "list,read,write");

        machine.set_quota("q", quota);
        machine.apply(SetOverdraftLimit { bytes: u64::MAX }).unwrap();

        churn(&mut machine);
        machine.as_user("alice", |machine| {
            let commit = machine.stage_for("q/report", new_file("q/report", Expect::Absent, 50));
            machine.once(commit).unwrap();
        });
        machine.remove("q/report");
        churn(&mut machine);
        assert_eq!(restorable(&machine), ["q/junk-8", "q/junk-9", "q/report"]);
    }
}

#[test]
fn a_manager_cannot_purge_early_by_lowering_a_quota() {
    let (mut machine, _) = super::access::with_homes();
    machine.once(ChangeSettings { changes: vec!["purge_after_ms=1h".parse().unwrap()] }).unwrap();
    let file = "home/alice/d/f";
    machine.store(file, 100).unwrap();
    machine.set_quota("home/alice/d", bytes(1000));
    machine.remove(file);

    let lower = |machine: &mut Machine, limit| {
        let request = SetQuota {
            target: by_name("home/alice/d"),
            change: QuotaChange { bytes: LimitChange::Set(Some(limit)), files: LimitChange::Keep },
        };
        machine.as_user("alice", |machine| machine.once(request)).map(drop)
    };
    assert_eq!(lower(&mut machine, 100), Ok(()));
    assert_eq!(lower(&mut machine, 99), Err(Refusal::TooYoungToPurge { after_ms: 3_600_000 }));
    machine.wait(3_600_000);
    assert_eq!(lower(&mut machine, 99), Ok(()));
}

#[test]
fn overwritten_versions_count_and_a_lower_quota_frees_them() {
    let mut machine = Machine::with_quota(bytes(1000));
    let mut file = machine.store("q/a", 100).unwrap();
    for _ in 0..3 {
        file = machine.send(rewrite(&file, 100)).unwrap();
    }
    machine.reclaim_all();
    assert_eq!(restorable(&machine).len(), 3);

    // The trash may hold as much as the quota, which is now a single 100-byte version.
    machine.set_quota("q", bytes(100));
    machine.reclaim_all();
    assert_eq!(restorable(&machine).len(), 1);
}

/// Uploads are refused while a directory's trash holds three times its quota, until it is freed.
#[test]
fn at_three_quotas_uploads_wait_until_the_space_is_freed() {
    let mut machine = Machine::with_quota(bytes(100));
    let open_upload = machine.open(1, "q/running");
    discard(&mut machine, "q/a", 100);
    discard(&mut machine, "q/b", 100);
    discard(&mut machine, "q/c", 100);
    machine.purge("q/");
    machine.reclaim_all();

    // Purged files still count until `PURGE_DELAY_MS` has passed.
    assert_eq!(machine.create(create_request(3, "q/d"), &[1, 2]), Err(Refusal::TrashFull));
    assert_eq!(
        machine.allocate(allocate_request(open_upload, 1, 1, 1), &[1, 2]),
        Err(Refusal::TrashFull)
    );
    machine.open(4, "elsewhere");

    machine.wait(PURGE_DELAY_MS);
    machine.reclaim_all();
    machine.open(3, "q/d");
}

#[test]
fn a_deleted_file_that_a_session_holds_is_charged() {
    let mut machine = Machine::with_quota(bytes(100));
    let session = machine.once(OpenSession { label: String::new() }).unwrap();
    let file = discard(&mut machine, "q/a", 70);
    machine
        .apply(SetClaim { session, inode: file.inode, number: 1, locks: Some(Vec::new()) })
        .unwrap();
    // The deleted file does not count while it is in the trash, but does once only the session
    // keeps it.
    machine.store("q/b", 70).unwrap();

    machine.wait(delete_grace_ms());
    machine.reclaim_all();
    // The usage is (bytes, files).
    assert_eq!(machine.used("q"), (140, 2));

    machine.remove("q/b");
    assert_over_quota(machine.store("q/b", 31));
    assert_over_quota(machine.send(write(&file, 70..101)));

    machine.apply(EndSession { session }).unwrap();
    assert_eq!(machine.used("q"), (0, 0));
}

/// Holding each replaced file open cannot take a directory beyond three times its quota.
#[test]
fn holding_replaced_files_does_not_store_more_and_more() {
    let mut machine = Machine::with_quota(bytes(100));
    machine.apply(SetOverdraftLimit { bytes: u64::MAX }).unwrap();
    let session = machine.once(OpenSession { label: String::new() }).unwrap();
    let mut replace = |number| {
        let inode = machine.store("q/a", 100)?.inode;
        machine.apply(SetClaim { session, inode, number, locks: Some(Vec::new()) }).unwrap();
        machine.wait(delete_grace_ms());
        machine.reclaim_all();
        Ok(())
    };

    assert_eq!((1..10).try_for_each(&mut replace), Err(Refusal::TrashFull));
    assert_eq!(machine.used("q").0, 300);
    machine.send(rewrite(&machine.stat("q/a").unwrap(), 0)).expect("truncating works");
}

#[test]
fn files_without_names_cannot_fill_the_trash() {
    let mut machine = Machine::with_quota(bytes(100));
    let commit =
        Commit::whole(CommitTarget::Nameless(machine.inode("q"), new_inode()), Expect::Any, 100);
    // A nameless file starts in the trash, which may hold three times the quota.
    let results = Vec::from_iter((0..4).map(|_| machine.send(commit.clone()).map(drop)));
    assert_eq!(results, [Ok(()), Ok(()), Ok(()), Err(Refusal::TrashFull)]);
}

#[test]
fn bytes_that_a_user_overwrites_in_place_have_a_bound() {
    let mut machine = Machine::with_quota(bytes(100));
    machine.grant("/", Principal::Group("everyone".to_owned()), "all").unwrap();
    machine.user = "mallory";
    let first = machine.store("q/a", 60).unwrap();
    let key = ("mallory".to_owned(), inspect::Resource::DisplacedBytes);
    // Returns the size of the blobs that mallory's edits left unused, which no quota counts.
    let displaced = |machine: &Machine| ALLOTMENTS.get(&machine.state, key.clone()).unwrap();

    let file = machine.send(write(&first, 0..30)).unwrap();
    assert_eq!(displaced(&machine), None, "the quota counts both blobs");
    let file = machine.send(write(&file, 0..60)).unwrap();
    assert_eq!(displaced(&machine), Some(90));
    machine.send(merge_of(&first, 0..60)).unwrap();
    assert_eq!(displaced(&machine), Some(150), "no revision uses the bytes of a late merge");

    // Above the bound, only this user's writes under a quota are refused.
    let mut fork = Machine { is_checked: false, ..machine.clone() };
    fork.tamper(|state| ALLOTMENTS.put(state, key.clone(), &(DISPLACED_BYTES_ALLOWED + 1)));
    assert_eq!(fork.send(write(&file, 0..60)), Err(Refusal::TrashFull));
    fork.store("without-quota", 1).unwrap();
    fork.user = "alice";
    fork.send(write(&file, 0..60)).unwrap();

    machine.user = ADMIN;
    machine.wait(DISPLACED_KEPT_MS);
    machine.reclaim_all();
    assert_eq!(displaced(&machine), None);
}

#[test]
fn the_trash_of_one_directory_neither_blocks_nor_pushes_out_that_of_its_neighbour() {
    let mut machine = Machine::with_quota(Quota { bytes: Some(1000), files: Some(10) });
    machine.set_quota("q/mallory", Quota { bytes: Some(200), files: Some(3) });
    discard(&mut machine, "q/alice", 10);

    // Mallory floods her directory's trash, first with bytes and then with empty files.
    let source = machine.store("q/mallory/source", 100).unwrap();
    let mut copy = |_| machine.send(copy_of(&source, "q/mallory/copy", Expect::Any)).map(drop);
    assert_eq!((0..30).try_for_each(&mut copy), Err(Refusal::TrashFull));
    for _ in 0..20 {
        discard(&mut machine, "q/mallory/empty", 0);
    }

    // Alice can still upload, and her deleted file can still be restored.
    machine.open(1, "q/alice");
    machine.reclaim_all();
    assert_eq!(restorable(&machine)[0], "q/alice");
}

#[test]
fn a_directory_cannot_make_its_neighbour_wait_however_it_fills_its_trash() {
    // Three ways to put 100 bytes into the trash of `q/mallory`.
    let overwrite = |machine: &mut Machine| machine.store("q/mallory/a", 100).map(drop);
    let move_over = |machine: &mut Machine| {
        machine.store("scratch", 100)?;
        machine.once(MoveName { replaces: true, ..move_of("scratch", "q/mallory/a") }).map(drop)
    };
    let move_in = |machine: &mut Machine| {
        machine.remove("q/mallory/a");
        move_over(machine)
    };

    for fill in [&overwrite as &dyn Fn(&mut Machine) -> Result<(), Refusal>, &move_over, &move_in] {
        let mut machine = Machine::with_quota(bytes(110));
        machine.set_quota("q/mallory", bytes(100));
        machine.set_quota("q/alice", bytes(10));
        overwrite(&mut machine).unwrap();

        let rounds = Vec::from_iter((0..3).map(|_| fill(&mut machine)));
        assert_eq!(rounds, [Ok(()), Ok(()), Err(Refusal::TrashFull)]);

        // Mallory's trash is full, but alice can still store and delete files.
        for _ in 0..3 {
            discard(&mut machine, "q/alice/a", 10);
        }
    }
}

#[test]
fn rewrites_wait_only_when_released_trash_takes_a_tenth_of_the_free_space() {
    let mut machine = Machine::with_quota(bytes(110));
    machine.set_quota("q/mallory", bytes(100));
    machine.set_quota("q/alice", bytes(10));
    let limit = plan_overdraft_limit(&machine.state, 10_000, SpaceReports::Complete).unwrap();
    machine.apply(limit.unwrap()).unwrap();

    // Three files fit into the directory's bound, and ten more into the overdraft.
    for _ in 0..13 {
        machine.store("q/mallory/a", 100).unwrap();
    }
    assert_eq!(machine.store("q/mallory/a", 100), Err(Refusal::TrashFull));

    // The overdraft does not count against the parent, so the neighbour keeps its own bound.
    for _ in 0..3 {
        discard(&mut machine, "q/alice/a", 10);
    }

    machine.wait(PURGE_DELAY_MS);
    machine.reclaim_all();
    assert_eq!(counters(&machine.state).unwrap().trash.overdrawn_bytes, 0);
    machine.store("q/mallory/a", 100).unwrap();
}

#[test]
fn a_user_who_exceeds_the_allowance_for_released_trash_waits_alone() {
    let mut machine = Machine { is_checked: false, ..Machine::with_quota(bytes(100)) };
    machine.grant("/", Principal::Group("everyone".to_owned()), "all").unwrap();
    machine.apply(SetOverdraftLimit { bytes: u64::MAX }).unwrap();
    let key = ("mallory".to_owned(), inspect::Resource::OverdrawnBytes);
    machine.tamper(|state| ALLOTMENTS.put(state, key, &(DISPLACED_BYTES_ALLOWED - 100)));

    machine.user = "mallory";
    for _ in 0..4 {
        machine.store("q/a", 100).unwrap();
    }
    assert_eq!(machine.store("q/a", 100), Err(Refusal::TrashFull));

    machine.user = "alice";
    machine.store("q/a", 100).unwrap();
}

#[test]
fn a_quota_reports_its_purges_in_one_event_until_it_changes() {
    let purged_files = |machine: &Machine| {
        let log = events(&machine.state, 0, FormatLevel::NEWEST).unwrap();
        Vec::from_iter(log.into_iter().filter_map(|(_, event)| match event.decision {
            Decision::Purged { files, .. } => Some(files),
            _ => None,
        }))
    };

    let mut machine = Machine::with_quota(bytes(100));
    for _ in 0..4 {
        discard(&mut machine, "q/a", 100);
        machine.wait(PURGE_DELAY_MS);
        machine.reclaim_all();
    }
    assert_eq!(purged_files(&machine), [3]);

    machine.set_quota("q", bytes(1));
    machine.reclaim_all();
    assert_eq!(purged_files(&machine), [3, 1]);
}
