//! Copies a stored chunk to another storage node, for repair or after an upload that did not wait for all copies.
//!
//! This node checks the CRC of every block that it reads, and the target checks every block that it receives. For
//! repair, both nodes also compare the checksum of the whole chunk with the one in the cluster's metadata, even if the
//! target already has the chunk. The target then reads the stored chunk back from disk.

use super::read_back::read_back;
use super::rebuild::ComputedChunk;
use super::{LIMITS, STALL, already_held, on_disk, send_and_listen};
use crate::storage::storage_node::{StorageNode, destination};
use dfs_core::checksum::ChunkHasher;
use dfs_core::id::{ChunkId, Epoch};
use dfs_core::limit::DISK_PIECE_BYTES;
use dfs_core::refusal::Refusal;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::chunk::{CopyPermit, ReplicaWritten, WriteReplica, WriteTrailer};
use dfs_engine::chunk_store::ChunkReader;
use dfs_transport::connection::PeerConnection;
use dfs_transport::exchange::{CallError, SendHalf};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The time for a target to give up a copy whose connection was closed. Until then, it would refuse the same chunk.
const REROUTE_WAIT: Duration = Duration::from_millis(100);

/// A chunk of this node to copy to another storage node.
#[derive(Clone, Debug)]
pub struct CopyJob {
    /// The chunk to copy.
    pub chunk: ChunkId,
    /// The number of the placement (the choice of storage nodes) for which the chunk was written.
    pub epoch: Epoch,
    /// The storage node that receives the copy.
    pub target: NodeAddress,
    /// Shows the target that it should store the copy. For repair, it contains the checksum of the chunk in the cluster's
    /// metadata, and both nodes verify their whole copies.
    pub permit: CopyPermit,
}

/// The reason why a chunk could not be copied to another node.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// This node does not have the chunk, or cannot read it.
    #[error("the source cannot read the chunk: {0}")]
    Source(Refusal),
    /// The target node refused the chunk, or the connection failed.
    #[error("the target did not take the chunk: {0}")]
    Target(#[from] CallError),
    /// The target node has different data for the same chunk.
    #[error("the target holds other bytes for this chunk and epoch")]
    Conflict,
    /// This node has computed the chunk from its stripe, and has got another checksum.
    #[error("the chunk that was computed from its stripe has another checksum")]
    Disagrees,
}

/// Copies a chunk from this node to another one.
///
/// Returns the target's confirmation once the target has stored the chunk safely on disk. The progress of the copy counts as
/// progress of the connection `waiting`, whose client waits for it.
pub async fn copy_to(
    node: &StorageNode,
    job: CopyJob,
    waiting: Option<&PeerConnection>,
) -> Result<ReplicaWritten, CopyError> {
    let mut may_repeat = true;
    loop {
        match copy_once(node, job.clone(), waiting).await {
            Err(CopyError::Target(CallError::Rerouted)) if std::mem::take(&mut may_repeat) => sleep(REROUTE_WAIT).await,
            outcome => return outcome,
        }
    }
}

async fn copy_once(
    node: &StorageNode,
    job: CopyJob,
    waiting: Option<&PeerConnection>,
) -> Result<ReplicaWritten, CopyError> {
    let CopyJob { chunk, epoch, target, permit } = job;
    let (expected, began) = (permit.expected(), Instant::now());
    let reader = on_disk(node, node.store.read(chunk, epoch)).await.map_err(CopyError::Source)?;
    let sums = reader.sums().clone();
    let checksum = sums.checksum();
    if expected.is_some_and(|expected| expected != checksum) {
        tracing::error!(%chunk, %epoch, %checksum, ?expected, "a stored copy has a wrong checksum");
        return Err(CopyError::Source(Refusal::ChunkDamaged));
    }
    let request = WriteReplica { chunk, epoch, length: sums.length, permit };
    let (mut send, mut receive) =
        node.peers.open_transfer(&destination(target), &request, LIMITS, STALL).await?.into_split();
    if let Some(waiting) = waiting {
        receive.share_progress_with(waiting.clone());
    }
    let written: ReplicaWritten = match already_held(&mut receive).await? {
        // The chunk was not read, because the target already has it. The leader needs proof that both copies are
        // intact, so this node verifies its own.
        Some(held) if held == checksum => {
            if let Some(expected) = expected {
                on_disk(node, read_back(node, chunk, epoch, expected)).await.map_err(CopyError::Source)?;
            }
            receive.receive_message().await?
        }
        Some(_) => return Err(CopyError::Conflict),
        None => {
            let is_broken = |error: &CopyError| matches!(error, CopyError::Target(CallError::Broken));
            let sending = send_chunk(node, &request, &reader, &mut send);
            let written = send_and_listen(sending, is_broken, receive.receive_message()).await?;
            if matches!(request.permit, CopyPermit::Order { .. }) {
                node.traffic.lock().repairs.record(sums.length, began.elapsed());
            }
            written
        }
    };
    send.finish()?;
    if written.checksum == checksum { Ok(written) } else { Err(CopyError::Conflict) }
}

/// Like [`copy_to`], for a chunk that this node has computed and checked.
pub async fn send_computed(
    node: &StorageNode,
    job: CopyJob,
    computed: &ComputedChunk,
) -> Result<ReplicaWritten, CopyError> {
    let (CopyJob { chunk, epoch, target, permit }, ComputedChunk { bytes, sums }, began) =
        (job, computed, Instant::now());
    let request = WriteReplica { chunk, epoch, length: sums.length, permit };
    let (mut send, mut receive) =
        node.peers.open_transfer(&destination(target), &request, LIMITS, STALL).await?.into_split();
    let written: ReplicaWritten = match already_held(&mut receive).await? {
        Some(_) => receive.receive_message().await?,
        None => {
            let sending = async {
                for piece in bytes.chunks(DISK_PIECE_BYTES) {
                    send.send_payload(bytes.slice_ref(piece)).await?;
                }
                send.send_message(&WriteTrailer { sums: sums.clone() }).await
            };
            let written =
                send_and_listen(sending, |error| matches!(error, CallError::Broken), receive.receive_message()).await?;
            node.traffic.lock().repairs.record(sums.length, began.elapsed());
            written
        }
    };
    send.finish()?;
    if written.checksum == sums.checksum() { Ok(written) } else { Err(CopyError::Conflict) }
}

/// Sends the bytes of a chunk, and its checksums if the bytes match them.
async fn send_chunk(
    node: &StorageNode,
    request: &WriteReplica,
    reader: &ChunkReader,
    send: &mut SendHalf,
) -> Result<(), CopyError> {
    let (WriteReplica { chunk, epoch, .. }, sums) = (request, reader.sums().clone());
    let mut hasher = request.permit.expected().map(|_| ChunkHasher::new());
    let mut sent = 0;
    while sent < sums.length {
        let payload = on_disk(node, reader.read(sent, sums.length)).await.map_err(CopyError::Source)?;
        sent += payload.len() as u32;
        if let Some(hasher) = &mut hasher {
            hasher.update(&payload);
        }
        send.send_payload(payload).await?;
    }
    if hasher.is_some_and(|hasher| hasher.finish() != sums) {
        reader.found_damaged().await;
        tracing::error!(%chunk, %epoch, "a stored copy is damaged and is not sent");
        return Err(CopyError::Source(Refusal::ChunkDamaged));
    }
    Ok(send.send_message(&WriteTrailer { sums }).await?)
}
