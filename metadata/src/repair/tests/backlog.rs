//! Which groups the repair backlog keeps, and in which order it returns them.

use super::*;
use dfs_core::limit::{
    REPAIR_BACKLOG_MAX, REPAIR_BACKLOG_UNREADABLE_MIN, REPAIR_BACKLOG_VERIFIES_MAX,
};
use std::collections::VecDeque;

fn blobs(groups: Vec<GroupId>) -> Vec<u64> {
    groups.iter().map(|(blob, _)| blob.0).collect()
}

/// Returns the id of a blob's first group.
fn first_group(blob: u64) -> GroupId {
    (BlobNumber(blob), GroupIndex(0))
}

/// Returns a group of one chunk with these replicas, and its repair needs while node 3 is dead.
fn assessed_group(blob: u64, copies: &[CopyFacts]) -> (GroupFacts, GroupNeeds) {
    let nodes = nodes(&[alive(), alive(), with_health(Health::Dead), alive()]);
    let (group, _) = group(blob, vec![chunk(blob, 0, copies)]);
    let needs = assess(&group, &nodes);
    (group, needs)
}

/// Returns a full backlog of blobs numbered from 1000, whose chunks all have these replicas.
fn full_backlog(copies: &[CopyFacts]) -> RepairBacklog {
    let mut backlog = RepairBacklog::default();
    for blob in (1000..).take(REPAIR_BACKLOG_MAX) {
        let (group, needs) = assessed_group(blob, copies);
        assert!(backlog.note(&group, needs, HOUR).is_some());
    }

    assert!(backlog.is_full());
    backlog
}

/// The backlog returns the groups with the fewest live replicas first, but those with none last.
#[test]
fn the_most_urgent_due_groups_come_first() {
    let dead = with_health(Health::Dead);
    let nodes = nodes(&[alive(), dead, dead, alive()]);
    let mut backlog = RepairBacklog::default();
    // Nodes 2 and 3 are dead, so blobs 1 to 4 have two, one, two and zero live replicas.
    let groups = [
        group(1, vec![chunk(1, 0, &[on(1), on(2), on(4)])]).0,
        group(2, vec![chunk(2, 0, &[on(2), on(3), on(1)])]).0,
        group(3, vec![chunk(3, 0, &[on(1), on(4)])]).0,
        group(4, vec![chunk(4, 0, &[on(2), on(3)])]).0,
    ];

    // `note` adds a group, and returns the time since which it has needed repair. `due` takes the
    // current time and a maximum count.
    for group in &groups {
        assert_eq!(backlog.note(group, assess(group, &nodes), HOUR), Some(HOUR));
    }
    assert_eq!(blobs(backlog.due(HOUR, 9)), [2, 1, 3, 4], "one, two and no copies left");
    assert_eq!(blobs(backlog.due(HOUR, 1)), [2]);

    // Postpone blob 4 until `later`, because it has no replica to copy from.
    let later = HOUR + Duration::from_secs(5);
    backlog.planned((BlobNumber(4), GroupIndex(0)), Some((WaitReason::NoCopyLeft, 1)), later);
    assert_eq!(blobs(backlog.due(HOUR, 9)), [2, 1, 3], "what waits lets others by");
    assert_eq!(blobs(backlog.due(later, 9)), [2, 1, 3, 4]);
    assert_eq!(backlog.waits(), BTreeMap::from([(WaitReason::NoCopyLeft, 1)]));
    let missing_replicas: u32 = backlog.needs().map(|needs| needs.copies_missing).sum();
    assert_eq!(missing_replicas, 1 + 2 + 1 + 3);

    // Node 2 returns. The group that is complete again leaves the backlog, and the others keep
    // their original times.
    let nodes_after_return = self::nodes(&[alive(), alive(), dead, alive()]);
    for group in &groups {
        let since = backlog.note(group, assess(group, &nodes_after_return), later);
        assert_eq!(since.is_some(), group.blob != BlobNumber(1));
        assert!(since.is_none_or(|since| since == HOUR));
    }

    // Make all groups due at once. Blob 4 has one live replica now, so it comes first.
    backlog.hurry_all(HOUR);
    assert_eq!(blobs(backlog.due(HOUR, 9)), [4, 2, 3]);
}

/// When a busy source node finishes an order, its free slot goes to the chunks with the fewest
/// replicas.
#[test]
fn urgent_groups_that_wait_for_busy_nodes_get_them_before_others() {
    let facts =
        nodes(&[alive(), alive(), alive(), with_health(Health::Dead), with_health(Health::Dead)]);
    let full_group = |blob, copies: &[CopyFacts]| {
        group(blob, (0..16).map(|index| chunk(blob, index, copies)).collect()).0
    };

    // Node 1 has the only replica of 384 chunks, which need 768 new replicas. It can send 512 at a
    // time.
    let mut groups: Vec<GroupFacts> =
        (1..=24).map(|blob| full_group(blob, &[on(1), on(4), on(5)])).collect();
    groups.extend((25..=48).map(|blob| full_group(blob, &[on(1), on(2), on(4)])));

    let mut backlog = RepairBacklog::default();
    let mut leases = OrderLeases::default();
    for group in &mut groups {
        for chunk in &mut group.chunks {
            chunk.length = 1;
        }
        assert!(backlog.note(group, assess(group, &facts), HOUR).is_some());
    }

    // Each round plans the due groups, and checks that node 1 works only on blobs 1 to 24. The less
    // urgent blobs 25 to 48 can be copied from node 2.
    let mut in_progress = VecDeque::new();
    for _ in 0..32 {
        leases.begin_round();
        let due = backlog.due(HOUR, 256);
        let due = groups.iter().filter(|group| due.contains(&(group.blob, group.group)));
        let due: Vec<_> = due.map(|group| (group.clone(), Duration::ZERO)).collect();
        let plan = plan_for(&due, &facts, &mut leases);
        let waits = plan.waits();
        for (group, _) in &due {
            let id = (group.blob, group.group);
            backlog.planned(id, waits.get(&id).copied(), HOUR * 2);
        }
        in_progress.extend(plan.orders);

        let of_node_1 = in_progress.iter().filter(|(source, _)| *source == NodeId(1));
        let is_urgent =
            |task| receipt(task, OrderOutcome::SourceMissing).chunk.blob.number <= BlobNumber(24);
        assert!(
            of_node_1.clone().all(|(_, task)| is_urgent(task)),
            "node 1 makes the urgent copies"
        );
        assert_eq!(of_node_1.count(), 512);

        // The orders at both ends of the queue finish: the most urgent and the least urgent.
        for (node, task) in [in_progress.pop_front().unwrap(), in_progress.pop_back().unwrap()] {
            let success = receipt(&task, OrderOutcome::Done { read_back: Digest::of(b"") });
            leases.settle(node, &success, HOUR);
            let group =
                groups.iter_mut().find(|group| group.blob == success.chunk.blob.number).unwrap();
            let chunk = &mut group.chunks[success.chunk.index.0 as usize];
            chunk.copies.push(on(success.copy.unwrap().target.0));
            backlog.hurry((success.chunk.blob.number, success.chunk.index.group()), HOUR);
        }
    }
}

#[test]
fn a_full_backlog_replaces_its_least_urgent_group() {
    // Each case lists the replicas of the groups that fill the backlog, of a more urgent group, and
    // of an equally urgent one. Node 3 is dead. `note` returns `None` if the backlog rejects a
    // group.
    for (existing, more_urgent, equally_urgent) in [
        (&[on(1), on(2)][..], &[on(1)][..], &[on(1), on(4)][..]),
        (&[on(3)], &[on(1), on(2)], &[on(3)]),
    ] {
        let mut backlog = full_backlog(existing);
        let (group, needs) = assessed_group(1, equally_urgent);
        assert_eq!(backlog.note(&group, needs, HOUR), None, "it is found again by the next sweep");

        let (group, needs) = assessed_group(2, more_urgent);
        assert_eq!(backlog.note(&group, needs, HOUR), Some(HOUR));
        assert_eq!(blobs(backlog.due(HOUR, 1)), [2]);
        assert_eq!(backlog.needs().count(), REPAIR_BACKLOG_MAX, "another one has given way");
    }
}

#[test]
fn groups_that_cannot_be_repaired_come_last_until_a_node_returns() {
    // Fill the backlog with blobs from 1000 up, which have one replica and no node to copy it to.
    let mut backlog = full_backlog(&[on(1)]);
    let stuck = Some((WaitReason::NoTarget, 1));
    for blob in (1000..).take(REPAIR_BACKLOG_MAX) {
        backlog.planned(first_group(blob), stuck, HOUR);
    }

    // Blob 1 has two replicas, but comes first because it can be repaired.
    let (group, needs) = assessed_group(1, &[on(1), on(2)]);
    assert_eq!(backlog.note(&group, needs, HOUR), Some(HOUR));
    assert_eq!(blobs(backlog.due(HOUR, 2)), [1, 1000]);

    // When a node returns, the leader retries all groups with `hurry_all`.
    backlog.hurry_all(HOUR);
    assert_eq!(blobs(backlog.due(HOUR, 2)), [1000, 1001], "they have fewer copies");
}

#[test]
fn groups_without_a_live_copy_do_not_delay_others() {
    // The blobs from 1000 up have their only replica on the dead node 3. Free one slot for blob 1.
    let mut backlog = full_backlog(&[on(3)]);
    backlog.forget(first_group(1000));

    // Blob 1 has two live replicas, and is due before all the unreadable blobs.
    let (group, needs) = assessed_group(1, &[on(1), on(2), on(3)]);
    assert_eq!(backlog.note(&group, needs, HOUR), Some(HOUR));
    assert_eq!(blobs(backlog.due(HOUR, 256))[..2], [1, 1001]);
}

/// Blob 1 is less urgent than the others, but gets one of four slots because it has waited longest.
#[test]
fn a_quarter_of_each_selection_goes_to_the_groups_due_longest() {
    let mut backlog = RepairBacklog::default();
    let (group, needs) = assessed_group(1, &[on(1), on(2)]);
    assert!(backlog.note(&group, needs, HOUR).is_some());
    for blob in 1000..1020 {
        let (group, needs) = assessed_group(blob, &[on(1)]);
        assert!(backlog.note(&group, needs, HOUR + Duration::from_secs(blob)).is_some());
    }

    assert_eq!(blobs(backlog.due(HOUR * 2, 4)), [1000, 1001, 1002, 1]);
}

#[test]
fn groups_that_only_need_verification_have_a_limit_of_their_own() {
    let mut backlog = RepairBacklog::default();
    let partly_verified = [CopyFacts { verified: true, ..on(1) }, on(2), on(4)];
    let accepted_blobs = (1..).take(REPAIR_BACKLOG_MAX).filter(|blob| {
        let (group, needs) = assessed_group(*blob, &partly_verified);
        backlog.note(&group, needs, HOUR).is_some()
    });
    assert_eq!(accepted_blobs.count(), REPAIR_BACKLOG_VERIFIES_MAX);

    // At the limit, a known group can still be updated, and removing a group frees its slot.
    for blob in 1..3 {
        let (group, needs) = assessed_group(blob, &partly_verified);
        assert_eq!(backlog.note(&group, needs, HOUR), Some(HOUR));
        backlog.forget(first_group(blob));
        let (group, needs) = assessed_group(blob + 9_000, &partly_verified);
        assert_eq!(backlog.note(&group, needs, HOUR), Some(HOUR));
    }
}

#[test]
fn chunks_without_a_copy_are_counted_separately() {
    // Node 3 is dead, so chunk 0 lacks all three replicas and chunk 1 lacks one. Chunks have 4 MiB.
    let nodes = nodes(&[alive(), alive(), with_health(Health::Dead), alive()]);
    let (group, _) = group(1, vec![chunk(1, 0, &[on(3)]), chunk(1, 1, &[on(1), on(2), on(3)])]);

    let needs = GroupNeeds {
        file: None,
        fewest_live: Some(2),
        chunks_below: 2,
        chunks_unavailable: 1,
        chunks_confined: 0,
        // The number of degraded chunks with 0, 1, 2, ... live replicas.
        lacking: dfs_core::wire::metadata::LackingChunks([1, 0, 1, 0, 0, 0, 0, 0]),
        copies_missing: 3 + 1,
        bytes_missing: 4 * (4 << 20),
        bytes_to_copy: 4 << 20,
        removed: false,
        removed_without_copy: false,
        unverified: false,
    };
    assert_eq!(assess(&group, &nodes), needs);

    // The group takes its wait reason from the chunk that can still be copied.
    let waiting_chunk = |index, why| WaitingChunk { chunk: chunk_id(1, index), missing: 1, why };
    let held_back =
        vec![waiting_chunk(0, WaitReason::NoCopyLeft), waiting_chunk(1, WaitReason::SourcesBusy)];
    let plan = RepairPlan { orders: vec![], held_back };
    assert_eq!(plan.waits(), BTreeMap::from([(first_group(1), (WaitReason::SourcesBusy, 2))]));
}

#[test]
fn deleted_files_are_repaired_last_and_not_reported_as_unavailable() {
    let nodes = nodes(&[alive(), alive(), alive(), with_health(Health::Dead)]);
    let removed = |blob, copies: &[CopyFacts]| {
        let (facts, since) = group(blob, vec![chunk(blob, 0, copies)]);
        (GroupFacts { purpose: FileStatus::Removed, ..facts }, since)
    };
    // The deleted blob's only replica is on the dead node 4, yet `chunks_unavailable` stays 0.
    let unavailable =
        GroupNeeds { removed: true, removed_without_copy: true, ..GroupNeeds::default() };
    assert_eq!(assess(&removed(1, &[on(4)]).0, &nodes), unavailable);

    // Blob 2 belongs to an existing file, so it comes before the deleted blobs 1 and 3.
    let groups =
        [removed(1, &[on(1)]), group(2, vec![chunk(2, 0, &[on(1)])]), removed(3, &[on(4)])];
    let mut backlog = RepairBacklog::default();
    for (facts, _) in &groups {
        let _ = backlog.note(facts, assess(facts, &nodes), HOUR);
    }
    assert_eq!(
        backlog.due(HOUR, 9),
        [first_group(2), first_group(1), first_group(3)],
        "a node with a copy of blob 3 may return"
    );

    // Blobs 2 and 1 get two new replicas each. Blob 3 has no source, but is not reported as
    // waiting.
    let plan = plan_for(&groups, &nodes, &mut OrderLeases::default());
    let order: Vec<u64> = copies(&plan).iter().map(|copy| copy.chunk.blob.number.0).collect();
    assert_eq!((order, reasons(&plan)), (vec![2, 2, 1, 1], vec![]));
}

#[test]
fn a_file_is_counted_once_for_all_its_groups() {
    let mut backlog = RepairBacklog::default();
    // Node 3 is dead, so two of blob 1's three groups are unavailable.
    for (blob, index, copies) in
        [(1, 0, vec![on(3)]), (1, 1, vec![on(1)]), (1, 2, vec![on(3)]), (2, 0, vec![on(1)])]
    {
        let (facts, needs) = assessed_group(blob, &copies);
        let _ = backlog.note(&GroupFacts { group: GroupIndex(index), ..facts }, needs, HOUR);
    }

    assert_eq!(backlog.files_with(|needs| needs.chunks_below > 0), 2);
    assert_eq!(backlog.files_with(|needs| needs.chunks_unavailable > 0), 1);
    assert_eq!(backlog.files_with(|needs| needs.unverified), 0);

    // Each summary holds a blob's first group, its lowest replica count, and its number of degraded
    // chunks.
    let DegradedBlobs { blobs, more } = backlog.degraded_blobs();
    let summaries: Vec<_> =
        blobs.iter().map(|(id, lacking)| (*id, lacking.fewest_live(), lacking.total())).collect();
    assert_eq!(
        (summaries, more),
        (vec![(first_group(1), Some(0), 3), (first_group(2), Some(1), 1)], false)
    );
}

#[test]
fn the_blobs_of_one_file_count_as_one_file() {
    let mut backlog = RepairBacklog::default();
    for (blob, file) in [(1, 7), (2, 8), (3, 7)] {
        let (facts, needs) = assessed_group(blob, &[on(1)]);
        let file = Some(dfs_core::types::id::InodeId(file));
        let _ = backlog.note(&facts, GroupNeeds { file, ..needs }, HOUR);
    }
    assert_eq!(backlog.files_with(|needs| needs.chunks_below > 0), 2);
}

#[test]
fn the_list_of_degraded_blobs_is_bounded_and_begins_with_the_worst() {
    // All blobs have two replicas, except for blob 999,999, which has one.
    let mut backlog = full_backlog(&[on(1), on(2)]);
    let (facts, needs) = assessed_group(999_999, &[on(1)]);
    let _ = backlog.note(&facts, needs, HOUR);

    let DegradedBlobs { blobs, more } = backlog.degraded_blobs();
    assert_eq!(
        (blobs.len(), blobs[0].0, more),
        (dfs_core::limit::DEGRADED_BLOBS_MAX, first_group(999_999), true)
    );
}

/// A full backlog reserves some slots for chunks without a live replica (here, on the dead node 3).
#[test]
fn a_full_backlog_still_knows_of_unreadable_chunks() {
    let mut backlog = full_backlog(&[on(1), on(2), on(3)]);
    // Offers these blobs to the backlog, and returns how many unreadable files it then tracks.
    let mut note = |blobs: std::ops::Range<u64>, copies: &[CopyFacts]| {
        for (group, needs) in blobs.map(|blob| assessed_group(blob, copies)) {
            backlog.note(&group, needs, HOUR);
        }
        backlog.files_with(|needs| needs.chunks_unavailable > 0) as usize
    };

    assert_eq!(note(0..1, &[on(3)]), 1);
    assert_eq!(
        note(1..200, &[on(3)]),
        REPAIR_BACKLOG_UNREADABLE_MIN,
        "the other places are for work"
    );
    assert_eq!(
        note(200..400, &[on(1)]),
        REPAIR_BACKLOG_UNREADABLE_MIN,
        "urgent groups replace others"
    );
}

#[test]
fn verification_waits_for_the_end_of_a_large_repair() {
    let mut backlog = full_backlog(&[on(1), on(2)]);
    let (repaired_group, _) = assessed_group(1000, &[on(1), on(2)]);
    let needs = GroupNeeds { unverified: true, ..GroupNeeds::default() };
    assert_eq!(backlog.note(&repaired_group, needs, HOUR), None);

    for blob in (1000..).take(REPAIR_BACKLOG_MAX - 100) {
        backlog.forget(first_group(blob));
    }
    assert_eq!(backlog.note(&repaired_group, needs, HOUR), Some(HOUR));
}

#[test]
fn a_reported_loss_enters_the_backlog_during_a_large_conversion() {
    let mut backlog = RepairBacklog::default();
    for blob in (1000..).take(REPAIR_BACKLOG_VERIFIES_MAX) {
        backlog.follow_up(first_group(blob), HOUR);
    }

    backlog.add_loss(first_group(1), HOUR);
    assert_eq!(backlog.since(first_group(1)), Some(HOUR));
    assert!(!backlog.take_dropped_loss());
}

#[test]
fn a_full_backlog_reports_the_losses_that_it_rejects_or_evicts() {
    let replicas = [on(1), on(2)];
    let mut backlog = full_backlog(&replicas);

    for replica_count in [2, 1] {
        assert!(!backlog.take_dropped_loss());
        let (group, needs) = assessed_group(1, &replicas[..replica_count]);
        backlog.note(&group, needs, HOUR);
        assert!(backlog.take_dropped_loss());
    }
}
