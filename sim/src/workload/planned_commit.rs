//! A commit that a simulated user builds by hand, as a mount does.

use dfs_client::{Client, ClientError, FileChange, FileInfo, StagedUpload};
use dfs_core::wire::metadata::Commit;

/// A commit with its uploaded bytes. It is not retried after a conflict or a lost upload.
pub struct PlannedCommit {
    pub commit: Commit<()>,
    pub staged: StagedUpload,
}

impl PlannedCommit {
    /// Sends the commit, and returns the file's new state.
    pub async fn send(mut self, client: &Client) -> Result<FileInfo, ClientError> {
        Ok(client.writer().write(&mut self).await?.file)
    }
}

impl FileChange for PlannedCommit {
    type Error = ClientError;

    fn error(error: ClientError) -> ClientError {
        error
    }

    async fn plan(&mut self) -> Result<Commit<()>, ClientError> {
        Ok(self.commit.clone())
    }

    async fn stage(&mut self, _: &mut Commit<()>) -> Result<StagedUpload, ClientError> {
        Ok(self.staged.clone())
    }

    /// Fails with `cause`, because this commit cannot upload its bytes again.
    fn discard_upload(&mut self, cause: ClientError) -> Result<(), ClientError> {
        Err(cause)
    }
}
