//! Copies a file by committing a new file that has the source as its base.
//!
//! The copy normally shares the source's blobs. It uploads bytes only if the cluster does not share
//! them.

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

/// A change that copies the bytes and attributes of one revision to a new file.
#[derive(Debug)]
pub(crate) struct FileCopy<'a> {
    client: &'a Arc<ClientContext>,
    source: &'a FileInfo,
    to: ExpectedName<'a>,
    /// The copy's data ranges and holes. Empty if the copy shares the source's blobs.
    ranges: Vec<EditedRange>,
    /// The finished upload, which later attempts reuse.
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
        FileCopy {
            client,
            source,
            to: ExpectedName::new(tree, to, replace),
            ranges: Vec::new(),
            staged: None,
        }
    }

    /// Makes the next commit upload the source's bytes instead of sharing its blobs.
    ///
    /// The copy keeps the source's holes, unless they need more ranges than one commit allows.
    pub(crate) async fn transfer_bytes(&mut self) -> Result<(), ClientError> {
        // Join adjacent extents into one range, and turn the gaps between them into holes.
        let mut ranges = Vec::<EditedRange>::new();
        let mut end = 0;
        for extent in list_all(self.client, self.source.revision()).await? {
            match ranges.last_mut() {
                Some(last) if extent.offset == end => last.span.length += extent.length,
                _ => {
                    if end < extent.offset {
                        ranges.push(EditedRange::hole((end..extent.offset).into()));
                    }
                    ranges.push(EditedRange::uploaded(extent.span()));
                }
            }
            end = extent.span().end();
        }
        if end < self.source.size {
            ranges.push(EditedRange::hole((end..self.source.size).into()));
        }

        self.ranges = if ranges.len() <= COMMIT_RANGES_MAX {
            ranges
        } else {
            EditedRange::all(self.source.size)
        };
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
        // A copy cannot be appended to an existing file.
        if self.to.replace == Replace::Append {
            return Err(ClientError::Refused(Refusal::InconsistentCommit));
        }

        let copy = Commit::copy(self.source, self.to.path.clone(), self.to.expect().await?);
        Ok(Commit { ranges: self.ranges.clone(), ..copy })
    }

    /// Uploads the source's data ranges once. A copy that shares blobs has none.
    async fn stage(&mut self, _: &mut Commit<()>) -> Result<StagedUpload, ClientError> {
        if let Some(staged) = &self.staged {
            return Ok(staged.clone());
        }

        let source = FileRevision::new(self.source.clone());
        let target = self.to.replace.upload_target(self.to.path.clone());
        let staged = Box::pin(stage_from_file(self.client, source, &self.ranges, target)).await?;
        Ok(self.staged.insert(staged).clone())
    }

    /// Forgets the unusable upload. Fails with `cause` if the copy shares blobs and uploads
    /// nothing.
    fn discard_upload(&mut self, cause: ClientError) -> Result<(), ClientError> {
        self.staged = None;
        if self.ranges.is_empty() { Err(cause) } else { Ok(()) }
    }

    async fn rebase(&mut self, conflict: ClientError) -> Result<(), ClientError> {
        self.to.rebase(conflict).await
    }
}
