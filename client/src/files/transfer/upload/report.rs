//! Collects durable chunks until they are reported to the metadata leader.

use dfs_core::limit::REPORT_GROUPS_MAX;
use dfs_core::types::id::{Epoch, GroupIndex};
use dfs_core::wire::metadata::{ChunkReport, GroupReport};
use std::collections::BTreeMap;

/// Durable chunks that have not been reported to the metadata leader yet.
#[derive(Debug, Default)]
pub(super) struct PendingReports(BTreeMap<(GroupIndex, Epoch), Vec<ChunkReport>>);

impl PendingReports {
    /// Adds a chunk that became durable under the placement with this `epoch`.
    pub(super) fn add(&mut self, epoch: Epoch, chunk: ChunkReport) {
        self.0.entry((chunk.index.group(), epoch)).or_default().push(chunk);
    }

    /// Removes and returns as many reports as fit into one request.
    ///
    /// Reports about the group `urgent` come first, because the leader refuses them once that group
    /// has a new epoch.
    pub(super) fn take(&mut self, urgent: Option<GroupIndex>) -> Vec<GroupReport> {
        let mut keys: Vec<_> = self.0.keys().copied().collect();
        keys.sort_by_key(|(group, _)| Some(*group) != urgent);
        keys.truncate(REPORT_GROUPS_MAX);

        keys.into_iter()
            .filter_map(|(group, epoch)| {
                let chunks = self.0.remove(&(group, epoch))?;
                Some(GroupReport { group, epoch, chunks })
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_core::types::checksum::Digest;
    use dfs_core::types::id::{ChunkIndex, NodeId};

    fn report(index: u32) -> ChunkReport {
        ChunkReport {
            index: ChunkIndex(index),
            length: 1,
            checksum: Digest([0; 32]),
            holders: vec![NodeId(1)],
            proofs: vec![],
        }
    }

    #[test]
    fn reports_of_one_group_and_epoch_travel_together_and_once() {
        // A group has 16 chunks, so chunks 0 and 1 are in group 0, and chunk 17 is in group 1.
        let mut reports = PendingReports::default();
        reports.add(Epoch(1), report(0));
        reports.add(Epoch(1), report(17));
        reports.add(Epoch(1), report(1));

        // Expect one report per group, shown as (group index, number of chunks).
        let batch = reports.take(None);
        assert_eq!(
            batch.iter().map(|group| (group.group.0, group.chunks.len())).collect::<Vec<_>>(),
            [(0, 2), (1, 1)]
        );
        assert!(reports.take(None).is_empty());
    }

    #[test]
    fn an_urgent_group_is_in_the_first_request() {
        // Report one chunk in each of 20 groups, which takes three requests.
        let mut reports = PendingReports::default();
        for group in 0..20 {
            reports.add(Epoch(1), report(group * 16));
        }

        let batch = reports.take(Some(GroupIndex(15)));
        assert_eq!(batch.len(), REPORT_GROUPS_MAX);
        assert_eq!(batch[0].group, GroupIndex(15));
        assert_eq!(reports.take(None).len(), REPORT_GROUPS_MAX);
        assert_eq!(reports.take(None).len(), 20 - 2 * REPORT_GROUPS_MAX);
    }
}
