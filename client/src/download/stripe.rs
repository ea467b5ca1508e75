//! Computes a part of a chunk from the other members of its stripe, when its own copies do not respond.
//!
//! The bytes are checked like those of a replica: against the block digests of the chunk. The parity has these, and they must match the
//! checksum of the chunk in the metadata. The part is decoded in quarters, so that its inputs take no more memory than it does.

use super::fetch::ReadTarget;
use super::locations::{Location, StripeLocation};
use super::replica::{ReadProgress, read_replica};
use crate::context::ClientContext;
use crate::error::TransferFailure;
use bytes::{Bytes, BytesMut};
use dfs_core::checksum::{ChunkSums, Digest};
use dfs_core::erasure::{self, DATA_MEMBERS, MEMBERS, Stripe};
use dfs_core::limit::BLOCK_BYTES;
use dfs_core::range::ChunkSpan;
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::ops::Range;
use std::sync::Arc;

/// One attempt to decode.
struct Decoding<'d> {
    client: &'d ClientContext,
    target: ReadTarget,
    stripe: Stripe,
    progress: &'d Arc<ReadProgress>,
}

/// Decodes the part of `target`, whose chunk has this `checksum`.
pub(super) async fn decode_part(
    client: &ClientContext,
    (target, checksum): (ReadTarget, Digest),
    location: &StripeLocation,
    progress: &Arc<ReadProgress>,
) -> Result<Bytes, TransferFailure> {
    let (&StripeLocation { stripe, member: wanted, .. }, blocks) = (location, target.blocks());
    let decoding = Decoding { client, target, stripe, progress };
    let (mut members, end) = (Vec::from_iter(&location.others), blocks.offset + blocks.length);
    let step = blocks.length.div_ceil(DATA_MEMBERS as u32).next_multiple_of(BLOCK_BYTES);
    let (mut decoded, mut sums) = (BytesMut::with_capacity(blocks.length as usize), None);
    for start in (blocks.offset..end).step_by(step as usize) {
        let span = start..end.min(start + step);
        let read_sums = async {
            match sums.take() {
                Some(known) => Ok(known),
                None => decoding.read_sums(location, checksum).await,
            }
        };
        let (inputs, known) = tokio::try_join!(biased; decoding.read_inputs(&mut members, span.clone()), read_sums)?;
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
    /// Reads a span of as many members as are needed. Removes those from `members` that fail.
    async fn read_inputs(
        &self,
        members: &mut Vec<&(usize, Location)>,
        span: Range<u32>,
    ) -> Result<[Option<Bytes>; MEMBERS], TransferFailure> {
        let mut waiting = members.clone().into_iter();
        let mut running = FuturesUnordered::new();
        for (member, location) in waiting.by_ref().take(self.stripe.members_needed()) {
            running.push(self.read_input(*member, location, span.clone()));
        }
        let mut inputs: [Option<Bytes>; MEMBERS] = Default::default();
        while let Some((member, outcome)) = running.next().await {
            match outcome {
                Ok(bytes) => inputs[member] = Some(bytes),
                Err(failure) => {
                    members.retain(|(other, _)| *other != member);
                    let (member, location) = waiting.next().ok_or(failure)?;
                    running.push(self.read_input(*member, location, span.clone()));
                }
            }
        }
        Ok(inputs)
    }

    /// Reads what a member has of a span, which may be nothing. Returns the member too.
    async fn read_input(
        &self,
        member: usize,
        location: &Location,
        span: Range<u32>,
    ) -> (usize, Result<Bytes, TransferFailure>) {
        let span = span.start..span.end.min(self.stripe.coded_length(member));
        (member, if span.is_empty() { Ok(Bytes::new()) } else { self.read(member, location, span).await })
    }

    /// Reads the block digests of the wanted chunk from the end of a parity chunk.
    async fn read_sums(&self, location: &StripeLocation, checksum: Digest) -> Result<ChunkSums, TransferFailure> {
        let mut failure = TransferFailure::NoAddress;
        for (member, parity) in location.others.iter().filter(|(member, _)| *member >= DATA_MEMBERS) {
            match self.read(*member, parity, self.stripe.digests_of(location.member)).await {
                Ok(bytes) => {
                    let digests = bytes.as_chunks().0.iter().copied().map(Digest).collect();
                    let sums = ChunkSums { length: self.target.chunk_length, crcs: Vec::new(), digests };
                    return if sums.checksum() == checksum { Ok(sums) } else { Err(TransferFailure::WrongBytes) };
                }
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    /// Reads a span of one member from the first of its holders that delivers it.
    async fn read(&self, member: usize, location: &Location, span: Range<u32>) -> Result<Bytes, TransferFailure> {
        let index = location.chunk.index;
        let part = ChunkSpan { index: index.0.into(), offset: span.start, length: span.end - span.start };
        let target = ReadTarget { index, chunk_length: self.stripe.length(member), part, ..self.target };
        let mut failure = TransferFailure::NoAddress;
        for replica in &location.replicas {
            let progress = Arc::new(ReadProgress::part_of(self.progress));
            match Box::pin(read_replica(self.client, target, location, *replica, progress)).await {
                Ok((bytes, _)) => return Ok(bytes),
                Err(error) => failure = error,
            }
            if super::fetch::is_fault_of_node(&failure) {
                self.client.peer_health.record_failure(replica.0);
            }
        }
        Err(failure)
    }
}
