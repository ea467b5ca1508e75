//! Acknowledged data survives the loss of a host.
//!
//! An acknowledgement guarantees copies on W hosts, or on all hosts if there are fewer (W is the write quorum). Deleting
//! surplus copies and moving copies must keep that. So the durable copies of each chunk of an acknowledged file, together
//! with those that the simulator destroyed, are on that many hosts at every moment.
//!
//! Zones are not checked, because they change during a run.

use super::{Evidence, Invariant};
use dfs_core::id::ChunkIndex;
use dfs_core::meta::NodeRecord;
use dfs_core::wire::metadata::NodeMode;
use dfs_engine::chunk_store::inspect::RecordKey;
use std::collections::BTreeSet;

#[derive(Default)]
pub(super) struct AcknowledgedDataSpansHosts {
    /// The lowest value that the setting `write_domains_max` has had.
    allowed: Option<u64>,
}

fn hosts<'n>(nodes: impl Iterator<Item = &'n NodeRecord>) -> BTreeSet<&'n str> {
    nodes.map(|node| node.location.host.as_str()).collect()
}

impl Invariant for AcknowledgedDataSpansHosts {
    const NAME: &'static str = "acknowledged-data-spans-hosts";
    const STATEMENT: &'static str =
        "Each chunk of an acknowledged file has durable copies on W hosts, or on all, unless a fault destroyed them.";

    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        let Some(state) = &evidence.view.newest_state else { return Ok(0) };
        self.allowed = self.allowed.into_iter().chain(state.tables.write_domains_max).min();
        let nodes = || state.tables.nodes.values();
        let registered = hosts(nodes().filter(|node| node.mode != NodeMode::Removed)).len() as u64;
        let mut facts = 0;
        for file in evidence.truth.acknowledged {
            let needed = registered.min(file.write_quorum.into()).min(self.allowed.unwrap_or(u64::MAX));
            let chunks = (0..file.chunks).filter_map(|index| state.chunk(file.blob?, ChunkIndex(index)));
            for known in chunks.filter(|known| !state.is_coded(known.chunk)) {
                let key = RecordKey { chunk: known.chunk, epoch: known.epoch };
                let had_copy = |node: &&NodeRecord| {
                    let record = evidence.view.storage.get(&node.node).and_then(|node| node.records.get(&key));
                    record.is_some_and(|record| record.whole() == Some(known.checksum))
                        || evidence.truth.destroyed.contains(node.node, &key)
                };
                let found = hosts(nodes().filter(had_copy));
                if (found.len() as u64) < needed {
                    return Err(format!("chunk {key} of {} needs {needed} hosts, and is only on {found:?}", file.name));
                }
                facts += 1;
            }
        }
        Ok(facts)
    }
}
