//! Tests of uploads that resume an interrupted one.

use crate::fake::{Cluster, content, wait_until};
use crate::finding::{download, request};
use crate::storage::Fault;
use crate::writing::impatient_client;
use bytes::Bytes;
use dfs_client::{AlreadyStored, ClientError, ErrorKind, Progress, Resume, Source, UploadRequest};
use dfs_core::types::id::{ChunkIndex, Epoch, NodeId};
use dfs_core::types::time::WallTime;
use dfs_core::wire::metadata::UploadDifference;
use parking_lot::Mutex;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

const CHUNK: usize = 65536;
const CHUNKS: usize = 40;
const SIZE: usize = CHUNKS * CHUNK - 5;

/// Returns a request to upload `file` with this resume policy and progress observer.
fn resuming(resume: Resume, progress: &dyn Progress) -> UploadRequest<'_> {
    UploadRequest { resume, progress, ..request("file") }
}

/// Records what an upload reports to the user.
#[derive(Default)]
struct RecordedProgress {
    already_stored: Mutex<Option<AlreadyStored>>,
    /// Why the upload started over, if its source or parameters had changed.
    restarted: Mutex<Option<UploadDifference>>,
    /// How many times the upload started over because the source had different bytes.
    other_bytes: AtomicU64,
    /// The stored chunks that did not match the source.
    differed: Mutex<Vec<ChunkIndex>>,
    /// The number of bytes reported as done.
    advanced: AtomicU64,
}

impl Progress for RecordedProgress {
    fn started(&self, total: Option<u64>) {
        assert_eq!(total, Some(SIZE as u64));
    }

    fn advanced(&self, bytes: u64) {
        self.advanced.fetch_add(bytes, Ordering::Relaxed);
    }

    fn resumed(&self, already_stored: &AlreadyStored) {
        *self.already_stored.lock() = Some(*already_stored);
    }

    fn restarted(&self, difference: UploadDifference) {
        *self.restarted.lock() = Some(difference);
    }

    fn restarted_for_other_bytes(&self) {
        self.other_bytes.fetch_add(1, Ordering::Relaxed);
    }

    fn differed(&self, chunk: ChunkIndex, _: u32) {
        self.differed.lock().push(chunk);
    }
}

impl RecordedProgress {
    /// Returns how many chunks an earlier run stored, or `None` if the upload did not resume.
    fn chunks_already_stored(&self) -> Option<u64> {
        self.already_stored.lock().map(|already_stored| already_stored.chunks)
    }
}

/// A source that fails once `durable_bytes` reaches `fail_at`.
struct FailingSource<'a> {
    bytes: Bytes,
    durable_bytes: &'a AtomicU64,
    fail_at: u64,
}

impl Source for FailingSource<'_> {
    fn size(&self) -> Option<u64> {
        Some(SIZE as u64)
    }

    async fn read(&mut self, max: usize) -> io::Result<Bytes> {
        if self.durable_bytes.load(Ordering::Relaxed) >= self.fail_at {
            return Err(io::ErrorKind::Other.into());
        }
        self.bytes.read(max).await
    }
}

/// A source that waits before its last chunks until `may_continue` returns true.
struct PausingSource<F> {
    bytes: Bytes,
    may_continue: F,
}

impl<F: Fn() -> bool + Send + Sync> Source for PausingSource<F> {
    fn size(&self) -> Option<u64> {
        Some(SIZE as u64)
    }

    async fn read(&mut self, max: usize) -> io::Result<Bytes> {
        if self.bytes.len() < 10 * CHUNK {
            wait_until(&self.may_continue).await;
        }
        self.bytes.read(max).await
    }
}

/// Uploads about half of the test file and then fails. Returns the acknowledged byte count.
async fn upload_half(cluster: &Cluster) -> u64 {
    let client = cluster.client();
    let progress = RecordedProgress::default();
    let source = FailingSource {
        bytes: content(SIZE),
        durable_bytes: &progress.advanced,
        fail_at: SIZE as u64 / 2,
    };

    let error = client.upload(source, resuming(Resume::SameTime, &progress)).await.unwrap_err();
    assert!(matches!(error, ClientError::Source(_)), "{error}");
    assert_eq!(progress.chunks_already_stored(), None);

    for storage in &cluster.storage {
        storage.writes_have_ended().await;
    }
    progress.advanced.into_inner()
}

/// Returns the number of bytes that clients have sent to all storage nodes.
fn received(cluster: &Cluster) -> u64 {
    cluster.storage.iter().map(|node| node.received()).sum()
}

#[tokio::test]
async fn an_upload_that_broke_off_at_half_sends_only_the_rest() {
    let cluster = Cluster::start();
    let durable_bytes = upload_half(&cluster).await;
    let bytes_before = received(&cluster);

    let client = cluster.client();
    let progress = RecordedProgress::default();
    let info = client.upload(content(SIZE), resuming(Resume::SameTime, &progress)).await.unwrap();

    assert_eq!((info.size, cluster.metadata.uploads_opened()), (SIZE as u64, 1));
    assert_eq!(download(&client, "file").await.unwrap(), content(SIZE));

    let already_stored = progress.already_stored.lock().unwrap();
    // All acknowledged chunks are stored. Chunks that were being sent may be stored too.
    assert!(
        already_stored.bytes >= durable_bytes
            && already_stored.bytes <= durable_bytes + 6 * CHUNK as u64,
        "{already_stored:?}, {durable_bytes}"
    );
    assert_eq!(
        (already_stored.chunks, already_stored.chunks_total),
        (already_stored.bytes / CHUNK as u64, CHUNKS as u64)
    );
    assert_eq!(received(&cluster) - bytes_before, SIZE as u64 - already_stored.bytes);
    assert_eq!(progress.advanced.into_inner(), SIZE as u64, "what was compared counts as progress");
}

/// A resumed upload finds stored but unacknowledged chunks by asking the storage nodes.
#[tokio::test]
async fn what_became_durable_with_nobody_to_tell_is_found_with_the_nodes() {
    let cluster = Cluster::start();
    // The nodes store everything but never acknowledge it.
    for node in 1..=3 {
        cluster.set_fault(NodeId(node), Fault::KeepsSilent);
    }

    // Abandon the upload once the three nodes have stored six chunks each.
    let client = cluster.client();
    let upload = client.upload(content(SIZE), resuming(Resume::SameTime, &()));
    tokio::select! {
        outcome = upload => panic!("{outcome:?}"),
        () = wait_until(|| cluster.stored_bytes() >= 3 * 6 * CHUNK as u64) => {}
    }

    for node in 1..=3 {
        cluster.set_fault(NodeId(node), Fault::None);
    }
    let client = cluster.client();
    let progress = RecordedProgress::default();
    client.upload(content(SIZE), resuming(Resume::SameTime, &progress)).await.unwrap();

    assert!(progress.chunks_already_stored().unwrap() >= 6, "{:?}", progress.already_stored);
    assert_eq!(download(&client, "file").await.unwrap(), content(SIZE));

    // The first six chunks were not written again under another epoch.
    let rewritten_chunks = cluster.storage[0]
        .chunks()
        .into_iter()
        .filter(|(index, epoch)| index.0 < 6 && *epoch > Epoch::FIRST);
    assert_eq!(rewritten_chunks.count(), 0);
}

#[tokio::test]
async fn a_node_that_does_not_answer_does_not_stop_a_resumed_upload() {
    for fault in [Fault::Dead, Fault::Hangs] {
        let cluster = Cluster::with_storage_nodes(4);
        let durable_bytes = upload_half(&cluster).await;
        match fault {
            Fault::Dead => cluster.kill(NodeId(2)).await,
            fault => cluster.set_fault(NodeId(2), fault),
        }

        let client = impatient_client(&cluster);
        let progress = RecordedProgress::default();
        client.upload(content(SIZE), resuming(Resume::SameTime, &progress)).await.unwrap();

        assert!(
            progress.already_stored.lock().unwrap().bytes >= durable_bytes,
            "two of three copies are reported"
        );
        assert_eq!(download(&client, "file").await.unwrap(), content(SIZE));
    }
}

#[tokio::test]
async fn another_run_takes_over_and_the_first_fails() {
    let cluster = Cluster::start();
    let first = cluster.client();
    let second = cluster.client();

    // The first run continues after the takeover, and the second after the first has ended.
    let progress = RecordedProgress::default();
    let has_first_ended = AtomicBool::new(false);
    let first_run = async {
        let may_continue = || cluster.metadata.uploads_resumed() > 0;
        let source = PausingSource { bytes: content(SIZE), may_continue };
        let outcome = first.upload(source, resuming(Resume::SameTime, &progress)).await;
        has_first_ended.store(true, Ordering::Relaxed);
        outcome
    };
    // Resume the same upload from another client, once 18 of its 40 chunks are stored.
    let second_run = async {
        wait_until(|| progress.advanced.load(Ordering::Relaxed) >= 18 * CHUNK as u64).await;
        let may_continue = || has_first_ended.load(Ordering::Relaxed);
        let source = PausingSource { bytes: content(SIZE), may_continue };
        second.upload(source, resuming(Resume::SameTime, &())).await
    };
    let (first_outcome, second_outcome) = tokio::join!(first_run, second_run);

    second_outcome.unwrap();
    let error = first_outcome.unwrap_err();
    assert!(matches!(error, ClientError::UploadGone { .. }), "{error}");
    assert!(error.to_string().contains("another run took it over"), "{error}");
    assert_eq!(download(&second, "file").await.unwrap(), content(SIZE));
}

#[tokio::test]
async fn another_source_or_other_parameters_start_over_and_say_so() {
    let cluster = Cluster::start();
    upload_half(&cluster).await;

    let client = cluster.client();
    let progress = RecordedProgress::default();

    // The interrupted upload's source had the modification time 5.
    let newer_source =
        UploadRequest { attributes: WallTime(6).into(), ..resuming(Resume::SameTime, &progress) };
    client.upload(content(SIZE), newer_source).await.unwrap();

    assert_eq!(*progress.restarted.lock(), Some(UploadDifference::Modified));
    assert_eq!((progress.chunks_already_stored(), cluster.metadata.uploads_opened()), (None, 2));
    assert_eq!(progress.advanced.into_inner(), SIZE as u64);
    assert_eq!(download(&client, "file").await.unwrap(), content(SIZE));
}

/// An upload restarts if its first chunk differs from the stored one, even if size and time match.
#[tokio::test]
async fn another_source_of_the_same_size_and_time_starts_over_if_its_first_chunk_shows_it() {
    let cluster = Cluster::start();
    upload_half(&cluster).await;
    let new_content: Bytes = content(SIZE).iter().map(|byte| byte ^ 1).collect();

    let client = cluster.client();
    let progress = RecordedProgress::default();
    client.upload(new_content.clone(), resuming(Resume::SameTime, &progress)).await.unwrap();

    assert!(download(&client, "file").await.unwrap() == new_content, "two sources are not mixed");
    assert_eq!((progress.chunks_already_stored(), cluster.metadata.uploads_opened()), (None, 2));
    assert_eq!(
        (progress.other_bytes.into_inner(), progress.advanced.into_inner()),
        (1, SIZE as u64)
    );
}

#[tokio::test]
async fn an_upload_that_is_not_asked_to_resume_does_not() {
    let cluster = Cluster::start();
    upload_half(&cluster).await;

    let client = cluster.client();
    let progress = RecordedProgress::default();
    client.upload(content(SIZE), resuming(Resume::Never, &progress)).await.unwrap();
    assert_eq!((progress.chunks_already_stored(), cluster.metadata.uploads_opened()), (None, 2));
}

#[tokio::test]
async fn a_resumed_upload_sends_again_what_differs_and_nothing_else() {
    for resume in [Resume::SameTime, Resume::AnyTime] {
        let cluster = Cluster::start();
        upload_half(&cluster).await;
        let bytes_before = received(&cluster);

        // The new source has the same size and modification time but other bytes.
        let mut new_content = content(SIZE).to_vec();
        new_content[3 * CHUNK + 7] ^= 1;
        new_content[9 * CHUNK] ^= 1;

        let client = cluster.client();
        let progress = RecordedProgress::default();
        client.upload(Bytes::from(new_content.clone()), resuming(resume, &progress)).await.unwrap();

        assert!(
            download(&client, "file").await.unwrap() == new_content,
            "what is read back is the second source"
        );
        assert_eq!(*progress.differed.lock(), [ChunkIndex(3), ChunkIndex(9)]);

        // The client sends the chunks that were missing, and the two that differ.
        let already_stored = progress.already_stored.lock().unwrap();
        let expected_bytes = SIZE - already_stored.chunks as usize * CHUNK + 2 * CHUNK;
        assert_eq!(received(&cluster) - bytes_before, expected_bytes as u64);
        assert_eq!(
            progress.advanced.into_inner(),
            SIZE as u64,
            "what was compared counts as progress"
        );
    }
}

/// A resumed upload survives lost replies of the leader, without opening a second upload.
#[tokio::test]
async fn every_lost_answer_of_a_resumed_upload_ends_in_success_once() {
    for lost in 1..=4 {
        let cluster = Cluster::start();
        upload_half(&cluster).await;
        cluster.metadata.lose_answers(lost);

        let client = cluster.client();
        let progress = RecordedProgress::default();
        client.upload(content(SIZE), resuming(Resume::SameTime, &progress)).await.unwrap();

        assert!(progress.chunks_already_stored().unwrap() >= CHUNKS as u64 / 2 - 1, "{lost}");
        assert_eq!(cluster.metadata.uploads_opened(), 1, "{lost}");
        assert_eq!(download(&client, "file").await.unwrap(), content(SIZE), "{lost}");
    }
}

#[tokio::test]
async fn a_name_that_was_taken_meanwhile_is_refused_before_anything_is_sent() {
    let cluster = Cluster::start();
    let client = cluster.client();
    // Leave one upload of the file unfinished, and then create the file with another upload.
    upload_half(&cluster).await;
    client.upload(content(SIZE), resuming(Resume::Never, &())).await.unwrap();

    let bytes_before = received(&cluster);
    let error = client.upload(content(SIZE), resuming(Resume::SameTime, &())).await.unwrap_err();
    assert_eq!((error.kind(), received(&cluster)), (ErrorKind::AlreadyExists, bytes_before));
}
