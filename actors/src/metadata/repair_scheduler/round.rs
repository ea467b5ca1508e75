//! Reads groups of chunks from the metadata, so that repair can find missing replicas.
//!
//! Each round reads the groups that are known to need repair, and the next page of a scan.

use super::RepairArguments;
use dfs_core::limit::REPAIR_PAGE_MAX;
use dfs_core::model::ScanKind;
use dfs_core::types::id::GroupId;
use dfs_core::types::time::ClusterTime;
use dfs_core::wire::membership::OrderMark;
use dfs_core::wire::metadata::ScanCursor;
use dfs_engine::raft::StateView;
use dfs_metadata::repair::scan::ScanRecord;
use dfs_metadata::repair::{ClassProgress, CodingProgress, GroupFacts, GroupScan, SearchPage};
use dfs_metadata::{self as meta, StateError};
use std::ops::Range;
use std::time::Duration;
use tokio::time::Instant;

/// Groups of chunks that were read from the metadata together, to plan their repair.
pub struct RepairRound {
    /// The Raft term and log index at the time of the read.
    ///
    /// The round's orders carry this mark, so that storage nodes can refuse outdated orders.
    pub mark: OrderMark,
    /// The groups that were read because they are already known to need repair.
    pub due: Vec<GroupId>,
    /// The page of a scan that was read. `None` if no page was due.
    pub page: Option<GroupScan>,
    /// The result of the read, or `None` if it failed.
    pub found: Option<FoundGroups>,
}

/// The groups of chunks that a [`RepairRound`] has read.
pub struct FoundGroups {
    /// All groups, without duplicates.
    pub groups: Vec<GroupFacts>,
    /// Where the scan continues. `None` if it is finished, or if no page was due.
    pub next: Option<ScanCursor>,
    /// How long the scan's page took to read from its index.
    pub scan_time: Duration,
    /// The page that was read for rebalancing.
    pub movable: Option<SearchPage>,
    /// The page that was read for erasure coding.
    pub convertible: Option<SearchPage>,
    /// The stored positions of the searches, if they were requested.
    pub positions: Option<StoredPositions>,
    /// The state of erasure coding.
    pub coding: CodingProgress,
    /// The counters that concern classes of disks.
    pub classes: ClassProgress,
}

/// The pages to read for work that has lower priority than repair.
#[derive(Default)]
pub struct BackgroundScans {
    /// The page to search for replicas to move.
    pub rebalancing: Option<Range<GroupId>>,
    /// The page to search for groups to convert between replicas and stripes.
    pub coding: Option<Range<GroupId>>,
    /// True if the stored positions of these searches have yet to be read.
    pub needs_positions: bool,
}

impl BackgroundScans {
    /// Returns true if no page is due.
    pub fn is_empty(&self) -> bool {
        self.rebalancing.is_none() && self.coding.is_none()
    }
}

/// The positions that the previous leader stored for its searches.
pub struct StoredPositions {
    /// The position of the balancer.
    pub balance: Option<ScanRecord>,
    /// The position of the converter.
    pub conversion: Option<ScanRecord>,
}

impl RepairRound {
    /// Reads the groups in `due`, the repair scan's `page`, and the background scans' pages.
    pub async fn read(
        arguments: &RepairArguments,
        due: Vec<GroupId>,
        page: Option<GroupScan>,
        background: BackgroundScans,
    ) -> RepairRound {
        let leadership = arguments.raft.leadership();
        let mark = OrderMark { term: leadership.term, index: leadership.applied };

        let group_ids = due.clone();
        let scan = page.clone();
        let time = arguments.raft.cluster_time();
        // Ignore the error: a failed read stops the Raft engine, and the `RaftActor` reports that.
        let found = arguments
            .raft
            .read_local(move |view| read(view, group_ids, scan, background, time))
            .await
            .ok();
        RepairRound { mark, due, page, found }
    }
}

/// Reads all groups of a round from one consistent view of the metadata.
fn read(
    view: &StateView,
    mut group_ids: Vec<GroupId>,
    page: Option<GroupScan>,
    background: BackgroundScans,
    time: ClusterTime,
) -> Result<FoundGroups, StateError> {
    let scan_start = Instant::now();
    let mut next = None;
    if let Some(scan) = page {
        let (groups, cursor) = meta::scan_groups(view, &scan, REPAIR_PAGE_MAX)?;
        next = cursor;
        group_ids.extend(groups);
    }
    let scan_time = scan_start.elapsed();

    let movable =
        background.rebalancing.map(|range| meta::movable_groups(view, range)).transpose()?;
    let convertible =
        background.coding.map(|range| meta::convertible_groups(view, range)).transpose()?;
    let positions = background.needs_positions.then(|| read_positions(view)).transpose()?;
    let (coding, classes) = read_progress(view, time)?;

    // Replace each parity group with its data group, because the two are repaired together.
    for (_, group) in &mut group_ids {
        *group = group.data();
    }
    group_ids.sort_unstable();
    group_ids.dedup();

    Ok(FoundGroups {
        groups: meta::group_facts(view, &group_ids)?,
        next,
        scan_time,
        movable,
        convertible,
        positions,
        coding,
        classes,
    })
}

fn read_positions(view: &StateView) -> Result<StoredPositions, StateError> {
    Ok(StoredPositions {
        balance: meta::stored_scan(view, ScanKind::Balance)?,
        conversion: meta::stored_scan(view, ScanKind::Conversion)?,
    })
}

/// Reads the counters and settings that are needed to plan conversions and moves at `time`.
fn read_progress(
    view: &StateView,
    time: ClusterTime,
) -> Result<(CodingProgress, ClassProgress), StateError> {
    let counters = meta::counters(view)?;
    let reservation = counters.reserved.iter().find(|reserved| time <= reserved.until);
    let classes = ClassProgress {
        changes: counters.class_changes,
        first_reserved: reservation.map(|reserved| reserved.ids.start),
    };

    let coding = CodingProgress {
        time: counters.time,
        next_blob: counters.next_blob,
        totals: counters.coding,
        applied: view.applied()?,
        is_coding: meta::cluster(view)?.is_some_and(|(_, settings)| settings.is_coding()),
    };
    Ok((coding, classes))
}
