//! Tests the pace of inventories and of scrubbing on a disk of ten million chunks.

use super::*;
use crate::repair::scan::ScanRecord;
use dfs_core::model::ScanKind;
use dfs_core::types::id::{BlobId, BlobNumber, ChunkId, ChunkIndex, Epoch};
use dfs_core::types::time::WallTime;

const CHUNKS: u64 = 10_000_000;
const NOW: Duration = Duration::ZERO;
const PAGE_TIME: Duration = Duration::from_millis(30);

fn resume(record: Option<ScanRecord>) -> InventorySchedule {
    let scan =
        PacedScan::resume(ScanKind::Inventory, ScanPace::default(), record, NOW, WallTime(0));
    InventorySchedule::resume(scan, INVENTORY_PAUSE_MIN)
}

fn last_page() -> InventoryPage {
    let unknown = UnknownChunks { chunks: 1, bytes: 10 };
    InventoryPage { chunks: 1024, unknown, duration: PAGE_TIME, ..InventoryPage::default() }
}

fn inner_page() -> InventoryPage {
    let blob = BlobId { number: BlobNumber(1), random: 1 };
    let next = InventoryRecord { chunk: ChunkId { blob, index: ChunkIndex(0) }, epoch: Epoch(1) };
    InventoryPage { next: Some(next), ..last_page() }
}

#[test]
fn routine_inventories_of_many_disks_cost_the_leader_little_at_any_size() {
    for chunks in [100_000, 300_000, 1_000_000, CHUNKS] {
        let mut schedule = resume(None);
        schedule.handle_page(&inner_page(), chunks, NOW);

        let chunks_per_second = 96 * inner_page().chunks / schedule.due_at().as_secs();
        assert!(chunks_per_second <= 2_000, "{chunks_per_second} with {chunks} chunks per disk");
    }
}

#[test]
fn a_routine_inventory_is_slow_except_where_it_finds_differences() {
    let mut schedule = resume(None);
    schedule.handle_page(&inner_page(), CHUNKS, NOW);
    assert_eq!(schedule.due_at().as_secs(), 60);

    schedule.handle_page(&InventoryPage { has_differences: true, ..inner_page() }, CHUNKS, NOW);
    assert_eq!(schedule.due_at(), PAGE_TIME);

    schedule.handle_page(&last_page(), CHUNKS, NOW);
    assert_eq!(schedule.due_at(), INVENTORY_PAUSE_MAX);
}

#[test]
fn an_inventory_keeps_its_position_and_findings_after_an_error_and_a_restart() {
    let mut schedule = resume(None);
    schedule.handle_request(NOW);
    schedule.handle_page(&inner_page(), CHUNKS, NOW);
    schedule.handle_failure(NOW);

    let mut schedule = resume(schedule.scan_mut().take_record_to_store(NOW));
    assert_eq!(schedule.cursor(), inner_page().next);
    assert!(schedule.is_requested());

    schedule.handle_page(&last_page(), CHUNKS, NOW);
    assert_eq!(schedule.unknown_chunks().chunks, 2);
    assert_eq!(schedule.due_at(), INVENTORY_PAUSE_MIN, "the first page predates the restart");
}

#[test]
fn each_request_gets_a_whole_pass_and_none_interrupts_another() {
    let mut schedule = resume(None);
    schedule.handle_page(&inner_page(), CHUNKS, NOW);
    schedule.handle_request(NOW);
    assert_eq!(schedule.cursor(), None);

    schedule.handle_page(&inner_page(), CHUNKS, NOW);
    schedule.handle_request(NOW);
    assert_eq!(schedule.cursor(), inner_page().next);

    schedule.handle_page(&last_page(), CHUNKS, NOW);
    assert!(schedule.is_requested());
    schedule.handle_page(&last_page(), CHUNKS, NOW);
    assert!(!schedule.is_requested());
}

#[test]
fn scrubbing_pauses_for_small_chunks_and_still_keeps_its_period() {
    let period = 14 * INVENTORY_PAUSE_MAX;
    let budget = ScrubBudget { period, chunks: CHUNKS, bytes: CHUNKS / 2 * (4096 + (4 << 20)) };
    assert!(budget.time_for(4096) > Duration::from_millis(50));

    let pass_time = (budget.time_for(4096) + budget.time_for(4 << 20)) * 5_000_000;
    assert!(pass_time.abs_diff(period) < Duration::from_secs(1));
}

#[test]
fn a_process_that_has_missed_time_may_have_been_rolled_back() {
    let mut detector = RollbackDetector::default();
    let mut is_suspected = |cluster_minutes: u64, own_minutes: u64| {
        let time = ClusterTime(cluster_minutes * 60_000);
        detector.handle_time(time, Duration::from_mins(own_minutes))
    };

    assert!(!is_suspected(100, 0));
    assert!(!is_suspected(105, 0), "the first reply lagged");
    assert!(!is_suspected(105, 60) && !is_suspected(165, 60), "the leader was paused");
    assert!(is_suspected(175, 61));
    assert!(!is_suspected(176, 62));
}
