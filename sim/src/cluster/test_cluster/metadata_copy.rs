//! Faults in a metadata node's data directory: rollbacks, clones and damaged snapshot files.
//!
//! If a rolled-back node votes before the rollback can be detected, committed entries may be lost.
//! No protocol can prevent that, so random runs avoid this case and still require all invariants to
//! hold.

use super::damage::FLIPPED_BIT;
use super::{POLL_INTERVAL, TestCluster};
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::cluster::fault::FaultKind;
use crate::cluster::{NodeName, SETTLE_TIMEOUT};
use crate::world::MachineSnapshot;
use crate::world::disk::{Crash, SimDisk};
use dfs_engine::raft::inspect::{self, StoredLog};
use tokio::time::{Instant, sleep};

/// Name of the guarantee that if two processes have the same Raft log, one abandons it.
pub const ONE_PROCESS_PER_LOG: &str = "one-process-per-log";

const SNAPSHOT_FILE: &str = "raft/snapshot";

fn log_of(disk: &SimDisk) -> Result<StoredLog, AnyError> {
    Ok(inspect::log(&disk.durable(), 0)?)
}

impl TestCluster {
    /// Cuts a metadata node's power, and rolls its disk back to the saved image if that is safe.
    ///
    /// It is safe if all other nodes have this node's vote and log entries.
    pub(super) fn restore_older_log(&mut self, node: NodeName) -> Verdict {
        self.cluster.member_mut(node)?.crash(Crash::Power);
        let Some(image) = self.snapshots.get(&node) else { return Ok(()) };

        let last_entry =
            |log: &StoredLog| log.entries.last().map(|entry| entry.place).or(log.purged);
        let own_log = log_of(self.machine(node)?.disk())?;
        // The node must know the winner of its term, and the image must be of the same log (`log`
        // is its id).
        let mut is_safe =
            own_log.vote.is_some_and(|vote| vote.won) && log_of(image.disk())?.log == own_log.log;
        for other in self.cluster.metadata.iter().filter(|other| other.name() != node) {
            let other_log = log_of(other.machine().disk())?;
            is_safe &=
                other_log.vote == own_log.vote && last_entry(&other_log) >= last_entry(&own_log);
        }

        if is_safe {
            self.machine(node)?.restore(image);
            self.invariants.forget_votes();
        }
        Ok(())
    }

    /// Clones a running metadata node, and waits until one of the two starts a new log.
    ///
    /// Does nothing if another fault affects the node.
    pub(super) async fn clone_running(&mut self, node: NodeName) -> Verdict {
        let mut faults = self
            .faults
            .iter()
            .filter(|fault| fault.node == node || fault.kind == FaultKind::Blackout);
        let original = self.cluster.member(node)?;
        // The list already contains the clone fault itself, so look for a second entry.
        let has_other_fault = faults.nth(1).is_some();
        if has_other_fault || !original.runs() || self.excused.contains(&node) {
            return Ok(());
        }

        // Skip a node whose clock is behind, because it may reject the clone's certificate. Clocks
        // stay wrong until all faults are healed.
        if original.machine().wall_clock().skew_ms() < 0 {
            return Ok(());
        }

        let image = original.machine().snapshot();
        // Skip a node that has never voted or followed a leader: its log does not belong to a Raft
        // member yet.
        if log_of(image.disk())?.vote.is_none() {
            return Ok(());
        }

        self.start_copy(node, &image).await?;
        // The `log` field is the log's random id, which changes when a node starts a new log.
        let start = Instant::now();
        while log_of(self.clones[&node].machine().disk())?.log
            == log_of(self.machine(node)?.disk())?.log
        {
            if start.elapsed() > SETTLE_TIMEOUT {
                return Err(Failure::liveness(
                    ONE_PROCESS_PER_LOG,
                    format!("{node} runs twice with one log"),
                )
                .into());
            }
            sleep(POLL_INTERVAL).await;
        }

        self.tally.checked(ONE_PROCESS_PER_LOG, 1);
        Ok(())
    }

    /// Starts a clone of a metadata node from the image that [`TestCluster::snapshot`] saved.
    ///
    /// # Errors
    /// No data was saved, or the process does not start.
    pub async fn start_clone(&mut self, node: NodeName) -> Verdict {
        let image = self
            .snapshots
            .get(&node)
            .ok_or_else(|| format!("no data of {node} was saved"))?
            .clone();
        self.start_copy(node, &image).await
    }

    /// Starts a clone of a node from `image` on a new machine, replacing any earlier clone.
    async fn start_copy(&mut self, node: NodeName, image: &MachineSnapshot) -> Verdict {
        self.remove_clone(node);

        let number = self.random.within(0..=u64::from(u32::MAX));
        let mut clone = self.cluster.member(node)?.duplicate(number);
        clone.machine().restore(image);

        clone.start().await?;
        self.clones.insert(node, clone);
        Ok(())
    }

    /// Destroys a node's clone, if it has one.
    pub(super) fn remove_clone(&mut self, node: NodeName) {
        if let Some(mut clone) = self.clones.remove(&node) {
            clone.crash(Crash::Power);
        }
    }

    /// Flips a bit in the snapshot file of a metadata node, if it has one.
    pub(super) fn rot_snapshot(&mut self, node: NodeName) -> Verdict {
        let disk = self.machine(node)?.disk().clone();
        let Ok(file) = disk.mount().open(SNAPSHOT_FILE) else { return Ok(()) };

        // Skip the first quarter of the file. It starts with the cluster's secret, which backups do
        // not read.
        let offset = self.random.within(file.length()? / 4..=file.length()? - 1);
        self.trace.record("rot", format_args!("{node} {SNAPSHOT_FILE} byte {offset}"));
        Ok(disk.flip_bit(SNAPSHOT_FILE, offset, FLIPPED_BIT)?)
    }
}
