//! Decodes the metadata state record by record, for tools that check the state.
//!
//! [`record`] decodes one pair of key and value without reading others, so that a tool does not depend on the code that
//! it checks.

use super::error::DamagedRecord;
use super::key;
use super::record::{Record, damaged};
use crate::id::{DirectoryId, FileId, GroupIndex, NodeId, RequestId, UploadNonce};
use crate::position::LogPosition;
use crate::repair::RecordedNeed;
use crate::time::ClusterTime;
use crate::token::TokenSecret;
use crate::wire::metadata::Event;

pub use super::group::{GroupRecord, NodeCopies, PlacedNode, Placement};
pub use super::record::{
    AppendedContent, ClusterRecord, CommittedFile, Counters, DirectoryRecord, ExtentRecord, FileContent, FileRecord,
    FileState, FreedContent, NameClaim, OpenFile, RemovedFile, RequestRecord, RevisionRecord, ShortChunk,
};
pub use super::{NodeRecord, ReceiptRecord};

/// A decoded record of the metadata state, with the values from its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StateRecord {
    /// The id and the settings of the cluster.
    Cluster(ClusterRecord),
    /// The counters and totals of the cluster.
    Counters(Counters),
    /// A file in a directory: the directory, the name of the file in it, and the file version.
    FileEntry(DirectoryId, String, FileId),
    /// A directory in its parent: the parent, the name in it, and the id of the directory.
    DirectoryEntry(DirectoryId, String, DirectoryId),
    /// The id and the record of a directory.
    Directory(DirectoryId, DirectoryRecord),
    /// The secret from which the keys of storage nodes are derived.
    TokenSecret(TokenSecret),
    /// The id and the record of a file version.
    File(FileId, FileRecord),
    /// A group of chunks: the file version, the position of the group in it, and the record of the group.
    Group(FileId, GroupIndex, GroupRecord),
    /// The file version that the open upload with this nonce (random id) creates.
    Nonce(UploadNonce, FileId),
    /// A file name, and the file versions that its open uploads create, newest first.
    OpenUploads(String, Vec<FileId>),
    /// The record of a storage node.
    Node(NodeRecord),
    /// The id of an administrative request, and its result that is kept for retries.
    Request(RequestId, RequestRecord),
    /// The number and the id of an administrative request. The requests are numbered in the order in which they were
    /// executed.
    RequestOrder(u64, RequestId),
    /// States that the node has copies of this group of chunks, in the data directory (store) with this generation.
    PlacedOn(NodeId, u32, FileId, GroupIndex),
    /// States that this group of chunks needs repair.
    RepairNeed(RecordedNeed, FileId, GroupIndex),
    /// The number and the recorded result of a repair order.
    Receipt(u64, ReceiptRecord),
    /// A file version, the offset of an extent in it, and the extent.
    Extent(FileId, u64, ExtentRecord),
    /// States that the second file version has extents of what was uploaded for the first.
    UsedBy(FileId, FileId),
    /// A file version that has had no name since this time.
    Unused(ClusterTime, FileId),
    /// A file version that has lost its name, and this name.
    Removed(String, FileId),
    /// Content that no file uses any more, and its number in the list.
    Freed(u64, FreedContent),
    /// An event, by its number.
    Event(u64, Event),
    /// The last position of an earlier leadership.
    Leadership(LogPosition),
    /// The content of an upload that a recovery has closed.
    Abandoned(FreedContent),
}

/// Decodes one key and its value. Returns `None` if they belong to the Raft engine.
///
/// # Errors
/// Fails if no kind of record has such a key, or if the value is not valid for this key.
pub fn record(own: &[u8], value: &[u8]) -> Result<Option<StateRecord>, DamagedRecord> {
    let (table, rest) = own.split_first().ok_or_else(|| foreign(own))?;
    if *table >= key::ADAPTOR {
        return Ok(None);
    }
    Ok(Some(match *table {
        key::SINGLE if own == key::CLUSTER => StateRecord::Cluster(read(own, value)?),
        key::SINGLE if own == key::COUNTERS => StateRecord::Counters(read(own, value)?),
        key::SINGLE if own == key::TOKEN_SECRET => StateRecord::TokenSecret(read(own, value)?),
        key::TREE => entry(own, value)?,
        key::DIRECTORY => StateRecord::Directory(DirectoryId(number(own, rest)?), read(own, value)?),
        key::FILE => StateRecord::File(FileId(number(own, rest)?), read(own, value)?),
        key::GROUP => {
            let (file, group) = key::parse_group(own).ok_or_else(|| foreign(own))?;
            StateRecord::Group(file, group, read(own, value)?)
        }
        key::NONCE => StateRecord::Nonce(UploadNonce(wide(own, rest)?), read(own, value)?),
        key::OPEN_UPLOADS => {
            let name = key::parse_open_uploads(own).ok_or_else(|| foreign(own))?;
            StateRecord::OpenUploads(name.to_owned(), read(own, value)?)
        }
        key::NODE => {
            let node: NodeRecord = read(own, value)?;
            if number(own, rest)? != node.node.0 {
                return Err(damaged::<NodeRecord>(own));
            }
            StateRecord::Node(node)
        }
        key::REQUEST => StateRecord::Request(RequestId(wide(own, rest)?), read(own, value)?),
        key::REQUEST_ORDER => StateRecord::RequestOrder(number(own, rest)?, read(own, value)?),
        key::PLACED_ON => {
            let (node, generation, file, group) = key::parse_placed_on(own).ok_or_else(|| foreign(own))?;
            read::<()>(own, value)?;
            StateRecord::PlacedOn(node, generation, file, group)
        }
        key::REPAIR_NEED => {
            let (need, file, group) = key::parse_repair_need(own).ok_or_else(|| foreign(own))?;
            read::<()>(own, value)?;
            StateRecord::RepairNeed(need, file, group)
        }
        key::EXTENT => {
            let (file, number) = key::parse_pair(own).ok_or_else(|| foreign(own))?;
            StateRecord::Extent(FileId(file), number, read(own, value)?)
        }
        key::USED_BY => {
            let (content, file) = key::parse_used_by(own).ok_or_else(|| foreign(own))?;
            read::<()>(own, value)?;
            StateRecord::UsedBy(content, file)
        }
        key::UNUSED => {
            let (since, file) = key::parse_pair(own).ok_or_else(|| foreign(own))?;
            read::<()>(own, value)?;
            StateRecord::Unused(ClusterTime(since), FileId(file))
        }
        key::REMOVED => {
            let (name, _, file) = key::parse_removed(own).ok_or_else(|| foreign(own))?;
            read::<()>(own, value)?;
            StateRecord::Removed(name.to_owned(), file)
        }
        key::FREED => StateRecord::Freed(key::parse_freed(own).ok_or_else(|| foreign(own))?, read(own, value)?),
        key::LEADERSHIP => StateRecord::Leadership(read(own, value)?),
        key::ABANDONED => StateRecord::Abandoned(read(own, value)?),
        key::EVENT => StateRecord::Event(number(own, rest)?, read(own, value)?),
        key::RECEIPT => StateRecord::Receipt(key::parse_receipt(own).ok_or_else(|| foreign(own))?, read(own, value)?),
        _ => return Err(foreign(own)),
    }))
}

fn read<R: Record>(own: &[u8], value: &[u8]) -> Result<R, DamagedRecord> {
    R::from_bytes(own, value)
}

/// Decodes a key and value that assign a name to a file or directory.
fn entry(own: &[u8], value: &[u8]) -> Result<StateRecord, DamagedRecord> {
    let parent = own.get(1..key::TREE_PREFIX_BYTES).ok_or_else(|| foreign(own))?;
    let parent = DirectoryId(number(own, parent)?);
    let component = key::parse_entry(own).ok_or_else(|| foreign(own))?;
    Ok(match component.strip_suffix('/') {
        Some(component) => StateRecord::DirectoryEntry(parent, component.to_owned(), read(own, value)?),
        None => StateRecord::FileEntry(parent, component.to_owned(), read(own, value)?),
    })
}

fn number(own: &[u8], bytes: &[u8]) -> Result<u64, DamagedRecord> {
    bytes.try_into().map(u64::from_be_bytes).map_err(|_| foreign(own))
}

fn wide(own: &[u8], bytes: &[u8]) -> Result<u128, DamagedRecord> {
    bytes.try_into().map(u128::from_be_bytes).map_err(|_| foreign(own))
}

/// Returns the error for a key that no kind of record has.
fn foreign(own: &[u8]) -> DamagedRecord {
    DamagedRecord { kind: "unknown", key: own.to_vec() }
}
