//! Which reads recall a delegation, and how delegations and read leases affect each other.

use super::*;
use crate::CandidateMode;

/// Returns true if a mount's read must wait for a delegation.
fn read_recalls<T>(
    machine: &Machine,
    mount: TestMount,
    read: impl FnOnce(&Access<'_>) -> T,
) -> bool {
    let origin = MountOrigin { user: mount.user.to_owned(), mount: MountId(mount.number) };
    let view = TrackedView::new(&machine.state);
    let access = Access::of(&view, &Caller::Client(origin.user.clone())).unwrap();
    read(&access.through_mount(Some(origin.mount)));

    let read_set = view.into_read_set();
    !delegation_conflicts(&machine.state, &read_set, Some(&origin)).unwrap().is_empty()
}

#[test]
fn a_lookup_recalls_a_delegation_if_deferred_changes_could_alter_it() {
    for mode in [NewFiles, WriteBack] {
        let (machine, _) = with_delegation(mode);
        let by_id = |text| FileTarget::Inode(machine.inode(text));
        let cases = [
            (by_name("top/d"), true),
            (by_name("top/d/f"), true),
            (by_name("top/d/absent"), true),
            (by_name("top/d/absent/x"), true),
            (by_id("top/d"), true),
            (by_id("top/d/f"), true),
            (by_name("top/d/sub"), mode == WriteBack),
            (by_name("top/d/sub/g"), mode == WriteBack),
            (by_id("top/d/sub/g"), false),
            (by_name("top"), false),
            (by_name("top/e/h"), false),
        ];

        for (target, must_recall) in cases {
            let recalls =
                |mount| read_recalls(&machine, mount, |access| crate::open_entry(access, &target));
            assert_eq!([BOB, ALICE, MALLORY].map(recalls), [must_recall, false, false], "{target}");
        }
    }
}

#[test]
fn listings_usage_and_the_trash_recall_the_delegations_in_their_tree() {
    let (machine, _) = with_delegation(NewFiles);

    for (text, must_recall) in
        [("top", true), ("top/d", true), ("top/d/sub", false), ("top/e", false)]
    {
        let prefix = name(text).prefix();
        let files = ListFiles { prefix: prefix.clone(), after: None, limit: 100 };
        let trash = ListDeleted { prefix, whole_name: false, after: None, limit: 100 };
        let usage = ShowUsage { target: by_name(text) };

        let recalls = [
            read_recalls(&machine, BOB, |access| crate::list(access, &files).unwrap()),
            read_recalls(&machine, BOB, |access| {
                crate::list_deleted(access, timestamp(0), &trash).unwrap()
            }),
            read_recalls(&machine, BOB, |access| crate::show_usage(access, &usage).unwrap()),
        ];
        assert_eq!(recalls, [must_recall; 3], "{text}");
    }

    let start = machine.inode("top/d");
    let level = ListLevel { start, prefix: "z\0z".into(), after: None, limit: 100 };
    assert!(read_recalls(&machine, BOB, |access| crate::list_level(access, &level).unwrap()));
}

#[test]
fn snapshots_and_locations_recall_no_delegation() {
    let mut machine = with_tree();
    machine.take_snapshot("top", "s").unwrap();
    let id = machine.ask_for(ALICE, WriteBack, "top/d").unwrap().id;

    let FileInfo { inode, blob, .. } = machine.stat("top/d/f").unwrap();
    let groups = LocateGroups { inode, blob: blob.unwrap(), first: GroupIndex(0), limit: 1 };
    let old_file = by_name("top/.snapshots/s/d/f");
    assert!(!read_recalls(&machine, BOB, |access| crate::locate(access, &groups).unwrap()));
    assert!(!read_recalls(&machine, BOB, |access| crate::stat(access, &old_file).unwrap()));

    // A comparison with the live tree does, until the delegation is revoked.
    let diff =
        DiffSnapshots { directory: by_name("top"), from: "s".to_owned(), to: None, after: None };
    assert!(read_recalls(&machine, BOB, |access| crate::diff_snapshots(access, &diff).unwrap()));
    machine.apply(RevokeDelegation { id }).unwrap();
    assert!(!read_recalls(&machine, BOB, |access| crate::diff_snapshots(access, &diff).unwrap()));
}

#[test]
fn a_change_that_only_reads_a_delegated_directory_recalls_it() {
    let (mut machine, _) = with_delegation(WriteBack);
    let own_id = machine.ask_for(BOB, WriteBack, "top/e").unwrap().id;
    let outcome_of = |entry| apply_tracked(&machine.state, &entry).unwrap().0.outcome;

    let deletion = DeleteFile { path: path("top/d/queued"), expected: None };
    let is_held_back = |mount| {
        is_delegated(outcome_of(machine.mount_entry(mount, machine.key(1).of(deletion.clone()))))
    };
    assert_eq!([BOB, ALICE, MALLORY].map(is_held_back), [true, false, false]);

    let refusal_in_batch = |fence| {
        let entry = machine.mount_entry(BOB, machine.batch_of(fence, [create("top/d/f")]));
        CheckedBatch::outcome(outcome_of(entry).unwrap()).unwrap().refusal
    };
    assert!(matches!(refusal_in_batch(None), Some(Refusal::Delegated(_))));
    assert_eq!(refusal_in_batch(Some(own_id)), Some(Refusal::NameExists));

    // These would succeed.
    let bulk_deletion = machine.entry(machine.key(1).of(DeleteFiles { files: vec![deletion] }));
    let purge = machine.entry(machine.key(1).of(Purge {
        prefix: "top/d/".into(),
        whole_name: false,
        after: None,
    }));
    let session = machine.once(OpenSession { label: "mount".to_owned() }).unwrap();
    let inode = machine.inode("top/d/f");
    let claim = machine.entry(SetClaim { session, inode, number: 1, locks: Some(Vec::new()) });
    for entry in [bulk_deletion, purge, claim] {
        assert_eq!(entry_conflicts(&machine.state, &entry).unwrap().len(), 1, "{entry}");
    }
}

#[test]
fn candidates_skip_the_directories_of_other_mounts() {
    let (machine, _) = with_delegation(WriteBack);
    let top = machine.inode("top");
    let directory = machine.inode("top/d");
    let listing = Some(ListingAhead { after: "".into(), walk_root: Some(top) });
    let lookup = LeaseQuery::Name { directory: top, name: name("e"), listing };
    let items = [
        CachedItem::Lease(directory),
        CachedItem::Name(top, "d".into()),
        CachedItem::Name(directory, "f".into()),
        CachedItem::Inode(machine.inode("top/d/f")),
    ];

    for (mount, is_candidate) in [(ALICE, true), (BOB, false)] {
        let recalls = read_recalls(&machine, mount, |access| {
            let read = crate::read_leased(access, &lookup, CandidateMode::Collect).unwrap();
            for candidates in [read.candidates, crate::describe_items(access, &items).unwrap()] {
                assert_eq!(
                    candidates.iter().any(|candidate| candidate.path.inode == directory),
                    is_candidate
                );
            }
        });
        assert!(!recalls);
    }
}

#[test]
fn a_grant_recalls_the_leases_of_others_and_its_retry_waits_too() {
    let mut machine = with_tree();
    let grant = machine.lease_effect(|machine| machine.ask_for(ALICE, NewFiles, "top/d"));
    let directory = machine.inode("top/d");
    let mode = DelegationMode::NewFiles;
    let invalidation = Invalidation::Delegated { directory, grantee: HolderId(ALICE.number), mode };
    assert_eq!(grant.invalidations, [invalidation].into());

    let retry = machine.lease_effect(|machine| machine.ask_for(ALICE, NewFiles, "top/d"));
    assert!(grant.rows.iter().any(|row| retry.read_set.keys.contains(row)));
}

#[test]
fn the_author_of_a_batch_gets_complete_listings_of_its_new_directories() {
    let (mut machine, id) = with_delegation(WriteBack);
    let batch = machine.batch_of(Some(id), [mkdir("top/d/a", None), create("top/d/a/x")]);
    let effect = machine.lease_effect(|machine| machine.send_batch(ALICE, batch.clone()));
    assert_eq!(effect.request, Some(batch.changes[0].key.id));

    machine.user = "alice";
    let access = machine.access().through_mount(Some(MountId(ALICE.number)));
    let candidates =
        crate::describe_items(&access, &[CachedItem::Lease(machine.inode("top/d/a"))]).unwrap();
    assert_eq!(candidates[0].facts.names.len(), 1);
    assert_eq!(candidates[0].facts.listed, Some(ListedRange { after: "".into(), through: None }));
}

#[test]
fn a_burst_that_nears_its_quota_loses_its_lease() {
    let (mut machine, id) = with_delegation(WriteBack);
    machine.set_quota("top", quota::files(DELEGATION_FREE_FILES_MIN + 20));
    let lease = machine.inode("top/d");
    let recall = Invalidation::Item { lease, item: CachedItem::Lease(lease) };

    for (numbers, is_recalled) in [(0..5, false), (5..25, true)] {
        let changes = numbers.map(|number| create(&format!("top/d/{number}")));
        let batch = machine.batch_of(Some(id), changes);
        let effect = machine.lease_effect(|machine| machine.send_batch(ALICE, batch));
        assert_eq!(effect.invalidations.contains(&recall), is_recalled);
    }
}
