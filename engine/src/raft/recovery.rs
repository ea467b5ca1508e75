//! Recovers the metadata cluster on one node, after a majority of its members was lost for good.
//!
//! The state comes from the node's own files or from a backup. The node becomes the only member
//! with a vote, and the cluster begins a new history. The other nodes join again with empty data
//! directories.
//!
//! A recovery changes several files. A marker file exists meanwhile, and a node with this file does
//! not start.

use super::backup::{BackupContent, BackupDefect, BackupSource, RestoreProgress};
use super::codec::LogIdForm;
use super::inspect::LogPlace;
use super::log_store::{LogStore, ReadLog, SalvagedLog};
use super::state_machine::{self, StateMachine};
use super::types::{LogId, Member, MemberId, Membership, StoredMembership, Vote, log_id};
use super::wire::Introduction;
use super::{RaftOpenError, introductions, open_directory};
use crate::disk::Disk;
use crate::key_value::KeyValueStores;
use dfs_core::format::LevelRange;
use dfs_core::limit::RAFT_APPEND_BYTES_MAX;
use dfs_core::meta::{self, NodeRecord};
use dfs_core::model::RecoveryAdmin;
use dfs_core::model::token::TokenSecret;
use dfs_core::types::id::{ClusterId, History, NodeId, NodeName, Role};
use dfs_core::wire::NodeAddress;
use dfs_core::wire::metadata::{DescribeNode, NodeMode};
use dfs_transport::address::HostAddress;
use dfs_transport::peers::{ConnectionClass, Destination, Peers};
use dfs_transport::world::{Scope, World};
use futures_util::future::join_all;
use openraft::storage::RaftLogStorage;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A file that exists while a recovery is in progress, and after one was interrupted.
const MARKER: &str = "raft/recovering";
/// The number of terms that a recovery skips.
///
/// The old members may have used the next terms, or may still do so. Their entries must not be
/// mistaken for the recovered cluster's.
const SKIPPED_TERMS: u64 = 1 << 20;
/// The number of log indexes that a recovery skips, for the same reason as [`SKIPPED_TERMS`].
const SKIPPED_ENTRIES: u64 = 1 << 30;
/// How many storage nodes are asked for their history at once.
const ASKED_AT_ONCE: usize = 512;
/// Maximum time for a storage node to report its history.
const ASK_WITHIN: Duration = Duration::from_secs(3);
/// The marker's content if the recovery continues with the node's own metadata.
const OWN: u8 = b'O';
/// The marker's content if the recovery restores a backup.
const RESTORE: u8 = b'R';

/// Arguments of [`RecoverRaft::run`]. No Raft engine may use the data directory.
pub struct RecoverRaft<'w> {
    /// The node's clock, its source of randomness, and the scope that owns its tasks.
    pub world: &'w World,
    /// The id of this metadata node.
    pub node: NodeId,
    /// The address at which the other metadata nodes reach this one.
    pub address: SocketAddr,
    /// Further addresses at which other metadata nodes may be found.
    pub seeds: Vec<HostAddress>,
    /// Connections to other nodes, used to check that no other member still runs with its metadata.
    pub peers: Peers,
    /// The data directory of this node.
    pub disk: Arc<dyn Disk>,
    /// The key-value stores of this node.
    pub stores: Arc<dyn KeyValueStores>,
    /// The metadata to continue with.
    pub source: RecoverySource,
    /// The other metadata nodes that are known to have lost their disks for good.
    pub lost: BTreeSet<NodeId>,
    /// The cluster that this machine belongs to, if known. A backup of another one is refused.
    pub cluster: Option<ClusterId>,
    /// An administrator who is admitted to the recovered cluster at once.
    pub admin: Option<RecoveryAdmin>,
    /// The format levels of this build.
    pub levels: LevelRange,
}

/// The metadata with which a recovered cluster continues.
#[derive(Clone)]
pub enum RecoverySource {
    /// The metadata in the node's own data directory.
    Own,
    /// A backup file. The data directory must contain no metadata.
    Backup(BackupSource),
    /// Change nothing, and only report what [`RecoverySource::Own`] would recover.
    DryRun,
}

/// A summary of the recovered metadata, or of the metadata that a dry run found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveredState {
    /// The id of the cluster.
    pub cluster: ClusterId,
    /// The term and the index of the last log entry that was recovered. Later changes are lost.
    pub last: LogPlace,
    /// Number of files. A dry run does not count changes that are only in the log.
    pub files: u64,
    /// Number of uploads that were in progress. They have to start again.
    pub uploads: u64,
    /// The other metadata nodes, which have to join again.
    pub others: Vec<NodeAddress>,
    /// True if the node's Raft log was damaged, so that its latest changes may be missing.
    pub log_damaged: bool,
    /// The number of unusable bytes at the end of the backup.
    pub ignored_backup_bytes: u64,
    /// Number of storage nodes that did not report their history.
    ///
    /// Such a node refuses the recovered metadata if it saw an earlier recovery on a machine whose
    /// clock was ahead.
    pub silent_storage: usize,
    /// The cluster's latest issuer certificate in DER, or `None` if it does not sign certificates.
    pub issuer: Option<Vec<u8>>,
    /// The names of the hosts that have joined.
    pub hosts: Vec<String>,
}

/// Why the metadata cannot be recovered.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The data directory contains no metadata, and no backup was given.
    #[error("there is no metadata in the data directory")]
    Nothing,
    /// A backup was given, but the data directory contains metadata.
    #[error("the data directory already contains metadata")]
    NotEmpty,
    /// The data directory contains a part of the metadata that cannot be used without the rest.
    #[error("the metadata in the data directory is incomplete")]
    Incomplete,
    /// The restore of a backup was interrupted, and no backup was given this time.
    #[error("restoring a backup was interrupted; run the command again with a backup")]
    RestoreInterrupted,
    /// Another metadata node runs and has its metadata.
    #[error("{} is running and has its metadata", NodeName::metadata(*.0))]
    OtherRuns(NodeId),
    /// These metadata nodes do not respond, and are not known to be lost.
    #[error("{} not respond", names(.0))]
    Silent(Vec<NodeId>),
    /// The backup is incomplete or damaged, or lacks the requested log entry.
    #[error(transparent)]
    Backup(#[from] BackupDefect),
    /// The backup belongs to a different cluster than [`RecoverRaft::cluster`].
    #[error("this is a backup of another cluster")]
    OtherCluster,
    /// Another build wrote the backup, in a format that this build does not know.
    #[error("cannot restore the backup: {0}")]
    BackupFormat(io::Error),
    /// The data directory belongs to another node, or cannot be used.
    #[error(transparent)]
    Open(#[from] RaftOpenError),
    /// The disk or a key-value store failed.
    #[error("the disk failed: {0}")]
    Storage(#[from] io::Error),
}

/// Returns true if a recovery was interrupted.
pub(super) fn is_interrupted(disk: &dyn Disk) -> io::Result<bool> {
    Ok(read_marker(disk)?.is_some())
}

/// Returns the kind of the interrupted recovery ([`OWN`] or [`RESTORE`]), or `None` if there is
/// none.
fn read_marker(disk: &dyn Disk) -> io::Result<Option<u8>> {
    let file = match disk.open(MARKER) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file?,
    };

    // An empty marker file counts as `OWN`.
    let mut kind = [OWN];
    file.read_at(0, &mut kind)?;
    Ok(Some(kind[0]))
}

impl RecoverRaft<'_> {
    /// Recovers the metadata. The node can then be started as usual.
    ///
    /// # Errors
    /// [`RecoveryError`]. After a disk failure, repeat the recovery. Other errors leave the data
    /// directory unchanged.
    pub async fn run(self) -> Result<RecoveredState, RecoveryError> {
        let source = self.source.clone();
        let is_restore = matches!(source, RecoverySource::Backup(_));
        self.undo_interrupted_restore(is_restore).await?;
        if !is_restore && !self.has_files().await? {
            return Err(RecoveryError::Nothing);
        }

        let machine = StateMachine::open(
            &self.world.scope,
            self.disk.clone(),
            self.stores.clone(),
            self.levels,
        )
        .await?;
        let members = machine.position().await?.membership;
        let SalvagedLog { log, problem } = self.salvage_log().await?;
        let log_damaged = problem.is_some();
        let applied_before = machine.applied();
        let last_logged = log.as_ref().and_then(|log| log.head.last);

        // Check the source, create the marker file, and then load the metadata into the state.
        let mut ignored_backup_bytes = 0;
        match &source {
            RecoverySource::DryRun => {}
            RecoverySource::Own => {
                self.check_log(&machine, log.as_ref())?;
                self.check_others(&members).await?;
                self.write_marker(OWN).await?;
                self.replay(&machine, log).await?;
            }
            RecoverySource::Backup(backup) => {
                if machine.applied().is_some() || last_logged.is_some() {
                    return Err(RecoveryError::NotEmpty);
                }
                let reader = backup.clone();
                let levels = self.levels;
                let content =
                    self.blocking(move || reader.check(levels).map_err(invalid_backup)).await??;
                self.check_others(&content.members).await?;
                self.write_marker(RESTORE).await?;
                restore(&self.world.scope, &machine, backup, &content).await?;
                ignored_backup_bytes = content.ignored_bytes;
            }
        }

        // Read the values for the summary.
        let view = machine.view();
        let position = machine.position().await?;
        let (Some(last), Some((cluster, _))) =
            (position.last, meta::cluster(&view).map_err(io::Error::other)?)
        else {
            // The state contains no cluster. Remove the marker so that the node can start again,
            // unless the replay applied entries, which may be uncommitted.
            if matches!(source, RecoverySource::Own) && machine.applied() == applied_before {
                self.remove_marker().await?;
            }
            return Err(RecoveryError::Nothing);
        };
        let counters = meta::counters(&view).map_err(io::Error::other)?;
        let storage_nodes = meta::all_nodes(&view).map_err(io::Error::other)?;
        let issuer = meta::issuer_certificate(&view).map_err(io::Error::other)?;
        let hosts = meta::host_names(&view).map_err(io::Error::other)?;
        drop(view);

        // Undo the restore if the backup turns out to belong to another cluster.
        if is_restore && self.cluster.is_some_and(|own| own != cluster.id) {
            drop(machine.close());
            let disk = self.disk.clone();
            let stores = self.stores.clone();
            self.blocking(move || Ok(remove_metadata(&*disk, &*stores)?)).await?;
            self.remove_marker().await?;
            return Err(RecoveryError::OtherCluster);
        }

        let others = position.membership.nodes().filter(|(id, _)| id.node != self.node);
        let others: BTreeMap<NodeId, Member> =
            others.map(|(id, member)| (id.node, *member)).collect();
        let addresses = others
            .iter()
            .map(|(node, member)| NodeAddress { node: *node, address: member.address });
        let mut summary = RecoveredState {
            cluster: cluster.id,
            // Consider the log's end too, because a dry run does not apply the log.
            last: last_logged.max(Some(LogIdForm::from(last))).unwrap_or(last.into()).into(),
            files: counters.files,
            uploads: counters.open_uploads,
            others: addresses.collect(),
            log_damaged,
            ignored_backup_bytes,
            silent_storage: 0,
            issuer,
            hosts,
        };

        // Each recovery starts a new history (generation) of the metadata. It must be later than
        // any that the storage nodes have seen.
        if !matches!(source, RecoverySource::DryRun) {
            let storage_nodes: Vec<NodeRecord> =
                storage_nodes.into_iter().filter(|node| node.mode != NodeMode::Removed).collect();
            let histories = self.histories_of(&storage_nodes, cluster.id).await;
            summary.silent_storage = storage_nodes.len() - histories.len();

            let history = cluster.history.next(
                histories,
                self.world.wall_clock.now(),
                self.world.entropy.number(),
            );
            self.begin_history(&machine, history, last, others).await?;
        }

        drop(machine.close());
        Ok(summary)
    }

    /// Removes the partial metadata that an interrupted restore of a backup left behind.
    ///
    /// If there is such metadata, fails unless this recovery also restores a backup (`is_restore`).
    async fn undo_interrupted_restore(&self, is_restore: bool) -> Result<(), RecoveryError> {
        let disk = self.disk.clone();
        let stores = self.stores.clone();

        self.blocking(move || match read_marker(&*disk)? {
            Some(RESTORE) if is_restore => {
                remove_metadata(&*disk, &*stores).map_err(RecoveryError::from)
            }
            Some(RESTORE) => Err(RecoveryError::RestoreInterrupted),
            _ => Ok(()),
        })
        .await
    }

    /// Returns true if the data directory has Raft files. A disk that is not mounted has none.
    async fn has_files(&self) -> Result<bool, RecoveryError> {
        let disk = self.disk.clone();
        self.blocking(move || match disk.list(super::DIRECTORY) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            names => Ok(!names?.is_empty()),
        })
        .await
    }

    /// Reads the log up to the first damage.
    async fn salvage_log(&self) -> Result<SalvagedLog, RecoveryError> {
        let disk = self.disk.clone();
        self.blocking(move || Ok(ReadLog::salvage(&*disk).map_err(RaftOpenError::from)?)).await
    }

    /// Checks that the log, if any, belongs to this node, and that the state has applied every
    /// entry that the log has purged.
    fn check_log(
        &self,
        machine: &StateMachine,
        log: Option<&ReadLog>,
    ) -> Result<(), RecoveryError> {
        let Some(head) = log.map(|log| log.head) else { return Ok(()) };
        if head.node != self.node {
            return Err(RaftOpenError::OtherNode { found: head.node }.into());
        }
        if head.purged.map(|purged| purged.index) > machine.applied() {
            return Err(RecoveryError::Incomplete);
        }

        Ok(())
    }

    /// Brings the state up to date with the log.
    async fn replay(
        &self,
        machine: &StateMachine,
        log: Option<ReadLog>,
    ) -> Result<(), RecoveryError> {
        let Some(log) = log.map(Arc::new) else { return Ok(()) };

        loop {
            let reader = log.clone();
            let disk = self.disk.clone();
            let first = machine.applied().map_or(0, |applied| applied + 1);
            let entries = self
                .blocking(move || Ok(reader.page(&*disk, first, RAFT_APPEND_BYTES_MAX)?))
                .await?;
            if entries.is_empty() {
                return Ok(());
            }
            machine.catch_up(entries).await?;
        }
    }

    /// Checks that every other member has lost its metadata, or is declared lost.
    ///
    /// A member that still has its metadata would exit when it meets the recovered node.
    async fn check_others(&self, members: &StoredMembership) -> Result<(), RecoveryError> {
        let other_members = members.nodes().filter(|(id, _)| id.node != self.node);
        let (nodes, addresses): (BTreeSet<NodeId>, BTreeSet<SocketAddr>) =
            other_members.map(|(id, member)| (id.node, member.address)).unzip();
        let seeds = self.peers.resolve(&self.seeds).await;
        let addresses = addresses.into_iter().chain(seeds).filter(|other| *other != self.address);

        // Probe all addresses. A node that reports a cluster id still has its metadata.
        let own = Introduction::without_log(self.node, self.address);
        let mut running_nodes =
            introductions::find_running(&self.peers, &own, addresses.collect()).await;
        running_nodes.remove(&self.node);
        if let Some(other) = running_nodes.values().find(|other| other.cluster.is_some()) {
            return Err(RecoveryError::OtherRuns(other.member.node));
        }

        // The operator must have declared every node that did not respond as `lost`.
        let silent_nodes = nodes
            .into_iter()
            .filter(|node| !running_nodes.contains_key(node) && !self.lost.contains(node));
        let silent_nodes: Vec<NodeId> = silent_nodes.collect();
        if silent_nodes.is_empty() { Ok(()) } else { Err(RecoveryError::Silent(silent_nodes)) }
    }

    /// Asks storage nodes which history of the metadata they belong to. Each recovery starts a new
    /// one.
    ///
    /// Omits nodes that do not respond or belong to another cluster.
    async fn histories_of(&self, nodes: &[NodeRecord], cluster: ClusterId) -> Vec<History> {
        let mut histories = Vec::new();
        for nodes in nodes.chunks(ASKED_AT_ONCE) {
            let deadline = Instant::now() + ASK_WITHIN;
            let ask = async |node: &NodeRecord| {
                let to = Destination {
                    address: node.address,
                    role: Role::Storage,
                    node: Some(node.node),
                };
                let description = self
                    .peers
                    .call(&to, ConnectionClass::Control, &DescribeNode {}, deadline)
                    .await;
                description
                    .ok()?
                    .cluster
                    .filter(|identity| identity.id == cluster)
                    .map(|identity| identity.history)
            };
            histories.extend(join_all(nodes.iter().map(ask)).await.into_iter().flatten());
        }

        histories
    }

    /// Completes the recovery by starting `history`, a new generation of the metadata.
    ///
    /// This node becomes the only voter, with a new Raft log that continues after the entry `last`.
    /// The `others` become learners.
    async fn begin_history(
        &self,
        machine: &StateMachine,
        history: History,
        last: LogId,
        others: BTreeMap<NodeId, Member>,
    ) -> Result<(), RecoveryError> {
        let log_number = self.world.entropy.number();
        let own_id = MemberId { node: self.node, log: log_number };
        // List the other nodes with the placeholder log 0. The leader later asks them for their
        // real logs.
        let members = others.into_iter().map(|(node, member)| (MemberId { node, log: 0 }, member));
        let members =
            members.chain([(own_id, Member { address: self.address })]).collect::<BTreeMap<_, _>>();
        let members =
            Membership::new(vec![BTreeSet::from([own_id])], members).map_err(io::Error::other)?;

        // Skip far ahead in terms and indexes, so that the old members' entries cannot be mistaken
        // for new ones.
        let term = (last.leader_id.term + SKIPPED_TERMS).max(history.number());
        let entry = log_id(term, last.index + SKIPPED_ENTRIES);
        let secret = TokenSecret(self.world.entropy.bytes());
        machine
            .begin_history(
                history,
                secret,
                self.world.wall_clock.now(),
                self.admin.clone(),
                entry,
                members,
            )
            .await?;

        let log = LogStore::replace(
            &self.world.scope,
            self.node,
            self.disk.clone(),
            log_number,
            Some(entry),
        )
        .await;
        log.map_err(RaftOpenError::from)?.save_vote(&Vote::new(term, own_id)).await?;
        self.remove_marker().await
    }

    /// Removes the file that marks a recovery as in progress, so that the node can start again.
    async fn remove_marker(&self) -> Result<(), RecoveryError> {
        let disk = self.disk.clone();
        self.blocking(move || {
            disk.remove(MARKER)?;
            Ok(disk.sync_directory(super::DIRECTORY)?)
        })
        .await
    }

    /// Durably creates the file that marks a recovery as in progress.
    ///
    /// It contains `kind` ([`OWN`] or [`RESTORE`]), so that the next recovery can clean up if this
    /// one is interrupted.
    async fn write_marker(&self, kind: u8) -> Result<(), RecoveryError> {
        let disk = self.disk.clone();
        self.blocking(move || {
            open_directory(&*disk)?;
            let file = disk.open_or_create(MARKER)?;
            file.write_at(0, &[IoSlice::new(&[kind])])?;
            file.sync_data()?;
            Ok(disk.sync_directory(super::DIRECTORY)?)
        })
        .await
    }

    /// Runs blocking work on another thread.
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, RecoveryError> + Send + 'static,
    ) -> Result<T, RecoveryError> {
        self.world.scope.blocking(work).await.map_err(io::Error::from)?
    }
}

/// Restores a backup into an empty data directory as a recovery does, but begins no new history.
///
/// The state can then be inspected. No node can start with it.
///
/// # Errors
/// The backup cannot be restored as requested, or the disk fails.
pub async fn restore_for_inspection(
    scope: &Scope,
    disk: Arc<dyn Disk>,
    stores: Arc<dyn KeyValueStores>,
    backup: &BackupSource,
    levels: LevelRange,
) -> Result<(), RecoveryError> {
    let reader = backup.clone();
    let check = scope.blocking(move || reader.check(levels)).await.map_err(io::Error::from)?;
    let content = check.map_err(invalid_backup)??;

    let machine = StateMachine::open(scope, disk, stores, levels).await?;
    restore(scope, &machine, backup, &content).await?;
    drop(machine.close());
    Ok(())
}

/// Fills the empty state from a backup.
async fn restore(
    scope: &Scope,
    machine: &StateMachine,
    backup: &BackupSource,
    content: &BackupContent,
) -> Result<(), RecoveryError> {
    if let Some(snapshot) = backup.snapshot(content) {
        (backup.progress)(RestoreProgress::LoadingSnapshot);
        machine.restore(snapshot).await?;
    }

    let mut cursor = content.first_entries;
    let first_index = cursor.next_index;
    let entry_count = content.last + 1 - first_index;
    while cursor.next_index <= content.last {
        let percent = (cursor.next_index - first_index) * 100 / entry_count;
        (backup.progress)(RestoreProgress::Applying(percent));

        let reader = backup.clone();
        let (mut entries, next) =
            scope.blocking(move || reader.entries_at(cursor)).await.map_err(io::Error::from)??;
        entries.retain(|entry| entry.log_id.index <= content.last);
        machine.catch_up(entries).await?;
        cursor = next;
    }

    (backup.progress)(RestoreProgress::Finishing);
    Ok(())
}

/// Removes the snapshot and the state that an unfinished restore left behind.
fn remove_metadata(disk: &dyn Disk, stores: &dyn KeyValueStores) -> io::Result<()> {
    for name in disk.list(super::DIRECTORY)? {
        let path = format!("{}/{name}", super::DIRECTORY);
        if path == state_machine::SNAPSHOT || path == state_machine::POINTER {
            disk.remove(&path)?;
        }
    }

    for name in stores.names().map_err(io::Error::other)? {
        if state_machine::is_state_store(&name) {
            stores.remove(&name).map_err(io::Error::other)?;
        }
    }

    Ok(())
}

/// Formats node names with a matching verb, such as `metadata-2 does`.
fn names(nodes: &[NodeId]) -> String {
    let names: Vec<String> =
        nodes.iter().map(|node| NodeName::metadata(*node).to_string()).collect();
    format!("{} {}", names.join(" and "), if nodes.len() == 1 { "does" } else { "do" })
}

/// Classifies an error from the verification of a backup.
fn invalid_backup(error: io::Error) -> RecoveryError {
    match error.kind() {
        io::ErrorKind::Unsupported => RecoveryError::BackupFormat(error),
        _ => error.into(),
    }
}
