//! The task that keeps the leader's [`Census`] up to date, and answers questions about it.
//!
//! It updates the census once per second, and before each answer. An update reads the groups that
//! have changed, and about [`CENSUS_GROUPS_PER_UPDATE`] others. The first pass over all groups uses
//! half of the time. Badly spread groups are passed to the `RepairScheduler`.

use super::{RepairArguments, RepairMessage};
use dfs_core::limit::{CENSUS_GROUPS_PER_UPDATE, REPAIR_PAGE_MAX};
use dfs_core::meta;
use dfs_core::refusal::Refusal;
use dfs_core::repair::GroupId;
use dfs_core::survival::{Census, CensusReport, DiskLayout, Tally};
use dfs_core::task::TaskName;
use dfs_engine::raft::StateView;
use dfs_transport::world::OwnedTask;
use ractor::RpcReplyPort;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

/// The pause between two updates if nobody asks.
const UPDATE_INTERVAL: Duration = Duration::from_secs(1);
/// A shorter page counts as this many groups, because finding its start costs time too.
const PAGE_COST_MIN: usize = 32;

type Question = RpcReplyPort<CensusReport>;

/// The running task. Dropping this stops it.
pub struct CensusTask {
    /// Each question belongs to a request, so the listener's permits bound this queue.
    questions: mpsc::UnboundedSender<Question>,
    _task: OwnedTask<()>,
}

impl CensusTask {
    /// Starts a new census.
    pub fn start(arguments: &RepairArguments) -> CensusTask {
        let (questions, receiver) = mpsc::unbounded_channel();
        let taker = CensusTaker {
            arguments: arguments.clone(),
            started: Instant::now(),
            census: Census::default(),
            layout: Arc::default(),
        };

        let task = arguments.scope.spawn_permanent(TaskName::Census, taker.run(receiver));
        CensusTask { questions, _task: task }
    }

    /// Asks for a report that includes all log entries applied so far.
    pub fn ask(&self, port: Question) {
        let _ = self.questions.send(port);
    }
}

/// The state of the task.
struct CensusTaker {
    arguments: RepairArguments,
    started: Instant,
    census: Census,
    /// The layout for which the census is valid.
    layout: Arc<DiskLayout>,
}

impl CensusTaker {
    async fn run(mut self, mut receiver: mpsc::UnboundedReceiver<Question>) -> Infallible {
        let mut questions: Vec<Question> = Vec::new();

        loop {
            let start = Instant::now();
            let pause = match self.update().await {
                Ok(()) if self.census.is_complete() => UPDATE_INTERVAL,
                Ok(()) => start.elapsed(),
                Err(refusal) => {
                    tracing::debug!(%refusal, "the census has missed changes, and starts over");
                    self.census = Census::default();
                    UPDATE_INTERVAL
                }
            };

            if !questions.is_empty() {
                let report = self.census.report(&self.layout);
                for port in questions.drain(..) {
                    let _ = port.send(report.clone());
                }
            }

            tokio::select! {
                biased;
                Some(port) = receiver.recv() => questions.push(port),
                () = sleep(pause) => {}
            }
            questions.extend(std::iter::from_fn(|| receiver.try_recv().ok()));
        }
    }

    /// Brings the census up to the last applied log entry, and reads some pages.
    async fn update(&mut self) -> Result<(), Refusal> {
        // Take the changes before the layout, which then has all nodes that they mention.
        let changes = self.arguments.raft.take_changed_groups();
        let is_invalid = self.follow_layout().await?;
        if is_invalid || changes.is_none() {
            self.census = Census::default();
        }

        let changes: Vec<GroupId> = changes.into_iter().flatten().collect();
        for ids in changes.chunks(REPAIR_PAGE_MAX) {
            self.read_changes(ids.to_vec()).await?;
        }

        // The first pass must be faster than uploads, or it would never end.
        let extra_groups = if self.census.is_complete() { 0 } else { changes.len() };
        self.read_pages(CENSUS_GROUPS_PER_UPDATE + extra_groups).await
    }

    /// Adopts the current layout. Returns true if that makes the census invalid.
    async fn follow_layout(&mut self) -> Result<bool, Refusal> {
        let layout = Arc::new(self.arguments.raft.storage_nodes().layout());
        let old_layout = std::mem::replace(&mut self.layout, layout.clone());
        if layout == old_layout {
            return Ok(false);
        }

        let read = move |view: &StateView| meta::invalidates_census(view, &old_layout, &layout);
        self.arguments.raft.read_local(read).await
    }

    async fn read_changes(&mut self, ids: Vec<GroupId>) -> Result<(), Refusal> {
        // Note all of them first, because the read leaves out the deleted ones.
        for (blob, _) in &ids {
            self.census.handle_change(*blob, &Tally::default());
        }

        let layout = self.layout.clone();
        let read = move |view: &StateView| meta::count_groups(view, &ids, &layout);
        for group in self.arguments.raft.read_local(read).await? {
            let (blob, _) = group.id;
            self.census.handle_change(blob, &group.tally);
        }
        Ok(())
    }

    /// Reads the pages that are due, until they had `group_budget` groups.
    async fn read_pages(&mut self, mut group_budget: usize) -> Result<(), Refusal> {
        while group_budget > 0
            && let Some(request) = self.census.next_page(&self.layout, self.started.elapsed())
        {
            let layout = self.layout.clone();
            let read = move |view: &StateView| meta::census_page(view, request, &layout);
            let page = self.arguments.raft.read_local(read).await?;
            self.census.handle_page(&page);
            group_budget = group_budget.saturating_sub(page.groups.len().max(PAGE_COST_MIN));

            let ids: Vec<GroupId> = page
                .groups
                .iter()
                .filter(|group| group.needs_spreading)
                .map(|group| group.id)
                .collect();
            if !ids.is_empty() {
                let _ = self.arguments.handle.slot.cast(RepairMessage::BadlySpread(ids));
            }
        }
        Ok(())
    }
}
