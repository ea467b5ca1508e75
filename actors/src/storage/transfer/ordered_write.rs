//! Stores the chunks that another storage node sends on the leader's order.
//!
//! This node hashes each chunk as it arrives, and compares the result with the checksum that the
//! leader has signed. One sync makes all chunks durable. The node then reads each one back, and
//! signs a proof for it. A chunk that fails does not affect the others.
//!
//! A chunk that is already stored here is verified instead, and replaced if it is damaged.

use super::read_back::{ExpectedReplica, ReadPurpose, read_replicas};
use super::replica_write::{AdmittedTransfer, admit};
use super::{TransferError, on_disk};
use crate::storage::storage_node::StorageNode;
use dfs_core::limit::{CHUNK_BYTES_MAX, DISK_PIECE_BYTES};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::token::Permission;
use dfs_core::types::checksum::{ChunkHasher, ChunkSums};
use dfs_core::types::id::NodeId;
use dfs_core::wire::chunk::{CopiedChunks, CopyChunks, OfferedChunk, WantedChunks};
use dfs_core::wire::membership::OrderSize;
use dfs_engine::chunk_store::{BeginWrite, ChunkWriter, RecordKey};
use dfs_transport::connection::PeerConnection;
use dfs_transport::endpoint::InboundRequest;
use dfs_transport::exchange::{ReceiveHalf, SendHalf};
use futures_util::future::{FutureExt, join_all};
use tokio::time::Instant;

/// What this node does with an offered chunk.
enum Reception {
    /// It receives the data.
    Write(Box<ChunkWriter>),
    /// It already has an intact replica.
    Held,
    Refused(Refusal),
}

/// Serves one [`CopyChunks`] request.
///
/// Waits for `permit` first, and holds it until the transfer ends.
pub async fn serve<T>(node: StorageNode, permit: impl Future<Output = T>, inbound: InboundRequest) {
    let Some(AdmittedTransfer { request, mut send, mut receive, permit: _permit }) =
        admit(&node, permit, inbound, authorize).await
    else {
        return;
    };

    let start = Instant::now();
    match write(&node, &request.chunks, &mut send, &mut receive).await {
        // If this reply is lost, the sender offers the chunks again, and this node has them.
        Ok(reply) => {
            node.replicator.record_work(start);
            let _ = send.send_message(&reply).await.and_then(|()| send.finish());
        }
        Err(TransferError::Refused(refusal)) => {
            tracing::info!(%refusal, "refused the chunks of a repair order");
            let _ = send.refuse(refusal).await;
        }
        Err(TransferError::Lost(error)) => tracing::debug!(%error, "a repair lost its source"),
    }
}

/// Checks that the leader has ordered `source` to write these chunks here.
fn authorize(node: &StorageNode, source: NodeId, request: &CopyChunks) -> Result<(), Refusal> {
    let mut size = OrderSize::default();
    for &OfferedChunk { chunk, epoch, length, checksum, token } in &request.chunks {
        node.check_token(&Permission::Copy { source, chunk, epoch, checksum }, Some(&token))?;
        if !(1..=CHUNK_BYTES_MAX).contains(&length) || !size.try_add(length.into()) {
            return Err(Refusal::Malformed);
        }
    }
    Ok(())
}

/// Answers the offer, stores the chunks that this node lacks, and returns the reply.
async fn write(
    node: &StorageNode,
    offers: &[OfferedChunk],
    send: &mut SendHalf,
    receive: &mut ReceiveHalf,
) -> Result<CopiedChunks, TransferError> {
    let replicas: Vec<_> = offers
        .iter()
        .map(|&OfferedChunk { chunk, epoch, checksum, .. }| ExpectedReplica {
            key: RecordKey { chunk, epoch },
            checksum,
        })
        .collect();

    let source = receive.connection().clone();
    let beginning = begin(node, offers, &replicas, &source);
    let receptions = send.keep_alive_while(Box::pin(beginning)).await?;
    let is_wanted = receptions.iter().map(|plan| matches!(plan, Reception::Write(_))).collect();
    send.send_message(&WantedChunks { is_wanted }).await?;

    let writes = send.keep_alive_while(Box::pin(store(node, offers, receptions, receive))).await?;
    let read_back = read_replicas(node, &replicas, ReadPurpose::ReadBack, Some(&source));
    let reads = send.keep_alive_while(Box::pin(read_back)).await;

    let outcomes = offers.iter().zip(writes).zip(reads).map(|((offer, write), read)| {
        write.and(read)?;
        // Cancel any queued report that this replica is missing.
        node.reports.withdraw_missing(offer.chunk, offer.epoch);
        Ok(node.prove(offer.chunk, offer.epoch, offer.checksum, offer.length))
    });
    Ok(CopiedChunks { outcomes: outcomes.collect() })
}

/// Starts to write the chunks of which this node has no intact replica.
async fn begin(
    node: &StorageNode,
    offers: &[OfferedChunk],
    replicas: &[ExpectedReplica],
    source: &PeerConnection,
) -> Result<Vec<Reception>, Refusal> {
    // If a check marks a replica as damaged, the store accepts a replacement.
    let checks = read_replicas(node, replicas, ReadPurpose::Verify, Some(source)).await;

    let chunks: Vec<_> =
        replicas.iter().zip(offers).map(|(replica, offer)| (replica.key, offer.length)).collect();
    let writes = on_disk(node, node.store.begin_ordered_writes(chunks)).await?;

    let receptions = writes.into_iter().zip(checks).zip(offers).map(|((write, check), offer)| {
        match (write, check) {
            (Ok(BeginWrite::Write(writer)), _) => Reception::Write(Box::new(writer)),
            (Err(error), _) => Reception::Refused(error.into()),
            // The token does not cover the length, which this node is about to sign.
            (Ok(BeginWrite::Held { length, .. }), _) if length != offer.length => {
                Reception::Refused(Refusal::ConflictingContent)
            }
            // The chunk may have arrived since its check. It is read back like the others.
            (Ok(_), Ok(_) | Err(Refusal::ChunkMissing)) => Reception::Held,
            (Ok(_), Err(refusal)) => Reception::Refused(refusal),
        }
    });
    Ok(receptions.collect())
}

/// Receives the wanted chunks, and makes them durable. Returns an outcome for every offer.
async fn store(
    node: &StorageNode,
    offers: &[OfferedChunk],
    receptions: Vec<Reception>,
    receive: &mut ReceiveHalf,
) -> Result<Vec<Result<(), Refusal>>, TransferError> {
    // The futures do nothing until they are polled, which happens for all at once. So they share a
    // sync.
    let mut finishes = Vec::with_capacity(offers.len());
    for (offer, mut reception) in offers.iter().zip(receptions) {
        let mut hasher = ChunkHasher::new();
        if let Reception::Write(writer) = &mut reception {
            receive.expect_payload(offer.length.into());
            while let Some(payload) = receive.receive_payload(DISK_PIECE_BYTES).await? {
                on_disk(node, writer.write_and_inspect(&payload, |blocks| hasher.update(blocks)))
                    .await?;
            }
        }
        finishes.push(finish(offer, reception, hasher.finish()));
    }

    Ok(on_disk(node, join_all(finishes).map(Ok::<_, Refusal>)).await?)
}

/// Makes a received chunk durable if `sums`, the checksums of its data, are the expected ones.
async fn finish(
    offer: &OfferedChunk,
    reception: Reception,
    sums: ChunkSums,
) -> Result<(), Refusal> {
    match reception {
        Reception::Write(writer) if sums.checksum() == offer.checksum => {
            Ok(writer.finish(&sums).await?)
        }
        Reception::Write(_) => Err(Refusal::ChecksumMismatch),
        Reception::Held => Ok(()),
        Reception::Refused(refusal) => Err(refusal),
    }
}
