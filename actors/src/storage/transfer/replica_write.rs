//! Stores a chunk of an upload that its primary sends.
//!
//! The primary has already verified the chunk's checksum, so this node checks only the CRC of every
//! block.
//!
//! This node sends keep-alives throughout the transfer. They show the sender whether its data is
//! arriving.

use super::{LIMITS, TransferError, on_disk};
use crate::storage::storage_node::StorageNode;
use dfs_core::limit::DISK_PIECE_BYTES;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::checksum::{BlockCrcs, Digest};
use dfs_core::types::id::NodeId;
use dfs_core::wire::Request;
use dfs_core::wire::chunk::{CopyPermit, ReplicaWritten, WriteAnswer, WriteReplica, WriteTrailer};
use dfs_engine::chunk_store::{BeginWrite, ChunkWriter};
use dfs_transport::endpoint::InboundRequest;
use dfs_transport::exchange::{ReceiveHalf, SendHalf, TransferLimits};
use std::pin::pin;
use std::time::Duration;
use tokio::time::timeout_at;

/// How long a live sender may send no data.
///
/// This is long because a primary can wait for minutes while other chunks occupy its client's slow
/// link. The primary has its own timeout.
const SENDER_STALL: Duration = Duration::from_secs(600);

/// An authorized request of another storage node, which may start now.
pub(super) struct AdmittedTransfer<R, T> {
    pub request: R,
    pub send: SendHalf,
    pub receive: ReceiveHalf,
    /// Must be held until the transfer ends.
    pub permit: T,
}

/// Checks another storage node's request, and waits for `permit`. Returns `None` after a refusal.
pub(super) async fn admit<R: Request, T>(
    node: &StorageNode,
    permit: impl Future<Output = T>,
    inbound: InboundRequest,
    authorize: fn(&StorageNode, NodeId, &R) -> Result<(), Refusal>,
) -> Option<AdmittedTransfer<R, T>> {
    let source = inbound.peer.node().ok_or(Refusal::NotPermitted);
    let authorized_request = source.and_then(|source| {
        let request = inbound.decode::<R>()?;
        authorize(node, source, &request).map(|()| request)
    });
    let request = match authorized_request {
        Ok(request) => request,
        Err(refusal) => {
            let _ = inbound.exchange.refuse(refusal).await;
            return None;
        }
    };

    let mut exchange = inbound.exchange;
    exchange.limit_transfer(TransferLimits { stall: SENDER_STALL, ..LIMITS });
    let (mut send, receive) = exchange.into_split();

    let Ok(permit) = send.keep_alive_while(timeout_at(inbound.deadline, permit)).await else {
        let _ = send.refuse(Refusal::Overloaded).await;
        return None;
    };
    Some(AdmittedTransfer { request, send, receive, permit })
}

/// Serves one [`WriteReplica`] request, with which a primary sends a chunk.
///
/// Waits for `permit` first, and holds it until the transfer ends.
pub async fn serve<T>(node: StorageNode, permit: impl Future<Output = T>, inbound: InboundRequest) {
    let Some(AdmittedTransfer { request, mut send, mut receive, permit: _permit }) =
        admit(&node, permit, inbound, authorize).await
    else {
        return;
    };

    let outcome = write(&node, &request, &mut send, &mut receive).await;
    // Remember even a failed upload, so that its chunk is deleted if no file uses it.
    node.record_write(request.chunk, request.epoch);

    match outcome {
        // If this reply is lost, the sender offers the chunk again, and this node replies that it
        // already has the chunk.
        Ok(confirmation) => {
            let _ = send.send_message(&confirmation).await.and_then(|()| send.finish());
        }
        Err(TransferError::Refused(refusal)) => {
            tracing::info!(
                chunk = %request.chunk,
                epoch = %request.epoch,
                %refusal,
                "refused a replica write"
            );
            let _ = send.refuse(refusal).await;
        }
        Err(TransferError::Lost(error)) => {
            tracing::debug!(
                chunk = %request.chunk,
                epoch = %request.epoch,
                %error,
                "a replica write lost its primary"
            );
        }
    }
}

/// Checks that the storage node `source` is allowed to write this chunk here.
fn authorize(node: &StorageNode, source: NodeId, request: &WriteReplica) -> Result<(), Refusal> {
    let WriteReplica { chunk, epoch, length, .. } = *request;
    let CopyPermit { client, placement } = &request.permit;
    node.check_token(&placement.permission(client), placement.token(node.id))?;

    // Accept the chunk only from its primary. Any other node could store wrong bytes before the
    // primary sends the right ones.
    let primary = placement.primary_and_replicas(chunk.index).map(|(primary, _)| primary.node);
    let is_in_placement = chunk.blob == placement.blob
        && chunk.index.group() == placement.group
        && epoch == placement.epoch;
    let is_length_valid = (1..=placement.chunk_size.bytes()).contains(&length);

    let is_valid = primary == Some(source) && is_in_placement && is_length_valid;
    is_valid.ok_or(Refusal::Malformed)
}

/// Answers the offer of a chunk, and stores the chunk unless this node already has it.
async fn write(
    node: &StorageNode,
    request: &WriteReplica,
    send: &mut SendHalf,
    receive: &mut ReceiveHalf,
) -> Result<ReplicaWritten, TransferError> {
    let begin = node.store.begin_write(request.chunk, request.epoch, request.length);
    let writer = match send.keep_alive_while(Box::pin(on_disk(node, begin))).await? {
        BeginWrite::Held { checksum, length } => {
            send.send_message(&WriteAnswer::Held { checksum }).await?;
            return Ok(ReplicaWritten {
                checksum,
                proof: node.prove(request.chunk, request.epoch, checksum, length),
            });
        }
        BeginWrite::Write(writer) => writer,
    };

    // An eager sender has already sent the data. Delay the answer in that case, so that it shares a
    // packet with the final reply.
    let is_eager = receive.has_more();
    if !is_eager {
        send.send_message(&WriteAnswer::Send).await?;
    }

    let checksum = send.keep_alive_while(pin!(store(node, request, receive, writer))).await?;
    // Cancel any queued report that this replica is missing.
    node.reports.withdraw_missing(request.chunk, request.epoch);

    if is_eager {
        send.send_message(&WriteAnswer::Send).await?;
    }
    Ok(ReplicaWritten {
        checksum,
        proof: node.prove(request.chunk, request.epoch, checksum, request.length),
    })
}

/// Receives the bytes of a chunk and makes them durable. Returns their checksum.
async fn store(
    node: &StorageNode,
    request: &WriteReplica,
    exchange: &mut ReceiveHalf,
    mut writer: ChunkWriter,
) -> Result<Digest, TransferError> {
    let mut crcs = BlockCrcs::new();
    exchange.expect_payload(u64::from(request.length));
    while let Some(payload) = exchange.receive_payload(DISK_PIECE_BYTES).await? {
        on_disk(node, writer.write_and_inspect(&payload, |blocks| crcs.update(blocks))).await?;
    }

    let WriteTrailer { sums } = exchange.receive_message().await?;
    sums.check_shape().map_err(|_| Refusal::Malformed)?;
    if crcs.finish() != (sums.length, sums.crcs.clone()) {
        return Err(Refusal::ChecksumMismatch.into());
    }

    on_disk(node, writer.finish(&sums)).await?;
    tracing::debug!(
        chunk = %request.chunk,
        epoch = %request.epoch,
        length = request.length,
        "a replica is durable"
    );
    Ok(sums.checksum())
}
