//! Tests of slow and silent replicas.
//!
//! A reader soon switches to another replica, and avoids the slow one afterwards.

use crate::fake::{Cluster, NEVER, content, wait_until, within_patience};
use crate::finding::{download, named, request, upload};
use crate::storage::Fault;
use dfs_client::{ClientSettings, DownloadRequest, UploadRequest};
use dfs_core::types::id::NodeId;
use std::time::Duration;

const CHUNKS: usize = 41;
const LENGTH: usize = CHUNKS * 65536;
const SECOND: Duration = Duration::from_secs(1);

/// The simulator checks that no read waits for as long as a second.
#[tokio::test]
async fn no_read_waits_for_one_bad_node() {
    for fault in [Fault::Hangs, Fault::Late(NEVER), Fault::Trickles(NEVER)] {
        let cluster = Cluster::start();
        let client = cluster.client();
        upload(&client, "file", LENGTH).await.unwrap();

        // Turn the fault on halfway through the file.
        let mut bytes = Vec::new();
        let mut reader = client.read("file", ..).await.unwrap();
        while let Some(piece) = within_patience(reader.next()).await.unwrap() {
            bytes.extend_from_slice(&piece);
            if bytes.len() >= LENGTH / 2 {
                cluster.set_fault(NodeId(1), fault);
            }
        }

        assert!(bytes == content(LENGTH), "{fault:?}");
    }
}

/// A read outlasts its one-second timeouts if the busy nodes send keep-alives meanwhile.
#[tokio::test]
async fn where_all_nodes_are_busy_and_say_so_a_read_waits_for_its_turn() {
    let cluster = Cluster::start();
    let settings =
        ClientSettings { stall_timeout: SECOND, read_timeout: SECOND, ..ClientSettings::default() };
    let client = cluster.client_with(cluster.metadata.addresses(), settings);
    upload(&cluster.client(), "file", 100_000).await.unwrap();

    for node in &cluster.storage {
        node.set_fault(Fault::Busy(2 * SECOND));
    }
    assert!(download(&client, "file").await.unwrap() == content(100_000));
}

#[tokio::test]
async fn a_node_that_was_slow_gets_less_work() {
    for fault in [Fault::Hangs, Fault::Late(NEVER), Fault::Trickles(SECOND)] {
        let cluster = Cluster::start();
        let client = cluster.client();
        upload(&client, "file", LENGTH).await.unwrap();

        cluster.set_fault(NodeId(1), fault);
        for _ in 0..2 {
            assert!(download(&client, "file").await.unwrap() == content(LENGTH), "{fault:?}");
        }

        let reads: Vec<u32> = cluster.storage.iter().map(|node| node.reads()).collect();
        // Of the 82 reads, the slow node gets only the few that started before the client noticed
        // the fault.
        assert!(reads[0] <= 10, "{fault:?}: {reads:?}");
    }
}

/// If a replica sends its bytes very slowly, the client reads from another one.
#[tokio::test]
async fn a_read_that_comes_in_drops_is_overtaken() {
    let cluster = Cluster::start();
    let client = cluster.client();
    let request =
        UploadRequest { chunk_size: (1024_u32 * 1024).try_into().ok(), ..request("file") };
    client.upload(content(3 << 20), request).await.unwrap();

    // The node never pauses for long, but the whole read would take thirteen seconds.
    cluster.set_fault(NodeId(1), Fault::Trickles(SECOND / 10));
    assert!(download(&client, "file").await.unwrap() == content(3 << 20));
    assert_eq!(cluster.storage[0].finished_reads(), 0);
}

/// If no memory is left for a hedged read, the client cancels the hanging read to make space.
#[tokio::test]
async fn without_memory_for_one_more_the_one_that_stands_still_makes_space() {
    let cluster = Cluster::start();
    let client = cluster.client();
    upload(&client, "file", LENGTH).await.unwrap();
    cluster.set_fault(NodeId(3), Fault::Hangs);

    let request = DownloadRequest { parallel: Some(1), ..DownloadRequest::default() };
    let file = client.tree().stat(named("file")).await.unwrap();
    let mut reader = client.download(&file, &request).unwrap();
    let mut bytes = reader.next().await.unwrap().unwrap().to_vec();

    // There is memory for three chunks, and the test still holds the first. The node that hangs
    // does not count its read, so the third counted read is the one that replaces the hanging read.
    let reads = || cluster.storage.iter().map(|node| node.reads()).sum::<u32>();
    wait_until(|| reads() >= 3).await;

    bytes.extend(reader.read_all().await.unwrap());
    assert!(bytes == content(LENGTH));
}

/// If all nodes are equally slow, hedging adds only about a tenth more reads.
#[tokio::test]
async fn a_cluster_that_is_slow_as_a_whole_is_not_asked_much_more_often() {
    let cluster = Cluster::start();
    let client = cluster.client();
    upload(&client, "file", LENGTH).await.unwrap();
    for node in &cluster.storage {
        cluster.set_fault(node.node(), Fault::Late(SECOND / 3));
    }

    assert!(download(&client, "file").await.unwrap() == content(LENGTH));

    let reads: u32 = cluster.storage.iter().map(|node| node.reads()).sum();
    let chunks = u32::try_from(CHUNKS).unwrap();
    assert!(reads <= chunks + chunks / 10 + 8, "{reads} reads of {CHUNKS} chunks");
}
