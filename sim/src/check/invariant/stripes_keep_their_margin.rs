//! Erasure coding deletes copies on purpose. After each deletion, the data must still survive the loss of any two disks or one host.
//!
//! The check tries these failures on the durable records of all disks, and shares no code with the margin of `dfs_core`. Copies that the
//! simulator has destroyed count as present: replacing them is the job of repair.

use super::{Evidence, Invariant};
use crate::cluster::inspect::{ClusterView, NewestState};
use dfs_core::erasure::CodingStage;
use dfs_core::id::{ChunkIndex, NodeId};
use dfs_engine::chunk_store::inspect::RecordKey;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(super) struct StripesKeepTheirMargin;

impl Invariant for StripesKeepTheirMargin {
    const NAME: &'static str = "stripes-keep-their-margin";
    const STATEMENT: &'static str =
        "Each chunk with parity survives the loss of any two disks or one host, or has its copies.";

    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        check_stripes(evidence.view, 1, &|node, key, is_whole| is_whole || evidence.truth.destroyed.contains(node, key))
    }
}

/// Checks that each stripe survives the loss of any two disks, or of any `hosts` hosts. Returns the number of stripes.
///
/// `counts` decides whether a node counts as a holder. It gets the node, the record's key, and whether the node has the record intact.
pub fn check_stripes(
    view: &ClusterView,
    hosts: usize,
    counts: &dyn Fn(NodeId, &RecordKey, bool) -> bool,
) -> Result<u64, String> {
    let Some(state) = &view.newest_state else { return Ok(0) };
    let mut facts = 0;
    for (&(blob, index), group) in state.tables.groups.iter().filter(|((_, index), _)| index.0 < 1 << 27) {
        let (Some(coding), Some(record)) = (*group.coding, state.tables.blobs.get(&blob)) else { continue };
        let holders = |chunk: u32| {
            let known = state.chunk(blob, ChunkIndex(chunk))?;
            let key = RecordKey { chunk: known.chunk, epoch: known.epoch };
            let has_whole =
                |node: &NodeId| view.storage[node].records.get(&key).and_then(|it| it.whole()) == Some(known.checksum);
            Some(BTreeSet::from_iter(view.storage.keys().copied().filter(|node| counts(*node, &key, has_whole(node)))))
        };
        for stripe in (0..group.known().count().div_ceil(4)).filter(|_| record.length().is_some()) {
            let data = Vec::from_iter((0..4).filter_map(|shard| holders(16 * index.0 + 4 * stripe + shard)));
            let parity = (0..2).map(|shard| holders((1 << 31) + 16 * index.0 + 2 * stripe + shard).unwrap_or_default());
            let shards = Vec::from_iter(data.iter().cloned().chain(parity));
            let has_copies = |holders: &BTreeSet<NodeId>| {
                coding.stage != CodingStage::Coded && holders.len() >= record.copies().min(2).into()
            };
            let loses_data = |failed: &&BTreeSet<NodeId>| {
                data.iter().any(|holders| holders.is_subset(failed) && !has_copies(holders))
                    && shards.iter().filter(|holders| holders.is_subset(failed)).count() > 2
            };
            // Fail only one host unless the group is fully coded: while its copies are restored, the first may go to less suitable disks.
            let failures = failures(state, if coding.stage == CodingStage::Coded { hosts } else { 1 });
            if let Some(failed) = failures.iter().find(loses_data) {
                let stage = coding.stage.word();
                return Err(format!(
                    "stripe {stripe} of group {index} of blob {blob} ({stage}) is on {shards:?}, and is lost with {failed:?}"
                ));
            }
            facts += 1;
        }
    }
    Ok(facts)
}

/// Returns each pair of disks, and the disks of each host or pair of hosts.
fn failures(state: &NewestState, hosts: usize) -> Vec<BTreeSet<NodeId>> {
    let mut by_host = BTreeMap::<&str, BTreeSet<NodeId>>::new();
    for node in state.tables.nodes.values() {
        by_host.entry(&node.location.host).or_default().insert(node.node);
    }
    let disks = || state.tables.nodes.keys().copied();
    let pairs = disks()
        .flat_map(|first| disks().filter(move |second| *second > first).map(move |second| [first, second].into()));
    let on_hosts = by_host
        .values()
        .flat_map(|first| by_host.values().filter(move |it| hosts > 1 || *it == first).map(move |it| first | it));
    pairs.chain(on_hosts).collect()
}
