//! Finds out whether this storage node can reach the ones that the leader names. Heartbeats alone do not show a node whose port is
//! closed, because the node itself opens their connection.

use crate::storage::storage_node::{StorageNode, destination};
use dfs_core::id::NodeId;
use dfs_core::task::TaskName;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::metadata::DescribeNode;
use dfs_transport::exchange::CallError;
use dfs_transport::lock::Mutex;
use dfs_transport::peers::ConnectionClass;
use dfs_transport::world::OwnedTask;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Time between two tries, and how long each waits for a response.
const INTERVAL: Duration = Duration::from_secs(3);

/// Number of failures in a row after which a node is reported.
const FAILURES_MIN: u32 = 2;

/// Tries to reach some storage nodes again and again, until it is dropped.
#[derive(Default)]
pub(super) struct Probes(BTreeMap<NodeId, Probe>);

struct Probe {
    peer: NodeAddress,
    failures: Arc<Mutex<u32>>,
    _task: OwnedTask<()>,
}

impl Probes {
    /// Tries to reach exactly these nodes from now on.
    pub fn follow(&mut self, node: &StorageNode, peers: &[NodeAddress]) {
        self.0.retain(|_, probe| peers.contains(&probe.peer));
        for peer in peers {
            self.0.entry(peer.node).or_insert_with(|| {
                let failures = Arc::default();
                let task =
                    node.scope.spawn_permanent(TaskName::PeerProbe, probe(node.clone(), *peer, Arc::clone(&failures)));
                Probe { peer: *peer, failures, _task: task }
            });
        }
    }

    /// Returns the nodes that do not respond.
    pub fn unreached(&self) -> Vec<NodeId> {
        self.0.values().filter(|probe| *probe.failures.lock() >= FAILURES_MIN).map(|probe| probe.peer.node).collect()
    }
}

async fn probe(node: StorageNode, peer: NodeAddress, failures: Arc<Mutex<u32>>) -> Infallible {
    loop {
        sleep(node.entropy.jitter(INTERVAL)).await;
        let reply = node
            .peers
            .call(&destination(peer), ConnectionClass::Bulk, &DescribeNode {}, Instant::now() + INTERVAL)
            .await;
        let mut failures = failures.lock();
        *failures = if matches!(reply, Ok(_) | Err(CallError::Refused(_))) { 0 } else { failures.saturating_add(1) };
    }
}
