//! The [`Tree`] of names: files and directories, without their content.

use crate::files::context::ClientContext;
use crate::files::download::{list_all, list_page};
use crate::files::error::{ClientError, ErrorKind, Subject};
use crate::files::facts::Preserve;
use crate::files::lease::TreeChange;
use crate::files::listing::{self, Listing};
use crate::files::sparse::SparseLayout;
use crate::files::writer::{FileCopy, Replace};
use dfs_core::delegation::SubqueueId;
use dfs_core::id::{BlobNumber, GroupIndex, InodeId, OperationId, Revision, SessionId};
use dfs_core::limit::LOCATE_PAGE_MAX;
use dfs_core::name::NameBytes;
use dfs_core::range::FileSpan;
use dfs_core::wire::Request;
use dfs_core::wire::metadata::{
    AttributeChange, ChangeOwner, DeleteFile, DeleteFiles, DeletedPage, DirectoryInfo, EntryPage,
    ExchangeNames, ExtendedChange, Extent, ExtentList, FileAttributes, FileInfo, FilePath,
    FileTarget, FindEntry, FoundEntry, GroupPage, ListDeleted, ListEntry, ListFiles, ListLevel,
    ListUploads, LocateGroups, MakeDirectory, MakeLink, MoveName, MovedName, Once, OpenEntry,
    OpenedEntry, Purge, Purged, RemoveDirectory, Replication, ReportStoppedQueue, RequestKey,
    ReserveInodes, SetAttributes, SetReplication, ShowReplication, StatFile, UploadList,
};
use std::ops::Range;
use std::sync::Arc;

/// The operations on a cluster's namespace. See [`Client::tree`](crate::Client::tree).
///
/// They need only the metadata leader.
#[derive(Clone, Debug)]
pub struct Tree {
    pub(crate) client: Arc<ClientContext>,
    /// The operation that all changes belong to. If `None`, each call is its own operation.
    operation: Option<OperationId>,
    pub(crate) session: Option<SessionId>,
    subqueue: Option<SubqueueId>,
}

impl Tree {
    pub(crate) fn new(client: Arc<ClientContext>) -> Tree {
        Tree { client, operation: None, session: None, subqueue: None }
    }

    /// Returns a tree whose changes all belong to one operation.
    ///
    /// [`Tree::restore_all`] restores everything that one operation has removed.
    #[must_use]
    pub fn in_operation(&self, operation: OperationId) -> Tree {
        Tree { operation: Some(operation), ..self.clone() }
    }

    /// Returns a tree whose changes depend on the locks of `session`, if one is given.
    ///
    /// The changes fail once the session has ended.
    #[must_use]
    pub fn in_session(self, session: Option<SessionId>) -> Tree {
        Tree { session, ..self }
    }

    /// Returns a tree whose changes follow the [deferred changes](crate::ChangeQueue) of
    /// `subqueue`.
    #[must_use]
    pub fn in_subqueue(self, subqueue: SubqueueId) -> Tree {
        Tree { subqueue: Some(subqueue), ..self }
    }

    /// Returns the id under which the trash records the next change: this tree's, or a new one.
    pub(crate) fn operation(&self) -> OperationId {
        self.operation.unwrap_or_else(|| self.client.new_operation())
    }

    /// Sends a request that takes effect once, however often it has to be repeated.
    pub(crate) async fn ask_once<R>(
        &self,
        request: R,
        subject: Subject<'_>,
    ) -> Result<<Once<R> as Request>::Reply, ClientError>
    where
        Once<R>: Request,
    {
        let call = async {
            let request = &self.new_key().await?.of(request);
            let ask = move || self.client.leader.ask(request, subject);
            self.client.in_session(self.session, ask).await
        };
        call.await.inspect_err(|error| self.handle_failure(error))
    }

    /// Like [`Tree::ask_once`], for a change that a mount's cache and queue must know about.
    async fn change<R>(
        &self,
        request: R,
        subject: Subject<'_>,
    ) -> Result<<Once<R> as Request>::Reply, ClientError>
    where
        Once<R>: TreeChange,
    {
        let position = &self.client.enter_subqueue(self.subqueue);
        let call = async {
            let request = &self.new_key().await?.of(request);
            let ask = move || self.client.change(request, position, subject);
            self.client.in_session(self.session, ask).await
        };
        call.await.inspect_err(|error| self.handle_failure(error))
    }

    /// Returns an idempotency key with this tree's operation and session.
    async fn new_key(&self) -> Result<RequestKey, ClientError> {
        let key = self.client.new_key().await?;
        let operation = self.operation.unwrap_or(key.operation);
        Ok(RequestKey { operation, session: self.session, ..key })
    }

    /// Keeps the session from being resumed if a change may or may not have taken effect.
    fn handle_failure(&self, error: &ClientError) {
        let is_outcome_unknown = error.kind() == ErrorKind::Unavailable;
        if is_outcome_unknown && let Some(session) = self.session {
            self.client.sessions.record_failure(session);
        }
    }

    /// Records an event about a mount's queue that has lost changes.
    pub async fn report_stopped_queue(
        &self,
        request: ReportStoppedQueue,
    ) -> Result<(), ClientError> {
        self.ask_once(request, Subject::Cluster).await
    }

    /// Returns the metadata of a file, such as its size and modification time.
    ///
    /// # Errors
    /// The file does not exist.
    pub async fn stat(&self, target: impl Into<FileTarget>) -> Result<FileInfo, ClientError> {
        let request = StatFile { target: target.into() };
        self.client.ask_by_path(&request, Subject::File(&request.target)).await
    }

    /// Lists the files whose names begin with `prefix`, sorted by name.
    #[must_use]
    pub fn list(&self, prefix: impl Into<NameBytes>) -> Listing {
        Listing::new(self.clone(), prefix.into())
    }

    /// Returns one page of a list of files. [`Tree::list`] requests all pages in turn.
    pub async fn list_page(&self, request: &ListFiles) -> Result<EntryPage, ClientError> {
        listing::page(&self.client, request.clone(), |request| &mut request.after).await
    }

    /// Returns one page of the files and subdirectories of a directory.
    pub async fn list_level_page(&self, request: &ListLevel) -> Result<EntryPage, ClientError> {
        listing::page(&self.client, request.clone(), |request| &mut request.after).await
    }

    /// Returns one page of the list of uploads in progress.
    pub async fn list_uploads_page(
        &self,
        request: &ListUploads,
    ) -> Result<UploadList, ClientError> {
        self.client.leader.ask(request, Subject::Cluster).await
    }

    /// Returns one page of the trash: the files, versions and directories that can be restored.
    pub async fn list_deleted_page(
        &self,
        request: &ListDeleted,
    ) -> Result<DeletedPage, ClientError> {
        self.client.leader.ask(request, Subject::Cluster).await
    }

    /// Removes one name of a file. The name can be restored from the trash for a while.
    ///
    /// # Errors
    /// The file does not exist, or is not the `expected` one.
    pub async fn delete(
        &self,
        path: impl Into<FilePath>,
        expected: Option<InodeId>,
    ) -> Result<FileInfo, ClientError> {
        let path = path.into();
        self.change(
            DeleteFile { path: path.clone(), expected },
            Subject::File(&FileTarget::Path(path)),
        )
        .await
    }

    /// Removes up to [`DELETED_FILES_MAX`](dfs_core::limit::DELETED_FILES_MAX) file names.
    ///
    /// Returns for each name whether it was removed. A name is skipped if it is gone, or no longer
    /// belongs to the expected file.
    pub async fn delete_listed(&self, files: Vec<DeleteFile>) -> Result<Vec<bool>, ClientError> {
        let count = files.len();
        let results = self.ask_once(DeleteFiles { files }, Subject::Cluster).await?;

        if results.len() == count {
            Ok(results)
        } else {
            Err(ClientError::InvalidReply("a deletion returned too few or too many results"))
        }
    }

    /// Creates a directory that continues to exist when it is empty.
    ///
    /// If the directory already exists, it gets `attributes`, provided that they include
    /// permissions.
    ///
    /// # Errors
    /// A file has this name, or the name of a directory in its path.
    pub async fn make_directory(
        &self,
        path: impl Into<FilePath>,
        attributes: impl Into<FileAttributes>,
    ) -> Result<DirectoryInfo, ClientError> {
        let path = path.into();
        let request = MakeDirectory {
            path: path.clone(),
            attributes: attributes.into(),
            is_exclusive: false,
        };
        self.change(request, Subject::NewName(&path)).await
    }

    /// Creates a directory that continues to exist when it is empty. Fails if the name is in use.
    pub async fn make_new_directory(
        &self,
        path: impl Into<FilePath>,
        attributes: impl Into<FileAttributes>,
    ) -> Result<DirectoryInfo, ClientError> {
        let path = path.into();
        let request =
            MakeDirectory { path: path.clone(), attributes: attributes.into(), is_exclusive: true };
        self.change(request, Subject::NewName(&path)).await
    }

    /// Removes a directory.
    ///
    /// If the directory is not empty, the request fails, unless `when_empty` is true. The directory
    /// is then removed later, together with its last entry.
    ///
    /// # Errors
    /// The directory does not exist, is not the `expected` one, or is not empty.
    pub async fn remove_directory(
        &self,
        path: impl Into<FilePath>,
        when_empty: bool,
        expected: Option<InodeId>,
    ) -> Result<(), ClientError> {
        let path = path.into();
        let request = RemoveDirectory { path: path.clone(), when_empty, expected };
        self.change(request, Subject::File(&FileTarget::Path(path))).await
    }

    /// Renames a file, or a directory with everything in it. Existing files are never replaced.
    ///
    /// # Errors
    /// `from` does not exist, `to` already exists, or `to` is not allowed as a name.
    pub async fn move_name(
        &self,
        from: impl Into<FilePath>,
        to: impl Into<FilePath>,
    ) -> Result<MovedName, ClientError> {
        self.rename(MoveName { from: from.into(), to: to.into(), replaces: false, expected: None })
            .await
    }

    /// Renames a file or directory. `request` can allow replacing, or require a certain inode.
    pub async fn rename(&self, request: MoveName) -> Result<MovedName, ClientError> {
        let from = FileTarget::Path(request.from.clone());
        let to = request.to.clone();
        self.change(request, Subject::Move { from: &from, to: &to }).await
    }

    /// Swaps two files or directories atomically. Returns the entry that each name has afterwards.
    ///
    /// # Errors
    /// A name does not exist, does not belong to the expected inode, or is below the other name.
    pub async fn exchange(&self, request: ExchangeNames) -> Result<[ListEntry; 2], ClientError> {
        self.change(request, Subject::Cluster).await
    }

    /// Creates a hard link to a file, or takes a file or directory out of the trash.
    ///
    /// If `replaces` is true, a file may replace another file at `path`.
    ///
    /// # Errors
    /// The inode does not exist or is a directory that has a name, or `path` exists and must not be
    /// replaced.
    pub async fn link(
        &self,
        inode: InodeId,
        path: impl Into<FilePath>,
        replaces: bool,
    ) -> Result<ListEntry, ClientError> {
        let to = path.into();
        let request = MakeLink { inode, path: to.clone(), replaces };
        self.change(request, Subject::Move { from: &FileTarget::Inode(inode), to: &to }).await
    }

    /// Copies a file to a new inode.
    ///
    /// Usually no data is transferred, because both files share the same chunks. But an edited
    /// file's bytes are transferred if the copy has other grants or another quota.
    ///
    /// # Errors
    /// `from` does not exist, `to` exists and must not be replaced, or `replace` is
    /// [`Replace::Append`].
    pub async fn copy(
        &self,
        from: impl Into<FileTarget>,
        to: impl Into<FilePath>,
        replace: Replace,
    ) -> Result<FileInfo, ClientError> {
        let to = to.into();
        self.copy_revision(&self.stat(from).await?, to, replace).await
    }

    /// Copies a file's revision, as returned by a lookup or listing, to a new file at `to`.
    pub async fn copy_revision(
        &self,
        source: &FileInfo,
        to: impl Into<FilePath>,
        replace: Replace,
    ) -> Result<FileInfo, ClientError> {
        self.copy_preserving(source, to, replace, Preserve::Nothing).await
    }

    /// Like [`Tree::copy_revision`], but can override the mode and the owner of a replaced file.
    pub async fn copy_preserving(
        &self,
        source: &FileInfo,
        to: impl Into<FilePath>,
        replace: Replace,
        preserve: Preserve,
    ) -> Result<FileInfo, ClientError> {
        let attributes = preserve.change(source.attributes);
        FileCopy::to_name(self, source, to.into(), replace, attributes).run().await
    }

    /// Returns the ranges around the `holes_max` largest holes of a file.
    ///
    /// # Errors
    /// This revision is not stored any more.
    pub async fn layout(
        &self,
        file: &FileInfo,
        holes_max: usize,
    ) -> Result<SparseLayout, ClientError> {
        SparseLayout::of_revision(&self.client, file, (0..file.size).into(), holes_max).await
    }

    /// Returns all extents of a revision of a file, in file order.
    ///
    /// # Errors
    /// This revision is not stored any more.
    pub async fn extents(&self, revision: Revision) -> Result<Vec<Extent>, ClientError> {
        list_all(&self.client, revision).await
    }

    /// Returns the first page of a revision's extents in `span`, which must not be empty.
    ///
    /// # Errors
    /// This revision is not stored any more.
    pub async fn extents_page(
        &self,
        revision: Revision,
        span: FileSpan,
    ) -> Result<ExtentList, ClientError> {
        list_page(&self.client, revision, span).await
    }

    /// Returns one page of the chunk locations of a file's blob.
    ///
    /// The page begins with the group `first`. A group is up to 16 consecutive chunks.
    ///
    /// # Errors
    /// The file does not exist, or does not use this blob.
    pub async fn locate_page(
        &self,
        inode: InodeId,
        blob: BlobNumber,
        first: GroupIndex,
    ) -> Result<GroupPage, ClientError> {
        let limit = u32::try_from(LOCATE_PAGE_MAX).unwrap_or(u32::MAX);
        let request = LocateGroups { inode, blob, first, limit };
        self.client.leader.ask(&request, Subject::File(&FileTarget::Inode(inode))).await
    }

    /// Returns the file or directory with this name or id, if there is one.
    pub async fn find(
        &self,
        target: impl Into<FileTarget>,
    ) -> Result<Option<ListEntry>, ClientError> {
        Ok(self.find_with_rights(target).await?.entry)
    }

    /// Looks up a file or directory, and also returns the rights that this client has there.
    pub async fn find_with_rights(
        &self,
        target: impl Into<FileTarget>,
    ) -> Result<FoundEntry, ClientError> {
        let request = FindEntry { target: target.into() };
        self.client.ask_by_path(&request, Subject::File(&request.target)).await
    }

    /// Looks up a file or directory, and also returns a small file's chunk locations.
    ///
    /// Passing them to [`Client::read_located`](crate::Client::read_located) saves a request.
    pub async fn open(&self, target: impl Into<FileTarget>) -> Result<OpenedEntry, ClientError> {
        let request = OpenEntry { target: target.into() };
        self.client.ask_by_path(&request, Subject::File(&request.target)).await
    }

    /// Changes the attributes of a file or directory, and returns the updated entry.
    ///
    /// A directory with attributes continues to exist when it is empty.
    ///
    /// # Errors
    /// The target does not exist, or its extended attributes would be too large.
    pub async fn set_attributes(
        &self,
        target: impl Into<FileTarget>,
        change: AttributeChange,
        extended: Option<ExtendedChange>,
    ) -> Result<ListEntry, ClientError> {
        let target = target.into();
        self.change(
            SetAttributes { target: target.clone(), change, extended },
            Subject::File(&target),
        )
        .await
    }

    /// Changes the owning user or group, and leaves the other of the two unchanged.
    ///
    /// # Errors
    /// The target does not exist.
    pub async fn change_owner(&self, request: ChangeOwner) -> Result<ListEntry, ClientError> {
        self.change(request.clone(), Subject::File(&request.target)).await
    }

    /// Reserves ids for files that this client creates later. See
    /// [`NewInode::id`](dfs_core::wire::metadata::NewInode::id).
    pub async fn reserve_inodes(&self) -> Result<Range<InodeId>, ClientError> {
        self.ask_once(ReserveInodes, Subject::Cluster).await
    }

    /// Permanently deletes everything in the trash whose name begins with `prefix`.
    ///
    /// If `whole_name` is true, the name must equal `prefix`. Purged items cannot be restored, and
    /// their space is freed soon.
    pub async fn purge(
        &self,
        prefix: impl Into<NameBytes>,
        whole_name: bool,
    ) -> Result<Purged, ClientError> {
        let request = Purge { prefix: prefix.into(), whole_name };
        let mut total = Purged { more: true, ..Purged::default() };

        while total.more {
            let Purged { files, bytes, more } =
                self.ask_once(request.clone(), Subject::Cluster).await?;
            total = Purged {
                files: total.files + files,
                bytes: total.bytes.saturating_add(bytes),
                more,
            };
        }

        Ok(total)
    }

    /// Returns the number of replicas of a file, or of new files below a directory.
    pub async fn replication(
        &self,
        target: impl Into<FileTarget>,
    ) -> Result<Replication, ClientError> {
        let request = ShowReplication { target: target.into() };
        self.client.leader.ask(&request, Subject::File(&request.target)).await
    }

    /// Changes the number of replicas of a file, or of new files below a directory.
    ///
    /// With `None`, the number is inherited. Does not wait until replicas are created or deleted.
    ///
    /// # Errors
    /// The target does not exist, or the cluster has fewer than `copies` storage nodes.
    pub async fn set_replication(
        &self,
        target: impl Into<FileTarget>,
        copies: Option<u8>,
    ) -> Result<Replication, ClientError> {
        let target = target.into();
        self.change(SetReplication { target: target.clone(), copies }, Subject::File(&target)).await
    }
}
