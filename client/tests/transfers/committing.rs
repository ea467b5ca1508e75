//! Tests of the loop that commits, rebases and merges, and of readers whose file changes.

use crate::fake::{Cluster, content};
use crate::finding::{download, named, request, upload};
use crate::metadata::TIME_AFTER_MERGE;
use bytes::Bytes;
use dfs_client::{
    Client, ClientError, DownloadRequest, ErrorKind, FileChange, FileInfo, OperationId, Replace,
    Source, StageRequest, StagedUpload, UploadRequest,
};
use dfs_core::limit::{
    DISPLACED_KEPT_MS, FREED_VERSIONS_PER_ENTRY_MAX, KEPT_HOLE_BYTES_MIN, PURGE_DELAY_MS,
    RANGE_BYTES, RANGE_EXTENTS_CROWDED,
};
use dfs_core::model::NameMatch;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::GroupIndex;
use dfs_core::types::time::{FileTime, WallTime};
use dfs_core::wire::metadata::{
    Commit, CommitMode, CommitTarget, EditedRange, Expect, UploadTarget,
};
use std::io;
use std::time::Duration;

const CHUNK: usize = 65536;

/// Appends to a file, and retries after every refusal.
struct StubbornAppend<'a> {
    client: &'a Client,
    file: &'a FileInfo,
    /// The upload for the next commit. It is reused until the writer discards it.
    staged: Option<StagedUpload>,
    /// How many times the bytes were uploaded.
    uploads: u32,
}

impl<'a> StubbornAppend<'a> {
    fn new(client: &'a Client, file: &'a FileInfo) -> StubbornAppend<'a> {
        StubbornAppend { client, file, staged: None, uploads: 0 }
    }
}

impl FileChange for StubbornAppend<'_> {
    type Error = ClientError;

    fn error(error: ClientError) -> ClientError {
        error
    }

    /// Plans an append of four bytes, whatever the file's current revision is.
    async fn plan(&mut self) -> Result<Commit<()>, ClientError> {
        Ok(Commit {
            mode: CommitMode::Append,
            ..Commit::whole(CommitTarget::Inode(self.file.inode), Expect::Any, 4)
        })
    }

    /// Uploads the bytes to append, or reuses the previous upload if it was not discarded.
    async fn stage(&mut self, _: &mut Commit<()>) -> Result<StagedUpload, ClientError> {
        if self.staged.is_none() {
            let request = StageRequest::new(UploadTarget::Inode(self.file.inode));
            self.staged = Some(self.client.stage(Bytes::from("more"), request).await?);
            self.uploads += 1;
        }
        Ok(self.staged.clone().unwrap())
    }

    fn discard_upload(&mut self, _: ClientError) -> Result<(), ClientError> {
        self.staged = None;
        Ok(())
    }

    /// Accepts every conflict, so that the writer retries the same append.
    async fn rebase(&mut self, _: ClientError) -> Result<(), ClientError> {
        Ok(())
    }
}

/// Extends a file with enough one-byte extents to call for a merge.
///
/// The holes between them are so large that the merge leaves them alone.
struct Fragmentation<'a> {
    client: &'a Client,
    file: &'a FileInfo,
}

impl FileChange for Fragmentation<'_> {
    type Error = ClientError;

    fn error(error: ClientError) -> ClientError {
        error
    }

    async fn plan(&mut self) -> Result<Commit<()>, ClientError> {
        let offsets = (1..=RANGE_EXTENTS_CROWDED / 2)
            .map(|number| self.file.size + number * 2 * KEPT_HOLE_BYTES_MIN);
        let ranges: Vec<_> =
            offsets.map(|offset| EditedRange::uploaded((offset..offset + 1).into())).collect();

        let size = ranges.last().unwrap().span.end();
        let expect = Expect::Revision(self.file.revision());
        let whole = Commit::whole(CommitTarget::Inode(self.file.inode), expect, size);
        Ok(Commit { mode: CommitMode::InPlace, ranges, ..whole })
    }

    async fn stage(&mut self, commit: &mut Commit<()>) -> Result<StagedUpload, ClientError> {
        let request = StageRequest::new(UploadTarget::Inode(self.file.inode));
        self.client.stage(content(commit.ranges.len()), request).await
    }

    fn discard_upload(&mut self, cause: ClientError) -> Result<(), ClientError> {
        Err(cause)
    }
}

/// A source that runs `event` before it delivers its first bytes.
struct After<F> {
    event: Option<F>,
    bytes: Bytes,
}

impl<F: Future<Output = ()> + Send> Source for After<F> {
    fn size(&self) -> Option<u64> {
        None
    }

    async fn read(&mut self, max: usize) -> io::Result<Bytes> {
        if let Some(event) = self.event.take() {
            event.await;
        }
        self.bytes.read(max).await
    }
}

#[tokio::test]
async fn an_empty_source_is_staged_without_a_request() {
    let cluster = Cluster::start();
    // Without a leader, any request would fail.
    cluster.metadata.elect(None);

    let request = StageRequest::new(UploadTarget::Create(named("file").into()));
    assert_eq!(cluster.client().stage(Bytes::new(), request).await.unwrap().into_bytes(), None);
}

/// All retries of a commit use the same request key, with the caller's operation id and time.
#[tokio::test]
async fn all_commits_of_a_write_are_one_request_with_its_operation_and_time() {
    let cluster = Cluster::start();
    let client = cluster.client();
    let file = client.put("log", &b"some "[..]).await.unwrap();
    let earlier_id = cluster.metadata.take_commits()[0].key.id;

    // Four refusals make five attempts. Only `CopiesLost` causes a second upload.
    let refusals = [
        Refusal::Replaced,
        Refusal::CopiesLost,
        Refusal::TooManyExtents { span: (0..1).into() },
        Refusal::CopiesPending { chunks: 1 },
    ];
    cluster.metadata.refuse_commits(refusals);

    let mut append = StubbornAppend::new(&client, &file);
    let time = FileTime::from(WallTime(9));
    client.writer().in_operation(OperationId(7)).changed_at(time).write(&mut append).await.unwrap();

    assert_eq!(
        (download(&client, "log").await.unwrap(), append.uploads),
        (b"some more".to_vec(), 2)
    );
    let keys: Vec<_> = cluster.metadata.take_commits().iter().map(|commit| commit.key).collect();
    assert_eq!(keys, [keys[0]; 5]);
    assert_eq!((keys[0].operation, keys[0].time), (OperationId(7), time));
    assert_ne!(keys[0].id, earlier_id);
}

#[tokio::test]
async fn a_late_duplicate_of_a_refused_commit_is_not_followed_by_a_second_append() {
    let cluster = Cluster::start();
    let client = cluster.client();
    client.put("log", &b"some "[..]).await.unwrap();

    let refusal = Refusal::TooManyExtents { span: (0..1).into() };
    cluster.metadata.refuse_and_duplicate_commit(refusal);
    assert_eq!(client.append("log", &b"more"[..]).await.unwrap().size, 9);
    assert_eq!(download(&client, "log").await.unwrap(), b"some more");
}

#[tokio::test]
async fn a_write_ends_at_its_time_limit() {
    let cluster = Cluster::start();
    let client = cluster.client();
    let file = client.put("log", &b"some "[..]).await.unwrap();
    cluster.metadata.refuse_commits(vec![Refusal::CopiesLost; 1000]);

    let writer = client.writer().with_time_limit(Duration::from_millis(200));
    let error = writer.write(&mut StubbornAppend::new(&client, &file)).await.unwrap_err();

    assert!(error.needs_new_upload(), "{error}");
    // The time limit starts after the first attempt, and the pauses between attempts grow.
    assert!((2..20).contains(&cluster.metadata.take_commits().len()));
}

#[tokio::test]
async fn a_lost_upload_is_sent_again_only_if_its_source_is_still_in_memory() {
    let cluster = Cluster::start();
    let client = cluster.client();

    // Both refusals call for a new upload. The client still has the bytes of only the small file.
    cluster.metadata.refuse_commits([Refusal::TokenExpired]);
    upload(&client, "small", 10).await.unwrap();
    assert_eq!(download(&client, "small").await.unwrap(), content(10));

    cluster.metadata.refuse_commits([Refusal::CopiesLost]);
    assert!(upload(&client, "large", 2 * CHUNK).await.unwrap_err().needs_new_upload());
}

/// The client caches the cluster time, and does not request it for each small upload.
#[tokio::test]
async fn small_writes_share_requests_for_the_cluster_time() {
    let cluster = Cluster::start();
    let client = cluster.client();

    let start = tokio::time::Instant::now();
    for file in 0..30 {
        upload(&client, &file.to_string(), 10).await.unwrap();
    }

    assert!(u64::from(cluster.metadata.time_requests()) <= 2 + start.elapsed().as_secs() / 2);
}

/// `Replace::Unchanged` fails if the file is modified during the upload, but not if it is deleted.
#[tokio::test]
async fn an_unchanged_or_removed_file_is_replaced_and_a_changed_one_is_not() {
    let cluster = Cluster::start();
    let client = cluster.client();
    let unchanged = || UploadRequest { replace: Replace::Unchanged, ..request("file") };

    let first = client.upload(content(1), unchanged()).await.unwrap();
    assert_ne!(client.upload(content(2), unchanged()).await.unwrap().inode, first.inode);

    // An `After` source runs its event once the upload has started, before it delivers any bytes.
    let append = async { drop(client.append("file", &b"x"[..]).await.unwrap()) };
    let source = After { event: Some(append), bytes: content(5) };
    let error = client.upload(source, unchanged()).await.unwrap_err();
    assert_eq!(error.to_string(), "another upload replaced file in the meantime");

    let delete = async { drop(client.tree().delete(named("file"), None).await.unwrap()) };
    let source = After { event: Some(delete), bytes: content(6) };
    assert_eq!(client.upload(source, unchanged()).await.unwrap().size, 6);
}

#[tokio::test]
async fn overwriting_keeps_the_inode_and_expects_the_revision() {
    let cluster = Cluster::start();
    let client = cluster.client();
    let first = client.put("file", &b"0123456"[..]).await.unwrap();

    let second = client.overwrite(&first, 2, &b"ab"[..]).await.unwrap();
    let third = client.overwrite(&second, 9, &b"z"[..]).await.unwrap();
    assert_eq!(
        (third.inode, download(&client, "file").await.unwrap()),
        (first.inode, b"01ab456\0\0z".to_vec())
    );

    // `second` is now an outdated revision: it can still be read, but not overwritten.
    let error = client.overwrite(&second, 0, &b"late"[..]).await.unwrap_err();
    assert!(matches!(&error, ClientError::Replaced { name } if *name == first.name), "{error}");

    let old = client.download(&second, &DownloadRequest::default()).unwrap();
    assert_eq!(old.read_all().await.unwrap(), b"01ab456");
}

/// An append to a file with too many extents merges them first. A running read is not disturbed.
#[tokio::test]
async fn a_full_file_is_merged_and_its_reader_continues_with_the_new_blobs() {
    let cluster = Cluster::start();
    let client = cluster.client();

    // Overwrite all but the last chunk of the first blob, so that the file ends with two small
    // extents. A merge uploads both again.
    let first = upload(&client, "file", 40 * CHUNK).await.unwrap();
    let earlier = client.overwrite(&first, 0, &vec![7; 39 * CHUNK][..]).await.unwrap();
    let file = client.overwrite(&earlier, 38 * CHUNK as u64, &vec![7; CHUNK][..]).await.unwrap();
    let mut expected = content(40 * CHUNK).to_vec();
    expected[..39 * CHUNK].fill(7);

    let mut fragmentation = Fragmentation { client: &client, file: &file };
    let file = client.writer().write(&mut fragmentation).await.unwrap().file;

    let range = Some(format!("0-{}", expected.len() - 1).parse().unwrap());
    let request = DownloadRequest { range, parallel: Some(1), ..DownloadRequest::default() };
    let mut reader = client.download(&file, &request).unwrap();
    let first_piece = reader.next().await.unwrap().unwrap();

    // Force the next append to merge.
    cluster.metadata.take_commits();
    cluster.metadata.refuse_commits([Refusal::TooManyExtents { span: (0..RANGE_BYTES).into() }]);
    client.append("file", &b"end"[..]).await.unwrap();
    let modes: Vec<_> =
        cluster.metadata.take_commits().iter().map(|commit| commit.request.mode).collect();
    assert_eq!(modes, [CommitMode::Append, CommitMode::Merge, CommitMode::Append]);

    // Let the extents expire that the merge replaced. The reader's revision lasts a little longer.
    cluster.metadata.pass_time(Duration::from_millis(DISPLACED_KEPT_MS) - TIME_AFTER_MERGE);
    let locations = client.tree().locate_page(file.inode, first.blob.unwrap(), GroupIndex(0)).await;
    assert_eq!(locations.unwrap_err().kind(), ErrorKind::NotFound);

    assert!([first_piece.to_vec(), reader.read_all().await.unwrap()].concat() == expected);
    let read = async |range| client.read("file", range).await.unwrap().read_all().await.unwrap();
    assert!(read(0..expected.len() as u64).await == expected);
    assert_eq!(read(file.size..file.size + 3).await, b"end");
}

#[tokio::test]
async fn a_reader_of_a_purged_file_fails_with_a_clear_error() {
    let cluster = Cluster::start();
    let client = cluster.client();
    let file = upload(&client, "old/1", 3).await.unwrap();
    upload(&client, "old/2", 4).await.unwrap();
    // One request cannot purge this many files, so the client must ask again.
    for number in 0..FREED_VERSIONS_PER_ENTRY_MAX {
        upload(&client, &format!("old/empty-{number}"), 0).await.unwrap();
    }

    // A deleted file stays readable until it is purged from the trash.
    client.tree().delete_all("old/", |_, error| panic!("{error}")).await;
    let read = || client.download(&file, &DownloadRequest::default()).unwrap().read_all();
    assert_eq!(read().await.unwrap(), content(3));

    let purged = client.tree().trash().purge("old/", NameMatch::Prefix).await.unwrap();
    assert_eq!(
        (purged.files, purged.bytes, purged.more),
        (2 + FREED_VERSIONS_PER_ENTRY_MAX as u64, 7, false)
    );
    cluster.metadata.pass_time(Duration::from_millis(PURGE_DELAY_MS));

    let error = read().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NotFound);
    assert!(error.to_string().ends_with("it was purged or has expired"), "{error}");
}
