//! Passes the revocation list and the members of the cluster from the Raft engine to the endpoint of a metadata node.
//!
//! The endpoint then refuses revoked peers for all services, including Raft.
//!
//! A removed metadata node can be added again and become the leader while this node is away. This node would refuse the
//! entry that says so. Therefore it asks the other members when it has refused a removed node.

use dfs_core::id::{KeyId, NodeId, Role};
use dfs_core::meta;
use dfs_core::refusal::Refusal;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::metadata::WhoLeads;
use dfs_engine::raft::RaftHandle;
use dfs_transport::endpoint::Endpoint;
use dfs_transport::identity::PeerIdentity;
use dfs_transport::peers::{CertificateFault, ConnectionClass, Destination};
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The pause before the other members are asked, the time for their replies, and the pause after a failed read.
const PAUSE: Duration = Duration::from_millis(500);

/// Keeps the revocation list of the endpoint up to date. Clones share their progress.
#[derive(Clone)]
pub struct RevocationFollower {
    raft: RaftHandle,
    endpoint: Endpoint,
    /// The number of entries that the endpoint has.
    passed: Arc<AtomicU64>,
}

impl RevocationFollower {
    /// Creates a follower that has passed nothing yet.
    #[must_use]
    pub fn new(raft: RaftHandle, endpoint: Endpoint) -> RevocationFollower {
        RevocationFollower { raft, endpoint, passed: Arc::default() }
    }

    /// Checks the sender of a request against all entries that this node has applied. The endpoint may not have the last ones
    /// yet, and does not see who has sent a forwarded request.
    pub(crate) async fn check(&self, peer: &PeerIdentity, key: KeyId) -> Result<(), Refusal> {
        self.catch_up().await?;
        self.endpoint.validator().check(peer, key).map_err(|fault| match fault {
            CertificateFault::Removed => Refusal::NodeRemoved,
            _ => Refusal::Revoked,
        })
    }

    /// Passes all entries that this node has applied.
    pub(crate) async fn catch_up(&self) -> Result<(), Refusal> {
        loop {
            let first = self.passed.load(Ordering::Acquire);
            if first >= self.raft.revocations() {
                return Ok(());
            }
            // The box keeps the futures of all requests small.
            let entries = Box::pin(self.raft.read_local(move |view| meta::revocations(view, first))).await?;
            if entries.is_empty() {
                return Err(Refusal::Unavailable);
            }
            self.endpoint.validator().revoke(&entries);
            self.passed.fetch_max(first + entries.len() as u64, Ordering::AcqRel);
        }
    }

    /// Passes each change of the list or of the members. Never returns.
    pub(crate) async fn follow(self) -> Infallible {
        let mut states = self.raft.states();
        // The members according to nodes that have applied at least as much as this one, if this node does not know them.
        let mut vouched = BTreeSet::new();
        loop {
            let members = states.borrow_and_update().members.clone();
            let nodes: BTreeSet<NodeId> = members.iter().map(|member| member.node).collect();
            vouched.retain(|node| !nodes.contains(node));
            self.endpoint.validator().set_members(&nodes | &vouched);
            if self.catch_up().await.is_err() {
                sleep(PAUSE).await;
                continue;
            }
            let changed = async {
                while states.changed().await.is_ok() {
                    let is_behind = self.passed.load(Ordering::Acquire) < self.raft.revocations();
                    if is_behind || states.borrow().members != members {
                        return;
                    }
                }
                std::future::pending().await
            };
            let is_sure = vouched.is_empty();
            let asked = async {
                if is_sure {
                    self.endpoint.validator().refused_member().await;
                }
                sleep(PAUSE).await;
                self.ask_members(&members).await
            };
            tokio::select! {
                biased;
                () = changed => {}
                named = asked => vouched = named,
            }
        }
    }

    /// Returns the members that others know who have applied at least as many entries as this node.
    async fn ask_members(&self, members: &[NodeAddress]) -> BTreeSet<NodeId> {
        let (peers, deadline) = (self.endpoint.peers(), Instant::now() + PAUSE);
        let others = members.iter().filter(|member| Some(member.node) != self.endpoint.identity().node());
        let others: Vec<_> = others
            .map(|other| Destination { address: other.address, role: Role::Metadata, node: Some(other.node) })
            .collect();
        let calls: Vec<_> =
            others.iter().map(|to| peers.call(to, ConnectionClass::Control, &WhoLeads {}, deadline)).collect();
        let applied = self.raft.state().applied;
        let newest = join_all(calls).await.into_iter().flatten().max_by_key(|reply| reply.applied);
        let named = newest.into_iter().filter(|reply| reply.applied >= applied).flat_map(|reply| reply.members);
        named.map(|member| member.node).collect()
    }
}
