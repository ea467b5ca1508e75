//! Sends one chunk to its primary: the storage node that forwards the chunk to the other replicas.
//!
//! The client accepts an acknowledgement only if it has the checksum of the chunk and names enough of the nodes that
//! were chosen for the chunk: a write quorum, which is a majority in enough failure domains.
//!
//! While a primary waits for its disk or the replicas, it sends a keep-alive message every 250 ms. So the client soon
//! gives up on a silent primary, but gives up on a slow one only if other nodes are faster.

use super::chunker::Chunk;
use super::plan::ChunkWrite;
use crate::client::Inner;
use crate::error::TransferFailure;
use crate::flow::{self, PIECE_BYTES};
use bytes::Bytes;
use dfs_core::id::{NodeId, Role};
use dfs_core::limit::EAGER_CHUNK_BYTES_MAX;
use dfs_core::wire::chunk::{ChunkWritten, WriteAnswer, WriteReply, WriteTrailer};
use dfs_core::wire::metadata::GroupPlacement;
use dfs_transport::exchange::{CallError, SendHalf};
use dfs_transport::lock::{Mutex, MutexGuard};
use dfs_transport::peers::{ConnectionClass, Destination};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout};

/// How long to wait for the reason after a storage node has stopped a transfer.
const REASON_WAIT: Duration = Duration::from_millis(500);
/// How often a transfer without progress is compared with transfers to other storage nodes.
const COMPARE_INTERVAL: Duration = Duration::from_millis(100);

/// Sends a chunk and waits until a majority of its copies is durable.
pub(super) async fn write_chunk(
    client: &Inner,
    send: &ChunkWrite,
    chunk: &Chunk,
) -> Result<ChunkWritten, TransferFailure> {
    let (activity, begun) = (Activity::new(send.patience), Instant::now());
    let primary = send.primary.node;
    let written = tokio::select! {
        biased;
        written = deliver(client, send, chunk, &activity) => written?,
        () = activity.silent() => return Err(TransferFailure::Stalled),
        () = activity.fall_behind(|since| client.peer_health.others_are_quicker(primary, since)) => {
            return Err(TransferFailure::Stalled);
        }
    };
    check_written(&send.request.placement, chunk, &written)?;
    client.peer_health.record_write(primary, begun.elapsed());
    Ok(written)
}

async fn deliver(
    client: &Inner,
    send: &ChunkWrite,
    chunk: &Chunk,
    activity: &Activity,
) -> Result<ChunkWritten, TransferFailure> {
    let deadline = Instant::now() + 4 * client.settings.stall_timeout + flow::longest(send.request.length);
    let primary = send.primary;
    let to = Destination { address: primary.address, role: Role::Storage, node: Some(primary.node) };
    let exchange = client.peers.open(&to, ConnectionClass::Bulk, &send.request, deadline).await?;
    activity.progress();
    let (mut to_primary, mut from_primary) = exchange.into_split();
    let is_eager = send.request.length <= EAGER_CHUNK_BYTES_MAX;
    if is_eager {
        // If the primary does not want the bytes, its answer says why.
        let _ = send_bytes(&mut to_primary, chunk, activity).await;
    }
    let is_wanted = loop {
        match from_primary.receive_message().await? {
            WriteAnswer::Waiting => activity.keep_alive(),
            WriteAnswer::Held { checksum } if checksum != chunk.sums.checksum() => {
                return Err(TransferFailure::Conflict);
            }
            WriteAnswer::Held { .. } => break false,
            WriteAnswer::Send => break !is_eager,
        }
    };
    activity.progress();
    let sending = async {
        if is_wanted {
            send_bytes(&mut to_primary, chunk, activity).await?;
        }
        Ok::<(), CallError>(())
    };
    let listening = async {
        loop {
            match from_primary.receive_message().await? {
                WriteReply::Waiting => activity.keep_alive(),
                WriteReply::Written(written) => return Ok::<ChunkWritten, CallError>(written),
            }
        }
    };
    tokio::pin!(sending, listening);
    tokio::select! {
        biased;
        written = &mut listening => return Ok(written?),
        sent = &mut sending => {
            if let Err(broken) = sent {
                // A primary that refuses a chunk stops the transfer first, and then sends the reason.
                return match timeout(REASON_WAIT, listening).await {
                    Ok(Err(reason @ CallError::Refused(_))) => Err(reason.into()),
                    _ => Err(broken.into()),
                };
            }
        }
    }
    Ok(listening.await?)
}

async fn send_bytes(to_primary: &mut SendHalf, chunk: &Chunk, activity: &Activity) -> Result<(), CallError> {
    for piece in &chunk.pieces {
        for part in parts(piece) {
            to_primary.send_payload(part).await?;
            activity.progress();
        }
    }
    to_primary.send_message(&WriteTrailer { sums: chunk.sums.clone() }).await?;
    activity.progress();
    to_primary.finish()
}

/// When the storage node last sent something, and when the transfer last made progress.
#[derive(Debug)]
struct Activity {
    patience: Duration,
    seen: Mutex<LastActivity>,
}

#[derive(Clone, Copy, Debug)]
struct LastActivity {
    keep_alive: Instant,
    progress: Instant,
}

impl Activity {
    fn new(patience: Duration) -> Activity {
        let now = Instant::now();
        Activity { patience, seen: Mutex::new(LastActivity { keep_alive: now, progress: now }) }
    }

    fn seen(&self) -> MutexGuard<'_, LastActivity> {
        self.seen.lock()
    }

    /// Records that the storage node has sent a keep-alive message.
    fn keep_alive(&self) {
        self.seen().keep_alive = Instant::now();
    }

    /// Records that the transfer has made progress.
    fn progress(&self) {
        let now = Instant::now();
        *self.seen() = LastActivity { keep_alive: now, progress: now };
    }

    /// Waits until, for `patience`, the node has sent no keep-alive message and the transfer has made no progress.
    async fn silent(&self) {
        loop {
            let end = self.seen().keep_alive + self.patience;
            if end <= Instant::now() {
                return;
            }
            sleep_until(end).await;
        }
    }

    /// Waits until the transfer has made no progress for `patience`, although another storage node was much faster.
    /// `others` gets the time of the last progress and returns whether another node has stored a chunk much faster
    /// since then.
    ///
    /// So the client gives up on a node whose disk hangs, but not when all nodes are slow.
    async fn fall_behind(&self, others: impl Fn(Instant) -> bool) {
        loop {
            let since = self.seen().progress;
            let end = since + self.patience;
            let now = Instant::now();
            if end <= now && others(since) {
                return;
            }
            sleep_until(end.max(now + COMPARE_INTERVAL)).await;
        }
    }
}

/// Splits a piece of a chunk into parts of at most [`PIECE_BYTES`] without copying the bytes.
fn parts(piece: &Bytes) -> impl Iterator<Item = Bytes> {
    (0..piece.len()).step_by(PIECE_BYTES).map(|start| piece.slice(start..piece.len().min(start + PIECE_BYTES)))
}

/// Fails if the acknowledgement of a write has a wrong checksum, names no write quorum of storage nodes, or
/// names a node that was not chosen for the chunk.
fn check_written(placement: &GroupPlacement, chunk: &Chunk, written: &ChunkWritten) -> Result<(), TransferFailure> {
    if written.checksum != chunk.sums.checksum() {
        return Err(TransferFailure::WrongBytes);
    }
    let placed: BTreeSet<NodeId> = placement.nodes.iter().map(|assigned| assigned.node).collect();
    let holders: BTreeSet<NodeId> = written.holders.iter().copied().collect();
    let fits = [holders.len(), written.proofs.len()] == [written.holders.len(); 2] && holders.is_subset(&placed);
    if !fits || !placement.has_quorum(|node| holders.contains(&node)) {
        return Err(TransferFailure::TooFewCopies {
            acknowledged: holders.intersection(&placed).count(),
            needed: placement.write_quorum.copies,
        });
    }
    Ok(())
}
