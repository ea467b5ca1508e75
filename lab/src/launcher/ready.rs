//! Waits until the nodes of a local cluster are ready. The metadata leader reports their state, except that of
//! gateways: they are ready when they listen on their ports.

use super::{Launcher, READY_TIMEOUT};
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::{Client, ClientSettings, ClusterNodes};
use dfs_core::id::{NodeName, Role};
use dfs_core::wire::metadata::Health;
use dfs_machine::local::log_file;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// A metadata node is ready only if its last contact with the leader was at most this many milliseconds ago.
const METADATA_SILENCE_MS: u64 = 2_000;

/// The start time of each node that this process has started.
pub type Starts = BTreeMap<NodeName, Instant>;

/// Returns client settings with short timeouts, for repeated requests to a cluster that is starting.
pub fn client_settings() -> ClientSettings {
    ClientSettings { connect_timeout: REQUEST_TIMEOUT, operation_timeout: REQUEST_TIMEOUT, ..ClientSettings::default() }
}

impl Launcher {
    /// Waits until the nodes in `names` are ready. Passes each node that ends or is not ready in time to `on_failure`,
    /// with the reason. If that returns an error, stops waiting and returns the error.
    pub(super) async fn wait_until_ready(
        &self,
        client: &Client,
        mut names: Vec<NodeName>,
        starts: &Starts,
        mut on_failure: impl FnMut(NodeName, Failure) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let failed = |exit, name: NodeName, what: String| {
            let log = self.layout.log(name);
            let message = format!("{name} {what}; last log message: {}", log_file::last_message(&log));
            Failure::new(exit, message).hint(format_args!("its log is {}", log.display()))
        };
        let (mut deadline, mut fewest_late) = (Instant::now() + READY_TIMEOUT, names.len());
        loop {
            for name in names.extract_if(.., |name| self.running(*name).is_none()) {
                on_failure(name, failed(FailureKind::Other, name, "ended while it was starting".to_owned()))?;
            }
            let (gateways, others): (Vec<_>, Vec<_>) = names.iter().partition(|name| name.role == Role::Gateway);
            let mut late = Vec::new();
            if !others.is_empty() {
                late = match timeout(REQUEST_TIMEOUT, client.admin().nodes()).await {
                    Ok(Ok(nodes)) => not_ready(&others, &nodes, |name| starts.get(&name).map(Instant::elapsed)),
                    _ => others.iter().map(|name| (*name, NO_LEADER)).collect(),
                };
            }
            for name in gateways {
                let port = self.record_with(name)?.ports[&name];
                if !self.running(name).is_some_and(|process| process.listens_on(port)) {
                    late.push((name, "it does not listen on its port"));
                }
            }
            if late.is_empty() {
                return Ok(());
            }
            if late.len() < fewest_late {
                (deadline, fewest_late) = (Instant::now() + READY_TIMEOUT, late.len());
            } else if Instant::now() >= deadline {
                return late.into_iter().try_for_each(|(name, reason)| {
                    let what = format!("is not ready after {} s ({reason})", READY_TIMEOUT.as_secs());
                    on_failure(name, failed(FailureKind::Unavailable, name, what))
                });
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

const NO_LEADER: &str = "the metadata nodes have no leader";

/// Returns the nodes that are not ready, with the reasons. `age` returns the time since this process started a node.
fn not_ready(
    names: &[NodeName],
    nodes: &ClusterNodes,
    age: impl Fn(NodeName) -> Option<Duration>,
) -> Vec<(NodeName, &'static str)> {
    if !nodes.metadata.iter().any(|node| node.leads) {
        return names.iter().map(|name| (*name, NO_LEADER)).collect();
    }
    let reason = |name: NodeName| {
        // A contact before the node's start was with its previous process.
        let is_recent = |silent_ms: Option<u64>| {
            silent_ms.is_some_and(|silent| age(name).is_none_or(|age| Duration::from_millis(silent) < age))
        };
        let is_ready = if name.role == Role::Metadata {
            let node = nodes.metadata.iter().find(|node| node.address.node == name.id);
            if node.is_some_and(|node| !node.votes) {
                return Some("it is catching up and has no vote yet");
            }
            node.map(|node| node.leads || is_recent(node.silent_ms) && node.silent_ms <= Some(METADATA_SILENCE_MS))
        } else {
            let node = nodes.storage.iter().find(|node| node.address.node == name.id);
            node.map(|node| node.health == Health::Alive && is_recent(node.silent_ms))
        };
        match is_ready {
            Some(true) => None,
            Some(false) => Some("the leader receives no response from it"),
            None => Some("it has not registered"),
        }
    };
    names.iter().filter_map(|name| Some((*name, reason(*name)?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::launcher::Shape;
    use dfs_client::sample::{metadata_node, storage_node};
    use dfs_core::wire::metadata::{MetadataNodeInfo, StorageNodeInfo};

    fn judged(metadata: Vec<MetadataNodeInfo>, storage: Vec<StorageNodeInfo>, age_ms: Option<u64>) -> String {
        let names: Vec<NodeName> = Shape::new(3, 1).unwrap().names().collect();
        let nodes = ClusterNodes { gateways: Default::default(), metadata, storage };
        match not_ready(&names, &nodes, |_| age_ms.map(Duration::from_millis)).first() {
            None => "ready".to_owned(),
            Some((name, reason)) => format!("{name}: {reason}"),
        }
    }

    #[test]
    fn a_cluster_is_ready_when_its_leader_hears_every_node() {
        let members =
            || vec![metadata_node(1, false, Some(90)), metadata_node(2, true, None), metadata_node(3, false, Some(90))];
        let storage = |health, silent| vec![StorageNodeInfo { health, silent_ms: Some(silent), ..storage_node(1) }];
        let node = |silent| storage(Health::Alive, silent);
        assert_eq!(judged(members(), node(2_500), None), "ready");
        assert_eq!(judged(members(), node(2_500), Some(3_000)), "ready");
        assert_eq!(judged(members(), node(2_500), Some(2_000)), "storage-1: the leader receives no response from it");
        assert_eq!(judged(members(), Vec::new(), None), "storage-1: it has not registered");
        let dead = storage(Health::Dead, 99_999);
        assert_eq!(judged(members(), dead, None), "storage-1: the leader receives no response from it");
        let mut quiet = members();
        quiet[2].silent_ms = Some(2_001);
        assert_eq!(judged(quiet, node(1), None), "metadata-3: the leader receives no response from it");
        let mut replaced = members();
        replaced[2].votes = false;
        assert_eq!(judged(replaced, node(1), None), "metadata-3: it is catching up and has no vote yet");
        let mut leaderless = members();
        leaderless[1].leads = false;
        assert_eq!(judged(leaderless, node(1), None), "metadata-1: the metadata nodes have no leader");
    }
}
