//! Tests appends, overwrites and truncation through the client library.

use super::*;
use dfs_client::{Client, ClientError, ClientSettings, FileChange, StageRequest, StagedUpload};
use dfs_core::limit::{
    COMMIT_EXTENTS_MAX, COMMIT_RANGES_MAX, RANGE_BYTES, RANGE_EXTENTS_CROWDED, RANGE_EXTENTS_MAX,
};
use dfs_core::transfer::merge::uploaded_bytes;
use dfs_core::types::range::FileSpan;
use dfs_core::wire::metadata::{
    Commit, CommitMode, CommitTarget, EditedRange, Expect, FileInfo, RangeSource, UploadTarget,
};
use futures_util::future::try_join_all;

fn client(cluster: &TestCluster) -> Client {
    let identity = cluster.identity(Role::Admin, "writer");
    Client::new(&cluster.world, identity, [cluster.metadata], ClientSettings::default()).unwrap()
}

#[tokio::test]
async fn a_range_of_a_file_is_replaced_in_one_step() {
    let ServingCluster { cluster, metadata, storage, .. } = TestCluster::serving().await;
    let client = client(&cluster);
    let content: Vec<u8> = (0..5_000_000_u32).map(|offset| (offset % 251) as u8).collect();
    let old_file = client.put("a", &content[..]).await.unwrap();

    let new_file = client.overwrite(&old_file, 4_000_000, &b"new"[..]).await.unwrap();
    let expected = [&content[..4_000_000], b"new", &content[4_000_003..]].concat();
    assert_eq!((new_file.inode, new_file.size), (old_file.inode, old_file.size));
    assert!(client.get("a").await.unwrap() == expected);

    let part = client.read("a", 3_999_999..4_000_005).await.unwrap().read_all().await.unwrap();
    assert_eq!(part, expected[3_999_999..4_000_005]);

    // `old_file` now names an outdated revision.
    let stale_write = client.overwrite(&old_file, 0, &b"late"[..]).await;
    assert!(matches!(stale_write, Err(ClientError::Replaced { .. })), "{stale_write:?}");
    drop((storage, metadata));
}

/// An edit in place whose uploaded bytes are all `x`.
struct Edit<'a> {
    client: &'a Client,
    commit: Commit<()>,
}

impl FileChange for Edit<'_> {
    type Error = ClientError;

    fn error(error: ClientError) -> ClientError {
        error
    }

    async fn plan(&mut self) -> Result<Commit<()>, ClientError> {
        Ok(self.commit.clone())
    }

    /// Uploads as many `x` bytes as the commit's ranges need.
    async fn stage(&mut self, commit: &mut Commit<()>) -> Result<StagedUpload, ClientError> {
        let CommitTarget::Inode(inode) = commit.target else { unreachable!() };
        let bytes = Bytes::from(vec![b'x'; uploaded_bytes(&commit.ranges) as usize]);
        self.client.stage(bytes, StageRequest::new(UploadTarget::Inode(inode))).await
    }

    /// Fails the edit if its upload is lost, instead of uploading again.
    fn discard_upload(&mut self, cause: ClientError) -> Result<(), ClientError> {
        Err(cause)
    }
}

/// Replaces `ranges` of a file in place, and sets its size.
async fn edit(client: &Client, file: &FileInfo, ranges: Vec<EditedRange>, size: u64) -> FileInfo {
    let mut commit = Commit {
        ranges,
        mode: CommitMode::InPlace,
        ..Commit::whole(CommitTarget::Inode(file.inode), Expect::Any, size)
    };
    // A commit that copies ranges must name the revision that it copies from.
    commit.base = commit.copies_ranges().then(|| file.revision());

    client.writer().write(&mut Edit { client, commit }).await.unwrap().file
}

/// Creates a file of `count` one-byte extents, without merging them.
async fn with_extents(client: &Client, name: &str, count: u64) -> FileInfo {
    let mut file = client.put(name, &b""[..]).await.unwrap();
    while file.size < count {
        let end = count.min(file.size + COMMIT_RANGES_MAX as u64);
        let ranges = (file.size..end)
            .map(|offset| EditedRange::uploaded((offset..offset + 1).into()))
            .collect();
        file = edit(client, &file, ranges, end).await;
    }
    file
}

#[tokio::test]
async fn a_file_can_be_appended_to_for_ever() {
    let ServingCluster { cluster, metadata, storage, .. } = TestCluster::serving().await;
    let client = client(&cluster);

    // Start just below the extent count at which one appender is asked to merge extents
    // ("crowded"), and at the hard limit, where every appender must merge first ("full").
    for (name, count, appends) in
        [("crowded", RANGE_EXTENTS_CROWDED - 10, 20), ("full", RANGE_EXTENTS_MAX, 2)]
    {
        with_extents(&client, name, count).await;
        let appenders = (0..appends).map(|number| {
            let client = &client;
            async move { client.append(name, format!("{number:04}\n").as_bytes()).await }
        });
        try_join_all(appenders).await.unwrap();

        let log = String::from_utf8(client.get(name).await.unwrap()).unwrap();
        let tail = log.strip_prefix(&"x".repeat(count as usize)).unwrap();
        let mut numbers: Vec<usize> = tail.lines().map(|line| line.parse().unwrap()).collect();
        numbers.sort_unstable();
        assert_eq!(numbers, Vec::from_iter(0..appends), "each line is there once");

        let extents = client.tree().stat(FileName::new(name).unwrap()).await.unwrap().extents;
        assert!(extents < 100, "{extents} extents");
    }
    drop((storage, metadata));
}

#[tokio::test]
async fn a_file_with_more_extents_than_a_commit_can_remove_is_truncated_in_parts() {
    let ServingCluster { cluster, metadata, storage, .. } = TestCluster::serving().await;
    let client = client(&cluster);

    // Clone the file's one-byte extents to further offsets, until it has more than one commit can
    // remove.
    let mut file = with_extents(&client, "log", COMMIT_RANGES_MAX as u64).await;
    for range in 1..=(COMMIT_EXTENTS_MAX / COMMIT_RANGES_MAX) as u64 {
        let span = FileSpan { offset: range * RANGE_BYTES, length: COMMIT_RANGES_MAX as u64 };
        file = edit(
            &client,
            &file,
            vec![EditedRange { span, source: RangeSource::Base(0) }],
            span.end(),
        )
        .await;
    }

    // Truncate the file to three bytes.
    assert_eq!(edit(&client, &file, Vec::new(), 3).await.extents, 3);
    assert_eq!(client.get("log").await.unwrap(), b"xxx");
    drop((storage, metadata));
}

#[tokio::test]
async fn an_overwrite_frees_a_blob_of_which_little_is_left() {
    let ServingCluster { cluster, metadata, storage, .. } = TestCluster::serving().await;
    let client = client(&cluster);
    let mut content = vec![0; 2 << 20];
    client.put("a", &content[..]).await.unwrap();

    // Each overwrite leaves only one byte of the previous 2 MiB blob in use. The stored size would
    // keep growing if these blobs were not freed.
    for round in 1..5 {
        let file = client.tree().stat(FileName::new("a").unwrap()).await.unwrap();
        assert!(file.stored_bytes <= 5 << 20, "{file:?}");
        content[round..].fill(round as u8);
        client.overwrite(&file, round as u64, &content[round..]).await.unwrap();
    }

    assert!(client.get("a").await.unwrap() == content);
    drop((storage, metadata));
}
