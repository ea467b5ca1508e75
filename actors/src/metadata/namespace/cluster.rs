//! Serves requests about the cluster: its nodes, its health, its settings and its backups.

mod backup;
mod gateway;
mod host;
mod member;
mod overview;
mod problem;
mod service;
mod setting_edit;
mod survival;
mod upgrade;

use super::mirror::MirrorServer;
use super::survey::StorageSurvey;
use super::{LeaderHandle, MetadataParts};
use crate::metadata::credential_watcher::PausingUsers;
use crate::metadata::node_watcher::{BackupNodes, FreedSpace, WatcherHandle};
use crate::metadata::notifier::Deliveries;
use crate::metadata::repair_scheduler::RepairHandle;
use dfs_core::wire::journal::WaitingJournal;
use dfs_engine::raft::RaftHandle;
use dfs_transport::endpoint::Endpoint;
use dfs_transport::lock::Mutex;
use dfs_transport::world::Entropy;
use gateway::GatewayLoad;
use host::HostContacts;
use problem::ProblemScans;

/// What the [`ClusterServer`] remembers between requests.
#[derive(Default)]
pub(super) struct ClusterMemory {
    contacts: Mutex<HostContacts>,
    gateway_load: GatewayLoad,
    scans: ProblemScans,
    /// Admits one edit of a setting at a time, while the cluster is at format level 4.
    setting_edits: tokio::sync::Mutex<()>,
}

/// The handlers of requests about the cluster.
pub struct ClusterServer<'r> {
    leader: &'r LeaderHandle,
    raft: &'r RaftHandle,
    survey: StorageSurvey<'r>,
    pub(super) mirrors: MirrorServer<'r>,
    endpoint: &'r Endpoint,
    watcher: &'r WatcherHandle,
    repair: &'r RepairHandle,
    freed: &'r FreedSpace,
    backups: &'r BackupNodes,
    entropy: &'r Entropy,
    pausing: &'r PausingUsers,
    deliveries: &'r Deliveries,
    waiting_journals: &'r Mutex<Vec<WaitingJournal>>,
    memory: &'r ClusterMemory,
}

impl<'r> ClusterServer<'r> {
    /// Returns a server that reads and writes through `leader`.
    #[must_use]
    pub fn new(node: &'r MetadataParts, leader: &'r LeaderHandle) -> Self {
        ClusterServer {
            leader,
            raft: &leader.raft,
            survey: StorageSurvey::new(node, &leader.raft),
            mirrors: MirrorServer::new(node, leader),
            endpoint: &node.endpoint,
            watcher: &node.watcher,
            repair: &node.repair,
            freed: &node.freed,
            backups: &node.backups,
            entropy: &node.entropy,
            pausing: &node.pausing,
            deliveries: &node.deliveries,
            waiting_journals: &node.waiting_journals,
            memory: &node.memory.cluster,
        }
    }
}
