//! Decodes a part of a chunk from the other shards of its stripe, when its replicas do not respond.
//!
//! Decoded bytes are checked against the chunk's block digests, like the bytes of a replica. The
//! parity shards store these digests, which must match the chunk's checksum in the metadata. The
//! part is decoded in quarters, so that the inputs take no more memory than the result.
//!
//! With one chunk missing, a stripe still has a spare shard. The spare is read too if another shard
//! fails or is silent.

use super::locations::{ShardLocation, StripeLocation};
use super::replica::{ReadProgress, read_replica};
use super::target::{ReadTarget, is_fault_of_node, is_permanent};
use crate::files::connection::ClientContext;
use crate::files::error::TransferFailure;
use bytes::{Bytes, BytesMut};
use dfs_core::limit::{BLOCK_BYTES, PEER_BACKOFF};
use dfs_core::placement::erasure::{self, DATA_SHARDS, SHARDS, Stripe};
use dfs_core::types::checksum::{ChunkSums, Digest};
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// Maximum number of tries to read one span of a shard.
///
/// The connection to a node that has just restarted fails once or twice.
const TRIES_MAX: u32 = 4;

/// One attempt to decode a part of a chunk.
struct Decoding<'d> {
    client: &'d ClientContext,
    target: ReadTarget,
    stripe: Stripe,
    progress: &'d Arc<ReadProgress>,
    /// If a read makes no progress for this long, another shard is read too.
    patience: Duration,
}

/// Decodes `target` from its stripe, and verifies the bytes against the chunk's `checksum`.
///
/// If a shard's read makes no progress for `patience`, a spare shard is read too.
pub(super) async fn decode_part(
    client: &ClientContext,
    target: ReadTarget,
    checksum: Digest,
    location: &StripeLocation,
    progress: &Arc<ReadProgress>,
    patience: Duration,
) -> Result<Bytes, TransferFailure> {
    let &StripeLocation { stripe, shard: target_shard, .. } = location;
    let blocks = target.blocks();
    let decoding = Decoding { client, target, stripe, progress, patience };
    let mut shards: Vec<_> = location.others.iter().collect();

    // Decode in steps, so that the inputs from all shards take no more memory than the output.
    let end = blocks.offset + blocks.length;
    let step_bytes = blocks.length.div_ceil(DATA_SHARDS as u32).next_multiple_of(BLOCK_BYTES);
    let mut output = BytesMut::with_capacity(blocks.length as usize);
    let mut cached_sums = None;

    for start in (blocks.offset..end).step_by(step_bytes as usize) {
        // Read this span of the other shards. The first step also reads the block digests.
        let span = start..end.min(start + step_bytes);
        let read_sums = async {
            match cached_sums.take() {
                Some(sums) => Ok(sums),
                None => decoding.read_sums(location, checksum).await,
            }
        };
        let (inputs, sums) =
            tokio::try_join!(biased; decoding.read_inputs(&mut shards, span.clone()), read_sums)?;

        let decode_and_verify = move || {
            let bytes = erasure::decode(
                stripe,
                inputs.each_ref().map(Option::as_deref),
                target_shard,
                span.len(),
            )?;
            sums.are_blocks_at(start, &bytes).then_some((bytes, sums))
        };
        let (bytes, sums) = client
            .world
            .scope
            .blocking(decode_and_verify)
            .await
            .ok()
            .flatten()
            .ok_or(TransferFailure::WrongBytes)?;

        output.extend_from_slice(&bytes);
        progress.set_received(output.len() as u32);
        cached_sums = Some(sums);
    }

    // Cut the requested part out of the whole blocks.
    let part_start = (target.part.offset - blocks.offset) as usize;
    Ok(output.freeze().slice(part_start..part_start + target.part.length as usize))
}

impl Decoding<'_> {
    /// Reads a span from as many shards as decoding needs.
    ///
    /// Moves the shards that delivered it to the front of `shards`, so that the next span tries
    /// them first.
    async fn read_inputs(
        &self,
        shards: &mut [&ShardLocation],
        span: Range<u32>,
    ) -> Result<[Option<Bytes>; SHARDS], TransferFailure> {
        let span_of_shard = |shard| span.start..span.end.min(self.stripe.coded_length(shard));
        let inputs = self.read_some(shards, self.stripe.shards_needed(), span_of_shard).await?;
        shards.sort_by_key(|shard| inputs[shard.number].is_none());
        Ok(inputs)
    }

    /// Reads the target chunk's block digests from the end of a parity shard, and verifies them.
    async fn read_sums(
        &self,
        location: &StripeLocation,
        checksum: Digest,
    ) -> Result<ChunkSums, TransferFailure> {
        let parity: Vec<_> =
            location.others.iter().filter(|shard| shard.number >= DATA_SHARDS).collect();
        let shards_needed = 1;
        let replies = self
            .read_some(&parity, shards_needed, |_| self.stripe.digests_of(location.shard))
            .await?;

        let digests = replies
            .iter()
            .flatten()
            .flat_map(|bytes| bytes.as_chunks().0)
            .copied()
            .map(Digest)
            .collect();
        ChunkSums::verified(self.target.chunk_length, checksum, digests)
            .ok_or(TransferFailure::WrongBytes)
    }

    /// Reads from `shards`, in order of preference, until `needed` of them have delivered.
    ///
    /// `span` returns the range to read for a shard number. The result is indexed by shard number.
    async fn read_some(
        &self,
        shards: &[&ShardLocation],
        needed: usize,
        span: impl Fn(usize) -> Range<u32>,
    ) -> Result<[Option<Bytes>; SHARDS], TransferFailure> {
        // The shards that are not being read, each with its number of tries so far.
        let mut waiting: VecDeque<_> = shards.iter().map(|shard| (*shard, 0)).collect();
        let mut reads = FuturesUnordered::new();
        let mut running = BTreeMap::<usize, Arc<ReadProgress>>::new();
        let mut inputs = <[Option<Bytes>; SHARDS]>::default();
        let mut shards_missing = needed;
        let stopwatch = self.progress.stopwatch();
        let started_at = stopwatch.now();
        let mut last_failure = TransferFailure::NoAddress;

        while shards_missing > 0 {
            if running.len() + waiting.len() < shards_missing {
                return Err(last_failure);
            }

            // Start another read if too few of the running reads are on time.
            let now = stopwatch.now();
            let deadlines = running.values().map(|read| read.last_progress() + self.patience);
            let future_deadlines: Vec<_> = deadlines.filter(|deadline| *deadline > now).collect();
            if future_deadlines.len() < shards_missing
                && let Some((shard, tries)) = waiting.pop_front()
            {
                let progress = Arc::new(ReadProgress::part_of(self.progress));
                let span = span(shard.number);
                running.insert(shard.number, Arc::clone(&progress));
                reads.push(async move {
                    if tries > 0 {
                        sleep(PEER_BACKOFF.after(tries, self.client.world.entropy.number())).await;
                    }
                    (shard, tries + 1, self.read(shard, span, progress).await)
                });
                continue;
            }

            // Wait until a read finishes. If there is a spare shard, also wake up when a read
            // becomes late.
            let next_check =
                if waiting.is_empty() { None } else { future_deadlines.into_iter().min() };
            let (shard, tries, outcome) = tokio::select! {
                biased;
                Some(completion) = reads.next() => completion,
                () = stopwatch.sleep_until(next_check.unwrap_or(now)), if next_check.is_some() => continue,
            };

            running.remove(&shard.number);
            match outcome {
                Ok(bytes) => {
                    inputs[shard.number] = Some(bytes);
                    shards_missing -= 1;
                }
                Err(error) => {
                    // Wait for an overloaded node, so that the other shards were not read in vain.
                    let waits = error.is_overload()
                        && stopwatch.now() < started_at + self.client.settings.operation_timeout;
                    if waits || (tries < TRIES_MAX && !is_permanent(&error)) {
                        waiting.push_back((shard, tries));
                    }

                    // Report an overload in preference, because the caller waits for its end.
                    if !waits && !last_failure.is_overload() {
                        last_failure = error;
                    }
                }
            }
        }

        Ok(inputs)
    }

    /// Reads a span of one shard, trying its replicas in turn.
    ///
    /// The span is empty if it lies past the shard's end.
    async fn read(
        &self,
        shard: &ShardLocation,
        span: Range<u32>,
        progress: Arc<ReadProgress>,
    ) -> Result<Bytes, TransferFailure> {
        if span.is_empty() {
            return Ok(Bytes::new());
        }

        let location = &shard.location;
        let target = self.target.in_shard(self.stripe, shard.number, span);

        let mut failure = TransferFailure::NoAddress;
        for replica in &location.replicas {
            match Box::pin(read_replica(
                self.client,
                target,
                location,
                *replica,
                Arc::clone(&progress),
            ))
            .await
            {
                Ok((bytes, _)) => {
                    self.client.peer_health.record_response(replica.node);
                    return Ok(bytes);
                }
                Err(error) => failure = error,
            }
            if is_fault_of_node(&failure) {
                self.client.peer_health.record_failure(replica.node);
            }
        }

        Err(failure)
    }
}
