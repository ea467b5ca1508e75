mod amortised;
mod damaged;

use super::*;
use crate::chunk_store::tests::machine::Machine;
use crate::disk::directory::DirectoryDisk;
use crate::key_value::fjall::FjallStores;
use crate::key_value::memory::MemoryStores;
use crate::raft::types::log_id;
use dfs_core::model::token::TokenSecret;
use dfs_core::settings::ClusterSettings;
use dfs_core::types::id::{BootId, ClusterId, NodeId, StoreId};
use dfs_core::types::time::WallTime;
use dfs_core::wire::metadata::{Decision, Event};
use dfs_metadata::{Caller, Entry, Initialise, Proposal, RecordEvents, RegisterNode, Tick};
use dfs_transport::world::World;
use std::ops::Bound;

/// Returns a log entry of term 1, with a command that the cluster itself proposed.
pub(in crate::raft) fn entry(index: u64, command: impl Into<Proposal>) -> LogEntry {
    LogEntry {
        log_id: log_id(1, index),
        payload: Payload::Normal(Entry::new(
            ClusterTime(index * 10),
            Default::default(),
            Caller::Cluster,
            command,
        )),
    }
}

/// Returns log entries that initialise a cluster, register nodes and record events.
///
/// The events fill more than one page of a snapshot.
fn entries() -> Vec<LogEntry> {
    let initialise = Initialise {
        level: Default::default(),
        cluster: ClusterId(7),
        settings: ClusterSettings::default(),
        secret: TokenSecret([1; 32]),
        wrapping_key: None,
    };
    let register = |node: u64| RegisterNode {
        class: Default::default(),
        build: Default::default(),
        location: Default::default(),
        node: NodeId(node),
        boot: BootId(u128::from(node)),
        store: StoreId(u128::from(node)),
        address: ([127, 0, 0, 1], 4000).into(),
    };
    let record = |index: u64| {
        let decision = Decision::MetadataNodeRemoved { by: "a".repeat(100), member: NodeId(index) };
        RecordEvents { events: vec![Event { at: WallTime(index), decision }] }
    };

    let nodes = (2..20).map(|index| entry(index, register(index)));
    let events = (20..3000).map(|index| entry(index, record(index)));
    std::iter::once(entry(1, initialise)).chain(nodes).chain(events).collect()
}

/// Applies entries to the state machine. Each is paired with `None`, because no caller awaits it.
async fn apply_all(machine: &mut StateMachine, entries: Vec<LogEntry>) {
    let items: Vec<_> = entries.into_iter().map(|entry| Ok((entry, None))).collect();
    machine.apply(futures_util::stream::iter(items)).await.unwrap();
}

/// Returns all key-value pairs of the state, including those of the Raft engine.
///
/// Also asserts that the cached storage nodes match the state.
fn bytes(machine: &StateMachine) -> Vec<(Vec<u8>, Vec<u8>)> {
    use dfs_metadata::StateReader;
    assert_eq!(*machine.storage_nodes(), StorageNodes::read(&machine.view()).unwrap());
    machine.view().scan(Bound::Unbounded, Bound::Unbounded, usize::MAX).unwrap()
}

#[tokio::test]
async fn a_snapshot_survives_a_restart_unless_it_is_damaged() {
    let directory = tempfile::tempdir().unwrap();
    let stores = Arc::new(MemoryStores::default());
    let world = World::production("test");
    let disk: Arc<dyn Disk> = Arc::new(DirectoryDisk::open(directory.path()).unwrap());
    let open =
        || StateMachine::open(&world.scope, disk.clone(), stores.clone(), Default::default());

    let mut machine = open().await.unwrap();
    apply_all(&mut machine, vec![entry(1, Tick), entry(2, Tick)]).await;
    machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
    drop(machine);

    let mut machine = open().await.unwrap();
    assert_eq!(machine.applied_state().await.unwrap().0, Some(log_id(1, 2)));
    let current = machine.get_current_snapshot().await.unwrap().unwrap();
    assert_eq!(current.meta.last_log_id, Some(log_id(1, 2)));
    drop(machine);

    // Corrupt the snapshot. The next start ignores it, but keeps the applied state.
    let path = directory.path().join("raft/snapshot");
    let mut bytes = std::fs::read(&path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&path, bytes).unwrap();

    let mut machine = open().await.unwrap();
    assert!(machine.get_current_snapshot().await.unwrap().is_none());
    assert_eq!(machine.applied_state().await.unwrap().0, Some(log_id(1, 2)));
}

#[tokio::test]
async fn an_installed_snapshot_has_the_same_bytes_and_replaces_the_store() {
    let world = World::production("test");
    let leader = tempfile::tempdir().unwrap();
    let member = tempfile::tempdir().unwrap();
    let leader_disk: Arc<dyn Disk> = Arc::new(DirectoryDisk::open(leader.path()).unwrap());
    let leader_stores = Arc::new(FjallStores::new(leader.path()));
    let mut source =
        StateMachine::open(&world.scope, leader_disk, leader_stores, Default::default())
            .await
            .unwrap();
    apply_all(&mut source, entries()).await;
    let snapshot = source.get_snapshot_builder().await.build_snapshot().await.unwrap();

    let disk: Arc<dyn Disk> = Arc::new(DirectoryDisk::open(member.path()).unwrap());
    let stores = Arc::new(FjallStores::new(member.path()));
    let mut target =
        StateMachine::open(&world.scope, disk.clone(), stores.clone(), Default::default())
            .await
            .unwrap();
    apply_all(&mut target, vec![entry(1, Tick)]).await;

    // Each installation creates a new store. An old store is removed only when no view reads it.
    let old_view = target.view();
    target.install_snapshot(&snapshot.meta, snapshot.snapshot.clone()).await.unwrap();
    assert_eq!(bytes(&target), bytes(&source));
    assert_eq!(target.summary().borrow().cluster, Some(ClusterId(7).into()));
    assert_eq!(
        stores.names().unwrap(),
        ["raft-state-0", "raft-state-1"],
        "a store that is read is kept"
    );

    drop(old_view);
    target.install_snapshot(&snapshot.meta, snapshot.snapshot).await.unwrap();
    assert_eq!(stores.names().unwrap(), ["raft-state-2"]);

    // The installed state survives a restart.
    let installed_state = bytes(&target);
    let store = target.close();
    assert_eq!(store.strong_count(), 0);
    drop(target);
    let target = StateMachine::open(&world.scope, disk, stores, Default::default()).await.unwrap();
    assert_eq!(bytes(&target), installed_state);
    assert_eq!(target.summary().borrow().applied, Some(2999));
}

#[tokio::test]
async fn an_incomplete_snapshot_file_is_detected() {
    let world = World::production("test");
    let directory = tempfile::tempdir().unwrap();
    let disk: Arc<dyn Disk> = Arc::new(DirectoryDisk::open(directory.path()).unwrap());
    let mut machine = StateMachine::open(
        &world.scope,
        disk,
        Arc::new(MemoryStores::default()),
        Default::default(),
    )
    .await
    .unwrap();
    apply_all(&mut machine, entries()).await;
    let full_file = machine.get_snapshot_builder().await.build_snapshot().await.unwrap().snapshot;
    assert!(full_file.verify().is_ok());

    for cut in [1, 9, 10, 20, full_file.length / 2] {
        let truncated_file = SnapshotFile { length: full_file.length - cut, ..full_file.clone() };
        assert_eq!(truncated_file.verify().unwrap_err().kind(), io::ErrorKind::InvalidData);
    }
}

#[tokio::test]
async fn a_snapshot_is_read_back_before_it_replaces_the_log_or_the_state() {
    let world = World::production("test");
    let leader = Machine::new();
    let member = Machine::new();
    let open = |disk| {
        StateMachine::open(
            &world.scope,
            disk,
            Arc::new(MemoryStores::default()),
            Default::default(),
        )
    };

    // `take_bytes_read` resets the disk's read counter, so each pair of calls measures one step.
    let mut source = open(leader.disk()).await.unwrap();
    apply_all(&mut source, entries()).await;
    leader.take_bytes_read();
    let snapshot = source.get_snapshot_builder().await.build_snapshot().await.unwrap();
    let length = snapshot.snapshot.length;
    assert!(leader.take_bytes_read() >= length);

    let mut target = open(member.disk()).await.unwrap();
    member.take_bytes_read();
    target.install_snapshot(&snapshot.meta, snapshot.snapshot).await.unwrap();
    assert!(member.take_bytes_read() >= length);
}

#[tokio::test]
async fn a_start_reads_little_of_a_large_snapshot_and_a_scrub_replaces_it_if_it_is_damaged() {
    let world = World::production("test");
    let host = Machine::new();
    let stores = Arc::new(MemoryStores::default());
    let open = || StateMachine::open(&world.scope, host.disk(), stores.clone(), Default::default());

    let mut machine = open().await.unwrap();
    apply_all(&mut machine, vec![entry(1, Tick)]).await;
    let mut filler = Batch::new();
    for number in 0..30 {
        filler.put([0xEF, number], vec![number; 100_000]);
    }
    machine.current().unwrap().store.commit(filler, Durability::Buffered).unwrap();
    machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
    drop(machine);
    host.with_file(SNAPSHOT, |bytes| bytes[2_900_000] ^= 1);

    host.take_bytes_read();
    let machine = open().await.unwrap();
    assert!(host.take_bytes_read() < machine.snapshot_bytes() / 2);

    let mut cursor = None;
    while let Some(next) = machine.scrub_page(cursor).await.next {
        cursor = Some(next);
    }
    machine.check_snapshot().await;
    machine.current_snapshot().unwrap().1.verify().unwrap();
    assert!(machine.has_unreported_snapshot());
}

#[tokio::test]
async fn the_snapshot_of_a_state_that_was_replaced_meanwhile_is_discarded() {
    let world = World::production("test");
    let stores = Arc::new(MemoryStores::default());
    let host = Machine::new();
    let mut machine =
        StateMachine::open(&world.scope, host.disk(), stores, Default::default()).await.unwrap();

    apply_all(&mut machine, vec![entry(1, Tick)]).await;
    let older = machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
    apply_all(&mut machine, vec![entry(2, Tick)]).await;

    let mut builder = machine.get_snapshot_builder().await;
    machine.restore(older.snapshot).await.unwrap();
    assert_eq!(builder.build_snapshot().await.unwrap().meta, older.meta);
}

#[tokio::test]
async fn a_requested_snapshot_waits_while_the_state_has_diverged() {
    let world = World::production("test");
    let stores = Arc::new(MemoryStores::default());
    let host = Machine::new();
    let mut machine =
        StateMachine::open(&world.scope, host.disk(), stores, Default::default()).await.unwrap();

    apply_all(&mut machine, vec![entry(1, Tick)]).await;
    let correct = machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
    apply_all(&mut machine, vec![entry(2, Tick)]).await;
    machine.mark_diverged().await.unwrap();

    machine.request_snapshot_after_log_error(&io::ErrorKind::InvalidData.into());
    machine.check_snapshot().await;
    machine.roll_back_to(correct.snapshot).await.unwrap();
    assert!(!machine.has_diverged());

    machine.check_snapshot().await;
    assert!(machine.has_unreported_snapshot());
}
