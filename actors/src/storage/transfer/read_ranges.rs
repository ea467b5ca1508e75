//! Sends the permitted ranges of a chunk to a client that may not see the rest of it.
//!
//! The client gets no digests, because they would let it test guesses at the hidden bytes. So this
//! node verifies the blocks against the checksum in the metadata, and decodes them if necessary.

use super::copy::CopyError;
use super::{LIMITS, TransferError, on_disk, rebuild};
use crate::storage::storage_node::StorageNode;
use dfs_core::limit::BLOCK_BYTES;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::checksum::ChunkSums;
use dfs_core::wire::chunk::{FoundBytes, RangeSupply, ReadAnswer, ReadRanges};
use dfs_transport::endpoint::InboundRequest;
use dfs_transport::exchange::Exchange;
use dfs_transport::identity::PeerIdentity;
use std::ops::Range;
use std::sync::Arc;
use tokio::time::timeout_at;

/// Serves one [`ReadRanges`] request.
///
/// Waits for one of the permits first, and holds it until the transfer ends. A rebuild has a stripe
/// in memory, so fewer of them may run at once.
pub async fn serve<T>(
    node: StorageNode,
    read_permit: impl Future<Output = T>,
    rebuild_permit: impl Future<Output = T>,
    inbound: InboundRequest,
) {
    let request = inbound.decode().and_then(|request| authorize(&node, &inbound.peer, request));
    let deadline = inbound.deadline;
    let mut exchange = inbound.exchange;
    exchange.limit_transfer(LIMITS);

    let work = async {
        let request = request?;
        let is_rebuild = request.supply.stripe.is_some();
        let permit = async { if is_rebuild { rebuild_permit.await } else { read_permit.await } };
        let permit = timeout_at(deadline, permit).await.map_err(|_| Refusal::Overloaded)?;
        Ok((read(&node, &request).await?, permit))
    };
    let outcome = tokio::select! {
        biased;
        outcome = work => outcome,
        () = exchange.send_until_gone(&ReadAnswer::Waiting) => return,
    };

    match outcome {
        Ok((bytes, _permit)) => {
            if let Err(error) = send(&mut exchange, bytes).await {
                tracing::debug!(%error, "a read ended early");
            }
        }
        Err(refusal) => drop(exchange.refuse(refusal).await),
    }
}

/// Checks that the token covers the whole request, and unmasks the request's checksums.
fn authorize(
    node: &StorageNode,
    peer: &PeerIdentity,
    mut request: ReadRanges,
) -> Result<ReadRanges, Refusal> {
    let ReadRanges { chunk, ranges, supply, token } = &mut request;
    node.check_token(&supply.permission(&peer.client_name(), *chunk, ranges), Some(token))?;
    supply.toggle_mask(&node.store.key().ok_or(Refusal::TokenInvalid)?, *chunk);
    Ok(request)
}

/// Returns the verified bytes of the request's ranges, one after the other.
async fn read(node: &StorageNode, request: &ReadRanges) -> Result<Vec<u8>, Refusal> {
    let RangeSupply { checksum, stripe: Some(sources), .. } = &request.supply else {
        return read_replica(node, request).await;
    };

    let memory = &node.read_stripes;
    match Box::pin(rebuild::rebuild(node, memory, request.chunk, *checksum, sources)).await {
        Ok(chunk) => {
            let mut bytes = Vec::new();
            append_ranges(&mut bytes, &request.ranges, 0, &chunk.bytes);
            Ok(bytes)
        }
        Err(CopyError::Source(refusal)) => Err(refusal),
        Err(_) => Err(Refusal::ChunkDamaged),
    }
}

/// Reads and verifies the blocks of this node's replica that contain the request's ranges.
async fn read_replica(node: &StorageNode, request: &ReadRanges) -> Result<Vec<u8>, Refusal> {
    let ReadRanges { chunk, ranges, supply, .. } = request;
    let reader = on_disk(node, node.store.read(*chunk, supply.epoch)).await?;
    let sums = Arc::new(ChunkSums::clone(reader.sums()));
    if sums.checksum() != supply.checksum {
        return Err(Refusal::ChunkDamaged);
    }

    let mut bytes = Vec::new();
    let is_in_same_run = |range: &Range<u32>, next: &Range<u32>| {
        next.start / BLOCK_BYTES <= range.end.div_ceil(BLOCK_BYTES)
    };
    for run in ranges.chunk_by(is_in_same_run) {
        let end = run[run.len() - 1].end;
        let mut offset = run[0].start / BLOCK_BYTES * BLOCK_BYTES;

        while offset < end {
            let piece = on_disk(node, reader.read(offset, end)).await?;
            let sums = Arc::clone(&sums);
            let verify =
                move || (!piece.is_empty() && sums.are_blocks_at(offset, &piece)).then_some(piece);
            let piece = node.scope.blocking(verify).await.map_err(|_| Refusal::Stopping)?;
            let piece = piece.ok_or(Refusal::ChunkDamaged)?;

            append_ranges(&mut bytes, run, offset, &piece);
            offset += piece.len() as u32;
        }
    }
    Ok(bytes)
}

/// Appends the bytes of `ranges` that are in `piece`, which begins at `offset` of its chunk.
fn append_ranges(bytes: &mut Vec<u8>, ranges: &[Range<u32>], offset: u32, piece: &[u8]) {
    let position = |at: u32| (at.saturating_sub(offset) as usize).min(piece.len());
    for range in ranges {
        bytes.extend_from_slice(&piece[position(range.start)..position(range.end)]);
    }
}

async fn send(exchange: &mut Exchange, bytes: Vec<u8>) -> Result<(), TransferError> {
    let answer = FoundBytes { digests: None, offset: 0, length: bytes.len() as u32 };
    exchange.send_message(&ReadAnswer::Found(answer)).await?;
    exchange.send_payload(bytes.into()).await?;
    Ok(exchange.finish().await?)
}
