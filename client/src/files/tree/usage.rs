//! Usage and quotas. The cluster keeps totals for each directory, so no call has to walk a tree.

use super::Tree;
use crate::files::error::{ClientError, Subject};
use dfs_core::limit::PEER_BACKOFF;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{BlobNumber, InodeId};
use dfs_core::wire::metadata::{
    AbortUpload, FileTarget, ListQuotas, ListUsage, Quota, QuotaChange, QuotaPage, SetQuota,
    ShowSpace, ShowUsage, Space, TargetUsage, UsagePage,
};
use dfs_transport::exchange::CallError;
use tokio::time::sleep;

impl Tree {
    /// Returns the usage of a directory or file, and the quotas that apply to it.
    ///
    /// # Errors
    /// The target does not exist.
    pub async fn usage(&self, target: impl Into<FileTarget>) -> Result<TargetUsage, ClientError> {
        let request = ShowUsage { target: target.into() };
        self.client.leader.ask(&request, Subject::File(&request.target)).await
    }

    /// Returns one page of a directory's subdirectories, with their usage.
    ///
    /// `after` is the last subdirectory of the previous page.
    pub async fn usage_page(
        &self,
        directory: InodeId,
        after: Option<InodeId>,
    ) -> Result<UsagePage, ClientError> {
        let page: UsagePage = self.client.ask_cluster(&ListUsage { directory, after }).await?;
        // Reject a page that makes no progress, because the caller would loop forever.
        if page.more && page.directories.last().map(|(_, usage)| usage.inode) <= after {
            return Err(ClientError::InvalidReply(
                "a page of directories does not follow the previous one",
            ));
        }
        Ok(page)
    }

    /// Changes a directory's quota, and returns the new limits. They may be below the current
    /// usage.
    ///
    /// # Errors
    /// The target does not exist, or is a file.
    pub async fn set_quota(
        &self,
        target: impl Into<FileTarget>,
        change: impl Into<QuotaChange>,
    ) -> Result<Quota, ClientError> {
        let target = target.into();
        self.ask_once(
            SetQuota { target: target.clone(), change: change.into() },
            Subject::File(&target),
        )
        .await
    }

    /// Returns one page of all quotas. `after` is [`QuotaPage::next`] of the previous page.
    pub async fn quota_page(&self, after: Option<InodeId>) -> Result<QuotaPage, ClientError> {
        let page: QuotaPage = self.client.ask_cluster(&ListQuotas { after }).await?;
        // Reject a page that makes no progress, because the caller would loop forever.
        if page.next.is_some() && page.next <= after {
            return Err(ClientError::InvalidReply(
                "a page of quotas does not follow the previous one",
            ));
        }
        Ok(page)
    }

    /// Returns the space that is available for writes to a file or below a directory.
    ///
    /// The result comes from the quotas that apply there or, without a quota, from the whole
    /// cluster. While a new leader does not know all storage nodes, their space is the last one
    /// that this client has seen. If it has seen none, the call waits.
    pub async fn space(&self, inode: InodeId) -> Result<Space, ClientError> {
        let stopwatch = self.client.world.scope.stopwatch();
        let mut attempts = 0;

        loop {
            let space = self.space_for_write(inode).await?;
            if !space.is_partial {
                return Ok(space);
            }
            if stopwatch.elapsed() >= self.client.settings.operation_timeout {
                let cause = CallError::Refused(Refusal::Unavailable);
                return Err(ClientError::Unavailable { waited: stopwatch.elapsed(), cause });
            }

            attempts += 1;
            sleep(PEER_BACKOFF.after(attempts, self.client.world.entropy.number())).await;
        }
    }

    /// Like [`Tree::space`], but returns a [partial](Space::is_partial) result instead of waiting.
    pub async fn space_for_write(&self, inode: InodeId) -> Result<Space, ClientError> {
        let space = self.client.ask_cluster(&ShowSpace { inode }).await?;

        let mut known_space = self.client.known_space.lock();
        *known_space = space.nodes.or(*known_space);
        Ok(match *known_space {
            Some(nodes) if space.is_partial => space.with_nodes(nodes),
            _ => space,
        })
    }

    /// Aborts an unfinished upload. Returns false if the upload is not open.
    ///
    /// A client that is still running the upload gets an error.
    pub async fn abort_upload(&self, blob: BlobNumber) -> Result<bool, ClientError> {
        match self.client.ask_cluster(&AbortUpload { blob, nonce: None }).await {
            // Users other than administrators get this refusal both for a closed upload and for one
            // that they may not see.
            Err(ClientError::UploadGone { .. } | ClientError::Refused(Refusal::UploadGone)) => {
                Ok(false)
            }
            outcome => outcome,
        }
    }
}
