//! Tests that one client can use only a limited part of a node's resources.

use dfs_core::id::Role;
use dfs_core::name::FileName;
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

/// Returns the highest memory use of a node so far, in bytes.
fn peak_memory(cluster: &Cluster, node: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", cluster.process(node).as_raw_nonzero()));
    let status = status.expect("the process runs");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("its memory");
    line.trim().trim_end_matches(" kB").parse::<u64>().expect("a number") * 1024
}

/// Creates empty files with long names, so that listings are large.
#[allow(clippy::disallowed_methods, reason = "this test runs outside of nodes")]
async fn create_files(cluster: &Cluster) {
    let creator = Arc::new(TestPeer::new(cluster, Role::Admin, "creator"));
    let metadata = destination(cluster, "metadata-1");
    let mut creating = JoinSet::new();
    for number in 0..FILES {
        if creating.len() >= 200 {
            creating.join_next().await.expect("one").expect("a file");
        }
        let creator = creator.clone();
        creating.spawn(async move {
            let name = format!("names/{number:06}-{}", "x".repeat(200));
            creator.create(&metadata, FileName::new(&name).unwrap(), 0, None).await;
        });
    }
    while let Some(made) = creating.join_next().await {
        made.expect("a file");
    }
}

/// Opens a stream, sends a request, and reads no response. Retries until a busy node accepts the connection.
async fn open<R: Request>(caller: &TestPeer, to: &Destination, request: &R) -> Exchange {
    // The deadline is late, so that the node keeps the stream open until the end of the test.
    let deadline = Instant::now() + Duration::from_secs(600);
    loop {
        match caller.peers.open(to, ConnectionClass::Control, request, deadline).await {
            Err(CallError::Unreachable(_)) if Instant::now() < deadline => tokio::task::yield_now().await,
            opened => return opened.expect("a stream"),
        }
    }
}

/// One client opens ten thousand streams to a metadata node and ten thousand to a storage node. Most of them request
/// large data, and the client reads none of it.
///
/// The nodes stay within their memory limit, refuse requests above the client's limit, and serve other clients.
#[tokio::test]
#[allow(clippy::disallowed_methods, reason = "this test runs outside of nodes")]
async fn a_greedy_client_does_not_affect_others() {
    let cluster = Arc::new(Cluster::start(1, 3));
    let (metadata, storage) = (destination(&cluster, "metadata-1"), destination(&cluster, "storage-1"));
    create_files(&cluster).await;
    let content = bytes(9_000_000, 60);
    cluster.put("before", &content);
    let large = bytes(8_000_000, 61);
    let upload = ChunkWriter::named(&cluster, "greedy").await;
    let read = upload.store(&large).await;

    cluster.run(&["grant", "/", "--user", "greedy", "--allow", "list"]).succeeds();
    let greedy: Vec<TestPeer> = (0..CONNECTIONS).map(|_| TestPeer::new(&cluster, Role::Client, "greedy")).collect();
    let mut held: Vec<Exchange> = Vec::new();
    for caller in &greedy {
        for stream in 0..STREAMS {
            held.push(if stream % 4 == 0 {
                let list = ListFiles { prefix: "".into(), after: None, limit: 1_000 };
                open(caller, &metadata, &list).await
            } else {
                open(caller, &metadata, &WhoLeads {}).await
            });
            held.push(if stream % 2 == 0 {
                open(caller, &storage, &read).await
            } else {
                let index = u32::try_from(1 + stream / 2 % 15).unwrap();
                open(caller, &storage, &upload.write_request(index, 4 << 20)).await
            });
        }
    }
    assert_eq!(held.len(), 2 * CONNECTIONS * STREAMS);

    let others = cluster.clone();
    let expected = content.clone();
    spawn_blocking(move || {
        for round in 0..2 {
            let name = format!("after-{round}");
            others.put(&name, &expected);
            assert!(others.get(&name) == expected);
            assert!(others.get("before") == expected);
            assert_eq!(others.names("names/").len() as u64, FILES);
        }
    })
    .await
    .expect("other clients are served");

    for (node, pools) in
        [("metadata-1", &["namespace"][..]), ("storage-1", &["chunks", "chunk_reads", "primary_writes"])]
    {
        let page = metrics(&cluster.address(node));
        for pool in pools {
            let permits = ["held", "limit"].map(|what| value(&page, &format!("dfs_permits_{what}{{pool=\"{pool}\"}}")));
            // A node ends writes that stay silent, so they may be gone by now.
            let is_used = 0.0 < permits[0] || *pool == "primary_writes";
            assert!(is_used && permits[0] < permits[1] * 0.8, "{permits:?} permits of {pool} are in use");
        }
        let rejected = format!("dfs_requests_rejected_total{{service=\"{}\",reason=\"client_share\"}}", pools[0]);
        assert!(value(&page, &rejected) >= 1_000.0);
        let memory = peak_memory(&cluster, node);
        assert!(memory <= MEMORY_BYTES_MAX, "{node} used {} MiB", memory >> 20);
    }
    drop(held);
    for (node, pool) in [("metadata-1", "namespace"), ("storage-1", "chunks"), ("storage-1", "chunk_reads")] {
        let permits = format!("dfs_permits_held{{pool=\"{pool}\"}}");
        wait_until("the permits are returned", || value(&metrics(&cluster.address(node)), &permits) == 0.0);
    }
}
