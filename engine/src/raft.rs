//! The Raft engine: the replicated log and state of the metadata cluster, based on the library
//! openraft.
//!
//! The engine owns the log, the metadata state, its snapshots, and the protocol between the members
//! of the cluster. A [`RaftHandle`] writes commands, reads the state linearizably, and watches the
//! leader. The engine's owner must also watch [`RaftHandle::failed`], because a failed engine does
//! not recover.
//!
//! openraft's types are not used outside this module, on disk or between members, because they
//! change with its releases. The modules `codec` and `wire` have their own encodings.
//!
//! Deliberately absent: the meaning of commands (`dfs_metadata`), permissions, and retries.

mod addresses;
mod agreement;
pub mod backup;
mod clock;
mod codec;
mod elections;
mod handle;
mod initialisation;
pub mod inspect;
mod introductions;
mod local_member;
mod log_store;
mod member_clocks;
mod member_faults;
mod member_view;
mod members;
mod network;
mod own_member;
mod pace;
mod participation;
mod pending_write;
mod query;
mod read_lease;
mod reader;
mod rebuild;
mod recovery;
mod retention;
mod runtime;
pub mod seed;
mod serve;
mod snapshot;
mod space;
mod state;
mod state_machine;
mod transfer;
mod types;
mod view;
mod waiting;
mod wire;
mod writer;

#[cfg(test)]
mod tests;

pub use handle::RaftHandle;
pub use initialisation::InitialiseError;
pub use read_lease::{LEASE_TICK, LeaseStatistics, TermLeases, WaitTotals};
pub use recovery::{RecoverRaft, RecoveredState, RecoveryError, RecoveryRequest, RecoverySource};
pub use space::{MetadataSpace, is_disk_full};
pub use state::{LogProgress, RaftState};
pub use view::StateView;
pub use waiting::{RequestContext, WaitAdmission};
pub use wire::{RAFT, reveals_state};

use crate::disk::Disk;
use crate::key_value::KeyValueStores;
use dfs_core::advice;
use dfs_core::format::{LevelRange, UnsupportedLevel};
use dfs_core::types::id::NodeId;
use dfs_transport::address::HostAddress;
use dfs_transport::peers::Peers;
use dfs_transport::world::World;
use local_member::LocalMember;
use log_store::{LogOpenError, LogStore};
use member_clocks::MemberClocks;
use network::RaftNetwork;
use openraft::storage::{RaftLogStorage, RaftStateMachine};
use openraft::{Config, SnapshotPolicy};
use state_machine::StateMachine;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use wire::Introduction;

/// The directory of the Raft files, relative to the data directory.
pub const DIRECTORY: &str = "raft";
/// Interval of the leader's heartbeats to the other members, in milliseconds.
const HEARTBEAT_MS: u64 = 100;
/// How long a member refuses to vote after a message from the leader, in milliseconds.
const LEASE_MS: u64 = 450;
/// After a snapshot, the last `snapshot_entries / KEPT_PART` entries stay in the log, for members
/// that are slightly behind.
const KEPT_PART: u64 = 5;
/// A new member that is at most `snapshot_entries / LAG_PART` entries behind counts as up to date.
const LAG_PART: u64 = 2;
/// Maximum number of entries in one append request. The log also limits their size in bytes.
const APPEND_ENTRIES: u64 = 1_024;
/// The delays between attempts to contact an unreachable member.
const BACKOFF: &str = "100ms 200ms 400ms ...500ms";

/// Arguments of [`RaftEngine::open`].
pub struct OpenRaft<'w> {
    /// The environment of the node: its source of randomness, and the scope that owns all tasks of
    /// the engine.
    pub world: &'w World,
    /// The id of this metadata node.
    pub node: NodeId,
    /// The address at which the other metadata nodes reach this one.
    pub address: SocketAddr,
    /// Further addresses at which other metadata nodes may be found.
    pub seeds: Vec<HostAddress>,
    /// Connections to the other metadata nodes.
    pub peers: Peers,
    /// The data directory. The Raft files are in its subdirectory `raft`.
    pub disk: Arc<dyn Disk>,
    /// The key-value stores of the node. Raft uses those whose names start with `raft-`.
    pub stores: Arc<dyn KeyValueStores>,
    /// Minimum number of log entries between two snapshots.
    ///
    /// If the state is large, the next snapshot is delayed until the log has grown to over half
    /// of the state's size.
    pub snapshot_entries: u64,
    /// The format levels of this build.
    pub levels: LevelRange,
}

/// The entry point for starting Raft on a metadata node.
#[derive(Debug)]
pub struct RaftEngine;

/// Why the Raft engine cannot start.
#[derive(Debug, thiserror::Error)]
pub enum RaftOpenError {
    /// The disk or a key-value store failed.
    #[error("this node's metadata cannot be opened: {0}")]
    Storage(#[source] io::Error),
    /// A recovery of this node's metadata was interrupted.
    #[error("a recovery of this node's metadata was interrupted; {}", advice!("run {} again", "meta recover"))]
    RecoveryInterrupted,
    /// The data directory belongs to another metadata node.
    #[error(
        "the data directory belongs to metadata node {found}; start it under that id, or use \
         another directory"
    )]
    OtherNode {
        /// The id of the node that the data directory belongs to.
        found: NodeId,
    },
    /// The Raft log is damaged or incomplete, and there is no leader to restore it from.
    #[error(
        "the Raft log is damaged or incomplete, and the other metadata nodes have no leader; \
         start them first, then restart this node"
    )]
    LogDamaged,
    /// The entries of the Raft log cannot be applied to the state.
    #[error(transparent)]
    State(#[from] RaftFailure),
    /// openraft did not start for another reason.
    #[error("Raft did not start: {0}")]
    Start(#[source] Box<dyn std::error::Error + Send + Sync>),
}

/// Why Raft stopped. The process must exit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RaftFailure {
    /// Applying a log entry panicked because of a bug. Every restart with the same build fails in
    /// the same way.
    #[error(
        "applying log entry {index} panicked; this build cannot get past it, so restarting will \
         not help"
    )]
    EntryPanicked {
        /// The index of the log entry.
        index: u64,
    },
    /// This build does not support the format level of the cluster.
    #[error("cannot serve this cluster: {0}")]
    Level(UnsupportedLevel),
    /// The disk or a key-value store failed.
    #[error("the Raft log or the metadata state hit a disk error")]
    Storage,
    /// The Raft implementation panicked.
    #[error("Raft panicked")]
    Panicked,
    /// Raft was shut down.
    #[error("Raft was shut down")]
    Stopped,
}

impl RaftEngine {
    /// Opens this metadata node's log and state, and starts Raft.
    ///
    /// A new node then waits until an existing cluster contacts it, or until
    /// [`RaftHandle::initialise`] creates a cluster.
    ///
    /// # Errors
    /// [`RaftOpenError`] says what the operator has to do.
    pub async fn open(open: OpenRaft<'_>) -> Result<RaftHandle, RaftOpenError> {
        let scope = open.world.scope.clone();

        let job_disk = open.disk.clone();
        let is_interrupted = scope.blocking(move || recovery::is_interrupted(&*job_disk)).await;
        if is_interrupted.map_err(io::Error::from).flatten().map_err(RaftOpenError::Storage)? {
            return Err(RaftOpenError::RecoveryInterrupted);
        }

        let OpenRaft { world, node, address, seeds, peers, disk, stores, snapshot_entries, levels } =
            open;
        let machine = StateMachine::open(&scope, disk.clone(), stores, levels)
            .await
            .map_err(RaftOpenError::Storage)?;
        let (last_applied, membership) =
            machine.clone().applied_state().await.map_err(RaftOpenError::Storage)?;

        // If a new log has to be created, this random number distinguishes it from earlier ones.
        let log_number = world.entropy.number();
        let usable_log = match LogStore::open(&scope, node, disk.clone(), log_number, last_applied)
            .await
        {
            Ok(mut log) => {
                let last_purged =
                    log.get_log_state().await.map_err(RaftOpenError::Storage)?.last_purged_log_id;
                // The log is usable only if the state has applied every entry that was purged.
                if last_purged <= last_applied { Some(log) } else { None }
            }
            Err(LogOpenError::Damaged) => None,
            Err(error) => return Err(error.into()),
        };

        let log = match usable_log {
            Some(log) => log,
            None => {
                let introduction = Introduction::without_log(node, address);
                let others = membership
                    .nodes()
                    .filter(|(id, _)| id.node != node)
                    .map(|(_, member)| member.address);
                let seed_addresses = peers.resolve(&seeds).await;
                let others: Vec<SocketAddr> = others
                    .chain(seed_addresses.into_iter().filter(|other| *other != address))
                    .collect();

                // Replace the log only if the other members have a leader, which shows that the
                // cluster does not depend on it.
                introductions::wait_for_leader(&peers, &introduction, &others)
                    .await
                    .ok_or(RaftOpenError::LogDamaged)?;
                LogStore::replace(&scope, node, disk.clone(), log_number, last_applied).await?
            }
        };

        let network = RaftNetwork {
            scope,
            peers,
            machine,
            addresses: Arc::default(),
            clocks: Arc::new(MemberClocks::new(world.wall_clock.clone())),
            metrics: Arc::default(),
            transfers: Arc::default(),
            stopped: Arc::default(),
        };
        let config = Arc::new(
            config(snapshot_entries).map_err(|error| RaftOpenError::Start(Box::new(error)))?,
        );
        let local_member =
            LocalMember::start(config, network, log, disk, world.entropy.clone(), address).await?;
        Ok(RaftHandle::new(local_member, seeds))
    }
}

/// Creates the Raft directory if it does not exist, and makes its name durable.
///
/// Otherwise a power failure could remove the directory, and the node would start with an empty
/// state although its log was purged.
fn open_directory(disk: &dyn Disk) -> io::Result<()> {
    disk.create_directory(DIRECTORY)?;
    disk.sync_directory("")
}

/// Builds and validates the configuration for openraft.
fn config(snapshot_entries: u64) -> Result<Config, openraft::ConfigError> {
    let config = Config {
        cluster_name: "dfs-metadata".to_owned(),
        heartbeat_interval: HEARTBEAT_MS,
        // These timeouts only set the leader's lease, which openraft derives from the maximum.
        election_timeout_min: LEASE_MS * 2 / 3,
        election_timeout_max: LEASE_MS,
        enable_pre_vote: Some(true),
        // Our module `elections` starts elections, instead of openraft.
        enable_elect: false,
        // Otherwise a restarted leader would stand at once, before it knows if its log is outdated.
        enable_leader_restore: Some(false),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(snapshot_entries),
        // Our module `retention` purges the log, instead of openraft.
        max_in_snapshot_log_to_keep: u64::MAX,
        replication_lag_threshold: snapshot_entries / LAG_PART,
        max_payload_entries: APPEND_ENTRIES,
        max_append_entries: Some(APPEND_ENTRIES),
        backoff: Some(BACKOFF.to_owned()),
        ..Config::default()
    };

    config.validate()
}

impl From<LogOpenError> for RaftOpenError {
    fn from(error: LogOpenError) -> RaftOpenError {
        match error {
            LogOpenError::OtherNode(found) => RaftOpenError::OtherNode { found },
            LogOpenError::Damaged => RaftOpenError::LogDamaged,
            LogOpenError::Io(error) => RaftOpenError::Storage(error),
            LogOpenError::Killed(killed) => RaftOpenError::Storage(killed.into()),
        }
    }
}

impl std::fmt::Debug for OpenRaft<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OpenRaft")
            .field("node", &self.node)
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}
