//! A move between classes of disks never lowers the number of hosts that a chunk survives.
//!
//! A move adds a replica, and later deletes one. So the check looks at the chunks that have only
//! lost replicas since the last check, and did not lose them to a fault. It applies while the
//! cluster has both classes and one zone, and all its nodes are active: otherwise a zone or a drain
//! can be worth more than a host. Stripes have an invariant of their own.

use super::{Evidence, Invariant};
use dfs_core::placement::class::DiskClass;
use dfs_core::types::id::NodeId;
use dfs_core::wire::metadata::NodeMode;
use dfs_engine::chunk_store::inspect::RecordKey;
use dfs_metadata::NodeRecord;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(super) struct MovesKeepHosts {
    /// The holders of each chunk that had a surplus replica at the last check.
    holders: BTreeMap<RecordKey, Vec<NodeId>>,
    /// The host and the store's generation of each node at the last check.
    nodes: BTreeMap<NodeId, (String, u32)>,
}

impl Invariant for MovesKeepHosts {
    const NAME: &'static str = "moves-keep-hosts";
    const STATEMENT: &'static str =
        "With SSDs and HDDs, deleting a surplus replica never takes a needed host from a chunk.";

    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        let Some(state) = &evidence.view.newest_state else { return Ok(0) };
        let records = || state.tables.nodes.values();
        let is_plain =
            |node: &NodeRecord| node.mode == NodeMode::Active && node.location.zone.is_empty();
        let nodes =
            records().map(|node| (node.node, (node.location.host.clone(), node.generation)));

        let old =
            std::mem::replace(self, MovesKeepHosts { nodes: nodes.collect(), ..Self::default() });
        if !DiskClass::are_mixed(records().map(|node| node.class)) || !records().all(is_plain) {
            return Ok(0);
        }

        let mut comparisons = 0;
        for chunk in state.chunks.values().filter(|chunk| state.stage(chunk.chunk).is_none()) {
            let key = RecordKey { chunk: chunk.chunk, epoch: chunk.epoch };
            let Some(wanted) = state.copies_wanted(chunk.chunk) else { continue };
            if chunk.holders.len() > wanted {
                self.holders.insert(key, chunk.holders.clone());
            }

            let Some(old_holders) = old.holders.get(&key) else { continue };
            let is_only_deletion = old.nodes == self.nodes
                && evidence.truth.destroyed.count(&key) == 0
                && chunk.holders.len() < old_holders.len()
                && chunk.holders.iter().all(|node| old_holders.contains(node));
            if !is_only_deletion {
                continue;
            }

            let host_count = |holders: &[NodeId]| {
                holders.iter().map(|node| &old.nodes[node].0).collect::<BTreeSet<_>>().len()
            };
            if host_count(&chunk.holders) < host_count(old_holders).min(chunk.holders.len()) {
                return Err(format!(
                    "chunk {key} went from {old_holders:?} to {:?}",
                    chunk.holders
                ));
            }
            comparisons += 1;
        }
        Ok(comparisons)
    }
}
