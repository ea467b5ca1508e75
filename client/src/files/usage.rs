//! Usage and quotas. The cluster keeps totals for each directory, so no call has to walk a tree.

use crate::files::error::{ClientError, Subject};
use crate::files::tree::Tree;
use dfs_core::id::{BlobNumber, InodeId};
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::{
    AbortUpload, FileTarget, ListQuotas, ListUsage, Quota, QuotaChange, QuotaPage, SetQuota,
    ShowSpace, ShowUsage, Space, TargetUsage, UsagePage,
};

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
        let page: UsagePage =
            self.client.leader.ask(&ListUsage { directory, after }, Subject::Cluster).await?;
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
        let page: QuotaPage =
            self.client.leader.ask(&ListQuotas { after }, Subject::Cluster).await?;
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
    /// cluster.
    pub async fn space(&self, inode: InodeId) -> Result<Space, ClientError> {
        self.client.leader.ask(&ShowSpace { inode }, Subject::Cluster).await
    }

    /// Aborts an unfinished upload. Returns false if the upload is not open.
    ///
    /// A client that is still running the upload gets an error.
    pub async fn abort_upload(&self, blob: BlobNumber) -> Result<bool, ClientError> {
        match self.client.leader.ask(&AbortUpload { blob, nonce: None }, Subject::Cluster).await {
            // Users other than administrators get this refusal both for a closed upload and for one
            // that they may not see.
            Err(ClientError::UploadGone { .. } | ClientError::Refused(Refusal::UploadGone)) => {
                Ok(false)
            }
            outcome => outcome,
        }
    }
}
