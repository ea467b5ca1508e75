//! Computes shards of a stripe from its other shards, to encode parity or to rebuild a chunk.
//!
//! Each input is checked against its checksum in the metadata, and so is each result before it is
//! sent. A stripe is in memory as a whole: at most six chunks for each of the
//! [`COPIES_AT_ONCE_MAX`](dfs_core::limit::COPIES_AT_ONCE_MAX) orders that run.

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
        let data = read_shards(node, blob, sources).await?;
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
/// Too few shards are readable, or the result's checksum differs from `expected`.
pub async fn rebuild(
    node: &StorageNode,
    chunk: ChunkId,
    expected: Digest,
    sources: &StripeSources,
) -> Result<ComputedChunk, CopyError> {
    let shard_number =
        sources.stripe.shards().find(|shard| sources.stripe.chunk(*shard) == chunk.index);
    let shards = read_shards(node, chunk.blob, sources).await?;

    let shard_number = shard_number.ok_or(CopyError::Source(Refusal::Malformed))?;
    let shard_data = compute_shard(node, sources, shards, shard_number).await?;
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

/// Reads just enough shards to compute the others, in parallel.
///
/// If a read fails, another shard is read instead.
async fn read_shards(
    node: &StorageNode,
    blob: BlobId,
    sources: &StripeSources,
) -> Result<Shards, CopyError> {
    // Put the shards on this node's disk first.
    let mut candidates: Vec<_> =
        sources.shards.iter().filter(|source| usize::from(source.shard) < SHARDS).collect();
    candidates.sort_by_key(|shard| shard.holders.iter().all(|holder| holder.node != node.id));

    // `reads` is lazy. Start only as many as are needed, and keep the rest as replacements.
    let mut reads = candidates
        .into_iter()
        .map(|shard| async move { (shard.shard, read_shard(node, blob, sources, shard).await) });
    let mut in_flight: FuturesUnordered<_> =
        reads.by_ref().take(sources.stripe.shards_needed()).collect();

    let mut shards = Shards::default();
    while let Some((shard, data)) = in_flight.next().await {
        if data.is_none() {
            in_flight.push(reads.next().ok_or(CopyError::Source(Refusal::ChunkUnreadable))?);
        }
        shards[usize::from(shard)] = data;
    }

    Ok(shards)
}

/// Reads one shard from the first holder that has it intact, trying this node first.
///
/// Returns `None` if the shard cannot be read.
async fn read_shard(
    node: &StorageNode,
    blob: BlobId,
    sources: &StripeSources,
    source: &ShardSource,
) -> Option<ComputedChunk> {
    let ShardSource { shard, epoch, checksum, ref holders } = *source;
    let chunk = ChunkId { blob, index: sources.stripe.chunk(shard.into()) };
    let length = sources.stripe.length(shard.into());

    let (local_holders, remote_holders): (Vec<_>, Vec<_>) =
        holders.iter().copied().partition(|holder| holder.node == node.id);
    for holder in local_holders.into_iter().chain(remote_holders) {
        let request = ReadChunk {
            chunk,
            epoch,
            offset: 0,
            length,
            token: *sources.tokens.get(&holder.node)?,
        };
        let outcome = if holder.node == node.id {
            read_local(node, &request).await
        } else {
            read_remote(node, holder, &request).await
        };

        match outcome {
            Ok(bytes) => {
                let hash =
                    move || ComputedChunk { sums: ChunkSums::of(&bytes), bytes: bytes.into() };
                let shard_data = node.scope.blocking(hash).await.ok()?;
                if shard_data.sums.checksum() == checksum {
                    return Some(shard_data);
                }
                tracing::error!(
                    %chunk,
                    holder = %holder.node,
                    "a member of a stripe has a wrong checksum"
                );
            }
            Err(error) => {
                tracing::info!(
                    %chunk,
                    holder = %holder.node,
                    %error,
                    "cannot read a member of a stripe"
                )
            }
        }
    }

    None
}

/// Reads a shard from this node's disk into memory.
async fn read_local(node: &StorageNode, request: &ReadChunk) -> Result<Vec<u8>, TransferError> {
    let reader = on_disk(node, node.store.read_cold(request.chunk, request.epoch)).await?;
    let mut bytes = Vec::with_capacity(request.length as usize);
    let length = reader.sums().length.min(request.length);

    while bytes.len() < length as usize {
        // Read the next piece. `u32::MAX` as the end means up to the end of the chunk.
        bytes.extend_from_slice(&on_disk(node, reader.read(bytes.len() as u32, u32::MAX)).await?);
    }
    Ok(bytes)
}

/// Reads a shard from another storage node into memory.
async fn read_remote(
    node: &StorageNode,
    holder: NodeAddress,
    request: &ReadChunk,
) -> Result<Vec<u8>, TransferError> {
    let mut exchange =
        node.peers.open_transfer(&destination(holder), request, LIMITS, STALL).await?;
    exchange.finish().await?;

    // Skip keep-alives until the data begins.
    while exchange.receive_message::<ReadAnswer>().await? == ReadAnswer::Waiting {}

    exchange.expect_payload(request.length.into());
    let mut bytes = Vec::with_capacity(request.length as usize);
    while let Some(piece) = exchange.receive_payload(DISK_PIECE_BYTES).await? {
        bytes.extend_from_slice(&piece);
    }

    exchange.receive_message::<ReadTrailer>().await?;
    Ok(bytes)
}
