//! Uploads small files, for which the metadata cluster writes one log entry instead of two.
//!
//! The client gets storage nodes, sends the only chunk, and commits it. Whenever that does not work, the file is
//! uploaded like any other.

use super::chunker::Chunk;
use super::plan::ChunkWrite;
use super::staged::StagedUpload;
use super::transfer;
use super::{Reaction, StageRequest};
use crate::files::context::ClientContext;
use crate::files::error::ClientError;
use crate::files::flow::Admission;
use dfs_core::limit::{SMALL_FILE_BYTES_MAX, SMALL_FILE_MS};
use dfs_core::refusal::Refusal;
use dfs_core::wire::chunk::{ChunkWritten, WriteChunk};
use dfs_core::wire::metadata::{ChunkReport, GroupPlacement, PrepareBlob, SmallUpload};
use std::time::Duration;
use tokio::time::Instant;

const TIME_MAX: Duration = Duration::from_millis(SMALL_FILE_MS);

/// Returns true if a source with this first chunk is small. `said` is its size in bytes, if it is known.
pub(super) fn is_small(request: &StageRequest<'_>, said: Option<u64>, first: &Chunk) -> bool {
    let length = first.sums.length;
    // A pipe has ended if it did not fill the chunk.
    let is_whole = said.map_or(length < request.chunk_size().bytes(), |said| said == u64::from(length));
    is_whole && length <= SMALL_FILE_BYTES_MAX
}

/// Sends a small blob. Returns `None` if it must be uploaded in the usual way. `patience` is how long the storage node may
/// be silent.
pub(super) async fn stage(
    client: &ClientContext,
    request: &StageRequest<'_>,
    chunk: &Chunk,
    patience: Duration,
) -> Result<Option<StagedUpload>, ClientError> {
    let (chunk_size, size) = (request.chunk_size(), chunk.sums.length);
    // The chunk shares a limited bandwidth with others, and would be sent again if it missed its time.
    if client.sending.pacer.as_ref().is_some_and(|pacer| 4 * pacer.time_for(size.into()) > TIME_MAX) {
        return Ok(None);
    }
    let prepare = PrepareBlob { target: request.target.clone(), chunk_size, replication: request.replication, size };
    // The permit of the leader expires, so the chunk waits for its turn first.
    let admission = client.sending.admit(size).await;
    let began = Instant::now();
    let (prepared, origin) = match client.prepare(prepare).await {
        Err(ClientError::Refused(Refusal::TooManyUploads)) => return Ok(None),
        prepared => prepared?,
    };
    let report = send(client, &prepared.placement, chunk, patience, admission).await;
    if report.is_none() {
        client.prepared.clear();
    }
    let report = report.filter(|_| began.elapsed() <= TIME_MAX);
    let upload = report.map(|chunk| Box::new(SmallUpload { prepared, chunk_size, chunk }));
    Ok(upload.map(|upload| StagedUpload(Some(origin(upload)))))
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
