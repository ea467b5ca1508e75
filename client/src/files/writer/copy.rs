//! Copies a file: a commit with a base. It has an upload only if the cluster does not share the blobs of the base.

use super::FileChange;
use super::merge::stage_from_file;
use super::upload::{ExpectedName, Replace};
use crate::files::context::ClientContext;
use crate::files::download::{FileRevision, list_all};
use crate::files::error::ClientError;
use crate::files::tree::Tree;
use crate::files::upload::StagedUpload;
use dfs_core::limit::COMMIT_RANGES_MAX;
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::{Commit, EditedRange, FileInfo, FilePath};
use std::sync::Arc;

/// Gives the bytes and attributes of one revision to a new file.
#[derive(Debug)]
pub(crate) struct FileCopy<'a> {
    client: &'a Arc<ClientContext>,
    source: &'a FileInfo,
    to: ExpectedName<'a>,
    /// Empty if the copy shares the blobs of the source. Otherwise its data and its holes.
    ranges: Vec<EditedRange>,
    staged: Option<StagedUpload>,
}

impl<'a> FileCopy<'a> {
    pub(crate) fn new(
        client: &'a Arc<ClientContext>,
        tree: &'a Tree,
        source: &'a FileInfo,
        to: FilePath,
        replace: Replace,
    ) -> FileCopy<'a> {
        FileCopy { client, source, to: ExpectedName::new(tree, to, replace), ranges: Vec::new(), staged: None }
    }

    /// Makes the next commit upload the bytes of the source. The copy keeps the holes, unless there are too many.
    pub(crate) async fn transfer_bytes(&mut self) -> Result<(), ClientError> {
        let (mut ranges, mut end) = (Vec::<EditedRange>::new(), 0);
        for extent in list_all(self.client, self.source.revision()).await? {
            match ranges.last_mut() {
                Some(last) if extent.offset == end => last.span.length += extent.length,
                _ => {
                    ranges.extend((end < extent.offset).then(|| EditedRange::hole((end..extent.offset).into())));
                    ranges.push(EditedRange::uploaded(extent.span()));
                }
            }
            end = extent.span().end();
        }
        ranges.extend((end < self.source.size).then(|| EditedRange::hole((end..self.source.size).into())));
        self.ranges = if ranges.len() <= COMMIT_RANGES_MAX { ranges } else { EditedRange::all(self.source.size) };
        self.staged = None;
        Ok(())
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
        let copy = Commit::copy(self.source, self.to.path.clone(), self.to.expect().await?);
        Ok(Commit { ranges: self.ranges.clone(), ..copy })
    }

    async fn stage(&mut self, _: &mut Commit<()>) -> Result<StagedUpload, ClientError> {
        if let Some(staged) = &self.staged {
            return Ok(staged.clone());
        }
        let (source, target) =
            (FileRevision::new(self.source.clone()), self.to.replace.upload_target(self.to.path.clone()));
        let staged = Box::pin(stage_from_file(self.client, source, &self.ranges, target)).await?;
        Ok(self.staged.insert(staged).clone())
    }

    fn discard_upload(&mut self, cause: ClientError) -> Result<(), ClientError> {
        self.staged = None;
        if self.ranges.is_empty() { Err(cause) } else { Ok(()) }
    }

    async fn rebase(&mut self, conflict: ClientError) -> Result<(), ClientError> {
        self.to.rebase(conflict).await
    }
}
