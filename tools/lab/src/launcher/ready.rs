//! Waits until the nodes of a local cluster are ready.
//!
//! The leader reports the state of metadata and storage nodes. A gateway is ready when it listens
//! on its port.

use super::{Launcher, READY_TIMEOUT};
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::{Client, ClientError, ClientSettings, ClusterNodes};
use dfs_core::model::{Privilege, Revoked};
use dfs_core::types::id::{NodeName, Role};
use dfs_core::wire::metadata::Health;
use dfs_machine::local::log_file;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// A metadata node is ready only if it responded to the leader within this time.
const METADATA_SILENCE_MS: u64 = 2_000;

/// The start time of each node that this process has started.
pub type Starts = BTreeMap<NodeName, Instant>;

/// Returns client settings with short timeouts, for polling a cluster that is starting.
pub fn client_settings() -> ClientSettings {
    ClientSettings {
        connect_timeout: REQUEST_TIMEOUT,
        operation_timeout: REQUEST_TIMEOUT,
        ..ClientSettings::default()
    }
}

impl Launcher {
    /// Waits until the nodes in `names` are ready.
    ///
    /// Calls `on_failure` for each node that exits or is not ready in time. An error from
    /// `on_failure` ends the wait and is returned. Does not wait for nodes that were removed from
    /// the cluster, and returns them.
    pub(super) async fn wait_until_ready(
        &self,
        client: &Client,
        mut names: Vec<NodeName>,
        starts: &Starts,
        mut on_failure: impl FnMut(NodeName, Failure) -> Result<(), Failure>,
    ) -> Result<Vec<NodeName>, Failure> {
        let node_failure = |kind, name: NodeName, problem: String| {
            let log = self.layout.log(name);
            let message =
                format!("{name} {problem}; last log message: {}", log_file::last_message(&log));
            Failure::new(kind, message).hint(format_args!("its log is {}", log.display()))
        };

        let mut deadline = Instant::now() + READY_TIMEOUT;
        let mut fewest_late = names.len();
        let mut removed_nodes = Vec::new();
        let mut has_unknown_node = false;
        loop {
            // A removed node exits when it reaches the leader. Until then, the leader omits it.
            let mut exited_nodes = names.clone();
            exited_nodes.retain(|name| self.running(*name).is_none());
            if (has_unknown_node || !exited_nodes.is_empty())
                && let Ok(Ok(removed)) = timeout(REQUEST_TIMEOUT, find_removed(client)).await
            {
                removed_nodes.extend(names.extract_if(.., |name| removed.contains(name)));
            }

            for name in names.extract_if(.., |name| exited_nodes.contains(name)) {
                on_failure(
                    name,
                    node_failure(FailureKind::Other, name, "exited during startup".to_owned()),
                )?;
            }

            let late_nodes = self.find_late_nodes(client, &names, starts).await?;
            if late_nodes.is_empty() {
                return Ok(removed_nodes);
            }
            has_unknown_node = late_nodes.iter().any(|(_, reason)| *reason == NOT_REGISTERED);

            // Extend the deadline whenever another node becomes ready.
            if late_nodes.len() < fewest_late {
                deadline = Instant::now() + READY_TIMEOUT;
                fewest_late = late_nodes.len();
            } else if Instant::now() >= deadline {
                for (name, reason) in late_nodes {
                    let problem =
                        format!("is not ready after {} s ({reason})", READY_TIMEOUT.as_secs());
                    on_failure(name, node_failure(FailureKind::Unavailable, name, problem))?;
                }
                return Ok(removed_nodes);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Polls the nodes in `names` once. Returns each one that is not ready, with the reason.
    async fn find_late_nodes(
        &self,
        client: &Client,
        names: &[NodeName],
        starts: &Starts,
    ) -> Result<Vec<(NodeName, &'static str)>, Failure> {
        let (gateways, others): (Vec<NodeName>, Vec<NodeName>) =
            names.iter().partition(|name| name.role == Role::Gateway);

        let mut late_nodes = Vec::new();
        if !others.is_empty() {
            late_nodes = match timeout(REQUEST_TIMEOUT, client.admin().nodes()).await {
                Ok(Ok(nodes)) => {
                    not_ready(&others, &nodes, |name| starts.get(&name).map(Instant::elapsed))
                }
                _ => others.iter().map(|name| (*name, NO_LEADER)).collect(),
            };
        }

        for name in gateways {
            let port = self.record_with(name)?.ports[&name];
            if !self.running(name).is_some_and(|process| process.listens_on(port)) {
                late_nodes.push((name, "it is not listening on its port"));
            }
        }
        Ok(late_nodes)
    }
}

const NO_LEADER: &str = "the metadata nodes have no leader";
const NOT_REGISTERED: &str = "it has not registered";

/// Returns the metadata and storage nodes that an administrator has removed from the cluster.
async fn find_removed(client: &Client) -> Result<Vec<NodeName>, ClientError> {
    let (revocations, nodes) =
        tokio::try_join!(client.admin().revocations(), client.admin().nodes())?;

    // The entries outlast a node's return, so compare them with the present nodes.
    let removed_name = |entry: Revoked| match entry {
        Revoked::Member(id) if nodes.metadata.iter().all(|node| node.address.node != id) => {
            Some(NodeName::metadata(id))
        }
        Revoked::Privilege { privilege: Privilege::StorageNode(id), .. }
            if nodes.storage.iter().all(|node| node.address.node != id) =>
        {
            Some(NodeName::storage(id))
        }
        _ => None,
    };
    Ok(revocations.into_iter().filter_map(removed_name).collect())
}

/// Returns the nodes that are not ready according to the leader, with the reasons.
///
/// `age` returns the time since this process started a node.
fn not_ready(
    names: &[NodeName],
    nodes: &ClusterNodes,
    age: impl Fn(NodeName) -> Option<Duration>,
) -> Vec<(NodeName, &'static str)> {
    if !nodes.metadata.iter().any(|node| node.leads) {
        return names.iter().map(|name| (*name, NO_LEADER)).collect();
    }

    let reason = |name: NodeName| {
        // `silent_ms` is the time since the last heartbeat. Count it only if it is more recent than
        // the node's start, because an older one came from the previous process.
        let is_recent = |silent_ms: Option<u64>| {
            silent_ms.is_some_and(|ms| age(name).is_none_or(|age| Duration::from_millis(ms) < age))
        };

        let is_ready = if name.role == Role::Metadata {
            let node = nodes.metadata.iter().find(|node| node.address.node == name.id);
            if node.is_some_and(|node| !node.votes || node.is_catching_up()) {
                return Some("it is catching up");
            }
            node.map(|node| {
                node.leads
                    || is_recent(node.silent_ms) && node.silent_ms <= Some(METADATA_SILENCE_MS)
            })
        } else {
            let node = nodes.storage.iter().find(|node| node.address.node == name.id);
            node.map(|node| node.health == Health::Alive && is_recent(node.silent_ms))
        };

        match is_ready {
            Some(true) => None,
            Some(false) => Some("the leader is getting no response from it"),
            None => Some(NOT_REGISTERED),
        }
    };

    names.iter().filter_map(|name| Some((*name, reason(*name)?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::launcher::Shape;
    use crate::sample::{RaftRole, metadata_node, storage_node};
    use dfs_core::wire::metadata::{MetadataNodeInfo, StorageNodeInfo};

    /// Returns `ready`, or the first node that is not ready and the reason.
    ///
    /// The cluster should have 3 metadata nodes and 1 storage node, all started `age_ms` ago.
    fn readiness(
        metadata: Vec<MetadataNodeInfo>,
        storage: Vec<StorageNodeInfo>,
        age_ms: Option<u64>,
    ) -> String {
        let names: Vec<NodeName> = Shape::new(3, 1).unwrap().names().collect();
        let nodes = ClusterNodes { gateways: Default::default(), metadata, storage };
        match not_ready(&names, &nodes, |_| age_ms.map(Duration::from_millis)).first() {
            None => "ready".to_owned(),
            Some((name, reason)) => format!("{name}: {reason}"),
        }
    }

    #[test]
    fn a_cluster_is_ready_when_its_leader_hears_every_node() {
        // Node 2 is the leader, and the other two responded to it 90 ms ago.
        let members = || {
            vec![
                metadata_node(1, RaftRole::Follower, Some(90)),
                metadata_node(2, RaftRole::Leader, None),
                metadata_node(3, RaftRole::Follower, Some(90)),
            ]
        };
        let storage = |health, silent_ms| {
            vec![StorageNodeInfo { health, silent_ms: Some(silent_ms), ..storage_node(1) }]
        };
        let node = |silent_ms| storage(Health::Alive, silent_ms);

        // The storage node's last heartbeat is 2,500 ms old. The last argument is the age of its
        // process: a heartbeat from before the process started does not count.
        assert_eq!(readiness(members(), node(2_500), None), "ready");
        assert_eq!(readiness(members(), node(2_500), Some(3_000)), "ready");
        assert_eq!(
            readiness(members(), node(2_500), Some(2_000)),
            "storage-1: the leader is getting no response from it"
        );
        assert_eq!(readiness(members(), Vec::new(), None), "storage-1: it has not registered");

        let dead = storage(Health::Dead, 99_999);
        assert_eq!(
            readiness(members(), dead, None),
            "storage-1: the leader is getting no response from it"
        );

        // A metadata node may be silent for at most 2,000 ms.
        let mut quiet = members();
        quiet[2].silent_ms = Some(2_001);
        assert_eq!(
            readiness(quiet, node(1), None),
            "metadata-3: the leader is getting no response from it"
        );

        let mut replaced = members();
        replaced[2].votes = false;
        assert_eq!(readiness(replaced, node(1), None), "metadata-3: it is catching up");

        let mut leaderless = members();
        leaderless[1].leads = false;
        assert_eq!(
            readiness(leaderless, node(1), None),
            "metadata-1: the metadata nodes have no leader"
        );
    }
}
