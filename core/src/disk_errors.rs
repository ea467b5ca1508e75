//! Decides when a storage node is drained because its disk has more and more errors.

use crate::id::NodeId;
use crate::location::Domains;
use crate::quorum::{Topology, WriteQuorum};
use crate::repair::KnownNodes;
use crate::settings::ClusterSettings;
use crate::wire::metadata::NodeMode;
use std::collections::BTreeMap;
use std::time::Duration;

/// The errors of a node are forgotten this long after the first of them.
const WINDOW: Duration = Duration::from_secs(24 * 60 * 60);

/// The disk errors of storage nodes that a leader has seen happen.
#[derive(Clone, Debug, Default)]
pub struct DiskErrors(BTreeMap<NodeId, NodeErrors>);

#[derive(Clone, Debug)]
struct NodeErrors {
    reported: u64,
    recent: u64,
    since: Duration,
}

impl DiskErrors {
    /// Takes in the number of errors that a node has had since its start.
    pub fn record(&mut self, node: NodeId, reported: u64, now: Duration) {
        let errors = self.0.entry(node).or_insert(NodeErrors { reported, recent: 0, since: now });
        if errors.recent == 0 || now.saturating_sub(errors.since) > WINDOW {
            (errors.recent, errors.since) = (0, now);
        }
        errors.recent = errors.recent.saturating_add(reported.saturating_sub(errors.reported));
        errors.reported = reported;
    }

    /// Returns a node that should be drained now, and its recent errors. No other node may be draining, and the others must
    /// have room for twice its chunks.
    pub fn node_to_drain(&mut self, nodes: &KnownNodes, settings: &ClusterSettings) -> Option<(NodeId, u64)> {
        // If an operator cancels a drain, only new errors begin another one.
        self.0.retain(|node, _| nodes.get(node).is_some_and(|node| node.mode == NodeMode::Active));
        let (errors, node) = self.0.iter().map(|(node, errors)| (errors.recent, *node)).max()?;
        let others = nodes.iter().filter(|(other, facts)| **other != node && facts.takes_moves());
        let room: u128 = others.clone().map(|(_, facts)| u128::from(facts.available_bytes)).sum();
        let all: Vec<Domains> = nodes.values().map(|facts| facts.domains).collect();
        let left: Vec<Domains> = others.map(|(_, facts)| facts.domains).collect();
        let can_go = nodes.values().all(|facts| facts.mode.stays())
            && WriteQuorum::new(settings.replication, Topology::of(&all), settings).is_met(&left)
            && left.len() >= usize::from(settings.replication)
            && room >= 2 * u128::from(nodes.get(&node)?.chunk_bytes);
        (can_go && (1..=errors).contains(&settings.drain_after_errors)).then_some((node, errors))
    }
}
