//! Copies the revocation list and the Raft membership to a metadata node's endpoint.
//!
//! The endpoint then refuses revoked peers for all services, including Raft.
//!
//! While this node is offline, a removed metadata node can be added again and become the leader.
//! This node would refuse that leader, and so never learn that it is a member again. Therefore,
//! after refusing a removed or unknown node, it asks the other members for the current membership.

use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{KeyId, NodeId};
use dfs_core::wire::NodeAddress;
use dfs_core::wire::metadata::WhoLeads;
use dfs_engine::raft::RaftHandle;
use dfs_metadata as meta;
use dfs_transport::endpoint::Endpoint;
use dfs_transport::identity::PeerIdentity;
use dfs_transport::peers::{CertificateFault, ConnectionClass, Destination};
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The delay before retrying a read or asking other members. Also the timeout for their replies.
const PAUSE: Duration = Duration::from_millis(500);

/// Keeps the endpoint's revocation list up to date. Clones share their progress.
#[derive(Clone)]
pub struct RevocationFollower {
    raft: RaftHandle,
    endpoint: Endpoint,
    /// The number of revocations that were copied to the endpoint.
    passed: Arc<AtomicU64>,
}

impl RevocationFollower {
    /// Creates a follower that starts at the beginning of the revocation list.
    #[must_use]
    pub fn new(raft: RaftHandle, endpoint: Endpoint) -> RevocationFollower {
        RevocationFollower { raft, endpoint, passed: Arc::default() }
    }

    /// Checks a request's sender against all revocations that this node has applied.
    ///
    /// The endpoint's own check is not enough: its list may lag, and it does not see the original
    /// sender of a forwarded request.
    pub(crate) async fn check(&self, peer: &PeerIdentity, key: KeyId) -> Result<(), Refusal> {
        self.catch_up().await?;
        self.endpoint.validator().check(peer, key).map_err(|fault| match fault {
            CertificateFault::Removed => Refusal::NodeRemoved,
            _ => Refusal::Revoked,
        })
    }

    /// Copies all newly applied revocations to the endpoint.
    pub(crate) async fn catch_up(&self) -> Result<(), Refusal> {
        loop {
            let first = self.passed.load(Ordering::Acquire);
            if first >= self.raft.revocations() {
                return Ok(());
            }

            // Box this rare path, so that it does not enlarge the future of every request.
            let entries =
                Box::pin(self.raft.read_local(move |view| meta::revocations(view, first))).await?;
            // The revocation count is ahead of the state that was read. Let the caller retry.
            if entries.is_empty() {
                return Err(Refusal::Unavailable);
            }

            self.endpoint.validator().revoke(&entries);
            self.passed.fetch_max(first + entries.len() as u64, Ordering::AcqRel);
        }
    }

    /// Updates the endpoint whenever the revocation list or the membership changes.
    pub(crate) async fn follow(self) -> ! {
        let mut states = self.raft.states();
        // Members that up-to-date peers report, but that are not in this node's own membership yet.
        let mut reported_members = BTreeSet::new();

        loop {
            let members = states.borrow_and_update().members.clone();
            let nodes: BTreeSet<NodeId> = members.iter().map(|member| member.node).collect();
            reported_members.retain(|node| !nodes.contains(node));
            self.endpoint.validator().set_members(&nodes | &reported_members);

            if self.catch_up().await.is_err() {
                sleep(PAUSE).await;
                continue;
            }

            // Completes when this node has applied a new revocation or a membership change.
            let local_change = async {
                while states.changed().await.is_ok() {
                    let is_behind = self.passed.load(Ordering::Acquire) < self.raft.revocations();
                    if is_behind || states.borrow().members != members {
                        return;
                    }
                }
                std::future::pending().await
            };

            // Ask the peers after a node was refused, and keep asking while they report
            // extra members.
            let agrees_with_peers = reported_members.is_empty();
            let peer_query = async {
                if agrees_with_peers {
                    self.endpoint.validator().refused_member().await;
                }
                sleep(PAUSE).await;
                self.ask_members(&members).await
            };

            tokio::select! {
                biased;
                () = local_change => {}
                peer_members = peer_query => reported_members = peer_members,
            }
        }
    }

    /// Returns the membership according to the most up-to-date peer.
    ///
    /// The set is empty if all peers that reply are behind this node.
    async fn ask_members(&self, members: &[NodeAddress]) -> BTreeSet<NodeId> {
        let peers = self.endpoint.peers();
        let deadline = Instant::now() + PAUSE;
        let others =
            members.iter().filter(|member| Some(member.node) != self.endpoint.identity().node());
        let others: Vec<_> =
            others.map(|other| Destination::metadata(other.node, other.address)).collect();
        let calls: Vec<_> = others
            .iter()
            .map(|destination| {
                peers.call(destination, ConnectionClass::Control, &WhoLeads {}, deadline)
            })
            .collect();

        let own_applied = self.raft.state().applied;
        let newest_reply =
            join_all(calls).await.into_iter().flatten().max_by_key(|reply| reply.applied);
        match newest_reply {
            Some(reply) if reply.applied >= own_applied => {
                reply.members.iter().map(|member| member.node).collect()
            }
            _ => BTreeSet::new(),
        }
    }
}
