//! Compares what `status` reports with what the simulator knows.
//!
//! The simulator looks for *defects* in the machines' data: a chunk with no intact replica or with
//! all replicas on one host, a stuck Raft log, a full disk, and overdue backups. The leader gets
//! some time to notice a defect. After that, it must not report the cluster as healthy. The
//! simulator only requests the status while a defect exists.

use super::TestCluster;
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::cluster::inspect::{ClusterView, FIRST_PARITY_CHUNK, read_intact_records};
use dfs_client::Client;
use dfs_core::placement::erasure::CodingStage;
use dfs_core::types::id::{NodeId, NodeName, Role};
use dfs_core::wire::membership::OrderOutcome;
use dfs_core::wire::metadata::{ClusterSummary, Health, NodeMode};
use dfs_core::wire::problem::Problem;
use dfs_engine::chunk_store::inspect::RecordKey;
use dfs_engine::raft::inspect::command_entries;
use dfs_metadata::Command;
use std::cell::{LazyCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// Name of the guarantee that `status` reports every defect that the cluster can detect.
pub const STATUS_IS_HONEST: &str = "status-is-honest";

/// The delay before the first status request about a defect, and between later requests.
const ASK_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum time for which `status` may keep omitting a known defect.
const HEALTHY_MAX: Duration = Duration::from_secs(20);
/// Maximum time to wait for a `status` reply, which never comes if there is no leader.
const SUMMARY_WAIT: Duration = Duration::from_millis(500);
/// How late a backup may be, on top of two backup intervals.
const BACKUP_LATE: Duration = Duration::from_secs(2 * 60);
/// The free space below which a disk is too full for new files or chunks, in bytes.
const FULL_BYTES: u64 = 56 * 1024 * 1024;

/// A problem that `status` must report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Defect {
    NoIntactCopy(RecordKey),
    /// A metadata node's log ends at entry `last`, although later entries are committed.
    StuckLog {
        node: NodeId,
        last: Option<u64>,
        /// The total number of metadata nodes.
        nodes: usize,
    },
    /// All replicas of a chunk are on one host, although another host is available.
    OnOneHost(RecordKey),
    /// A metadata node's disk is nearly full.
    FullMetadataDisk {
        node: NodeId,
        /// The total number of metadata nodes.
        nodes: usize,
    },
    FullStorageDisk(NodeId),
    /// The newest metadata backup ends at entry `last`, although later entries are committed.
    BackupBehind {
        last: Option<u64>,
        interval: Duration,
    },
}

impl Defect {
    /// Returns true if the summary should show this defect, and does not.
    fn is_hidden_by(self, summary: &ClusterSummary) -> bool {
        match self {
            Defect::NoIntactCopy(_) | Defect::OnOneHost(_) | Defect::BackupBehind { .. } => {
                summary.is_healthy()
            }
            // Require full membership: after a recovery, the other nodes are not Raft members until
            // they rejoin.
            Defect::StuckLog { nodes, .. } | Defect::FullMetadataDisk { nodes, .. } => {
                summary.is_healthy() && nodes <= summary.metadata_nodes as usize
            }
            // The node may still have free space in its segments. But if it refuses chunks, the
            // summary must say why.
            Defect::FullStorageDisk(node) => {
                let refuses_while_active = summary
                    .storage_troubled
                    .iter()
                    .filter(|status| status.address.node == node && status.refuses_chunks)
                    .map(|status| (status.health, status.mode))
                    .eq([(Health::Alive, NodeMode::Active)]);
                let explains_refusal = |problem: &Problem| match problem {
                    Problem::StorageDisksFull(nodes) | Problem::StorageDisksHang(nodes) => {
                        nodes.contains(&node)
                    }
                    _ => false,
                };

                refuses_while_active && !summary.problems.iter().any(explains_refusal)
            }
        }
    }

    /// Returns the time that the leader gets to notice this defect.
    fn grace_period(self) -> Duration {
        match self {
            Defect::BackupBehind { interval, .. } => 2 * interval + BACKUP_LATE,
            // A node checks its disk every ten seconds, and the leader polls it as often. Also
            // allow for a change of leader.
            Defect::FullMetadataDisk { .. } => 4 * ASK_INTERVAL,
            Defect::NoIntactCopy(_)
            | Defect::StuckLog { .. }
            | Defect::OnOneHost(_)
            | Defect::FullStorageDisk(_) => ASK_INTERVAL,
        }
    }
}

impl fmt::Display for Defect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Defect::NoIntactCopy(key) => write!(f, "chunk {key} has no intact replica"),
            Defect::StuckLog { node, last, .. } => {
                write!(f, "{} is stuck at entry {last:?}", NodeName::metadata(*node))
            }
            Defect::OnOneHost(key) => write!(f, "chunk {key} has all its replicas on one host"),
            Defect::FullMetadataDisk { node, .. } => {
                write!(f, "the disk of {} is nearly full", NodeName::metadata(*node))
            }
            Defect::FullStorageDisk(node) => {
                write!(f, "the disk of {} is full", NodeName::storage(*node))
            }
            Defect::BackupBehind { last, .. } => {
                write!(f, "the newest backup ends with entry {last:?}")
            }
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct DefectTimes {
    /// When to request the status next.
    ask_at: Instant,
    /// The time since which every summary has hidden the defect.
    hidden_since: Option<Instant>,
}

/// A cluster's current defects. Clones of this value share them.
#[derive(Clone, Debug, Default)]
pub struct KnownDefects(Rc<RefCell<BTreeMap<Defect, DefectTimes>>>);

impl KnownDefects {
    /// Checks that the leader's `status` reports each defect that it has had time to notice.
    ///
    /// A defect is a problem that the simulator found on the disks, such as a lost chunk.
    ///
    /// # Errors
    /// The summary has hidden a defect for too long.
    pub async fn check_status(&self, client: &Client) -> Verdict {
        let now = Instant::now();
        if self.0.borrow().values().all(|times| times.ask_at > now) {
            return Ok(());
        }

        let summary =
            timeout(SUMMARY_WAIT, client.admin().status()).await.ok().and_then(Result::ok);
        for (defect, times) in
            self.0.borrow_mut().iter_mut().filter(|(_, times)| times.ask_at <= now)
        {
            times.ask_at = now + ASK_INTERVAL;

            // Restart the timer if the summary shows the defect, or if no leader answered.
            let is_hidden = summary.as_ref().is_some_and(|summary| defect.is_hidden_by(summary));
            if !is_hidden {
                times.hidden_since = None;
                continue;
            }

            let hidden_time = now - *times.hidden_since.get_or_insert(now);
            if hidden_time >= HEALTHY_MAX {
                let detail = format!("{defect}, and status has hidden that for {hidden_time:?}");
                return Err(Failure::correctness(STATUS_IS_HONEST, detail).into());
            }
        }

        Ok(())
    }
}

impl TestCluster {
    /// Returns the defects that the last invariant check found.
    #[must_use]
    pub fn defects(&self) -> KnownDefects {
        self.defects.clone()
    }

    /// Updates the list of problems that `status` must report, from the last inspection.
    pub(super) fn find_defects(&self) -> Verdict {
        let view = self.invariants.view();
        let mut tracked_defects = self.defects.0.borrow_mut();

        let mut defects = TestCluster::stuck_logs(view);
        defects.extend(self.lost_chunks(view)?);
        defects.extend(TestCluster::chunks_on_one_host(view));
        defects.extend(self.full_disks());
        defects.extend(TestCluster::backup_behind(view));

        // Forget the fixed defects, and start the grace period of each new one.
        tracked_defects.retain(|defect, _| defects.contains(defect));
        self.tally.checked(STATUS_IS_HONEST, tracked_defects.len() as u64);
        for defect in defects {
            let times =
                DefectTimes { ask_at: Instant::now() + defect.grace_period(), hidden_since: None };
            tracked_defects.entry(defect).or_insert(times);
        }
        Ok(())
    }

    /// Finds the metadata nodes whose logs lack committed entries.
    fn stuck_logs(view: &ClusterView) -> BTreeSet<Defect> {
        let commit_index = view.newest_state.as_ref().map(|state| state.applied.index);
        let log_ends =
            view.metadata.iter().map(|(node, log)| (*node, log.last().map(|last| last.index)));
        log_ends
            .filter(|(_, last)| *last < commit_index)
            .map(|(node, last)| Defect::StuckLog { node, last, nodes: view.metadata.len() })
            .collect()
    }

    /// Finds the fully replicated chunks whose replicas needlessly share one host.
    fn chunks_on_one_host(view: &ClusterView) -> Vec<Defect> {
        let Some(state) = &view.newest_state else { return Vec::new() };
        let nodes = &state.tables.nodes;

        let mut defects = Vec::new();
        for chunk_info in state.chunks.values() {
            // The shards of a stripe protect each other, wherever one shard's replicas are.
            if state.stage(chunk_info.chunk).is_some() {
                continue;
            }

            let mut locations =
                chunk_info.holders.iter().filter_map(|node| Some(&nodes.get(node)?.location));
            let Some(location) = locations.next() else { continue };
            if locations.any(|other| other != location) {
                continue;
            }

            // All replicas share one location. That matters only if the chunk is in use and another
            // host could take one.
            let blob = chunk_info.chunk.blob.number;
            let Some(record) = state.tables.blobs.get(&blob) else { continue };
            let replication = usize::from(record.copies());
            let is_replicated = replication >= 2 && chunk_info.holders.len() >= replication;
            let has_other_host =
                nodes.values().any(|node| node.mode.stays() && node.location != *location);
            if is_replicated && has_other_host && state.tables.has_named_user(blob) {
                defects.push(Defect::OnOneHost(RecordKey {
                    chunk: chunk_info.chunk,
                    epoch: chunk_info.epoch,
                }));
            }
        }

        defects
    }

    /// Returns a defect for each node whose disk has less than [`FULL_BYTES`] free.
    fn full_disks(&self) -> impl Iterator<Item = Defect> {
        let nodes = self.cluster.metadata.len();
        self.cluster.members().filter_map(move |member| {
            let space = member.machine().disk().mount().space().ok()?;
            if space.available_bytes >= FULL_BYTES {
                return None;
            }

            let NodeName { role, id: node } = member.name();
            Some(if role == Role::Metadata {
                Defect::FullMetadataDisk { node, nodes }
            } else {
                Defect::FullStorageDisk(node)
            })
        })
    }

    /// Returns a defect if the newest backup on any storage node lacks committed entries.
    fn backup_behind(view: &ClusterView) -> Option<Defect> {
        let state = view.newest_state.as_ref()?;
        let newest_backup = view.storage.values().filter_map(|node| node.backup).max();
        let last = newest_backup.map(|backup| backup.last);

        let interval = Duration::from_millis(state.tables.backup_interval_ms?);
        (last < Some(state.applied.index)).then_some(Defect::BackupBehind { last, interval })
    }

    /// Finds the needed chunks whose replicas are all destroyed and reported as bad.
    fn lost_chunks(&self, view: &ClusterView) -> Result<Vec<Defect>, AnyError> {
        let Some(state) = &view.newest_state else { return Ok(Vec::new()) };

        // Read the logs and each disk at most once, and only if necessary.
        let bad_replicas = LazyCell::new(|| self.reported_bad_replicas());
        let mut intact_records = BTreeMap::new();

        let mut defects = Vec::new();
        for chunk_info in state.chunks.values() {
            // Parity is not needed while it is being built or removed.
            let is_parity = chunk_info.chunk.index.0 >= FIRST_PARITY_CHUNK;
            if is_parity && state.stage(chunk_info.chunk) != Some(CodingStage::Coded) {
                continue;
            }

            let key = RecordKey { chunk: chunk_info.chunk, epoch: chunk_info.epoch };
            let mut is_lost =
                chunk_info.holders.iter().all(|node| self.losses.contains(*node, &key))
                    && state.tables.has_named_user(key.chunk.blob.number)
                    && chunk_info.holders.iter().all(|node| bad_replicas.contains(&(*node, key)));

            // Confirm the loss on the disks, because a holder may have an intact replica again.
            for node in &chunk_info.holders {
                if is_lost && !intact_records.contains_key(node) {
                    let disk = self.machine(NodeName::storage(*node))?.disk().durable_copy();
                    intact_records.insert(*node, read_intact_records(&*disk.mount())?);
                }
                is_lost = is_lost && !intact_records[node].contains_key(&key);
            }

            if is_lost {
                defects.push(Defect::NoIntactCopy(key));
            }
        }

        Ok(defects)
    }

    /// Returns the replicas that a receipt in any Raft log reports as damaged or missing.
    fn reported_bad_replicas(&self) -> BTreeSet<(NodeId, RecordKey)> {
        let logs = self
            .cluster
            .metadata
            .iter()
            .map(|member| command_entries(&member.machine().disk().durable(), 0));

        let mut replicas = BTreeSet::new();
        for entry in logs.filter_map(Result::ok).flatten() {
            let Command::RecordReceipts(reports) = entry.command else { continue };
            for receipt in &reports.receipts {
                if matches!(
                    receipt.outcome,
                    OrderOutcome::SourceDamaged | OrderOutcome::SourceMissing
                ) {
                    replicas.insert((
                        reports.reporter,
                        RecordKey { chunk: receipt.chunk, epoch: receipt.epoch },
                    ));
                }
            }
        }

        replicas
    }
}
