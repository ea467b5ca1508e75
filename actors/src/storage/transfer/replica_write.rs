//! Stores a chunk that another storage node sends, during an upload or for repair.
//!
//! During an upload, the sender has already verified the chunk's checksum, so this node checks only
//! the CRC of every block. For repair, the request contains the expected checksum. This node then
//! computes the checksum of the received chunk, and reads the stored chunk back to verify it. If
//! the chunk was already stored here but is damaged, it is replaced.
//!
//! This node sends keep-alives throughout the transfer. They show the sender whether its data is
//! arriving.

use super::read_back::{read_back, read_back_from_disk};
use super::{LIMITS, TransferError, on_disk};
use crate::storage::storage_node::StorageNode;
use dfs_core::limit::{CHUNK_BYTES_MAX, DISK_PIECE_BYTES};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::token::Permission;
use dfs_core::types::checksum::{BlockCrcs, ChunkHasher, ChunkSums, Digest};
use dfs_core::types::id::NodeId;
use dfs_core::wire::chunk::{CopyPermit, ReplicaWritten, WriteAnswer, WriteReplica, WriteTrailer};
use dfs_engine::chunk_store::{BeginWrite, ChunkWriter, RecordKey, WritePurpose};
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

/// Serves one [`WriteReplica`] request, with which another storage node sends a chunk.
///
/// Waits for `permit` first, and holds it until the transfer ends.
pub async fn serve<T>(node: StorageNode, permit: impl Future<Output = T>, inbound: InboundRequest) {
    let source = inbound.peer.node().ok_or(Refusal::NotPermitted);
    let authorized_request = source.and_then(|source| {
        let request = inbound.decode::<WriteReplica>()?;
        authorize(&node, source, &request).map(|()| request)
    });
    let request = match authorized_request {
        Ok(request) => request,
        Err(refusal) => {
            let _ = inbound.exchange.refuse(refusal).await;
            return;
        }
    };

    let mut exchange = inbound.exchange;
    exchange.limit_transfer(TransferLimits { stall: SENDER_STALL, ..LIMITS });
    let (mut send, mut receive) = exchange.into_split();

    let Ok(_permit) = send.keep_alive_while(timeout_at(inbound.deadline, permit)).await else {
        let _ = send.refuse(Refusal::Overloaded).await;
        return;
    };

    let outcome = write(&node, &request, &mut send, &mut receive).await;
    // Remember even a failed upload, so that its chunk is deleted if no file uses it.
    if matches!(request.permit, CopyPermit::Upload { .. }) {
        node.record_write(request.chunk, request.epoch);
    }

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
    let WriteReplica { chunk, epoch, length, ref permit } = *request;

    let is_valid = match permit {
        CopyPermit::Upload { client, placement } => {
            node.check_token(&placement.permission(client), placement.token(node.id))?;

            // Accept the chunk only from its primary. Any other node could store wrong bytes before
            // the primary sends the right ones.
            let primary =
                placement.primary_and_replicas(chunk.index).map(|(primary, _)| primary.node);
            let is_in_placement = chunk.blob == placement.blob
                && chunk.index.group() == placement.group
                && epoch == placement.epoch;
            let is_length_valid = (1..=placement.chunk_size.bytes()).contains(&length);
            primary == Some(source) && is_in_placement && is_length_valid
        }
        CopyPermit::Order { checksum, token } => {
            let permission = Permission::Copy { source, chunk, epoch, checksum: *checksum };
            node.check_token(&permission, Some(token))?;
            (1..=CHUNK_BYTES_MAX).contains(&length)
        }
    };

    if is_valid { Ok(()) } else { Err(Refusal::Malformed) }
}

/// Answers the offer of a chunk, and stores the chunk unless this node already has it.
async fn write(
    node: &StorageNode,
    request: &WriteReplica,
    send: &mut SendHalf,
    receive: &mut ReceiveHalf,
) -> Result<ReplicaWritten, TransferError> {
    let writer = match send.keep_alive_while(Box::pin(on_disk(node, begin(node, request)))).await? {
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
    let mut received_sums = ReceivedSums::new(request.permit.expected());
    exchange.expect_payload(u64::from(request.length));
    while let Some(payload) = exchange.receive_payload(DISK_PIECE_BYTES).await? {
        on_disk(node, writer.write_and_inspect(&payload, |blocks| received_sums.update(blocks)))
            .await?;
    }

    let WriteTrailer { sums } = exchange.receive_message().await?;
    sums.check_shape().map_err(|_| Refusal::Malformed)?;
    if !received_sums.matches(&sums) {
        return Err(Refusal::ChecksumMismatch.into());
    }

    on_disk(node, writer.seal(&sums)).await?;
    tracing::debug!(
        chunk = %request.chunk,
        epoch = %request.epoch,
        length = request.length,
        "a replica is durable"
    );

    // For repair, also verify the stored replica.
    if let Some(expected) = request.permit.expected() {
        on_disk(node, read_back(node, request.chunk, request.epoch, expected)).await?;
    }
    Ok(sums.checksum())
}

/// Starts to write the chunk, unless it is already stored.
///
/// For repair, an existing replica is verified first, and replaced if it is damaged.
async fn begin(node: &StorageNode, request: &WriteReplica) -> Result<BeginWrite, Refusal> {
    let purpose = match request.permit {
        CopyPermit::Upload { .. } => WritePurpose::Upload,
        CopyPermit::Order { .. } => WritePurpose::Order,
    };
    let begin =
        || node.store.begin_write_for(purpose, request.chunk, request.epoch, request.length);
    let outcome = begin().await?;
    // Continue only if the chunk is already stored (`Held`), and this is a repair, which has an
    // expected checksum.
    let BeginWrite::Held { .. } = outcome else { return Ok(outcome) };
    let Some(expected) = request.permit.expected() else { return Ok(outcome) };

    let key = RecordKey { chunk: request.chunk, epoch: request.epoch };
    match read_back_from_disk(node, key, expected).await {
        Ok(_) => Ok(outcome),
        // Try again: if the read marked the replica as damaged, the store now accepts a
        // replacement.
        Err(Refusal::ChunkDamaged) => match begin().await? {
            BeginWrite::Held { .. } => Err(Refusal::ChunkDamaged),
            new_write @ BeginWrite::Write(_) => Ok(new_write),
        },
        Err(refusal) => Err(refusal),
    }
}

/// Computes checksums of the bytes that arrive.
enum ReceivedSums {
    /// Only the CRC of every block, during an upload.
    Crcs(BlockCrcs),
    /// For repair: the CRC and SHA-256 of every block, and the chunk's expected checksum.
    Tree(ChunkHasher, Digest),
}

impl ReceivedSums {
    /// Computes full hashes if there is an `expected` checksum (repair), and only CRCs otherwise.
    fn new(expected: Option<Digest>) -> ReceivedSums {
        match expected {
            None => ReceivedSums::Crcs(BlockCrcs::new()),
            Some(expected) => ReceivedSums::Tree(ChunkHasher::new(), expected),
        }
    }

    fn update(&mut self, payload: &[u8]) {
        match self {
            ReceivedSums::Crcs(crcs) => crcs.update(payload),
            ReceivedSums::Tree(hasher, _) => hasher.update(payload),
        }
    }

    /// Returns true if the data matches the sender's `sums` and, for repair, the expected checksum.
    fn matches(self, sums: &ChunkSums) -> bool {
        match self {
            ReceivedSums::Crcs(crcs) => crcs.finish() == (sums.length, sums.crcs.clone()),
            ReceivedSums::Tree(hasher, expected) => {
                hasher.finish() == *sums && sums.checksum() == expected
            }
        }
    }
}
