//! Sends the bytes of a stored chunk to a client or another reader.
//!
//! Every block is checked against its CRC when it is read from disk, so no damaged data is sent. If a later block is
//! damaged, the stream is reset, and the reader gets an error.

use super::{LIMITS, TransferError, on_disk};
use crate::storage::storage_node::StorageNode;
use dfs_core::limit::BLOCK_BYTES;
use dfs_core::refusal::Refusal;
use dfs_core::token::Permission;
use dfs_core::wire::chunk::{FoundBytes, ReadAnswer, ReadChunk, ReadTrailer};
use dfs_transport::endpoint::InboundRequest;
use dfs_transport::exchange::{CallError, Exchange};
use tokio::time::{Instant, timeout_at};

/// Serves one [`ReadChunk`] request. Waits for `permit` first, and holds it until the transfer ends.
///
/// Stops waiting at the deadline of the request, or when the reader disconnects.
pub async fn serve<T>(node: StorageNode, permit: impl Future<Output = T>, inbound: InboundRequest) {
    let began = Instant::now();
    let allowed = inbound.decode::<ReadChunk>().and_then(|request| {
        let permission = Permission::Read { client: &inbound.peer.client_name(), blob: request.chunk.blob };
        node.check_token(&permission, Some(&request.token)).map(|()| request)
    });
    let request = match allowed {
        Ok(request) => request,
        Err(refusal) => return drop(inbound.exchange.refuse(refusal).await),
    };
    let (deadline, mut exchange) = (inbound.deadline, inbound.exchange);
    exchange.limit_transfer(LIMITS);
    let permit = tokio::select! {
        biased;
        permit = timeout_at(deadline, permit) => permit,
        () = exchange.send_until_gone(&ReadAnswer::Waiting) => return,
    };
    let Ok(permit) = permit else { return drop(exchange.refuse(Refusal::Overloaded).await) };
    match read(&node, &request, &mut exchange).await {
        Ok(trailer) => {
            drop(permit);
            node.traffic.lock().reads.record(trailer.length, began.elapsed());
            let (mut send, _) = exchange.into_split();
            // Megabytes can still wait for a slow link when the reader turns to another replica.
            if send.send_message(&trailer).await.and_then(|()| send.finish()).is_ok() && trailer.length > BLOCK_BYTES {
                send.discard_if_unwanted().await;
            }
        }
        Err(TransferError::Refused(refusal)) => {
            if refusal == Refusal::ChunkDamaged {
                tracing::error!(chunk = %request.chunk, epoch = %request.epoch, "a stored copy is damaged and is not served");
            }
            let _ = exchange.refuse(refusal).await;
        }
        Err(TransferError::Lost(error)) => {
            tracing::debug!(chunk = %request.chunk, epoch = %request.epoch, %error, "a read ended early");
        }
    }
}

async fn read(node: &StorageNode, request: &ReadChunk, exchange: &mut Exchange) -> Result<ReadTrailer, TransferError> {
    let reader = on_disk(node, node.store.read(request.chunk, request.epoch)).await?;
    let chunk_length = reader.sums().length;
    if request.length == 0 || request.offset >= chunk_length {
        return Err(Refusal::Malformed.into());
    }
    let offset = request.offset / BLOCK_BYTES * BLOCK_BYTES;
    let end = request.offset.saturating_add(request.length).min(chunk_length);
    let end = end.next_multiple_of(BLOCK_BYTES).min(chunk_length);
    let length = end - offset;

    // The first part is read before the reply begins. So if that part is damaged, the reader receives this reason.
    let mut payload = on_disk(node, reader.read(offset, end)).await?;
    exchange.send_message(&ReadAnswer::Found(FoundBytes { sums: reader.sums().clone(), offset, length })).await?;
    let mut at = offset + payload.len() as u32;
    while at < end {
        // The next part is read while this one is sent.
        let (sent, next) = tokio::join!(exchange.send_payload(payload), on_disk(node, reader.read(at, end)));
        sent?;
        payload = next.map_err(|error| {
            tracing::error!(chunk = %request.chunk, epoch = %request.epoch, %error, "a stored copy is damaged and is not sent whole");
            TransferError::Lost(CallError::Broken)
        })?;
        at += payload.len() as u32;
    }
    exchange.send_payload(payload).await?;
    tracing::debug!(chunk = %request.chunk, epoch = %request.epoch, offset, length, "a chunk was read");
    Ok(ReadTrailer { length })
}
