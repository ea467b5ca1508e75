//! Computes shards of a stripe from others: the checksums of new parity, or a chunk that another node is to store.
//!
//! Each input is checked against its checksum in the metadata, and so is each result before it is sent. A stripe is in memory as a whole:
//! at most six chunks for each of the [`COPIES_AT_ONCE_MAX`](dfs_core::limit::COPIES_AT_ONCE_MAX) orders that run.

use super::copy::CopyError;
use super::{LIMITS, STALL, TransferError, on_disk};
use crate::storage::storage_node::{StorageNode, destination};
use bytes::Bytes;
use dfs_core::checksum::{ChunkSums, Digest};
use dfs_core::erasure::{self, DATA_SHARDS, SHARDS};
use dfs_core::id::{BlobId, ChunkId};
use dfs_core::limit::DISK_PIECE_BYTES;
use dfs_core::refusal::Refusal;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::chunk::{ReadAnswer, ReadChunk, ReadTrailer};
use dfs_core::wire::membership::{ShardSource, StripeSources};
use futures_util::stream::{FuturesUnordered, StreamExt};

/// A whole chunk in memory.
#[derive(Clone, Debug)]
pub struct ComputedChunk {
    /// Its bytes.
    pub bytes: Bytes,
    /// Their checksums.
    pub sums: ChunkSums,
}

type Shards = [Option<ComputedChunk>; SHARDS];

/// Returns the checksums of the parity chunks of these stripes.
pub async fn encode(node: &StorageNode, blob: BlobId, stripes: &[StripeSources]) -> Result<Vec<Digest>, CopyError> {
    let mut checksums = Vec::new();
    for sources in stripes {
        let data = read_shards(node, blob, sources).await?;
        for parity in DATA_SHARDS..SHARDS {
            checksums.push(compute(node, sources, data.clone(), parity).await?.sums.checksum());
        }
    }
    Ok(checksums)
}

/// Computes the shard `chunk` of a stripe.
///
/// # Errors
/// Too few shards can be read, or the result has another checksum than `expected`.
pub async fn rebuild(
    node: &StorageNode,
    chunk: ChunkId,
    expected: Digest,
    sources: &StripeSources,
) -> Result<ComputedChunk, CopyError> {
    let wanted = sources.stripe.shards().find(|shard| sources.stripe.chunk(*shard) == chunk.index);
    let shards = read_shards(node, chunk.blob, sources).await?;
    let computed = compute(node, sources, shards, wanted.ok_or(CopyError::Source(Refusal::Malformed))?).await?;
    if computed.sums.checksum() == expected { Ok(computed) } else { Err(CopyError::Disagrees) }
}

async fn compute(
    node: &StorageNode,
    sources: &StripeSources,
    known: Shards,
    wanted: usize,
) -> Result<ComputedChunk, CopyError> {
    let stripe = sources.stripe;
    let work = move || {
        let bytes = erasure::rebuild(
            stripe,
            known.each_ref().map(|it| it.as_ref().map(|it| (&it.bytes[..], &it.sums))),
            wanted,
        )?;
        Some(ComputedChunk { sums: ChunkSums::of(&bytes), bytes: bytes.into() })
    };
    node.scope.blocking(work).await.ok().flatten().ok_or(CopyError::Source(Refusal::ChunkUnreadable))
}

/// Reads as many shards as are needed in parallel, and prefers those on this node's disk. If a read fails, it reads another shard.
async fn read_shards(node: &StorageNode, blob: BlobId, sources: &StripeSources) -> Result<Shards, CopyError> {
    let mut waiting = Vec::from_iter(sources.shards.iter().filter(|it| usize::from(it.shard) < SHARDS));
    waiting.sort_by_key(|shard| shard.holders.iter().all(|holder| holder.node != node.id));
    let mut reads =
        waiting.into_iter().map(|shard| async move { (shard.shard, read_shard(node, blob, sources, shard).await) });
    let mut running = FuturesUnordered::from_iter(reads.by_ref().take(sources.stripe.shards_needed()));
    let mut shards = Shards::default();
    while let Some((shard, read)) = running.next().await {
        if read.is_none() {
            running.push(reads.next().ok_or(CopyError::Source(Refusal::ChunkUnreadable))?);
        }
        shards[usize::from(shard)] = read;
    }
    Ok(shards)
}

async fn read_shard(
    node: &StorageNode,
    blob: BlobId,
    sources: &StripeSources,
    source: &ShardSource,
) -> Option<ComputedChunk> {
    let ShardSource { shard, epoch, checksum, ref holders } = *source;
    let (chunk, length) =
        (ChunkId { blob, index: sources.stripe.chunk(shard.into()) }, sources.stripe.length(shard.into()));
    let (own, others): (Vec<_>, Vec<_>) = holders.iter().copied().partition(|holder| holder.node == node.id);
    for holder in own.into_iter().chain(others) {
        let request = ReadChunk { chunk, epoch, offset: 0, length, token: *sources.tokens.get(&holder.node)? };
        let read = match holder.node == node.id {
            true => read_own(node, &request).await,
            false => read_remote(node, holder, &request).await,
        };
        match read {
            Ok(bytes) => {
                let hash = move || ComputedChunk { sums: ChunkSums::of(&bytes), bytes: bytes.into() };
                let read = node.scope.blocking(hash).await.ok()?;
                if read.sums.checksum() == checksum {
                    return Some(read);
                }
                tracing::error!(%chunk, holder = %holder.node, "a member of a stripe has a wrong checksum");
            }
            Err(error) => tracing::info!(%chunk, holder = %holder.node, %error, "cannot read a member of a stripe"),
        }
    }
    None
}

async fn read_own(node: &StorageNode, request: &ReadChunk) -> Result<Vec<u8>, TransferError> {
    let reader = on_disk(node, node.store.read_cold(request.chunk, request.epoch)).await?;
    let (mut bytes, length) = (Vec::with_capacity(request.length as usize), reader.sums().length.min(request.length));
    while bytes.len() < length as usize {
        bytes.extend_from_slice(&on_disk(node, reader.read(bytes.len() as u32, u32::MAX)).await?);
    }
    Ok(bytes)
}

async fn read_remote(node: &StorageNode, holder: NodeAddress, request: &ReadChunk) -> Result<Vec<u8>, TransferError> {
    let mut exchange = node.peers.open_transfer(&destination(holder), request, LIMITS, STALL).await?;
    exchange.finish().await?;
    while exchange.receive_message::<ReadAnswer>().await? == ReadAnswer::Waiting {}
    exchange.expect_payload(request.length.into());
    let mut bytes = Vec::with_capacity(request.length as usize);
    while let Some(piece) = exchange.receive_payload(DISK_PIECE_BYTES).await? {
        bytes.extend_from_slice(&piece);
    }
    exchange.receive_message::<ReadTrailer>().await?;
    Ok(bytes)
}
