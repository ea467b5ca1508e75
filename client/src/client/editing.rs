//! What a mount needs: edits of many ranges at once, and reads of one version.

use super::Client;
use crate::download::{DownloadRequest, FileReader, FileSnapshot};
use crate::error::ClientError;
use crate::source::Source;
use crate::upload::{self, StagedUpload, UploadRequest};
use dfs_core::name::FileName;
use dfs_core::range::FileSpan;
use dfs_core::wire::metadata::{Edit, Extent, FileInfo, GroupPage};
use std::sync::Arc;

impl Client {
    /// Makes the bytes of `source` durable, for [`Client::commit_edit`]. No file changes yet. The request's `replace` and
    /// `resume` are ignored.
    ///
    /// # Errors
    /// The source cannot be read, or too few storage nodes are available.
    pub async fn stage(&self, source: impl Source, request: UploadRequest<'_>) -> Result<StagedUpload, ClientError> {
        upload::stage(&self.context, source, request).await
    }

    /// Puts staged bytes into a file, in one atomic step. After a refusal, another edit can use them. At most one takes effect.
    ///
    /// # Errors
    /// [`ClientError::Replaced`] if the file has changed. If [`ClientError::needs_new_upload`], stage the bytes again.
    pub async fn commit_edit(&self, staged: &StagedUpload, edit: Edit) -> Result<FileInfo, ClientError> {
        staged.clone().commit(&self.context, Some(edit), &()).await
    }

    /// Merges the extents of a file if it has too many for another append.
    pub async fn make_room(&self, name: &FileName) -> Result<(), ClientError> {
        upload::make_room(&self.context, name).await
    }

    /// Reads ranges of a file, one after the other. Bytes beyond its end are zero. The request's `range` is ignored.
    #[must_use]
    pub fn read_snapshot(
        &self,
        file: Arc<FileSnapshot>,
        spans: Vec<FileSpan>,
        request: &DownloadRequest,
    ) -> FileReader {
        FileReader::new(Arc::clone(&self.context), file, GroupPage::default(), spans, request)
    }

    /// Returns the extents of a snapshot, in file order. Bytes outside of them are zero.
    pub async fn snapshot_extents<'f>(&self, file: &'f FileSnapshot) -> Result<&'f [Extent], ClientError> {
        file.extents(&self.context).await
    }
}
