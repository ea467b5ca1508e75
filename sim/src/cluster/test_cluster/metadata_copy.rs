//! Faults of the data directories of metadata nodes: older copies, clones, and damaged snapshot files.
//!
//! An older copy that votes before anybody can notice it may lose committed entries. No protocol prevents that. The faults
//! of random runs therefore avoid this case, so that all invariants must hold.

use super::TestCluster;
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::cluster::fault::FaultKind;
use crate::cluster::{NodeName, SETTLE_TIMEOUT};
use crate::world::MachineSnapshot;
use crate::world::disk::{Crash, SimDisk};
use dfs_engine::raft::inspect::{self, StoredLog};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Name of the guarantee that one of two processes with the same Raft log gives it up.
pub const ONE_PROCESS_PER_LOG: &str = "one-process-per-log";

const SNAPSHOT_FILE: &str = "raft/snapshot";

fn log_of(disk: &SimDisk) -> Result<StoredLog, AnyError> {
    Ok(inspect::log(&disk.durable(), 0)?)
}

impl TestCluster {
    /// Cuts the power of a metadata node. Restores the saved copy of its log if all other nodes have its vote and entries.
    pub(super) fn restore_older_log(&mut self, node: NodeName) -> Verdict {
        self.cluster.member_mut(node)?.crash(Crash::Power);
        let Some(older) = self.snapshots.get(&node) else { return Ok(()) };
        let last = |log: &StoredLog| log.entries.last().map(|entry| entry.place).or(log.purged);
        let own = log_of(self.machine(node)?.disk())?;
        let mut is_covered = own.vote.is_some_and(|vote| vote.won) && log_of(older.disk())?.log == own.log;
        for other in self.cluster.metadata.iter().filter(|other| other.name() != node) {
            let other = log_of(other.machine().disk())?;
            is_covered &= other.vote == own.vote && last(&other) >= last(&own);
        }
        if is_covered {
            self.machine(node)?.restore(older);
            self.invariants.forget_votes();
        }
        Ok(())
    }

    /// Starts a copy of a metadata node that runs without other faults. Waits until one of the two has a new log.
    pub(super) async fn clone_running(&mut self, node: NodeName) -> Verdict {
        let mut faults = self.faults.iter().filter(|fault| fault.node == node || fault.kind == FaultKind::Blackout);
        let original = self.cluster.member(node)?;
        if faults.nth(1).is_some() || !original.runs() || self.excused.contains(&node) {
            return Ok(());
        }
        // A clock stays wrong until all faults are healed. One that is far behind refuses the certificate of the copy.
        if original.machine().wall_clock().skew_ms() < 0 {
            return Ok(());
        }
        let data = original.machine().snapshot();
        // A node that has never voted or followed is not a member with this log.
        if log_of(data.disk())?.vote.is_none() {
            return Ok(());
        }
        self.start_copy(node, &data).await?;
        let began = Instant::now();
        while log_of(self.clones[&node].machine().disk())?.log == log_of(self.machine(node)?.disk())?.log {
            if began.elapsed() > SETTLE_TIMEOUT {
                return Err(Failure::liveness(ONE_PROCESS_PER_LOG, format!("{node} runs twice with one log")).into());
            }
            sleep(Duration::from_millis(250)).await;
        }
        self.tally.checked(ONE_PROCESS_PER_LOG, 1);
        Ok(())
    }

    /// Starts a second process of a metadata node from the data that [`TestCluster::snapshot`] has saved.
    ///
    /// # Errors
    /// No data was saved, or the process does not start.
    pub async fn start_clone(&mut self, node: NodeName) -> Verdict {
        let data = self.snapshots.get(&node).ok_or_else(|| format!("no data of {node} was saved"))?.clone();
        self.start_copy(node, &data).await
    }

    async fn start_copy(&mut self, node: NodeName, data: &MachineSnapshot) -> Verdict {
        self.remove_clone(node);
        let number = self.random.within(0..=u64::from(u32::MAX));
        let mut clone = self.cluster.member(node)?.duplicate(number);
        clone.machine().restore(data);
        clone.start().await?;
        self.clones.insert(node, clone);
        Ok(())
    }

    /// Destroys the machine of a node's second process, if it has one.
    pub(super) fn remove_clone(&mut self, node: NodeName) {
        if let Some(mut clone) = self.clones.remove(&node) {
            clone.crash(Crash::Power);
        }
    }

    /// Flips a bit in the snapshot file of a metadata node, if it has one.
    pub(super) fn rot_snapshot(&mut self, node: NodeName) -> Verdict {
        let disk = self.machine(node)?.disk().clone();
        let Ok(file) = disk.mount().open(SNAPSHOT_FILE, false) else { return Ok(()) };
        // The first frame has the secret, which backups do not read.
        let offset = self.random.within(file.length()? / 4..=file.length()? - 1);
        self.trace.record("rot", format_args!("{node} {SNAPSHOT_FILE} byte {offset}"));
        Ok(disk.flip_bit(SNAPSHOT_FILE, offset, 3)?)
    }
}
