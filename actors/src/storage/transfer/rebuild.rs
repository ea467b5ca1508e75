//! Computes shards of a stripe from its other shards, to encode parity or to rebuild a chunk.
//!
//! Each input is checked against its checksum in the metadata, and so is each result before it is
//! sent. A stripe is in memory as a whole, within a [`StripeMemory`].
//!
//! If too few shards can be read whole, a rebuild salvages the missing data block by block.

use super::copy::CopyError;
use super::read_back::check_unreadable;
use super::{LIMITS, STALL, TransferError, on_disk};
use crate::storage::storage_node::{StorageNode, destination};
use crate::storage::stripe_memory::StripeMemory;
use bytes::Bytes;
use dfs_core::limit::DISK_PIECE_BYTES;
use dfs_core::model::refusal::Refusal;
use dfs_core::placement::erasure::{self, DATA_SHARDS, ReadFault, SHARDS, Salvage, SalvageStep};
use dfs_core::types::checksum::{ChunkSums, Digest};
use dfs_core::types::id::{BlobId, ChunkId};
use dfs_core::wire::NodeAddress;
use dfs_core::wire::chunk::{ChunkRead, ReadAnswer, ReadChunks, ReadTrailer};
use dfs_core::wire::membership::{ShardSource, StripeSources};
use dfs_engine::chunk_store::RecordKey;
use dfs_transport::exchange::CallError;
use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::ops::Range;

/// A whole chunk in memory.
#[derive(Clone, Debug)]
pub struct ComputedChunk {
    /// The chunk's data.
    pub bytes: Bytes,
    /// The checksums of `bytes`.
    pub sums: ChunkSums,
}

/// The shards of one stripe, by shard number. `None` for a shard that was not read.
type Shards = [Option<ComputedChunk>; SHARDS];

/// Returns the checksums of the parity chunks of these stripes.
pub async fn encode(
    node: &StorageNode,
    blob: BlobId,
    stripes: &[StripeSources],
) -> Result<Vec<Digest>, CopyError> {
    let mut checksums = Vec::new();

    for sources in stripes {
        let _memory = node.order_stripes.reserve(sources.stripe.length(0)).await;
        let data = StripeReader { node, blob, sources }.read_whole_shards(None).await;
        for parity in DATA_SHARDS..SHARDS {
            let shard = compute_shard(node, sources, data.clone(), parity).await?;
            checksums.push(shard.sums.checksum());
        }
    }

    Ok(checksums)
}

/// Computes the shard `chunk` of a stripe.
///
/// # Errors
/// A block can be neither read nor decoded, or the result's checksum differs from `expected`.
pub async fn rebuild(
    node: &StorageNode,
    memory: &StripeMemory,
    chunk: ChunkId,
    expected: Digest,
    sources: &StripeSources,
) -> Result<ComputedChunk, CopyError> {
    let stripe = sources.stripe;
    let target = stripe.shards().find(|shard| stripe.chunk(*shard) == chunk.index);
    let target = target.ok_or(CopyError::Source(Refusal::Malformed))?;

    // The first data shard is the longest.
    let _memory = memory.reserve(stripe.length(0)).await;
    let reader = StripeReader { node, blob: chunk.blob, sources };
    let mut shards = reader.read_whole_shards(Some(target)).await;
    let shortfall = stripe.shards_needed().saturating_sub(shards.iter().flatten().count());

    let shard_data = if shortfall > 0 && target < DATA_SHARDS {
        drop(shards);
        reader.salvage(target).await?
    } else {
        // Parity needs whole inputs, because it ends with their digests. Data shards come first.
        let missing_shards: Vec<_> =
            stripe.shards().filter(|shard| shards[*shard].is_none()).take(shortfall).collect();
        for shard in missing_shards {
            shards[shard] = Some(reader.salvage(shard).await?);
        }
        compute_shard(node, sources, shards, target).await?
    };

    if shard_data.sums.checksum() == expected { Ok(shard_data) } else { Err(CopyError::Disagrees) }
}

/// Computes one shard from `known_shards`, on a thread for blocking work.
async fn compute_shard(
    node: &StorageNode,
    sources: &StripeSources,
    known_shards: Shards,
    shard_number: usize,
) -> Result<ComputedChunk, CopyError> {
    let stripe = sources.stripe;
    let work = move || {
        let inputs = known_shards
            .each_ref()
            .map(|slot| slot.as_ref().map(|shard| (&shard.bytes[..], &shard.sums)));
        let bytes = erasure::rebuild(stripe, inputs, shard_number)?;
        Some(ComputedChunk { sums: ChunkSums::of(&bytes), bytes: bytes.into() })
    };

    node.scope
        .blocking(work)
        .await
        .ok()
        .flatten()
        .ok_or(CopyError::Source(Refusal::ChunkUnreadable))
}

/// Reads the shards of one stripe from this node and from others.
struct StripeReader<'r> {
    node: &'r StorageNode,
    blob: BlobId,
    sources: &'r StripeSources,
}

/// One replica of a shard.
#[derive(Clone, Copy)]
struct ShardReplica<'r> {
    source: &'r ShardSource,
    holder: NodeAddress,
}

/// Whole blocks of a replica, which have not been verified yet.
struct StoredBlocks {
    bytes: Vec<u8>,
    /// The block digests of the whole replica.
    digests: Vec<Digest>,
}

impl StripeReader<'_> {
    /// Reads just enough shards to compute the shard `target`, or all parity, in parallel.
    ///
    /// If a read fails, another shard is read instead. Returns too few shards if none is left.
    async fn read_whole_shards(&self, target: Option<usize>) -> Shards {
        let is_input = |shard: usize| shard < SHARDS && Some(shard) != target;
        let mut candidates: Vec<_> =
            self.sources.shards.iter().filter(|source| is_input(source.shard.into())).collect();
        // Put the shards on this node's disk first.
        candidates
            .sort_by_key(|shard| shard.holders.iter().all(|holder| holder.node != self.node.id));

        // `reads` is lazy. Start only as many as are needed, and keep the rest as replacements.
        let mut reads = candidates
            .into_iter()
            .map(|shard| async move { (shard.shard, self.read_whole_shard(shard).await) });
        let mut in_flight: FuturesUnordered<_> =
            reads.by_ref().take(self.sources.stripe.shards_needed()).collect();

        let mut shards = Shards::default();
        while let Some((shard, data)) = in_flight.next().await {
            if data.is_none() {
                in_flight.extend(reads.next());
            }
            shards[usize::from(shard)] = data;
        }
        shards
    }

    /// Reads one shard from the first holder that has it intact, if there is one.
    async fn read_whole_shard(&self, source: &ShardSource) -> Option<ComputedChunk> {
        let length = self.sources.stripe.length(source.shard.into());
        for replica in self.replicas(source) {
            if let Ok((bytes, sums)) = self.read(replica, 0..length).await {
                return Some(ComputedChunk { bytes: bytes.into(), sums });
            }
        }
        None
    }

    /// Recovers the data shard `target` from the intact blocks of all sources.
    async fn salvage(&self, target: usize) -> Result<ComputedChunk, CopyError> {
        let stripe = self.sources.stripe;
        let replicas: Vec<_> =
            self.sources.shards.iter().flat_map(|source| self.replicas(source)).collect();
        let shards: Vec<usize> =
            replicas.iter().map(|replica| replica.source.shard.into()).collect();
        let mut salvage = Salvage::new(stripe, target, 0..stripe.length(target), shards);
        let mut bytes = Vec::with_capacity(stripe.length(target) as usize);

        loop {
            match salvage.next_step() {
                SalvageStep::Read(reads) => {
                    let transfers: Vec<_> = reads
                        .iter()
                        .map(|read| self.read(replicas[read.replica], read.span.clone()))
                        .collect();
                    for (read, outcome) in reads.iter().zip(join_all(transfers).await) {
                        salvage.handle_read(read, outcome.map(|(bytes, _)| bytes));
                    }
                }
                SalvageStep::Recovered(block) => bytes.extend_from_slice(&block),
                SalvageStep::Finished => break,
                SalvageStep::Lost { offset } => {
                    let chunk = ChunkId { blob: self.blob, index: stripe.chunk(target) };
                    tracing::warn!(%chunk, offset, "a block can be neither read nor decoded");
                    return Err(CopyError::Source(Refusal::ChunkUnreadable));
                }
            }
        }

        let hash = move || ComputedChunk { sums: ChunkSums::of(&bytes), bytes: bytes.into() };
        self.node.scope.blocking(hash).await.map_err(|_| CopyError::Source(Refusal::Stopping))
    }

    /// Returns the replicas of a shard, the one on this node first.
    fn replicas<'s>(&self, source: &'s ShardSource) -> Vec<ShardReplica<'s>> {
        let mut replicas: Vec<_> =
            source.holders.iter().map(|&holder| ShardReplica { source, holder }).collect();
        replicas.sort_by_key(|replica| replica.holder.node != self.node.id);
        replicas
    }

    /// Reads whole blocks of a replica, and verifies them against the metadata's checksum.
    ///
    /// Also returns the checksums of the whole replica, without CRCs.
    async fn read(
        &self,
        replica: ShardReplica<'_>,
        span: Range<u32>,
    ) -> Result<(Vec<u8>, ChunkSums), ReadFault> {
        let ShardSource { shard, epoch, checksum, .. } = *replica.source;
        let holder = replica.holder.node;
        let chunk = ChunkId { blob: self.blob, index: self.sources.stripe.chunk(shard.into()) };
        let token = *self.sources.tokens.get(&holder).ok_or(ReadFault::Replica)?;
        let offset = span.start;
        let length = span.end - offset;
        let request = ChunkRead { chunk, epoch, offset, length, token, needs_digests: true };

        let outcome = if holder == self.node.id {
            read_local(self.node, &request).await
        } else {
            read_remote(self.node, replica.holder, &request).await
        };
        // Only a local read fails with `Refused`. A remote holder checks its replica itself.
        if matches!(outcome, Err(TransferError::Refused(Refusal::ChunkUnreadable))) {
            Box::pin(check_unreadable(self.node, RecordKey { chunk, epoch })).await;
        }
        let StoredBlocks { bytes, digests } = outcome.map_err(|error| {
            tracing::info!(%chunk, %holder, ?span, %error, "cannot read a shard");
            classify_failure(&error)
        })?;

        let shard_length = self.sources.stripe.length(shard.into());
        let verify = move || {
            let sums = ChunkSums::verified(shard_length, checksum, digests)?;
            let is_intact = bytes.len() == span.len() && sums.are_blocks_at(offset, &bytes);
            is_intact.then_some((bytes, sums))
        };
        let blocks = self.node.scope.blocking(verify).await.map_err(|_| ReadFault::Replica)?;
        blocks.ok_or_else(|| {
            tracing::error!(%chunk, %holder, "a shard has the wrong checksum");
            ReadFault::Block
        })
    }
}

/// Returns whether other blocks of a replica are worth reading after this error.
fn classify_failure(error: &TransferError) -> ReadFault {
    match error {
        TransferError::Refused(refusal) | TransferError::Lost(CallError::Refused(refusal))
            if matches!(refusal, Refusal::ChunkDamaged | Refusal::ChunkUnreadable) =>
        {
            ReadFault::Block
        }
        _ => ReadFault::Replica,
    }
}

/// Reads blocks from this node's disk into memory.
async fn read_local(
    node: &StorageNode,
    request: &ChunkRead,
) -> Result<StoredBlocks, TransferError> {
    let reader = on_disk(node, node.store.read_cold(request.chunk, request.epoch)).await?;
    let end = reader.sums().length.min(request.offset + request.length);
    let mut bytes = Vec::with_capacity(request.length as usize);

    for offset in (request.offset..end).step_by(DISK_PIECE_BYTES) {
        bytes.extend_from_slice(&on_disk(node, reader.read(offset, end)).await?);
    }
    Ok(StoredBlocks { bytes, digests: reader.sums().digests.clone() })
}

/// Reads blocks from another storage node into memory.
async fn read_remote(
    node: &StorageNode,
    holder: NodeAddress,
    request: &ChunkRead,
) -> Result<StoredBlocks, TransferError> {
    let reads = ReadChunks::from(*request);
    let mut exchange =
        node.peers.open_transfer(&destination(holder), &reads, LIMITS, STALL).await?;
    exchange.finish().await?;

    // Skip keep-alives until the data begins.
    let digests = loop {
        if let ReadAnswer::Found(answer) = exchange.receive_message().await? {
            break answer.digests.ok_or(Refusal::Malformed)?;
        }
    };

    exchange.expect_payload(request.length.into());
    let mut bytes = Vec::with_capacity(request.length as usize);
    while let Some(piece) = exchange.receive_payload(DISK_PIECE_BYTES).await? {
        bytes.extend_from_slice(&piece);
    }

    exchange.receive_message::<ReadTrailer>().await?;
    Ok(StoredBlocks { bytes, digests })
}
