//! Tracks the state of mirrors, and allows only one runner per target.

use super::NamespaceServer;
use super::problem::SCAN_KEPT_PER_ROW;
use dfs_core::limit::LISTED_MIRRORS_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::transfer::mirror::preparation::{RevokedAccessScan, scan_revoked_access};
use dfs_core::transfer::mirror::runners::RunnerTable;
use dfs_core::wire::metadata::{MirrorStatus, ReportMirror, ShowMirror};
use dfs_core::wire::problem::Problem;
use dfs_metadata::{self as meta, Caller};
use dfs_transport::lock::Mutex;
use std::cmp::Reverse;
use std::sync::Arc;
use tokio::time::Instant;

/// What the leader keeps in memory about mirrors. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct MirrorReports {
    /// The latest reports of all runners and standbys.
    runners: Arc<Mutex<RunnerTable>>,
    /// The last scan for revoked access, and when it finished.
    revoked_access: Arc<Mutex<Option<(RevokedAccessScan, Instant)>>>,
}

impl NamespaceServer {
    /// Adds the current time, and the last report of the mirror's runner, to `status`.
    ///
    /// The time in `status` may be old, because the state machine's clock only advances with log
    /// entries.
    fn with_activity(&self, status: MirrorStatus) -> MirrorStatus {
        let clock = &self.endpoint.world().wall_clock;
        let report =
            self.mirrors.runners.lock().activity(clock.since_boot(), status.place.root).cloned();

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
        self.mirrors.runners.lock().handle_report(now, report);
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

    /// Reports the targets that keep access that their sources have revoked. The result is cached.
    ///
    /// If a scan is refused, the last result stands, so that the rest of `status` still works.
    pub(super) async fn revoked_access_problems(&self) -> Vec<Problem> {
        let last_scan = self.mirrors.revoked_access.lock().clone();
        let scan = match last_scan {
            Some((scan, finished_at))
                if finished_at.elapsed() < SCAN_KEPT_PER_ROW * scan.searched =>
            {
                scan
            }
            outdated => match self.raft.read_local(|view| scan_revoked_access(view)).await {
                Ok(scan) => {
                    *self.mirrors.revoked_access.lock() = Some((scan.clone(), Instant::now()));
                    scan
                }
                Err(_) => outdated.map_or_default(|(scan, _)| scan),
            },
        };

        let targets = scan.targets.into_iter().take(LISTED_MIRRORS_MAX);
        targets.map(Problem::MirrorKeepsAccess).collect()
    }
}
