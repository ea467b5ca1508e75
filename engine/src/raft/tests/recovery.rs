//! Tests the recovery of the cluster after most metadata nodes have lost their disks.

use super::*;
use crate::disk::Disk;
use crate::disk::directory::open_to_read;
use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine};
use std::io::Write;

impl Cluster {
    /// Recovers the metadata on a stopped node.
    async fn recover(
        &self,
        id: u64,
        source: RecoverySource,
    ) -> Result<RecoveredState, RecoveryError> {
        let NodeData { directory, stores } = &self.directories[&NodeId(id)];
        let world = World::production("recovery");
        let disk = Arc::new(DirectoryDisk::open(directory.path()).unwrap());
        let address = ([127, 0, 0, 1], 0).into();
        let endpoint = self.endpoint(&world, Role::Metadata, &id.to_string(), address);
        let peers = endpoint.peers();
        let stores = Arc::new(stores.clone());

        // Declare all stopped nodes as lost.
        let lost = (1..=3).map(NodeId).filter(|other| !self.nodes.contains_key(other)).collect();
        let seeds = self.nodes.values().map(|node| node.address.into()).collect();
        let recover = RecoverRaft {
            world: &world,
            node: NodeId(id),
            address,
            seeds,
            peers,
            disk,
            stores,
            endpoint,
            request: RecoveryRequest { lost, ..RecoveryRequest::new(source) },
            levels: Default::default(),
        };

        let outcome = world.scope.enter(recover.run()).await;
        world.scope.kill();
        outcome
    }

    /// Reads a backup from the leader, and writes it to a file.
    async fn back_up(&self, directory: &Path) -> RecoverySource {
        let leader = self.pinned_leader().await;
        confirm(&self.nodes[&leader].raft).await;
        let mut file = std::fs::File::create(directory.join("backup")).unwrap();

        let mut position = None;
        loop {
            let page = self.nodes[&leader].raft.read_backup(None, position).await.unwrap();
            file.write_all(&page.bytes).unwrap();
            position = page.next;
            if position.is_none() {
                let file = open_to_read(&directory.join("backup")).unwrap();
                return RecoverySource::Backup(backup::BackupSource::new(file));
            }
        }
    }
}

/// Returns three stopped nodes and their addresses. Nodes 2 and 3 have lost their disks.
async fn cluster_without_majority() -> (Cluster, [SocketAddr; 3]) {
    let mut cluster = Cluster::start(3).await;
    for node in 1..=5 {
        cluster.write(register(node)).await;
    }
    cluster.wait_for_equal_states().await;

    let addresses = [
        cluster.kill(NodeId(1)).await,
        cluster.kill(NodeId(2)).await,
        cluster.kill(NodeId(3)).await,
    ];
    cluster.wipe(NodeId(2));
    cluster.wipe(NodeId(3));
    (cluster, addresses)
}

#[tokio::test]
async fn one_surviving_node_is_enough_to_recover_the_cluster() {
    let (mut cluster, addresses) = cluster_without_majority().await;
    let recovery = cluster.recover(1, RecoverySource::Own).await.unwrap();
    assert!(!recovery.log_damaged);
    assert_eq!(recovery.others.iter().map(|other| other.node.0).collect::<Vec<_>>(), [2, 3]);

    for (id, address) in (1..).map(NodeId).zip(addresses) {
        cluster.start_node(id, address).await;
    }
    cluster.wait_for_votes().await;
    assert_eq!(cluster.write(register(6)).await, Incarnation(1));
    cluster.wait_for_equal_states().await;
    assert_eq!(registered(cluster.node(3)), 6);
}

#[tokio::test]
async fn a_recovery_is_refused_while_others_have_their_metadata() {
    let mut cluster = Cluster::start(3).await;
    let address = cluster.kill(NodeId(1)).await;
    cluster.leader().await;

    let outcome = cluster.recover(1, RecoverySource::Own).await;
    assert!(matches!(outcome, Err(RecoveryError::OtherRuns(_))), "{outcome:?}");

    // The refused recovery did no harm: the node can still rejoin.
    cluster.start_node(NodeId(1), address).await;
    cluster.wait_for_votes().await;
}

#[tokio::test]
async fn a_backup_restores_the_cluster_if_all_disks_are_lost() {
    let mut cluster = Cluster::start(1).await;
    cluster.write(register(1)).await;

    // The second backup begins with a snapshot.
    let scratch = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let without_snapshot = cluster.back_up(scratch[0].path()).await;
    cluster.node(1).local.raft().trigger().snapshot().await.unwrap();
    wait_until("there is a snapshot", || {
        cluster.node(1).local.network.machine.current_snapshot().is_some()
    })
    .await;
    cluster.write(register(2)).await;
    let with_snapshot = cluster.back_up(scratch[1].path()).await;

    // A backup cannot be restored over existing metadata.
    let address = cluster.kill(NodeId(1)).await;
    let outcome = cluster.recover(1, without_snapshot.clone()).await;
    assert!(matches!(outcome, Err(RecoveryError::NotEmpty)), "{outcome:?}");

    // Restore each backup to an empty disk. `nodes` is the number of storage nodes that it lists.
    for (backup, nodes) in [(without_snapshot, 1), (with_snapshot, 2)] {
        cluster.wipe(NodeId(1));
        let own_recovery = cluster.recover(1, RecoverySource::Own).await;
        assert!(matches!(own_recovery, Err(RecoveryError::Nothing)), "{own_recovery:?}");
        cluster.recover(1, backup).await.unwrap();
        cluster.start_node(NodeId(1), address).await;
        cluster.write(register(7)).await;
        assert_eq!(registered(cluster.node(1)), nodes + 1);
        cluster.kill(NodeId(1)).await;
    }
}

#[tokio::test]
async fn a_backup_outlasts_a_newer_snapshot() {
    let cluster = Cluster::start(1).await;
    let raft = cluster.node(1);
    let take_snapshot = async |node| {
        cluster.write(register(node)).await;
        let index = raft.local.network.machine.applied_level().0;
        let mut builder = raft.local.network.machine.clone().get_snapshot_builder().await;
        let snapshot = builder.build_snapshot().await.unwrap();
        assert!(snapshot.meta.last_log_id.unwrap().index >= index);
    };

    take_snapshot(1).await;
    let position = raft.read_backup(None, None).await.unwrap().next;
    let page = raft.read_backup(None, position).await.unwrap();

    take_snapshot(2).await;
    assert_eq!(raft.read_backup(None, position).await, Ok(page));
    assert!(raft.continues_backup(None, position));
    assert!(!raft.continues_backup(Some(NodeId(1)), position));
}

#[tokio::test]
async fn an_incomplete_or_damaged_backup_is_refused() {
    let cluster = Cluster::start(1).await;
    cluster.write(register(1)).await;
    let scratch = tempfile::tempdir().unwrap();
    cluster.back_up(scratch.path()).await;

    let path = scratch.path().join("backup");
    let original = std::fs::read(&path).unwrap();
    let verify = || backup::verify(open_to_read(&path).unwrap(), Default::default());
    assert!(verify().unwrap().last > 0);

    for length in [0, 10, original.len() / 2, original.len() - 1] {
        std::fs::write(&path, &original[..length]).unwrap();
        assert_eq!(verify().unwrap_err().kind(), io::ErrorKind::InvalidData);
    }

    for byte in (0..original.len()).step_by(7) {
        let mut damaged_bytes = original.clone();
        damaged_bytes[byte] ^= 0x10;
        std::fs::write(&path, &damaged_bytes).unwrap();
        assert!(verify().is_err(), "byte {byte} of {}", original.len());
    }
}

#[tokio::test]
async fn a_node_whose_recovery_was_interrupted_does_not_start() {
    let (mut cluster, addresses) = cluster_without_majority().await;
    let directory = cluster.directories[&NodeId(1)].directory.path().to_owned();
    let disk = DirectoryDisk::open(&directory).unwrap();

    // Create the marker file that an interrupted recovery leaves behind.
    disk.open_or_create("raft/recovering").unwrap();

    let world = World::production("interrupted");
    let endpoint = cluster.endpoint(&world, Role::Metadata, "1", addresses[0]);
    let stores = Arc::new(cluster.directories[&NodeId(1)].stores.clone());
    let outcome = open(&world, NodeId(1), addresses[0], &endpoint, &directory, stores, &[]).await;
    assert!(matches!(outcome, Err(RaftOpenError::RecoveryInterrupted)));
    world.scope.kill();
    drop(endpoint);

    // After a complete recovery, the node starts.
    cluster.recover(1, RecoverySource::Own).await.unwrap();
    cluster.start_node(NodeId(1), restartable_address()).await;
    cluster.write(register(6)).await;
}

#[tokio::test]
async fn an_interrupted_restore_starts_again_from_the_backup() {
    let mut cluster = Cluster::start(1).await;
    cluster.write(register(1)).await;
    let scratch = tempfile::tempdir().unwrap();
    let backup = cluster.back_up(scratch.path()).await;
    cluster.write(register(2)).await;
    let address = cluster.kill(NodeId(1)).await;

    // Simulate an interrupted restore: the marker exists, and the metadata differs from the backup.
    std::fs::write(cluster.directories[&NodeId(1)].directory.path().join("raft/recovering"), b"R")
        .unwrap();
    let outcome = cluster.recover(1, RecoverySource::Own).await;
    assert!(matches!(outcome, Err(RecoveryError::Nothing)), "{outcome:?}");

    // The Raft log stays, as it does if the restore is interrupted in its last step.
    cluster.recover(1, backup).await.unwrap();
    cluster.start_node(NodeId(1), address).await;
    cluster.write(register(3)).await;
    // Storage nodes 1 and 3 are registered. Node 2 registered after the backup.
    assert_eq!(registered(cluster.node(1)), 2);
}

#[tokio::test]
async fn a_node_starts_after_a_recovery_found_no_metadata() {
    let mut cluster = Cluster::start(1).await;
    let address = cluster.kill(NodeId(1)).await;

    // A start on an empty disk creates Raft files without metadata.
    cluster.wipe(NodeId(1));
    cluster.start_node(NodeId(1), address).await;
    cluster.kill(NodeId(1)).await;

    let outcome = cluster.recover(1, RecoverySource::Own).await;
    assert!(matches!(outcome, Err(RecoveryError::Nothing)), "{outcome:?}");
    cluster.start_node(NodeId(1), address).await;
}
