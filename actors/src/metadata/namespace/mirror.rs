//! Tracks the state of mirrors, and allows only one runner per target.

mod writer;

use super::{LeaderHandle, MetadataParts, SCAN_KEPT_PER_ROW};
use dfs_core::limit::LISTED_MIRRORS_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::transfer::mirror::runners::RunnerTable;
use dfs_core::transfer::mirror::writers::WriterTable;
use dfs_core::wire::metadata::{MirrorStatus, ReportMirror, ShowMirror};
use dfs_core::wire::problem::Problem;
use dfs_engine::raft::RaftHandle;
use dfs_metadata::{self as meta, Caller, RevokedAccessScan, scan_revoked_access};
use dfs_transport::lock::Mutex;
use std::cmp::Reverse;
use tokio::time::Instant;

/// What the [`MirrorServer`] remembers between requests.
#[derive(Default)]
pub(super) struct MirrorMemory {
    /// The latest reports of all runners and standbys.
    runners: Mutex<RunnerTable>,
    /// Who writes to the sources of mirrors.
    writers: Mutex<WriterTable>,
    /// The last scan for revoked access, and when it finished.
    revoked_access: Mutex<Option<(RevokedAccessScan, Instant)>>,
}

/// The handlers of requests about mirrors.
pub(super) struct MirrorServer<'r> {
    leader: &'r LeaderHandle,
    raft: &'r RaftHandle,
    memory: &'r MirrorMemory,
}

impl<'r> MirrorServer<'r> {
    pub(super) fn new(node: &'r MetadataParts, leader: &'r LeaderHandle) -> Self {
        MirrorServer { leader, raft: &leader.raft, memory: &node.memory.mirrors }
    }

    /// Adds the current time, and the last report of the mirror's runner, to `status`.
    ///
    /// The time in `status` may be old, because the state machine's clock only advances with log
    /// entries.
    fn with_activity(&self, status: MirrorStatus) -> MirrorStatus {
        let clock = &self.leader.wall_clock;
        let report =
            self.memory.runners.lock().activity(clock.since_boot(), status.place.root).cloned();

        MirrorStatus {
            activity: status.target().and(report),
            now: self.raft.cluster_time().max(status.now),
            wall_time: Some(self.leader.now()),
            ..status
        }
    }

    /// Returns a mirror's stored state, with the latest activity of the process that runs it.
    pub(super) async fn show_mirror(
        &self,
        request: ShowMirror,
        client: &Caller,
    ) -> Result<MirrorStatus, Refusal> {
        let status =
            self.leader.read(client, move |access| meta::show_mirror(access, &request)).await?;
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
        let status = self
            .leader
            .read(client, move |access| meta::accept_mirror_report(access, root, claim))
            .await?;

        let now = self.leader.wall_clock.since_boot();
        self.memory.runners.lock().handle_report(now, report);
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
        let last_scan = self.memory.revoked_access.lock().clone();
        let scan = match last_scan {
            Some((scan, finished_at))
                if finished_at.elapsed() < SCAN_KEPT_PER_ROW * scan.searched =>
            {
                scan
            }
            outdated => match self.raft.read_local(|view| scan_revoked_access(view)).await {
                Ok(scan) => {
                    *self.memory.revoked_access.lock() = Some((scan.clone(), Instant::now()));
                    scan
                }
                Err(_) => outdated.map_or_default(|(scan, _)| scan),
            },
        };

        let targets = scan.targets.into_iter().take(LISTED_MIRRORS_MAX);
        targets.map(Problem::MirrorKeepsAccess).collect()
    }
}
