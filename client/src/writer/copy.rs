//! Copies a file: a commit with a base and without an upload.

use super::FileChange;
use super::upload::{ExpectedName, Replace};
use crate::error::ClientError;
use crate::tree::Tree;
use crate::upload::StagedUpload;
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::{Commit, FileInfo, FilePath};

/// Gives the bytes and attributes of one revision to a new file.
#[derive(Debug)]
pub(crate) struct FileCopy<'a> {
    source: &'a FileInfo,
    to: ExpectedName<'a>,
}

impl<'a> FileCopy<'a> {
    pub(crate) fn new(tree: &'a Tree, source: &'a FileInfo, to: FilePath, replace: Replace) -> FileCopy<'a> {
        FileCopy { source, to: ExpectedName::new(tree, to, replace) }
    }
}

impl FileChange for FileCopy<'_> {
    type Error = ClientError;

    fn error(error: ClientError) -> ClientError {
        error
    }

    async fn plan(&mut self) -> Result<Commit<()>, ClientError> {
        if self.to.replace == Replace::Append {
            return Err(ClientError::Refused(Refusal::InconsistentCommit));
        }
        Ok(Commit::copy(self.source, self.to.path.clone(), self.to.expect().await?))
    }

    async fn stage(&mut self, _: &mut Commit<()>) -> Result<StagedUpload, ClientError> {
        Ok(StagedUpload::default())
    }

    fn discard_upload(&mut self, cause: ClientError) -> Result<(), ClientError> {
        Err(cause)
    }

    async fn rebase(&mut self, conflict: ClientError) -> Result<(), ClientError> {
        self.to.rebase(conflict).await
    }
}
