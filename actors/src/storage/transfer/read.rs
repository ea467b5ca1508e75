//! Sends the bytes of a stored chunk to a client or another reader.
//!
//! Every block is checked against its CRC when it is read from disk, so no damaged data is sent. If
//! a later block is damaged, the stream is reset, and the reader gets an error.

use super::read_back::check_unreadable;
use super::{LIMITS, TransferError, on_disk};
use crate::storage::storage_node::StorageNode;
use dfs_core::limit::BLOCK_BYTES;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::token::Permission;
use dfs_core::types::id::Role;
use dfs_core::wire::chunk::{FoundBytes, ReadAnswer, ReadChunk, ReadTrailer};
use dfs_engine::chunk_store::RecordKey;
use dfs_engine::disk::kind::DiskKind;
use dfs_transport::endpoint::InboundRequest;
use dfs_transport::exchange::{CallError, Exchange};
use dfs_transport::identity::PeerIdentity;
use tokio::time::{Instant, timeout_at};

/// Serves one [`ReadChunk`] request.
///
/// Waits for `permit` first, and holds it until the transfer ends. Stops waiting at the request's
/// deadline, or when the reader disconnects.
pub async fn serve<T>(node: StorageNode, permit: impl Future<Output = T>, inbound: InboundRequest) {
    let start = Instant::now();
    let authorized_request = inbound
        .decode::<ReadChunk>()
        .and_then(|request| authorize(&node, &inbound.peer, &request).map(|()| request));
    let request = match authorized_request {
        Ok(request) => request,
        Err(refusal) => {
            let _ = inbound.exchange.refuse(refusal).await;
            return;
        }
    };

    let is_for_rebuild = inbound.peer.role == Role::Storage;
    let deadline = inbound.deadline;
    let mut exchange = inbound.exchange;
    exchange.limit_transfer(LIMITS);

    let permit = tokio::select! {
        biased;
        permit = timeout_at(deadline, permit) => permit,
        () = exchange.send_until_gone(&ReadAnswer::Waiting) => return,
    };
    let Ok(permit) = permit else {
        let _ = exchange.refuse(Refusal::Overloaded).await;
        return;
    };

    match read(&node, &request, &mut exchange).await {
        Ok(trailer) => {
            drop(permit);
            node.traffic.lock().reads.record(trailer.length, start.elapsed());

            let (mut send, _) = exchange.into_split();
            let is_finished =
                send.send_message(&trailer).await.and_then(|()| send.finish()).is_ok();

            // On a slow link, megabytes may still be buffered. Discard them if the reader switches
            // to another replica.
            if is_finished && trailer.length > BLOCK_BYTES {
                send.discard_if_unwanted().await;
            }
        }
        Err(TransferError::Refused(refusal)) => {
            if refusal == Refusal::ChunkDamaged {
                tracing::error!(
                    chunk = %request.chunk,
                    epoch = %request.epoch,
                    "a stored copy is damaged and was not served"
                );
            }

            let needs_check = is_for_rebuild && refusal == Refusal::ChunkUnreadable;
            let _ = exchange.refuse(refusal).await;
            if needs_check {
                let key = RecordKey { chunk: request.chunk, epoch: request.epoch };
                Box::pin(check_unreadable(&node, key)).await;
            }
        }
        Err(TransferError::Lost(error)) => {
            tracing::debug!(
                chunk = %request.chunk,
                epoch = %request.epoch,
                %error,
                "a read ended early"
            );
        }
    }
}

/// Checks that the request's token lets `peer` read the chunk's blob, or its group.
fn authorize(node: &StorageNode, peer: &PeerIdentity, request: &ReadChunk) -> Result<(), Refusal> {
    let token = Some(&request.token);
    let whole_blob = Permission::Read { client: &peer.client_name(), blob: request.chunk.blob };

    match (node.check_token(&whole_blob, token), peer.node()) {
        (Err(Refusal::TokenInvalid), Some(reader)) if peer.role == Role::Storage => {
            node.check_token(&Permission::read_group_of(reader, request.chunk), token)
        }
        (outcome, _) => outcome,
    }
}

/// Sends the requested range of a chunk, and returns the trailer that ends the reply.
async fn read(
    node: &StorageNode,
    request: &ReadChunk,
    exchange: &mut Exchange,
) -> Result<ReadTrailer, TransferError> {
    let key = RecordKey { chunk: request.chunk, epoch: request.epoch };
    let range = request.offset..request.offset.saturating_add(request.length);

    // Reads queue at an HDD. Leave the queue if the peer has turned to another replica.
    let may_queue = node.store.disk_kind() == DiskKind::Hdd;
    let reader = tokio::select! {
        biased;
        reader = on_disk(node, node.store.read_range(key, range)) => reader?,
        () = exchange.send_until_gone(&ReadAnswer::Waiting), if may_queue => {
            return Err(CallError::Broken.into());
        }
    };
    let chunk_length = reader.sums().length;
    if request.length == 0 || request.offset >= chunk_length {
        return Err(Refusal::Malformed.into());
    }

    // Widen the range to whole blocks, because each checksum covers one block.
    let offset = request.offset / BLOCK_BYTES * BLOCK_BYTES;
    let end = request.offset.saturating_add(request.length).min(chunk_length);
    let end = end.next_multiple_of(BLOCK_BYTES).min(chunk_length);
    let length = end - offset;

    // Read the first part before starting the reply, so that damage there can still be reported as
    // a refusal.
    let mut payload = on_disk(node, reader.read(offset, end)).await?;
    exchange
        .send_message(&ReadAnswer::Found(FoundBytes {
            sums: reader.sums().clone(),
            offset,
            length,
        }))
        .await?;

    let mut next_offset = offset + payload.len() as u32;
    while next_offset < end {
        // Read the next part while sending this one.
        let (send_result, next_payload) = tokio::join!(
            exchange.send_payload(payload),
            on_disk(node, reader.read(next_offset, end))
        );
        send_result?;
        payload = next_payload.map_err(|error| {
            tracing::error!(
                chunk = %request.chunk,
                epoch = %request.epoch,
                %error,
                "a stored copy is damaged and was not sent in full"
            );
            // The reply has begun, so it is too late for a refusal. Break the stream instead.
            TransferError::Lost(CallError::Broken)
        })?;
        next_offset += payload.len() as u32;
    }
    exchange.send_payload(payload).await?;

    tracing::debug!(
        chunk = %request.chunk,
        epoch = %request.epoch,
        offset,
        length,
        "a chunk was read"
    );
    Ok(ReadTrailer { length })
}
