//! Copies a stored chunk to another node, to complete an upload's replication.
//!
//! This node checks the CRC of every block that it reads, and the target checks every block that it
//! receives.

use super::{LIMITS, STALL, already_held, on_disk, send_and_listen};
use crate::storage::storage_node::{StorageNode, destination};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{ChunkId, Epoch};
use dfs_core::wire::NodeAddress;
use dfs_core::wire::chunk::{CopyPermit, ReplicaWritten, WriteReplica, WriteTrailer};
use dfs_engine::chunk_store::ChunkReader;
use dfs_transport::connection::PeerConnection;
use dfs_transport::exchange::{CallError, SendHalf};
use std::time::Duration;
use tokio::time::sleep;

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

    let reader = on_disk(node, node.store.read(chunk, epoch)).await.map_err(CopyError::Source)?;
    let sums = reader.sums().clone();
    let checksum = sums.checksum();

    let request = WriteReplica { chunk, epoch, length: sums.length, permit };
    let (mut send, mut receive) =
        node.peers.open_transfer(&destination(target), &request, LIMITS, STALL).await?.into_split();
    if let Some(waiting_client) = waiting_client {
        receive.share_progress_with(waiting_client.clone());
    }

    let confirmation: ReplicaWritten = match already_held(&mut receive).await? {
        // The target already has the chunk, so nothing is sent.
        Some(target_checksum) if target_checksum == checksum => receive.receive_message().await?,
        // The target already has different data under this chunk's id.
        Some(_) => return Err(CopyError::Conflict),
        None => {
            let is_broken =
                |error: &CopyError| matches!(error, CopyError::Target(CallError::Broken));
            let sending = send_chunk(node, &reader, &mut send);
            send_and_listen(sending, is_broken, receive.receive_message()).await?
        }
    };

    send.finish()?;
    if confirmation.checksum == checksum { Ok(confirmation) } else { Err(CopyError::Conflict) }
}

/// Sends the bytes of a chunk, followed by its checksums.
async fn send_chunk(
    node: &StorageNode,
    reader: &ChunkReader,
    send: &mut SendHalf,
) -> Result<(), CopyError> {
    let sums = reader.sums().clone();

    let mut offset = 0;
    while offset < sums.length {
        let payload =
            on_disk(node, reader.read(offset, sums.length)).await.map_err(CopyError::Source)?;
        offset += payload.len() as u32;
        send.send_payload(payload).await?;
    }

    Ok(send.send_message(&WriteTrailer { sums }).await?)
}
