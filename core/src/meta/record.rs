//! The records of the metadata state.

use super::Outcome;
pub use super::layout::{ExtentRecord, RevisionRecord};
use super::table::Record;
pub use super::totals::Counters;
use crate::checksum::Digest;
use crate::id::{
    BlobId, BootId, ChunkId, ChunkIndex, ClusterIdentity, DirectoryId, Epoch, FileId, Incarnation, NodeId, StoreId,
    UploadNonce,
};
use crate::limit::{CHUNKS_PER_GROUP, GROUPS_AHEAD_MAX};
use crate::location::Location;
use crate::name::FileName;
use crate::settings::ClusterSettings;
use crate::time::ClusterTime;
use crate::unit::ChunkSize;
use crate::wire::membership::CopyReason;
use crate::wire::metadata::{ExtendedAttributes, FileAttributes, FileInfo, Lineage, NodeMode, RemovalReason, Splice};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::ops::Range;

/// The identity and the settings of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterRecord {
    /// The random id of the cluster, and the history of its metadata.
    pub cluster: ClusterIdentity,
    /// The ids of file versions that may belong to files of an earlier history of the metadata, unless they have a record:
    /// those that recoveries have skipped, and those that were then reserved for small files. Oldest first.
    pub skipped: Vec<Range<FileId>>,
    /// The cluster time that recoveries of the metadata have skipped, oldest first.
    pub skipped_time: Vec<Range<ClusterTime>>,
    /// The settings of the cluster.
    pub settings: ClusterSettings,
}

/// What has a name in a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EntryTarget {
    /// The current version of a file.
    File(FileId),
    /// A directory.
    Directory(DirectoryId),
}

/// The position of a directory in the tree.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectoryRecord {
    /// The id of the parent directory.
    pub parent: DirectoryId,
    /// The name of the directory in its parent directory.
    pub component: String,
    /// Upper bound for the length of the longest path below the directory, in bytes and relative to the directory. The
    /// bound never decreases. It shows whether a move could make a name too long, without reading the names.
    pub longest: u16,
    /// Number of files and directories directly in the directory.
    pub entries: u64,
    /// The attributes of a directory that a user has created. It stays when it has no entries; others are then deleted.
    pub kept: Option<FileAttributes>,
    /// The number of copies of new files below the directory; absent for that of its parent.
    pub replication: Option<u8>,
    /// The extended attributes.
    pub extended: ExtendedAttributes,
}

/// The record of one version of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileRecord {
    /// The random part of the file version's [`BlobId`].
    pub random: u64,
    /// The size of each chunk except the last one.
    pub chunk_size: ChunkSize,
    /// The number of copies that each chunk of this version should have. Other files that use the chunks can raise it.
    pub replication: u8,
    /// The number of copies that was asked for this file.
    pub asked_replication: u8,
    /// The attributes of the source file.
    pub attributes: FileAttributes,
    /// Where the bytes of the file version are.
    pub content: FileContent,
    /// The state of the file version.
    pub state: FileState,
    /// How this version relates to earlier ones.
    pub lineage: Lineage,
    /// The extended attributes.
    pub extended: ExtendedAttributes,
}

/// Where the bytes of a file version are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileContent {
    /// In the chunks that were uploaded for the version.
    Whole,
    /// In the extents of the version. See [`ExtentRecord`].
    Extents {
        /// Number of extents.
        count: u32,
        /// Number of bytes that were uploaded for the version. They may be in extents of this version and of others.
        uploaded: u64,
        /// The size of all contents that the extents refer to, in bytes.
        stored: u64,
        /// The version when it was committed, before any appends and edits.
        first: RevisionRecord,
    },
}

/// The state of a file version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileState {
    /// The file is being uploaded and is not visible yet.
    Open(OpenFile),
    /// The file is visible under its name.
    Committed(CommittedFile),
    /// The file was deleted, or its name belongs to a later version. For a while, this version can still be read by its
    /// id, and be restored.
    Removed(RemovedFile),
    /// A recovery of the metadata has closed the upload. Its chunks are kept, because it may have been committed after the
    /// state was saved.
    Abandoned,
    /// The uploaded bytes were appended to another file, or written into it. This version never had a name.
    Appended(AppendedContent),
    /// The version can no longer be restored. Other files use its content, which has this many bytes.
    Expired(u64),
    /// No file uses the content, which is in the list of freed content.
    Freed,
}

/// Uploaded bytes that no file uses any more, in the list of freed content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FreedContent {
    /// The id of the content.
    pub blob: BlobId,
    /// Number of chunk groups that are still recorded. Storage nodes delete the chunks after that.
    pub groups: u32,
    /// Number of uploaded bytes.
    pub bytes: u64,
}

/// An upload that was appended to a file, or written into it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppendedContent {
    /// The file that has the bytes.
    pub to: FileId,
    /// The name that this file had then.
    pub name: FileName,
    /// This file right afterwards.
    pub result: RevisionRecord,
    /// Number of appended bytes.
    pub size: u64,
    /// The random id of the upload. It identifies a repeated commit.
    pub nonce: UploadNonce,
}

/// An upload that is not committed yet. It counts its reported chunks, so that a commit need not read them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenFile {
    /// The name that the file gets when the upload is committed.
    pub name: FileName,
    /// The random id of the upload. Only its owner knows this id.
    pub nonce: UploadNonce,
    /// The size of the source file in bytes, if it was known when the upload was opened.
    pub size_hint: Option<u64>,
    /// When the upload last made progress, in cluster time.
    pub progress: ClusterTime,
    /// Number of chunk groups that have storage nodes. These are the first groups of the file.
    pub groups: u32,
    /// Number of chunks that were reported as durable.
    pub reported: u64,
    /// The highest position of a reported chunk in the file.
    pub highest: Option<ChunkIndex>,
    /// The reported chunk that is shorter than the chunk size, if there is one.
    pub short: Option<ShortChunk>,
    /// Whether the commit of the upload can replace an existing file.
    pub claim: NameClaim,
    /// The value of [`Counters::losses`] when the upload was opened. If it is still the same, no reported copy was
    /// lost.
    pub losses: u64,
}

/// Whether the commit of an upload can replace an existing file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NameClaim {
    /// The commit succeeds only if the name is free.
    New,
    /// The commit succeeds if the name is free, or still belongs to the version that had it when the upload was opened.
    Replace {
        /// The version that had the name when the upload was opened; absent if the name was free.
        seen: Option<FileId>,
        /// The size of this version then. If somebody has appended bytes since, the commit is refused.
        size: u64,
        /// The upload that had edited the file last.
        last_edit: Option<FileId>,
    },
    /// The commit succeeds, whichever version has the name.
    ReplaceAny,
    /// The commit appends to the version that has the name. If the name is free, it creates the file.
    Append,
    /// The commit replaces a range of the version that has the name.
    Splice(Splice),
    /// The commit says where the bytes go.
    Edit,
}

impl OpenFile {
    /// Returns the maximum number of groups that can have storage nodes: all groups up to the last reported chunk, and
    /// [`GROUPS_AHEAD_MAX`] more. This limits how many unused groups a commit has to delete.
    pub fn groups_max(&self) -> u32 {
        let reached = self.highest.map_or(0, |highest| highest.group().0 + 1);
        reached.saturating_add(GROUPS_AHEAD_MAX)
    }
}

/// The last chunk of a file, if it is shorter than the chunk size.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShortChunk {
    /// The position of the chunk in its file, from zero.
    pub index: ChunkIndex,
    /// The length of the chunk in bytes.
    pub length: u32,
}

/// The details of a committed file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommittedFile {
    /// The id of the directory that contains the file.
    pub directory: DirectoryId,
    /// The name of the file in its directory.
    pub component: String,
    /// The size of the file in bytes.
    pub size: u64,
    /// The random id of the upload that created the file. It identifies a repeated commit.
    pub nonce: UploadNonce,
}

/// A file version that has lost its name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovedFile {
    /// When the version lost its name, in cluster time.
    pub at: ClusterTime,
    /// Whether the file was deleted or replaced.
    pub reason: RemovalReason,
    /// The whole name that the version had. The directory may be deleted before the version.
    pub name: FileName,
    /// The size of the file version in bytes.
    pub size: u64,
    /// The random id of the upload that created the version. It identifies a repeated commit.
    pub nonce: UploadNonce,
}

impl FileRecord {
    /// Returns the id of the content of this file version, whose id is `file`.
    pub fn blob(&self, file: FileId) -> BlobId {
        BlobId { file, random: self.random }
    }

    /// Returns the metadata that clients receive for a committed file with this name and size.
    pub fn info(&self, file: FileId, name: FileName, size: u64) -> FileInfo {
        self.info_at(file, name, self.revision(size))
    }

    /// Returns the metadata of one revision of this version.
    pub fn info_at(&self, file: FileId, name: FileName, revision: RevisionRecord) -> FileInfo {
        let RevisionRecord { size, extents, last_edit } = revision;
        FileInfo {
            file,
            name,
            size,
            chunk_size: self.chunk_size,
            replication: self.asked_replication,
            attributes: self.attributes,
            extents,
            stored_bytes: match self.content {
                FileContent::Whole => size,
                FileContent::Extents { stored, .. } => stored,
            },
            lineage: Lineage { last_edit, ..self.lineage },
            extended: self.extended.clone(),
        }
    }

    /// Returns the number of bytes that were uploaded for this file version. Returns `None` while its upload is open, and
    /// if it was never committed.
    pub fn uploaded_bytes(&self) -> Option<u64> {
        match (self.content, &self.state) {
            (FileContent::Extents { uploaded, .. }, _) => Some(uploaded),
            (FileContent::Whole, FileState::Open(_) | FileState::Abandoned | FileState::Freed) => None,
            (FileContent::Whole, FileState::Committed(committed)) => Some(committed.size),
            (FileContent::Whole, FileState::Removed(removed)) => Some(removed.size),
            (FileContent::Whole, FileState::Appended(appended)) => Some(appended.size),
            (FileContent::Whole, FileState::Expired(uploaded)) => Some(*uploaded),
        }
    }

    /// Returns the current revision of this version, which has this size.
    pub fn revision(&self, size: u64) -> RevisionRecord {
        let extents = match self.content {
            FileContent::Whole => 0,
            FileContent::Extents { count, .. } => count,
        };
        RevisionRecord { size, extents, last_edit: self.lineage.last_edit }
    }

    /// Returns the revision that this version had when it was committed. `size` is its present size.
    pub fn first_revision(&self, size: u64) -> RevisionRecord {
        match self.content {
            FileContent::Whole => self.revision(size),
            FileContent::Extents { first, .. } => first,
        }
    }

    /// Returns the length of a reported chunk in bytes. For an upload that was given up, returns the chunk size.
    pub(super) fn chunk_length(&self, index: ChunkIndex) -> u32 {
        match (&self.state, self.uploaded_bytes()) {
            (FileState::Open(open), _) => open.chunk_length(index, self.chunk_size),
            (_, Some(size)) => self.chunk_size.chunk_length(size, u64::from(index.0)),
            (_, None) => self.chunk_size.bytes(),
        }
    }

    /// Returns the details of the file if it is committed.
    pub fn committed(&self) -> Option<&CommittedFile> {
        match &self.state {
            FileState::Committed(committed) => Some(committed),
            _ => None,
        }
    }
}

/// Returns the number of groups that `chunks` chunks form.
pub fn group_count(chunks: u64) -> u64 {
    chunks.div_ceil(u64::from(CHUNKS_PER_GROUP))
}

/// The record of a storage node that has registered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// The id of the storage node.
    pub node: NodeId,
    /// The number of the node's latest process start.
    pub incarnation: Incarnation,
    /// The id of the node's current data directory.
    pub store: StoreId,
    /// The random id of the node's latest process start.
    pub boot: BootId,
    /// The address at which others reach the node.
    pub address: SocketAddr,
    /// How often the node has registered with another data directory. Copies of an older generation do not count.
    pub generation: u32,
    /// How often the node was permitted to delete surplus copies. Receipts of copies to this node that were ordered before
    /// no longer count.
    pub drops: u32,
    /// What an operator has decided about the node. A removed node keeps its record, so that its generation never repeats.
    pub mode: NodeMode,
    /// Where the node is.
    pub location: Location,
}

/// The result of an administrative request, which is kept for retries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestRecord {
    /// When the request was executed, in cluster time.
    pub at: ClusterTime,
    /// The result of the request.
    pub outcome: Outcome,
}

/// A recorded change of a chunk's copies, caused by a repair order or by the discovery of damage.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiptRecord {
    /// When the change was recorded, in cluster time.
    pub at: ClusterTime,
    /// The id of the chunk.
    pub chunk: ChunkId,
    /// The epoch in which the chunk was written. Each new assignment of storage nodes starts an epoch.
    pub epoch: Epoch,
    /// The storage node that read its copy of the chunk and reported the result.
    pub source: NodeId,
    /// How the copies of the chunk have changed.
    pub change: CopyChange,
}

/// A change of the recorded copies of a chunk. Once released, variants can only be added at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyChange {
    /// Repair has made a new copy.
    Made {
        /// The storage node that has the new copy.
        target: NodeId,
        /// The node whose lost copy was replaced by the new one, if any.
        replaced: Option<NodeId>,
        /// Why the copy was made.
        reason: CopyReason,
        /// The checksum of the new copy, which was read back from disk.
        read_back: Digest,
    },
    /// The node no longer has its copy of the chunk. The copy does not count any more.
    Missing,
    /// The data of the node's copy is damaged. The copy does not count any more.
    Damaged,
}

impl Record for FileRecord {
    const VERSION: u8 = 1;

    fn is_sound(&self) -> bool {
        match &self.state {
            FileState::Open(open) => open.groups <= open.groups_max(),
            _ => true,
        }
    }
}
