//! The [`Tree`] of names: files and directories, without their content.

use crate::context::ClientContext;
use crate::error::{ClientError, Subject};
use crate::listing::Listing;
use dfs_core::id::{FileId, GroupIndex};
use dfs_core::limit::{CHANGES_IN_FLIGHT_MAX, LOCATE_PAGE_MAX};
use dfs_core::name::FileName;
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::{
    AttributeChange, CopyFile, DeleteFile, DeleteFiles, DeletedPage, EntryPage, ExtendedChange, ExtentList,
    FileAttributes, FileInfo, FileTarget, FindEntry, GroupPage, ListDeleted, ListEntry, ListExtents, ListFiles,
    ListLevel, ListUploads, LocateGroups, MakeDirectory, MoveName, MovedName, RemoveDirectory, Replace, Replication,
    SetAttributes, SetReplication, ShowReplication, StatFile, UploadList,
};
use futures_util::{TryStreamExt, stream};
use std::sync::Arc;

/// The operations on the names of a cluster. They need only the metadata leader. See [`Client::tree`](crate::Client::tree).
#[derive(Clone, Debug)]
pub struct Tree(pub(crate) Arc<ClientContext>);

impl Tree {
    /// Returns the metadata of a file, such as its size and modification time.
    ///
    /// # Errors
    /// The file does not exist.
    pub async fn stat(&self, target: FileTarget) -> Result<FileInfo, ClientError> {
        let request = StatFile { target };
        self.0.leader.ask(&request, Subject::File(&request.target)).await
    }

    /// Lists the files whose names begin with `prefix`, sorted by name.
    #[must_use]
    pub fn list(&self, prefix: impl Into<String>) -> Listing {
        Listing::new(self.0.clone(), prefix.into())
    }

    /// Returns one page of a list of files. [`Tree::list`] requests all pages in turn.
    pub async fn list_page(&self, request: &ListFiles) -> Result<EntryPage, ClientError> {
        self.0.leader.ask(request, Subject::Cluster).await
    }

    /// Returns one page of the files and subdirectories of a directory.
    pub async fn list_level_page(&self, request: &ListLevel) -> Result<EntryPage, ClientError> {
        self.0.leader.ask(request, Subject::Cluster).await
    }

    /// Returns one page of the list of uploads in progress.
    pub async fn list_uploads_page(&self, request: &ListUploads) -> Result<UploadList, ClientError> {
        self.0.leader.ask(request, Subject::Cluster).await
    }

    /// Returns one page of the list of deleted and replaced files that can be restored.
    pub async fn list_deleted_page(&self, request: &ListDeleted) -> Result<DeletedPage, ClientError> {
        self.0.leader.ask(request, Subject::Cluster).await
    }

    /// Deletes a file. It can be restored for a while.
    ///
    /// # Errors
    /// The file does not exist.
    pub async fn delete(&self, target: FileTarget) -> Result<FileInfo, ClientError> {
        let request = DeleteFile { target };
        self.0.ask_once(&request, Subject::File(&request.target)).await
    }

    /// Deletes up to [`DELETED_FILES_MAX`](dfs_core::limit::DELETED_FILES_MAX) listed files, and returns the ids of the
    /// deleted ones. Files that were deleted, replaced or moved away from `prefix` after they were listed are left out.
    pub async fn delete_listed(
        &self,
        prefix: impl Into<String>,
        files: Vec<FileId>,
    ) -> Result<Vec<FileId>, ClientError> {
        let request = DeleteFiles { prefix: prefix.into(), files };
        self.0.ask_once(&request, Subject::Cluster).await
    }

    /// Creates a directory, and the directories in its path that do not exist. It stays when it is empty. If the
    /// directory exists, it gets these attributes, unless they have no permissions.
    ///
    /// # Errors
    /// A file has this name, or the name of a directory in its path.
    pub async fn make_directory(
        &self,
        name: FileName,
        attributes: impl Into<FileAttributes>,
    ) -> Result<(), ClientError> {
        let request = MakeDirectory { name, attributes: attributes.into(), is_exclusive: false };
        self.0.ask_once(&request, Subject::Upload(&request.name)).await
    }

    /// Removes a directory. If it is not empty, it is removed together with its last entry if `when_empty` is true, and
    /// the request fails otherwise.
    ///
    /// # Errors
    /// The directory does not exist, or is not empty.
    pub async fn remove_directory(&self, name: FileName, when_empty: bool) -> Result<(), ClientError> {
        let target = FileTarget::Name(name.clone());
        let request = RemoveDirectory { name, when_empty };
        self.0.ask_once(&request, Subject::File(&target)).await
    }

    /// Renames a file, or a directory with everything in it. Existing files are never replaced.
    ///
    /// # Errors
    /// `from` does not exist, `to` already exists, or `to` is not allowed as a name.
    pub async fn move_name(&self, from: FileName, to: FileName) -> Result<MovedName, ClientError> {
        self.rename(from, to, false).await
    }

    /// Copies a file. No data is transferred: both files use the same chunks. `replace` is [`Replace::Never`] or
    /// [`Replace::Any`].
    ///
    /// # Errors
    /// `from` does not exist, or `to` exists and must not be replaced.
    pub async fn copy(&self, from: FileTarget, to: FileName, replace: Replace) -> Result<FileInfo, ClientError> {
        let request = CopyFile { from, to, replace };
        match self.0.ask_once(&request, Subject::Upload(&request.to)).await {
            Err(ClientError::Refused(Refusal::NotFound)) => Err(ClientError::NotFound { target: request.from }),
            copied => copied,
        }
    }

    /// Returns the extents of a file whose bytes were not uploaded at once.
    ///
    /// # Errors
    /// This version of the file does not exist.
    pub async fn extents(&self, file: FileId) -> Result<ExtentList, ClientError> {
        self.0.leader.ask(&ListExtents { file, extents: None }, Subject::Version(file)).await
    }

    /// Returns which storage nodes hold the chunks of one version of a file, one page at a time. The page begins with
    /// the group `first`. A group is up to 16 consecutive chunks. `content` is `file`, or the content of one of its
    /// extents.
    ///
    /// # Errors
    /// This version of the file does not exist.
    pub async fn locate_page(
        &self,
        file: FileId,
        content: FileId,
        first: GroupIndex,
    ) -> Result<GroupPage, ClientError> {
        let limit = u32::try_from(LOCATE_PAGE_MAX).unwrap_or(u32::MAX);
        let request = LocateGroups { file, content, first, limit };
        self.0.leader.ask(&request, Subject::Version(file)).await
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
        let request = SetAttributes { target, change, extended };
        self.0.ask_once(&request, Subject::File(&request.target)).await
    }

    /// Like [`Tree::make_directory`], but fails if the directory exists.
    pub async fn make_new_directory(&self, name: FileName, attributes: FileAttributes) -> Result<(), ClientError> {
        let request = MakeDirectory { name, attributes, is_exclusive: true };
        self.0.ask_once(&request, Subject::Upload(&request.name)).await
    }

    /// Like [`Tree::move_name`]. With `replaces`, a file replaces a file, and a directory replaces an empty directory.
    pub async fn rename(&self, from: FileName, to: FileName, replaces: bool) -> Result<MovedName, ClientError> {
        let request = MoveName { from, to, replaces };
        self.0.ask_once(&request, Subject::Move { from: &request.from, to: &request.to }).await
    }

    /// Returns the number of copies of a file, or of new files below a directory.
    pub async fn replication(&self, name: FileName) -> Result<Replication, ClientError> {
        self.0.leader.ask(&ShowReplication { name: name.clone() }, Subject::File(&FileTarget::Name(name))).await
    }

    /// Changes the number of copies of a file, or of new files below a directory. With `None` it is inherited. Does not wait until
    /// copies are made or deleted.
    ///
    /// # Errors
    /// Nothing has the name, or the cluster has fewer storage nodes than copies.
    pub async fn set_replication(&self, name: FileName, copies: Option<u8>) -> Result<Replication, ClientError> {
        let (target, now) = (FileTarget::Name(name.clone()), self.0.world.wall_clock.now());
        self.0.ask_once(&SetReplication { name, copies, now }, Subject::File(&target)).await
    }

    /// Gives all files below a directory the number of copies that they inherit. Calls `done` for each. Can be repeated after an error.
    pub async fn inherit_replication(&self, directory: &FileName, done: impl Fn()) -> Result<(), ClientError> {
        let files = stream::try_unfold(self.list(format!("{directory}/")), async |mut listing| {
            Ok(listing.next().await?.map(|file| (file.name, listing)))
        });
        let inherit = async |name| match self.set_replication(name, None).await {
            Err(ClientError::NotFound { .. }) => Ok(()),
            changed => changed.map(|_| done()),
        };
        files.try_for_each_concurrent(CHANGES_IN_FLIGHT_MAX, inherit).await
    }
}
