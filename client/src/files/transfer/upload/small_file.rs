//! Uploads small files, for which the metadata cluster writes one log entry instead of two.
//!
//! The client gets storage nodes, sends the only chunk, and commits it. Whenever that does not
//! work, the file is uploaded like any other.

use super::chunker::Chunk;
use super::plan::ChunkWrite;
use super::{Reaction, StageRequest, transfer};
use crate::files::commit::StagedUpload;
use crate::files::connection::ClientContext;
use crate::files::connection::flow::Admission;
use crate::files::error::ClientError;
use dfs_core::limit::{SMALL_FILE_BYTES_MAX, SMALL_FILE_MS};
use dfs_core::model::refusal::Refusal;
use dfs_core::wire::chunk::{ChunkWritten, WriteChunk};
use dfs_core::wire::metadata::{ChunkReport, GroupPlacement, PrepareBlob, SmallUpload};
use std::time::Duration;
use tokio::time::Instant;

/// The time within which a small file must be stored after its blob was prepared.
const TIME_MAX: Duration = Duration::from_millis(SMALL_FILE_MS);

/// Returns true if the chunk `first` is the whole source, and counts as a small file.
pub(super) fn is_small(
    request: &StageRequest<'_>,
    declared_size: Option<u64>,
    first: &Chunk,
) -> bool {
    let length = first.sums.length;
    let is_whole = match declared_size {
        Some(size) => size == u64::from(length),
        // A pipe has ended if it did not fill the chunk.
        None => length < request.chunk_size().bytes(),
    };
    is_whole && length <= SMALL_FILE_BYTES_MAX
}

/// Sends a small blob. Returns `None` if the caller must fall back to a regular upload.
///
/// `patience` is how long the storage node may be silent.
pub(super) async fn stage(
    client: &ClientContext,
    request: &StageRequest<'_>,
    chunk: &Chunk,
    patience: Duration,
) -> Result<Option<StagedUpload>, ClientError> {
    let chunk_size = request.chunk_size();
    let size = chunk.sums.length;

    // Fall back if the bandwidth limit leaves too little margin. The chunk shares the bandwidth
    // with other transfers, and would have to be sent again if it missed `TIME_MAX`.
    if client.sending.pacer.as_ref().is_some_and(|pacer| 4 * pacer.time_for(size.into()) > TIME_MAX)
    {
        return Ok(None);
    }

    let prepare = PrepareBlob {
        target: request.target.clone(),
        chunk_size,
        replication: request.replication,
        size,
        spares: 0,
        slow_primaries: client.peer_health.slow_primaries(),
    };
    // Wait for a send slot before asking for the leader's permit, which could expire meanwhile.
    let admission = client.sending.admit(size).await;
    let history = client.history();
    let started_at = Instant::now();
    let (prepared, into_uploaded_bytes) = match client.prepare(prepare).await {
        Err(ClientError::Refused(Refusal::TooManyUploads)) => return Ok(None),
        outcome => outcome?,
    };

    let Some(report) = send(client, &prepared.placement, chunk, patience, admission).await else {
        // Drop the blobs that were prepared in advance, which may use the same failed node.
        client.prepared.clear();
        return Ok(None);
    };
    // Fall back if the transfer took so long that the leader's permit may have expired.
    if started_at.elapsed() > TIME_MAX {
        return Ok(None);
    }

    if let Some(cache) = request.cache {
        cache.add_written(history, prepared.placement.blob.number, &chunk.pieces);
    }

    let upload = Box::new(SmallUpload { prepared, chunk_size, chunk: report });
    Ok(Some(StagedUpload(Some(into_uploaded_bytes(upload)), chunk_size)))
}

/// Sends a file's only chunk, without retries. Returns `None` if that fails.
async fn send(
    client: &ClientContext,
    placement: &GroupPlacement,
    chunk: &Chunk,
    patience: Duration,
    admission: Option<Admission<'_>>,
) -> Option<ChunkReport> {
    let index = chunk.index;
    let length = chunk.sums.length;
    let (primary, _) = placement.primary_and_replicas(index)?;
    // Do not wait for a primary that failed recently. A regular upload can choose other nodes.
    if client.peer_health.failed().contains(&primary.node) {
        return None;
    }

    let patience_ms = u32::try_from(patience.as_millis()).unwrap_or(u32::MAX);
    let request = WriteChunk { placement: placement.clone(), index, length, patience_ms };
    let write = ChunkWrite { primary, request, patience };

    let started_at = Instant::now();
    match transfer::write_chunk(client, &write, chunk, admission).await {
        Ok(ChunkWritten { checksum, holders, proofs }) => {
            client.peer_health.record_small_write(primary.node, started_at.elapsed());
            Some(ChunkReport { index, length, checksum, holders, proofs })
        }
        Err(failure) => {
            tracing::info!(
                chunk = %write.request.chunk(),
                primary = %primary.node,
                %failure,
                "could not write a small file"
            );
            if let Reaction::Replace { blamed } = Reaction::to(&failure, primary.node) {
                for node in blamed {
                    client.peer_health.record_failure(node);
                }
            }
            None
        }
    }
}
