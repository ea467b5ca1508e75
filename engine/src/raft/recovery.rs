//! Recovers the metadata cluster on one node, after a majority of its members was lost for good.
//!
//! The state comes from the node's own files or from a backup. The node becomes the only member
//! with a vote, and the cluster begins a new history. The other nodes join again with empty data
//! directories.
//!
//! A recovery changes several files. A marker file exists meanwhile, and a node with this file does
//! not start.

mod selection;
mod survey;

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
use dfs_core::model::encryption::EncryptionKey;
use dfs_core::model::token::TokenSecret;
use dfs_core::model::{KeySecret, PrivateKey, RecoveryAdmin};
use dfs_core::operator::survey::{Candidate, Doubt, Survey};
use dfs_core::types::backup::BackupId;
use dfs_core::types::id::{ClusterId, History, NodeId, NodeName};
use dfs_core::wire::NodeAddress;
use dfs_core::wire::metadata::{ListedBackup, Roster};
use dfs_metadata as meta;
use dfs_transport::address::HostAddress;
use dfs_transport::cipher;
use dfs_transport::endpoint::Endpoint;
use dfs_transport::exchange::CallError;
use dfs_transport::peers::{Destination, Peers};
use dfs_transport::world::{Scope, World};
use openraft::storage::RaftLogStorage;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::sync::Arc;

/// A file that exists while a recovery is in progress, and after one was interrupted.
const MARKER: &str = "raft/recovering";
/// The number of terms that a recovery skips.
///
/// The old members may have used the next terms, or may still do so. Their entries must not be
/// mistaken for the recovered cluster's.
const SKIPPED_TERMS: u64 = 1 << 20;
/// The number of log indexes that a recovery skips, for the same reason as [`SKIPPED_TERMS`].
const SKIPPED_ENTRIES: u64 = 1 << 30;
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
    /// The endpoint at which storage nodes may look for their leader.
    pub endpoint: Endpoint,
    /// The connections of `endpoint` to other nodes.
    pub peers: Peers,
    /// The data directory of this node.
    pub disk: Arc<dyn Disk>,
    /// The key-value stores of this node.
    pub stores: Arc<dyn KeyValueStores>,
    /// What the operator asked for.
    pub request: RecoveryRequest,
    /// The format levels of this build.
    pub levels: LevelRange,
}

/// What an operator asks of a recovery.
#[derive(Clone)]
pub struct RecoveryRequest {
    /// The metadata to continue with.
    pub source: RecoverySource,
    /// True if `source` may be older than the newest metadata that the recovery finds.
    pub allows_older: bool,
    /// False if no backup may be restored, because the cluster could not sign certificates then.
    pub may_restore: bool,
    /// The wrapping key that the recovery key yields. Only an encrypted cluster's backup needs it.
    pub wrapping_key: Option<EncryptionKey>,
    /// The recovery key, which decrypts the secret of the access keys in a backup.
    pub root_key: Option<PrivateKey>,
    /// True if that secret is to be replaced, which ends all access keys.
    pub replaces_key_secret: bool,
    /// Storage nodes to ask, in addition to those that the recovery finds.
    pub storage: Vec<Destination>,
    /// The other metadata nodes that are known to have lost their disks for good.
    pub lost: BTreeSet<NodeId>,
    /// The cluster that this machine belongs to, if known. A backup of another one is refused.
    pub cluster: Option<ClusterId>,
    /// An administrator who is admitted to the recovered cluster at once.
    pub admin: Option<RecoveryAdmin>,
    /// Receives the progress of restoring a storage node's backup. It is called often.
    pub progress: Arc<dyn Fn(RestoreProgress) + Send + Sync>,
}

impl RecoveryRequest {
    /// Returns a request to recover from `source`, which must be the newest metadata.
    #[must_use]
    pub fn new(source: RecoverySource) -> RecoveryRequest {
        RecoveryRequest {
            source,
            allows_older: false,
            may_restore: true,
            wrapping_key: None,
            root_key: None,
            replaces_key_secret: false,
            storage: Vec::new(),
            lost: BTreeSet::new(),
            cluster: None,
            admin: None,
            progress: Arc::new(|_| ()),
        }
    }
}

/// The metadata with which a recovered cluster continues.
///
/// To restore a backup, the data directory must contain no metadata.
#[derive(Clone)]
pub enum RecoverySource {
    /// The newest metadata, if there is no doubt about it.
    Newest,
    /// The metadata in the node's own data directory.
    Own,
    /// A storage node's backup, or this node's own metadata.
    Node {
        /// The node that has the metadata.
        node: NodeName,
        /// One of the node's backups. The default is its newest.
        backup: Option<BackupId>,
        /// The last log entry to restore from the backup. By default, all are restored.
        until: Option<u64>,
    },
    /// A backup file.
    Backup(BackupSource),
    /// Change nothing, and report the candidates as [`RecoveryError::Undecided`].
    DryRun,
}

/// The history that a recovery starts.
pub(super) struct NewHistory {
    pub history: History,
    /// The last log entry of the previous history that counts as recovered.
    pub last_entry: u64,
    /// The wrapping key, for an encrypted cluster whose state came from a backup.
    pub wrapping_key: Option<EncryptionKey>,
    /// The secret of the access keys, unless the state keeps its own or cannot get it back.
    pub key_secret: Option<KeySecret>,
}

/// The open state of the data directory. Dropping it closes the state.
struct LoadedState {
    machine: StateMachine,
    log_damaged: bool,
    ignored_backup_bytes: u64,
}

impl LoadedState {
    async fn roster(&self) -> io::Result<Roster> {
        let members = addresses(&self.machine.position().await?.membership);
        let entry = self.machine.applied().unwrap_or(0);
        meta::roster(&self.machine.view(), entry, members).map_err(io::Error::other)
    }
}

impl Drop for LoadedState {
    fn drop(&mut self) {
        drop(self.machine.close());
    }
}

/// A summary of the recovered metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveredState {
    /// The id of the cluster.
    pub cluster: ClusterId,
    /// The term and the index of the last log entry that was recovered. Later changes are lost.
    pub last: LogPlace,
    /// Number of files.
    pub files: u64,
    /// Number of uploads that were in progress. They have to start again.
    pub uploads: u64,
    /// The other metadata nodes, which have to join again.
    pub others: Vec<NodeAddress>,
    /// True if the node's Raft log was damaged, so that its latest changes may be missing.
    pub log_damaged: bool,
    /// The number of unusable bytes at the end of the backup.
    pub ignored_backup_bytes: u64,
    /// The candidates and the silent storage nodes.
    ///
    /// A silent node refuses the recovered metadata if it saw an earlier recovery on a machine
    /// whose clock was ahead.
    pub survey: Survey,
    /// The backups, of any history, that have changes which the recovered metadata lacks.
    pub unrestored: Vec<Candidate>,
    /// The cluster's latest issuer certificate in DER, or `None` if it does not sign certificates.
    pub issuer: Option<Vec<u8>>,
    /// The names of the hosts that have joined.
    pub hosts: Vec<String>,
    /// True if access keys or providers were made with a secret that the cluster no longer has.
    pub lacks_key_secret: bool,
}

/// Why the metadata cannot be recovered.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The data directory contains no metadata, and no backup was given or found.
    #[error("there is no metadata in the data directory, and no backup was found")]
    Nothing,
    /// The operator must choose among the candidates.
    #[error("{0}")]
    Undecided(Doubt, Box<Survey>),
    /// The newest metadata is a backup, but the data directory contains metadata.
    #[error("the storage nodes have a newer backup than the metadata in the data directory")]
    Outdated,
    /// A backup is needed, but [`RecoveryRequest::may_restore`] is false.
    #[error("a backup does not contain the cluster's certificate signing key")]
    NeedsKey,
    /// The backup is encrypted, and there is no [`RecoveryRequest::wrapping_key`].
    #[error("the backup is encrypted")]
    Encrypted,
    /// The backup was encrypted with another key than [`RecoveryRequest::wrapping_key`].
    #[error("the backup was encrypted for another recovery key")]
    WrongKey,
    /// A storage node did not send its backup.
    #[error("the download failed: {0}")]
    Download(#[from] CallError),
    /// A backup was given, but the data directory contains metadata.
    #[error("the data directory already contains metadata")]
    NotEmpty,
    /// The data directory contains a part of the metadata that cannot be used without the rest.
    #[error("the metadata in the data directory is incomplete")]
    Incomplete,
    /// Another metadata node runs and has its metadata.
    #[error("{} is running and has its metadata", NodeName::metadata(*.0))]
    OtherRuns(NodeId),
    /// These metadata nodes do not respond, and are not known to be lost.
    #[error("{} not respond", names(.0))]
    Silent(Vec<NodeId>),
    /// The backup is incomplete or damaged, or lacks the requested log entry.
    #[error(transparent)]
    Backup(#[from] BackupDefect),
    /// The backup belongs to a different cluster than [`RecoveryRequest::cluster`].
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
        let outcome = self.select().await;

        // Ignore the result: there is usually no such file, and a leftover does no harm.
        let disk = self.disk.clone();
        let _ = self.blocking(move || Ok(disk.remove(selection::DOWNLOAD)?)).await;

        let (state, survey) = outcome?;
        self.finish(state, survey).await
    }

    /// Starts a new history with the loaded state, and summarises the result.
    async fn finish(
        &self,
        state: LoadedState,
        survey: Survey,
    ) -> Result<RecoveredState, RecoveryError> {
        let machine = &state.machine;
        let position = machine.position().await?;
        let view = machine.view();
        let (Some(last), Some((cluster, _))) =
            (position.last, meta::cluster(&view).map_err(io::Error::other)?)
        else {
            return Err(RecoveryError::Nothing);
        };
        let counters = meta::counters(&view).map_err(io::Error::other)?;
        let issuer = meta::issuer_certificate(&view).map_err(io::Error::other)?;
        let hosts = meta::host_names(&view).map_err(io::Error::other)?;
        let mut ancestry = meta::ancestry(&view).map_err(io::Error::other)?;
        let key_secret = self.key_secret(&view)?;
        let lacks_key_secret =
            meta::recovery::loses_key_secret(&view, key_secret).map_err(io::Error::other)?;
        drop(view);

        // Each recovery starts a new history (generation) of the metadata. It must be later than
        // any that the storage nodes have seen.
        let history = cluster.history.next(
            survey.histories.iter().copied(),
            self.world.wall_clock.now(),
            self.world.entropy.number(),
        );
        let last_entry = survey.last_recovered_entry(BackupId::new(cluster.history, last.index));
        let mut others = addresses(&position.membership);
        others.retain(|other| other.node != self.node);
        let wrapping_key = self.request.wrapping_key;
        let new = NewHistory { history, last_entry, wrapping_key, key_secret };
        self.begin_history(machine, new, last, &others).await?;

        ancestry.add(BackupId::new(cluster.history, last_entry));
        let mut unrestored = survey.candidates.clone();
        unrestored
            .retain(|other| !other.is_own() && ancestry.is_exceeded_by(history, other.backup.id));

        Ok(RecoveredState {
            cluster: cluster.id,
            last: LogIdForm::from(last).into(),
            files: counters.files,
            uploads: counters.open_uploads,
            others,
            log_damaged: state.log_damaged,
            ignored_backup_bytes: state.ignored_backup_bytes,
            survey,
            unrestored,
            issuer,
            hosts,
            lacks_key_secret,
        })
    }

    /// Returns the secret of the access keys that the recovered state should get, if any.
    fn key_secret(&self, view: &dyn meta::StateReader) -> io::Result<Option<KeySecret>> {
        if self.request.replaces_key_secret {
            return Ok(Some(KeySecret(self.world.entropy.bytes())));
        }

        let sealed = meta::recovery::sealed_key_secret(view).map_err(io::Error::other)?;
        let keys = self.request.root_key.zip(sealed);
        Ok(keys.and_then(|(root, sealed)| cipher::open_with_root(root, sealed)).map(KeySecret))
    }

    async fn open_state(&self) -> Result<LoadedState, RecoveryError> {
        let disk = self.disk.clone();
        let stores = self.stores.clone();
        let machine = StateMachine::open(&self.world.scope, disk, stores, self.levels).await?;
        Ok(LoadedState { machine, log_damaged: false, ignored_backup_bytes: 0 })
    }

    /// Describes the metadata in the data directory without changing it. `None` if there is none.
    async fn inspect_own(&self) -> Result<Option<(Candidate, Roster)>, RecoveryError> {
        if !self.may_have_metadata().await? {
            return Ok(None);
        }

        let state = self.open_state().await?;
        let SalvagedLog { log, problem } = self.salvage_log().await?;
        let last_applied = state.machine.position().await?.last.map(LogIdForm::from);
        let Some(last) = log.and_then(|log| log.head.last).max(last_applied) else {
            return Ok(None);
        };

        let LogPlace { term, index } = last.into();
        let roster = state.roster().await?;
        let counters = meta::counters(&state.machine.view()).map_err(io::Error::other)?;
        let is_old_copy = counters.history.outdated_by.is_some();
        let note = match problem {
            _ if is_old_copy => "an old copy that lacks committed changes".to_owned(),
            Some(_) => format!("term {term}; its Raft log is damaged"),
            None => format!("term {term}, about {} files", counters.files),
        };

        // The log of an old copy has grown since, so its length means nothing.
        let entry = if is_old_copy { 0 } else { index };
        let id = BackupId { entry, ..roster.as_of };
        let candidate = Candidate {
            node: NodeName::metadata(self.node),
            address: self.address,
            host: None,
            backup: ListedBackup { id, last_change: entry, bytes: 0 },
            is_usable: !is_old_copy,
            note,
        };
        Ok(Some((candidate, roster)))
    }

    /// Brings the node's own state up to date with its log.
    async fn load_own(&self) -> Result<LoadedState, RecoveryError> {
        let mut state = self.open_state().await?;
        let SalvagedLog { log, problem } = self.salvage_log().await?;
        state.log_damaged = problem.is_some();

        self.check_log(&state.machine, log.as_ref())?;
        self.check_others(&state.roster().await?.members).await?;
        self.write_marker(OWN).await?;
        let applied_before = state.machine.applied();
        self.replay(&state.machine, log).await?;

        // Without a cluster, the recovery will fail. Let the node start again, unless the replay
        // applied entries, which may be uncommitted.
        let cluster = meta::cluster(&state.machine.view()).map_err(io::Error::other)?;
        if cluster.is_none() && state.machine.applied() == applied_before {
            self.remove_marker().await?;
        }
        Ok(state)
    }

    /// Verifies a backup, and restores it into the empty data directory. A failure undoes that.
    async fn load_backup(&self, backup: &BackupSource) -> Result<LoadedState, RecoveryError> {
        let reader = backup.clone();
        let levels = self.levels;
        let content = self.blocking(move || reader.check(levels).map_err(invalid_backup)).await??;
        let key = self.request.wrapping_key;
        if !content.opens_with(key) {
            return Err(key.map_or(RecoveryError::Encrypted, |_| RecoveryError::WrongKey));
        }
        self.check_others(&addresses(&content.members)).await?;

        self.undo_interrupted_restore().await?;
        let mut state = self.open_state().await?;
        self.write_marker(RESTORE).await?;
        state.ignored_backup_bytes = content.ignored_bytes;

        let load = async {
            restore(&self.world.scope, &state.machine, backup, &content, key).await?;
            let cluster = meta::cluster(&state.machine.view()).map_err(io::Error::other)?;
            let (cluster, _) = cluster.ok_or(RecoveryError::Nothing)?;

            let is_foreign = self.request.cluster.is_some_and(|own| own != cluster.id);
            if is_foreign { Err(RecoveryError::OtherCluster) } else { Ok(()) }
        };
        if let Err(error) = load.await {
            self.discard(state).await?;
            return Err(error);
        }
        Ok(state)
    }

    /// Removes a restored backup from the data directory.
    async fn discard(&self, state: LoadedState) -> Result<(), RecoveryError> {
        drop(state);
        self.undo_interrupted_restore().await?;
        self.remove_marker().await
    }

    /// Removes the metadata that an unfinished restore of a backup left behind.
    async fn undo_interrupted_restore(&self) -> Result<(), RecoveryError> {
        let disk = self.disk.clone();
        let stores = self.stores.clone();

        self.blocking(move || match read_marker(&*disk)? {
            Some(RESTORE) => Ok(remove_metadata(&*disk, &*stores)?),
            _ => Ok(()),
        })
        .await
    }

    /// Returns true if the data directory has Raft files that are not from an unfinished restore.
    ///
    /// A disk that is not mounted has none.
    async fn may_have_metadata(&self) -> Result<bool, RecoveryError> {
        let disk = self.disk.clone();
        self.blocking(move || match disk.list(super::DIRECTORY) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            names => Ok(!names?.is_empty() && read_marker(&*disk)? != Some(RESTORE)),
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
    async fn check_others(&self, members: &[NodeAddress]) -> Result<(), RecoveryError> {
        let other_members = members.iter().filter(|member| member.node != self.node);
        let (nodes, addresses): (BTreeSet<NodeId>, BTreeSet<SocketAddr>) =
            other_members.map(|member| (member.node, member.address)).unzip();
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
            .filter(|node| !running_nodes.contains_key(node) && !self.request.lost.contains(node));
        let silent_nodes: Vec<NodeId> = silent_nodes.collect();
        if silent_nodes.is_empty() { Ok(()) } else { Err(RecoveryError::Silent(silent_nodes)) }
    }

    /// Completes the recovery by starting a `new` generation of the metadata.
    ///
    /// This node becomes the only voter, with a new Raft log that continues after the entry `last`.
    /// The `others` become learners.
    async fn begin_history(
        &self,
        machine: &StateMachine,
        new: NewHistory,
        last: LogId,
        others: &[NodeAddress],
    ) -> Result<(), RecoveryError> {
        let log_number = self.world.entropy.number();
        let own_id = MemberId { node: self.node, log: log_number };
        // List the other nodes with the placeholder log 0. The leader later asks them for their
        // real logs.
        let members = others
            .iter()
            .map(|&NodeAddress { node, address }| (MemberId { node, log: 0 }, Member { address }));
        let members =
            members.chain([(own_id, Member { address: self.address })]).collect::<BTreeMap<_, _>>();
        let members =
            Membership::new(vec![BTreeSet::from([own_id])], members).map_err(io::Error::other)?;

        // Skip far ahead in terms and indexes, so that the old members' entries cannot be mistaken
        // for new ones.
        let term = (last.leader_id.term + SKIPPED_TERMS).max(new.history.number());
        let entry = log_id(term, last.index + SKIPPED_ENTRIES);
        let secret = TokenSecret(self.world.entropy.bytes());
        machine
            .begin_history(
                new,
                secret,
                self.world.wall_clock.now(),
                self.request.admin.clone(),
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
    wrapping_key: Option<EncryptionKey>,
    levels: LevelRange,
) -> Result<(), RecoveryError> {
    let reader = backup.clone();
    let check = scope.blocking(move || reader.check(levels)).await.map_err(io::Error::from)?;
    let content = check.map_err(invalid_backup)??;

    let machine = StateMachine::open(scope, disk, stores, levels).await?;
    restore(scope, &machine, backup, &content, wrapping_key).await?;
    drop(machine.close());
    Ok(())
}

/// Fills the empty state from a backup.
async fn restore(
    scope: &Scope,
    machine: &StateMachine,
    backup: &BackupSource,
    content: &BackupContent,
    wrapping_key: Option<EncryptionKey>,
) -> Result<(), RecoveryError> {
    // With a key, every page and command must be sealed, so that nobody can add any without it.
    let wrapping_key = wrapping_key.filter(|_| content.is_encrypted());
    if let Some(snapshot) = backup.snapshot(content, wrapping_key) {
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
        let (mut entries, next) = scope
            .blocking(move || reader.entries_at(cursor, wrapping_key))
            .await
            .map_err(io::Error::from)??;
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

/// Returns the address of each metadata node. One that is listed with two logs counts once.
fn addresses(members: &StoredMembership) -> Vec<NodeAddress> {
    let members: BTreeMap<_, _> =
        members.nodes().map(|(id, member)| (id.node, member.address)).collect();
    members.into_iter().map(|(node, address)| NodeAddress { node, address }).collect()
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
