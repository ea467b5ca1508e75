//! What a mount needs: edits of many ranges at once, attributes, and names as in POSIX.

use super::Client;
use crate::download::{DownloadRequest, FileReader, FileSnapshot};
use crate::error::{ClientError, Subject};
use crate::source::Source;
use crate::upload::{self, StagedUpload, UploadRequest};
use dfs_core::name::FileName;
use dfs_core::range::FileSpan;
use dfs_core::wire::metadata::{
    AttributeChange, Edit, ExtendedChange, Extent, FileAttributes, FileInfo, FileTarget, FindEntry, GroupPage,
    ListEntry, MakeDirectory, MoveName, MovedName, SetAttributes,
};
use std::sync::Arc;

impl Client {
    /// Makes the bytes of `source` durable, for [`Client::commit_edit`]. No file changes yet. The request's `replace` and
    /// `resume` are ignored.
    ///
    /// # Errors
    /// The source cannot be read, or too few storage nodes are available.
    pub async fn stage(&self, source: impl Source, request: UploadRequest<'_>) -> Result<StagedUpload, ClientError> {
        upload::stage(&self.0, source, request).await
    }

    /// Puts staged bytes into a file, in one atomic step. After a refusal, another edit can use them. At most one takes effect.
    ///
    /// # Errors
    /// [`ClientError::Replaced`] if the file has changed. If [`ClientError::needs_new_upload`], stage the bytes again.
    pub async fn commit_edit(&self, staged: &StagedUpload, edit: Edit) -> Result<FileInfo, ClientError> {
        staged.clone().commit(&self.0, Some(edit), &()).await
    }

    /// Merges the extents of a file if it has too many for another append.
    pub async fn make_room(&self, name: &FileName) -> Result<(), ClientError> {
        upload::make_room(&self.0, name).await
    }

    /// Reads ranges of a file, one after the other. Bytes beyond its end are zero. The request's `range` is ignored.
    #[must_use]
    pub fn read_snapshot(
        &self,
        file: Arc<FileSnapshot>,
        spans: Vec<FileSpan>,
        request: &DownloadRequest,
    ) -> FileReader {
        FileReader::new(Arc::clone(&self.0), file, GroupPage::default(), spans, request)
    }

    /// Returns the extents of a snapshot, in file order. Bytes outside of them are zero.
    pub async fn snapshot_extents<'f>(&self, file: &'f FileSnapshot) -> Result<&'f [Extent], ClientError> {
        file.extents(&self.0).await
    }

    /// Returns the file or directory with this name, if there is one.
    pub async fn find(&self, name: FileName) -> Result<Option<ListEntry>, ClientError> {
        self.0.leader.ask(&FindEntry { name }, Subject::Cluster).await
    }

    /// Changes the attributes of a file or directory. The directory then stays when it is empty.
    ///
    /// # Errors
    /// The target does not exist, or its extended attributes would be too large.
    pub async fn set_attributes(
        &self,
        target: FileTarget,
        change: AttributeChange,
        extended: Option<ExtendedChange>,
    ) -> Result<(), ClientError> {
        let (request, first_tried) = self.new_request().await?;
        let request = SetAttributes { request, first_tried, target, change, extended };
        self.0.leader.ask(&request, Subject::File(&request.target)).await
    }

    /// Like [`Client::make_directory`], but fails if the directory exists.
    pub async fn make_new_directory(&self, name: FileName, attributes: FileAttributes) -> Result<(), ClientError> {
        let (request, first_tried) = self.new_request().await?;
        let request = MakeDirectory { request, first_tried, name, attributes, is_exclusive: true };
        self.0.leader.ask(&request, Subject::Upload(&request.name)).await
    }

    /// Like [`Client::move_name`]. With `replaces`, a file replaces a file, and a directory replaces an empty directory.
    pub async fn rename(&self, from: FileName, to: FileName, replaces: bool) -> Result<MovedName, ClientError> {
        let (request, first_tried) = self.new_request().await?;
        let request = MoveName { request, first_tried, from, to, replaces };
        self.0.leader.ask(&request, Subject::Move { from: &request.from, to: &request.to }).await
    }
}
