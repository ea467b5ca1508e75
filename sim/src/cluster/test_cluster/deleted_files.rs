//! Empties the data directory of a running node.

use super::{POLL_INTERVAL, TestCluster};
use crate::check::verdict::{Failure, Verdict};
use crate::cluster::NodeName;
use crate::cluster::fault::FaultKind;
use crate::cluster::inspect::{IntactRecords, StoredBackup, read_intact_records};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Name of the guarantee that a node exits soon after its files are deleted.
pub const LOST_FILES_ARE_NOTICED: &str = "lost-files-are-noticed";

/// How long a node without other faults may keep running after its files are deleted.
///
/// It covers a stall of the disk that began under an earlier fault.
const EXIT_WITHIN: Duration = Duration::from_secs(15);
/// How long a node with another fault runs without its files, at most.
const IMPAIRED_RUN: Duration = Duration::from_secs(3);

impl TestCluster {
    /// Deletes a node's files, waits until it exits, and then gives it an empty disk.
    ///
    /// Until then, the node can still use its open files and its key-value stores. A node with
    /// another fault may be unable to notice the loss, so it is stopped when its time is up.
    pub(super) async fn delete_files(&mut self, node: NodeName) -> Verdict {
        let disk = self.machine(node)?.disk().clone();
        let old_records = read_intact_records(&disk.durable())?;
        let deleted_files = disk.unlink_all();

        // The list already contains this fault, so look for a second entry.
        let has_other_fault = self.faults.iter().filter(|fault| fault.node == node).count() > 1;
        let time_limit = if has_other_fault { IMPAIRED_RUN } else { EXIT_WITHIN };

        let member = self.cluster.member(node)?;
        let keeps_running = || member.runs() && member.check().is_ok();
        let start = Instant::now();
        while keeps_running() && start.elapsed() < time_limit {
            sleep(POLL_INTERVAL).await;
        }

        if !has_other_fault {
            self.tally.checked(LOST_FILES_ARE_NOTICED, 1);
            if keeps_running() {
                let detail =
                    format!("{node} still runs {EXIT_WITHIN:?} after its files were deleted");
                return Err(Failure::correctness(LOST_FILES_ARE_NOTICED, detail).into());
            }
        }
        self.replace_disk(FaultKind::EmptyDisk, node)?;

        // The replicas that the node wrote to its deleted files are destroyed too.
        let last_records = read_intact_records(&*deleted_files.live_copy().mount())?;
        for records in [old_records, last_records] {
            self.losses.record(node.id, &records, &IntactRecords::new());
        }
        if let Some(backup) = StoredBackup::newest(&deleted_files) {
            self.losses.record_backup(node.id, backup);
        }
        Ok(())
    }
}
