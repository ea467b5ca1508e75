//! When the leader scans which groups for repair work.

use super::*;
use dfs_core::limit::SWEEP_PAUSE_MS;

const PAUSE: Duration = Duration::from_millis(SWEEP_PAUSE_MS);

const COPIES: ScanRange = ScanRange::Needing(RecordedNeed::Copies);
const CHECKS: ScanRange = ScanRange::Needing(RecordedNeed::Checks);

fn on_node(node: u64) -> ScanRange {
    ScanRange::OnNode(NodeId(node))
}

/// Reads the next page that is due, and returns its range and its start cursor.
///
/// The scan then continues at the cursor `next`, or ends if that is `None`.
fn read(
    schedule: &mut ScanSchedule,
    next: Option<u8>,
    now: Duration,
) -> Option<(ScanRange, Option<u8>)> {
    let page = schedule.next(now)?;
    schedule.read(&page, next.map(|next| ScanCursor(vec![next])), now);
    Some((page.range, page.after.map(|after| after.0[0])))
}

/// Completes every scan that is due with a single page, and returns their ranges.
fn read_all(schedule: &mut ScanSchedule, now: Duration) -> Vec<ScanRange> {
    std::iter::from_fn(|| read(schedule, None, now)).map(|(range, _)| range).collect()
}

/// A new leader's urgent scans cover dead nodes, replaced disks, and known missing replicas.
#[test]
fn a_new_leader_first_reads_the_groups_that_can_miss_copies() {
    let mut schedule = ScanSchedule::default();
    let dead_node = NodeFacts { generation: 4, ..with_health(Health::Dead) };
    schedule.observe(&nodes(&[alive(), dead_node]));

    for range in [on_node(2), ScanRange::OnReplacedStores, COPIES] {
        assert!(schedule.is_urgent() && schedule.swept().is_none());
        assert_eq!(read(&mut schedule, None, HOUR), Some((range, None)));
    }

    // `swept` is the time at which the urgent scans finished. The routine scans follow.
    assert!(!schedule.is_urgent());
    assert_eq!(schedule.swept(), Some(HOUR));
    assert_eq!(read_all(&mut schedule, HOUR), [CHECKS]);
}

/// Scans repeat after a pause.
///
/// `read` takes the cursor at which a page ends (`None` ends the scan), and returns the page's
/// range and start cursor.
#[test]
fn all_scans_are_repeated_after_a_pause() {
    let mut schedule = ScanSchedule::default();
    assert_eq!(read_all(&mut schedule, HOUR).len(), 3);
    assert_eq!(schedule.next(HOUR + PAUSE / 2), None);

    // After the pause, all scans are due again and take turns page by page.
    let later = HOUR + PAUSE;
    assert_eq!(read(&mut schedule, Some(1), later), Some((ScanRange::OnReplacedStores, None)));
    assert_eq!(schedule.swept(), Some(HOUR), "the second scan has not ended");
    assert!(!schedule.is_urgent());
    assert_eq!(read(&mut schedule, Some(2), later), Some((COPIES, None)));
    assert_eq!(read(&mut schedule, None, later), Some((CHECKS, None)));
    assert_eq!(read(&mut schedule, None, later), Some((ScanRange::OnReplacedStores, Some(1))));
    assert_eq!(read(&mut schedule, None, later), Some((COPIES, Some(2))));
    assert_eq!((schedule.next(later), schedule.swept()), (None, Some(later)));
}

#[test]
fn the_groups_of_nodes_that_die_are_read_at_once_and_in_turns() {
    let mut schedule = ScanSchedule::default();
    let dead = with_health(Health::Dead);
    schedule.observe(&nodes(&[alive(), alive(), alive()]));
    read_all(&mut schedule, HOUR);

    // Nodes 2 and 3 die. Observing this twice must schedule only one scan for each.
    for _ in 0..2 {
        schedule.observe(&nodes(&[alive(), dead, dead]));
        assert!(schedule.is_urgent() && schedule.swept().is_none());
    }

    // The two scans alternate, and each has two pages. `read` takes the cursor at which a page ends
    // (`None` ends the scan), and returns the page's range and start cursor.
    let later = HOUR + PAUSE;
    assert_eq!(read(&mut schedule, Some(9), later), Some((on_node(2), None)));
    assert_eq!(read(&mut schedule, Some(9), later), Some((on_node(3), None)));
    schedule.observe(&nodes(&[alive(), dead, dead]));
    assert_eq!(read(&mut schedule, None, later), Some((on_node(2), Some(9))));
    assert_eq!(read(&mut schedule, None, later), Some((on_node(3), Some(9))));
    assert!(!schedule.is_urgent());

    // Node 2 returns and dies again.
    schedule.observe(&nodes(&[alive(), alive(), dead]));
    assert!(!schedule.is_urgent());
    schedule.observe(&nodes(&[alive(), dead, dead]));
    assert_eq!(read(&mut schedule, None, later), Some((on_node(2), None)));
}

#[test]
fn the_groups_of_a_replaced_store_are_read_at_once() {
    let mut schedule = ScanSchedule::default();
    schedule.observe(&nodes(&[alive(), alive()]));
    read_all(&mut schedule, HOUR);

    // Node 2 replaces its data directory (a new generation) while an earlier scan's last page is
    // being read. That page must not complete the new scan.
    let stale_page = GroupScan {
        range: ScanRange::OnReplacedStores,
        after: Some(ScanCursor(vec![7])),
        number: 0,
    };
    schedule.observe(&nodes(&[alive(), NodeFacts { generation: 1, ..alive() }]));
    schedule.read(&stale_page, None, HOUR);
    assert!(schedule.is_urgent(), "this page belongs to the scan before");

    // Reading the new scan's only page completes it.
    assert_eq!(read(&mut schedule, None, HOUR), Some((ScanRange::OnReplacedStores, None)));
    assert!(!schedule.is_urgent());
}

#[test]
fn a_range_that_stays_slow_to_read_is_read_less_often() {
    let mut schedule = ScanSchedule::default();
    let first_page = GroupScan { range: COPIES, after: None, number: 0 };

    for now in [HOUR, HOUR + PAUSE] {
        schedule.note_read_time(&first_page, Duration::from_secs(3));
        assert!(read_all(&mut schedule, now).contains(&COPIES));
    }

    assert!(!read_all(&mut schedule, HOUR + 6 * PAUSE).contains(&COPIES));
    assert!(read_all(&mut schedule, HOUR + 7 * PAUSE).contains(&COPIES));
}

/// Returns a schedule that has read these ranges twice, in 3 s each. It is then `HOUR + PAUSE`.
fn with_slow_ranges(ranges: &[ScanRange]) -> ScanSchedule {
    let mut schedule = ScanSchedule::default();
    for now in [HOUR, HOUR + PAUSE] {
        for &range in ranges {
            let page = GroupScan { range, after: None, number: 0 };
            schedule.note_read_time(&page, Duration::from_secs(3));
        }
        read_all(&mut schedule, now);
    }
    schedule
}

#[test]
fn slow_ranges_share_their_time_and_do_not_delay_quick_ones() {
    let mut schedule = with_slow_ranges(&[COPIES, CHECKS]);
    assert_eq!(read_all(&mut schedule, HOUR + 2 * PAUSE), [ScanRange::OnReplacedStores]);
    assert!(!read_all(&mut schedule, HOUR + 12 * PAUSE).contains(&CHECKS));
    assert!(read_all(&mut schedule, HOUR + 13 * PAUSE).contains(&CHECKS));
}

#[test]
fn a_loss_that_the_backlog_dropped_ends_the_back_off() {
    let mut schedule = with_slow_ranges(&[COPIES]);
    schedule.handle_dropped_loss();
    assert!(schedule.is_catching_up());

    assert!(read_all(&mut schedule, HOUR + 2 * PAUSE).contains(&COPIES));
    assert!(!schedule.is_catching_up());
}
