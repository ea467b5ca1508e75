//! Tests of downloads, also from slow and broken replicas.

use crate::fake::{Cluster, content};
use crate::finding::{download, request, upload};
use crate::storage::Fault;
use dfs_client::{ClientError, ClientSettings, DownloadRequest, ErrorKind, UploadRequest};
use dfs_core::types::id::NodeId;
use std::collections::BTreeSet;
use std::time::Duration;

const LENGTH: usize = 40 * 65536 + 5;

#[tokio::test]
async fn reads_spread_over_the_replicas() {
    let cluster = Cluster::start();
    let client = cluster.client();
    upload(&client, "file", LENGTH).await.unwrap();
    assert_eq!(download(&client, "file").await.unwrap(), content(LENGTH));

    let reads: Vec<u32> = cluster.storage.iter().map(|node| node.reads()).collect();
    // Each node serves a third of the reads. On a busy machine, a few late reads are repeated.
    assert!(reads.iter().all(|reads| (10..=20).contains(reads)), "{reads:?}");
}

#[tokio::test]
async fn a_node_without_a_short_circuit_is_asked_for_one_only_once() {
    let cluster = Cluster::start();
    let client = cluster.client();
    let one_chunk = UploadRequest { chunk_size: None, ..request("file") };
    client.upload(content(256 * 1024), one_chunk).await.unwrap();

    for _ in 0..9 {
        assert_eq!(download(&client, "file").await.unwrap(), content(256 * 1024));
    }
    assert_eq!(cluster.storage.iter().map(|node| node.local_reads()).max(), Some(1));
}

#[tokio::test]
async fn a_replica_with_wrong_bytes_is_replaced_and_its_bytes_reach_nobody() {
    for fault in [Fault::Rotten, Fault::Lying, Fault::BreaksOff] {
        let cluster = Cluster::start();
        let client = cluster.client();
        upload(&client, "file", LENGTH).await.unwrap();

        cluster.set_fault(NodeId(2), fault);
        assert_eq!(download(&client, "file").await.unwrap(), content(LENGTH), "{fault:?}");
    }
}

#[tokio::test]
async fn a_replica_that_lost_a_chunk_is_replaced() {
    let cluster = Cluster::start();
    let client = cluster.client();
    upload(&client, "file", LENGTH).await.unwrap();

    // Wipe two of the three storage nodes.
    cluster.storage[0].forget();
    cluster.storage[2].forget();
    assert_eq!(download(&client, "file").await.unwrap(), content(LENGTH));
}

#[tokio::test]
async fn a_replica_that_hangs_or_is_dead_costs_a_bounded_time() {
    for fault in [Fault::Hangs, Fault::Dead] {
        let cluster = Cluster::start();
        let client = cluster.client();
        upload(&client, "file", LENGTH).await.unwrap();
        match fault {
            Fault::Dead => cluster.kill(NodeId(1)).await,
            fault => cluster.set_fault(NodeId(1), fault),
        }

        assert_eq!(download(&client, "file").await.unwrap(), content(LENGTH));
    }
}

#[tokio::test]
async fn a_chunk_without_any_good_replica_is_an_error_that_names_it() {
    let cluster = Cluster::start();
    let client = cluster.client();
    let info = upload(&client, "file", 3 * 65536).await.unwrap();

    // Node 1 loses its chunks. Nodes 2 and 3 corrupt them, and node 3 also forges the checksums.
    cluster.storage[0].forget();
    cluster.set_fault(NodeId(2), Fault::Rotten);
    cluster.set_fault(NodeId(3), Fault::Lying);

    let error = download(&client, "file").await.unwrap_err();
    assert!(
        matches!(&error, ClientError::ChunkUnreadable { attempts, .. } if attempts.len() == 3),
        "{error}"
    );
    assert!(error.to_string().contains(&format!("chunk {}:0", info.blob.unwrap())), "{error}");
    assert_eq!(error.kind(), ErrorKind::Storage);
}

#[tokio::test]
async fn hanging_replicas_everywhere_are_a_bounded_wait_and_an_error() {
    let cluster = Cluster::start();
    let tenth_of_a_second = Duration::from_millis(100);
    let settings = ClientSettings {
        read_patience: tenth_of_a_second,
        stall_timeout: 3 * tenth_of_a_second,
        read_timeout: 5 * tenth_of_a_second,
        ..ClientSettings::default()
    };

    let client = cluster.client_with(cluster.metadata.addresses(), settings);
    upload(&cluster.client(), "file", 65536).await.unwrap();
    for node in 1..=3 {
        cluster.set_fault(NodeId(node), Fault::Hangs);
    }

    let error = download(&client, "file").await.unwrap_err();
    assert!(matches!(error, ClientError::ChunkUnreadable { .. }), "{error}");
}

/// Returns the number of read requests that all storage nodes have received.
fn reads(cluster: &Cluster) -> u64 {
    cluster.storage.iter().map(|node| u64::from(node.reads())).sum()
}

/// The client reads only a bounded number of chunks ahead of a slow consumer.
#[tokio::test]
async fn a_slow_caller_is_not_overrun() {
    let cluster = Cluster::start();
    let client = cluster.client();
    let file = upload(&client, "file", LENGTH).await.unwrap();
    let request = DownloadRequest { parallel: Some(3), ..DownloadRequest::default() };
    let mut reader = client.download(&file, &request).unwrap();

    let mut bytes = Vec::new();
    let mut requested_chunks = BTreeSet::new();
    let mut read_ahead_max = 0;
    while let Some(piece) = reader.next().await.unwrap() {
        tokio::time::sleep(Duration::from_millis(5)).await;
        bytes.extend_from_slice(&piece);

        // Count each chunk once, because the client repeats late reads on a busy machine.
        let requests = cluster.storage.iter().flat_map(|node| node.take_reads());
        requested_chunks.extend(requests.map(|request| request.chunk.index.0));
        // The read-ahead is the chunks requested minus the 64 KiB chunks consumed.
        read_ahead_max = read_ahead_max.max(requested_chunks.len() - bytes.len() / 65536);
    }

    assert_eq!(bytes, content(LENGTH));
    // The download has memory for its three parallel reads, and for two more chunks.
    assert!(read_ahead_max <= 5, "{read_ahead_max} chunks were read ahead");
}

#[tokio::test]
async fn a_reader_that_is_dropped_stops_reading() {
    let cluster = Cluster::start();
    let client = cluster.client();
    upload(&client, "file", LENGTH).await.unwrap();
    for node in &cluster.storage {
        node.set_fault(Fault::Late(Duration::from_millis(100)));
    }

    let mut reader = client.read("file", ..).await.unwrap();
    reader.next().await.unwrap();
    drop(reader);

    // Let the requests in flight arrive, then check that no more follow. One long sleep could pass
    // while this process does not run.
    for _ in 0..20 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let reads_before = reads(&cluster);
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert_eq!(reads(&cluster), reads_before);
}
