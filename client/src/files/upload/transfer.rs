//! Sends one chunk to its primary: the storage node that forwards the chunk to the other replicas.
//!
//! The client accepts an acknowledgement only if it has the checksum of the chunk and names enough of the nodes that
//! were chosen for the chunk: a write quorum, which is a majority in enough failure domains.
//!
//! While a primary works on a chunk, it sends a keep-alive every 250 ms, which also says whether bytes have arrived at the
//! primary or its replicas. So the client soon gives up on a silent primary. It gives up on one that makes no progress if
//! other nodes are faster, or after a long time. It never gives up while bytes move.

use super::chunker::Chunk;
use super::plan::ChunkWrite;
use crate::files::context::ClientContext;
use crate::files::error::TransferFailure;
use crate::files::flow::{Admission, Pacer};
use dfs_core::id::{NodeId, Role};
use dfs_core::limit::{EAGER_CHUNK_BYTES_MAX, STALLS_PER_SILENCE};
use dfs_core::refusal::Refusal;
use dfs_core::wire::chunk::{ChunkWritten, WriteAnswer, WriteChunk, WriteReply, WriteTrailer};
use dfs_core::wire::metadata::GroupPlacement;
use dfs_transport::exchange::{CallError, Exchange, SendHalf, TransferLimits};
use dfs_transport::peers::Destination;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long to wait for the reason after a storage node has stopped a transfer.
const REASON_WAIT: Duration = Duration::from_millis(500);

/// Sends a chunk and waits until a majority of its copies is durable.
pub(super) async fn write_chunk(
    client: &ClientContext,
    send: &ChunkWrite,
    chunk: &Chunk,
    admission: Option<Admission<'_>>,
) -> Result<ChunkWritten, TransferFailure> {
    // The client does not see the keep-alives of the primary while it sends such a chunk, so it must not pause then.
    if let Some(pacer) = client.sending.pacer.as_ref().filter(|_| is_eager(chunk)) {
        for slice in chunk.pieces.iter().flat_map(|piece| piece.chunks(pacer.slice_bytes())) {
            pacer.pace(slice.len() as u64).await;
        }
    }
    let (stopwatch, health, primary) = (client.world.scope.stopwatch(), &client.peer_health, send.primary.node);
    let nodes = send.request.placement.nodes.iter().map(|assigned| assigned.node);
    let patience = send.patience.max(health.patience_with(nodes).min(client.settings.stall_timeout));
    let (sent, bytes) = (send.clone(), chunk.clone());
    let written = client
        .spread(chunk.sums.length, move |client| {
            Box::pin(async move { attempt(client, &sent, &bytes, patience).await })
        })
        .await;
    let written = written.map_err(|failure| failure.explained(&stopwatch));
    match &written {
        Err(TransferFailure::Stalled) => health.record_impatience(&[primary], patience),
        Err(TransferFailure::Call(CallError::Refused(
            Refusal::TooFewCopies { failed, .. } | Refusal::CopiesNotSpread { failed, .. },
        ))) => {
            health.record_impatience(failed, patience);
        }
        _ => {}
    }
    let written = written?;
    check_written(&send.request.placement, chunk, &written)?;
    health.record_write(primary, stopwatch.elapsed());
    if let Some(admission) = admission {
        admission.succeed(stopwatch.elapsed());
    }
    Ok(written)
}

/// Sends a chunk, unless the primary or a replica that it needs is silent for `patience`, or nothing moves.
async fn attempt(
    client: &ClientContext,
    send: &ChunkWrite,
    chunk: &Chunk,
    patience: Duration,
) -> Result<ChunkWritten, TransferFailure> {
    let (primary, stall) = (send.primary, STALLS_PER_SILENCE * client.settings.stall_timeout);
    let to = Destination { address: primary.address, role: Role::Storage, node: Some(primary.node) };
    let patience_ms = u32::try_from(patience.as_millis()).unwrap_or(u32::MAX);
    let request = WriteChunk { patience_ms, ..send.request.clone() };
    let exchange =
        client.peers.open_transfer(&to, &request, TransferLimits { silence: patience, stall }, stall).await?;
    let connection = exchange.connection().clone();
    // So the client soon gives up on a node whose disk hangs, but not when all nodes are slow.
    let is_enough = |still| still >= stall || client.peer_health.others_are_quicker(primary.node, still);
    tokio::select! {
        biased;
        written = deliver(client, exchange, chunk) => written,
        () = connection.stalled_and(patience, is_enough) => Err(TransferFailure::Stalled),
    }
}

/// True if a chunk is sent with its request.
fn is_eager(chunk: &Chunk) -> bool {
    chunk.sums.length <= EAGER_CHUNK_BYTES_MAX
}

async fn deliver(client: &ClientContext, exchange: Exchange, chunk: &Chunk) -> Result<ChunkWritten, TransferFailure> {
    let (mut to_primary, mut from_primary) = exchange.into_split();
    let is_eager = is_eager(chunk);
    if is_eager {
        // If the primary does not want the bytes, its answer says why.
        let _ = send_bytes(&mut to_primary, chunk, None).await;
    }
    let is_wanted = loop {
        match from_primary.receive_message().await? {
            WriteAnswer::Waiting => {}
            WriteAnswer::Held { checksum } if checksum != chunk.sums.checksum() => {
                return Err(TransferFailure::Conflict);
            }
            WriteAnswer::Held { .. } => break false,
            WriteAnswer::Send => break !is_eager,
        }
    };
    let sending = async {
        if is_wanted {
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
        sent = &mut sending => {
            if let Err(broken) = sent {
                // A primary that refuses a chunk stops the transfer first, and then sends the reason.
                return match client.world.scope.timeout(REASON_WAIT, listening).await {
                    Ok(Err(reason @ CallError::Refused(_))) => Err(reason.into()),
                    _ => Err(broken.into()),
                };
            }
        }
    }
    Ok(listening.await?)
}

async fn send_bytes(to_primary: &mut SendHalf, chunk: &Chunk, pacer: Option<&Pacer>) -> Result<(), CallError> {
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

/// Fails if the acknowledgement of a write has a wrong checksum, names no write quorum of storage nodes, or
/// names a node that was not chosen for the chunk.
fn check_written(placement: &GroupPlacement, chunk: &Chunk, written: &ChunkWritten) -> Result<(), TransferFailure> {
    if written.checksum != chunk.sums.checksum() {
        return Err(TransferFailure::WrongBytes);
    }
    let placed: BTreeSet<NodeId> = placement.nodes.iter().map(|assigned| assigned.node).collect();
    let holders: BTreeSet<NodeId> = written.holders.iter().copied().collect();
    let fits = [holders.len(), written.proofs.len()] == [written.holders.len(); 2] && holders.is_subset(&placed);
    if !fits || !placement.has_quorum(|node| holders.contains(&node)) {
        return Err(TransferFailure::TooFewCopies {
            acknowledged: holders.intersection(&placed).count(),
            needed: placement.write_quorum.copies,
        });
    }
    Ok(())
}
