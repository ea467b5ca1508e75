//! Carries out one of the leader's orders: copies, verifications, a rebuild or an encoding.
//!
//! The node reads and verifies all chunks before it offers them, so that a bad or deleted chunk is
//! left out and cannot break the stream of the others. The chunks stay in memory meanwhile. They
//! have at most [`ORDER_BYTES_MAX`](dfs_core::limit::ORDER_BYTES_MAX), or are a single chunk.

use super::copy::CopyError;
use super::read_back::{ExpectedReplica, ReadPurpose, read_replicas};
use super::rebuild::{encode, rebuild};
use super::{LIMITS, STALL, send_and_listen};
use crate::storage::storage_node::{StorageNode, destination};
use bytes::Bytes;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::token::CopyProof;
use dfs_core::types::checksum::Digest;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::chunk::{CopiedChunks, CopyChunks, OfferedChunk, ReplicaWritten, WantedChunks};
use dfs_core::wire::membership::{OrderTask, Report};
use dfs_engine::chunk_store::RecordKey;
use dfs_transport::exchange::CallError;
use tokio::time::Instant;

/// A verified chunk that is ready to be sent.
struct LoadedChunk {
    offer: OfferedChunk,
    pieces: Vec<Bytes>,
}

/// Carries out the tasks of an order, and returns the outcome of each.
///
/// `target` is the latest address of the node that receives the chunks, if there is one.
pub async fn execute(
    node: &StorageNode,
    tasks: &[&OrderTask],
    target: Option<NodeAddress>,
) -> Vec<Result<ReplicaWritten, CopyError>> {
    let replicas: Vec<_> = tasks.iter().copied().map(expected_replica).collect();
    let contents = match tasks {
        [OrderTask::Encode { chunk, stripes }] => {
            let outcome = Box::pin(encode(node, chunk.blob, stripes)).await;
            // An empty list of checksums tells the leader that the encoding failed.
            node.reports.add(Report::Encoded {
                group: (chunk.blob.number, chunk.index.group().data()),
                checksums: outcome.as_ref().cloned().unwrap_or_default(),
            });
            vec![outcome.map(|_| Vec::new())]
        }
        [OrderTask::Rebuild { chunk, checksum, sources, .. }] => {
            let shard =
                Box::pin(rebuild(node, &node.order_stripes, *chunk, *checksum, sources)).await;
            vec![shard.map(|shard| vec![shard.bytes])]
        }
        _ => {
            let purpose = if target.is_some() { ReadPurpose::Send } else { ReadPurpose::Verify };
            let contents = read_replicas(node, &replicas, purpose, None).await;
            contents.into_iter().map(|content| content.map_err(CopyError::Source)).collect()
        }
    };

    let proofs = match target {
        Some(target) => {
            let chunks = tasks.iter().zip(contents).map(|(task, pieces)| load(task, pieces?));
            send_chunks(node, target, chunks.collect()).await
        }
        // The leader needs no proof when a node reports on its own replica.
        None => contents.into_iter().map(|content| content.map(|_| CopyProof::default())).collect(),
    };

    let outcomes = replicas.into_iter().zip(proofs);
    outcomes
        .map(|(replica, proof)| Ok(ReplicaWritten { checksum: replica.checksum, proof: proof? }))
        .collect()
}

fn expected_replica(task: &OrderTask) -> ExpectedReplica {
    let (chunk, epoch, _) = task.key();
    let checksum = match *task {
        OrderTask::Copy { checksum, .. }
        | OrderTask::Verify { checksum, .. }
        | OrderTask::Rebuild { checksum, .. } => checksum,
        // A placeholder: the checksums of the parity are not known yet.
        OrderTask::Encode { .. } => Digest([0; 32]),
    };
    ExpectedReplica { key: RecordKey { chunk, epoch }, checksum }
}

/// Prepares the offer of a task's chunk. Fails if the task has no token.
fn load(task: &OrderTask, pieces: Vec<Bytes>) -> Result<LoadedChunk, CopyError> {
    let (OrderTask::Copy { chunk, epoch, checksum, token: Some(token), .. }
    | OrderTask::Rebuild { chunk, epoch, checksum, token: Some(token), .. }) = *task
    else {
        return Err(CallError::Refused(Refusal::TokenInvalid).into());
    };

    let length = pieces.iter().map(|piece| piece.len() as u32).sum();
    Ok(LoadedChunk { offer: OfferedChunk { chunk, epoch, length, checksum, token }, pieces })
}

/// Sends the chunks that could be loaded. Returns the target's proof or an error for every chunk.
async fn send_chunks(
    node: &StorageNode,
    target: NodeAddress,
    chunks: Vec<Result<LoadedChunk, CopyError>>,
) -> Vec<Result<CopyProof, CopyError>> {
    let loaded_chunks: Vec<_> = chunks.iter().flatten().collect();
    let reply = if loaded_chunks.is_empty() {
        Ok(Vec::new())
    } else {
        transfer(node, target, &loaded_chunks).await
    };

    let mut reply = reply.map(Vec::into_iter);
    let outcome_of = |chunk: Result<LoadedChunk, CopyError>| {
        chunk?;
        let outcomes = reply.as_mut().map_err(|error| error.clone())?;
        Ok(outcomes.next().ok_or(CallError::Broken)?.map_err(CallError::Refused)?)
    };
    chunks.into_iter().map(outcome_of).collect()
}

/// Offers the chunks on one stream, sends those that the target lacks, and returns its reply.
async fn transfer(
    node: &StorageNode,
    target: NodeAddress,
    chunks: &[&LoadedChunk],
) -> Result<Vec<Result<CopyProof, Refusal>>, CallError> {
    let start = Instant::now();
    let request = CopyChunks { chunks: chunks.iter().map(|chunk| chunk.offer).collect() };
    let (mut send, mut receive) =
        node.peers.open_transfer(&destination(target), &request, LIMITS, STALL).await?.into_split();

    let WantedChunks { is_wanted } = receive.receive_message().await?;
    let wanted_chunks: Vec<&LoadedChunk> = chunks
        .iter()
        .zip(is_wanted)
        .filter_map(|(chunk, is_wanted)| is_wanted.then_some(*chunk))
        .collect();

    let sending = async {
        for chunk in &wanted_chunks {
            for piece in &chunk.pieces {
                send.send_payload(piece.clone()).await?;
            }
        }
        send.finish()
    };
    let is_broken = |error: &CallError| *error == CallError::Broken;
    let CopiedChunks { outcomes } =
        send_and_listen(sending, is_broken, receive.receive_message()).await?;

    let duration = start.elapsed();
    for chunk in &wanted_chunks {
        let share = duration / wanted_chunks.len() as u32;
        node.traffic.lock().repairs.record(chunk.offer.length, share);
    }
    Ok(outcomes)
}
