//! Reads a part of a chunk from one replica and verifies the bytes.
//!
//! The list of block checksums must match the chunk's checksum from the metadata leader, and every block must match its
//! entry in the list.

use super::fetch::ReadTarget;
use super::locations::{Location, ReadableNode};
use super::race::Replica;
use crate::files::context::ClientContext;
use crate::files::error::TransferFailure;
use crate::files::flow::PIECE_BYTES;
use crate::files::hedging::ReadTiming;
use bytes::{Bytes, BytesMut};
use dfs_core::checksum::{ChunkSums, Digest};
use dfs_core::id::Role;
use dfs_core::limit::BLOCK_BYTES;
use dfs_core::wire::chunk::{ReadAnswer, ReadChunk, ReadTrailer};
use dfs_transport::exchange::{CallError, TransferLimits};
use dfs_transport::peers::Destination;
use dfs_transport::world::{Scope, Stopwatch};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// The progress of one read from a storage node. The [race](super::race) between replicas uses it to find late reads.
#[derive(Debug)]
pub(super) struct ReadProgress {
    /// The clock of the race.
    stopwatch: Stopwatch,
    begun: Instant,
    received: AtomicU32,
    /// Microseconds from `begun` to the last progress.
    last: AtomicU64,
    arrived: AtomicBool,
    /// The decoding that this read is an input of.
    whole: Option<Arc<ReadProgress>>,
}

impl ReadProgress {
    pub(super) fn new(stopwatch: Stopwatch) -> ReadProgress {
        let (received, last, arrived) = Default::default();
        ReadProgress { begun: stopwatch.now(), stopwatch, received, last, arrived, whole: None }
    }

    /// Creates the progress of a read whose progress also counts for `whole`.
    pub(super) fn part_of(whole: &Arc<ReadProgress>) -> ReadProgress {
        ReadProgress { whole: Some(Arc::clone(whole)), ..ReadProgress::new(whole.stopwatch.clone()) }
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
        self.stopwatch.now().saturating_duration_since(self.begun)
    }

    /// Returns when the read last made progress.
    pub(super) fn last(&self) -> Instant {
        self.begun + Duration::from_micros(self.last.load(Ordering::Relaxed))
    }

    /// True if all bytes of the read have arrived.
    pub(super) fn has_arrived(&self) -> bool {
        self.arrived.load(Ordering::Relaxed)
    }

    fn moved(&self) {
        let micros = u64::try_from(self.elapsed().as_micros()).unwrap_or(u64::MAX);
        self.last.store(micros, Ordering::Relaxed);
        self.whole.iter().for_each(|whole| whole.moved());
    }
}

/// Reads a part of a chunk from one replica and verifies the bytes. Also returns how long the read took.
pub(super) async fn read_replica(
    client: &ClientContext,
    target: ReadTarget,
    location: &Location,
    (node, readable): Replica,
    progress: Arc<ReadProgress>,
) -> Result<(Bytes, ReadTiming), TransferFailure> {
    let ReadableNode { address, token } = readable.ok_or(TransferFailure::NoAddress)?;
    let blocks = target.blocks();
    let to = Destination { address, role: Role::Storage, node: Some(node) };
    let (chunk, epoch) = (location.chunk, location.epoch);
    let request = ReadChunk { chunk, epoch, offset: blocks.offset, length: blocks.length, token };
    let read = ReplicaRead { to, request, chunk_length: target.chunk_length, checksum: location.checksum, progress };
    let (bytes, sums, timing) = client.spread(blocks.length, move |client| Box::pin(read.receive(client))).await?;
    let bytes = check_bytes(&client.world.scope, bytes, blocks.offset, sums).await?;
    let from = (target.part.offset - blocks.offset) as usize;
    Ok((bytes.slice(from..from + target.part.length as usize), timing))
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

impl ReplicaRead {
    /// Returns the bytes, which are not verified yet, and the checksums that they must have.
    async fn receive(self, client: &ClientContext) -> Result<(Bytes, ChunkSums, ReadTiming), TransferFailure> {
        let mut may_repeat = true;
        loop {
            match self.receive_once(client).await {
                Err(TransferFailure::Call(CallError::Rerouted)) if std::mem::take(&mut may_repeat) => {
                    self.progress.moved()
                }
                outcome => return outcome,
            }
        }
    }

    async fn receive_once(&self, client: &ClientContext) -> Result<(Bytes, ChunkSums, ReadTiming), TransferFailure> {
        let (ReplicaRead { to, request, progress, .. }, stall) = (self, client.settings.stall_timeout);
        let (limits, queueing) = (TransferLimits { silence: stall, stall }, client.settings.operation_timeout);
        let mut exchange = client.peers.open_transfer(to, request, limits, queueing).await?;
        exchange.finish().await?;
        let connection = exchange.connection().clone();
        // A busy node sends keep-alives until it has time for the request. They do not count as progress, because another
        // replica may be less busy.
        let found = async {
            loop {
                if let ReadAnswer::Found(found) = exchange.receive_message().await? {
                    return Ok::<_, CallError>(found);
                }
            }
        };
        let answer = tokio::select! {
            biased;
            found = found => found?,
            () = connection.stalled(queueing) => return Err(TransferFailure::Stalled),
        };
        progress.moved();
        let first_byte = progress.elapsed();
        let sums = answer.sums;
        let fits = sums.check_shape().is_ok()
            && (sums.length, answer.offset, answer.length) == (self.chunk_length, request.offset, request.length)
            && sums.checksum() == self.checksum;
        if !fits {
            return Err(TransferFailure::WrongBytes);
        }
        exchange.expect_payload(u64::from(request.length));
        let mut bytes = BytesMut::with_capacity(request.length as usize);
        while let Some(piece) = exchange.receive_payload(PIECE_BYTES).await? {
            bytes.extend_from_slice(&piece);
            // One wait can deliver many packets. Reading the clock for each would cost more than copying it.
            if !exchange.has_more() {
                progress.moved();
                progress.set_received(bytes.len() as u32);
            }
        }
        let trailer: ReadTrailer = exchange.receive_message().await?;
        if trailer.length != request.length {
            return Err(TransferFailure::WrongBytes);
        }
        progress.arrived.store(true, Ordering::Relaxed);
        let transfer = progress.elapsed().saturating_sub(first_byte);
        Ok((bytes.freeze(), sums, ReadTiming { first_byte, transfer, bytes: request.length }))
    }
}

/// Returns `bytes` if they match the checksums of their 64 KiB blocks. `offset` is their position in the chunk.
async fn check_bytes(scope: &Scope, bytes: Bytes, offset: u32, sums: ChunkSums) -> Result<Bytes, TransferFailure> {
    let cheap = bytes.len() <= BLOCK_BYTES as usize;
    let check = move || if sums.are_blocks_at(offset, &bytes) { Ok(bytes) } else { Err(TransferFailure::WrongBytes) };
    if cheap { check() } else { scope.blocking(check).await.unwrap_or(Err(TransferFailure::Stalled)) }
}
