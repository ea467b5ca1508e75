//! Copies a stored chunk to another node, for repair or to complete an upload's replication.
//!
//! This node checks the CRC of every block that it reads, and the target checks every block that it
//! receives. For repair, both nodes also compare the checksum of the whole chunk with the one in
//! the cluster's metadata, even if the target already has the chunk. The target then reads the
//! stored chunk back from disk.

use super::read_back::read_back;
use super::rebuild::ComputedChunk;
use super::{LIMITS, STALL, already_held, on_disk, send_and_listen};
use crate::storage::storage_node::{StorageNode, destination};
use dfs_core::limit::DISK_PIECE_BYTES;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::checksum::ChunkHasher;
use dfs_core::types::id::{ChunkId, Epoch};
use dfs_core::wire::NodeAddress;
use dfs_core::wire::chunk::{CopyPermit, ReplicaWritten, WriteReplica, WriteTrailer};
use dfs_engine::chunk_store::ChunkReader;
use dfs_transport::connection::PeerConnection;
use dfs_transport::exchange::{CallError, SendHalf};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The pause before retrying on the ordinary connection, after large packets failed.
///
/// The target needs this time to abandon the interrupted write. Until then, it would refuse the
/// same chunk.
const REROUTE_WAIT: Duration = Duration::from_millis(100);

/// A local chunk to copy to another storage node.
#[derive(Clone, Debug)]
pub struct CopyJob {
    /// The chunk to copy.
    pub chunk: ChunkId,
    /// The number of the placement (the choice of storage nodes) for which the chunk was written.
    pub epoch: Epoch,
    /// The storage node that receives the copy.
    pub target: NodeAddress,
    /// Authorizes the write on the target.
    ///
    /// For repair, it contains the chunk's checksum from the metadata, and both nodes verify their
    /// whole replicas against it.
    pub permit: CopyPermit,
}

/// The reason why a chunk could not be copied to another node.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// This node does not have the chunk, or cannot read it.
    #[error("the source cannot read the chunk: {0}")]
    Source(Refusal),
    /// The target node refused the chunk, or the connection failed.
    #[error("the target did not accept the chunk: {0}")]
    Target(#[from] CallError),
    /// The target node has different data for the same chunk.
    #[error("the target holds different data for this chunk and epoch")]
    Conflict,
    /// The chunk that this node rebuilt from its stripe does not have the expected checksum.
    #[error("the chunk rebuilt from its stripe has the wrong checksum")]
    Disagrees,
}

/// Copies a chunk from this node to another one.
///
/// Returns the target's confirmation once the chunk is durable there. If a client waits for the
/// copy, pass its connection as `waiting_client`: the copy's progress then counts as progress on
/// that connection.
pub async fn copy_to(
    node: &StorageNode,
    job: CopyJob,
    waiting_client: Option<&PeerConnection>,
) -> Result<ReplicaWritten, CopyError> {
    let mut may_retry = true;
    loop {
        match copy_once(node, job.clone(), waiting_client).await {
            // If the network path cannot carry large packets, retry once on the ordinary
            // connection.
            Err(CopyError::Target(CallError::Rerouted)) if may_retry => {
                may_retry = false;
                sleep(REROUTE_WAIT).await;
            }
            outcome => return outcome,
        }
    }
}

/// Makes one attempt to copy a local chunk to the job's target, and returns its confirmation.
async fn copy_once(
    node: &StorageNode,
    job: CopyJob,
    waiting_client: Option<&PeerConnection>,
) -> Result<ReplicaWritten, CopyError> {
    let CopyJob { chunk, epoch, target, permit } = job;
    let expected_checksum = permit.expected();
    let start = Instant::now();

    let reader = on_disk(node, node.store.read(chunk, epoch)).await.map_err(CopyError::Source)?;
    let sums = reader.sums().clone();
    let checksum = sums.checksum();
    if expected_checksum.is_some_and(|expected_checksum| expected_checksum != checksum) {
        tracing::error!(
            %chunk,
            %epoch,
            %checksum,
            expected = ?expected_checksum,
            "a stored copy has the wrong checksum"
        );
        return Err(CopyError::Source(Refusal::ChunkDamaged));
    }

    let request = WriteReplica { chunk, epoch, length: sums.length, permit };
    let (mut send, mut receive) =
        node.peers.open_transfer(&destination(target), &request, LIMITS, STALL).await?.into_split();
    if let Some(waiting_client) = waiting_client {
        receive.share_progress_with(waiting_client.clone());
    }

    let confirmation: ReplicaWritten = match already_held(&mut receive).await? {
        // The target already has the chunk, so nothing is sent. For repair, still verify the local
        // replica, because the leader needs to know that both are intact.
        Some(target_checksum) if target_checksum == checksum => {
            if let Some(expected_checksum) = expected_checksum {
                on_disk(node, read_back(node, chunk, epoch, expected_checksum))
                    .await
                    .map_err(CopyError::Source)?;
            }
            receive.receive_message().await?
        }
        // The target already has different data under this chunk's id.
        Some(_) => return Err(CopyError::Conflict),
        None => {
            let is_broken =
                |error: &CopyError| matches!(error, CopyError::Target(CallError::Broken));
            let sending = send_chunk(node, &request, &reader, &mut send);
            let confirmation =
                send_and_listen(sending, is_broken, receive.receive_message()).await?;
            if matches!(request.permit, CopyPermit::Order { .. }) {
                node.traffic.lock().repairs.record(sums.length, start.elapsed());
            }
            confirmation
        }
    };

    send.finish()?;
    if confirmation.checksum == checksum { Ok(confirmation) } else { Err(CopyError::Conflict) }
}

/// Sends a shard that was rebuilt in memory to the job's target, unless the target already has it.
///
/// Returns the target's confirmation once the shard is durable there.
pub async fn send_computed(
    node: &StorageNode,
    job: CopyJob,
    computed_chunk: &ComputedChunk,
) -> Result<ReplicaWritten, CopyError> {
    let CopyJob { chunk, epoch, target, permit } = job;
    let ComputedChunk { bytes, sums } = computed_chunk;
    let start = Instant::now();

    let request = WriteReplica { chunk, epoch, length: sums.length, permit };
    let (mut send, mut receive) =
        node.peers.open_transfer(&destination(target), &request, LIMITS, STALL).await?.into_split();

    let confirmation: ReplicaWritten = match already_held(&mut receive).await? {
        // The target already has the shard. The checksum in its confirmation is compared below.
        Some(_) => receive.receive_message().await?,
        None => {
            let sending = async {
                for piece in bytes.chunks(DISK_PIECE_BYTES) {
                    send.send_payload(bytes.slice_ref(piece)).await?;
                }
                send.send_message(&WriteTrailer { sums: sums.clone() }).await
            };
            let confirmation = send_and_listen(
                sending,
                |error| matches!(error, CallError::Broken),
                receive.receive_message(),
            )
            .await?;
            node.traffic.lock().repairs.record(sums.length, start.elapsed());
            confirmation
        }
    };

    send.finish()?;
    if confirmation.checksum == sums.checksum() {
        Ok(confirmation)
    } else {
        Err(CopyError::Conflict)
    }
}

/// Sends the bytes of a chunk, followed by its checksums.
///
/// For repair, it also hashes the bytes. If they are damaged, it withholds the checksums, so the
/// target does not store the chunk.
async fn send_chunk(
    node: &StorageNode,
    request: &WriteReplica,
    reader: &ChunkReader,
    send: &mut SendHalf,
) -> Result<(), CopyError> {
    let WriteReplica { chunk, epoch, .. } = request;
    let sums = reader.sums().clone();
    let is_repair = request.permit.expected().is_some();
    let mut hasher = if is_repair { Some(ChunkHasher::new()) } else { None };

    let mut offset = 0;
    while offset < sums.length {
        let payload =
            on_disk(node, reader.read(offset, sums.length)).await.map_err(CopyError::Source)?;
        offset += payload.len() as u32;
        if let Some(hasher) = &mut hasher {
            hasher.update(&payload);
        }
        send.send_payload(payload).await?;
    }

    if hasher.is_some_and(|hasher| hasher.finish() != sums) {
        reader.found_damaged().await;
        tracing::error!(%chunk, %epoch, "a stored copy is damaged and was not sent");
        return Err(CopyError::Source(Refusal::ChunkDamaged));
    }

    Ok(send.send_message(&WriteTrailer { sums }).await?)
}
