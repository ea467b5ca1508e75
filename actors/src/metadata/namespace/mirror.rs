//! Tracks the processes that run mirrors, and allows only one runner per target.

use super::NamespaceServer;
use dfs_core::id::InodeId;
use dfs_core::limit::{LISTED_MIRRORS_MAX, MIRROR_SILENCE_MS};
use dfs_core::meta::{self, Caller};
use dfs_core::refusal::Refusal;
use dfs_core::time::Timestamp;
use dfs_core::wire::metadata::{
    MirrorActivity, MirrorStatus, ReportMirror, RunnerClaim, ShowMirror,
};
use dfs_transport::lock::Mutex;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The process that runs a mirror loses its claim on the target after this long without a report.
const SILENCE: Duration = Duration::from_millis(MIRROR_SILENCE_MS);

/// The latest report per target, with its arrival time. Kept in memory, and shared by clones.
#[derive(Clone, Debug, Default)]
pub struct MirrorReports(Arc<Mutex<BTreeMap<InodeId, (Instant, MirrorActivity)>>>);

impl MirrorReports {
    /// Adds the current time, and the last report of the mirror's running process, to `status`.
    ///
    /// The time in `status` may be old, because the state machine's clock only advances with log
    /// entries.
    fn add_to(&self, status: MirrorStatus, now: Timestamp) -> MirrorStatus {
        let mut reports = self.0.lock();
        reports.retain(|_, (received_at, _)| received_at.elapsed() < SILENCE);

        // Only the target end of a mirror has a running process to report on.
        let activity = status
            .target()
            .and(reports.get(&status.place.root))
            .map(|(_, activity)| activity.clone());
        MirrorStatus {
            activity,
            now: now.cluster.max(status.now),
            wall_time: Some(now.wall).into(),
            ..status
        }
    }

    /// Records a report from a runner (a process that runs a mirror), and applies its claim.
    ///
    /// Each mirror has one runner at a time. While that runner is active, reports from others are
    /// ignored unless they take over.
    fn record(&self, ReportMirror { root, mut activity, claim }: ReportMirror) {
        activity.clean();

        let mut reports = self.0.lock();
        let is_free = reports.get(&root).is_none_or(|(received_at, previous)| {
            previous.runner == activity.runner || received_at.elapsed() >= SILENCE
        });

        match claim {
            RunnerClaim::IfFree | RunnerClaim::Release if !is_free => {}
            RunnerClaim::IfFree | RunnerClaim::TakeOver => {
                drop(reports.insert(root, (Instant::now(), activity)))
            }
            RunnerClaim::Release => drop(reports.remove(&root)),
        }
    }
}

impl NamespaceServer {
    fn timestamp(&self) -> Timestamp {
        Timestamp {
            cluster: self.raft.cluster_time(),
            wall: self.endpoint.world().wall_clock.now(),
        }
    }

    /// Returns a mirror's stored state, with the latest activity of the process that runs it.
    pub(super) async fn show_mirror(
        &self,
        request: ShowMirror,
        client: &Caller,
    ) -> Result<MirrorStatus, Refusal> {
        let status = self.read(client, move |access| access.show_mirror(&request)).await?;
        Ok(self.mirrors.add_to(status, self.timestamp()))
    }

    /// Records a report from the process that runs a mirror, and returns the mirror's status.
    pub(super) async fn report_mirror(
        &self,
        report: ReportMirror,
        client: &Caller,
    ) -> Result<MirrorStatus, Refusal> {
        let root = report.root;
        let claim = report.claim;
        let status =
            self.read(client, move |access| access.accept_mirror_report(root, claim)).await?;

        self.mirrors.record(report);
        Ok(self.mirrors.add_to(status, self.timestamp()))
    }

    /// Returns the mirrors for the cluster summary: faulty ones first, and targets before sources.
    pub(super) async fn worst_mirrors(&self) -> Result<Vec<MirrorStatus>, Refusal> {
        let mirrors = self.raft.read_local(|view| meta::all_mirrors(view)).await?;
        let mut mirrors: Vec<_> = mirrors
            .into_iter()
            .map(|status| self.mirrors.add_to(status, self.timestamp()))
            .collect();

        mirrors.sort_by_key(|status| Reverse((status.fault(), status.target().is_some())));
        mirrors.truncate(LISTED_MIRRORS_MAX);
        Ok(mirrors)
    }
}
