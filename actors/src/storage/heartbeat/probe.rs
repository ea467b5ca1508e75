//! Probes whether this storage node can reach the peers that the leader assigns to it.
//!
//! Heartbeats cannot reveal that a node's port is blocked, because the node sends them over an
//! outgoing connection.

use crate::storage::storage_node::{StorageNode, destination};
use dfs_core::types::id::NodeId;
use dfs_core::types::task::TaskName;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::metadata::DescribeNode;
use dfs_transport::exchange::CallError;
use dfs_transport::lock::Mutex;
use dfs_transport::peers::ConnectionClass;
use dfs_transport::world::OwnedTask;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The pause between two probes of a peer, and also the timeout of each probe.
const INTERVAL: Duration = Duration::from_secs(3);

/// A peer is reported as unreachable after this many consecutive failures.
const FAILURES_MIN: u32 = 2;

/// Probes a set of storage nodes periodically, until it is dropped.
#[derive(Default)]
pub(super) struct Probes(BTreeMap<NodeId, Probe>);

/// The task that probes one peer, and its result.
struct Probe {
    peer: NodeAddress,
    /// The number of consecutive failures. The task updates it.
    failures: Arc<Mutex<u32>>,
    _task: OwnedTask<()>,
}

impl Probes {
    /// Starts probing the new nodes in `peers`, and stops probing nodes that are not in it.
    pub fn follow(&mut self, node: &StorageNode, peers: &[NodeAddress]) {
        self.0.retain(|_, probe| peers.contains(&probe.peer));

        for peer in peers {
            self.0.entry(peer.node).or_insert_with(|| {
                let failures = Arc::default();
                let task = node.scope.spawn_permanent(
                    TaskName::PeerProbe,
                    probe(node.clone(), *peer, Arc::clone(&failures)),
                );
                Probe { peer: *peer, failures, _task: task }
            });
        }
    }

    /// Returns the nodes that do not respond.
    pub fn unreached(&self) -> Vec<NodeId> {
        self.0
            .values()
            .filter(|probe| *probe.failures.lock() >= FAILURES_MIN)
            .map(|probe| probe.peer.node)
            .collect()
    }
}

/// Calls `peer` periodically, and counts consecutive failures in `failures`.
async fn probe(node: StorageNode, peer: NodeAddress, failures: Arc<Mutex<u32>>) -> ! {
    loop {
        sleep(node.entropy.jitter(INTERVAL)).await;

        let reply = node
            .peers
            .call(
                &destination(peer),
                ConnectionClass::Bulk,
                &DescribeNode {},
                Instant::now() + INTERVAL,
            )
            .await;

        // A refusal also proves that the peer is reachable.
        let has_responded = matches!(reply, Ok(_) | Err(CallError::Refused(_)));
        let mut failures = failures.lock();
        *failures = if has_responded { 0 } else { failures.saturating_add(1) };
    }
}
