//! Finds the chunks at risk. The leader skips those that its census proves safe.

use super::Admin;
use crate::files::error::ClientError;
use dfs_core::types::id::NodeId;
use dfs_core::wire::metadata::{
    AssessCopies, AssessmentProgress, ChunkTotals, CountCopies, CountMethod, FileAtRisk,
    StoredChunks,
};

/// The result of [`Admin::assess_copies`].
#[derive(Clone, Copy, Debug, Default)]
pub struct CopyAssessment {
    /// The totals of the chunks that were read. These include all chunks at risk.
    pub totals: ChunkTotals,
    /// The totals of the census, if some chunks were not read.
    pub stored: Option<StoredChunks>,
}

impl Admin<'_> {
    /// Finds the chunks that are under-replicated or misplaced, or unavailable `without` a node.
    ///
    /// With a node, only `unavailable` and `without_active_copy` cover all its chunks. The second
    /// argument of `at_risk` says whether the totals include the item.
    pub async fn assess_copies(
        self,
        without: Option<NodeId>,
        method: CountMethod,
        at_risk: impl FnMut(FileAtRisk, bool),
    ) -> Result<CopyAssessment, ClientError> {
        self.assess_until(AssessCopies { without, method, after: None }, at_risk, |_| false).await
    }

    /// Returns the progress of an assessment, if it has read further since the last call.
    #[must_use]
    pub fn take_assessment_progress(self) -> Option<AssessmentProgress> {
        self.0.assessment_progress.lock().take()
    }

    /// Reads the pages of an assessment to its end, or until the totals so far decide the question.
    pub(super) async fn assess_until(
        self,
        mut request: AssessCopies,
        mut at_risk: impl FnMut(FileAtRisk, bool),
        is_decided: fn(ChunkTotals) -> bool,
    ) -> Result<CopyAssessment, ClientError> {
        let mut totals = ChunkTotals::default();
        let mut read_groups = 0;

        loop {
            let page = self.0.ask_cluster(&request).await?;

            if page.has_restarted {
                totals = ChunkTotals::default();
                read_groups = 0;
            }
            totals += page.totals;
            report_files(page.files, page.others, &mut at_risk);

            if page.next.is_none() || is_decided(totals) {
                *self.0.assessment_progress.lock() = None;
                let stored = if page.is_exhaustive { None } else { page.stored };
                return Ok(CopyAssessment { totals, stored });
            }

            read_groups += page.read_groups;
            let progress =
                AssessmentProgress { read_groups, expected_groups: page.expected_groups };
            *self.0.assessment_progress.lock() = Some(progress);
            request.after = page.next;
        }
    }

    /// Counts the chunks that have no live replica except on `node`, and reports their files.
    pub(super) async fn count_last_copies(
        self,
        node: NodeId,
        mut at_risk: impl FnMut(FileAtRisk),
    ) -> Result<ChunkTotals, ClientError> {
        let report_if_counted = |file, is_counted| {
            if is_counted {
                at_risk(file);
            }
        };
        Ok(self.assess_copies(Some(node), CountMethod::Quick, report_if_counted).await?.totals)
    }

    /// Counts the chunks that must be copied before `node` can leave, and reports some of the files.
    ///
    /// Zero is always exact. After a sample with such chunks, the rest of the node's chunks is
    /// assumed to need copying too.
    pub(crate) async fn count_chunks_to_move(
        self,
        node: NodeId,
        mut at_risk: impl FnMut(FileAtRisk, bool),
    ) -> Result<ChunkTotals, ClientError> {
        /// The minimum number of pages in a sample.
        const SAMPLE_PAGES: usize = 8;

        let mut request = CountCopies { without: Some(node), after: None };
        let mut totals = ChunkTotals::default();
        let mut page_count = 0;

        loop {
            let page = self.0.ask_cluster(&request).await?;
            totals += page.totals;
            report_files(page.files, page.others, &mut at_risk);
            if page.next.is_none() {
                return Ok(totals);
            }

            page_count += 1;
            if page_count >= SAMPLE_PAGES && totals.under_replicated > 0 {
                return self.extrapolate(node, totals).await;
            }
            request.after = page.next;
        }
    }

    /// Adds the node's other chunks to the totals of a sample, as chunks that must be copied.
    async fn extrapolate(
        self,
        node: NodeId,
        sample: ChunkTotals,
    ) -> Result<ChunkTotals, ClientError> {
        let request = AssessCopies { without: Some(node), method: CountMethod::Quick, after: None };
        let assessment = self.assess_until(request, |_, _| {}, |_| true).await?;
        let nodes = self.nodes().await?.storage;
        let load = nodes.iter().find(|info| info.address.node == node).and_then(|info| info.load);

        let chunks = assessment.stored.map_or(assessment.totals.chunks, |stored| stored.chunks);
        let unread_chunks = chunks.saturating_sub(sample.chunks);
        let mean_bytes = load
            .and_then(|load| load.chunk_bytes.checked_div(load.chunk_count))
            .unwrap_or(sample.under_replicated_bytes / sample.under_replicated);

        Ok(ChunkTotals {
            chunks: sample.chunks + unread_chunks,
            under_replicated: sample.under_replicated + unread_chunks,
            under_replicated_bytes: sample.under_replicated_bytes + unread_chunks * mean_bytes,
            ..sample
        })
    }
}

/// Passes a page's items to `at_risk`, and says for each whether the totals include it.
fn report_files(
    files: Vec<FileAtRisk>,
    others: Vec<FileAtRisk>,
    at_risk: &mut impl FnMut(FileAtRisk, bool),
) {
    for file in files {
        at_risk(file, true);
    }
    for file in others {
        at_risk(file, false);
    }
}
