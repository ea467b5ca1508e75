//! Resumes interrupted uploads: a new run of the client takes over the open upload of an earlier run.
//!
//! Each file name has a list of its open uploads, newest first. An upload matches if it has the requested name, source
//! size, modification time, chunk size and number of copies. The new run exchanges the nonce (random id) of the upload,
//! so that all further requests of the earlier run are refused. If the new run can replace a file version, this is the
//! version that has the name at that moment.

use super::error::{MetadataError, StateError};
use super::generation::StoreGenerations;
use super::record::{FileRecord, FileState, NameClaim, OpenFile};
use super::tables::{FILES, GROUPS, NONCES, OPEN_UPLOADS};
use super::transaction::Transaction;
use super::view::StateReader;
use super::{Allocation, cluster, counters, replication, upload, version};
use crate::id::{FileId, GroupIndex};
use crate::limit::{LOCATE_PAGE_MAX, OPEN_UPLOADS_PER_NAME_MAX, RESUME_CANDIDATES_MAX};
use crate::name::FileName;
use crate::refusal::Refusal;
use crate::wire::metadata::{FoundUpload, LocateUpload, RecordedChunk, ResumeUpload, ResumedUpload, UploadDifference};

/// The progress of one group of an open upload, like [`crate::wire::metadata::UploadGroup`] but without addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenGroup {
    /// The storage nodes that are currently assigned to the group.
    pub allocation: Allocation,
    /// The chunks of the group that have enough copies for an acknowledged write.
    pub chunks: Vec<RecordedChunk>,
}

/// The result of the search for an open upload that can be resumed.
enum UploadMatch {
    Nothing,
    Differs(UploadDifference),
    /// The upload already has the nonce (random id) of the request, so it need not be taken over.
    Ours(FileId, FileRecord, OpenFile),
    /// The upload matches and can be taken over. The claim states whether its commit can replace an existing file.
    Fits(FileId, FileRecord, OpenFile, NameClaim),
}

/// Adds an upload to the list of uploads that can be resumed. If the list is full, its oldest upload is removed.
pub fn enter(tx: &mut Transaction<'_>, name: &FileName, file: FileId) -> Result<(), MetadataError> {
    let mut files = open_uploads(&tx.state, name)?;
    files.insert(0, file);
    files.truncate(OPEN_UPLOADS_PER_NAME_MAX);
    tx.put(OPEN_UPLOADS, name.to_string(), &files);
    Ok(())
}

/// Ends an open upload: it can no longer be found by its nonce or its name. The caller changes the record of the file.
pub fn close(tx: &mut Transaction<'_>, open: &OpenFile, file: FileId) -> Result<(), MetadataError> {
    tx.delete(NONCES, open.nonce);
    tx.counters.open_uploads = tx.counters.open_uploads.saturating_sub(1);
    let name = &open.name;
    let mut files = open_uploads(&tx.state, name)?;
    files.retain(|listed| *listed != file);
    if files.is_empty() {
        tx.delete(OPEN_UPLOADS, name.to_string());
    } else {
        tx.put(OPEN_UPLOADS, name.to_string(), &files);
    }
    Ok(())
}

/// Returns the open uploads of a file name, newest first.
fn open_uploads(view: &dyn StateReader, name: &FileName) -> Result<Vec<FileId>, StateError> {
    Ok(OPEN_UPLOADS.get(view, name.to_string())?.unwrap_or_default())
}

/// Takes over the newest open upload that matches the request, if there is one. The upload gets the nonce (random id)
/// of the request, so that its previous owner can no longer change it.
pub fn resume(tx: &mut Transaction<'_>, request: &ResumeUpload) -> Result<FoundUpload, MetadataError> {
    Ok(match search(&tx.state, request)? {
        UploadMatch::Nothing => FoundUpload::Nothing,
        UploadMatch::Differs(difference) => FoundUpload::Other(difference),
        UploadMatch::Ours(file, record, open) => FoundUpload::Resumed(resumed(file, &record, &open)),
        UploadMatch::Fits(file, record, open, claim) => {
            let answer = resumed(file, &record, &open);
            tx.delete(NONCES, open.nonce);
            tx.put(NONCES, request.nonce, &file);
            let open = OpenFile { nonce: request.nonce, progress: tx.counters.time, claim, ..open };
            let attributes = request.attributes;
            tx.put(FILES, file, &FileRecord { state: FileState::Open(open), attributes, ..record });
            FoundUpload::Resumed(answer)
        }
    })
}

/// Returns the result of [`ResumeUpload`] if the request changes nothing. Returns `None` if there is an upload to take
/// over, so that the leader has to write the command to the log.
///
/// # Errors
/// Fails if the command would be refused in the current state.
pub fn resumption_state(view: &dyn StateReader, request: &ResumeUpload) -> Result<Option<FoundUpload>, MetadataError> {
    Ok(match search(view, request)? {
        UploadMatch::Nothing => Some(FoundUpload::Nothing),
        UploadMatch::Differs(difference) => Some(FoundUpload::Other(difference)),
        UploadMatch::Ours(file, record, open) => Some(FoundUpload::Resumed(resumed(file, &record, &open))),
        UploadMatch::Fits(..) => None,
    })
}

fn resumed(file: FileId, record: &FileRecord, open: &OpenFile) -> ResumedUpload {
    ResumedUpload { file, replication: record.replication, groups: open.groups, reported: open.reported }
}

/// Finds the newest open upload that matches the request.
fn search(view: &dyn StateReader, request: &ResumeUpload) -> Result<UploadMatch, MetadataError> {
    let settings = cluster(view)?.ok_or(Refusal::Unavailable)?.1;
    if let Some(file) = NONCES.get(view, request.nonce)? {
        let (record, open) = upload::find_open(view, file, request.nonce)?;
        return Ok(UploadMatch::Ours(file, record, open));
    }
    let nodes = counters(view)?.storage_nodes;
    let replication = replication::of_new_file(view, &request.name, request.replication, &settings, nodes)?;
    let claim = version::claim(view, &request.name, request.replace)?;
    let mut newest = None;
    for file in open_uploads(view, &request.name)?.into_iter().take(RESUME_CANDIDATES_MAX) {
        let record = FILES.referred(view, file)?;
        let FileState::Open(open) = record.state.clone() else {
            return Err(FILES.damaged(file).into());
        };
        // Another client may still be appending.
        if matches!(open.claim, NameClaim::Append | NameClaim::Splice(_) | NameClaim::Edit) {
            continue;
        }
        match difference(request, replication, &record, &open) {
            None => return Ok(UploadMatch::Fits(file, record, open, claim)),
            Some(difference) => newest = newest.or(Some(difference)),
        }
    }
    Ok(newest.map_or(UploadMatch::Nothing, UploadMatch::Differs))
}

/// Returns the first difference between an open upload and the request, or `None` if they match.
fn difference(
    request: &ResumeUpload,
    replication: u8,
    record: &FileRecord,
    open: &OpenFile,
) -> Option<UploadDifference> {
    if open.size_hint != Some(request.size) {
        Some(UploadDifference::Size)
    } else if record.attributes.modified != request.attributes.modified && !request.compared {
        Some(UploadDifference::Modified)
    } else if record.chunk_size != request.chunk_size {
        Some(UploadDifference::ChunkSize)
    } else if record.replication != replication {
        Some(UploadDifference::Replication)
    } else {
        None
    }
}

/// Returns the progress of an open upload, for consecutive groups of chunks. Chunks with too few copies are left out,
/// because the client must send them again.
///
/// # Errors
/// [`Refusal::UploadGone`] if the caller does not own the upload.
pub fn locate_upload(view: &dyn StateReader, request: &LocateUpload) -> Result<Vec<OpenGroup>, MetadataError> {
    let (record, open) = upload::find_open(view, request.file, request.nonce)?;
    let mut generations = StoreGenerations::default();
    let limit = (request.limit as usize).min(LOCATE_PAGE_MAX);
    (request.first.0..open.groups)
        .take(limit)
        .map(|group| open_group(view, request.file, GroupIndex(group), &record, &mut generations))
        .collect()
}

fn open_group(
    view: &dyn StateReader,
    file: FileId,
    index: GroupIndex,
    record: &FileRecord,
    generations: &mut StoreGenerations,
) -> Result<OpenGroup, MetadataError> {
    let group = GROUPS.referred(view, (file, index))?;
    let mut chunks = Vec::new();
    for slot in generations.safe(view, &group, record.replication)?.slots() {
        let placement = group.placement_of(slot).ok_or_else(|| GROUPS.damaged((file, index)))?;
        let checksum = group.checksum(slot).ok_or_else(|| GROUPS.damaged((file, index)))?;
        let index = index.chunk(slot);
        let length = record.chunk_length(index);
        chunks.push(RecordedChunk { index, epoch: placement.epoch, length, checksum });
    }
    let nodes = generations.present(view, &group)?;
    let allocation = Allocation { nodes, ..upload::allocation(view, (file, record), index, &group)? };
    Ok(OpenGroup { allocation, chunks })
}
