//! Sends one chunk to its primary: the storage node that forwards the chunk to the other replicas.
//!
//! The client accepts an acknowledgement only if it has the checksum of the chunk and names enough
//! of the nodes that were chosen for the chunk: a write quorum, which is a majority in enough
//! failure domains.
//!
//! While a primary works on a chunk, it sends a keep-alive every 250 ms, which also says whether
//! bytes have arrived at the primary or its replicas. So a silent primary times out quickly. A
//! primary that responds but makes no progress times out if other nodes are faster, or else after a
//! long time. A transfer never times out while it makes progress.

use super::chunker::Chunk;
use super::plan::ChunkWrite;
use crate::files::connection::ClientContext;
use crate::files::connection::flow::{Admission, Pacer};
use crate::files::error::TransferFailure;
use dfs_core::limit::{EAGER_CHUNK_BYTES_MAX, STALLS_PER_SILENCE};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::NodeId;
use dfs_core::wire::chunk::{ChunkWritten, WriteAnswer, WriteChunk, WriteReply, WriteTrailer};
use dfs_core::wire::metadata::GroupPlacement;
use dfs_transport::exchange::{CallError, Exchange, SendHalf, TransferLimits};
use dfs_transport::peers::Destination;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long to wait for the reason after a storage node has stopped a transfer.
const REASON_WAIT: Duration = Duration::from_millis(500);

/// Sends a chunk and waits until a majority of its replicas are durable.
pub(super) async fn write_chunk(
    client: &ClientContext,
    write: &ChunkWrite,
    chunk: &Chunk,
    admission: Option<Admission<'_>>,
) -> Result<ChunkWritten, TransferFailure> {
    // A small (eager) chunk is sent in one go, without reading the primary's keep-alives. So wait
    // for the bandwidth limit now, and not in the middle of sending.
    if is_eager(chunk)
        && let Some(pacer) = &client.sending.pacer
    {
        for slice in chunk.pieces.iter().flat_map(|piece| piece.chunks(pacer.slice_bytes())) {
            pacer.pace(slice.len() as u64).await;
        }
    }

    let stopwatch = client.world.scope.stopwatch();
    let health = &client.peer_health;
    let primary = write.primary.node;
    let nodes = write.request.placement.nodes.iter().map(|assigned| assigned.node);
    // `patience` is how long a node may be silent. Extend it for nodes that were slow before.
    let patience =
        write.patience.max(health.min_write_timeout(nodes).min(client.settings.stall_timeout));

    // `spread` may run the transfer on another thread, so the transfer needs its own clones.
    let owned_write = write.clone();
    let owned_chunk = chunk.clone();
    let outcome = client
        .spread(chunk.sums.length, move |client| {
            Box::pin(async move { attempt(client, &owned_write, &owned_chunk, patience).await })
        })
        .await
        .map_err(|failure| failure.explained(&stopwatch));

    // Give the nodes that did not respond in time a longer timeout for the next write.
    match &outcome {
        Err(TransferFailure::Stalled) => health.record_write_timeout(&[primary], patience),
        Err(TransferFailure::Call(CallError::Refused(
            Refusal::TooFewCopies { failed, .. } | Refusal::CopiesNotSpread { failed, .. },
        ))) => {
            health.record_write_timeout(failed, patience);
        }
        _ => {}
    }

    let written = outcome?;
    check_written(&write.request.placement, chunk, &written)?;
    health.record_write(primary, stopwatch.elapsed());
    // Report the duration to flow control, which admitted this write.
    if let Some(admission) = admission {
        admission.succeed(stopwatch.elapsed());
    }
    Ok(written)
}

/// Makes one attempt to write a chunk.
///
/// Fails if the primary or a required replica is silent for `patience`, or if the transfer stalls.
async fn attempt(
    client: &ClientContext,
    write: &ChunkWrite,
    chunk: &Chunk,
    patience: Duration,
) -> Result<ChunkWritten, TransferFailure> {
    let primary = write.primary;
    let stall = STALLS_PER_SILENCE * client.settings.stall_timeout;
    let to = Destination::storage(primary.node, primary.address);
    let patience_ms = u32::try_from(patience.as_millis()).unwrap_or(u32::MAX);
    let request = WriteChunk { patience_ms, ..write.request.clone() };
    let exchange = client
        .peers
        .open_transfer(&to, &request, TransferLimits { silence: patience, stall }, stall)
        .await?;
    let connection = exchange.connection().clone();

    // Abandon a stalled transfer early only if other nodes are faster. That detects a hanging disk,
    // but tolerates a cluster that is slow as a whole.
    let should_abandon = |stalled_for| {
        stalled_for >= stall || client.peer_health.others_are_quicker(primary.node, stalled_for)
    };
    tokio::select! {
        biased;
        outcome = deliver(client, exchange, chunk) => outcome,
        () = connection.stalled_and(patience, should_abandon) => Err(TransferFailure::Stalled),
    }
}

/// Returns true if a chunk is small enough to be sent without waiting for the primary's answer.
fn is_eager(chunk: &Chunk) -> bool {
    chunk.sums.length <= EAGER_CHUNK_BYTES_MAX
}

/// Sends the chunk's bytes if the primary needs them, and waits for its acknowledgement.
async fn deliver(
    client: &ClientContext,
    exchange: Exchange,
    chunk: &Chunk,
) -> Result<ChunkWritten, TransferFailure> {
    let (mut to_primary, mut from_primary) = exchange.into_split();
    let is_eager = is_eager(chunk);
    if is_eager {
        // A small (eager) chunk is sent before the primary asks for it.
        // Ignore errors here. If the primary rejects the bytes, its answer gives the reason.
        let _ = send_bytes(&mut to_primary, chunk, None).await;
    }

    // Wait until the primary asks for the bytes, or reports that it already has the chunk.
    let must_send = loop {
        match from_primary.receive_message().await? {
            WriteAnswer::Waiting => {}
            WriteAnswer::Held { checksum } if checksum != chunk.sums.checksum() => {
                return Err(TransferFailure::Conflict);
            }
            WriteAnswer::Held { .. } => break false,
            WriteAnswer::Send => break !is_eager,
        }
    };

    // Receive keep-alives and the reply while the bytes are being sent.
    let sending = async {
        if must_send {
            send_bytes(&mut to_primary, chunk, client.sending.pacer.as_ref()).await?;
        }
        Ok::<(), CallError>(())
    };
    let listening = async {
        loop {
            match from_primary.receive_message().await? {
                WriteReply::Waiting => {}
                WriteReply::Written(written) => return Ok::<ChunkWritten, CallError>(written),
            }
        }
    };
    tokio::pin!(sending, listening);

    tokio::select! {
        biased;
        written = &mut listening => return Ok(written?),
        send_outcome = &mut sending => {
            if let Err(send_error) = send_outcome {
                // A primary that refuses a chunk stops the transfer first, and then sends the
                // reason.
                return match client.world.scope.timeout(REASON_WAIT, listening).await {
                    Ok(Err(reason @ CallError::Refused(_))) => Err(reason.into()),
                    _ => Err(send_error.into()),
                };
            }
        }
    }

    Ok(listening.await?)
}

/// Sends the chunk's bytes and checksums, and finishes the stream.
async fn send_bytes(
    to_primary: &mut SendHalf,
    chunk: &Chunk,
    pacer: Option<&Pacer>,
) -> Result<(), CallError> {
    for piece in &chunk.pieces {
        let Some(pacer) = pacer else {
            to_primary.send_payload(piece.clone()).await?;
            continue;
        };
        for slice in piece.chunks(pacer.slice_bytes()) {
            pacer.pace(slice.len() as u64).await;
            to_primary.send_payload(piece.slice_ref(slice)).await?;
        }
    }

    to_primary.send_message(&WriteTrailer { sums: chunk.sums.clone() }).await?;
    to_primary.finish()
}

/// Validates the acknowledgement of a write.
///
/// # Errors
/// It has a wrong checksum, lacks a write quorum, or names a node outside the placement.
fn check_written(
    placement: &GroupPlacement,
    chunk: &Chunk,
    written: &ChunkWritten,
) -> Result<(), TransferFailure> {
    if written.checksum != chunk.sums.checksum() {
        return Err(TransferFailure::WrongBytes);
    }

    let placed_nodes: BTreeSet<NodeId> =
        placement.nodes.iter().map(|assigned| assigned.node).collect();
    let holders: BTreeSet<NodeId> = written.holders.iter().copied().collect();
    let are_holders_distinct = holders.len() == written.holders.len();
    let has_all_proofs = written.proofs.len() == written.holders.len();
    let is_well_formed = are_holders_distinct && has_all_proofs && holders.is_subset(&placed_nodes);

    if !is_well_formed || !placement.has_quorum(|node| holders.contains(&node)) {
        return Err(TransferFailure::TooFewCopies {
            acknowledged: holders.intersection(&placed_nodes).count(),
            needed: placement.write_quorum.copies,
        });
    }
    Ok(())
}
