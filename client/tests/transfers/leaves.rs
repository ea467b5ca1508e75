//! Tests of short reads: they transfer only their leaves, and never return a wrong one.

use crate::fake::{Cluster, content};
use crate::finding::request;
use crate::storage::{Fault, Forgery};
use dfs_client::{Client, ClientError, FileRevision, ReadCache, UploadRequest};
use dfs_core::limit::{BLOCK_BYTES, LEAF_BYTES};
use dfs_core::placement::erasure::{self, CodingStage, DATA_SHARDS, GroupShape, SHARDS};
use dfs_core::types::checksum::ChunkSums;
use dfs_core::types::id::{ChunkId, ChunkIndex, Epoch, GroupIndex, NodeId};
use dfs_core::types::mask::ChunkMask;
use dfs_core::types::range::FileSpan;
use dfs_core::wire::metadata::{ChunkLocation, FileInfo, GroupHolder, ParityLocations};
use futures_util::future::join_all;
use std::ops::Range;

const LEAF: usize = LEAF_BYTES as usize;
const BLOCK: usize = BLOCK_BYTES as usize;
const CHUNK: usize = 2 * BLOCK;
/// The file has four chunks. Its last block has three leaves, and the last leaf has five bytes.
const LENGTH: usize = 3 * CHUNK + BLOCK + 2 * LEAF + 5;

/// Ranges of the last chunk: a leaf, bytes in two blocks, a leaf of the short block, and the end.
const RANGES: [Range<usize>; 4] = [
    3 * CHUNK + 5 * LEAF..3 * CHUNK + 6 * LEAF,
    3 * CHUNK + BLOCK - 10..3 * CHUNK + BLOCK + 10,
    LENGTH - 5 - LEAF..LENGTH - 5,
    LENGTH - 5..LENGTH,
];

const FORGERIES: [Forgery; 8] = [
    Forgery::Leaf,
    Forgery::Sibling,
    Forgery::MissingSibling,
    Forgery::OtherLeaf,
    Forgery::LeafAndSiblings,
    Forgery::Tree,
    Forgery::TreeWithoutDigests,
    Forgery::TreeWithUnwantedDigests,
];

async fn put(cluster: &Cluster) -> FileInfo {
    let request =
        UploadRequest { chunk_size: (2 * BLOCK_BYTES).try_into().ok(), ..request("file") };
    cluster.client().upload(content(LENGTH), request).await.unwrap()
}

/// Reads a range as a mount does, but with no cached blocks or locations.
async fn read(
    client: &Client,
    file: &FileInfo,
    range: Range<usize>,
) -> Result<Vec<u8>, ClientError> {
    let cache = ReadCache::new(1 << 20, 1 << 20);
    let span = FileSpan::from(range.start as u64..range.end as u64);
    Ok(client.read_cached(&cache, &FileRevision::new(file.clone()), span).await?.into())
}

/// Asserts that each of [`RANGES`] has the right bytes.
async fn assert_readable(client: &Client, file: &FileInfo, case: &str) {
    let expected = content(LENGTH);
    for range in RANGES {
        let bytes = read(client, file, range.clone()).await.unwrap();
        assert!(bytes == expected[range.clone()], "{case}, {range:?}");
    }
}

/// Asserts that the read of each of [`RANGES`] fails.
///
/// A range in two blocks may have the right bytes instead. It is salvaged from whole blocks, which
/// have no siblings to forge.
async fn assert_unreadable(client: &Client, file: &FileInfo, case: &str) {
    let outcomes = join_all(RANGES.map(|range| read(client, file, range))).await;
    for (outcome, range) in outcomes.iter().zip(RANGES) {
        let is_in_two_blocks = range.start / BLOCK < (range.end - 1) / BLOCK;
        let is_expected = match outcome {
            Ok(bytes) => is_in_two_blocks && *bytes == content(LENGTH)[range.clone()],
            Err(error) => matches!(error, ClientError::ChunkUnreadable { .. }),
        };
        assert!(is_expected, "{case}, {range:?}");
    }
}

#[tokio::test]
async fn a_short_read_asks_for_its_leaf_and_only_once_for_the_block_digests() {
    let cluster = Cluster::start();
    let client = cluster.client();
    let file = put(&cluster).await;

    for (offset, needs_digests) in [(3 * LEAF, true), (BLOCK + 7 * LEAF, false)] {
        let range = offset + 1..offset + LEAF;
        assert!(read(&client, &file, range.clone()).await.unwrap() == content(LENGTH)[range]);

        // The client repeats a late read on a busy machine.
        let reads: Vec<_> = cluster.storage.iter().flat_map(|node| node.take_reads()).collect();
        let reads: Vec<_> = reads.iter().filter(|read| read.offset as usize == offset).collect();
        assert!(reads.iter().all(|read| read.length == LEAF_BYTES));
        assert_eq!(reads.iter().map(|read| read.needs_digests).max(), Some(needs_digests));
    }
}

#[tokio::test]
async fn a_forged_leaf_of_a_replica_is_never_returned() {
    let cases = FORGERIES.map(async |forgery| {
        let cluster = Cluster::start();
        let client = cluster.client();
        let file = put(&cluster).await;
        let forge = |nodes: &[u64]| {
            for node in 1..=3 {
                let is_forger = nodes.contains(&node);
                let fault = if is_forger { Fault::Forges(forgery) } else { Fault::None };
                cluster.set_fault(NodeId(node), fault);
            }
        };

        forge(&[1, 2, 3]);
        assert_unreadable(&client, &file, &format!("{forgery:?} without cached digests")).await;

        // The forgeries have left nothing in the cache that spoils an honest reply.
        forge(&[1, 2]);
        assert_readable(&client, &file, &format!("{forgery:?} on two nodes")).await;

        forge(&[1, 2, 3]);
        assert_unreadable(&client, &file, &format!("{forgery:?} with cached digests")).await;
    });
    join_all(cases).await;
}

#[tokio::test]
async fn the_cached_digests_of_another_epoch_verify_nothing() {
    let cluster = Cluster::start();
    let client = cluster.client();
    let file = put(&cluster).await;
    assert_readable(&client, &file, "the old epoch").await;

    // Give the last chunk a new epoch and other bytes. Forging them yields the old bytes.
    let (chunk, Epoch(old_epoch)) = cluster.storage[0].keys()[3];
    let bytes: Vec<u8> = content(LENGTH)[3 * CHUNK..].iter().map(|byte| byte ^ 1).collect();
    let checksum = ChunkSums::of(&bytes).checksum();
    let epoch = Epoch(old_epoch + 1);
    cluster
        .metadata
        .edit_locations(move |group| group.chunks[3] = ChunkLocation { epoch, checksum });

    for node in &cluster.storage {
        node.insert(chunk, epoch, &bytes);
        node.set_fault(Fault::Forges(Forgery::TreeWithoutDigests));
    }
    assert_unreadable(&client, &file, "the new epoch").await;
}

/// Stores the file as a stripe with one shard on each of six nodes, and loses its last chunk.
///
/// `spoil` changes each parity shard before its checksum is computed.
async fn put_stripe(cluster: &Cluster, spoil: impl Fn(&mut [u8])) -> FileInfo {
    let file = put(cluster).await;
    let (ChunkId { blob, .. }, epoch) = cluster.storage[0].keys()[0];
    let shape = GroupShape::of(file.size, file.chunk_size, GroupIndex(0));
    let (stripe, _) = shape.stripe_of(ChunkIndex(0));

    let data: Vec<Vec<u8>> = content(LENGTH).chunks(CHUNK).map(Vec::from).collect();
    let sums: Vec<_> = data.iter().map(|bytes| ChunkSums::of(bytes)).collect();
    let sources = std::array::from_fn(|shard| Some((&data.get(shard)?[..], &sums[shard])));
    let mut shards = data.clone();
    for shard in DATA_SHARDS..SHARDS {
        let mut parity = erasure::rebuild(stripe, sources, shard).unwrap();
        spoil(&mut parity);
        shards.push(parity);
    }

    let mut chunks = Vec::new();
    let mut holders = Vec::new();
    for (shard, (bytes, node)) in shards.iter().zip(&cluster.storage).enumerate() {
        let index = stripe.chunk(shard);
        node.forget();
        if shard != 3 {
            node.insert(ChunkId { blob, index }, epoch, bytes);
        }

        chunks.push(ChunkLocation { epoch, checksum: ChunkSums::of(bytes).checksum() });
        holders.push(GroupHolder {
            class: Default::default(),
            node: node.node(),
            held: ChunkMask(1 << index.slot()),
            bad: ChunkMask::EMPTY,
            verified: ChunkMask::EMPTY,
        });
    }

    let parity = ParityLocations {
        stage: CodingStage::Coded,
        shape,
        epoch,
        chunks: chunks.split_off(DATA_SHARDS),
        holders: holders.split_off(DATA_SHARDS),
    };
    cluster.metadata.edit_locations(move |group| {
        group.holders.clone_from(&holders);
        group.parity = Some(parity.clone());
    });
    file
}

#[tokio::test]
async fn a_forged_leaf_of_a_shard_is_never_decoded() {
    // Shards are read in whole blocks, which have no siblings.
    let forgeries = [Forgery::Leaf, Forgery::Tree, Forgery::TreeWithoutDigests];

    let cases = forgeries.map(async |forgery| {
        let cluster = Cluster::with_storage_nodes(6);
        let file = put_stripe(&cluster, |_| {}).await;

        // Four honest shards are enough, whether a data shard or a parity shard is forged.
        for node in [1, 5] {
            cluster.set_fault(NodeId(node), Fault::Forges(forgery));
            assert_readable(&cluster.client(), &file, &format!("{forgery:?} on {node}")).await;
            cluster.set_fault(NodeId(node), Fault::None);
        }

        for node in [1, 5] {
            cluster.set_fault(NodeId(node), Fault::Forges(forgery));
        }
        assert_unreadable(&cluster.client(), &file, &format!("{forgery:?} on both")).await;
    });
    join_all(cases).await;
}

/// Every input passes its own check here, so only the check of the decoded block can notice.
///
/// Each read first decodes the block from whole shards, and then tries to salvage it.
#[tokio::test]
async fn a_wrong_leaf_that_was_decoded_or_salvaged_from_bad_parity_is_never_returned() {
    let cluster = Cluster::with_storage_nodes(6);
    let spoil_ranges = |parity: &mut [u8]| {
        for range in RANGES {
            parity[range.start % CHUNK] ^= 1;
        }
    };

    let file = put_stripe(&cluster, spoil_ranges).await;
    assert_unreadable(&cluster.client(), &file, "bad parity").await;
}

/// The first try fails, because the parity has wrong block digests. A salvage computes them.
#[tokio::test]
async fn a_short_read_is_salvaged_without_the_digests_in_the_parity() {
    let cluster = Cluster::with_storage_nodes(6);
    let file = put_stripe(&cluster, |parity| parity[CHUNK..].fill(0)).await;
    assert_readable(&cluster.client(), &file, "no digests").await;
}
