//! Tests of the leader's memory of late replicas.

use super::*;
use dfs_core::limit::{
    AWAITED_BLOBS_MAX, EARLY_REPORTS_MAX, LATE_REPLICA_WAIT_MS, REPORTS_PER_HEARTBEAT_MAX,
};
use dfs_core::model::LateReport;
use dfs_core::model::token::CopyProof;

const NOW: ClusterTime = ClusterTime(1000);
const PERMIT_END: ClusterTime = ClusterTime(300_000);

/// Returns true if a blob with these replicas is awaited at `time`. Node 4 is dead.
fn awaits(late: &LateReplicas, blob: u64, copies: &[CopyFacts], time: ClusterTime) -> bool {
    let nodes = nodes(&[alive(), alive(), alive(), with_health(Health::Dead)]);
    late.awaits(&group(blob, vec![chunk(blob, 0, copies)]).0, &nodes, time)
}

fn report(blob: u64) -> (LateReport, Vec<CopyProof>) {
    let ChunkFacts { chunk, epoch, checksum, length, .. } = chunk(blob, 0, &[]);
    (LateReport { chunk, epoch, length, checksum, holders: Vec::new() }, Vec::new())
}

/// Returns the blobs of the kept reports that `reporter`'s next heartbeat records.
fn take(late: &mut LateReplicas, reporter: u64) -> Vec<u64> {
    let mut reports = Vec::new();
    late.take_committed(NodeId(reporter), &mut reports, NOW);
    reports.iter().map(|(report, _)| report.chunk.blob.number.0).collect()
}

#[test]
fn a_late_replica_is_awaited_briefly_and_hides_no_loss() {
    let mut late = LateReplicas::default();
    late.handle_commit(BlobNumber(1), PERMIT_END, NOW);
    assert!(awaits(&late, 1, &[on(1), on(2)], NOW));

    assert!(!awaits(&late, 2, &[on(1), on(2)], NOW), "another blob");
    assert!(!awaits(&late, 1, &[on(1)], NOW), "a replica was lost");
    assert!(!awaits(&late, 1, &[on(1), on(4)], NOW), "a holder is dead");
    assert!(!awaits(&late, 1, &[on(1), on(2)], ClusterTime(NOW.0 + LATE_REPLICA_WAIT_MS)));

    late.handle_commit(BlobNumber(1), PERMIT_END, PERMIT_END);
    assert!(!awaits(&late, 1, &[on(1), on(2)], PERMIT_END), "the commit is repeated for ever");
}

#[test]
fn a_report_that_overtakes_its_commit_is_recorded_once_afterwards() {
    let mut late = LateReplicas::default();
    late.keep_early(NodeId(1), vec![report(7), report(8)]);
    assert!(take(&mut late, 1).is_empty());

    late.handle_commit(BlobNumber(8), PERMIT_END, NOW);
    assert!(take(&mut late, 2).is_empty(), "only the primary may report");
    assert_eq!(take(&mut late, 1), [8]);
    assert!(take(&mut late, 1).is_empty());
}

#[test]
fn the_oldest_blobs_and_reports_make_way() {
    let mut late = LateReplicas::default();
    for blob in 0..=AWAITED_BLOBS_MAX as u64 {
        late.handle_commit(BlobNumber(blob), PERMIT_END, NOW);
    }
    assert!(!awaits(&late, 0, &[on(1), on(2)], NOW));
    assert!(awaits(&late, 1, &[on(1), on(2)], NOW));

    late.keep_early(NodeId(1), (1..=EARLY_REPORTS_MAX as u64 + 1).map(report).collect());
    let blobs = take(&mut late, 1);
    assert_eq!((blobs[0], blobs.len()), (2, REPORTS_PER_HEARTBEAT_MAX));
}
