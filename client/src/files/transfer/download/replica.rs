//! Reads parts of chunks from one storage node, in one request, and verifies the bytes.
//!
//! A chunk's block digests must match its checksum from the metadata leader. The leaves that
//! arrive, together with the digests of their siblings, must match the block digests.

use super::locations::Location;
use super::replicas::{ReadableNode, Replica};
use super::target::ReadTarget;
use crate::files::connection::ClientContext;
use crate::files::connection::flow::PIECE_BYTES;
use crate::files::connection::hedging::ReadTiming;
use crate::files::error::TransferFailure;
use bytes::{Bytes, BytesMut};
use dfs_core::limit::{BLOCK_BYTES, LEAF_BYTES, READS_PER_REQUEST_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::checksum::{ChunkSums, Digest};
use dfs_core::types::range::ChunkSpan;
use dfs_core::wire::chunk::{
    ChunkRead, FoundBytes, ReadAnswer, ReadChunks, ReadLocal, ReadTrailer,
};
use dfs_transport::exchange::{CallError, Exchange, LocalReceiver, TransferLimits};
use dfs_transport::peers::Destination;
use dfs_transport::world::Stopwatch;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// Maximum number of siblings of one read: only its first and its last block can be incomplete.
const SIBLINGS_MAX: usize = 2 * (BLOCK_BYTES / LEAF_BYTES - 1) as usize;
/// The average length of a request's reads from which a short circuit is worth its sockets.
const SHORT_CIRCUIT_BYTES_MIN: usize = 128 * 1024;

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

/// One read in a request. All reads of a request have the same node.
#[derive(Clone, Copy)]
pub(super) struct PartRead<'l> {
    pub(super) target: ReadTarget,
    pub(super) location: &'l Location,
    pub(super) replica: Replica,
}

/// Reads a part of a chunk from one replica. Returns the verified bytes and the timing.
pub(super) async fn read_replica(
    client: &ClientContext,
    target: ReadTarget,
    location: &Location,
    replica: Replica,
    progress: Arc<ReadProgress>,
) -> Result<(Bytes, ReadTiming), TransferFailure> {
    let (mut parts, timing) =
        read_parts(client, &[PartRead { target, location, replica }], progress).await?;
    Ok((parts.swap_remove(0)?, timing))
}

/// Sends `reads` to their node in one request. Returns the verified bytes or the failure of each.
///
/// # Errors
/// The request has failed as a whole.
pub(super) async fn read_parts(
    client: &ClientContext,
    reads: &[PartRead<'_>],
    progress: Arc<ReadProgress>,
) -> Result<(Vec<Result<Bytes, TransferFailure>>, ReadTiming), TransferFailure> {
    assert!((1..=READS_PER_REQUEST_MAX).contains(&reads.len()));
    let Replica { node, readable } = reads[0].replica;
    let address = readable.ok_or(TransferFailure::NoAddress)?.address;
    let mut transfer = ReadTransfer {
        to: Destination::storage(node, address),
        request: ReadChunks { reads: Vec::with_capacity(reads.len()) },
        parts: Vec::with_capacity(reads.len()),
        progress,
    };

    for &PartRead { target, location, replica } in reads {
        assert_eq!(replica.node, node);
        let ReadableNode { token, .. } = replica.readable.ok_or(TransferFailure::NoAddress)?;
        let Location { chunk, epoch, checksum, .. } = *location;
        let ChunkSpan { offset, length, .. } = target.leaves();
        let sums = client.digests.get(checksum);

        let needs_digests = sums.is_none();
        transfer.request.reads.push(ChunkRead {
            chunk,
            epoch,
            offset,
            length,
            token,
            needs_digests,
        });
        transfer.parts.push(ExpectedPart { target, checksum, sums });
    }

    // `spread` may run the transfer on another thread.
    let bytes = transfer.request.reads.iter().map(|read| read.length).sum();
    let (parts, timing) =
        client.spread(bytes, move |client| Box::pin(transfer.receive(client))).await?;

    // One block is cheap enough to hash on this thread.
    let verify = move || parts.into_iter().map(|part| part?.verify()).collect();
    let parts = if bytes <= BLOCK_BYTES {
        verify()
    } else {
        client.world.scope.blocking(verify).await.map_err(|_| TransferFailure::Stalled)?
    };
    Ok((parts, timing))
}

/// One request to a storage node.
struct ReadTransfer {
    to: Destination,
    request: ReadChunks,
    /// One for each read of the request.
    parts: Vec<ExpectedPart>,
    progress: Arc<ReadProgress>,
}

/// What the answer to one read must match.
struct ExpectedPart {
    target: ReadTarget,
    /// The checksum of the chunk in the metadata.
    checksum: Digest,
    /// The chunk's verified block digests, if they are cached.
    sums: Option<Arc<ChunkSums>>,
}

/// Leaves that have arrived, but have not been compared with their checksums yet.
struct UnverifiedPart {
    target: ReadTarget,
    bytes: Bytes,
    siblings: Vec<Digest>,
    /// The chunk's verified block digests.
    sums: Arc<ChunkSums>,
}

/// The result of each read of a request, and the timing of the whole reply.
type UnverifiedReply = (Vec<Result<UnverifiedPart, TransferFailure>>, ReadTiming);

impl ReadTransfer {
    /// Receives the reply. Tries a short circuit first, and retries once if it was rerouted.
    async fn receive(self, client: &ClientContext) -> Result<UnverifiedReply, TransferFailure> {
        let reads = &self.request.reads;
        let bytes: usize = reads.iter().map(|read| read.length as usize).sum();
        if bytes >= reads.len() * SHORT_CIRCUIT_BYTES_MIN
            && let Some((receiver, _permit)) =
                client.locality.open_short_circuit(&client.world, self.to.address)
        {
            match self.receive_once(client, Some(receiver)).await {
                Err(TransferFailure::Call(
                    CallError::Rerouted | CallError::Refused(Refusal::UnknownMethod),
                )) => {
                    client.locality.avoid_short_circuit(self.to.address);
                    self.progress.record_progress();
                }
                outcome => return outcome,
            }
        }

        let mut may_repeat = true;
        loop {
            match self.receive_once(client, None).await {
                Err(TransferFailure::Call(CallError::Rerouted)) if may_repeat => {
                    may_repeat = false;
                    // Restart the stall timer for the retry.
                    self.progress.record_progress();
                }
                outcome => return outcome,
            }
        }
    }

    /// Sends the request, and receives the answer and the bytes of each read.
    async fn receive_once(
        &self,
        client: &ClientContext,
        mut short_circuit: Option<LocalReceiver>,
    ) -> Result<UnverifiedReply, TransferFailure> {
        let ReadTransfer { to, request, progress, .. } = self;
        let stall = client.settings.stall_timeout;
        let limits = TransferLimits { silence: stall, stall };
        let queue_timeout = client.settings.operation_timeout;
        let opening = match &short_circuit {
            Some(receiver) => {
                let request = ReadLocal { request: request.clone(), key: receiver.key() };
                client.peers.open_transfer(to, &request, limits, queue_timeout)
            }
            None => client.peers.open_transfer(to, request, limits, queue_timeout),
        };
        let mut exchange = opening.await?;
        exchange.finish().await?;

        let mut parts = Vec::with_capacity(self.parts.len());
        let mut listed_chunk = None;
        let mut first_byte = None;
        let mut received = 0;

        for expected in &self.parts {
            let answer = self.receive_answer(&mut exchange, queue_timeout).await?;
            progress.record_progress();
            first_byte.get_or_insert_with(|| progress.elapsed());

            let answer = match answer {
                Ok(answer) => answer,
                Err(refusal) => {
                    parts.push(Err(CallError::Refused(refusal).into()));
                    continue;
                }
            };

            let length = answer.length;
            let sums = expected.check_answer(client, answer, &mut listed_chunk);
            let sums = sums.ok_or(TransferFailure::WrongBytes)?;
            let bytes =
                self.receive_bytes(&mut exchange, short_circuit.as_mut(), length, received).await?;
            received += length;

            let ReadTrailer { siblings } = exchange.receive_message().await?;
            if siblings.len() > SIBLINGS_MAX {
                return Err(TransferFailure::WrongBytes);
            }
            parts.push(Ok(UnverifiedPart { target: expected.target, bytes, siblings, sums }));
        }

        progress.arrived.store(true, Ordering::Relaxed);
        let first_byte = first_byte.unwrap_or_default();
        let transfer = progress.elapsed().saturating_sub(first_byte);
        Ok((parts, ReadTiming { first_byte, transfer, bytes: received }))
    }

    /// Waits for the answer to the next read, or for that read's refusal.
    async fn receive_answer(
        &self,
        exchange: &mut Exchange,
        queue_timeout: Duration,
    ) -> Result<Result<FoundBytes, Refusal>, TransferFailure> {
        let connection = exchange.connection().clone();

        // A busy node sends keep-alives until it has time for the request. They do not count as
        // progress, because another replica may be less busy.
        let await_answer = async {
            loop {
                match exchange.receive_message().await? {
                    ReadAnswer::Found(answer) => return Ok(Ok(answer)),
                    ReadAnswer::Refused(refusal) => return Ok(Err(refusal)),
                    ReadAnswer::Waiting => self.progress.queued.store(true, Ordering::Relaxed),
                }
            }
        };
        tokio::select! {
            biased;
            answer = await_answer => answer,
            () = connection.stalled(queue_timeout) => Err(TransferFailure::Stalled),
        }
    }

    /// Receives the `length` bytes of one read. The earlier reads have brought `received` bytes.
    async fn receive_bytes(
        &self,
        exchange: &mut Exchange,
        short_circuit: Option<&mut LocalReceiver>,
        length: u32,
        received: u32,
    ) -> Result<Bytes, CallError> {
        let mut bytes = BytesMut::with_capacity(length as usize);

        if let Some(receiver) = short_circuit {
            while bytes.len() < length as usize {
                let missing_bytes = length as usize - bytes.len();
                receiver.receive(exchange, &mut bytes, missing_bytes).await?;
                self.progress.record_progress();
                self.progress.set_received(received + bytes.len() as u32);
            }
            return Ok(bytes.freeze());
        }

        exchange.expect_payload(u64::from(length));
        while let Some(piece) = exchange.receive_payload(PIECE_BYTES).await? {
            bytes.extend_from_slice(&piece);
            // Record progress only once per batch of packets. Reading the clock costs more than
            // copying a packet.
            if !exchange.has_more() {
                self.progress.record_progress();
            }
            self.progress.set_received(received + bytes.len() as u32);
        }
        Ok(bytes.freeze())
    }
}

impl ExpectedPart {
    /// Returns the chunk's verified block digests, or `None` if `answer` is wrong.
    ///
    /// `listed_chunk` has the checksum and the digests of the last chunk that came with digests.
    fn check_answer(
        &self,
        client: &ClientContext,
        answer: FoundBytes,
        listed_chunk: &mut Option<(Digest, Arc<ChunkSums>)>,
    ) -> Option<Arc<ChunkSums>> {
        let ExpectedPart { target, checksum, .. } = *self;
        let leaves = target.leaves();
        if (answer.offset, answer.length) != (leaves.offset, leaves.length) {
            return None;
        }

        if let Some(digests) = answer.digests {
            let sums = Arc::new(ChunkSums::verified(target.chunk_length, checksum, digests)?);
            // A reader of a whole chunk is unlikely to come back for more.
            if leaves.length < target.chunk_length {
                client.digests.insert(checksum, Arc::clone(&sums));
            }
            *listed_chunk = Some((checksum, sums));
        }

        let listed_sums = listed_chunk.as_ref().filter(|(listed, _)| *listed == checksum);
        self.sums.as_ref().or(listed_sums.map(|(_, sums)| sums)).cloned()
    }
}

impl UnverifiedPart {
    /// Checks the leaves against the block digests, and cuts the requested part out of them.
    fn verify(self) -> Result<Bytes, TransferFailure> {
        let UnverifiedPart { target, bytes, siblings, sums } = self;
        let offset = target.leaves().offset;
        sums.are_leaves_at(offset, &bytes, &siblings).ok_or(TransferFailure::WrongBytes)?;

        let start = (target.part.offset - offset) as usize;
        Ok(bytes.slice(start..start + target.part.length as usize))
    }
}
