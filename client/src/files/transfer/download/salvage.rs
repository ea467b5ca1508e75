//! Reads a part of a chunk block by block, when no replica and no four shards have all of it.
//!
//! This is the last resort of a read: it takes a round trip per block, and does not hedge.
//! [`Salvage`] chooses the sources. Decoded blocks are checked against the chunk's block digests.
//! If both parity shards have lost these, the whole chunk is recovered to compute them.

use super::locations::{Location, STRIPE};
use super::replica::{ReadProgress, read_replica};
use super::replicas::Replica;
use super::target::{Failures, ReadTarget, is_permanent};
use crate::files::connection::ClientContext;
use crate::files::error::TransferFailure;
use bytes::Bytes;
use dfs_core::limit::{BLOCK_BYTES, DISK_PIECE_BYTES};
use dfs_core::model::refusal::Refusal;
use dfs_core::placement::erasure::{DATA_SHARDS, ReadFault, Salvage, SalvageStep, Stripe};
use dfs_core::types::checksum::{ChunkHasher, ChunkSums, Digest};
use dfs_transport::exchange::CallError;
use futures_util::future::join_all;
use std::ops::Range;
use std::sync::Arc;

/// A replica of the chunk, or of another shard of its stripe.
struct ShardReplica<'l> {
    shard: usize,
    location: &'l Location,
    replica: Replica,
}

/// Reads single blocks of a chunk and of its stripe.
struct BlockReader<'l> {
    client: &'l ClientContext,
    target: ReadTarget,
    stripe: Stripe,
    /// The chunk's shard number.
    shard: usize,
    replicas: Vec<ShardReplica<'l>>,
}

/// Recovers `target` from the intact blocks of its replicas and its stripe, and verifies it.
///
/// `failures` has the results of reading the part in one piece, and is updated. Returns `None` if a
/// block can be neither read nor decoded.
pub(super) async fn salvage_part(
    client: &ClientContext,
    target: ReadTarget,
    location: &Location,
    failures: &mut Failures,
) -> Option<Bytes> {
    // Single blocks show more exactly why decoding fails, so forget the earlier reasons.
    failures.retain(|node, _| {
        *node != STRIPE && location.replicas.iter().any(|replica| replica.node == *node)
    });

    // Even with one replica, single blocks tell damage from a broken connection.
    let reader = BlockReader::new(client, target, location, failures);
    let blocks = target.blocks();
    if location.stripe.is_none() && blocks.length <= BLOCK_BYTES {
        return None;
    }

    let mut output = Vec::with_capacity(blocks.length as usize);
    let range = blocks.offset..blocks.offset + blocks.length;
    reader.recover(range, failures, |block| output.extend_from_slice(block)).await?;

    // Without a stripe nothing was decoded, and each block was verified when it was read.
    let mut bytes = Bytes::from(output);
    if location.stripe.is_some() {
        let sums = reader.find_sums(location.checksum, failures).await?;
        let verify = move || sums.are_blocks_at(blocks.offset, &bytes).then_some(bytes);
        bytes = client.world.scope.blocking(verify).await.ok()??;
    }

    // Cut the requested part out of the whole blocks.
    let start = (target.part.offset - blocks.offset) as usize;
    Some(bytes.slice(start..start + target.part.length as usize))
}

impl<'l> BlockReader<'l> {
    /// Lists the replicas of the other shards, and the chunk's own if they failed with damage.
    fn new(
        client: &'l ClientContext,
        target: ReadTarget,
        location: &'l Location,
        failures: &Failures,
    ) -> BlockReader<'l> {
        let (stripe, shard) = match &location.stripe {
            Some(location) => (location.stripe, location.shard),
            None => (Stripe::of_one_chunk(target.index, target.chunk_length), 0),
        };

        // A node that finds damage after the first piece of a long read can only break the stream.
        let is_long = target.blocks().length as usize > DISK_PIECE_BYTES;
        let may_be_damage = |failure: &TransferFailure| match failure {
            TransferFailure::Call(CallError::Broken) => is_long,
            _ => classify_failure(failure) == ReadFault::Block,
        };

        let mut replicas = Vec::new();
        for &replica in &location.replicas {
            if replica.node != STRIPE && failures.get(&replica.node).is_none_or(may_be_damage) {
                replicas.push(ShardReplica { shard, location, replica });
            }
        }
        for other in location.stripe.iter().flat_map(|stripe| &stripe.others) {
            for &replica in &other.location.replicas {
                replicas.push(ShardReplica {
                    shard: other.number,
                    location: &other.location,
                    replica,
                });
            }
        }
        BlockReader { client, target, stripe, shard, replicas }
    }

    /// Passes the chunk's blocks in `range` to `consume`. Returns `None` if one is lost.
    async fn recover(
        &self,
        range: Range<u32>,
        failures: &mut Failures,
        mut consume: impl FnMut(&[u8]),
    ) -> Option<()> {
        let shards: Vec<_> = self.replicas.iter().map(|replica| replica.shard).collect();
        let mut salvage = Salvage::new(self.stripe, self.shard, range, shards);

        loop {
            match salvage.next_step() {
                SalvageStep::Read(reads) => {
                    let transfers: Vec<_> = reads
                        .iter()
                        .map(|read| self.read(&self.replicas[read.replica], read.span.clone()))
                        .collect();
                    for (read, outcome) in reads.iter().zip(join_all(transfers).await) {
                        let source = &self.replicas[read.replica];
                        let outcome = outcome
                            .map_err(|failure| self.record_failure(source, failure, failures));
                        salvage.handle_read(read, outcome.map(Vec::from));
                    }
                }
                SalvageStep::Recovered(block) => consume(&block),
                SalvageStep::Finished => return Some(()),
                SalvageStep::Lost { .. } => return None,
            }
        }
    }

    /// Returns the block digests that match the chunk's `checksum`.
    async fn find_sums(&self, checksum: Digest, failures: &mut Failures) -> Option<ChunkSums> {
        let length = self.target.chunk_length;

        for source in &self.replicas {
            if source.shard >= DATA_SHARDS
                && let Ok(bytes) = self.read(source, self.stripe.digests_of(self.shard)).await
            {
                let digests = bytes.as_chunks().0.iter().copied().map(Digest).collect();
                if let Some(sums) = ChunkSums::verified(length, checksum, digests) {
                    return Some(sums);
                }
            }
        }

        let mut hasher = ChunkHasher::new();
        self.recover(0..length, failures, |block| hasher.update(block)).await?;
        let sums = hasher.finish();
        (sums.checksum() == checksum).then_some(sums)
    }

    /// Reads and verifies a span of one replica.
    async fn read(
        &self,
        source: &ShardReplica<'_>,
        span: Range<u32>,
    ) -> Result<Bytes, TransferFailure> {
        let ShardReplica { shard, location, replica } = *source;
        let target = self.target.in_shard(self.stripe, shard, span);
        let progress = Arc::new(ReadProgress::new(self.client.world.scope.stopwatch()));
        let (bytes, _) = read_replica(self.client, target, location, replica, progress).await?;
        Ok(bytes)
    }

    /// Adds a failed read to `failures`, which decide whether the download tries again.
    fn record_failure(
        &self,
        source: &ShardReplica<'_>,
        failure: TransferFailure,
        failures: &mut Failures,
    ) -> ReadFault {
        let fault = classify_failure(&failure);
        if source.shard == self.shard || !is_permanent(&failure) {
            failures.insert(source.replica.node, failure);
        }
        fault
    }
}

/// Returns whether other blocks of a replica are worth reading after this failure.
fn classify_failure(failure: &TransferFailure) -> ReadFault {
    match failure {
        TransferFailure::Call(CallError::Refused(
            Refusal::ChunkDamaged | Refusal::ChunkUnreadable,
        ))
        | TransferFailure::WrongBytes => ReadFault::Block,
        _ => ReadFault::Replica,
    }
}
