//! Tests purging the log, and restoring the state from a snapshot and the remaining log.

use super::*;
use crate::key_value::KeyValueError;

/// A damaged state is rebuilt from the snapshot and the log. Without the snapshot, opening fails.
#[tokio::test]
async fn a_damaged_state_is_restored_but_not_without_the_purged_entries() {
    let mut cluster = Cluster::start(1).await;
    for node in 1..=20 {
        cluster.write(register(node)).await;
    }

    let raft = &cluster.node(1).local.raft();
    let applied = cluster.node(1).state().applied;
    raft.trigger().snapshot().await.unwrap();
    let metrics = raft.metrics();
    wait_until("the snapshot is taken", || metrics.borrow_watched().snapshot.is_some()).await;
    raft.trigger().purge_log(applied).await.unwrap();
    wait_until("the log is purged", || {
        metrics.borrow_watched().purged.is_some_and(|last| last.index >= applied)
    })
    .await;
    cluster.write(register(21)).await;

    let stores = cluster.directories[&NodeId(1)].stores.clone();
    let damage = || {
        *stores.store("raft-state-0").failure.lock() =
            Some(|| KeyValueError::Damaged("on purpose".into()))
    };

    let address = cluster.kill(NodeId(1)).await;
    damage();
    cluster.start_node(NodeId(1), address).await;
    wait_until("the state is restored", || registered(cluster.node(1)) == 21).await;

    // If the snapshot is damaged too, the purged entries cannot be restored.
    cluster.kill(NodeId(1)).await;
    damage();
    let directory = cluster.directories[&NodeId(1)].directory.path();
    std::fs::write(directory.join("raft/snapshot"), "damaged").unwrap();

    let world = World::production("metadata-1");
    let endpoint = cluster.endpoint(&world, Role::Metadata, "1", address);
    let outcome =
        open(&world, NodeId(1), address, &endpoint, directory, Arc::new(stores.clone()), &[]).await;
    assert!(matches!(outcome, Err(RaftOpenError::LogDamaged)), "{outcome:?}");
}

#[tokio::test]
async fn the_log_stays_in_proportion_to_the_state() {
    const SNAPSHOT_ENTRIES: u64 = 100;

    // This cluster only issues the certificate. Node 2 forms its own, with frequent snapshots.
    let cluster = Cluster::start(1).await;
    let world = World::production("metadata-2");
    let endpoint = cluster.endpoint(&world, Role::Metadata, "2", ([127, 0, 0, 1], 0).into());
    let node = NodeId(2);
    let address = endpoint.local_address().unwrap();
    let peers = endpoint.peers();
    let directory = tempfile::tempdir().unwrap();
    let disk: Arc<dyn Disk> = Arc::new(DirectoryDisk::open(directory.path()).unwrap());

    let open = OpenRaft {
        world: &world,
        node,
        address,
        seeds: Vec::new(),
        peers,
        disk: disk.clone(),
        stores: Arc::new(MemoryStores::default()),
        snapshot_entries: SNAPSHOT_ENTRIES,
        levels: Default::default(),
    };
    let raft = RaftEngine::open(open).await.unwrap();
    raft.initialise(
        BTreeMap::from([(node, address)]),
        CLUSTER,
        ClusterSettings::default(),
        SECRET,
        None,
    )
    .await
    .unwrap();

    for _ in 0..30 {
        let writes = (1..=50).map(|node| raft.write(register(node)));
        for outcome in futures_util::future::join_all(writes).await {
            outcome.unwrap();
        }
    }

    let entries = || inspect::log(&*disk, 0).unwrap().entries.len() as u64;
    let last = raft.state().applied;
    assert!(last > 1500);
    tokio::select! {
        never = raft.local.purge_regularly() => never,
        _ = wait_until("the log is purged", || entries() <= 3 * SNAPSHOT_ENTRIES) => {}
    }
}
