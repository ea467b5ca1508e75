//! Tests what happens when data is damaged or nodes fail.

use bytes::Bytes;
use dfs_core::checksum::ChunkSums;
use dfs_core::id::{BlobId, BlobNumber, ChunkId, ChunkIndex, Epoch, NodeId, Role};
use dfs_core::limit::CHUNK_BYTES_MAX;
use dfs_core::refusal::Refusal;
use dfs_core::time::ClusterTime;
use dfs_core::token::Token;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::chunk::{CopyPermit, WriteAnswer, WriteChunk, WriteReplica};
use dfs_core::wire::metadata::GroupPlacement;
use dfs_tests::chunk_writer::ChunkWriter;
use dfs_tests::cluster::{Cluster, bytes, wait_until};
use dfs_tests::fault::segments;
use dfs_tests::peer::{TestPeer, deadline, destination};
use dfs_transport::exchange::CallError;
use dfs_transport::peers::ConnectionClass;
use std::os::unix::fs::MetadataExt;

/// Tests promises A23 and A24 (`docs/GUARANTEES.md`). With replication 3 and one node down, an upload succeeds. With two
/// nodes down, uploads are refused and create no file. When the nodes return, they get the missing copies.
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

/// Tests promises A17, A18 and A19 (`docs/GUARANTEES.md`). The storage node keeps the first complete data of a chunk and
/// refuses different data.
#[tokio::test]
async fn wrong_or_incomplete_chunks_are_refused_and_not_stored() {
    let cluster = Cluster::start(1, 3);
    let writer = ChunkWriter::new(&cluster).await;
    let (content, other) = (bytes(200_000, 17), bytes(200_000, 18));

    let refused = writer.write(0, &content, ChunkSums::of(&other)).await;
    assert!(matches!(refused, Err(CallError::Refused(Refusal::ChecksumMismatch))), "{refused:?}");
    assert_eq!(writer.held(0).await, None);

    let (mut early, _) = writer.offer(0, content.len()).await.unwrap();
    early.send_payload(Bytes::copy_from_slice(&content[..100_000])).await.unwrap();
    drop(early);
    assert_eq!(writer.held(0).await, None);

    // Until the node has noticed that the first write was aborted, it refuses other writes of the same chunk.
    let end = deadline();
    let written = loop {
        assert!(tokio::time::Instant::now() < end, "the node notices the dropped stream in time");
        match writer.write(0, &content, ChunkSums::of(&content)).await {
            Err(CallError::Refused(Refusal::WriteInProgress)) => tokio::task::yield_now().await,
            offered => break offered.unwrap(),
        }
    };
    assert_eq!(written.checksum, ChunkSums::of(&content).checksum());
    assert_eq!(written.holders, [NodeId(1)]);

    let (_, answer) = writer.offer(0, other.len()).await.unwrap();
    assert_eq!(answer, WriteAnswer::Held { checksum: written.checksum }, "the first content is kept");
    assert_eq!(writer.held(0).await.map(|held| held.checksum), Some(written.checksum));
}

/// Tests promise A79 (`docs/GUARANTEES.md`). A client changes what the metadata leader has signed for it: it guesses the id
/// of another file, names another address as a replica, or uses the token of another client.
#[tokio::test]
async fn a_client_can_only_use_the_chunks_that_metadata_has_assigned_to_it() {
    let cluster = Cluster::start(1, 3);
    let (owner, stranger) =
        (ChunkWriter::named(&cluster, "a79-owner").await, ChunkWriter::named(&cluster, "a79-other").await);
    let content = bytes(200_000, 79);
    let read = owner.store(&content).await;

    let own = &stranger.placement;
    let next = BlobId { number: BlobNumber(own.blob.number.0 + 1), random: 0 };
    let victim = NodeAddress { node: NodeId(9), address: ([127, 0, 0, 1], 9).into() };
    let (nodes, tokens) = (vec![own.nodes[0], victim], vec![own.tokens[0]; 2]);
    for placement in [
        owner.placement.clone(),
        GroupPlacement { blob: next, ..own.clone() },
        GroupPlacement { blob: owner.placement.blob, ..own.clone() },
        GroupPlacement { epoch: own.epoch.next(), ..own.clone() },
        GroupPlacement { nodes, tokens, ..own.clone() },
        GroupPlacement { tokens: Vec::new(), ..own.clone() },
    ] {
        let request = WriteChunk { placement, ..stranger.write_request(0, 1_000) };
        let refused = stranger.send_offer(&request).await.map(|(_, answer)| answer);
        assert_eq!(refused, Err(CallError::Refused(Refusal::TokenInvalid)), "{:?}", request.placement);
    }
    let refused = stranger.begin_read(&read).await.map(|(_, found)| found);
    assert_eq!(refused, Err(CallError::Refused(Refusal::TokenInvalid)));

    // Each can use its own.
    assert_eq!(owner.begin_read(&read).await.unwrap().1.sums, ChunkSums::of(&content));
    stranger.write(0, &content, ChunkSums::of(&content)).await.unwrap();
    let wrong_group = stranger.offer(16, 1_000).await.map(|(_, answer)| answer);
    assert_eq!(wrong_group, Err(CallError::Refused(Refusal::Malformed)));
}

/// Tests promise A80 (`docs/GUARANTEES.md`). A client announces large chunks and never sends them.
#[tokio::test]
async fn unfinished_chunks_take_no_disk_space() {
    const CHUNKS: u32 = 8;
    let cluster = Cluster::start(1, 1);
    let used = || -> u64 {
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
    wait_until("the space is free again", || used() <= 2 * u64::from(CHUNK_BYTES_MAX));

    // The node is killed while it receives chunks. The first one never starts to arrive.
    let mut unfinished = Vec::new();
    for index in CHUNKS..CHUNKS + 8 {
        let (mut exchange, _) = writer.offer(index, CHUNK_BYTES_MAX as usize).await.unwrap();
        if index > CHUNKS {
            exchange.send_payload(Bytes::from(vec![1; 1 << 20])).await.unwrap();
        }
        unfinished.push(exchange);
    }
    wait_until("the chunks take space", || used() >= 8 * u64::from(CHUNK_BYTES_MAX));
    cluster.launcher(&["kill", "storage-1"]).succeeds();
    cluster.launcher(&["restart", "storage-1"]).succeeds();
    wait_until("the space is free again", || used() <= u64::from(CHUNK_BYTES_MAX));
}

/// Tests promise A59 (`docs/GUARANTEES.md`). Clients cannot send the requests that are reserved for storage nodes.
#[tokio::test]
async fn a_client_cannot_act_as_a_storage_node() {
    let cluster = Cluster::shared();
    let peer = TestPeer::new(&cluster, Role::Client, "impostor");
    let storage = destination(&cluster, "storage-1");
    let chunk = ChunkId { blob: BlobId { number: BlobNumber(1_000_001), random: 1 }, index: ChunkIndex(0) };
    let token = Token { expires: ClusterTime(u64::MAX), mac: [0; 16] };
    let permit = CopyPermit::Order { checksum: ChunkSums::of(&[0; 10]).checksum(), token };
    let request = WriteReplica { chunk, epoch: Epoch::FIRST, length: 10, permit };
    let mut exchange = peer.peers.open(&storage, ConnectionClass::Bulk, &request, deadline()).await.unwrap();
    let answer: Result<WriteAnswer, _> = exchange.receive_message().await;
    assert!(matches!(answer, Err(CallError::Refused(Refusal::NotPermitted))), "{answer:?}");
}

/// Tests promise A79 (`docs/GUARANTEES.md`). Somebody has stolen the certificate of a storage node, and sends chunks to
/// another node.
#[tokio::test]
async fn a_stolen_storage_node_cannot_write_to_others() {
    let cluster = Cluster::start(1, 3);
    let writer = ChunkWriter::named(&cluster, "a79-robbed").await;
    let thief = TestPeer::new(&cluster, Role::Storage, "2");
    let chunk = writer.write_request(0, 10).chunk();
    let placement = writer.placement.clone();
    let client = |name: &str| CopyPermit::Upload { client: name.to_owned(), placement: placement.clone() };
    let (checksum, token) = (ChunkSums::of(&[0; 10]).checksum(), placement.tokens[0]);
    for (permit, expected) in [
        // The chunk belongs on another node than the stolen one.
        (client("a79-robbed"), Refusal::Malformed),
        (client("somebody"), Refusal::TokenInvalid),
        (CopyPermit::Order { checksum, token }, Refusal::TokenInvalid),
    ] {
        let request = WriteReplica { chunk, epoch: placement.epoch, length: 10, permit };
        let opened = thief.peers.open(&writer.storage, ConnectionClass::Bulk, &request, deadline()).await;
        let refused: Result<WriteAnswer, _> = opened.unwrap().receive_message().await;
        assert_eq!(refused, Err(CallError::Refused(expected)));
    }
    assert_eq!(writer.held(0).await, None);
}
