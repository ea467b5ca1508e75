//! When a paced scan reads and stores.

use super::*;

const SECOND: Duration = Duration::from_secs(1);
const PACE: ScanPace =
    ScanPace { page_pause: SECOND, pass_pause: Some(SECOND), stored_items_min: 2 };

/// The owner of a scan that has one item in each page.
#[derive(Default)]
struct Owner {
    pace: ScanPace,
    items: u64,
    wall_time: WallTime,
    stored: Option<ScanRecord>,
    store_count: u64,
}

impl Owner {
    fn new(items: u64) -> Owner {
        Owner { pace: PACE, items, ..Owner::default() }
    }

    /// Resumes the scan, and runs it for this many seconds.
    fn run(&mut self, seconds: u64) -> PacedScan {
        let stored = self.stored.clone();
        let mut scan =
            PacedScan::resume(ScanKind::Audit, self.pace, stored, Duration::ZERO, self.wall_time);

        for now in (0..seconds).map(Duration::from_secs) {
            if scan.is_due(now) {
                let next = scan.cursor::<u64>().unwrap_or(0) + 1;
                scan.handle_page(1, (next < self.items).then_some(&next), now);
            }
            if let Some(record) = scan.take_record_to_store(now) {
                self.stored = Some(record);
                self.store_count += 1;
            }
        }

        self.wall_time.0 += seconds * 1000;
        scan
    }
}

#[test]
fn interruptions_at_most_double_the_time_of_a_pass() {
    for term_seconds in [3, 4, 8, 100, 500] {
        let mut owner = Owner::new(3000);
        for _ in 0..6000 / term_seconds {
            owner.run(term_seconds);
        }
        assert_eq!(owner.stored.unwrap().finished.unwrap().items, 3000);
    }
}

#[test]
fn an_undisturbed_scan_is_rarely_stored_and_a_tiny_one_never() {
    for (items, stores_max) in [(1, 0), (5, 110), (1_000_000, 110)] {
        let mut owner = Owner::new(items);
        owner.run(24 * 3600);
        assert!(owner.store_count <= stores_max, "{} for {items} items", owner.store_count);
    }
}

#[test]
fn a_pause_continues_after_a_resume_unless_the_clock_was_wrong() {
    let mut owner = Owner::new(11);
    owner.pace.pass_pause = Some(100 * SECOND);

    // The pass ends after ten seconds.
    owner.run(40);
    assert_eq!(owner.run(0).due_at(), Some(70 * SECOND));

    owner.wall_time = WallTime(0);
    assert!(owner.run(0).is_due(Duration::ZERO));
}

#[test]
fn a_single_pass_is_repeated_only_after_a_restart() {
    let mut owner = Owner::new(5);
    owner.pace.pass_pause = None;
    owner.run(5);
    let mut scan = owner.run(0);
    assert!(scan.is_complete() && scan.due_at().is_none());

    scan.set_basis(&7_u8);
    scan.restart(Duration::ZERO);
    owner.stored = scan.take_record_to_store(Duration::ZERO);
    let scan = owner.run(0);
    assert!(!scan.is_complete() && scan.is_due(Duration::ZERO));
    assert_eq!(scan.basis(), Some(7_u8));
}

#[test]
fn a_failed_store_is_repeated() {
    let mut scan = Owner::new(5).run(5);
    assert!(!scan.is_store_due(STORE_INTERVAL_MAX));

    scan.handle_store_failure();
    assert!(scan.is_store_due(STORE_INTERVAL_MAX));
}
