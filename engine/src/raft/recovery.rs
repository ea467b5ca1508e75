//! Recovers the metadata cluster on one node, after a majority of its members was lost for good.
//!
//! The state comes from the node's own files or from a backup. The node becomes the only member
//! with a vote, and the cluster begins a new history. The other nodes join again with empty data
//! directories.
//!
//! A recovery changes several files. A marker file exists meanwhile, and a node with this file does
//! not start.

mod error;
mod history;
mod marker;
mod own_state;
mod request;
mod restore;
mod selection;
mod survey;

pub use error::RecoveryError;
pub(super) use history::NewHistory;
pub use history::RecoveredState;
pub(super) use marker::is_interrupted;
pub use request::{RecoveryRequest, RecoverySource};
pub use restore::restore_for_inspection;

use super::introductions;
use super::state_machine::StateMachine;
use super::types::StoredMembership;
use super::wire::Introduction;
use crate::disk::Disk;
use crate::key_value::KeyValueStores;
use dfs_core::format::LevelRange;
use dfs_core::types::id::NodeId;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::metadata::Roster;
use dfs_metadata as meta;
use dfs_transport::address::HostAddress;
use dfs_transport::endpoint::Endpoint;
use dfs_transport::peers::Peers;
use dfs_transport::world::World;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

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

    async fn open_state(&self) -> Result<LoadedState, RecoveryError> {
        let disk = self.disk.clone();
        let stores = self.stores.clone();
        let machine = StateMachine::open(&self.world.scope, disk, stores, self.levels).await?;
        Ok(LoadedState { machine, log_damaged: false, ignored_backup_bytes: 0 })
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
        silent_nodes.is_empty().ok_or(RecoveryError::Silent(silent_nodes))
    }

    /// Runs blocking work on another thread.
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, RecoveryError> + Send + 'static,
    ) -> Result<T, RecoveryError> {
        self.world.scope.blocking(work).await.map_err(io::Error::from)?
    }
}

/// Returns the address of each metadata node. One that is listed with two logs counts once.
fn addresses(members: &StoredMembership) -> Vec<NodeAddress> {
    let members: BTreeMap<_, _> =
        members.nodes().map(|(id, member)| (id.node, member.address)).collect();
    members.into_iter().map(|(node, address)| NodeAddress { node, address }).collect()
}
