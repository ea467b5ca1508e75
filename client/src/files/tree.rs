//! The [`Tree`] of names: files and directories, without their content.
//!
//! The changes that must follow a mount's deferred changes are in the module `change`.

pub(crate) mod feed;
pub(crate) mod listing;
mod lost_files;
pub(crate) mod snapshot;
pub(crate) mod snapshot_usage;
mod usage;

use crate::files::connection::ClientContext;
use crate::files::error::{ClientError, ErrorKind, Subject};
use crate::files::source::sparse::SparseLayout;
use crate::files::transfer::download::{list_all, list_page};
use dfs_core::lease::delegation::SubqueueId;
use dfs_core::limit::LOCATE_PAGE_MAX;
use dfs_core::model::Right;
use dfs_core::types::id::{BlobNumber, GroupIndex, InodeId, OperationId, Revision, SessionId};
use dfs_core::types::name::{FileName, NameBytes};
use dfs_core::types::range::FileSpan;
use dfs_core::types::time::FileTime;
use dfs_core::wire::Request;
use dfs_core::wire::metadata::{
    AttributeChange, DeleteFile, DeleteFiles, DeletedPage, EntryPage, ExtendedChange, Extent,
    ExtentList, FileInfo, FileTarget, FindEntry, FoundEntry, GroupPage, ListDeleted, ListEntry,
    ListFiles, ListLevel, ListUploads, LocateGroups, Once, OpenEntry, OpenedEntry, Program,
    Replication, ReportStoppedQueue, RequestKey, ReserveInodes, SetAttributes, ShowReplication,
    StatFile, UploadList,
};
use listing::Listing;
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
    pub(crate) subqueue: Option<SubqueueId>,
    program: Program,
}

impl Tree {
    pub(crate) fn new(client: Arc<ClientContext>) -> Tree {
        Tree { client, operation: None, session: None, subqueue: None, program: Program::default() }
    }

    /// Returns the operations on the feed of changes.
    #[must_use]
    pub fn feed(&self) -> feed::Feed<'_> {
        feed::Feed { tree: self }
    }

    /// Returns a tree whose changes all belong to one operation.
    ///
    /// [`crate::Trash::restore_all`] restores everything that one operation has removed.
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

    /// Returns a tree whose changes are recorded as those of a mount's `program`.
    #[must_use]
    pub fn for_program(self, program: Program) -> Tree {
        Tree { program, ..self }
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
            let request = &self.new_request_key().await?.of(request);
            let ask = move || self.client.leader.ask(request, subject);
            self.client.in_session(self.session, ask).await
        };
        call.await.inspect_err(|error| self.handle_failure(error))
    }

    /// Returns an idempotency key with this tree's operation and session.
    pub(crate) async fn new_request_key(&self) -> Result<RequestKey, ClientError> {
        let key = self.client.new_request_key().await?;
        let operation = self.operation.unwrap_or(key.operation);
        let program = self.program.for_level(self.client.leader.level());
        Ok(RequestKey { operation, session: self.session, program, ..key })
    }

    /// Keeps the session from being resumed if a change may or may not have taken effect.
    pub(crate) fn handle_failure(&self, error: &ClientError) {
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
        self.client.ask_cluster(request).await
    }

    /// Returns one page of the trash: the files, versions and directories that can be restored.
    pub async fn list_deleted_page(
        &self,
        request: &ListDeleted,
    ) -> Result<DeletedPage, ClientError> {
        self.client.ask_cluster(request).await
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

    /// Returns true if a listing of `prefix` may omit names that this client cannot see.
    ///
    /// Without `list` on its directory, a listing shows only the subtrees with a grant.
    pub async fn is_partly_hidden(&self, prefix: &[u8]) -> Result<bool, ClientError> {
        let directory = match prefix.iter().rposition(|byte| *byte == b'/') {
            Some(slash) => FileName::new(&prefix[..slash])?.into(),
            None => FileTarget::Inode(InodeId::ROOT),
        };

        match self.find_with_rights(directory).await {
            Ok(reply) => Ok(!reply.rights.has(Right::List)),
            Err(error) if error.kind() == ErrorKind::Denied => Ok(true),
            Err(error) => Err(error),
        }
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
        self.update(SetAttributes { target: target.into(), change, owner: None, extended }).await
    }

    /// Raises the ctime of a file to `time`, and changes nothing else.
    ///
    /// # Errors
    /// The file does not exist, or this client may not change it.
    pub async fn raise_ctime(&self, inode: InodeId, time: FileTime) -> Result<(), ClientError> {
        let target = FileTarget::Inode(inode);
        let change = AttributeChange::default();
        let request = SetAttributes { target: target.clone(), change, owner: None, extended: None };
        let request = RequestKey { time, ..self.new_request_key().await? }.of(request);
        self.client.leader.ask_change(&request, Subject::File(&target)).await.map(drop)
    }

    /// Reserves ids for files that this client creates later. See
    /// [`NewInode::id`](dfs_core::wire::metadata::NewInode::id).
    pub async fn reserve_inodes(&self) -> Result<Range<InodeId>, ClientError> {
        self.ask_once(ReserveInodes, Subject::Cluster).await
    }

    /// Returns the number of replicas of a file, or of new files below a directory.
    pub async fn replication(
        &self,
        target: impl Into<FileTarget>,
    ) -> Result<Replication, ClientError> {
        let request = ShowReplication { target: target.into() };
        self.client.leader.ask(&request, Subject::File(&request.target)).await
    }
}
