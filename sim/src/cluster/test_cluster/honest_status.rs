//! Compares what `status` reports with what the simulator knows.
//!
//! The simulator looks for *defects* in the data of the machines: a chunk without an intact copy or with all copies on one host,
//! a metadata node whose log stays behind, a full disk, and backups that fall behind. The leader needs some time to notice a
//! defect. After that, its summary must not be healthy. The leader is only asked while there is a defect.

use super::TestCluster;
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::cluster::inspect::{ClusterView, whole_records};
use dfs_client::Client;
use dfs_core::health::Problem;
use dfs_core::id::{NodeId, NodeName, Role};
use dfs_core::meta::Command;
use dfs_core::wire::membership::OrderOutcome;
use dfs_core::wire::metadata::{ClusterSummary, Health, NodeMode};
use dfs_engine::chunk_store::inspect::RecordKey;
use dfs_engine::disk::Disk;
use dfs_engine::raft::inspect::command_entries;
use std::cell::{LazyCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// Name of the guarantee that `status` is not healthy while the cluster has a defect that it can know.
pub const STATUS_IS_HONEST: &str = "status-is-honest";

/// Time for which a defect must have lasted before the leader is asked, and between two requests.
const ASK_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum time for which the summary can stay healthy after that.
const HEALTHY_MAX: Duration = Duration::from_secs(20);
/// Maximum time to wait for a summary. There may be no leader.
const SUMMARY_WAIT: Duration = Duration::from_millis(500);
/// Time that a backup may take, in addition to two intervals.
const BACKUP_LATE: Duration = Duration::from_secs(2 * 60);
/// A disk with less free space is too full for new files or chunks, in bytes.
const FULL_BYTES: u64 = 56 * 1024 * 1024;

/// Something that the cluster must report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Defect {
    NoIntactCopy(RecordKey),
    /// The log of one of `nodes` metadata nodes ends with the entry `last`, although later ones are committed.
    StuckLog {
        node: NodeId,
        last: Option<u64>,
        nodes: usize,
    },
    /// The chunk should have several copies and has them on one host, although another host stays in the cluster.
    OnOneHost(RecordKey),
    /// The disk of one of `nodes` metadata nodes is nearly full.
    FullMetadataDisk {
        node: NodeId,
        nodes: usize,
    },
    FullStorageDisk(NodeId),
    /// No disk has a backup of the metadata after the one with the entry `last`, although later entries are committed.
    BackupBehind {
        last: Option<u64>,
        interval: Duration,
    },
}

impl Defect {
    /// Returns true if the summary should show this defect, and does not.
    fn is_hidden_by(self, summary: &ClusterSummary) -> bool {
        match self {
            Defect::NoIntactCopy(_) | Defect::OnOneHost(_) | Defect::BackupBehind { .. } => summary.is_healthy(),
            // After a recovery, the other nodes are no members until they have joined again.
            Defect::StuckLog { nodes, .. } | Defect::FullMetadataDisk { nodes, .. } => {
                summary.is_healthy() && nodes <= summary.metadata_nodes as usize
            }
            // The node may still have room in its segments. If it refuses chunks, the summary must say why.
            Defect::FullStorageDisk(node) => {
                let refusing =
                    summary.storage_troubled.iter().filter(|it| it.address.node == node && it.refuses_chunks);
                let is_named = |problem: &Problem| matches!(problem, Problem::StorageDisksFull(nodes) | Problem::StorageDisksHang(nodes) if nodes.contains(&node));
                refusing.map(|it| (it.health, it.mode)).eq([(Health::Alive, NodeMode::Active)])
                    && !summary.problems.iter().any(is_named)
            }
        }
    }

    /// Returns how long the defect may last before the leader is asked.
    fn patience(self) -> Duration {
        match self {
            Defect::BackupBehind { interval, .. } => 2 * interval + BACKUP_LATE,
            // A member looks at its disk every ten seconds, and the leader asks as often. The leader may change meanwhile.
            Defect::FullMetadataDisk { .. } => 4 * ASK_INTERVAL,
            Defect::NoIntactCopy(_) | Defect::StuckLog { .. } | Defect::OnOneHost(_) | Defect::FullStorageDisk(_) => {
                ASK_INTERVAL
            }
        }
    }
}

impl fmt::Display for Defect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Defect::NoIntactCopy(key) => write!(f, "chunk {key} has no intact copy"),
            Defect::StuckLog { node, last, .. } => {
                write!(f, "{} is stuck at entry {last:?}", NodeName::metadata(*node))
            }
            Defect::OnOneHost(key) => write!(f, "chunk {key} has all its copies on one host"),
            Defect::FullMetadataDisk { node, .. } => {
                write!(f, "the disk of {} is nearly full", NodeName::metadata(*node))
            }
            Defect::FullStorageDisk(node) => write!(f, "the disk of {} is full", NodeName::storage(*node)),
            Defect::BackupBehind { last, .. } => write!(f, "the newest backup ends with entry {last:?}"),
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct DefectTimes {
    ask_at: Instant,
    /// Since when all summaries have hidden the defect.
    healthy_since: Option<Instant>,
}

/// The defects of a cluster. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct KnownDefects(Rc<RefCell<BTreeMap<Defect, DefectTimes>>>);

impl KnownDefects {
    /// Asks the leader for its summary if a defect is due.
    ///
    /// # Errors
    /// The summary has hidden a defect for too long.
    pub async fn check_status(&self, client: &Client) -> Verdict {
        let now = Instant::now();
        if self.0.borrow().values().all(|times| times.ask_at > now) {
            return Ok(());
        }
        let summary = timeout(SUMMARY_WAIT, client.admin().status()).await.ok().and_then(Result::ok);
        for (defect, times) in self.0.borrow_mut().iter_mut().filter(|(_, times)| times.ask_at <= now) {
            let is_healthy = summary.as_ref().is_some_and(|summary| defect.is_hidden_by(summary));
            let healthy_since = is_healthy.then(|| times.healthy_since.unwrap_or(now));
            *times = DefectTimes { ask_at: now + ASK_INTERVAL, healthy_since };
            if let Some(time) = healthy_since.map(|since| now - since).filter(|time| *time >= HEALTHY_MAX) {
                let detail = format!("{defect}, and status has hidden that for {time:?}");
                return Err(Failure::correctness(STATUS_IS_HONEST, detail).into());
            }
        }
        Ok(())
    }
}

impl TestCluster {
    /// Returns the defects that the last check of the invariants has found.
    #[must_use]
    pub fn defects(&self) -> KnownDefects {
        self.defects.clone()
    }

    /// Updates the defects from the data that the invariants have just read.
    pub(super) fn find_defects(&self) -> Verdict {
        let view = self.invariants.view();
        let mut known = self.defects.0.borrow_mut();
        let mut found = TestCluster::stuck_logs(view);
        found.extend(self.lost_chunks(view)?);
        found.extend(TestCluster::chunks_on_one_host(view));
        found.extend(self.full_disks());
        found.extend(self.backup_behind(view));
        known.retain(|defect, _| found.contains(defect));
        self.tally.checked(STATUS_IS_HONEST, known.len() as u64);
        for defect in found {
            known
                .entry(defect)
                .or_insert(DefectTimes { ask_at: Instant::now() + defect.patience(), healthy_since: None });
        }
        Ok(())
    }

    fn stuck_logs(view: &ClusterView) -> BTreeSet<Defect> {
        let committed = view.newest_state.as_ref().map(|state| state.applied.index);
        let ends = view.metadata.iter().map(|(node, log)| (*node, log.last().map(|last| last.index)));
        ends.filter(|(_, last)| *last < committed)
            .map(|(node, last)| Defect::StuckLog { node, last, nodes: view.metadata.len() })
            .collect()
    }

    fn chunks_on_one_host(view: &ClusterView) -> Vec<Defect> {
        let Some(state) = &view.newest_state else { return Vec::new() };
        let (nodes, mut found) = (&state.tables.nodes, Vec::new());
        for known in state.chunks.values() {
            let mut places = known.holders.iter().filter_map(|node| Some(&nodes.get(node)?.location));
            let Some(place) = places.next().filter(|first| places.all(|place| place == *first)) else { continue };
            let blob = known.chunk.blob.number;
            if state
                .tables
                .blobs
                .get(&blob)
                .is_some_and(|blob| (2..=known.holders.len()).contains(&blob.copies().into()))
                && nodes.values().any(|node| node.mode.stays() && node.location != *place)
                && state.tables.has_named_user(blob)
            {
                found.push(Defect::OnOneHost(RecordKey { chunk: known.chunk, epoch: known.epoch }));
            }
        }
        found
    }

    fn full_disks(&self) -> impl Iterator<Item = Defect> {
        let nodes = self.cluster.metadata.len();
        self.cluster.members().filter_map(move |member| {
            member.machine().disk().mount().space().ok().filter(|space| space.available_bytes < FULL_BYTES)?;
            let NodeName { role, id: node } = member.name();
            Some(if role == Role::Metadata {
                Defect::FullMetadataDisk { node, nodes }
            } else {
                Defect::FullStorageDisk(node)
            })
        })
    }

    fn backup_behind(&self, view: &ClusterView) -> Option<Defect> {
        let state = view.newest_state.as_ref()?;
        let lists =
            self.cluster.storage.iter().filter_map(|member| member.machine().disk().durable().list("backups").ok());
        // The name of a backup contains the history number and the index of its last log entry.
        let newest = lists.flatten().filter(|name| name.ends_with(".backup")).max();
        let last = newest.and_then(|name| name.split(['-', '.']).nth(1)?.parse().ok());
        let interval = Duration::from_millis(state.tables.backup_interval_ms?);
        (last < Some(state.applied.index)).then_some(Defect::BackupBehind { last, interval })
    }

    fn lost_chunks(&self, view: &ClusterView) -> Result<Vec<Defect>, AnyError> {
        let Some(state) = &view.newest_state else { return Ok(Vec::new()) };
        let (mut lost, mut intact) = (Vec::new(), BTreeMap::new());
        // The logs and each disk are read at most once.
        let reported = LazyCell::new(|| self.reported_copies());
        for known in state.chunks.values() {
            let key = RecordKey { chunk: known.chunk, epoch: known.epoch };
            let mut is_lost = known.holders.iter().all(|node| self.losses.contains(*node, &key))
                && state.tables.has_named_user(key.chunk.blob.number)
                && known.holders.iter().all(|node| reported.contains(&(*node, key)));
            for node in &known.holders {
                if is_lost && !intact.contains_key(node) {
                    let disk = self.machine(NodeName::storage(*node))?.disk().durable_copy();
                    intact.insert(*node, whole_records(&*disk.mount())?);
                }
                is_lost = is_lost && !intact[node].contains_key(&key);
            }
            lost.extend(is_lost.then_some(Defect::NoIntactCopy(key)));
        }
        Ok(lost)
    }

    /// Returns the copies for which a Raft log has the report of their storage node that they are damaged or missing.
    fn reported_copies(&self) -> BTreeSet<(NodeId, RecordKey)> {
        let logs = self.cluster.metadata.iter().map(|member| command_entries(&member.machine().disk().durable(), 0));
        let mut reported = BTreeSet::new();
        for entry in logs.filter_map(Result::ok).flatten() {
            let Command::RecordReceipts(reports) = entry.command else { continue };
            for receipt in &reports.receipts {
                if matches!(receipt.outcome, OrderOutcome::SourceDamaged | OrderOutcome::SourceMissing) {
                    reported.insert((reports.reporter, RecordKey { chunk: receipt.chunk, epoch: receipt.epoch }));
                }
            }
        }
        reported
    }
}
