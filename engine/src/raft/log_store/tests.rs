mod durability;
mod formats;
mod fuzz;

use super::super::retention::{LogRetention, LogUser, SnapshotExtent};
use super::super::state_machine::StateMachine;
use super::super::types::{Payload, log_id};
use super::*;
use crate::chunk_store::tests::machine::Machine;
use crate::disk::directory::DirectoryDisk;
use crate::disk::metered::{DiskMeter, MeteredDisk};
use crate::key_value::KeyValueStores;
use crate::key_value::fjall::FjallStores;
use crate::key_value::memory::MemoryStores;
use dfs_core::limit::RAFT_APPEND_BYTES_MAX;
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{BlobId, BlobNumber, ChunkId, ChunkIndex, Epoch, Incarnation};
use dfs_core::types::time::ClusterTime;
use dfs_core::wire::membership::LateReport;
use dfs_metadata::{Caller, Entry, RecordCopies, Tick};
use dfs_transport::world::World;
use openraft::StorageError;
use openraft::storage::RaftLogReader;
use openraft::testing::log::{StoreBuilder, Suite};
use tempfile::TempDir;

const NODE: NodeId = NodeId(1);

/// A data directory for a test.
struct Site {
    directory: TempDir,
    meter: Arc<DiskMeter>,
    world: World,
}

impl Site {
    fn new() -> Site {
        Site {
            directory: tempfile::tempdir().unwrap(),
            meter: Arc::default(),
            world: World::production("test"),
        }
    }

    async fn open(&self) -> Result<LogStore, LogOpenError> {
        self.open_as(NODE, None).await
    }

    /// Opens the log as `node`, whose state machine has applied the entries up to `applied`.
    async fn open_as(
        &self,
        node: NodeId,
        applied: Option<LogId>,
    ) -> Result<LogStore, LogOpenError> {
        let disk = Arc::new(DirectoryDisk::open(self.directory.path()).unwrap());
        let mut disk = MeteredDisk::new(disk);
        disk.meter = self.meter.clone();
        let new_log_id = 7;
        LogStore::open(&self.world.scope, node, Arc::new(disk), new_log_id, applied).await
    }

    /// Returns the number of disk syncs so far.
    fn syncs(&self) -> u64 {
        self.meter.syncs.distribution().counts.iter().sum()
    }
}

fn tick(term: u64, index: u64) -> LogEntry {
    let entry = Entry::new(ClusterTime(index), Default::default(), Caller::Cluster, Tick);
    LogEntry { log_id: log_id(term, index), payload: Payload::Normal(entry) }
}

/// Appends entries of term 1. Returns a future that waits until they are durable.
async fn begin_append(
    log: &mut LogStore,
    indices: std::ops::RangeInclusive<u64>,
) -> impl Future<Output = io::Result<()>> + use<> {
    let (flush_sender, flush) = TypeConfig::oneshot();
    log.append(indices.map(|index| tick(1, index)), IOFlushed::signal(flush_sender)).await.unwrap();
    async move { flush.await.expect("every write is completed") }
}

/// Appends entries. The first `await` submits them, and the second waits until they are durable.
async fn append(log: &mut LogStore, indices: std::ops::RangeInclusive<u64>) {
    begin_append(log, indices).await.await.unwrap();
}

/// Returns the indices of all entries in the log.
async fn indices(log: &mut LogStore) -> Vec<u64> {
    let entries = log.try_get_log_entries(0..u64::MAX).await.unwrap();
    entries.into_iter().map(|entry| entry.log_id.index).collect()
}

#[tokio::test]
async fn large_entries_wait_as_placeholders_until_they_are_applied() {
    let site = Site::new();
    let mut log = site.open().await.unwrap();
    let entry = |index: u64| {
        let name = "x".repeat(if index.is_multiple_of(3) { 1 } else { 200 * 1024 });
        let entry = Entry::new(ClusterTime(index), Default::default(), Caller::Client(name), Tick);
        LogEntry { log_id: log_id(1, index), payload: Payload::Normal(entry) }
    };
    let (flush_sender, flush) = TypeConfig::oneshot();
    log.append((0..100).map(entry), IOFlushed::signal(flush_sender)).await.unwrap();
    flush.await.unwrap().unwrap();

    let stream = log.entries_stream(0..100).await;
    let waiting: Vec<LogEntry> = futures_util::TryStreamExt::try_collect(stream).await.unwrap();
    let waiting_bytes: usize = waiting.iter().map(|entry| encode_entry(entry).len()).sum();
    assert_eq!(waiting.len(), 100);
    assert!(waiting_bytes < 16 * 1024, "{waiting_bytes}");

    let mut reader = PlaceholderReader::default();
    for (index, mut waiting_entry) in (0..).zip(waiting) {
        reader.restore(&mut waiting_entry, || Some(log.clone())).await.unwrap();
        assert!(encode_entry(&waiting_entry) == encode_entry(&entry(index)), "entry {index}");
    }
}

/// Builds empty stores for openraft's test suite.
struct Builder {
    in_memory: bool,
}

impl StoreBuilder<TypeConfig, LogStore, StateMachine, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), StorageError<TypeConfig>> {
        let directory = tempfile::tempdir().unwrap();
        let disk: Arc<dyn Disk> = Arc::new(DirectoryDisk::open(directory.path()).unwrap());
        let stores: Arc<dyn KeyValueStores> = if self.in_memory {
            Arc::new(MemoryStores::default())
        } else {
            Arc::new(FjallStores::new(directory.path()))
        };

        let scope = Scope::current().expect("the suite runs in a scope");
        let machine = StateMachine::open(&scope, disk.clone(), stores.clone(), Default::default())
            .await
            .unwrap();
        let new_log_id = 7;
        let last_applied = None;
        let log = LogStore::open(&scope, NodeId(0), disk, new_log_id, last_applied).await.unwrap();
        Ok((directory, log, machine))
    }
}

#[tokio::test]
async fn log_and_state_do_what_openraft_asks_of_them_in_memory() {
    let world = World::production("test");
    world.scope.enter(Suite::test_all(Builder { in_memory: true })).await.unwrap();
}

#[tokio::test]
async fn log_and_state_do_what_openraft_asks_of_them_on_fjall() {
    let world = World::production("test");
    world.scope.enter(Suite::test_all(Builder { in_memory: false })).await.unwrap();
}

#[tokio::test]
async fn writes_that_wait_for_the_disk_share_one_flush() {
    let site = Site::new();
    let mut log = site.open().await.unwrap();
    let initial_syncs = site.syncs();

    // Block the log's worker, so that the appends queue up.
    let mut flushes = Vec::new();
    let (release, gate) = std::sync::mpsc::channel::<()>();
    log.0.worker.post(move || gate.recv().is_ok(), |_| ());
    for index in 1..=64 {
        flushes.push(begin_append(&mut log, index..=index).await);
    }
    let readable_indices = indices(&mut log).await;
    assert_eq!(
        readable_indices,
        (1..=64).collect::<Vec<_>>(),
        "entries are readable before they are durable"
    );

    release.send(()).unwrap();
    for flush in flushes {
        flush.await.unwrap();
    }
    assert_eq!(site.syncs() - initial_syncs, 1);
}

/// The entries, vote, purge position and commit position all survive reopening the log.
#[tokio::test]
async fn a_log_opened_again_has_everything() {
    let site = Site::new();
    let mut log = site.open().await.unwrap();
    let vote = Vote::new_committed(3, MemberId { node: NodeId(2), log: 9 });
    append(&mut log, 1..=10).await;
    log.purge(log_id(1, 2)).await.unwrap();
    log.save_vote(&vote).await.unwrap();
    log.truncate_after(Some(log_id(1, 8))).await.unwrap();
    log.save_committed(Some(log_id(1, 7))).await.unwrap();
    append(&mut log, 9..=9).await;

    drop(log);
    let mut log = site.open().await.unwrap();
    let state = log.get_log_state().await.unwrap();
    assert_eq!(
        (state.last_purged_log_id, state.last_log_id),
        (Some(log_id(1, 2)), Some(log_id(1, 9)))
    );
    assert_eq!(log.read_vote().await.unwrap(), Some(vote));
    assert_eq!(log.read_committed().await.unwrap(), Some(log_id(1, 7)));
    assert_eq!(indices(&mut log).await, (3..=9).collect::<Vec<_>>());
    assert_eq!(log.limited_get_log_entries(4, 6).await.unwrap(), [tick(1, 4), tick(1, 5)]);
}

/// The saved commit index never exceeds the log's last durable entry.
#[tokio::test]
async fn nothing_is_called_committed_that_is_not_durable() {
    let site = Site::new();
    let mut log = site.open().await.unwrap();
    append(&mut log, 1..=3).await;

    // Raft may commit entries that this log has not written yet, for example because its disk is
    // slow.
    log.save_committed(Some(log_id(1, 8))).await.unwrap();
    append(&mut log, 4..=4).await;

    drop(log);
    let mut log = site.open().await.unwrap();
    assert_eq!(log.read_committed().await.unwrap(), Some(log_id(1, 4)));
    drop(log);
}

#[tokio::test]
async fn committed_entries_are_never_removed_from_the_end() {
    let site = Site::new();
    let mut log = site.open().await.unwrap();
    append(&mut log, 1..=9).await;
    log.save_committed(Some(log_id(1, 5))).await.unwrap();

    assert!(log.truncate_after(Some(log_id(1, 4))).await.is_err());
    log.truncate_after(Some(log_id(1, 8))).await.unwrap();
    assert_eq!(indices(&mut log).await, (1..=8).collect::<Vec<_>>());
    drop(log);

    // The state may have applied more than the log knows to be committed.
    let mut log = site.open_as(NODE, Some(log_id(1, 7))).await.unwrap();
    assert!(log.truncate_after(Some(log_id(1, 6))).await.is_err());
    log.truncate_after(Some(log_id(1, 7))).await.unwrap();
}

/// A limited read returns about as many entries as fit into one Raft append message.
#[tokio::test]
async fn one_read_returns_as_many_bytes_as_a_message_carries() {
    let site = Site::new();
    let mut log = site.open().await.unwrap();

    let report = LateReport {
        chunk: ChunkId { blob: BlobId { number: BlobNumber(1), random: 1 }, index: ChunkIndex(1) },
        epoch: Epoch(1),
        length: 1,
        checksum: Digest([7; 32]),
        holders: vec![NODE; 200],
    };
    let command =
        RecordCopies { reporter: NODE, incarnation: Incarnation(1), reports: vec![report; 1000] };
    let large = |index| LogEntry {
        log_id: log_id(1, index),
        payload: Payload::Normal(Entry::new(
            ClusterTime(0),
            Default::default(),
            Caller::Cluster,
            command.clone(),
        )),
    };
    let bytes = read::encode_entry(&large(1)).len();
    let entries_per_message = RAFT_APPEND_BYTES_MAX / bytes;

    let (flush_sender, flush) = TypeConfig::oneshot();
    log.append((1..=60).map(large), IOFlushed::signal(flush_sender)).await.unwrap();
    flush.await.unwrap().unwrap();

    for reopened in [false, true] {
        if reopened {
            drop(log);
            log = site.open().await.unwrap();
        }
        let read = log.limited_get_log_entries(1, 61).await.unwrap();
        assert!(
            read.len().abs_diff(entries_per_message) <= 1,
            "{} entries of {bytes} bytes",
            read.len()
        );
        let last = log.limited_get_log_entries(60, 61).await.unwrap();
        assert_eq!(last.len(), 1);
        assert_eq!(indices(&mut log).await.len(), 60);
    }
}

/// Opening fails if entries were applied but the log is missing, or if it is another node's log.
#[tokio::test]
async fn a_log_that_is_gone_is_refused_where_the_state_remembers_it() {
    let site = Site::new();
    let last_applied = Some(log_id(1, 1));
    assert!(matches!(site.open_as(NODE, last_applied).await, Err(LogOpenError::Damaged)));

    // Create the log for `NODE`, and then try to open it as node 2.
    site.open().await.unwrap();
    assert!(matches!(site.open_as(NodeId(2), None).await, Err(LogOpenError::OtherNode(NODE))));
}

#[tokio::test]
async fn a_log_that_cannot_write_fails_all_writes_from_then_on() {
    let machine = Machine::new();
    let world = World::production("test");
    let new_log_id = 7;
    let last_applied = None;
    let mut log =
        LogStore::open(&world.scope, NODE, machine.disk(), new_log_id, last_applied).await.unwrap();
    append(&mut log, 1..=1).await;

    // The first `await` submits an append, and the second returns the result of its flush.
    machine.fail_syncs();
    assert!(begin_append(&mut log, 2..=2).await.await.is_err());
    assert!(begin_append(&mut log, 3..=3).await.await.is_err());
    assert!(log.save_vote(&Vote::new(1, MemberId::default())).await.is_err());
}

/// Each small entry takes a whole sector if it is written alone.
#[tokio::test]
async fn the_log_is_kept_by_its_size_on_disk_also_after_a_restart() {
    const SECTOR: u64 = group::SECTOR_BYTES as u64;
    let site = Site::new();
    let mut log = site.open().await.unwrap();
    for index in 0..50 {
        append(&mut log, index..=index).await;
    }

    drop(log);
    let log = site.open().await.unwrap();
    assert_eq!(log.bytes_from(10), 40 * SECTOR);

    let retention = LogRetention::default();
    let snapshot = SnapshotExtent { end: 45, bytes: 20 * SECTOR };
    let first_to_keep = || retention.first_to_keep(&log, snapshot, 2);
    assert_eq!(first_to_keep(), 40, "a quarter of the snapshot's size stays");

    retention.retain(LogUser::Member(NodeId(2)), 25);
    retention.retain(LogUser::Member(NodeId(3)), 10);
    assert_eq!(first_to_keep(), 25, "member 3 is too far behind");

    retention.discard_up_to(49);
    assert_eq!(first_to_keep(), 45, "entries after the snapshot always stay");
}

#[tokio::test]
async fn a_log_on_a_copy_on_write_file_system_gets_no_zeros_and_survives_a_power_cut() {
    let world = World::production("test");
    let machine = Machine::new();
    machine.copy_on_write();
    let new_log_id = 7;
    let open = || LogStore::open(&world.scope, NODE, machine.disk(), new_log_id, None);

    let mut log = open().await.unwrap();
    append(&mut log, 1..=3).await;
    assert_eq!(machine.zero_bytes_written(), 0);

    drop(log);
    let crash_seed = 1;
    machine.crash(crash_seed);
    assert_eq!(indices(&mut open().await.unwrap()).await, [1, 2, 3]);
}
