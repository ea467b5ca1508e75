//! Tests that count the requests and bytes of reading files that were edited in place.

use crate::fake::{Cluster, NEVER, content, within_patience};
use crate::finding::{download, request};
use crate::storage::Fault;
use bytes::Bytes;
use dfs_client::report::{FileBlob, for_each_group};
use dfs_client::{
    Client, ClientError, DownloadRequest, FileChange, FileInfo, FileRevision, IfUnreadable,
    ReadCache, StageRequest, StagedUpload, UploadRequest, Verification,
};
use dfs_core::limit::{JOINED_BYTES_PER_EXTENT_MAX, LOCATE_BLOBS_MAX, RANGE_BYTES};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::NodeId;
use dfs_core::types::range::FileSpan;
use dfs_core::wire::metadata::{
    Commit, CommitMode, CommitTarget, EditedRange, Expect, UploadTarget,
};
use std::io::Cursor;
use std::sync::Arc;
use std::time::Duration;

const MIB: u64 = 1024 * 1024;

/// Overwrites ranges with one blob, as an fsync in a mount does.
struct Edit<'a> {
    client: &'a Client,
    file: &'a FileInfo,
    spans: &'a [FileSpan],
    bytes: Bytes,
}

impl FileChange for Edit<'_> {
    type Error = ClientError;

    fn error(error: ClientError) -> ClientError {
        error
    }

    async fn plan(&mut self) -> Result<Commit<()>, ClientError> {
        let target = CommitTarget::Inode(self.file.inode);
        let whole = Commit::whole(target, Expect::Revision(self.file.revision()), self.file.size);
        let ranges = self.spans.iter().copied().map(EditedRange::uploaded).collect();
        Ok(Commit { mode: CommitMode::InPlace, ranges, ..whole })
    }

    async fn stage(&mut self, _: &mut Commit<()>) -> Result<StagedUpload, ClientError> {
        let request = StageRequest::new(UploadTarget::Inode(self.file.inode));
        self.client.stage(self.bytes.clone(), request).await
    }

    fn discard_upload(&mut self, cause: ClientError) -> Result<(), ClientError> {
        Err(cause)
    }
}

/// A file named `file`, of which a tenth is overwritten.
struct EditedFile {
    info: FileInfo,
    content: Vec<u8>,
}

impl EditedFile {
    /// Uploads `size` bytes, and overwrites one in ten pages of `page_bytes` in `commits` commits.
    async fn create(cluster: &Cluster, size: u64, page_bytes: u64, commits: usize) -> EditedFile {
        let client = &cluster.client();
        let original = content(size as usize);
        let replication = u8::try_from(cluster.storage.len()).ok();
        let request = UploadRequest { chunk_size: None, replication, ..request("file") };
        let mut info = client.upload(original.clone(), request).await.unwrap();
        let mut content = original.to_vec();

        let pages = (0..size / page_bytes / 10).map(|number| number * 10 + number * 7 % 9);
        let spans: Vec<_> =
            pages.map(|page| FileSpan { offset: page * page_bytes, length: page_bytes }).collect();
        for commit in 0..commits {
            // The order of the commits has nothing to do with the order in the file.
            let first = commit * 611 % commits;
            let spans: Vec<_> = spans.iter().copied().skip(first).step_by(commits).collect();

            let mut bytes = Vec::new();
            for span in &spans {
                let page = &mut content[span.offset as usize..span.end() as usize];
                page.reverse();
                bytes.extend_from_slice(page);
            }
            let mut edit = Edit { client, file: &info, spans: &spans, bytes: bytes.into() };
            info = client.writer().write(&mut edit).await.unwrap().file;
        }
        EditedFile { info, content }
    }
}

/// What clients have asked the storage nodes and the leader for.
#[derive(Clone, Copy, Debug)]
struct Cost {
    requests: u32,
    bytes: u64,
    locations: u32,
}

impl Cost {
    /// Returns the cost since the last call.
    fn take(cluster: &Cluster) -> Cost {
        let requests = cluster.storage.iter().map(|node| node.reads()).sum();
        let reads = cluster.storage.iter().flat_map(|node| node.take_reads());
        let bytes = reads.map(|read| u64::from(read.length)).sum();
        Cost { requests, bytes, locations: cluster.metadata.take_location_requests() }
    }
}

/// Returns a cluster with one node, so that no read is hedged.
fn one_node() -> Cluster {
    Cluster::with_storage_nodes(1)
}

#[tokio::test]
async fn a_file_that_one_commit_edited_takes_two_requests_for_each_chunk() {
    let cluster = one_node();
    let file = EditedFile::create(&cluster, 16 * MIB, 4096, 1).await;
    Cost::take(&cluster);

    assert!(download(&cluster.client(), "file").await.unwrap() == file.content);
    let cost = Cost::take(&cluster);
    assert!(cost.requests <= 10 && cost.bytes <= 18 * MIB && cost.locations <= 2, "{cost:?}");
}

#[tokio::test]
async fn thousands_of_small_blobs_are_located_and_read_in_batches() {
    let cluster = one_node();
    let file = EditedFile::create(&cluster, 20 * MIB, 1024, 2048).await;
    Cost::take(&cluster);

    assert!(download(&cluster.client(), "file").await.unwrap() == file.content);
    let cost = Cost::take(&cluster);
    assert!(cost.requests <= 30 && cost.bytes <= 23 * MIB && cost.locations <= 30, "{cost:?}");

    assert!(cluster.client().is_readable(&file.info).await.unwrap());
    let cost = Cost::take(&cluster);
    assert!(cost.requests <= 17 && cost.locations <= 17, "{cost:?}");

    // A short read takes one request for the large blob, and one for 25 small ones. Then they are
    // all cached.
    let client = cluster.client();
    let cache = ReadCache::new(4 * MIB as usize, 4 * MIB as usize);
    let revision = FileRevision::new(file.info);
    for requests in [2, 0] {
        let span = FileSpan { offset: MIB, length: MIB / 4 };
        let bytes = client.read_cached(&cache, &revision, span).await.unwrap();
        assert!(bytes == file.content[span.offset as usize..span.end() as usize]);
        assert_eq!(Cost::take(&cluster).requests, requests);
    }
}

#[tokio::test]
async fn comparing_verifying_and_listing_a_file_locate_its_small_blobs_in_batches() {
    const PAGE_BYTES: usize = 1024;
    const PAGES: usize = 2 * LOCATE_BLOBS_MAX + 9;
    let cluster = one_node();
    let client = &cluster.client();

    // Give each page a blob of its own, as an fsync after each write does.
    let whole = content(PAGES * PAGE_BYTES);
    let upload = UploadRequest { replication: Some(1), ..request("file") };
    let mut info = client.upload(whole.clone(), upload).await.unwrap();
    for offset in (0..whole.len()).step_by(PAGE_BYTES) {
        let spans = &[FileSpan { offset: offset as u64, length: PAGE_BYTES as u64 }];
        let bytes = whole.slice(offset..offset + PAGE_BYTES);
        let mut edit = Edit { client, file: &info, spans, bytes };
        info = client.writer().write(&mut edit).await.unwrap().file;
    }
    Cost::take(&cluster);

    // A difference in the second batch ends the comparison there.
    let matching_bytes = (LOCATE_BLOBS_MAX + 5) * PAGE_BYTES;
    let mut changed = whole.to_vec();
    changed[matching_bytes + 1] ^= 1;
    for (copy, expected, locations) in
        [(whole.to_vec(), whole.len(), 3), (changed, matching_bytes, 2)]
    {
        assert_eq!(
            client.verified_prefix(&info, Cursor::new(copy)).await.unwrap(),
            expected as u64
        );
        let cost = Cost::take(&cluster);
        assert_eq!((cost.locations, cost.requests), (locations, 0));
    }

    client.verify(&info, &Verification::default()).await.unwrap();
    assert_eq!(Cost::take(&cluster).locations, 3);

    let blobs = FileBlob::of(client, &info).await.unwrap();
    let mut shown_count = 0;
    for_each_group(client, &info, &blobs, |blob, group, _| {
        assert_eq!(group.blob.number, blob.number);
        shown_count += 1;
        Ok(())
    })
    .await
    .unwrap();
    assert_eq!((shown_count, Cost::take(&cluster).locations), (PAGES, 3));
}

#[tokio::test]
async fn a_merge_reads_its_bytes_about_once() {
    let cluster = one_node();
    let mut file = EditedFile::create(&cluster, 5 * MIB, 250, 8).await;
    Cost::take(&cluster);
    let stored_bytes = cluster.stored_bytes();

    // Force the next append to merge.
    cluster.metadata.refuse_commits([Refusal::TooManyExtents { span: (0..RANGE_BYTES).into() }]);
    let info = cluster.client().append("file", &b"end"[..]).await.unwrap();
    assert!(info.extents < 10, "{}", info.extents);

    let cost = Cost::take(&cluster);
    assert!(cost.requests <= 15 && cost.bytes <= 6 * MIB, "{cost:?}");
    assert!(cluster.stored_bytes() - stored_bytes <= 5 * MIB + 3);
    file.content.extend(b"end");
    assert!(download(&cluster.client(), "file").await.unwrap() == file.content);
}

/// A commit that overwrites too many extents is refused even if their ranges are not crowded.
#[tokio::test]
async fn a_refused_write_merges_extents_that_are_not_worth_a_background_merge() {
    let cluster = one_node();
    let file = EditedFile::create(&cluster, 24 * MIB, 1200, 1).await.info;
    assert!(file.size > u64::from(file.extents) * JOINED_BYTES_PER_EXTENT_MAX);

    cluster.metadata.refuse_commits([Refusal::TooManyExtents { span: (0..file.size).into() }]);
    let info = cluster.client().append("file", &b"end"[..]).await.unwrap();
    assert!(info.extents < 10, "{}", info.extents);
}

#[tokio::test]
async fn other_replicas_deliver_what_a_batch_does_not() {
    let cluster = Cluster::start();
    let file = EditedFile::create(&cluster, 5 * MIB / 4, 4096, 32).await;
    let read = async || assert!(download(&cluster.client(), "file").await.unwrap() == file.content);

    // The slow faults outlast the test's patience unless the batch is hedged.
    let slow_faults = [Fault::Hangs, Fault::Busy(NEVER)];
    for fault in slow_faults.into_iter().chain([Fault::BreaksOff, Fault::Rotten]) {
        for node in &cluster.storage {
            node.set_fault(fault);
            read().await;
            node.set_fault(Fault::None);
        }
    }

    // One node refuses each read, and then a second one is gone.
    cluster.storage[0].forget();
    read().await;
    cluster.kill(NodeId(2)).await;
    read().await;
    assert!(cluster.client().is_readable(&file.info).await.unwrap());
}

#[tokio::test]
async fn a_batch_that_keeps_arriving_over_a_slow_link_is_not_read_twice() {
    let cluster = Cluster::start();
    let client = cluster.client();
    let record = content(64 * 1024);
    client.put("file", &record[..]).await.unwrap();
    for _ in 1..12 {
        client.append("file", &record[..]).await.unwrap();
    }

    for node in &cluster.storage {
        node.set_fault(Fault::Trickles(Duration::from_millis(15)));
    }

    // On a busy machine, a batch can stall, and is then rightly hedged.
    for _ in 0..10 {
        Cost::take(&cluster);
        assert!(download(&cluster.client(), "file").await.unwrap() == record.repeat(12));
        if Cost::take(&cluster).requests == 1 {
            return;
        }
    }
    panic!("each download was hedged");
}

#[tokio::test]
async fn a_salvage_loses_only_the_parts_of_a_lost_blob() {
    let cluster = one_node();
    let client = &cluster.client();
    let EditedFile { info, mut content } = EditedFile::create(&cluster, MIB / 4, 4096, 3).await;

    // Overwrite two more ranges, and lose their blob.
    let spans = &[FileSpan::from(9000..9100), FileSpan::from(200_000..200_001)];
    let mut edit = Edit { client, file: &info, spans, bytes: vec![1; 101].into() };
    let info = client.writer().write(&mut edit).await.unwrap().file;
    cluster.storage[0].forget_newest_chunk();
    for span in spans {
        content[span.offset as usize..span.end() as usize].fill(0);
    }
    assert!(!client.is_readable(&info).await.unwrap());

    let if_unreadable = IfUnreadable::Salvage(Arc::default());
    let request = DownloadRequest { if_unreadable, ..DownloadRequest::default() };
    let mut reader = client.download(&info, &request).unwrap();
    let mut bytes = Vec::new();
    while let Some(piece) = within_patience(reader.next()).await.unwrap() {
        bytes.extend_from_slice(&piece);
    }

    assert!(bytes == content);
    assert_eq!(reader.lost_ranges().iter().map(|range| range.span).collect::<Vec<_>>(), spans);
}
