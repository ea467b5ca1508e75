//! The task that completes the census, and passes badly spread groups to the `RepairScheduler`.
//!
//! From format level 3 on, `apply` keeps the census, and this task only proposes the pages of a
//! recount. Below that level, it keeps the census in memory, and updates it once per second and
//! before each answer. A recount uses at most half of the time.

use super::{RepairArguments, RepairMessage};
use dfs_core::format::Behaviour;
use dfs_core::meta::{self, AdvanceCensus, CensusView, MemoryCensus, MetadataError, StateError};
use dfs_core::refusal::Refusal;
use dfs_core::repair::SPREAD_PACE;
use dfs_core::scan::{FinishedPass, PacedScan, RunningPass, ScanKind, ScanStatus};
use dfs_core::task::TaskName;
use dfs_engine::raft::{RaftHandle, StateView};
use dfs_transport::world::OwnedTask;
use ractor::RpcReplyPort;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

/// The pause between two updates if nobody asks.
const UPDATE_INTERVAL: Duration = Duration::from_secs(1);

type Question = RpcReplyPort<CensusSource>;

/// Where the census is.
#[derive(Clone, Default)]
pub enum CensusSource {
    /// In the metadata. Below format level 3, this reads as a census that has not begun.
    #[default]
    Stored,
    /// In the leader's memory.
    Memory {
        /// The census.
        rows: Arc<MemoryCensus>,
        /// The metadata that it describes.
        state: StateView,
    },
}

impl CensusSource {
    /// Runs `read` on the census and the metadata that it describes.
    ///
    /// # Errors
    /// The errors of [`RaftHandle::read_local`].
    pub async fn read<T: Send + 'static>(
        self,
        raft: &RaftHandle,
        read: impl FnOnce(&CensusView<'_>, &StateView) -> Result<T, MetadataError> + Send + 'static,
    ) -> Result<T, Refusal> {
        let open_and_read = move |view: &StateView| match &self {
            CensusSource::Stored => read(&CensusView::open(view, view)?, view),
            CensusSource::Memory { rows, state } => read(&CensusView::open(&**rows, state)?, state),
        };
        raft.read_local(open_and_read).await
    }
}

/// The running task. Dropping this stops it.
pub struct CensusTask {
    /// Each question belongs to a request, so the listener's permits bound this queue.
    questions: mpsc::UnboundedSender<Question>,
    _task: OwnedTask<()>,
}

impl CensusTask {
    /// Starts the task.
    pub fn start(arguments: &RepairArguments) -> CensusTask {
        let (questions, receiver) = mpsc::unbounded_channel();
        let taker = CensusTaker {
            arguments: arguments.clone(),
            source: CensusSource::Stored,
            recount: ScanStatus {
                kind: ScanKind::Census,
                running: None,
                expected_items: None,
                finished: None,
            },
            spread: None,
            started: Instant::now(),
        };

        let task = arguments.scope.spawn_permanent(TaskName::Census, taker.run(receiver));
        CensusTask { questions, _task: task }
    }

    /// Asks for a census that includes all log entries applied so far.
    pub fn ask(&self, port: Question) {
        let _ = self.questions.send(port);
    }
}

/// The state of the task.
struct CensusTaker {
    arguments: RepairArguments,
    source: CensusSource,
    /// The progress of the latest recount that this leader has seen, in chunks.
    recount: ScanStatus,
    /// The search for badly spread groups. `None` until its stored position has been read.
    spread: Option<PacedScan>,
    /// The origin of that search's clock.
    started: Instant,
}

impl CensusTaker {
    async fn run(mut self, mut receiver: mpsc::UnboundedReceiver<Question>) -> Infallible {
        let mut questions: Vec<Question> = Vec::new();

        loop {
            let start = Instant::now();
            let pause = match self.update().await {
                Ok(()) if self.recount.running.is_some() => start.elapsed(),
                Ok(()) => UPDATE_INTERVAL,
                Err(refusal) => {
                    tracing::debug!(%refusal, "the census could not be updated");
                    // A census in memory may have missed changes.
                    self.source = CensusSource::Stored;
                    UPDATE_INTERVAL
                }
            };

            for port in questions.drain(..) {
                let _ = port.send(self.source.clone());
            }

            tokio::select! {
                biased;
                Some(port) = receiver.recv() => questions.push(port),
                () = sleep(pause) => {}
            }
            questions.extend(std::iter::from_fn(|| receiver.try_recv().ok()));
        }
    }

    /// Brings the census up to the last applied log entry, and reads the pages that are due.
    async fn update(&mut self) -> Result<(), Refusal> {
        let level = self.arguments.raft.look_up_local(meta::format_level).await?;
        if level.has(Behaviour::KeepsCensus) {
            self.source = CensusSource::Stored;
            if self.recount.running.is_some() {
                self.arguments.raft.write(AdvanceCensus).await?;
            }
        } else {
            self.advance_in_memory().await?;
        }

        self.publish_progress().await?;
        self.search_spread().await
    }

    /// Applies the latest changes to the census in memory. Starts over if they are not known.
    async fn advance_in_memory(&mut self) -> Result<(), Refusal> {
        let (state, changes) = self.arguments.raft.take_census_changes();
        let (mut rows, old_state) = match std::mem::take(&mut self.source) {
            CensusSource::Memory { rows, state } if changes.is_some() => (rows, state),
            _ => (Arc::default(), state.clone()),
        };

        let advance = move |_: &StateView| {
            Arc::make_mut(&mut rows).advance(&old_state, &state, changes.unwrap_or_default())?;
            Ok::<_, StateError>(CensusSource::Memory { rows, state })
        };
        self.source = self.arguments.raft.read_local(advance).await?;
        Ok(())
    }

    /// Finds out whether a recount is running, and shows its progress to operators.
    async fn publish_progress(&mut self) -> Result<(), Refusal> {
        let now = self.arguments.scans.wall_clock.now();
        let mut status = self.recount;

        let read = self.source.clone().read(&self.arguments.raft, move |census, state| {
            let items = census.chunk_count();
            let started_at = status.running.take().map(|pass| pass.started_at);
            if !census.is_complete() {
                status.running = Some(RunningPass { started_at: started_at.unwrap_or(now), items });
                status.expected_items = Some(meta::counters(state)?.chunks);
            } else if let Some(started_at) = started_at {
                status.finished = Some(FinishedPass { started_at, finished_at: now, items });
            }
            Ok(status)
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
                // Read locally, because `status` waits for this task even without a quorum.
                let kind = ScanKind::Spread;
                let record = raft.read_local(move |view| meta::stored_scan(view, kind)).await?;
                let scan =
                    PacedScan::resume(kind, SPREAD_PACE, record, now, scans.wall_clock.now());
                self.spread.insert(scan)
            }
        };

        if scan.is_due(now) {
            let after = scan.cursor();
            let source = self.source.clone();
            let page = source.read(raft, move |census, _| Ok(census.badly_spread(after)?)).await?;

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
