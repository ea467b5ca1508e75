//! Tests of uploads, also to slow and broken storage nodes.

use crate::fake::{Cluster, NEVER, PATIENCE, content};
use crate::finding::{download, request, upload};
use crate::storage::Fault;
use bytes::Bytes;
use dfs_client::{
    Client, ClientError, ClientSettings, ErrorKind, PipeSource, Progress, Source, TransferFailure,
    UploadRequest,
};
use dfs_core::types::id::{Epoch, NodeId};
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const CHUNK: usize = 65536;

/// Creates a client that soon replaces a silent storage node.
pub fn impatient_client(cluster: &Cluster) -> Client {
    client_that_retries_for(cluster, PATIENCE)
}

/// Like [`impatient_client`], but the client abandons failing writes after `operation_timeout`.
fn client_that_retries_for(cluster: &Cluster, operation_timeout: Duration) -> Client {
    let settings = ClientSettings {
        connect_timeout: PATIENCE,
        stall_timeout: Duration::from_millis(500),
        operation_timeout,
        ..ClientSettings::default()
    };
    cluster.client_with(cluster.metadata.addresses(), settings)
}

#[tokio::test]
async fn files_of_every_interesting_size_come_back_identical() {
    let cluster = Cluster::start();
    let client = cluster.client();
    let group = 16 * CHUNK;

    for length in [0, 1, CHUNK - 1, CHUNK, CHUNK + 1, 2 * CHUNK, group, group + 1, 3 * group + 7] {
        let entries_before = cluster.metadata.entries();
        let name = format!("known {length}");
        let info = upload(&client, &name, length).await.unwrap();
        assert_eq!(info.size, length as u64);
        assert_eq!(download(&client, &name).await.unwrap(), content(length), "{length}");

        // A file of one chunk takes one log entry. A larger file takes one to open the upload, one
        // for each group after the first, and one to commit.
        let multi_chunk_entries = 1 + length.div_ceil(group) as u64;
        let entries = if length <= CHUNK { 1 } else { multi_chunk_entries };
        assert_eq!(cluster.metadata.entries() - entries_before, entries, "{length}");

        let name = format!("piped {length}");
        let source = PipeSource::new(&cluster.world.scope, io::Cursor::new(content(length)));
        let info = client.upload(source, request(&name)).await.unwrap();
        assert_eq!(info.size, length as u64);
        assert_eq!(download(&client, &name).await.unwrap(), content(length), "{length}");
        // After a whole chunk, the client does not know yet whether the pipe has ended.
        let pipe_entries = if length < CHUNK { 1 } else { multi_chunk_entries };
        assert_eq!(cluster.metadata.entries() - entries_before, entries + pipe_entries, "{length}");
    }
}

#[tokio::test]
async fn a_name_that_is_taken_is_refused() {
    let cluster = Cluster::start();
    let client = cluster.client();
    upload(&client, "file", 10).await.unwrap();

    let error = upload(&client, "file", 20).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::AlreadyExists);
    assert_eq!(download(&client, "file").await.unwrap(), content(10));
}

#[tokio::test]
async fn a_primary_that_is_gone_or_wrong_is_replaced() {
    let faults = [
        Fault::Dead,
        Fault::Hangs,
        Fault::HangsMidway,
        Fault::HangsBeforeAcknowledging,
        Fault::Full,
        Fault::AcknowledgesOneCopy,
        Fault::AcknowledgesOtherBytes,
        Fault::BreaksOff,
    ];

    for fault in faults {
        let cluster = Cluster::start();
        let client = impatient_client(&cluster);
        match fault {
            Fault::Dead => cluster.kill(NodeId(2)).await,
            fault => cluster.set_fault(NodeId(2), fault),
        }

        upload(&client, "file", 40 * CHUNK)
            .await
            .unwrap_or_else(|error| panic!("{fault:?}: {error}"));

        // Epoch 2 shows that no group needed more than one new placement.
        assert_eq!(cluster.metadata.highest_epoch(), Epoch(2), "{fault:?}");
        assert_eq!(download(&client, "file").await.unwrap(), content(40 * CHUNK), "{fault:?}");
    }
}

#[tokio::test]
async fn a_primary_that_dies_on_the_way_is_replaced_and_durable_chunks_are_not_sent_again() {
    /// Makes node 1 hang once more than ten chunks are durable.
    struct FaultTrigger<'a> {
        cluster: &'a Cluster,
        durable_bytes: AtomicU64,
    }

    impl Progress for FaultTrigger<'_> {
        fn started(&self, total: Option<u64>) {
            assert_eq!(total, Some(40 * CHUNK as u64));
        }

        fn advanced(&self, bytes: u64) {
            if self.durable_bytes.fetch_add(bytes, Ordering::Relaxed) > 10 * CHUNK as u64 {
                self.cluster.set_fault(NodeId(1), Fault::Hangs);
            }
        }
    }

    let cluster = Cluster::start();
    let client = impatient_client(&cluster);
    let progress = FaultTrigger { cluster: &cluster, durable_bytes: AtomicU64::new(0) };
    let request = UploadRequest { progress: &progress, ..request("file") };
    client.upload(content(40 * CHUNK), request).await.unwrap();

    assert_eq!(progress.durable_bytes.load(Ordering::Relaxed), 40 * CHUNK as u64);
    assert_eq!(download(&client, "file").await.unwrap(), content(40 * CHUNK));
    // Allow three replicas of each chunk, plus 16 for the chunks that were in flight when the node
    // hung.
    assert!(cluster.stored_bytes() <= (3 * 40 + 16) * CHUNK as u64);
}

#[tokio::test]
async fn success_is_never_reported_below_the_write_quorum() {
    let cluster = Cluster::start();
    let client = client_that_retries_for(&cluster, Duration::from_secs(2));
    for node in 1..=3 {
        cluster.set_fault(NodeId(node), Fault::AcknowledgesOneCopy);
    }

    let error = upload(&client, "file", 3 * CHUNK).await.unwrap_err();

    let is_below_quorum = matches!(
        error,
        ClientError::ChunkUnwritable {
            cause: TransferFailure::TooFewCopies { acknowledged: 1, needed: 2 },
            ..
        }
    );
    assert!(is_below_quorum, "{error}");
    assert_eq!(download(&client, "file").await.unwrap_err().kind(), ErrorKind::NotFound);
}

#[tokio::test]
async fn too_few_living_nodes_are_an_error_and_nothing_is_visible() {
    let cluster = Cluster::start();
    let client = client_that_retries_for(&cluster, Duration::from_secs(2));
    cluster.set_fault(NodeId(1), Fault::Hangs);
    cluster.set_fault(NodeId(2), Fault::Full);

    let error = upload(&client, "file", CHUNK).await.unwrap_err();

    assert!(matches!(error, ClientError::ChunkUnwritable { .. }), "{error}");
    assert_eq!(download(&client, "file").await.unwrap_err().kind(), ErrorKind::NotFound);
}

#[tokio::test]
async fn a_pipe_is_uploaded_in_bounded_memory() {
    /// A source that tracks how many bytes the upload holds in memory.
    struct MeteredSource<'a> {
        remaining_bytes: u64,
        /// Bytes that were read but are not durable yet.
        buffered_bytes: &'a AtomicU64,
        peak_bytes: &'a AtomicU64,
    }

    impl Source for MeteredSource<'_> {
        fn size(&self) -> Option<u64> {
            None
        }

        async fn read(&mut self, max: usize) -> io::Result<Bytes> {
            let bytes =
                content(max.min(10_000).min(usize::try_from(self.remaining_bytes).unwrap()));
            let length = bytes.len() as u64;
            self.remaining_bytes -= length;

            let buffered_bytes = self.buffered_bytes.fetch_add(length, Ordering::Relaxed) + length;
            self.peak_bytes.fetch_max(buffered_bytes, Ordering::Relaxed);
            Ok(bytes)
        }
    }

    /// Subtracts durable bytes from the count of buffered bytes.
    struct Durable<'a>(&'a AtomicU64);

    impl Progress for Durable<'_> {
        fn started(&self, total: Option<u64>) {
            assert_eq!(total, None);
        }

        fn advanced(&self, bytes: u64) {
            self.0.fetch_sub(bytes, Ordering::Relaxed);
        }
    }

    let cluster = Cluster::start();
    for node in &cluster.storage {
        node.set_delay(Duration::from_millis(5));
    }
    let client = cluster.client();

    let buffered_bytes = AtomicU64::new(0);
    let peak_bytes = AtomicU64::new(0);
    let length = 100 * CHUNK as u64 + 5;
    let request =
        UploadRequest { parallel: Some(4), progress: &Durable(&buffered_bytes), ..request("file") };
    let source = MeteredSource {
        remaining_bytes: length,
        buffered_bytes: &buffered_bytes,
        peak_bytes: &peak_bytes,
    };
    let info = client.upload(source, request).await.unwrap();

    assert_eq!(info.size, length);
    let peak_bytes = peak_bytes.load(Ordering::Relaxed);
    assert!((4 * CHUNK as u64..=6 * CHUNK as u64).contains(&peak_bytes), "{peak_bytes}");
}

#[tokio::test]
async fn a_source_that_fails_leaves_nothing_visible() {
    /// A source that counts its reads and fails at the 20th.
    struct Failing(u32);

    impl Source for Failing {
        fn size(&self) -> Option<u64> {
            None
        }

        async fn read(&mut self, max: usize) -> io::Result<Bytes> {
            self.0 += 1;
            if self.0 < 20 { Ok(content(max)) } else { Err(io::ErrorKind::BrokenPipe.into()) }
        }
    }

    let cluster = Cluster::start();
    let client = cluster.client();

    let error = client.upload(Failing(0), request("file")).await.unwrap_err();
    assert!(matches!(error, ClientError::Source(_)), "{error}");
    assert_eq!(error.kind(), ErrorKind::Local);
    assert_eq!(download(&client, "file").await.unwrap_err().kind(), ErrorKind::NotFound);
}

/// Tests guarantee A22: the client replaces a hung or dead primary long before the stall timeout.
///
/// The simulator checks the limit of one second.
#[tokio::test]
async fn a_primary_that_hangs_at_any_step_is_replaced_early() {
    for fault in [
        Fault::Dead,
        Fault::Hangs,
        Fault::HangsMidway,
        Fault::HangsBeforeAcknowledging,
        Fault::WaitsForEver,
    ] {
        let cluster = Cluster::with_storage_nodes(4);
        let settings = ClientSettings { stall_timeout: NEVER, ..ClientSettings::default() };
        let client = cluster.client_with(cluster.metadata.addresses(), settings);
        upload(&client, "warm", 16 * CHUNK).await.unwrap();
        match fault {
            Fault::Dead => cluster.kill(NodeId(2)).await,
            fault => cluster.set_fault(NodeId(2), fault),
        }

        // The file has one group of chunks, so the upload meets the broken node only once.
        upload(&client, "file", 16 * CHUNK)
            .await
            .unwrap_or_else(|error| panic!("{fault:?}: {error}"));

        assert_eq!(cluster.metadata.highest_epoch(), Epoch(2), "{fault:?}");
        assert_eq!(download(&client, "file").await.unwrap(), content(16 * CHUNK), "{fault:?}");
    }
}

/// No other write runs during the stall, so none shows that the other nodes are faster.
#[tokio::test]
async fn a_writer_of_single_chunks_leaves_a_primary_whose_disk_hangs() {
    let cluster = Cluster::with_storage_nodes(4);
    let settings = ClientSettings { stall_timeout: NEVER, ..ClientSettings::default() };
    let client = cluster.client_with(cluster.metadata.addresses(), settings);
    upload(&client, "warm", 16 * CHUNK).await.unwrap();
    cluster.set_fault(NodeId(2), Fault::WaitsForEver);

    for number in 0..16 {
        upload(&client, &format!("file-{number}"), CHUNK).await.unwrap();
    }
}

/// If all storage nodes are equally slow, the upload keeps its first placement (epoch 1).
#[tokio::test]
async fn nodes_that_are_all_slow_are_not_changed_for_each_other() {
    let cluster = Cluster::start();
    for node in &cluster.storage {
        node.set_delay(Duration::from_millis(1_700));
    }
    let client = cluster.client_with(cluster.metadata.addresses(), ClientSettings::default());

    upload(&client, "file", 3 * CHUNK).await.unwrap();
    assert_eq!(cluster.metadata.highest_epoch(), Epoch(1));
}
