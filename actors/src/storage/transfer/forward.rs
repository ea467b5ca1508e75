//! Sends a chunk to one other storage node while the client is still uploading it.
//!
//! The first storage node (the primary) receives the chunk from the client. For each other replica,
//! a task sends the data on. The primary puts the data into a buffer of [`FORWARD_BUFFER_BYTES`],
//! so it does not wait for the network. Dropping a [`Forward`] resets the stream to the replica, so
//! a replica never stores an incomplete chunk.
//!
//! The task fails if the replica is silent. It relays the replica's progress reports to the client.

use super::{STALL, already_held, send_and_listen};
use crate::storage::storage_node::{StorageNode, destination};
use bytes::Bytes;
use dfs_core::limit::FORWARD_BUFFER_BYTES;
use dfs_core::types::checksum::ChunkSums;
use dfs_core::types::id::NodeId;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::chunk::{ReplicaWritten, WriteAnswer, WriteReplica, WriteTrailer};
use dfs_transport::connection::PeerConnection;
use dfs_transport::exchange::{CallError, ReceiveHalf, SendHalf, TransferLimits};
use dfs_transport::world::OwnedTask;
use std::sync::{Arc, OnceLock};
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

/// The channel on which forwarding tasks report their progress to the primary.
///
/// Each event comes with the replica's index in the client's request.
pub type Events = mpsc::UnboundedSender<(usize, ForwardEvent)>;

/// An item in a forwarding task's buffer: chunk data, or the checksums that follow it.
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
    /// How long the primary has waited for space in the buffer.
    pub delay: Duration,
    link: Arc<ReplicaLink>,
    #[allow(dead_code, reason = "held: the task ends, and its stream is reset, with the forward")]
    task: OwnedTask<()>,
}

/// What a [`Forward`] shares with its task.
struct ReplicaLink {
    /// The free space in the buffer, as one permit per byte.
    buffer_space: Semaphore,
    /// The connection to the replica, once a chunk that is not eager has been offered on it.
    connection: OnceLock<PeerConnection>,
}

/// Describes how to forward a client's chunk. It is the same for all replicas.
#[derive(Clone)]
pub struct ForwardedChunk {
    /// The request to each replica.
    pub request: WriteReplica,
    /// Send the data without waiting for the replica to accept. The chunk must fit in the buffer.
    pub is_eager: bool,
    /// How long a replica may be silent.
    pub patience: Duration,
    /// The client's connection.
    pub client: PeerConnection,
}

impl Forward {
    /// Starts a task that sends a chunk to `replica`.
    ///
    /// The task reports its progress to `events`, tagged with `index`, the replica's index in the
    /// client's request.
    #[must_use]
    pub fn open(
        node: &StorageNode,
        replica: NodeAddress,
        chunk: ForwardedChunk,
        index: usize,
        events: Events,
    ) -> Forward {
        let (sender, pieces) = mpsc::unbounded_channel();
        let link = Arc::new(ReplicaLink {
            buffer_space: Semaphore::new(FORWARD_BUFFER_BYTES),
            connection: OnceLock::new(),
        });

        let sending_node = node.clone();
        let task_link = link.clone();
        let task = node.scope.spawn_request(async move {
            let outcome = if chunk.is_eager {
                send_eagerly(&sending_node, replica, &chunk, pieces).await
            } else {
                let on_accept = || drop(events.send((index, ForwardEvent::Accepted)));
                send_streaming(&sending_node, replica, &chunk, on_accept, pieces, &task_link).await
            };

            let event = match outcome {
                Ok(written) => ForwardEvent::Durable(written),
                Err(error) => ForwardEvent::Failed(error),
            };
            let _ = events.send((index, event));

            // Wake the primary if it is waiting for buffer space.
            task_link.buffer_space.close();
        });

        Forward {
            node: replica.node,
            accepted: false,
            pieces: sender,
            delay: Duration::ZERO,
            link,
            task: task.owned(),
        }
    }

    /// Adds data to the buffer. Waits while the buffer is full.
    pub async fn push(&self, payload: Bytes) {
        // Take one permit per byte, capped at the buffer's size so that a large payload cannot wait
        // forever.
        let bytes = u32::try_from(payload.len().min(FORWARD_BUFFER_BYTES)).unwrap_or(u32::MAX);
        // This fails if the task has ended. The primary then learns the reason from `events`.
        if let Ok(permit) = self.link.buffer_space.acquire_many(bytes).await {
            // The sending task returns the permits once it has sent the data.
            permit.forget();
            let _ = self.pieces.send(Piece::Payload(payload));
        }
    }

    /// Waits until no transfer to the replica, of any chunk, has made progress for `limit`.
    ///
    /// Returns at once if there is no connection yet.
    pub fn stalled(&self, limit: Duration) -> impl Future<Output = ()> + use<> {
        let link = self.link.clone();
        async move {
            if let Some(connection) = link.connection.get() {
                connection.stalled(limit).await;
            }
        }
    }

    /// Sends the checksums after the last data. The primary calls this once it has verified them.
    pub fn complete(&self, sums: ChunkSums) {
        let _ = self.pieces.send(Piece::Trailer(sums, Instant::now()));
    }
}

/// Opens a stream to a replica, and sends the write request on it.
async fn offer(
    node: &StorageNode,
    replica: NodeAddress,
    chunk: &ForwardedChunk,
) -> Result<(SendHalf, ReceiveHalf), CallError> {
    let limits = TransferLimits { silence: chunk.patience, stall: STALL };
    let (send, mut receive) = node
        .peers
        .open_transfer(&destination(replica), &chunk.request, limits, STALL)
        .await?
        .into_split();
    // Count the replica's progress as progress of the client's upload, which then does not time
    // out.
    receive.share_progress_with(chunk.client.clone());
    Ok((send, receive))
}

/// Sends the request and the whole chunk, and only then reads the replica's answer.
async fn send_eagerly(
    node: &StorageNode,
    replica: NodeAddress,
    chunk: &ForwardedChunk,
    mut pieces: mpsc::UnboundedReceiver<Piece>,
) -> Result<ReplicaWritten, CallError> {
    // Collect the whole chunk first.
    let mut payload = Vec::new();
    let sums = loop {
        match pieces.recv().await.ok_or(CallError::Broken)? {
            Piece::Payload(piece) => payload.push(piece),
            Piece::Trailer(sums, _) => break sums,
        }
    };

    let (mut send, mut receive) = offer(node, replica, chunk).await?;
    let start = Instant::now();
    let sending = async {
        for piece in payload {
            send.send_payload(piece).await?;
        }
        send.send_message(&WriteTrailer { sums }).await?;
        send.finish()
    };
    // Ignore send errors: if the replica stopped the stream, its answer gives the reason.
    let _ = sending.await;

    // Skip the keep-alives and the answer to the request. The confirmation comes next.
    while let WriteAnswer::Waiting = receive.receive_message().await? {}
    let confirmation = receive.receive_message().await?;
    node.record_latency(replica, start.elapsed());
    Ok(confirmation)
}

/// Sends the request, waits for the replica to accept, and then streams pieces as they arrive.
async fn send_streaming(
    node: &StorageNode,
    replica: NodeAddress,
    chunk: &ForwardedChunk,
    on_accept: impl FnOnce(),
    mut pieces: mpsc::UnboundedReceiver<Piece>,
    link: &ReplicaLink,
) -> Result<ReplicaWritten, CallError> {
    let (mut send, mut receive) = offer(node, replica, chunk).await?;
    let _ = link.connection.set(receive.connection().clone());
    let existing_checksum = already_held(&mut receive).await?;
    on_accept();

    // The replica's latency counts from the moment that the primary had the whole chunk.
    let mut latency_start = None;
    let sending = async {
        loop {
            // The channel closes if the primary abandons the write and drops the `Forward`.
            match pieces.recv().await.ok_or(CallError::Broken)? {
                Piece::Payload(payload) => {
                    let bytes = payload.len();
                    send.send_payload(payload).await?;
                    link.buffer_space.add_permits(bytes);
                }
                Piece::Trailer(sums, completion_time) => {
                    latency_start = Some(completion_time);
                    return send.send_message(&WriteTrailer { sums }).await;
                }
            }
        }
    };

    let confirmation = match existing_checksum {
        // The replica already has the chunk, so only wait for its confirmation.
        Some(_) => {
            drop(sending);
            receive.receive_message().await?
        }
        None => {
            send_and_listen(sending, |error| *error == CallError::Broken, receive.receive_message())
                .await?
        }
    };

    if let Some(start) = latency_start {
        node.record_latency(replica, start.elapsed());
    }
    send.finish()?;
    Ok(confirmation)
}
