//! The task that completes the census, and passes badly spread groups to the `RepairScheduler`.
//!
//! `apply` keeps the census, and this task only proposes the pages of a recount. A recount uses at
//! most half of the time.

use super::{RepairArguments, RepairMessage};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{FinishedPass, RunningPass, ScanKind, ScanStatus};
use dfs_core::types::task::TaskName;
use dfs_metadata::repair::SPREAD_PACE;
use dfs_metadata::repair::scan::PacedScan;
use dfs_metadata::{self as meta, AdvanceCensus, CensusView, StateError};
use dfs_transport::world::OwnedTask;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The pause between two updates.
const UPDATE_INTERVAL: Duration = Duration::from_secs(1);

/// The running task. Dropping this stops it.
pub struct CensusTask {
    _task: OwnedTask<()>,
}

impl CensusTask {
    /// Starts the task.
    pub fn start(arguments: &RepairArguments) -> CensusTask {
        let taker = CensusTaker {
            arguments: arguments.clone(),
            recount: ScanStatus {
                kind: ScanKind::Census,
                running: None,
                expected_items: None,
                finished: None,
            },
            spread: None,
            started: Instant::now(),
        };

        let task = arguments.scope.spawn_permanent(TaskName::Census, taker.run());
        CensusTask { _task: task }
    }
}

/// The state of the task.
struct CensusTaker {
    arguments: RepairArguments,
    /// The progress of the latest recount that this leader has seen, in chunks.
    recount: ScanStatus,
    /// The search for badly spread groups. `None` until its stored position has been read.
    spread: Option<PacedScan>,
    /// The origin of that search's clock.
    started: Instant,
}

impl CensusTaker {
    async fn run(mut self) -> ! {
        loop {
            let start = Instant::now();
            let pause = match self.update().await {
                Ok(()) if self.recount.running.is_some() => start.elapsed(),
                Ok(()) => UPDATE_INTERVAL,
                Err(refusal) => {
                    tracing::debug!(%refusal, "failed to update which failures the data survives");
                    UPDATE_INTERVAL
                }
            };

            sleep(pause).await;
        }
    }

    /// Continues a recount, and reads the pages that are due.
    async fn update(&mut self) -> Result<(), Refusal> {
        if self.recount.running.is_some() {
            self.arguments.raft.write(AdvanceCensus).await?;
        }

        self.publish_progress().await?;
        self.search_spread().await
    }

    /// Finds out whether a recount is running, and shows its progress to operators.
    async fn publish_progress(&mut self) -> Result<(), Refusal> {
        let now = self.arguments.scans.wall_clock.now();
        let mut status = self.recount;

        let read = self.arguments.raft.read_local(move |state| {
            let census = CensusView::open(state)?;
            let items = census.chunk_count();
            let started_at = status.running.take().map(|pass| pass.started_at);
            if !census.is_complete() {
                status.running = Some(RunningPass { started_at: started_at.unwrap_or(now), items });
                status.expected_items = Some(meta::counters(state)?.chunks);
            } else if let Some(started_at) = started_at {
                status.finished = Some(FinishedPass { started_at, finished_at: now, items });
            }
            Ok::<_, StateError>(status)
        });

        self.recount = read.await?;
        self.arguments.scans.publish(self.recount);
        Ok(())
    }

    /// Passes a page of badly spread groups to repair, and stores the position, if either is due.
    async fn search_spread(&mut self) -> Result<(), Refusal> {
        let RepairArguments { raft, scans, handle, .. } = &self.arguments;
        let now = self.started.elapsed();
        let scan = match &mut self.spread {
            Some(scan) => scan,
            None => {
                let kind = ScanKind::Spread;
                let record = raft.read_local(move |view| meta::stored_scan(view, kind)).await?;
                let scan =
                    PacedScan::resume(kind, SPREAD_PACE, record, now, scans.wall_clock.now());
                self.spread.insert(scan)
            }
        };

        if scan.is_due(now) {
            let after = scan.cursor();
            let page =
                raft.read_local(move |view| CensusView::open(view)?.badly_spread(after)).await?;

            // Begin no pass if all groups are well spread, so that an idle cluster stores nothing.
            if page.rows > 0 || after.is_some() {
                scan.handle_page(page.rows, page.next.as_ref(), now);
            }
            if !page.groups.is_empty() {
                let _ = handle.slot.cast(RepairMessage::BadlySpread(page.groups));
            }
        }

        scans.checkpoint(scan, None, now).await;
        Ok(())
    }
}
