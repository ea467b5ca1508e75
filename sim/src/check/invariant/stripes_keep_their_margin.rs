//! Erasure-coded data always survives the loss of any two disks or one host.
//!
//! Erasure coding deletes replicas on purpose, and must keep this margin after each deletion. The
//! check tries every such failure on the durable records, and shares no code with the margin
//! calculation in `dfs_core`. Replicas that the simulator destroyed count as present, because
//! repair is responsible for replacing them.

use super::{Evidence, Invariant};
use crate::check::data_layout::{CHUNKS_PER_GROUP, DATA_SHARDS, PARITY_SHARDS};
use crate::cluster::inspect::{ClusterView, FIRST_PARITY_CHUNK, FIRST_PARITY_GROUP, NewestState};
use dfs_core::placement::erasure::CodingStage;
use dfs_core::types::id::{ChunkIndex, NodeId};
use dfs_engine::chunk_store::inspect::RecordKey;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(super) struct StripesKeepTheirMargin;

impl Invariant for StripesKeepTheirMargin {
    const NAME: &'static str = "stripes-keep-their-margin";
    const STATEMENT: &'static str = "Each chunk with parity survives the loss of any two disks or \
                                     one host, or is still replicated.";

    /// Checks that each stripe survives the loss of two disks or one host.
    ///
    /// A shard that a fault destroyed counts as present, because replacing it is up to repair.
    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        let failed_hosts = 1;
        check_stripes(evidence.view, failed_hosts, &|node, key, is_intact| {
            is_intact || evidence.truth.destroyed.contains(node, key)
        })
    }
}

/// Checks that each stripe survives the loss of any two disks, or of any `hosts` hosts.
///
/// `is_holder` decides whether a node counts as having a shard. It receives the node, the record's
/// key, and whether the node's record is intact. Returns the number of stripes.
pub fn check_stripes(
    view: &ClusterView,
    hosts: usize,
    is_holder: &dyn Fn(NodeId, &RecordKey, bool) -> bool,
) -> Result<u64, String> {
    let Some(state) = &view.newest_state else { return Ok(0) };

    let mut comparisons = 0;
    for (&(blob, index), group) in &state.tables.groups {
        let Some(coding) = group.coding else { continue };
        let Some(record) = state.tables.blobs.get(&blob) else { continue };
        // Visit only the data groups of stored blobs. Parity is checked together with its data.
        if index.0 >= FIRST_PARITY_GROUP || record.length().is_none() {
            continue;
        }

        // After a recovery, the metadata learns of the parity on the disks one chunk at a time.
        if state.tables.was_recovered && !coding.is_agreed() && coding.stage != CodingStage::Coded {
            continue;
        }

        // Returns the nodes that have a shard, or `None` if the metadata does not list it.
        let holders_of = |chunk: u32| -> Option<BTreeSet<NodeId>> {
            let chunk_info = state.chunk(blob, ChunkIndex(chunk))?;
            let key = RecordKey { chunk: chunk_info.chunk, epoch: chunk_info.epoch };
            let is_intact_on = |node: &NodeId| {
                view.storage[node].records.get(&key).and_then(|replica| replica.whole())
                    == Some(chunk_info.checksum)
            };
            Some(
                view.storage
                    .keys()
                    .copied()
                    .filter(|node| is_holder(*node, &key, is_intact_on(node)))
                    .collect(),
            )
        };
        let is_coded = coding.stage == CodingStage::Coded;
        // During a conversion, a chunk that still has its replicas does not depend on parity.
        let is_replicated = |holders: &BTreeSet<NodeId>| {
            !is_coded && holders.len() >= usize::from(record.copies().min(2))
        };

        // Fail only one host unless the group is fully coded. While a group returns to replication,
        // its first new replicas may go to less suitable disks.
        let failures = disk_failures(state, if is_coded { hosts } else { 1 });

        for stripe in 0..group.known().count().div_ceil(DATA_SHARDS) {
            let first_data = CHUNKS_PER_GROUP * index.0 + DATA_SHARDS * stripe;
            let first_parity =
                FIRST_PARITY_CHUNK + CHUNKS_PER_GROUP * index.0 + PARITY_SHARDS * stripe;
            let data: Vec<_> =
                (0..DATA_SHARDS).filter_map(|shard| holders_of(first_data + shard)).collect();
            let parity = (0..PARITY_SHARDS)
                .map(|shard| holders_of(first_parity + shard).unwrap_or_default());
            let shards: Vec<_> = data.iter().cloned().chain(parity).collect();

            // A failure loses data if a chunk must be decoded and more shards are lost than parity
            // can replace.
            let loses_data = |disks: &&BTreeSet<NodeId>| {
                let needs_decoding =
                    data.iter().any(|holders| holders.is_subset(disks) && !is_replicated(holders));
                let lost_shards = shards.iter().filter(|holders| holders.is_subset(disks)).count();
                needs_decoding && lost_shards > PARITY_SHARDS as usize
            };
            if let Some(disks) = failures.iter().find(loses_data) {
                let stage = coding.stage.word();
                return Err(format!(
                    "stripe {stripe} of group {index} of blob {blob} ({stage}) is on {shards:?}, \
                     and is lost if {disks:?} fail"
                ));
            }
            comparisons += 1;
        }
    }

    Ok(comparisons)
}

/// Returns the sets of disks whose simultaneous loss a stripe must survive.
///
/// These are all pairs of disks, and the disks of each host. If `hosts` is above 1, each pair of
/// hosts is included too.
fn disk_failures(state: &NewestState, hosts: usize) -> Vec<BTreeSet<NodeId>> {
    let nodes = &state.tables.nodes;
    let mut failures = Vec::new();
    for first in nodes.keys() {
        for second in nodes.keys().filter(|second| *second > first) {
            failures.push(BTreeSet::from([*first, *second]));
        }
    }

    let mut disks_by_host = BTreeMap::<&str, BTreeSet<NodeId>>::new();
    for node in nodes.values() {
        disks_by_host.entry(&node.location.host).or_default().insert(node.node);
    }
    for first in disks_by_host.values() {
        for second in disks_by_host.values() {
            if hosts > 1 || first == second {
                failures.push(first | second);
            }
        }
    }

    failures
}
