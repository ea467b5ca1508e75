use super::*;
use crate::disk::directory::DirectoryDisk;
use crate::key_value::KeyValueStores;
use crate::key_value::memory::MemoryStores;
use crate::raft::log_store::LogStore;
use crate::raft::state_machine::StateMachine;
use crate::raft::types::{LogEntry, Payload, TypeConfig, Vote, log_id};
use dfs_core::model::token::TokenSecret;
use dfs_core::settings::ClusterSettings;
use dfs_core::types::id::ClusterId;
use dfs_core::types::time::ClusterTime;
use dfs_metadata::{self as meta, Caller, Entry, Initialise, Proposal, Tick};
use dfs_transport::world::World;
use openraft::storage::{IOFlushed, RaftLogStorage, RaftSnapshotBuilder, RaftStateMachine};
use openraft::type_config::TypeConfigExt;
use std::sync::Arc;

/// A data directory for a test, with key-value stores in memory.
struct Site {
    directory: tempfile::TempDir,
    stores: Arc<MemoryStores>,
    world: World,
}

impl Site {
    fn new() -> Site {
        let directory = tempfile::tempdir().unwrap();
        Site { directory, stores: Arc::default(), world: World::production("test") }
    }

    fn disk(&self) -> Arc<dyn Disk> {
        Arc::new(DirectoryDisk::open(self.directory.path()).unwrap())
    }

    /// Opens the log of node 3. A new log gets the id 7.
    async fn log(&self) -> LogStore {
        LogStore::open(&self.world.scope, NodeId(3), self.disk(), 7, None).await.unwrap()
    }

    async fn machine(&self) -> StateMachine {
        StateMachine::open(&self.world.scope, self.disk(), self.stores.clone(), Default::default())
            .await
            .unwrap()
    }

    /// Opens the key-value store that holds the current state.
    fn state(&self) -> Arc<dyn crate::key_value::KeyValue> {
        self.stores.open(&state_store(&*self.disk()).unwrap()).unwrap()
    }
}

/// Returns a log entry with a command that the cluster itself proposed.
fn entry(term: u64, index: u64, command: impl Into<Proposal>) -> LogEntry {
    let entry = Entry::new(ClusterTime(index), Default::default(), Caller::Cluster, command);
    LogEntry { log_id: log_id(term, index), payload: Payload::Normal(entry) }
}

/// Appends entries, and waits until they are durable.
async fn append(log: &mut LogStore, entries: Vec<LogEntry>) {
    let (flush_sender, flush) = TypeConfig::oneshot();
    log.append(entries, IOFlushed::signal(flush_sender)).await.unwrap();
    flush.await.unwrap().unwrap();
}

async fn apply(machine: &mut StateMachine, entries: Vec<LogEntry>) {
    let items: Vec<_> = entries.into_iter().map(|entry| Ok((entry, None))).collect();
    machine.apply(futures_util::stream::iter(items)).await.unwrap();
}

fn place(term: u64, index: u64) -> LogPlace {
    LogPlace { term, index }
}

#[tokio::test]
async fn a_log_is_read_as_it_was_written() {
    let site = Site::new();
    let mut store = site.log().await;
    let disk = site.disk();
    // `log(disk, from)` reads the log from the index `from` on. The fixture is node 3 with log
    // id 7.
    assert_eq!(
        log(&*disk, 0).unwrap(),
        StoredLog { node: Some(NodeId(3)), log: 7, ..StoredLog::default() }
    );

    // Append more entries than fit on one page.
    append(&mut store, (1..=1500).map(|index| entry(2, index, Tick)).collect()).await;
    store.save_committed(Some(log_id(2, 1400))).await.unwrap();
    store.purge(log_id(2, 10)).await.unwrap();
    store.save_vote(&Vote::new_committed(2, 3.into())).await.unwrap();

    let stored_log = log(&*disk, 0).unwrap();
    assert_eq!(stored_log.vote, Some(StoredVote { term: 2, node: NodeId(3), won: true }));
    assert_eq!(
        (stored_log.purged, stored_log.committed),
        (Some(place(2, 10)), Some(place(2, 1400)))
    );
    let places: Vec<_> = stored_log.entries.iter().map(|entry| entry.place).collect();
    assert_eq!(places, (11..=1500).map(|index| place(2, index)).collect::<Vec<_>>());
    assert_eq!(log(&*disk, 1499).unwrap().entries, stored_log.entries[1488..]);

    // Another entry with the same index has another hash.
    store.truncate_after(Some(log_id(2, 1499))).await.unwrap();
    append(&mut store, vec![entry(3, 1500, Tick)]).await;
    let last = *log(&*disk, 0).unwrap().entries.last().unwrap();
    assert_eq!(last.place, place(3, 1500));
    assert_ne!(last.hash, stored_log.entries.last().unwrap().hash);
}

/// The state's hash depends on the applied entries, but not on how they were batched.
#[tokio::test]
async fn a_state_has_the_same_hash_in_whatever_batches_it_came_to_be() {
    let first_site = Site::new();
    let second_site = Site::new();
    let mut first = first_site.machine().await;
    let mut second = second_site.machine().await;
    let initialise = Initialise {
        level: Default::default(),
        cluster: ClusterId(7),
        settings: ClusterSettings::default(),
        secret: TokenSecret([1; 32]),
        wrapping_key: None,
    };
    let entries = vec![entry(1, 1, initialise), entry(1, 2, Tick), entry(1, 3, Tick)];
    assert_eq!(applied(&*first_site.state()).unwrap(), None);

    // One machine applies all three entries at once. The other applies two singly, and so lags.
    apply(&mut first, entries.clone()).await;
    for entry in &entries[..2] {
        apply(&mut second, vec![entry.clone()]).await;
    }
    assert_ne!(
        state_hash(&*first_site.state()).unwrap(),
        state_hash(&*second_site.state()).unwrap()
    );

    apply(&mut second, entries[2..].to_vec()).await;
    assert_eq!(
        state_hash(&*first_site.state()).unwrap(),
        state_hash(&*second_site.state()).unwrap()
    );
    assert_eq!(applied(&*first_site.state()).unwrap(), Some(place(1, 3)));
    assert_eq!(
        meta::cluster(&StoreView(&*first_site.state())).unwrap().unwrap().0,
        ClusterId(7).into()
    );
}

/// Installing a snapshot switches to a new key-value store, and inspection follows the switch.
#[tokio::test]
async fn the_current_state_is_found_after_a_snapshot_took_its_place() {
    let source_site = Site::new();
    let target_site = Site::new();
    let mut source = source_site.machine().await;
    let mut target = target_site.machine().await;
    apply(&mut source, (1..=9).map(|index| entry(1, index, Tick)).collect()).await;
    apply(&mut target, vec![entry(1, 1, Tick)]).await;
    assert_eq!(state_store(&*target_site.disk()).unwrap(), "raft-state-0");

    let snapshot = source.get_snapshot_builder().await.build_snapshot().await.unwrap();
    target.install_snapshot(&snapshot.meta, snapshot.snapshot).await.unwrap();
    assert_eq!(state_store(&*target_site.disk()).unwrap(), "raft-state-1");
    assert_eq!(
        state_hash(&*target_site.state()).unwrap(),
        state_hash(&*source_site.state()).unwrap()
    );
}
