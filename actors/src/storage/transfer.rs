//! Transfers: tasks that receive, store and send chunks.
//!
//! The `ChunkStoreActor` starts one task for each transfer. The task moves the bytes between a network stream and the
//! chunk store. The bytes never pass through the mailbox of an actor.
//!
//! - [`primary_write`]: stores a chunk from a client and forwards the chunk to the other replicas.
//! - [`forward`]: sends the chunk from the first storage node (the primary) to one of the others.
//! - [`replica_write`]: stores a chunk that another storage node sends.
//! - [`copy`]: sends a stored chunk to another storage node.
//! - [`read`]: sends the bytes of a stored chunk to a client.
//! - [`read_back`]: verifies the checksum of a stored chunk.
//! - [`rebuild`]: computes shards of a stripe from others.
//! - [`check`]: verifies stored chunks for a client.
//! - [`held`]: lists which chunks are stored here, so that an interrupted upload can resume.
//!
//! No transfer has a deadline. It fails if its peer is silent or makes no progress, or if the own disk does not respond.

pub mod check;
pub mod copy;
pub mod forward;
pub mod held;
pub mod primary_write;
pub mod read;
pub mod read_back;
pub mod rebuild;
pub mod replica_write;

use crate::storage::storage_node::StorageNode;
use dfs_core::checksum::Digest;
use dfs_core::limit::{DISK_WAIT_MS, TRANSFER_STALL_MS};
use dfs_core::refusal::Refusal;
use dfs_core::wire::chunk::WriteAnswer;
use dfs_transport::exchange::{CallError, ReceiveHalf, TransferLimits};
use std::time::Duration;

/// How long a transfer may make no progress.
const STALL: Duration = Duration::from_millis(TRANSFER_STALL_MS);
/// The limits of a transfer that nobody can move to another node. QUIC alone is not enough: if this process was suspended, it
/// takes the pause for a slow network, and notices much later than usual that the peer has given up (RFC 9000, section 10.1).
const LIMITS: TransferLimits = TransferLimits { silence: STALL, stall: STALL };

/// The reason why a transfer failed.
#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    /// This node refuses the transfer. The other side receives the reason.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The other side disconnected, was too slow or sent invalid data. No reply is sent.
    #[error(transparent)]
    Lost(#[from] CallError),
}

/// Waits for an operation of the own disk, so that keep-alives do not keep a peer waiting for ever.
async fn on_disk<T, E: Into<Refusal>>(
    node: &StorageNode,
    operation: impl Future<Output = Result<T, E>>,
) -> Result<T, Refusal> {
    let done = node.scope.timeout(Duration::from_millis(DISK_WAIT_MS), operation).await;
    done.map_err(|_| Refusal::DeadlineExceeded)?.map_err(Into::into)
}

/// Sends the bytes of a chunk while it waits for the replica's reply, so that its keep-alives and its refusal are seen.
async fn send_and_listen<T, E: From<CallError>>(
    sending: impl Future<Output = Result<(), E>>,
    is_broken: impl Fn(&E) -> bool,
    listening: impl Future<Output = Result<T, CallError>>,
) -> Result<T, E> {
    let mut listening = std::pin::pin!(listening);
    tokio::select! {
        biased;
        sent = sending => match sent {
            Ok(()) => Ok(listening.await?),
            // A replica that refuses a chunk stops the transfer, and sends the reason.
            Err(error) if is_broken(&error) => Err(listening.await.err().map_or(error, E::from)),
            Err(error) => Err(error),
        },
        reply = &mut listening => Ok(reply?),
    }
}

/// Waits until a replica replies to an offered chunk. Returns the checksum if the replica already has the chunk, or
/// `None` if the data must be sent.
async fn already_held(exchange: &mut ReceiveHalf) -> Result<Option<Digest>, CallError> {
    loop {
        match exchange.receive_message().await? {
            WriteAnswer::Waiting => {}
            WriteAnswer::Send => return Ok(None),
            WriteAnswer::Held { checksum } => return Ok(Some(checksum)),
        }
    }
}
