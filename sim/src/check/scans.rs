//! Checks that elections and restarts leave no scan stuck.

use crate::check::verdict::{Failure, Verdict};
use crate::cluster::Cluster;
use crate::workload::checked_user::CheckedUser;
use dfs_core::model::{FinishedPass, ScanKind, ScanStatus};
use dfs_core::wire::metadata::DescribeNode;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Name of the guarantee that the audit and the checks of disks and backups finish their passes.
pub const SCANS_FINISH: &str = "scans-finish";

/// The storage nodes' scans that take seconds in a small cluster. The others are spread over days.
const QUICK_SCANS: [ScanKind; 2] = [ScanKind::DiskCheck, ScanKind::Backup];
const FINISHED_WITHIN: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// Follows the scans from one round of faults to the next.
#[derive(Default)]
pub struct ScanChecker {
    last_audit: Option<FinishedPass>,
}

impl ScanChecker {
    /// Waits until an audit has finished since the last call, and no quick scan is under way.
    pub async fn until_finished(&mut self, cluster: &Cluster, judge: CheckedUser<'_>) -> Verdict {
        let deadline = Instant::now() + FINISHED_WITHIN;
        loop {
            let scans = list_scans(cluster, judge).await;
            let audit = scans.iter().find(|scan| scan.kind == ScanKind::Audit);
            let new_audit =
                audit.and_then(|scan| scan.finished).filter(|pass| Some(*pass) != self.last_audit);
            let is_scanning =
                scans.iter().any(|scan| QUICK_SCANS.contains(&scan.kind) && scan.running.is_some());

            if new_audit.is_some() && !is_scanning {
                self.last_audit = new_audit;
                judge.shared.tally.checked(SCANS_FINISH, 1);
                return Ok(());
            }
            if Instant::now() > deadline {
                return Err(Failure::liveness(SCANS_FINISH, format!("{scans:?}")).into());
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Returns the scans of all nodes that respond.
async fn list_scans(cluster: &Cluster, judge: CheckedUser<'_>) -> Vec<ScanStatus> {
    let mut scans = Vec::new();
    for node in cluster.members() {
        if let Ok(description) = judge.user.call(node, &DescribeNode {}).await {
            scans.extend(description.scans.iter().copied());
        }
    }
    scans
}
