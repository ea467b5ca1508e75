//! Chunks of files that a recovery of the metadata has lost stay on their disks. A newer backup may still be found.

use super::{Evidence, Invariant};
use dfs_core::id::NodeId;
use dfs_engine::chunk_store::inspect::RecordKey;
use std::collections::BTreeSet;

#[derive(Default)]
pub(super) struct QuarantinedChunksAreKept {
    copies: BTreeSet<(NodeId, RecordKey)>,
}

impl Invariant for QuarantinedChunksAreKept {
    const NAME: &'static str = "quarantined-chunks-are-kept";
    const STATEMENT: &'static str = "No node deletes a chunk that may belong to another history of the metadata.";

    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        let Some(state) = evidence.view.newest_state.as_ref().filter(|state| !state.tables.skipped.is_empty()) else {
            return Ok(0);
        };
        let mut copies = BTreeSet::new();
        for (id, node) in &evidence.view.storage {
            let whole = node.records.values().filter(|record| record.whole().is_some()).map(|record| (*id, record.key));
            copies.extend(whole.filter(|(_, key)| state.tables.is_quarantined(key.chunk.blob.number)));
        }
        if let Some((node, key)) =
            self.copies.difference(&copies).find(|(node, key)| !evidence.truth.destroyed.contains(*node, key))
        {
            return Err(format!("storage node {node} has deleted chunk {key}"));
        }
        self.copies = copies;
        Ok(self.copies.len() as u64)
    }
}
