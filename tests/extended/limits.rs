//! Tests that one client can use only a limited part of a node's resources.

use dfs_core::types::id::Role;
use dfs_core::types::name::FileName;
use dfs_core::wire::Request;
use dfs_core::wire::metadata::{ListFiles, WhoLeads};
use dfs_tests::chunk_writer::ChunkWriter;
use dfs_tests::cluster::{Cluster, bytes, wait_until};
use dfs_tests::metrics::{metrics, value};
use dfs_tests::peer::{TestPeer, destination};
use dfs_transport::exchange::{CallError, Exchange};
use dfs_transport::peers::{ConnectionClass, Destination};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::Instant;

/// The number of files in the cluster.
const FILES: u64 = 2_500;
/// The number of connections that the greedy client opens to each node.
const CONNECTIONS: usize = 20;
/// The number of streams on each connection, which is close to the limit.
const STREAMS: usize = 500;
/// The maximum memory that a node may use, in bytes.
const MEMORY_BYTES_MAX: u64 = 400 << 20;

/// Creates empty files with long names, so that listings are large.
#[allow(clippy::disallowed_methods, reason = "this test runs outside of nodes")]
async fn create_files(cluster: &Cluster) {
    let creator = Arc::new(TestPeer::new(cluster, Role::Admin, "creator"));
    let metadata = destination(cluster, "metadata-1");

    let mut tasks = JoinSet::new();
    for number in 0..FILES {
        // Create at most 200 files at a time.
        if tasks.len() >= 200 {
            tasks.join_next().await.expect("one").expect("a file");
        }
        let creator = creator.clone();
        tasks.spawn(async move {
            let name = format!("names/{number:06}-{}", "x".repeat(200));
            creator.create(&metadata, FileName::new(&name).unwrap(), 0, None).await;
        });
    }

    while let Some(outcome) = tasks.join_next().await {
        outcome.expect("a file");
    }
}

/// Opens a stream and sends a request, without reading the response.
///
/// Retries until a busy node accepts the connection.
async fn open<R: Request>(caller: &TestPeer, node: &Destination, request: &R) -> Exchange {
    // The deadline is late, so that the node keeps the stream open until the end of the test.
    let deadline = Instant::now() + Duration::from_secs(600);
    loop {
        match caller.peers.open(node, ConnectionClass::Control, request, deadline).await {
            Err(CallError::Unreachable(_)) if Instant::now() < deadline => {
                tokio::task::yield_now().await
            }
            outcome => return outcome.expect("a stream"),
        }
    }
}

/// Waits for a node's metric on another thread, because this one must keep the connections going.
#[allow(clippy::disallowed_methods, reason = "this test runs outside of nodes")]
async fn wait_for_metric(cluster: &Cluster, node: &str, metric: String, is_met: fn(f64) -> bool) {
    let address = cluster.address(node);
    let wait = move || wait_until(&metric, || is_met(value(&metrics(&address), &metric)));
    spawn_blocking(wait).await.expect("the metric gets its value");
}

/// One client opens ten thousand streams each to a metadata node and a storage node.
///
/// Most of the streams request a lot of data, and the client reads none of it.
///
/// The nodes stay within their memory limit, refuse requests above the client's limit, and serve
/// other clients.
#[tokio::test]
#[allow(clippy::disallowed_methods, reason = "this test runs outside of nodes")]
async fn a_greedy_client_does_not_affect_others() {
    let cluster = Arc::new(Cluster::start(1, 3));
    let metadata = destination(&cluster, "metadata-1");
    let storage = destination(&cluster, "storage-1");
    create_files(&cluster).await;
    let content = bytes(9_000_000, 60);
    cluster.put("before", &content);
    let large_chunk = bytes(8_000_000, 61);
    let upload = ChunkWriter::named(&cluster, "greedy").await;
    let read_request = upload.store(&large_chunk).await;

    cluster.run(&["grant", "/", "--user", "greedy", "--allow", "list"]).succeeds();
    let greedy_peers: Vec<TestPeer> =
        (0..CONNECTIONS).map(|_| TestPeer::new(&cluster, Role::Client, "greedy")).collect();
    let mut open_streams: Vec<Exchange> = Vec::new();
    for caller in &greedy_peers {
        for stream in 0..STREAMS {
            open_streams.push(if stream % 4 == 0 {
                let list = ListFiles { prefix: "".into(), after: None, limit: 1_000 };
                open(caller, &metadata, &list).await
            } else {
                open(caller, &metadata, &WhoLeads {}).await
            });
            open_streams.push(if stream % 2 == 0 {
                open(caller, &storage, &read_request).await
            } else {
                // Cycle through the group's chunks 1 to 15. Chunk 0 is already stored.
                let index = u32::try_from(1 + stream / 2 % 15).unwrap();
                open(caller, &storage, &upload.write_request(index, 4 << 20)).await
            });
        }
    }

    assert_eq!(open_streams.len(), 2 * CONNECTIONS * STREAMS);

    // Other clients are still served.
    let shared_cluster = cluster.clone();
    let expected = content.clone();
    spawn_blocking(move || {
        for round in 0..2 {
            let name = format!("after-{round}");
            shared_cluster.put(&name, &expected);
            assert!(shared_cluster.get(&name) == expected);
            assert!(shared_cluster.get("before") == expected);
            assert_eq!(shared_cluster.names("names/").len() as u64, FILES);
        }
    })
    .await
    .expect("other clients are served");

    // The greedy client has used up its share, which is less than 80% of each pool's request permits.
    // It may hold none by now, because a node aborts requests that make no progress.
    for (node, pools) in [
        ("metadata-1", &["namespace"][..]),
        ("storage-1", &["chunks", "chunk_reads", "primary_writes"]),
    ] {
        let rejections = format!(
            "dfs_requests_rejected_total{{service=\"{}\",reason=\"client_share\"}}",
            pools[0]
        );
        wait_for_metric(&cluster, node, rejections, |count| count >= 1_000.0).await;

        let page = metrics(&cluster.address(node));
        for pool in pools {
            let [held, limit] = ["held", "limit"]
                .map(|what| value(&page, &format!("dfs_permits_{what}{{pool=\"{pool}\"}}")));
            assert!(held < limit * 0.8, "{held} of {limit} permits of {pool} are in use");
        }

        let memory = cluster.peak_memory(node);
        assert!(memory <= MEMORY_BYTES_MAX, "{node} used {} MiB", memory >> 20);
    }

    drop(open_streams);
    for (node, pool) in
        [("metadata-1", "namespace"), ("storage-1", "chunks"), ("storage-1", "chunk_reads")]
    {
        let permits = format!("dfs_permits_held{{pool=\"{pool}\"}}");
        wait_for_metric(&cluster, node, permits, |held| held == 0.0).await;
    }
}
