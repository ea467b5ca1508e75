//! Tests files whose bytes were not uploaded at once, with the client library.

use super::*;
use dfs_client::{Client, ClientError, ClientSettings};
use dfs_core::limit::EXTENTS_MAX;
use futures_util::future::try_join_all;

fn client(cluster: &TestCluster) -> Client {
    let identity = cluster.identity(Role::Client, "writer");
    Client::new(&cluster.world, identity, [cluster.metadata], ClientSettings::default()).unwrap()
}

#[tokio::test]
async fn a_range_of_a_file_is_replaced_in_one_step() {
    let (cluster, metadata, storage, _) = TestCluster::serving().await;
    let client = client(&cluster);
    let content: Vec<u8> = (0..5_000_000_u32).map(|place| (place % 251) as u8).collect();
    let old = client.put("a", &content[..]).await.unwrap();
    let new = client.overwrite(&old, 4_000_000, &b"new"[..]).await.unwrap();
    let expected = [&content[..4_000_000], b"new", &content[4_000_003..]].concat();
    assert_eq!((new.inode, new.size), (old.inode, old.size));
    assert!(client.get("a").await.unwrap() == expected);
    let part = client.read("a", 3_999_999..4_000_005).await.unwrap().read_all().await.unwrap();
    assert_eq!(part, expected[3_999_999..4_000_005]);
    let refused = client.overwrite(&old, 0, &b"late"[..]).await;
    assert!(matches!(refused, Err(ClientError::Replaced { .. })), "{refused:?}");
    drop((storage, metadata));
}

#[tokio::test]
async fn a_file_can_be_appended_to_for_ever() {
    let (cluster, metadata, storage, _) = TestCluster::serving().await;
    let client = client(&cluster);
    // More than the extents that a file can have.
    let appends = EXTENTS_MAX as usize + 20;
    let numbers: Vec<usize> = (0..appends).collect();
    // Each of the last clients could find out that the file must be merged.
    let (many, last) = numbers.split_at(EXTENTS_MAX as usize);
    for batch in many.chunks(50).chain(last.chunks(2)) {
        let appending = batch.iter().map(|number| {
            let client = &client;
            async move { client.append("log", format!("{number:04}\n").as_bytes()).await }
        });
        try_join_all(appending).await.unwrap();
    }
    let log = String::from_utf8(client.get("log").await.unwrap()).unwrap();
    let mut found: Vec<usize> = log.lines().map(|line| line.parse().unwrap()).collect();
    found.sort_unstable();
    assert_eq!(found, numbers, "each line is there once");
    drop((storage, metadata));
}
