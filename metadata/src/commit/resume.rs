//! Resumes interrupted uploads: a new run of the client takes over the open upload of an earlier
//! run.
//!
//! An upload matches if it has the same user, name, source size, modification time, chunk size and
//! replication. The new run replaces the upload's nonce (random id), so that all further requests
//! from the earlier run are refused.

use super::upload;
use super::upload::UploadRecords;
use crate::blob::allocation::Allocation;
use crate::blob::generation::StoreGenerations;
use crate::blob::{allocation, charge};
use crate::record::{BlobRecord, BlobState, OpenBlob, UploadRecord};
use crate::state::{BLOBS, GROUPS, Transaction, UPLOADS};
use crate::table::{MetadataError, StateReader};
use dfs_core::limit::{LOCATE_PAGE_MAX, RESUME_CANDIDATES_MAX};
use dfs_core::model::UploadTarget;
use dfs_core::types::id::{BlobNumber, GroupIndex, UploadNonce};
use dfs_core::types::time::FileTime;
use dfs_core::types::unit::ChunkSize;
use dfs_core::wire::metadata::{
    FoundUpload, LocateUpload, RecordedChunk, ResumeUpload, ResumedUpload, UploadDifference,
};
use serde::{Deserialize, Serialize};

/// Gives the newest open upload of the same source file to a new run of the client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakeOverUpload {
    /// The new random id of the upload.
    pub nonce: UploadNonce,
    /// The file that the upload will be committed to.
    pub target: UploadTarget,
    /// The size of the source file in bytes.
    pub size: u64,
    /// The modification time of the source file. It replaces the time from the earlier run.
    pub source_time: FileTime,
    /// True if the modification time can differ, because the client compares all uploaded bytes
    /// with the source file.
    pub compared: bool,
    /// The size of each chunk except the last one.
    pub chunk_size: ChunkSize,
    /// The number of replicas of each chunk. Defaults to the target's replication.
    pub replication: Option<u8>,
}

impl From<ResumeUpload> for TakeOverUpload {
    fn from(request: ResumeUpload) -> TakeOverUpload {
        let ResumeUpload { nonce, target, size, source_time, compared, chunk_size, replication } =
            request;
        TakeOverUpload { nonce, target, size, source_time, compared, chunk_size, replication }
    }
}

/// The progress of one group of an open upload.
///
/// The leader adds the nodes' addresses before it replies to the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenGroup {
    /// The storage nodes that are currently assigned to the group.
    pub allocation: Allocation,
    /// The chunks of the group that have enough replicas for an acknowledged write.
    pub chunks: Vec<RecordedChunk>,
}

/// The result of the search for an open upload that can be resumed.
enum UploadMatch {
    /// Nothing has to change: no upload matches, or it already has the nonce of the request.
    Settled(FoundUpload),
    /// This upload can be taken over.
    Fits(Box<UploadRecords>),
}

/// Takes over the newest open upload that matches the request, if there is one.
///
/// The upload gets the request's nonce (random id), so that its previous owner can no longer change
/// it.
pub fn resume(
    tx: &mut Transaction<'_>,
    request: &TakeOverUpload,
) -> Result<FoundUpload, MetadataError> {
    let records = match search(&tx.state, &tx.request.user, request)? {
        UploadMatch::Settled(reply) => return Ok(reply),
        UploadMatch::Fits(records) => *records,
    };
    let reply = resumed(&records);

    // Uploads are keyed by nonce, so take the record out and write it under the new one.
    let UploadRecords { upload, blob, open } = records;
    charge::take(tx, open.nonce)?;
    let upload = UploadRecord { source_time: Some(request.source_time), ..upload };
    let number = upload.blob;
    let open = OpenBlob { nonce: request.nonce, progress: tx.counters.time, ..open };
    charge::put(tx, upload, &open, blob.chunk_size)?;
    tx.put(BLOBS, number, &BlobRecord { state: BlobState::Open(open), ..blob });
    Ok(reply)
}

/// Answers a request to resume an upload, if that is possible without a log entry.
///
/// Returns `None` if there is an upload to take over. The leader must then write the command to the
/// log.
///
/// # Errors
/// Fails if the command would be refused in the current state.
pub fn resumption_state(
    view: &dyn StateReader,
    user: &str,
    request: &TakeOverUpload,
) -> Result<Option<FoundUpload>, MetadataError> {
    Ok(if let UploadMatch::Settled(reply) = search(view, user, request)? {
        Some(reply)
    } else {
        None
    })
}

/// Builds the reply for an upload that the client can resume.
fn resumed(UploadRecords { upload, blob, open }: &UploadRecords) -> FoundUpload {
    FoundUpload::Resumed(ResumedUpload {
        blob: upload.blob,
        replication: blob.copies(),
        groups: open.groups,
        reported: open.reported,
    })
}

/// Finds the newest open upload of `user` that the request can resume.
///
/// If none matches, the result says how the newest candidate differs.
fn search(
    view: &dyn StateReader,
    user: &str,
    request: &TakeOverUpload,
) -> Result<UploadMatch, MetadataError> {
    // An earlier try of this request may have taken the upload over already.
    if let Some(own_upload) = UPLOADS.get(view, request.nonce)? {
        return Ok(UploadMatch::Settled(resumed(&upload::read(view, own_upload.blob)?)));
    }

    let replication = upload::copies(view, &request.target, request.replication)?;
    let mut newest_difference = None;
    for blob in
        upload::of_name(view, &upload::whole_name(view, &request.target)?, RESUME_CANDIDATES_MAX)?
    {
        let candidate = upload::read(view, blob)?;
        // Skip other users' uploads, and uploads without a source file: their client may still be
        // appending or editing.
        if candidate.upload.source_time.is_none() || candidate.upload.user != user {
            continue;
        }

        match difference(request, replication, &candidate) {
            None => return Ok(UploadMatch::Fits(Box::new(candidate))),
            Some(difference) => newest_difference = newest_difference.or(Some(difference)),
        }
    }

    Ok(UploadMatch::Settled(newest_difference.map_or(FoundUpload::Nothing, FoundUpload::Other)))
}

/// Returns the first difference between an open upload and the request, or `None` if they match.
fn difference(
    request: &TakeOverUpload,
    replication: u8,
    UploadRecords { upload, blob, .. }: &UploadRecords,
) -> Option<UploadDifference> {
    if upload.size_hint != Some(request.size) {
        Some(UploadDifference::Size)
    } else if upload.source_time != Some(request.source_time) && !request.compared {
        // A changed modification time matters only if the client does not compare the contents.
        Some(UploadDifference::Modified)
    } else if blob.chunk_size != request.chunk_size {
        Some(UploadDifference::ChunkSize)
    } else if blob.copies() != replication {
        Some(UploadDifference::Replication)
    } else {
        None
    }
}

/// Returns the progress of an open upload, for consecutive groups of chunks.
///
/// Chunks with too few replicas are left out, because the client must send them again.
///
/// # Errors
/// [`UploadGone`](dfs_core::model::refusal::Refusal::UploadGone) if the caller does not own the upload.
pub fn locate_upload(
    view: &dyn StateReader,
    request: &LocateUpload,
) -> Result<Vec<OpenGroup>, MetadataError> {
    let (record, open) = allocation::find_open(view, request.blob, request.nonce)?;
    let mut generations = StoreGenerations::default();
    let limit = (request.limit as usize).min(LOCATE_PAGE_MAX);
    (request.first.0..open.groups)
        .take(limit)
        .map(|group| open_group(view, request.blob, GroupIndex(group), &record, &mut generations))
        .collect()
}

/// Returns a group's placement, and its chunks that have a write quorum.
fn open_group(
    view: &dyn StateReader,
    number: BlobNumber,
    index: GroupIndex,
    record: &BlobRecord,
    generations: &mut StoreGenerations,
) -> Result<OpenGroup, MetadataError> {
    let group = GROUPS.referred(view, (number, index))?;

    let mut chunks = Vec::new();
    for slot in generations.safe(view, &group, record.copies())?.slots() {
        let placement = group.placement_of(slot).ok_or_else(|| GROUPS.damaged((number, index)))?;
        let checksum = group.checksum(slot).ok_or_else(|| GROUPS.damaged((number, index)))?;
        let index = index.chunk(slot);
        let length = record.chunk_length(index);
        chunks.push(RecordedChunk { index, epoch: placement.epoch, length, checksum });
    }

    // List only the assigned nodes that still have the same data directory.
    let nodes = generations.present(view, &group)?;
    let allocation =
        Allocation { nodes, ..allocation::allocation(view, number, record, index, &group)? };
    Ok(OpenGroup { allocation, chunks })
}
