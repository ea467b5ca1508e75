//! Selects the nodes that a step affects.

use super::{Stage, eventually, require};
use crate::check::verdict::AnyError;
use crate::cluster::Member;
use dfs_core::types::id::{NodeId, NodeName, Role};

/// Selects nodes of a cluster, by id or by their state when a step begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Nodes {
    /// The metadata node with this id.
    Metadata(u64),
    /// The storage node with this id.
    Storage(u64),
    /// All storage nodes on the host with this number, from 1.
    Host(u64),
    /// The current leader of the metadata nodes.
    Leader,
    /// The follower with the lowest id.
    Follower,
    /// A storage node that holds a replica of a chunk.
    ///
    /// The fields are the file name, the chunk index, and the node's position among the chunk's
    /// holders, sorted by id.
    Holder(&'static str, usize, usize),
    /// The storage node with the lowest id that has no chunk of this file.
    NonHolder(&'static str),
    /// All metadata nodes.
    AllMetadata,
    /// All storage nodes.
    AllStorage,
    /// The client of the user with this number.
    User(u64),
}

impl From<NodeName> for Nodes {
    fn from(node: NodeName) -> Nodes {
        match node.role {
            Role::Metadata => Nodes::Metadata(node.id.0),
            Role::Storage => Nodes::Storage(node.id.0),
            _ => Nodes::User(node.id.0),
        }
    }
}

impl Stage<'_> {
    /// Resolves a selection to node names. Fails if no node matches.
    pub(super) async fn find(&self, nodes: Nodes) -> Result<Vec<NodeName>, AnyError> {
        let all_nodes = self.cluster().cluster.names();
        let with_role =
            |role: Role| all_nodes.iter().copied().filter(move |node| node.role == role);

        let names = match nodes {
            Nodes::User(id) => vec![NodeName { role: Role::Client, id: NodeId(id) }],
            Nodes::Metadata(id) => vec![NodeName::metadata(NodeId(id))],
            Nodes::Storage(id) => vec![NodeName::storage(NodeId(id))],
            Nodes::Host(host) => {
                let cluster = self.cluster();
                let members = cluster
                    .cluster
                    .storage
                    .iter()
                    .filter(|member| member.host() == host.to_string());
                members.map(Member::name).collect()
            }
            Nodes::Leader => vec![eventually(async || self.current_leader().await).await?],
            Nodes::Follower => {
                let leader = eventually(async || self.current_leader().await).await?;
                with_role(Role::Metadata).filter(|node| *node != leader).take(1).collect()
            }
            Nodes::Holder(name, chunk, position) => {
                let chunks = self.locate(name).await?;
                let holder = chunks.get(chunk).and_then(|chunk| chunk.held.get(position));
                holder.map(|id| NodeName::storage(*id)).into_iter().collect()
            }
            Nodes::NonHolder(name) => {
                let chunks = self.locate(name).await?;
                let is_holder =
                    |node: &NodeName| chunks.iter().any(|chunk| chunk.held.contains(&node.id));
                with_role(Role::Storage).filter(|node| !is_holder(node)).take(1).collect()
            }
            Nodes::AllMetadata => with_role(Role::Metadata).collect(),
            Nodes::AllStorage => with_role(Role::Storage).collect(),
        };

        require(!names.is_empty(), || format!("there is no {nodes:?}"))?;
        Ok(names)
    }

    /// Returns the current leader by its id, so that the selection survives an election.
    pub async fn leader(&self) -> Nodes {
        self.step("find the leader", self.find(Nodes::Leader)).await[0].into()
    }

    /// Returns the current metadata leader, if there is one.
    pub(super) async fn current_leader(&self) -> Option<NodeName> {
        Some(NodeName::metadata(self.observer().admin().status().await.ok()?.leader.node))
    }
}
