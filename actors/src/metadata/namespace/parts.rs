//! The handles and the memory that a metadata node's actors and requests share.

use super::LeaderHandle;
use super::cluster::ClusterMemory;
use super::files::FileMemory;
use super::identity::IdentityMemory;
use super::mirror::MirrorMemory;
use crate::metadata::credential_watcher::PausingUsers;
use crate::metadata::event_log::EventLog;
use crate::metadata::key_gate::PublicKeyGate;
use crate::metadata::node_watcher::{BackupNodes, FreedSpace, WatcherHandle};
use crate::metadata::notifier::Deliveries;
use crate::metadata::repair_scheduler::RepairHandle;
use crate::metadata::revocation_follower::RevocationFollower;
use crate::metadata::session_watcher::SessionHandle;
use dfs_core::wire::journal::WaitingJournal;
use dfs_engine::raft::RaftHandle;
use dfs_transport::endpoint::Endpoint;
use dfs_transport::lock::Mutex;
use dfs_transport::world::{Entropy, World};
use std::sync::Arc;

/// What the servers remember between requests. It outlives a restart of their actor.
#[derive(Default)]
pub(super) struct ServerMemory {
    pub files: FileMemory,
    pub identity: IdentityMemory,
    pub cluster: ClusterMemory,
    pub mirrors: MirrorMemory,
}

/// The parts of a metadata node. Clones share them.
#[derive(Clone)]
pub struct MetadataParts {
    /// The Raft engine, which stores the metadata.
    pub raft: RaftHandle,
    /// The network endpoint of this node, for requests that are forwarded to the leader.
    pub endpoint: Endpoint,
    /// Tracks which storage nodes are healthy and can store new chunks.
    pub watcher: WatcherHandle,
    /// Reports the progress of repair.
    pub repair: RepairHandle,
    /// Tracks which sessions are alive.
    pub sessions: SessionHandle,
    /// Tracks the progress of freeing the space of deleted files.
    pub freed: FreedSpace,
    /// Decides which storage nodes may fetch backups.
    pub backups: BackupNodes,
    /// Checks senders against the revocation list.
    pub revocations: RevocationFollower,
    /// Checks that the cluster accepts a sender's key.
    pub keys: PublicKeyGate,
    /// The source of random numbers for the choice of storage nodes.
    pub entropy: Entropy,
    /// The users who pause soon unless they sign in.
    pub pausing: PausingUsers,
    /// Records decisions for operators.
    pub events: EventLog,
    /// Tracks how the deliveries to targets are going.
    pub deliveries: Deliveries,
    /// The journals that cannot be replayed at present.
    pub waiting_journals: Arc<Mutex<Vec<WaitingJournal>>>,
    pub(super) memory: Arc<ServerMemory>,
}

impl MetadataParts {
    /// Creates the parts around an open Raft engine.
    #[must_use]
    pub fn new(world: &World, raft: RaftHandle, endpoint: &Endpoint) -> MetadataParts {
        MetadataParts {
            revocations: RevocationFollower::new(raft.clone(), endpoint.clone()),
            keys: PublicKeyGate::new(raft.clone(), endpoint.clone()),
            raft,
            endpoint: endpoint.clone(),
            watcher: WatcherHandle::default(),
            repair: RepairHandle::default(),
            sessions: SessionHandle::default(),
            freed: FreedSpace::default(),
            backups: BackupNodes::default(),
            entropy: world.entropy.clone(),
            pausing: PausingUsers::default(),
            events: EventLog::new(world.wall_clock.clone()),
            deliveries: Deliveries::default(),
            waiting_journals: Arc::default(),
            memory: Arc::default(),
        }
    }

    /// Returns parts that do not wait for the holders of read leases.
    ///
    /// See [`RaftHandle::without_barriers`].
    #[must_use]
    pub fn without_barriers(&self) -> MetadataParts {
        MetadataParts { raft: self.raft.clone().without_barriers(), ..self.clone() }
    }

    /// Returns a handle with which servers read and propose through `raft`.
    #[must_use]
    pub fn leader(&self, raft: RaftHandle) -> LeaderHandle {
        LeaderHandle { raft, wall_clock: self.endpoint.world().wall_clock.clone() }
    }
}
