//! Sends a chunk to one other storage node while the client is still uploading it.
//!
//! The first storage node (the primary) receives the chunk from the client. For each other replica, a task sends the
//! data on. The primary puts the data into a buffer of [`FORWARD_BUFFER_BYTES`], so it does not wait for the network.
//! Dropping a [`Forward`] resets the stream to the replica, so a replica never stores an incomplete chunk.

use super::already_held;
use crate::storage_node::{StorageNode, destination};
use bytes::Bytes;
use dfs_core::checksum::ChunkSums;
use dfs_core::id::NodeId;
use dfs_core::limit::FORWARD_BUFFER_BYTES;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::chunk::{ReplicaWritten, WriteAnswer, WriteReplica, WriteTrailer};
use dfs_transport::exchange::CallError;
use dfs_transport::peers::ConnectionClass;
use dfs_transport::world::OwnedTask;
use std::sync::Arc;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, timeout_at};

/// The progress of sending a chunk to one replica.
#[derive(Debug)]
pub enum ForwardEvent {
    /// The replica is ready to receive the chunk, or already has it.
    Accepted,
    /// The replica has stored the chunk safely on disk.
    Durable(ReplicaWritten),
    /// The replica refused the chunk, or the connection failed.
    Failed(CallError),
}

/// The channel on which the tasks that send a chunk to the replicas report their progress to the primary. The number is
/// the replica's index in the client's request.
pub type Events = mpsc::UnboundedSender<(usize, ForwardEvent)>;

/// What the primary passes to the task that sends a chunk to a replica: the data, and the checksums at the end.
enum Piece {
    Payload(Bytes),
    /// The checksums of the chunk, and the time from which the latency of the replica is measured.
    Trailer(ChunkSums, Instant),
}

/// Sends one chunk to one replica. Dropping this value cancels the transfer.
pub struct Forward {
    /// The storage node that receives the chunk.
    pub node: NodeId,
    /// True once the replica is ready to receive the chunk, or already has it.
    pub accepted: bool,
    pieces: mpsc::UnboundedSender<Piece>,
    /// The free space in the buffer, as one permit per byte. It limits the data in `pieces`.
    room: Arc<Semaphore>,
    #[allow(dead_code, reason = "held: the task ends, and its stream is reset, with the forward")]
    task: OwnedTask<()>,
}

/// The buffer stayed full for too long, because the replica receives too slowly.
#[derive(Debug)]
pub struct Stalled;

impl Forward {
    /// Starts to send a chunk to `replica`. Its progress is sent to `events`, together with `place`, the index of the
    /// replica in the client's request. If `is_eager` is true, the chunk must fit into the buffer, and is sent with the request.
    #[must_use]
    pub fn open(
        node: &StorageNode,
        replica: NodeAddress,
        request: WriteReplica,
        is_eager: bool,
        deadline: Instant,
        place: usize,
        events: Events,
    ) -> Forward {
        let (sender, pieces) = mpsc::unbounded_channel();
        let room = Arc::new(Semaphore::new(FORWARD_BUFFER_BYTES));
        let (sending_node, room_of_task) = (node.clone(), room.clone());
        let task = node.scope.spawn(async move {
            let sent = if is_eager {
                send_eagerly(&sending_node, replica, &request, deadline, pieces).await
            } else {
                send(&sending_node, replica, &request, deadline, place, &events, pieces, &room_of_task).await
            };
            let event = match sent {
                Ok(written) => ForwardEvent::Durable(written),
                Err(error) => ForwardEvent::Failed(error),
            };
            let _ = events.send((place, event));
        });
        Forward { node: replica.node, accepted: false, pieces: sender, room, task: task.owned() }
    }

    /// Adds data to the buffer. If the buffer is full, waits for space until the time `patience`, and then fails.
    pub async fn push(&self, payload: Bytes, patience: Instant) -> Result<(), Stalled> {
        let bytes = u32::try_from(payload.len().min(FORWARD_BUFFER_BYTES)).unwrap_or(u32::MAX);
        match timeout_at(patience, self.room.acquire_many(bytes)).await {
            Ok(Ok(permit)) => permit.forget(),
            // The semaphore is never closed, so this is always a timeout.
            Ok(Err(_)) | Err(_) => return Err(Stalled),
        }
        // If the task has ended, the primary will receive the reason from `events`.
        let _ = self.pieces.send(Piece::Payload(payload));
        Ok(())
    }

    /// Sends the checksums after the last data. The primary calls this once it has verified them.
    pub fn complete(&self, sums: ChunkSums) {
        let _ = self.pieces.send(Piece::Trailer(sums, Instant::now()));
    }
}

/// Sends the request and the whole chunk, and only then reads what the replica has answered.
async fn send_eagerly(
    node: &StorageNode,
    replica: NodeAddress,
    request: &WriteReplica,
    deadline: Instant,
    mut pieces: mpsc::UnboundedReceiver<Piece>,
) -> Result<ReplicaWritten, CallError> {
    let mut payload = Vec::new();
    let sums = loop {
        match pieces.recv().await.ok_or(CallError::Broken)? {
            Piece::Payload(piece) => payload.push(piece),
            Piece::Trailer(sums, _) => break sums,
        }
    };
    let (mut send, mut receive) =
        node.peers.open(&destination(replica), ConnectionClass::Bulk, request, deadline).await?.into_split();
    let due = Instant::now();
    let sending = async {
        for piece in payload {
            send.send_payload(piece).await?;
        }
        send.send_message(&WriteTrailer { sums }).await?;
        send.finish()
    };
    // If the replica does not want the bytes, its answer says why.
    let _ = sending.await;
    while let WriteAnswer::Waiting = receive.receive_message().await? {}
    let written = receive.receive_message().await?;
    node.record_latency(replica, due.elapsed());
    Ok(written)
}

#[allow(clippy::too_many_arguments, reason = "it is the body of one task, and these are all it captures")]
async fn send(
    node: &StorageNode,
    replica: NodeAddress,
    request: &WriteReplica,
    deadline: Instant,
    place: usize,
    events: &Events,
    mut pieces: mpsc::UnboundedReceiver<Piece>,
    room: &Semaphore,
) -> Result<ReplicaWritten, CallError> {
    let mut exchange = node.peers.open(&destination(replica), ConnectionClass::Bulk, request, deadline).await?;
    let held = already_held(&mut exchange).await?;
    let _ = events.send((place, ForwardEvent::Accepted));
    while let Some(piece) = pieces.recv().await {
        match (piece, held) {
            (Piece::Payload(payload), None) => {
                let bytes = payload.len();
                exchange.send_payload(payload).await?;
                room.add_permits(bytes);
            }
            (Piece::Trailer(sums, due), None) => {
                exchange.send_message(&WriteTrailer { sums }).await?;
                let written: ReplicaWritten = exchange.receive_message().await?;
                node.record_latency(replica, due.elapsed());
                exchange.finish().await?;
                return Ok(written);
            }
            (Piece::Payload(payload), Some(_)) => room.add_permits(payload.len()),
            (Piece::Trailer(..), Some(_)) => {
                let written = exchange.receive_message().await?;
                exchange.finish().await?;
                return Ok(written);
            }
        }
    }
    // The primary has given up and dropped the [`Forward`].
    Err(CallError::Broken)
}
