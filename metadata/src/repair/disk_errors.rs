//! Decides when to drain a storage node because its disk keeps reporting errors.

use crate::repair::KnownNodes;
use dfs_core::health::maintenance::check_left;
use dfs_core::placement::capacity::lacking_space;
use dfs_core::placement::erasure::SpreadShortage;
use dfs_core::placement::location::Domains;
use dfs_core::placement::quorum::{Topology, WriteQuorum};
use dfs_core::settings::ClusterSettings;
use dfs_core::types::id::NodeId;
use dfs_core::wire::metadata::NodeMode;
use std::collections::BTreeMap;
use std::time::Duration;

/// A node's count of recent errors resets this long after the first error.
const WINDOW: Duration = Duration::from_secs(24 * 60 * 60);

/// The storage nodes' recent disk errors, as observed by the current leader.
#[derive(Clone, Debug, Default)]
pub struct DiskErrors(BTreeMap<NodeId, NodeErrors>);

#[derive(Clone, Debug)]
struct NodeErrors {
    /// The total that the node last reported.
    reported: u64,
    /// The number of errors in the current window.
    recent: u64,
    /// When the current window began.
    since: Duration,
}

/// A storage node that should be drained.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailingDisk {
    /// The id of the node.
    pub node: NodeId,
    /// The number of its recent errors.
    pub errors: u64,
    /// False if the other nodes cannot hold a stripe. The drain may then begin only if the cluster
    /// has no coded data.
    pub do_stripes_fit: bool,
}

impl DiskErrors {
    /// Records the total number of errors that a node has had since it started.
    pub fn record(&mut self, node: NodeId, reported: u64, now: Duration) {
        // A node's first report only sets the baseline, since the age of those errors is unknown.
        let errors = self.0.entry(node).or_insert(NodeErrors { reported, recent: 0, since: now });

        // Start a new counting window if the current one is empty or has expired.
        if errors.recent == 0 || now.saturating_sub(errors.since) > WINDOW {
            errors.recent = 0;
            errors.since = now;
        }

        errors.recent = errors.recent.saturating_add(reported.saturating_sub(errors.reported));
        errors.reported = reported;
    }

    /// Returns the node with the most errors that the cluster can do without, if it has too many.
    ///
    /// Returns `None` while another node is draining.
    pub fn node_to_drain(
        &mut self,
        nodes: &KnownNodes,
        settings: &ClusterSettings,
    ) -> Option<FailingDisk> {
        // Forget nodes that are not active, so that old errors do not restart a drain that an
        // operator cancelled.
        self.0.retain(|node, _| nodes.get(node).is_some_and(|node| node.mode == NodeMode::Active));
        if nodes.values().any(|facts| !facts.mode.stays()) {
            return None;
        }

        // A threshold of 0 disables automatic draining.
        self.0
            .iter()
            .filter(|(_, errors)| (1..=errors.recent).contains(&settings.drain_after_errors))
            .filter_map(|(node, errors)| plan_drain(*node, errors.recent, nodes, settings))
            .max_by_key(|disk| (disk.do_stripes_fit, disk.errors))
    }
}

/// Returns the drain of `node`, or `None` if the cluster needs the node.
///
/// This makes the checks of an operator's drain. Since nobody watches this one, only healthy nodes
/// count, they need free space for twice the chunks, and erasure coding must be able to continue.
fn plan_drain(
    node: NodeId,
    errors: u64,
    nodes: &KnownNodes,
    settings: &ClusterSettings,
) -> Option<FailingDisk> {
    let failing_node = nodes.get(&node)?;
    let others = || nodes.iter().filter(|(other, facts)| **other != node && facts.takes_moves());

    let all_domains: Vec<Domains> = nodes.values().map(|facts| facts.domains).collect();
    let other_domains: Vec<Domains> = others().map(|(_, facts)| facts.domains).collect();
    let quorum = WriteQuorum::new(settings.replication, Topology::of(&all_domains), settings);
    check_left(settings.replication, quorum, &other_domains, NodeMode::Draining).ok()?;

    let free_bytes: u128 = others().map(|(_, facts)| u128::from(facts.available_bytes)).sum();
    let spaces =
        others().map(|(other, facts)| facts.space(*other)).chain([failing_node.space(node)]);
    let has_space = free_bytes >= 2 * u128::from(failing_node.chunk_bytes)
        && lacking_space(spaces.collect(), &[node], settings.replication).is_none();

    let stops_coding = settings.is_coding()
        && SpreadShortage::of(&all_domains).is_none()
        && SpreadShortage::of(&other_domains).is_some();
    let do_stripes_fit = SpreadShortage::for_existing_stripes(&other_domains).is_none();

    (has_space && !stops_coding).then_some(FailingDisk { node, errors, do_stripes_fit })
}
