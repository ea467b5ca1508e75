//! Storage nodes keep the chunks of files that were lost in a metadata recovery.
//!
//! The operator may still find a newer backup that has those files.

use super::{Evidence, Invariant};
use dfs_core::types::id::NodeId;
use dfs_engine::chunk_store::inspect::RecordKey;
use std::collections::BTreeSet;

#[derive(Default)]
pub(super) struct QuarantinedChunksAreKept {
    /// The intact replicas of quarantined chunks at the last check.
    replicas: BTreeSet<(NodeId, RecordKey)>,
}

impl Invariant for QuarantinedChunksAreKept {
    const NAME: &'static str = "quarantined-chunks-are-kept";
    const STATEMENT: &'static str =
        "No node deletes a chunk that may belong to another history of the metadata.";

    /// Checks that no node has deleted a quarantined replica since the last check.
    ///
    /// A chunk is quarantined if its file may have been lost in a metadata recovery. Returns the
    /// number of such replicas.
    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        let Some(state) = &evidence.view.newest_state else { return Ok(0) };
        // Each recovery leaves a range of skipped blob numbers.
        let was_recovered = !state.tables.skipped.is_empty();
        if !was_recovered {
            return Ok(0);
        }

        let mut replicas = BTreeSet::new();
        for (id, node) in &evidence.view.storage {
            for record in node.records.values() {
                if record.whole().is_some()
                    && state.tables.is_quarantined(*id, record.key.chunk.blob.number)
                {
                    replicas.insert((*id, record.key));
                }
            }
        }

        for (node, key) in self.replicas.difference(&replicas) {
            let is_discarded = !state.tables.is_quarantined(*node, key.chunk.blob.number);
            if !is_discarded && !evidence.truth.destroyed.contains(*node, key) {
                return Err(format!("storage node {node} deleted chunk {key}"));
            }
        }

        self.replicas = replicas;
        Ok(self.replicas.len() as u64)
    }
}
