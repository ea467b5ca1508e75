//! Checks the sums of usage that the cluster keeps for each directory.

use super::Admin;
use crate::files::error::{ClientError, Subject};
use dfs_core::id::InodeId;
use dfs_core::wire::metadata::CheckUsage;
use std::collections::BTreeSet;

/// Maximum number of directories that a check of the sums returns.
const WRONG_SUMS_MAX: usize = 1000;

impl Admin<'_> {
    /// Recomputes the sums of all directories, and returns those whose recorded sums differ.
    pub async fn check_usage(self) -> Result<BTreeSet<InodeId>, ClientError> {
        let suspects = self.find_wrong_sums().await?;
        // Writes that cancel each other can make a large directory look wrong once.
        Ok(if suspects.is_empty() { suspects } else { &suspects & &self.find_wrong_sums().await? })
    }

    async fn find_wrong_sums(self) -> Result<BTreeSet<InodeId>, ClientError> {
        let (mut wrong, mut request) = (BTreeSet::new(), CheckUsage { from: None });
        loop {
            let checked = self.0.leader.ask(&request, Subject::Cluster).await?;
            wrong.extend(checked.wrong.into_iter().take(WRONG_SUMS_MAX - wrong.len()));
            if checked.next.is_none() || wrong.len() == WRONG_SUMS_MAX {
                return Ok(wrong);
            }
            if checked.next == request.from {
                return Err(ClientError::InvalidReply("the check of usage does not advance"));
            }
            request.from = checked.next;
        }
    }
}
