//! Tests the examples on the first page of the documentation, with a cluster file.

use crate::fake::{Cluster, content};
use dfs_client::{Client, ClientError, ErrorKind};
use tokio::io::AsyncReadExt;

const LENGTH: usize = 5 << 20;

/// Runs the introductory example of the client's documentation.
#[tokio::test]
async fn a_stranger_connects_puts_gets_and_reads_a_range() {
    let cluster = Cluster::start();
    let directory = cluster.directory();
    let local = directory.path().join("cat.jpg");
    std::fs::write(&local, content(LENGTH)).unwrap();

    let client = Client::connect(directory.path()).await.unwrap();
    let cat = client.put_file("photos/cat.jpg", &local).await.unwrap();
    assert_eq!(cat.size, LENGTH as u64);
    client.put("notes/today", &b"fed the cat"[..]).await.unwrap();

    assert_eq!(client.get("notes/today").await.unwrap(), b"fed the cat");
    let mut bytes = Vec::new();
    let mut reader = client.read("photos/cat.jpg", 4_000_000..4_500_000).await.unwrap();
    assert_eq!(reader.read_to_end(&mut bytes).await.unwrap(), 500_000);
    assert!(bytes == content(LENGTH)[4_000_000..4_500_000]);

    // As with a local file, a read beyond the end returns no bytes.
    let beyond = client.read("notes/today", 4..1_000).await.unwrap().read_all().await.unwrap();
    assert_eq!(beyond, b"the cat");
    assert_eq!(client.read("notes/today", 1_000..).await.unwrap().remaining(), 0);
}

#[tokio::test]
async fn connecting_to_what_is_no_cluster_is_an_error() {
    let error = Client::connect("no/such/cluster").await.unwrap_err();
    assert!(matches!(error, ClientError::ClusterFile(_)), "{error}");
    assert_eq!(error.kind(), ErrorKind::NotFound);
}
