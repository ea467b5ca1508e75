//! The [`Client`], through which a program uses one cluster.

mod administration;
mod editing;
mod retirement;

pub use retirement::DrainProgress;

use crate::cluster::ClusterFile;
use crate::copying::{self, CopiedFiles};
use crate::download::{self, DownloadRequest, FileReader, FileSnapshot};
use crate::error::{ClientError, Subject};
use crate::flow::TransferWindow;
use crate::hedging::HedgePolicy;
use crate::leader::LeaderClient;
use crate::listing::Listing;
use crate::peer_health::PeerHealth;
use crate::removal::{self, Removal};
use crate::restoring::{self, Restoration};
use crate::settings::ClientSettings;
use crate::source::{FileSource, ReaderSource, Source};
use crate::upload::{self, UploadRequest};
use dfs_core::id::{FileId, GroupIndex, RequestId, Role};
use dfs_core::limit::{CLIENT_IN_FLIGHT_BYTES, EXTENTS_MAX, LOCATE_PAGE_MAX, METADATA_ATTEMPT_MS};
use dfs_core::name::FileName;
use dfs_core::range::FileSpan;
use dfs_core::refusal::Refusal;
use dfs_core::time::ClusterTime;
use dfs_core::wire::metadata::{
    CopyFile, DeleteFile, DeleteFiles, DeletedPage, DescribeNode, EntryPage, ExtentList, FileAttributes, FileInfo,
    FileTarget, GroupPage, Leadership, ListDeleted, ListEntry, ListExtents, ListFiles, ListLevel, ListUploads,
    LocateGroups, MakeDirectory, MetadataNodeInfo, MovedName, NodeDescription, OpenFile, OpenedFile, RemoveDirectory,
    Replace, Splice, StatFile, StorageNodeInfo, UploadList,
};
use dfs_transport::address::HostAddress;
use dfs_transport::endpoint::{Endpoint, EndpointSettings};
use dfs_transport::exchange::CallError;
use dfs_transport::identity::Identity;
use dfs_transport::peers::{ConnectionClass, Destination, Peers};
use dfs_transport::world::World;
use std::io::Read;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::{Bound, Range, RangeBounds};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncRead;
use tokio::time::Instant;

/// Default number of chunks that an upload or a download transfers at the same time.
pub const PARALLEL_DEFAULT: usize = 6;
/// Maximum number of chunks that an upload or a download transfers at the same time.
pub const PARALLEL_MAX: usize = 32;

/// A handle to one cluster. Clones share the network connections.
///
/// To cancel a method, drop its future. If the cluster does not respond, a method fails after a timeout from
/// [`ClientSettings`]. In that case, a change such as a deletion may or may not have taken effect. If the method
/// succeeds, the change took effect exactly once, even if the client had to repeat the request.
#[derive(Clone, Debug)]
pub struct Client(pub(crate) Arc<Inner>);

/// The state that all operations of a client share.
#[derive(Debug)]
pub(crate) struct Inner {
    pub(crate) world: World,
    pub(crate) settings: ClientSettings,
    pub(crate) peers: Peers,
    pub(crate) leader: LeaderClient,
    pub(crate) peer_health: PeerHealth,
    pub(crate) hedging: HedgePolicy,
    pub(crate) sending: TransferWindow,
    pub(crate) receiving: TransferWindow,
    endpoint: Endpoint,
}

/// All metadata nodes and storage nodes of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterNodes {
    /// The metadata nodes of the cluster.
    pub metadata: Vec<MetadataNodeInfo>,
    /// The storage nodes of the cluster, sorted by node id.
    pub storage: Vec<StorageNodeInfo>,
}

impl Client {
    /// Connects to a cluster. `cluster` is the path of the cluster's directory or [cluster file](ClusterFile). Must be
    /// called inside a tokio runtime.
    ///
    /// # Errors
    /// The cluster file is missing or invalid, or no metadata node responds.
    pub async fn connect(cluster: impl AsRef<Path>) -> Result<Client, ClientError> {
        let file = ClusterFile::find(cluster.as_ref())?;
        let world = World::production("client");
        let client = Client::new(&world, file.identity()?, file.addresses, ClientSettings::default())?;
        client.who_leads().await?;
        Ok(client)
    }

    /// Creates a client without a cluster file. `world` provides the clock, randomness and sockets; `seeds` are
    /// addresses of metadata nodes, such as [`SocketAddr`]s. The client sends nothing before its first request.
    ///
    /// # Errors
    /// `seeds` is empty, or the local socket cannot be opened.
    pub fn new(
        world: &World,
        identity: Identity,
        seeds: impl IntoIterator<Item: Into<HostAddress>>,
        settings: ClientSettings,
    ) -> Result<Client, ClientError> {
        let seeds: Vec<HostAddress> = seeds.into_iter().map(Into::into).collect();
        let first = seeds.first().ok_or(ClientError::NoSeeds)?;
        let bind = |listen: SocketAddr| {
            Endpoint::bind(world, identity.clone(), EndpointSettings { listen, ..EndpointSettings::default() })
        };
        let (any_v4, any_v6) = ((Ipv4Addr::UNSPECIFIED, 0).into(), (Ipv6Addr::UNSPECIFIED, 0).into());
        let endpoint = match (settings.listen, first) {
            (Some(listen), _) => bind(listen),
            (None, HostAddress::Ip(SocketAddr::V4(_))) => bind(any_v4),
            // An IPv6 socket can also send to IPv4 addresses.
            (None, _) => bind(any_v6).or_else(|_| bind(any_v4)),
        }?;
        let leader = LeaderClient::new(world.scope.clone(), endpoint.clone(), seeds, settings.clone());
        let peers = endpoint.peers();
        let (world, peer_health, hedging) = (world.clone(), PeerHealth::new(), HedgePolicy::default());
        let (sending, receiving) = Default::default();
        Ok(Client(Arc::new(Inner {
            world,
            settings,
            peers,
            leader,
            peer_health,
            hedging,
            sending,
            receiving,
            endpoint,
        })))
    }

    /// Creates a file from bytes, such as `&b"text"[..]`, or from everything that a reader delivers. Returns once the
    /// file is durable.
    ///
    /// # Errors
    /// The same as for [`Client::upload`].
    pub async fn put(&self, name: &str, content: impl AsyncRead + Send + Unpin) -> Result<FileInfo, ClientError> {
        let request = UploadRequest::new(FileName::new(name)?, self.0.world.wall_clock.now());
        self.upload(ReaderSource(content), request).await
    }

    /// Uploads the local file at `path` as a new file with the same modification time. Returns once the new file is
    /// durable.
    ///
    /// # Errors
    /// The same as for [`Client::upload`].
    pub async fn put_file(&self, name: &str, path: impl AsRef<Path>) -> Result<FileInfo, ClientError> {
        let name = FileName::new(name)?;
        let source = FileSource::open(&self.0.world.scope, path.as_ref()).await.map_err(ClientError::Source)?;
        let attributes = source.attributes().unwrap_or_else(|| self.0.world.wall_clock.now().into());
        self.upload(source, UploadRequest::new(name, attributes)).await
    }

    /// Reads a whole file of at most 64 MiB into memory. For larger files, use [`Client::read`].
    ///
    /// # Errors
    /// The file does not exist, is larger than 64 MiB or cannot be read.
    pub async fn get(&self, name: &str) -> Result<Vec<u8>, ClientError> {
        let reader = self.read(name, ..).await?;
        match reader.remaining() {
            size if size > CLIENT_IN_FLIGHT_BYTES as u64 => Err(ClientError::TooLargeForMemory { size }),
            _ => reader.read_all().await,
        }
    }

    /// Opens a file to read a range of its bytes, such as `..` or `0..4096`. A range that extends beyond the end of the
    /// file is shortened.
    ///
    /// # Errors
    /// The file does not exist.
    pub async fn read(&self, name: &str, range: impl RangeBounds<u64>) -> Result<FileReader, ClientError> {
        let OpenedFile { file, locations } = self.look_up(FileTarget::Name(FileName::new(name)?)).await?;
        let first = match range.start_bound() {
            Bound::Included(first) => *first,
            Bound::Excluded(before) => before.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(last) => last.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        let offset = first.min(file.size);
        let span = FileSpan { offset, length: end.min(file.size).saturating_sub(offset) };
        Ok(FileReader::new(
            Arc::clone(&self.0),
            FileSnapshot::new(file),
            locations,
            vec![span],
            &DownloadRequest::default(),
        ))
    }

    /// Creates a file with the bytes of `source`. The file becomes visible under its name once a majority of the copies
    /// of every chunk is durable. If the upload fails, no part of the file is visible.
    ///
    /// # Errors
    /// A file with this name already exists, the source cannot be read, or too few storage nodes are available.
    pub async fn upload(&self, source: impl Source, request: UploadRequest<'_>) -> Result<FileInfo, ClientError> {
        upload::upload(&self.0, source, request).await
    }

    /// Opens one version of a file for reading. `file` is a result of [`Client::stat`] or [`Client::list`].
    ///
    /// # Errors
    /// The requested range begins beyond the end of the file.
    pub fn download(&self, file: &FileInfo, request: &DownloadRequest) -> Result<FileReader, ClientError> {
        Ok(self.read_snapshot(FileSnapshot::new(file.clone()), vec![request.span(file)?], request))
    }

    /// Looks up a file and starts to read it, like [`Client::stat`] and [`Client::download`]. Files of up to 16 chunks need only one
    /// request to the metadata leader.
    pub async fn open(&self, target: FileTarget, request: &DownloadRequest) -> Result<FileReader, ClientError> {
        let OpenedFile { file, locations } = self.look_up(target).await?;
        let span = request.span(&file)?;
        Ok(FileReader::new(Arc::clone(&self.0), FileSnapshot::new(file), locations, vec![span], request))
    }

    async fn look_up(&self, target: FileTarget) -> Result<OpenedFile, ClientError> {
        let request = OpenFile { target };
        self.0.leader.ask(&request, Subject::File(&request.target)).await
    }

    /// Compares a local copy, such as a partial download, with a file in the cluster. Returns how many bytes at
    /// the start of the copy match the file, counted in whole chunks. The cluster sends only checksums. If reading `copy`
    /// fails, the comparison ends there.
    ///
    /// # Errors
    /// This version of the file no longer exists.
    pub async fn verified_prefix<R: Read + Send + 'static>(
        &self,
        file: &FileInfo,
        copy: R,
    ) -> Result<u64, ClientError> {
        download::verified_prefix(&self.0, file, copy).await
    }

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
        Listing::new(self.clone(), prefix.into())
    }

    /// Returns one page of a list of files. [`Client::list`] requests all pages in turn.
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
        let (request, first_tried) = self.new_request().await?;
        let request = DeleteFile { request, first_tried, target };
        self.0.leader.ask(&request, Subject::File(&request.target)).await
    }

    /// Deletes up to [`DELETED_FILES_MAX`](dfs_core::limit::DELETED_FILES_MAX) listed files, and returns the ids of the
    /// deleted ones. Files that were deleted, replaced or moved away from `prefix` after they were listed are left out.
    pub async fn delete_listed(
        &self,
        prefix: impl Into<String>,
        files: Vec<FileId>,
    ) -> Result<Vec<FileId>, ClientError> {
        let (request, first_tried) = self.new_request().await?;
        let request = DeleteFiles { request, first_tried, prefix: prefix.into(), files };
        self.0.leader.ask(&request, Subject::Cluster).await
    }

    /// Deletes all files and directories whose names begin with `prefix`, several at once. Files that are replaced, or
    /// moved away from `prefix`, during the deletion are kept. `on_failure` is called for each entry that could not be
    /// deleted.
    pub async fn delete_all(
        &self,
        prefix: impl Into<String>,
        on_failure: impl FnMut(&ListEntry, &ClientError),
    ) -> Removal {
        removal::delete_all(self, prefix.into(), on_failure).await
    }

    /// Restores the version of a file that was deleted or replaced last, under the name `to`. `replace` is
    /// [`Replace::Never`] or [`Replace::Any`]. To restore another version, such as the one before a splice, copy its id.
    ///
    /// # Errors
    /// No version with this name can be restored, or `to` exists and must not be replaced.
    pub async fn restore(&self, name: &FileName, to: FileName, replace: Replace) -> Result<FileInfo, ClientError> {
        match restoring::latest(self, name).await? {
            Some(deleted) => self.copy(FileTarget::Id(deleted.info.file), to, replace).await,
            None => Err(ClientError::NotFound { target: FileTarget::Name(name.clone()) }),
        }
    }

    /// Restores all deleted files whose names begin with `prefix`, several at once. Names that are in use again stay as
    /// they are. `on_failure` is called for each file that could not be restored.
    pub async fn restore_all(
        &self,
        prefix: impl Into<String>,
        on_failure: impl FnMut(&FileInfo, &ClientError),
    ) -> Restoration {
        restoring::restore_all(self, prefix.into(), on_failure).await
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
        let (request, first_tried) = self.new_request().await?;
        let request = MakeDirectory { request, first_tried, name, attributes: attributes.into(), is_exclusive: false };
        self.0.leader.ask(&request, Subject::Upload(&request.name)).await
    }

    /// Removes a directory. If it is not empty, it is removed together with its last entry if `when_empty` is true, and
    /// the request fails otherwise.
    ///
    /// # Errors
    /// The directory does not exist, or is not empty.
    pub async fn remove_directory(&self, name: FileName, when_empty: bool) -> Result<(), ClientError> {
        let (request, first_tried) = self.new_request().await?;
        let target = FileTarget::Name(name.clone());
        let request = RemoveDirectory { request, first_tried, name, when_empty };
        self.0.leader.ask(&request, Subject::File(&target)).await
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
        let (request, first_tried) = self.new_request().await?;
        let request = CopyFile { request, first_tried, from, to, replace };
        match self.0.leader.ask(&request, Subject::Upload(&request.to)).await {
            Err(ClientError::Refused(Refusal::NotFound)) => Err(ClientError::NotFound { target: request.from }),
            copied => copied,
        }
    }

    /// Copies everything in a directory. Each file is copied atomically, but not the directory as a whole. Stops at the
    /// first error.
    ///
    /// # Errors
    /// The same as those of [`Client::copy`]. [`Refusal::NameConflict`] if `to` is in the directory.
    pub async fn copy_directory(
        &self,
        from: &FileName,
        to: &FileName,
        replace: Replace,
    ) -> Result<CopiedFiles, ClientError> {
        copying::copy_directory(self, from, to, replace).await
    }

    /// Appends everything that a reader delivers to a file, or creates the file. Several clients can append to the same
    /// file. The bytes of each call stay together.
    ///
    /// # Errors
    /// The same as for [`Client::upload`].
    pub async fn append(&self, name: &str, content: impl AsyncRead + Send + Unpin) -> Result<FileInfo, ClientError> {
        let request = UploadRequest::new(FileName::new(name)?, self.0.world.wall_clock.now());
        self.upload(ReaderSource(content), UploadRequest { replace: Replace::Append, ..request }).await
    }

    /// Replaces a range of a file by everything that a reader delivers, in one atomic step. The file becomes longer or
    /// shorter if the reader delivers more or fewer bytes. Bytes that others append meanwhile are kept.
    ///
    /// # Errors
    /// [`ClientError::Replaced`] if `file` is not the current version any more. The other errors are those of
    /// [`Client::upload`].
    pub async fn splice(
        &self,
        file: &FileInfo,
        range: Range<u64>,
        content: impl AsyncRead + Send + Unpin,
    ) -> Result<FileInfo, ClientError> {
        let length = range.end.checked_sub(range.start).ok_or(ClientError::Refused(Refusal::Malformed))?;
        let snapshot = FileSnapshot::new(file.clone());
        let has_room = snapshot.extents(&self.0).await?.len() + 2 <= EXTENTS_MAX as usize;
        let version = if has_room { file.file } else { upload::merge(&self.0, snapshot).await?.file };
        let splice = Splice { version, last_edit: file.lineage.last_edit, offset: range.start, length };
        let attributes = FileAttributes { modified: self.0.world.wall_clock.now().into(), ..file.attributes };
        let request = UploadRequest {
            chunk_size: file.chunk_size,
            replace: Replace::Splice(splice),
            ..UploadRequest::new(file.name.clone(), attributes)
        };
        match self.upload(ReaderSource(content), request).await {
            // Others have appended so often that the next splice has to merge the file first.
            Err(ClientError::Refused(Refusal::TooManyExtents)) => {
                Err(ClientError::Replaced { name: file.name.clone() })
            }
            spliced => spliced,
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

    /// Asks any one metadata node for the leader and the members of the metadata cluster. Works even if there is no
    /// leader.
    pub async fn who_leads(&self) -> Result<Leadership, ClientError> {
        self.0.leader.who_leads().await
    }

    /// Asks the node at `address` to describe itself. Tries once and waits at most half a second.
    ///
    /// # Errors
    /// The node does not respond in time, or its role is not `role`.
    pub async fn describe_node(&self, address: SocketAddr, role: Role) -> Result<NodeDescription, CallError> {
        let to = Destination { address, role, node: None };
        let deadline = Instant::now() + Duration::from_millis(METADATA_ATTEMPT_MS);
        self.0.peers.call(&to, ConnectionClass::Control, &DescribeNode {}, deadline).await
    }

    /// Returns the number of bytes that this client has sent, counted as UDP payload.
    #[must_use]
    pub fn sent_bytes(&self) -> u64 {
        self.0.endpoint.traffic().bytes().0
    }

    /// Closes all connections and notifies the nodes. Operations in progress fail.
    pub async fn close(&self) {
        self.0.endpoint.close().await;
    }

    /// Returns a new request id and the current cluster time. From both, the cluster recognises a repeated request.
    async fn new_request(&self) -> Result<(RequestId, ClusterTime), ClientError> {
        let first_tried = self.0.leader.time().await?;
        Ok((RequestId(self.0.world.entropy.wide_number()), first_tried))
    }
}
