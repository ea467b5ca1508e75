//! The pace of bulk work, and copies to nodes that are deleting.

use super::*;
use dfs_core::settings::ClusterSettings;

#[test]
fn repair_leaves_time_for_active_clients_unless_a_chunk_is_endangered() {
    let settings = ClusterSettings::default();
    let duration = Duration::from_millis(30);
    let round = RoundCost { duration, groups: 256, orders: 60, is_urgent: false };
    let mut pace = RepairPace::default();
    let short_pause = pace.pause_after(round, &settings);

    // The round and its orders cost 60 ms, which is 30 % of 200 ms.
    pace.observe(1000);
    assert_eq!((duration + pace.pause_after(round, &settings)).as_millis(), 200);
    assert_eq!(pace.pause_after(RoundCost { is_urgent: true, ..round }, &settings), short_pause);
}

#[test]
fn heartbeats_are_frequent_only_during_bulk_work_and_their_total_is_bounded() {
    let settings = ClusterSettings::default();
    let mut pace = RepairPace::default();
    pace.note_orders(1000, HOUR);

    let interval_ms = |nodes| pace.heartbeats(nodes, &settings, HOUR).unwrap().interval.as_millis();
    assert_eq!([6, 96, 1000].map(interval_ms), [250, 480, 3000]);
    assert_eq!(pace.heartbeats(6, &settings, 2 * HOUR), None);
}

#[test]
fn a_receipt_survives_only_known_deletions_of_other_chunks() {
    let lost_replica = CopyFacts { counts: false, ..on(3) };
    let groups = [group(1, vec![chunk(1, 0, &[on(1), on(2), lost_replica])])];
    let plan = plan_for(&groups, &nodes(&[alive(); 3]), &mut OrderLeases::default());

    // Each permit is its number, and the indexes of the chunks that node 3 deletes.
    let renewed_counter = |permits: &[(u32, &[u32])]| {
        let mut history = DeletionHistory::default();
        for &(drops, indexes) in permits {
            let chunks = indexes.iter().map(|index| chunk_id(1, *index)).collect();
            history.record(&DeletionPermit { node: NodeId(3), drops, chunks }, HOUR);
        }

        let outcome = OrderOutcome::Done { read_back: Digest::of(b"") };
        let mut receipt = receipt(&plan.orders[0].1, outcome);
        history.renew(&mut receipt);
        receipt.copy.unwrap().drops
    };

    assert_eq!(renewed_counter(&[(2, &[7]), (1, &[8])]), 2);
    assert_eq!(renewed_counter(&[(1, &[7]), (2, &[0, 8]), (3, &[9])]), 1, "it was deleted");
    assert_eq!(renewed_counter(&[(2, &[7])]), 0, "the first permit is unknown");
    assert_eq!(renewed_counter(&[(1, &[])]), 0, "a refusal says nothing about the first permit");
}
