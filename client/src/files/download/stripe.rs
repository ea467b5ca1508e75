//! Computes a part of a chunk from the other shards of its stripe, when its own copies do not respond.
//!
//! The bytes are checked like those of a replica: against the block digests of the chunk. The parity stores these digests, which must match
//! the checksum of the chunk in the metadata. The part is decoded in quarters, so that its inputs take no more memory than it does.
//!
//! With one chunk missing, a stripe still has a spare shard. The spare is read too if another shard fails or is silent.

use super::fetch::{ReadTarget, is_fault_of_node, is_lasting};
use super::locations::{Location, StripeLocation};
use super::replica::{ReadProgress, read_replica};
use crate::files::context::ClientContext;
use crate::files::error::TransferFailure;
use bytes::{Bytes, BytesMut};
use dfs_core::checksum::{ChunkSums, Digest};
use dfs_core::erasure::{self, DATA_SHARDS, SHARDS, Stripe};
use dfs_core::limit::{BLOCK_BYTES, PEER_BACKOFF};
use dfs_core::range::ChunkSpan;
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// Maximum number of tries for one span of a shard. The connection to a node that has just restarted fails once or twice.
const TRIES_MAX: u32 = 4;

/// A shard of the stripe, with its number.
type Shard<'l> = &'l (usize, Location);

/// One attempt to decode.
struct Decoding<'d> {
    client: &'d ClientContext,
    target: ReadTarget,
    stripe: Stripe,
    progress: &'d Arc<ReadProgress>,
    /// The time without progress after which a further shard is read.
    patience: Duration,
}

/// Decodes the part of `target`, whose chunk has this `checksum`. A shard that is silent for the time `patience` is late.
pub(super) async fn decode_part(
    client: &ClientContext,
    (target, checksum): (ReadTarget, Digest),
    location: &StripeLocation,
    (progress, patience): (&Arc<ReadProgress>, Duration),
) -> Result<Bytes, TransferFailure> {
    let (&StripeLocation { stripe, shard: wanted, .. }, blocks) = (location, target.blocks());
    let decoding = Decoding { client, target, stripe, progress, patience };
    let (mut shards, end) = (Vec::from_iter(&location.others), blocks.offset + blocks.length);
    let step = blocks.length.div_ceil(DATA_SHARDS as u32).next_multiple_of(BLOCK_BYTES);
    let (mut decoded, mut sums) = (BytesMut::with_capacity(blocks.length as usize), None);
    for start in (blocks.offset..end).step_by(step as usize) {
        let span = start..end.min(start + step);
        let read_sums = async {
            match sums.take() {
                Some(known) => Ok(known),
                None => decoding.read_sums(location, checksum).await,
            }
        };
        let (inputs, known) = tokio::try_join!(biased; decoding.read_inputs(&mut shards, span.clone()), read_sums)?;
        let work = move || {
            let bytes = erasure::decode(stripe, inputs.each_ref().map(Option::as_deref), wanted, span.len())?;
            known.are_blocks_at(start, &bytes).then_some((bytes, known))
        };
        let (bytes, known) =
            client.world.scope.blocking(work).await.ok().flatten().ok_or(TransferFailure::WrongBytes)?;
        decoded.extend_from_slice(&bytes);
        progress.set_received(decoded.len() as u32);
        sums = Some(known);
    }
    let from = (target.part.offset - blocks.offset) as usize;
    Ok(decoded.freeze().slice(from..from + target.part.length as usize))
}

impl Decoding<'_> {
    /// Reads a span from as many shards as decoding needs. Moves the shards that delivered it to the front of `shards`.
    async fn read_inputs(
        &self,
        shards: &mut [Shard<'_>],
        span: Range<u32>,
    ) -> Result<[Option<Bytes>; SHARDS], TransferFailure> {
        let of_shard = |shard| span.start..span.end.min(self.stripe.coded_length(shard));
        let inputs = self.read_some(shards, self.stripe.shards_needed(), of_shard).await?;
        shards.sort_by_key(|(shard, _)| inputs[*shard].is_none());
        Ok(inputs)
    }

    /// Reads the block digests of the wanted chunk from the end of a parity chunk.
    async fn read_sums(&self, location: &StripeLocation, checksum: Digest) -> Result<ChunkSums, TransferFailure> {
        let parity = Vec::from_iter(location.others.iter().filter(|(shard, _)| *shard >= DATA_SHARDS));
        let found = self.read_some(&parity, 1, |_| self.stripe.digests_of(location.shard)).await?;
        let digests = found.iter().flatten().flat_map(|bytes| bytes.as_chunks().0).copied().map(Digest).collect();
        let sums = ChunkSums { length: self.target.chunk_length, crcs: Vec::new(), digests };
        if sums.checksum() == checksum { Ok(sums) } else { Err(TransferFailure::WrongBytes) }
    }

    /// Reads the spans of `needed` of these shards, and prefers the first ones. Returns the bytes by the numbers of the shards.
    async fn read_some(
        &self,
        shards: &[Shard<'_>],
        needed: usize,
        span: impl Fn(usize) -> Range<u32>,
    ) -> Result<[Option<Bytes>; SHARDS], TransferFailure> {
        let mut waiting = VecDeque::from_iter(shards.iter().map(|shard| (*shard, 0)));
        let (mut reads, mut running) = (FuturesUnordered::new(), BTreeMap::<usize, Arc<ReadProgress>>::new());
        let (mut found, mut missing) = (<[Option<Bytes>; SHARDS]>::default(), needed);
        let (stopwatch, mut failure) = (self.progress.stopwatch(), TransferFailure::NoAddress);
        while missing > 0 {
            if running.len() + waiting.len() < missing {
                return Err(failure);
            }
            let (now, late_at) = (stopwatch.now(), running.values().map(|read| read.last() + self.patience));
            let in_time = Vec::from_iter(late_at.filter(|late_at| *late_at > now));
            if in_time.len() < missing
                && let Some((shard, tries)) = waiting.pop_front()
            {
                let (progress, span) = (Arc::new(ReadProgress::part_of(self.progress)), span(shard.0));
                running.insert(shard.0, Arc::clone(&progress));
                reads.push(async move {
                    if tries > 0 {
                        sleep(PEER_BACKOFF.after(tries, self.client.world.entropy.number())).await;
                    }
                    (shard, tries + 1, self.read(shard, span, progress).await)
                });
                continue;
            }
            let next_check = in_time.into_iter().min().filter(|_| !waiting.is_empty());
            let (shard, tries, outcome) = tokio::select! {
                biased;
                Some(ended) = reads.next() => ended,
                () = stopwatch.sleep_until(next_check.unwrap_or(now)), if next_check.is_some() => continue,
            };
            running.remove(&shard.0);
            match outcome {
                Ok(bytes) => (found[shard.0], missing) = (Some(bytes), missing - 1),
                Err(error) => {
                    waiting.extend((tries < TRIES_MAX && !is_lasting(&error)).then_some((shard, tries)));
                    failure = error;
                }
            }
        }
        Ok(found)
    }

    /// Reads a span of one shard from the first of its holders that delivers it. The span is empty past the end of the shard.
    async fn read(
        &self,
        (shard, location): Shard<'_>,
        span: Range<u32>,
        progress: Arc<ReadProgress>,
    ) -> Result<Bytes, TransferFailure> {
        if span.is_empty() {
            return Ok(Bytes::new());
        }
        let index = location.chunk.index;
        let part = ChunkSpan { index: index.0.into(), offset: span.start, length: span.end - span.start };
        let target = ReadTarget { index, chunk_length: self.stripe.length(*shard), part, ..self.target };
        let mut failure = TransferFailure::NoAddress;
        for replica in &location.replicas {
            match Box::pin(read_replica(self.client, target, location, *replica, Arc::clone(&progress))).await {
                Ok((bytes, _)) => {
                    self.client.peer_health.record_response(replica.0);
                    return Ok(bytes);
                }
                Err(error) => failure = error,
            }
            if is_fault_of_node(&failure) {
                self.client.peer_health.record_failure(replica.0);
            }
        }
        Err(failure)
    }
}
