//! Decides when to drain a storage node because its disk keeps reporting errors.

use crate::id::NodeId;
use crate::location::Domains;
use crate::quorum::{Topology, WriteQuorum};
use crate::repair::KnownNodes;
use crate::settings::ClusterSettings;
use crate::wire::metadata::NodeMode;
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

    /// Returns a node to drain now, and its number of recent errors.
    ///
    /// The candidate is the node with the most errors. Returns `None` while another node is
    /// draining, or if the other nodes are too few for the write quorum and the replication factor,
    /// or lack free space for twice the candidate's chunks.
    pub fn node_to_drain(
        &mut self,
        nodes: &KnownNodes,
        settings: &ClusterSettings,
    ) -> Option<(NodeId, u64)> {
        // Forget nodes that are not active, so that old errors do not restart a drain that an
        // operator cancelled.
        self.0.retain(|node, _| nodes.get(node).is_some_and(|node| node.mode == NodeMode::Active));
        let (errors, node) = self.0.iter().map(|(node, errors)| (errors.recent, *node)).max()?;

        let others = nodes.iter().filter(|(other, facts)| **other != node && facts.takes_moves());
        let free_bytes: u128 =
            others.clone().map(|(_, facts)| u128::from(facts.available_bytes)).sum();
        let all_domains: Vec<Domains> = nodes.values().map(|facts| facts.domains).collect();
        let other_domains: Vec<Domains> = others.map(|(_, facts)| facts.domains).collect();
        let can_drain = nodes.values().all(|facts| facts.mode.stays())
            && WriteQuorum::new(settings.replication, Topology::of(&all_domains), settings)
                .is_met(&other_domains)
            && other_domains.len() >= usize::from(settings.replication)
            && free_bytes >= 2 * u128::from(nodes.get(&node)?.chunk_bytes);

        // A threshold of 0 disables automatic draining.
        let has_too_many_errors = (1..=errors).contains(&settings.drain_after_errors);
        (can_drain && has_too_many_errors).then_some((node, errors))
    }
}
