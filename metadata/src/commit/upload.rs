//! Opens and ends uploads. An index has the open uploads of each name, newest first.

use super::admission::ChargedTarget;
use super::extent_map;
use crate::blob::allocation::{Allocation, NodeNeed, PlacementNeed};
use crate::blob::{allocation, charge, freed};
use crate::cluster::query;
use crate::inode::{description, inodes};
use crate::record::{
    BlobRecord, BlobState, GroupRecord, InodeBody, InodeRecord, OpenBlob, UploadCharge,
    UploadRecord,
};
use crate::state::{BLOBS, GROUPS, OPEN_UPLOADS, Transaction, UPLOADS};
use crate::table::{MetadataError, StateError, StateReader};
use crate::tree::{class, path, replication};
use dfs_core::limit::{CHUNKS_PER_GROUP, EDITED_FILE_BYTES_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{AbortUpload, FileType, UploadTarget};
use dfs_core::placement::quorum::Redundancy;
use dfs_core::types::id::{BlobNumber, Epoch, GroupIndex, InodeId, NodeId, UploadNonce};
use dfs_core::types::name::{FileName, InvalidName, NameBytes};
use dfs_core::types::time::FileTime;
use dfs_core::types::unit::ChunkSize;
use dfs_core::wire::metadata::CreateBlob;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

/// Opens an upload of a new blob.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateUpload {
    /// The random id of the upload.
    pub nonce: UploadNonce,
    /// The file that the upload will be committed to.
    pub target: UploadTarget,
    /// The size of each chunk except the last one.
    pub chunk_size: ChunkSize,
    /// The number of replicas of each chunk. Defaults to the target's replication.
    pub replication: Option<u8>,
    /// The size of the blob in bytes, if known.
    pub size_hint: Option<u64>,
    /// The modification time of the source file; absent if no other client may resume the upload.
    pub source_time: Option<FileTime>,
    /// The storage nodes for the first group of chunks; empty if the blob is known to be empty.
    pub nodes: Vec<NodeId>,
    /// The random part of the new [`BlobId`](dfs_core::types::id::BlobId), chosen by the leader.
    pub random: u64,
}

impl CreateUpload {
    /// Builds the command from a request, and from the nodes and random id that the leader chose.
    #[must_use]
    pub fn new(request: CreateBlob, nodes: Vec<NodeId>, random: u64) -> CreateUpload {
        let CreateBlob { nonce, target, chunk_size, replication, size_hint, source_time } = request;
        CreateUpload {
            nonce,
            target,
            chunk_size,
            replication,
            size_hint,
            source_time,
            nodes,
            random,
        }
    }
}

/// A newly opened upload. The leader adds the nodes' addresses before it replies to the client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreatedUpload {
    /// The blob that the upload creates.
    pub blob: BlobNumber,
    /// The number of replicas that each chunk of the blob should have.
    pub replication: u8,
    /// The storage nodes for the first group of chunks; absent if the blob is known to be empty.
    pub first_group: Option<Allocation>,
}

/// Opens an upload, and assigns storage nodes to its first group of chunks.
///
/// Repeating the command has no further effect.
pub fn create(
    tx: &mut Transaction<'_>,
    command: &CreateUpload,
) -> Result<CreatedUpload, MetadataError> {
    let CreateUpload { nonce, chunk_size, size_hint, source_time, ref nodes, random, .. } =
        *command;
    if let Some(upload) = find_by_nonce(&tx.state, nonce)? {
        return Ok(upload);
    }

    let replication = copies(&tx.state, &command.target, command.replication)?;
    let charged_target = ChargedTarget::find(&tx.state, &command.target)?;
    charged_target.admit(&tx.state, size_hint.unwrap_or(0))?;

    // Drop surplus nodes: the target's replication may have been lowered since the leader chose
    // them.
    let nodes = if command.replication.is_none() {
        &nodes[..usize::from(replication).min(nodes.len())]
    } else {
        &nodes[..]
    };
    let is_empty = nodes.is_empty() && size_hint == Some(0);
    let first_nodes =
        if is_empty { None } else { Some(allocation::place(tx, nodes, replication)?) };

    let blob = tx.draw_blob();
    let name = whole_name(&tx.state, &command.target)?;
    let open = OpenBlob {
        nonce,
        progress: tx.counters.time,
        groups: u32::from(first_nodes.is_some()),
        reported: 0,
        highest: None,
        short: None,
        losses: tx.counters.losses,
    };
    let redundancy = Redundancy::Copies(replication);
    let preference = class::of_upload(&tx.state, &tx.counters, &command.target)?;
    let state = BlobState::Open(open.clone());
    tx.put(BLOBS, blob, &BlobRecord { random, chunk_size, redundancy, preference, state });
    if let Some(nodes) = first_nodes {
        tx.put_group(blob, GroupIndex(0), &GroupRecord::new(Epoch::FIRST, nodes), replication)?;
    }

    tx.put(OPEN_UPLOADS, (NameBytes::from(&name), Reverse(blob)), &());
    let user = tx.request.user.clone();
    let charge = UploadCharge { credit: charged_target.credit, ..UploadCharge::default() };
    let is_signed = tx.request.is_signed;
    let marked = charged_target.marked;
    let map = None;
    let record =
        UploadRecord { blob, user, name, size_hint, source_time, is_signed, marked, charge, map };
    charge::put(tx, record, &open, chunk_size)?;
    charge::check_unreported(tx)?;
    tx.counters.open_uploads += 1;

    Ok(find_by_nonce(&tx.state, nonce)?.ok_or_else(|| UPLOADS.damaged(nonce))?)
}

/// Returns the open upload with this nonce (random id), if there is one.
fn find_by_nonce(
    view: &dyn StateReader,
    nonce: UploadNonce,
) -> Result<Option<CreatedUpload>, StateError> {
    let Some(UploadRecord { blob, .. }) = UPLOADS.get(view, nonce)? else { return Ok(None) };
    let record = BLOBS.referred(view, blob)?;

    let first_group = match GROUPS.get(view, (blob, GroupIndex(0)))? {
        Some(group) => Some(allocation::allocation(view, blob, &record, GroupIndex(0), &group)?),
        None => None,
    };
    Ok(Some(CreatedUpload { blob, replication: record.copies(), first_group }))
}

/// Returns whether the leader has to choose storage nodes before it proposes [`CreateUpload`].
///
/// # Errors
/// Fails if the command would be refused in the current state.
pub fn creation_state(
    view: &dyn StateReader,
    request: &CreateBlob,
) -> Result<PlacementNeed<CreatedUpload>, MetadataError> {
    if let Some(upload) = find_by_nonce(view, request.nonce)? {
        return Ok(PlacementNeed::Done(upload));
    }

    let replication = copies(view, &request.target, request.replication)?;
    check_size(view, &request.target, request.size_hint.unwrap_or(0))?;
    Ok(PlacementNeed::Needed(node_need(view, &request.target, replication, request.size_hint)?))
}

/// Fails if an upload of `size` bytes would make its file too large. Only the leader calls this.
pub fn check_size(
    view: &dyn StateReader,
    target: &UploadTarget,
    size: u64,
) -> Result<(), MetadataError> {
    let mut start = 0;
    if let UploadTarget::Append(path) = target
        && let (_, Some(file)) = path::occupant(view, path)?
    {
        start = inodes::referred(view, file)?.version().map_or(0, |version| version.size);
    }

    let fits = start.saturating_add(size) <= EDITED_FILE_BYTES_MAX;
    Ok(fits.ok_or(Refusal::FileTooLarge)?)
}

/// Returns the storage nodes that the first group of a new blob of `size` bytes needs.
pub fn node_need(
    view: &dyn StateReader,
    target: &UploadTarget,
    replication: u8,
    size: Option<u64>,
) -> Result<NodeNeed, StateError> {
    let counters = query::counters(view)?;
    Ok(NodeNeed {
        replication,
        write_quorum: query::quorum_with(view, &counters, replication)?,
        class: class::of_upload(view, &counters, target)?.class_for(size),
    })
}

/// Returns a new blob's replication: `requested_copies`, or else the target's replication.
///
/// Fails if a commit to the target would fail now.
pub fn copies(
    view: &dyn StateReader,
    target: &UploadTarget,
    requested_copies: Option<u8>,
) -> Result<u8, MetadataError> {
    query::cluster(view)?.ok_or(Refusal::Unavailable)?;

    let of_file = |id| match inodes::usable(view, None, id)?.ok_or(Refusal::NotFound)? {
        InodeRecord { body: InodeBody::File(_, redundancy), attributes, .. }
            if attributes.file_type == FileType::Regular =>
        {
            Ok(redundancy.copies())
        }
        _ => Err(MetadataError::from(Refusal::NotRegularFile)),
    };

    // An edit or append keeps the existing file's factor. A new file inherits its directory's.
    let default = match target {
        UploadTarget::Inode(id) => of_file(*id)?,
        UploadTarget::Nameless(id) => {
            replication::inherited(view, inodes::directory_or_root(view, *id)?.0)?
        }
        UploadTarget::Create(path) | UploadTarget::Replace(path) | UploadTarget::Append(path) => {
            match (target, path::occupant(view, path)?) {
                (UploadTarget::Create(_), (_, Some(_))) => return Err(Refusal::NameExists.into()),
                (UploadTarget::Append(_), (_, Some(file))) => of_file(file)?,
                (_, (directory, _)) => replication::inherited(view, directory)?,
            }
        }
    };

    replication::allowed(view, requested_copies, default)
}

/// Returns the current full path of an upload's target.
pub fn whole_name(
    view: &dyn StateReader,
    target: &UploadTarget,
) -> Result<FileName, MetadataError> {
    let name_of = |id| description::name_of(view, id, &inodes::referred(view, id)?);
    let join = |start, name: &FileName| match start {
        InodeId::ROOT => Ok(name.clone()),
        start => name_of(start)?.join(name.as_bytes()).map_err(|invalid| match invalid {
            InvalidName::TooDeep => MetadataError::from(Refusal::TooDeep),
            _ => Refusal::NameTooLong.into(),
        }),
    };

    match target {
        UploadTarget::Inode(id) => Ok(name_of(*id)?),
        // A nameless file is shown under a placeholder name in its directory.
        UploadTarget::Nameless(id) => {
            join(inodes::directory_or_root(view, *id)?.0, &FileName::of_nameless(*id))
        }
        UploadTarget::Create(path) | UploadTarget::Replace(path) | UploadTarget::Append(path) => {
            join(path.start, &path.name)
        }
    }
}

/// Aborts an open upload. Returns false if it is not open.
pub fn abort(tx: &mut Transaction<'_>, request: &AbortUpload) -> Result<bool, MetadataError> {
    let Some(record) = tx.get(BLOBS, request.blob)? else { return Ok(false) };
    let BlobState::Open(open) = &record.state else { return Ok(false) };
    // A different nonce means that another client run owns the upload now.
    if request.nonce.is_some_and(|nonce| nonce != open.nonce) {
        return Ok(false);
    }

    close(tx, open.nonce)?;
    freed::free(tx, freed::uploaded_so_far(request.blob, &record, open))?;

    // Freed chunks normally stay on disk until the next metadata backup. The quota is refunded at
    // once, so count them towards an early deletion. Include all allocated chunks, as some may be
    // unreported.
    let allocated_bytes =
        u64::from(open.groups) * u64::from(CHUNKS_PER_GROUP) * u64::from(record.chunk_size.bytes());
    freed::count_waste(tx, allocated_bytes)?;
    Ok(true)
}

/// Ends an open upload, so that it can no longer be found by its nonce or its name.
///
/// The caller must update the blob's record.
pub fn close(tx: &mut Transaction<'_>, nonce: UploadNonce) -> Result<(), StateError> {
    let UploadRecord { blob, name, map, .. } = charge::take(tx, nonce)?;
    extent_map::discard(tx, map);
    tx.counters.open_uploads = tx.counters.open_uploads.saturating_sub(1);
    tx.delete(OPEN_UPLOADS, (NameBytes::from(&name), Reverse(blob)));
    Ok(())
}

/// Returns the blobs of the newest `limit` open uploads of a name, newest first.
pub fn of_name(
    view: &dyn StateReader,
    name: &FileName,
    limit: usize,
) -> Result<Vec<BlobNumber>, StateError> {
    let key = |number| (NameBytes::from(name), Reverse(BlobNumber(number)));
    let keys = OPEN_UPLOADS.range(key(u64::MAX)..=key(0)).keys(view, limit)?;
    Ok(keys.into_iter().map(|(_, Reverse(blob))| blob).collect())
}

/// The records of an open upload.
pub struct UploadRecords {
    pub upload: UploadRecord,
    pub blob: BlobRecord,
    /// A clone of the state inside `blob`.
    pub open: OpenBlob,
}

/// Reads the upload of a blob that must be open.
pub fn read(view: &dyn StateReader, number: BlobNumber) -> Result<UploadRecords, StateError> {
    let blob = BLOBS.referred(view, number)?;
    let BlobState::Open(open) = blob.state.clone() else {
        return Err(BLOBS.damaged(number).into());
    };
    Ok(UploadRecords { upload: UPLOADS.referred(view, open.nonce)?, blob, open })
}
