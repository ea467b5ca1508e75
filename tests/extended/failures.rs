//! Tests what happens when data is damaged or nodes fail.

use bytes::Bytes;
use dfs_core::limit::CHUNK_BYTES_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::token::Token;
use dfs_core::types::checksum::ChunkSums;
use dfs_core::types::id::{BlobId, BlobNumber, ChunkId, ChunkIndex, Epoch, NodeId, Role};
use dfs_core::types::time::ClusterTime;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::chunk::{
    CopyChunks, CopyPermit, OfferedChunk, WriteAnswer, WriteChunk, WriteReplica,
};
use dfs_core::wire::metadata::GroupPlacement;
use dfs_tests::chunk_writer::ChunkWriter;
use dfs_tests::cluster::{Cluster, bytes, wait_until};
use dfs_tests::fault::segments;
use dfs_tests::peer::{TestPeer, deadline, destination};
use dfs_transport::exchange::CallError;
use dfs_transport::peers::ConnectionClass;
use std::os::unix::fs::MetadataExt;

/// Tests guarantees A23 and A24 (`docs/reference/guarantees.md`).
///
/// With replication 3 and one node down, an upload succeeds. With two nodes down, uploads are
/// refused and create no file. When the nodes return, they get the missing replicas.
#[test]
fn success_is_never_reported_below_the_write_quorum() {
    let cluster = Cluster::start(1, 3);
    let content = bytes(5_000_000, 24);
    cluster.put_replicated("whole", &content);

    cluster.launcher(&["kill", "storage-3"]).succeeds();
    cluster.put("degraded", &content);
    assert!(cluster.get("degraded") == content);

    cluster.launcher(&["kill", "storage-2"]).succeeds();
    let scratch = cluster.scratch();
    let file = scratch.path().join("source");
    std::fs::write(&file, &content).unwrap();
    let arguments = ["upload", "-f", file.to_str().unwrap(), "-n", "refused", "--timeout", "4s"];
    let result = cluster.run(&arguments);
    assert!(result.code == 5 || result.code == 6, "{} {}", result.code, result.stderr);
    assert_eq!(cluster.names(""), ["degraded", "whole"]);
    assert!(cluster.get("whole") == content, "one of three replicas is enough to read");

    cluster.launcher(&["restart", "storage-2"]).succeeds();
    cluster.launcher(&["restart", "storage-3"]).succeeds();
    cluster.put("healed", &content);
    assert!(cluster.get("healed") == content);
}

/// Tests guarantees A17, A18 and A19 (`docs/reference/guarantees.md`).
///
/// The storage node keeps the first complete data of a chunk and
/// refuses different data.
#[tokio::test]
async fn wrong_or_incomplete_chunks_are_refused_and_not_stored() {
    let cluster = Cluster::start(1, 3);
    let writer = ChunkWriter::new(&cluster).await;
    let content = bytes(200_000, 17);
    let other_content = bytes(200_000, 18);

    // A write of chunk 0 with the checksums of other data stores nothing.
    let outcome = writer.write(0, &content, ChunkSums::of(&other_content)).await;
    assert!(matches!(outcome, Err(CallError::Refused(Refusal::ChecksumMismatch))), "{outcome:?}");
    assert_eq!(writer.held(0).await, None);

    // Neither does a write that is aborted halfway.
    let (mut aborted_write, _) = writer.offer(0, content.len()).await.unwrap();
    aborted_write.send_payload(Bytes::copy_from_slice(&content[..100_000])).await.unwrap();
    drop(aborted_write);
    assert_eq!(writer.held(0).await, None);

    // Until the node has noticed that the first write was aborted, it refuses other writes of the
    // same chunk.
    let retry_deadline = deadline();
    let written = loop {
        assert!(
            tokio::time::Instant::now() < retry_deadline,
            "the node notices the dropped stream in time"
        );
        match writer.write(0, &content, ChunkSums::of(&content)).await {
            Err(CallError::Refused(Refusal::WriteInProgress)) => tokio::task::yield_now().await,
            outcome => break outcome.unwrap(),
        }
    };
    assert_eq!(written.checksum, ChunkSums::of(&content).checksum());
    assert_eq!(written.holders, [NodeId(1)]);

    // A later write with other data is answered with the stored chunk's checksum.
    let (_, answer) = writer.offer(0, other_content.len()).await.unwrap();
    assert_eq!(
        answer,
        WriteAnswer::Held { checksum: written.checksum },
        "the first content is kept"
    );
    assert_eq!(writer.held(0).await.map(|held| held.checksum), Some(written.checksum));
}

/// Tests guarantee A79 (`docs/reference/guarantees.md`).
///
/// A client tampers with the placement that the metadata leader signed: it guesses another file's
/// id, names another address as a replica, or uses another client's token.
#[tokio::test]
async fn a_client_can_only_use_the_chunks_that_metadata_has_assigned_to_it() {
    let cluster = Cluster::start(1, 3);
    let owner = ChunkWriter::named(&cluster, "a79-owner").await;
    let stranger = ChunkWriter::named(&cluster, "a79-other").await;
    let content = bytes(200_000, 79);
    let read_request = owner.store(&content).await;

    // The stranger tries the owner's placement, and then its own with one signed field changed.
    let own_placement = &stranger.placement;
    let next_blob = BlobId { number: BlobNumber(own_placement.blob.number.0 + 1), random: 0 };
    let victim = NodeAddress { node: NodeId(9), address: ([127, 0, 0, 1], 9).into() };
    let nodes = vec![own_placement.nodes[0], victim];
    let tokens = vec![own_placement.tokens[0]; 2];
    for placement in [
        owner.placement.clone(),
        GroupPlacement { blob: next_blob, ..own_placement.clone() },
        GroupPlacement { blob: owner.placement.blob, ..own_placement.clone() },
        GroupPlacement { epoch: own_placement.epoch.next(), ..own_placement.clone() },
        GroupPlacement { nodes, tokens, ..own_placement.clone() },
        GroupPlacement { tokens: Vec::new(), ..own_placement.clone() },
    ] {
        let request = WriteChunk { placement, ..stranger.write_request(0, 1_000) };
        let outcome = stranger.send_offer(&request).await.map(|(_, answer)| answer);
        assert_eq!(
            outcome,
            Err(CallError::Refused(Refusal::TokenInvalid)),
            "{:?}",
            request.placement
        );
    }

    // The owner's read token is also useless to the stranger.
    let outcome = stranger.begin_read(&read_request).await.map(|(_, answer)| answer);
    assert_eq!(outcome, Err(CallError::Refused(Refusal::TokenInvalid)));

    // Each client can still use its own placement.
    let (_, answer) = owner.begin_read(&read_request).await.unwrap();
    assert_eq!(answer.digests, Some(ChunkSums::of(&content).digests));
    stranger.write(0, &content, ChunkSums::of(&content)).await.unwrap();

    // Chunk 16 belongs to the next group, which the placement does not cover.
    let wrong_group = stranger.offer(16, 1_000).await.map(|(_, answer)| answer);
    assert_eq!(wrong_group, Err(CallError::Refused(Refusal::Malformed)));
}

/// Tests guarantee A80 (`docs/reference/guarantees.md`).
///
/// A client announces large chunks and never sends them.
#[tokio::test]
async fn unfinished_chunks_take_no_disk_space() {
    const CHUNKS: u32 = 8;
    let cluster = Cluster::start(1, 1);
    let used_bytes = || -> u64 {
        let files = segments(&cluster, "storage-1");
        files.iter().map(|path| std::fs::metadata(path).expect("a file").blocks() * 512).sum()
    };
    let writer = ChunkWriter::new(&cluster).await;

    for index in 0..CHUNKS {
        let (exchange, answer) = writer.offer(index, CHUNK_BYTES_MAX as usize).await.unwrap();
        assert_eq!(answer, WriteAnswer::Send);
        drop(exchange);
    }
    // The store allocates space for the next chunks in advance.
    wait_until("the space is free again", || used_bytes() <= 2 * u64::from(CHUNK_BYTES_MAX));

    // Kill the node while it receives chunks. The first of them gets no payload at all.
    let mut unfinished_writes = Vec::new();
    for index in CHUNKS..CHUNKS + 8 {
        let (mut exchange, _) = writer.offer(index, CHUNK_BYTES_MAX as usize).await.unwrap();
        if index > CHUNKS {
            exchange.send_payload(Bytes::from(vec![1; 1 << 20])).await.unwrap();
        }
        unfinished_writes.push(exchange);
    }
    wait_until("the chunks take space", || used_bytes() >= 8 * u64::from(CHUNK_BYTES_MAX));

    cluster.launcher(&["kill", "storage-1"]).succeeds();
    cluster.launcher(&["restart", "storage-1"]).succeeds();
    wait_until("the space is free again", || used_bytes() <= u64::from(CHUNK_BYTES_MAX));
}

/// Tests guarantee A59 (`docs/reference/guarantees.md`).
///
/// Clients cannot send the requests that are reserved for storage nodes.
#[tokio::test]
async fn a_client_cannot_act_as_a_storage_node() {
    let cluster = Cluster::shared();
    let peer = TestPeer::new(&cluster, Role::Client, "impostor");
    let storage = destination(&cluster, "storage-1");
    let chunk =
        ChunkId { blob: BlobId { number: BlobNumber(1_000_001), random: 1 }, index: ChunkIndex(0) };
    // The token's contents do not matter, because the sender has the wrong role.
    let token = Token { expires: ClusterTime(u64::MAX), mac: [0; 16] };
    let checksum = ChunkSums::of(&[0; 10]).checksum();
    let offer = OfferedChunk { chunk, epoch: Epoch::FIRST, length: 10, checksum, token };
    let request = CopyChunks { chunks: vec![offer] };

    let mut exchange =
        peer.peers.open(&storage, ConnectionClass::Bulk, &request, deadline()).await.unwrap();
    let answer: Result<WriteAnswer, _> = exchange.receive_message().await;
    assert!(matches!(answer, Err(CallError::Refused(Refusal::NotPermitted))), "{answer:?}");
}

/// Tests guarantee A79 (`docs/reference/guarantees.md`).
///
/// An attacker uses a storage node's stolen certificate to send chunks to another node.
#[tokio::test]
async fn a_stolen_storage_node_cannot_write_to_others() {
    let cluster = Cluster::start(1, 3);
    let writer = ChunkWriter::named(&cluster, "a79-robbed").await;
    let thief = TestPeer::new(&cluster, Role::Storage, "2");
    let chunk = writer.write_request(0, 10).chunk();
    let placement = writer.placement.clone();
    let upload_permit =
        |name: &str| CopyPermit { client: name.to_owned(), placement: placement.clone() };
    let checksum = ChunkSums::of(&[0; 10]).checksum();
    let token = placement.tokens[0];

    for (permit, expected) in [
        // The permit is genuine, but its placement does not include the stolen node.
        (upload_permit("a79-robbed"), Refusal::Malformed),
        // The placement was signed for another client.
        (upload_permit("somebody"), Refusal::TokenInvalid),
    ] {
        let request = WriteReplica { chunk, epoch: placement.epoch, length: 10, permit };
        let exchange =
            thief.peers.open(&writer.storage, ConnectionClass::Bulk, &request, deadline()).await;
        let answer: Result<WriteAnswer, _> = exchange.unwrap().receive_message().await;
        assert_eq!(answer, Err(CallError::Refused(expected)));
    }

    // An upload's token does not authorise a repair order.
    let offer = OfferedChunk { chunk, epoch: placement.epoch, length: 10, checksum, token };
    let request = CopyChunks { chunks: vec![offer] };
    let exchange =
        thief.peers.open(&writer.storage, ConnectionClass::Bulk, &request, deadline()).await;
    let answer: Result<WriteAnswer, _> = exchange.unwrap().receive_message().await;
    assert_eq!(answer, Err(CallError::Refused(Refusal::TokenInvalid)));

    assert_eq!(writer.held(0).await, None);
}
