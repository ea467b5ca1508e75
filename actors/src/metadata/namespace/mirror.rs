//! Tracks the processes that run mirrors, and allows only one runner per target.

use super::NamespaceServer;
use dfs_core::limit::LISTED_MIRRORS_MAX;
use dfs_core::meta::{self, Caller};
use dfs_core::model::refusal::Refusal;
use dfs_core::transfer::mirror::runners::RunnerTable;
use dfs_core::wire::metadata::{MirrorStatus, ReportMirror, ShowMirror};
use dfs_transport::lock::Mutex;
use std::cmp::Reverse;
use std::sync::Arc;

/// The latest reports of all runners and standbys. Kept in memory, and shared by clones.
#[derive(Clone, Debug, Default)]
pub struct MirrorReports(Arc<Mutex<RunnerTable>>);

impl NamespaceServer {
    /// Adds the current time, and the last report of the mirror's runner, to `status`.
    ///
    /// The time in `status` may be old, because the state machine's clock only advances with log
    /// entries.
    fn with_activity(&self, status: MirrorStatus) -> MirrorStatus {
        let clock = &self.endpoint.world().wall_clock;
        let report = self.mirrors.0.lock().activity(clock.since_boot(), status.place.root).cloned();

        MirrorStatus {
            activity: status.target().and(report),
            now: self.raft.cluster_time().max(status.now),
            wall_time: Some(self.now()),
            ..status
        }
    }

    /// Returns a mirror's stored state, with the latest activity of the process that runs it.
    pub(super) async fn show_mirror(
        &self,
        request: ShowMirror,
        client: &Caller,
    ) -> Result<MirrorStatus, Refusal> {
        let status = self.read(client, move |access| access.show_mirror(&request)).await?;
        Ok(self.with_activity(status))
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

        let now = self.endpoint.world().wall_clock.since_boot();
        self.mirrors.0.lock().handle_report(now, report);
        Ok(self.with_activity(status))
    }

    /// Returns the mirrors for the cluster summary: faulty ones first, and targets before sources.
    pub(super) async fn worst_mirrors(&self) -> Result<Vec<MirrorStatus>, Refusal> {
        let mirrors = self.raft.read_local(|view| meta::all_mirrors(view)).await?;
        let mut mirrors: Vec<_> =
            mirrors.into_iter().map(|status| self.with_activity(status)).collect();

        mirrors.sort_by_key(|status| Reverse((status.fault(), status.target().is_some())));
        mirrors.truncate(LISTED_MIRRORS_MAX);
        Ok(mirrors)
    }
}
