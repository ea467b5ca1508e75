//! Reads a part of a chunk from one replica and verifies the bytes.
//!
//! The list of block checksums must match the chunk's checksum from the metadata leader, and every
//! block must match its entry in the list.

use super::locations::Location;
use super::replicas::{ReadableNode, Replica};
use super::target::ReadTarget;
use crate::files::connection::ClientContext;
use crate::files::connection::flow::PIECE_BYTES;
use crate::files::connection::hedging::ReadTiming;
use crate::files::error::TransferFailure;
use bytes::{Bytes, BytesMut};
use dfs_core::limit::BLOCK_BYTES;
use dfs_core::types::checksum::{ChunkSums, Digest};
use dfs_core::types::id::Role;
use dfs_core::wire::chunk::{ReadAnswer, ReadChunk, ReadTrailer};
use dfs_transport::exchange::{CallError, TransferLimits};
use dfs_transport::peers::Destination;
use dfs_transport::world::{Scope, Stopwatch};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// The progress of one read from a storage node.
///
/// The [race](super::race) between replicas uses it to find late reads.
#[derive(Debug)]
pub(super) struct ReadProgress {
    /// The clock of the race.
    stopwatch: Stopwatch,
    started_at: Instant,
    received: AtomicU32,
    /// Microseconds from `started_at` to the last progress.
    last_progress_micros: AtomicU64,
    arrived: AtomicBool,
    queued: AtomicBool,
    /// If this read fetches a shard for decoding, the progress of that decoding.
    parent: Option<Arc<ReadProgress>>,
}

impl ReadProgress {
    pub(super) fn new(stopwatch: Stopwatch) -> ReadProgress {
        ReadProgress {
            started_at: stopwatch.now(),
            stopwatch,
            received: AtomicU32::new(0),
            last_progress_micros: AtomicU64::new(0),
            arrived: AtomicBool::new(false),
            queued: AtomicBool::new(false),
            parent: None,
        }
    }

    /// Creates a tracker whose progress also counts as progress of `parent`.
    pub(super) fn part_of(parent: &Arc<ReadProgress>) -> ReadProgress {
        ReadProgress {
            parent: Some(Arc::clone(parent)),
            ..ReadProgress::new(parent.stopwatch.clone())
        }
    }

    pub(super) fn stopwatch(&self) -> &Stopwatch {
        &self.stopwatch
    }

    pub(super) fn set_received(&self, bytes: u32) {
        self.received.store(bytes, Ordering::Relaxed);
    }

    /// Returns the number of bytes that have arrived.
    pub(super) fn received(&self) -> u32 {
        self.received.load(Ordering::Relaxed)
    }

    fn elapsed(&self) -> Duration {
        self.stopwatch.now().saturating_duration_since(self.started_at)
    }

    /// Returns when the read last made progress.
    pub(super) fn last_progress(&self) -> Instant {
        self.started_at + Duration::from_micros(self.last_progress_micros.load(Ordering::Relaxed))
    }

    /// Returns true if all bytes of the read have arrived.
    pub(super) fn has_arrived(&self) -> bool {
        self.arrived.load(Ordering::Relaxed)
    }

    /// Returns true if the node has reported that the read waits for other reads.
    pub(super) fn was_queued(&self) -> bool {
        self.queued.load(Ordering::Relaxed)
    }

    fn record_progress(&self) {
        let micros = u64::try_from(self.elapsed().as_micros()).unwrap_or(u64::MAX);
        self.last_progress_micros.store(micros, Ordering::Relaxed);

        if let Some(parent) = &self.parent {
            parent.record_progress();
        }
    }
}

/// Reads a part of a chunk from one replica. Returns the verified bytes and the timing.
pub(super) async fn read_replica(
    client: &ClientContext,
    target: ReadTarget,
    location: &Location,
    replica: Replica,
    progress: Arc<ReadProgress>,
) -> Result<(Bytes, ReadTiming), TransferFailure> {
    let ReadableNode { address, token } = replica.readable.ok_or(TransferFailure::NoAddress)?;
    let to = Destination { address, role: Role::Storage, node: Some(replica.node) };
    let blocks = target.blocks();
    let chunk = location.chunk;
    let epoch = location.epoch;
    let request = ReadChunk { chunk, epoch, offset: blocks.offset, length: blocks.length, token };
    let read = ReplicaRead {
        to,
        request,
        chunk_length: target.chunk_length,
        checksum: location.checksum,
        progress,
    };

    // `spread` may run the transfer on another thread.
    let UnverifiedBlocks { bytes, sums, timing } =
        client.spread(blocks.length, move |client| Box::pin(read.receive(client))).await?;
    let bytes = check_bytes(&client.world.scope, bytes, blocks.offset, sums).await?;

    // Cut the requested part out of the whole blocks.
    let start = (target.part.offset - blocks.offset) as usize;
    Ok((bytes.slice(start..start + target.part.length as usize), timing))
}

/// The read of whole blocks from one replica.
struct ReplicaRead {
    to: Destination,
    request: ReadChunk,
    chunk_length: u32,
    /// The checksum of the chunk in the metadata.
    checksum: Digest,
    progress: Arc<ReadProgress>,
}

/// Blocks that have arrived, but have not been compared with their checksums yet.
struct UnverifiedBlocks {
    bytes: Bytes,
    /// The checksums that the blocks must have.
    sums: ChunkSums,
    timing: ReadTiming,
}

impl ReplicaRead {
    /// Receives the blocks. Retries once if the transfer was rerouted.
    async fn receive(self, client: &ClientContext) -> Result<UnverifiedBlocks, TransferFailure> {
        let mut may_repeat = true;
        loop {
            match self.receive_once(client).await {
                Err(TransferFailure::Call(CallError::Rerouted)) if may_repeat => {
                    may_repeat = false;
                    // Restart the stall timer for the retry.
                    self.progress.record_progress();
                }
                outcome => return outcome,
            }
        }
    }

    /// Requests the blocks, validates the node's list of checksums, and receives the bytes.
    async fn receive_once(
        &self,
        client: &ClientContext,
    ) -> Result<UnverifiedBlocks, TransferFailure> {
        let ReplicaRead { to, request, progress, .. } = self;
        let stall = client.settings.stall_timeout;
        let limits = TransferLimits { silence: stall, stall };
        let queue_timeout = client.settings.operation_timeout;
        let mut exchange = client.peers.open_transfer(to, request, limits, queue_timeout).await?;
        exchange.finish().await?;
        let connection = exchange.connection().clone();

        // A busy node sends keep-alives until it has time for the request. They do not count as
        // progress, because another replica may be less busy.
        let await_answer = async {
            loop {
                if let ReadAnswer::Found(answer) = exchange.receive_message().await? {
                    return Ok::<_, CallError>(answer);
                }
                progress.queued.store(true, Ordering::Relaxed);
            }
        };
        let answer = tokio::select! {
            biased;
            answer = await_answer => answer?,
            () = connection.stalled(queue_timeout) => return Err(TransferFailure::Stalled),
        };
        progress.record_progress();
        let first_byte = progress.elapsed();

        // The answer must cover the requested range, and its block checksums must match the
        // leader's checksum.
        let sums = answer.sums;
        let is_valid_answer = sums.check_shape().is_ok()
            && (sums.length, answer.offset, answer.length)
                == (self.chunk_length, request.offset, request.length)
            && sums.checksum() == self.checksum;
        if !is_valid_answer {
            return Err(TransferFailure::WrongBytes);
        }

        exchange.expect_payload(u64::from(request.length));
        let mut bytes = BytesMut::with_capacity(request.length as usize);
        while let Some(piece) = exchange.receive_payload(PIECE_BYTES).await? {
            bytes.extend_from_slice(&piece);
            // Record progress only once per batch of packets. Reading the clock costs more than
            // copying a packet.
            if !exchange.has_more() {
                progress.record_progress();
                progress.set_received(bytes.len() as u32);
            }
        }

        let trailer: ReadTrailer = exchange.receive_message().await?;
        if trailer.length != request.length {
            return Err(TransferFailure::WrongBytes);
        }

        progress.arrived.store(true, Ordering::Relaxed);
        let transfer = progress.elapsed().saturating_sub(first_byte);
        let timing = ReadTiming { first_byte, transfer, bytes: request.length };
        Ok(UnverifiedBlocks { bytes: bytes.freeze(), sums, timing })
    }
}

/// Returns `bytes`, which begin at `offset` in the chunk, if they match their checksums.
pub(super) async fn check_bytes(
    scope: &Scope,
    bytes: Bytes,
    offset: u32,
    sums: ChunkSums,
) -> Result<Bytes, TransferFailure> {
    let is_single_block = bytes.len() <= BLOCK_BYTES as usize;
    let check = move || {
        if sums.are_blocks_at(offset, &bytes) {
            Ok(bytes)
        } else {
            Err(TransferFailure::WrongBytes)
        }
    };

    // One block is cheap enough to hash on this thread.
    if is_single_block {
        check()
    } else {
        scope.blocking(check).await.unwrap_or(Err(TransferFailure::Stalled))
    }
}
