//! Acknowledged data survives the loss of a host.
//!
//! An acknowledgement guarantees replicas on W hosts, or on all hosts if there are fewer (W is the
//! write quorum). Moving replicas and deleting surplus ones must preserve this. So each chunk of an
//! acknowledged file always has durable replicas on that many hosts. Replicas that the simulator
//! destroyed count as present.
//!
//! Zones are not checked, because they change during a run.

use super::{Evidence, Invariant};
use dfs_core::types::id::ChunkIndex;
use dfs_core::wire::metadata::NodeMode;
use dfs_engine::chunk_store::inspect::RecordKey;
use dfs_metadata::NodeRecord;
use std::collections::BTreeSet;

#[derive(Default)]
pub(super) struct AcknowledgedDataSpansHosts {
    /// The lowest `write_domains_max` so far. This setting caps the hosts that a write must reach.
    lowest_domains_max: Option<u64>,
}

fn hosts<'n>(nodes: impl Iterator<Item = &'n NodeRecord>) -> BTreeSet<&'n str> {
    nodes.map(|node| node.location.host.as_str()).collect()
}

impl Invariant for AcknowledgedDataSpansHosts {
    const NAME: &'static str = "acknowledged-data-spans-hosts";
    const STATEMENT: &'static str = "Each chunk of an acknowledged file has durable replicas on W \
                                     hosts, or on all, unless a fault destroyed them.";

    /// Checks that each replicated chunk is on enough hosts. Returns the number of chunks.
    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        let Some(state) = &evidence.view.newest_state else { return Ok(0) };
        // Use the lowest cap ever set, because older files may have been written under it.
        self.lowest_domains_max =
            self.lowest_domains_max.into_iter().chain(state.tables.write_domains_max).min();

        let nodes = || state.tables.nodes.values();
        let host_count = hosts(nodes().filter(|node| node.mode != NodeMode::Removed)).len() as u64;

        let mut comparisons = 0;
        for file in evidence.truth.acknowledged {
            let hosts_min = host_count
                .min(file.write_quorum.into())
                .min(self.lowest_domains_max.unwrap_or(u64::MAX));
            let chunks =
                (0..file.chunks).filter_map(|index| state.chunk(file.blob?, ChunkIndex(index)));

            for chunk_info in chunks.filter(|chunk_info| !state.is_coded(chunk_info.chunk)) {
                let key = RecordKey { chunk: chunk_info.chunk, epoch: chunk_info.epoch };
                // A node counts if its replica is intact (`whole`), or was destroyed by a fault.
                let had_replica = |node: &&NodeRecord| {
                    let record = evidence
                        .view
                        .storage
                        .get(&node.node)
                        .and_then(|node| node.records.get(&key));
                    record.is_some_and(|record| record.whole() == Some(chunk_info.checksum))
                        || evidence.truth.destroyed.contains(node.node, &key)
                };

                let replica_hosts = hosts(nodes().filter(had_replica));
                if (replica_hosts.len() as u64) < hosts_min {
                    return Err(format!(
                        "chunk {key} of {} needs {hosts_min} hosts, and is only on \
                         {replica_hosts:?}",
                        file.name
                    ));
                }
                comparisons += 1;
            }
        }

        Ok(comparisons)
    }
}
