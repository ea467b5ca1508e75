//! Sends a chunk to one other storage node while the client is still uploading it.
//!
//! The first storage node (the primary) receives the chunk from the client. For each other replica, a task sends the
//! data on. The primary puts the data into a buffer of [`FORWARD_BUFFER_BYTES`], so it does not wait for the network.
//! Dropping a [`Forward`] resets the stream to the replica, so a replica never stores an incomplete chunk.
//!
//! The task fails if the replica is silent. It passes the replica's reports of progress on to the client.

use super::{STALL, already_held, send_and_listen};
use crate::storage::storage_node::{StorageNode, destination};
use bytes::Bytes;
use dfs_core::checksum::ChunkSums;
use dfs_core::id::NodeId;
use dfs_core::limit::FORWARD_BUFFER_BYTES;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::chunk::{ReplicaWritten, WriteAnswer, WriteReplica, WriteTrailer};
use dfs_transport::connection::PeerConnection;
use dfs_transport::exchange::{CallError, ReceiveHalf, SendHalf, TransferLimits};
use dfs_transport::world::OwnedTask;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;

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

/// A chunk that a client sends, as its replicas get it.
#[derive(Clone)]
pub struct ForwardedChunk {
    /// The request to each replica.
    pub request: WriteReplica,
    /// If true, the chunk must fit into the buffer, and is sent with the request.
    pub is_eager: bool,
    /// How long a replica may be silent.
    pub patience: Duration,
    /// The connection of the client.
    pub client: PeerConnection,
}

impl Forward {
    /// Starts to send a chunk to `replica`. Its progress is sent to `events`, together with `place`, the index of the
    /// replica in the client's request.
    #[must_use]
    pub fn open(
        node: &StorageNode,
        replica: NodeAddress,
        chunk: ForwardedChunk,
        place: usize,
        events: Events,
    ) -> Forward {
        let (sender, pieces) = mpsc::unbounded_channel();
        let room = Arc::new(Semaphore::new(FORWARD_BUFFER_BYTES));
        let (sending_node, space_of_task) = (node.clone(), room.clone());
        let task = node.scope.spawn_request(async move {
            let sent = if chunk.is_eager {
                send_eagerly(&sending_node, replica, &chunk, pieces).await
            } else {
                let accepted = || drop(events.send((place, ForwardEvent::Accepted)));
                send(&sending_node, replica, &chunk, accepted, pieces, &space_of_task).await
            };
            let event = match sent {
                Ok(written) => ForwardEvent::Durable(written),
                Err(error) => ForwardEvent::Failed(error),
            };
            let _ = events.send((place, event));
            space_of_task.close();
        });
        Forward { node: replica.node, accepted: false, pieces: sender, room, task: task.owned() }
    }

    /// Adds data to the buffer. Waits while the buffer is full.
    pub async fn push(&self, payload: Bytes) {
        let bytes = u32::try_from(payload.len().min(FORWARD_BUFFER_BYTES)).unwrap_or(u32::MAX);
        // If the task has ended, the primary will receive the reason from `events`.
        if let Ok(permit) = self.room.acquire_many(bytes).await {
            permit.forget();
            let _ = self.pieces.send(Piece::Payload(payload));
        }
    }

    /// Sends the checksums after the last data. The primary calls this once it has verified them.
    pub fn complete(&self, sums: ChunkSums) {
        let _ = self.pieces.send(Piece::Trailer(sums, Instant::now()));
    }
}

/// Sends the request to a replica.
async fn offer(
    node: &StorageNode,
    replica: NodeAddress,
    chunk: &ForwardedChunk,
) -> Result<(SendHalf, ReceiveHalf), CallError> {
    let limits = TransferLimits { silence: chunk.patience, stall: STALL };
    let (send, mut receive) =
        node.peers.open_transfer(&destination(replica), &chunk.request, limits, STALL).await?.into_split();
    receive.share_progress_with(chunk.client.clone());
    Ok((send, receive))
}

/// Sends the request and the whole chunk, and only then reads what the replica has answered.
async fn send_eagerly(
    node: &StorageNode,
    replica: NodeAddress,
    chunk: &ForwardedChunk,
    mut pieces: mpsc::UnboundedReceiver<Piece>,
) -> Result<ReplicaWritten, CallError> {
    let mut payload = Vec::new();
    let sums = loop {
        match pieces.recv().await.ok_or(CallError::Broken)? {
            Piece::Payload(piece) => payload.push(piece),
            Piece::Trailer(sums, _) => break sums,
        }
    };
    let (mut send, mut receive) = offer(node, replica, chunk).await?;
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

/// Sends the request, calls `accepted` when the replica has answered, and then sends the pieces as they come.
async fn send(
    node: &StorageNode,
    replica: NodeAddress,
    chunk: &ForwardedChunk,
    accepted: impl FnOnce(),
    mut pieces: mpsc::UnboundedReceiver<Piece>,
    room: &Semaphore,
) -> Result<ReplicaWritten, CallError> {
    let (mut send, mut receive) = offer(node, replica, chunk).await?;
    let held = already_held(&mut receive).await?;
    accepted();
    let mut due = None;
    let sending = async {
        loop {
            // Without a next piece, the primary has given up and dropped the `Forward`.
            match pieces.recv().await.ok_or(CallError::Broken)? {
                Piece::Payload(payload) => {
                    let bytes = payload.len();
                    send.send_payload(payload).await?;
                    room.add_permits(bytes);
                }
                Piece::Trailer(sums, since) => {
                    due = Some(since);
                    return send.send_message(&WriteTrailer { sums }).await;
                }
            }
        }
    };
    let written = match held {
        Some(_) => {
            drop(sending);
            receive.receive_message().await?
        }
        None => send_and_listen(sending, |error| *error == CallError::Broken, receive.receive_message()).await?,
    };
    due.inspect(|due| node.record_latency(replica, due.elapsed()));
    send.finish()?;
    Ok(written)
}
