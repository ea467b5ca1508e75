//! Transfers: tasks that receive, store and send chunks.
//!
//! The `TransferServer` starts one task for each transfer. The task moves the bytes between a
//! network stream and the chunk store. The bytes never pass through the mailbox of an actor.
//!
//! - [`primary_write`]: stores a chunk from a client and forwards the chunk to the other replicas.
//! - [`forward`]: sends the chunk from the first storage node (the primary) to one of the others.
//! - [`replica_write`]: stores a chunk that a primary sends.
//! - [`copy`]: sends a stored chunk to a replica that missed its upload.
//! - [`ordered_copy`]: sends the chunks of a repair order to another storage node.
//! - [`ordered_write`]: stores the chunks of a repair order.
//! - [`read`]: sends the bytes of a stored chunk to a client.
//! - [`read_back`]: verifies the checksum of a stored chunk.
//! - [`read_ranges`]: sends only the permitted ranges of a chunk to a client.
//! - [`rebuild`]: computes shards of a stripe from others.
//! - [`check`]: verifies stored chunks for a client.
//! - [`journal`]: stores the records of a mount's journal, and lists them for a replay.
//! - [`held`]: lists which chunks are stored here, so that an interrupted upload can resume.
//!
//! Transfers have no deadline. A transfer fails if its peer is silent or makes no progress, or if
//! the local disk hangs.

pub mod check;
pub mod copy;
pub mod forward;
pub mod held;
pub mod journal;
pub mod ordered_copy;
pub mod ordered_write;
pub mod primary_write;
pub mod read;
pub mod read_back;
pub mod read_ranges;
pub mod rebuild;
pub mod replica_write;

use crate::storage::storage_node::StorageNode;
use dfs_core::limit::{DISK_WAIT_MS, TRANSFER_STALL_MS};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::checksum::Digest;
use dfs_core::wire::chunk::WriteAnswer;
use dfs_transport::exchange::{CallError, ReceiveHalf, TransferLimits};
use std::time::Duration;

/// How long a transfer may make no progress.
const STALL: Duration = Duration::from_millis(TRANSFER_STALL_MS);
/// The timeouts of a transfer that cannot fail over to another node.
///
/// QUIC's idle timeout is not enough. If this process was suspended, QUIC mistakes the pause for a
/// slow network, and takes much longer than usual to notice that the peer is gone (RFC 9000,
/// section 10.1).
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

/// Runs an operation on the local disk with a timeout.
///
/// Without it, a hung disk would make the peer wait forever, because the peer still receives
/// keep-alives.
async fn on_disk<T, E: Into<Refusal>>(
    node: &StorageNode,
    operation: impl Future<Output = Result<T, E>>,
) -> Result<T, Refusal> {
    match node.scope.timeout(Duration::from_millis(DISK_WAIT_MS), operation).await {
        Ok(outcome) => outcome.map_err(Into::into),
        Err(_) => Err(Refusal::DeadlineExceeded),
    }
}

/// Sends a chunk to a replica, and listens for its reply at the same time.
///
/// Listening early lets this node see the replica's keep-alives, or its refusal. `is_broken`
/// recognizes the send error that means a broken stream.
async fn send_and_listen<T, E: From<CallError>>(
    sending: impl Future<Output = Result<(), E>>,
    is_broken: impl Fn(&E) -> bool,
    listening: impl Future<Output = Result<T, CallError>>,
) -> Result<T, E> {
    let mut listening = std::pin::pin!(listening);

    tokio::select! {
        biased;
        send_result = sending => match send_result {
            Ok(()) => Ok(listening.await?),
            // A replica that refuses a chunk stops the stream and sends the reason. Prefer that
            // reason to the send error.
            Err(error) if is_broken(&error) => Err(listening.await.err().map_or(error, E::from)),
            Err(error) => Err(error),
        },
        reply = &mut listening => Ok(reply?),
    }
}

/// Waits for a replica's answer to an offered chunk.
///
/// Returns the checksum if the replica already has the chunk, or `None` if the data must be sent.
async fn already_held(exchange: &mut ReceiveHalf) -> Result<Option<Digest>, CallError> {
    loop {
        match exchange.receive_message().await? {
            WriteAnswer::Waiting => {}
            WriteAnswer::Send => return Ok(None),
            WriteAnswer::Held { checksum } => return Ok(Some(checksum)),
        }
    }
}
