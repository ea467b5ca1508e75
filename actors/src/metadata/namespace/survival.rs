//! Answers from the leader's census: what the data survives, and what erasure coding saves.

use super::NamespaceServer;
use dfs_core::health::Problem;
use dfs_core::id::NodeId;
use dfs_core::limit::TROUBLED_NODES_MAX;
use dfs_core::meta::{self, StateError};
use dfs_core::refusal::Refusal;
use dfs_core::survival::{DataSurvival, NodeDoubts};
use dfs_core::wire::metadata::{CodingSurvey, StorageNodeInfo, SurveyCoding};
use dfs_engine::raft::StateView;
use tokio::time::Instant;

impl NamespaceServer {
    /// Returns what the data on `nodes` survives now, and the problems with where it is.
    ///
    /// `confined_chunks` is the number of chunks that repair has found on a single host.
    pub(super) async fn survival(
        &self,
        nodes: &[StorageNodeInfo],
        confined_chunks: u64,
        deadline: Instant,
    ) -> Result<(DataSurvival, Vec<Problem>), Refusal> {
        // Ask the census last. It then knows all losses of the nodes that count as checked.
        let doubts = self.node_doubts(nodes).await?;
        let census = self.repair.census(deadline).await?;
        let survival = DataSurvival {
            all: doubts.reduce(census.recorded.all),
            coded: doubts.reduce(census.recorded.coded),
        };

        let mut problems = census.problems(confined_chunks);
        let unchecked_nodes: Vec<NodeId> =
            doubts.unchecked.into_iter().take(TROUBLED_NODES_MAX).collect();
        if !unchecked_nodes.is_empty() {
            problems.push(Problem::StorageNodesUnchecked(unchecked_nodes));
        }
        Ok((survival, problems))
    }

    /// Finds the nodes that have recorded replicas, but cannot be counted on.
    async fn node_doubts(&self, nodes: &[StorageNodeInfo]) -> Result<NodeDoubts, Refusal> {
        let doubtful_nodes: Vec<StorageNodeInfo> =
            nodes.iter().filter(|node| NodeDoubts::applies_to(node)).cloned().collect();

        let read = move |view: &StateView| {
            let mut holders = Vec::new();
            for node in &doubtful_nodes {
                if let Some(record) = view.storage_nodes().get(node.address.node)
                    && meta::has_replicas(view, record.node, record.generation)?
                {
                    holders.push(node);
                }
            }
            Ok::<_, StateError>(NodeDoubts::of(holders))
        };
        self.raft.read_local(read).await
    }

    /// Sums up what erasure coding saves.
    ///
    /// If the blobs need several pages, the census answers for all at once. The client has to read
    /// the other pages only while the census is not complete.
    pub(super) async fn survey_coding(
        &self,
        request: SurveyCoding,
        deadline: Instant,
    ) -> Result<CodingSurvey, Refusal> {
        let page = self.raft.read(move |view| meta::survey_coding(view, request)).await?;
        if request.after.is_some() || page.next.is_none() {
            return Ok(page);
        }

        Ok(match self.repair.census(deadline).await?.survey {
            Some(sums) => {
                CodingSurvey { totals: page.totals, old_clients: page.old_clients, ..sums }
            }
            None => page,
        })
    }
}
