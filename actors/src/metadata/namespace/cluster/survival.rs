//! Answers from the census: what the data survives, what is at risk, and what erasure coding saves.

use super::ClusterServer;
use dfs_core::health::NodeDoubts;
use dfs_core::limit::TROUBLED_NODES_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::placement::survival::DataSurvival;
use dfs_core::types::id::NodeId;
use dfs_core::wire::metadata::{
    AssessCopies, AssessedCopies, CodingSurvey, StorageNodeInfo, SurveyCoding,
};
use dfs_core::wire::problem::Problem;
use dfs_metadata::{self as meta, Access, Caller, CensusView};
use tokio::time::Instant;

/// The census's part of the cluster summary.
pub(super) struct DataSafety {
    /// What the data survives now.
    pub survival: DataSurvival,
    /// The problems with where it is.
    pub spread_problems: Vec<Problem>,
    /// True if some data has a replication factor of one.
    pub has_single_copies: bool,
}

impl ClusterServer<'_> {
    /// Returns how safe the data on `nodes` is.
    ///
    /// `confined_chunks` is the number of chunks that repair has found on a single host.
    ///
    /// Get the nodes' status first. The census then has all losses of the nodes that were checked.
    pub(super) async fn data_safety(
        &self,
        nodes: &[StorageNodeInfo],
        confined_chunks: u64,
    ) -> Result<DataSafety, Refusal> {
        let census = self.raft.read_local(|view| CensusView::open(view)?.report()).await?;
        let doubts = NodeDoubts::of_census(nodes, &census);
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
        Ok(DataSafety {
            survival,
            spread_problems: problems,
            has_single_copies: census.has_single_copies,
        })
    }

    /// Finds the next page of chunks at risk.
    pub(crate) async fn assess_copies(
        &self,
        request: AssessCopies,
        client: &Caller,
        deadline: Instant,
    ) -> Result<AssessedCopies, Refusal> {
        let live_nodes = self.live_nodes(request.without, deadline).await?;

        let caller = client.clone();
        let page = self.raft.read_local(move |state| {
            let census = CensusView::open(state)?;
            meta::assess_copies(&Access::of(state, &caller)?, &request, &census, &live_nodes)
        });
        page.await
    }

    /// Sums up what erasure coding saves.
    ///
    /// If the blobs need several pages, the census answers for all at once. The client has to read
    /// the other pages during a recount.
    pub(crate) async fn survey_coding(
        &self,
        request: SurveyCoding,
    ) -> Result<CodingSurvey, Refusal> {
        let page = self.raft.read(move |view| meta::survey_coding(view, request)).await?;
        if request.after.is_some() || page.next.is_none() {
            return Ok(page);
        }

        let census =
            self.raft.read_local(|view| CensusView::open(view).map(|census| census.survey()));
        Ok(match census.await? {
            Some(sums) => CodingSurvey { totals: page.totals, ..sums },
            None => page,
        })
    }
}
