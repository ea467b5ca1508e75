//! Uploads small files, for which the metadata cluster writes one log entry instead of two.
//!
//! The client gets storage nodes, sends the only chunk, and stores the file. Whenever that does not work, the file is
//! uploaded like any other.

use super::chunker::Chunk;
use super::plan::ChunkWrite;
use super::staged::{CommitRequest, StagedUpload};
use super::transfer;
use super::{Reaction, UploadRequest};
use crate::context::ClientContext;
use crate::error::{ClientError, Subject};
use crate::flow::Admission;
use dfs_core::id::UploadNonce;
use dfs_core::limit::{SMALL_FILE_BYTES_MAX, SMALL_FILE_MS};
use dfs_core::wire::chunk::{ChunkWritten, WriteChunk};
use dfs_core::wire::metadata::{
    ChunkReport, CreateFile, GroupPlacement, PrepareFile, PreparedFile, Replace, StoreFile,
};
use std::time::Duration;
use tokio::time::Instant;

/// Returns true if a file with this first chunk is small. `said` is the size of the source in bytes, if it is known.
pub(super) fn is_small(request: &UploadRequest<'_>, said: Option<u64>, first: Option<&Chunk>) -> bool {
    let length = first.map_or(0, |chunk| chunk.sums.length);
    // A pipe has ended if it did not fill the chunk.
    let is_whole = said.map_or(length < request.chunk_size.bytes(), |said| said == length.into());
    is_whole && length <= SMALL_FILE_BYTES_MAX && !matches!(request.replace, Replace::Seen | Replace::Splice(_))
}

/// Sends a small file. Returns `None` if the file must be uploaded in the usual way. `patience` is how long the storage
/// node may be silent.
pub(super) async fn stage(
    client: &ClientContext,
    request: &UploadRequest<'_>,
    chunk: Option<&Chunk>,
    patience: Duration,
) -> Result<Option<StagedUpload>, ClientError> {
    let subject = Subject::Upload(&request.name);
    let create = CreateFile {
        nonce: UploadNonce(client.world.entropy.wide_number()),
        name: request.name.clone(),
        chunk_size: request.chunk_size,
        replication: request.replication,
        size_hint: Some(chunk.map_or(0, |chunk| chunk.sums.length.into())),
        attributes: request.attributes,
        replace: request.replace,
    };
    // The permit of the leader expires, so the file waits for its turn first.
    let admission = client.sending.admit(chunk.map_or(0, |chunk| chunk.sums.length)).await;
    let (prepare, began) = (PrepareFile { create: create.clone() }, Instant::now());
    let PreparedFile { replication, placement, permit } = client.leader.ask(&prepare, subject).await?;
    let report = match chunk {
        Some(chunk) => match send(client, &placement, chunk, patience, admission).await {
            Some(report) => Some(report),
            None => return Ok(None),
        },
        None => None,
    };
    // Only the client knows that it has not tried to store the file yet. The leader might have to say "outcome unknown".
    if began.elapsed() > Duration::from_millis(SMALL_FILE_MS) {
        return Ok(None);
    }
    let create = CreateFile { replication: Some(replication), ..create };
    let store = StoreFile { create, placement, permit, chunk: report, edit: None };
    Ok(Some(StagedUpload(CommitRequest::Small(Box::new(store)))))
}

/// Sends the only chunk of a file once. Returns `None` if that fails.
async fn send(
    client: &ClientContext,
    placement: &GroupPlacement,
    chunk: &Chunk,
    patience: Duration,
    admission: Option<Admission<'_>>,
) -> Option<ChunkReport> {
    let (index, length) = (chunk.index, chunk.sums.length);
    let (primary, _) = placement.primary_and_replicas(index)?;
    if client.peer_health.failed().contains(&primary.node) {
        return None;
    }
    let patience_ms = u32::try_from(patience.as_millis()).unwrap_or(u32::MAX);
    let request = WriteChunk { placement: placement.clone(), index, length, patience_ms };
    let write = ChunkWrite { primary, request, patience };
    match transfer::write_chunk(client, &write, chunk, admission).await {
        Ok(ChunkWritten { checksum, holders, proofs }) => {
            Some(ChunkReport { index, length, checksum, holders, proofs })
        }
        Err(failure) => {
            tracing::info!(chunk = %write.request.chunk(), primary = %primary.node, %failure, "could not write a small file");
            if let Reaction::Replace { blamed } = Reaction::to(&failure, primary.node) {
                blamed.iter().for_each(|node| client.peer_health.record_failure(*node));
            }
            None
        }
    }
}
