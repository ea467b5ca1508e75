//! Steps that inspect and damage the backups on storage nodes.

use super::{Nodes, Stage, require};
use crate::cluster::inspect::StoredBackup;
use crate::cluster::operator;
use crate::cluster::test_cluster::TestCluster;
use dfs_core::types::id::NodeName;
use dfs_engine::raft::backup;
use std::io::IoSlice;

/// Checks that each node's newest backup is intact, and has at least `count` restore points.
pub async fn expect_restore_points(stage: &Stage<'_>, nodes: Nodes, count: usize) {
    let check = async |cluster: &mut TestCluster, node| {
        let disk = cluster.machine(node)?.disk().durable_copy();
        let path = StoredBackup::newest(&disk).ok_or("there is no backup")?.path();
        let points = backup::verify(disk.mount().open(&path)?, Default::default())?.points;
        require(points.len() >= count, || format!("its restore points are {points:?}"))
    };

    stage.change("check the backup of", nodes, check).await;
}

/// Overwrites some bytes in the middle of each node's newest backup.
pub async fn damage_backups(stage: &Stage<'_>, nodes: Nodes) {
    damage_backups_at(stage, nodes, 50).await;
}

/// Overwrites some bytes of each node's newest backup, after `percent` of its length.
pub async fn damage_backups_at(stage: &Stage<'_>, nodes: Nodes, percent: u64) {
    let damage = async |cluster: &mut TestCluster, node| {
        let machine = cluster.machine(node)?;
        let path = StoredBackup::newest(machine.disk()).ok_or("there is no backup")?.path();
        let file = machine.disk().mount().open(&path)?;
        file.write_at(file.length()? * percent / 100, &[IoSlice::new(b"damage")])?;
        Ok(file.sync_data()?)
    };

    stage.change("damage the backup of", nodes, damage).await;
}

/// Loses the metadata, and recovers it as `meta recover` advises.
///
/// The hazard affects the holder number `victim`. `is_asked` says whether the operator must
/// choose.
pub async fn recover_as_advised(
    stage: &Stage<'_>,
    hazard: operator::Hazard,
    victim: usize,
    is_asked: bool,
) {
    let recover = async {
        let mut cluster = stage.cluster();
        let mut random = cluster.fork_random();
        let judge = stage.users[1];
        let recovery =
            operator::recover_as_advised(&mut cluster, judge, hazard, victim, &mut random);

        let doubts = Box::pin(recovery).await?;
        require(doubts.is_empty() != is_asked, || format!("{hazard:?} led to {doubts:?}"))
    };
    stage.step("recover as advised", recover).await;
}

/// Recovers the metadata from a storage node's chain after each kind of mishap in turn.
pub async fn recover_after_each_mishap(stage: &Stage<'_>) {
    for mishap in operator::ChainMishap::ALL {
        let recover = async {
            let mut cluster = stage.cluster();
            let mut random = cluster.fork_random();
            operator::recover_from_chain(&mut cluster, stage.users[1], mishap, &mut random).await
        };
        stage.step("recover from a chain of increments", recover).await;
    }
}

/// Wipes all metadata disks, and recovers the backup of the storage node `holder` on `node`.
pub async fn recover_backup_of(stage: &Stage<'_>, holder: NodeName, node: Nodes) {
    let recover = async |cluster: &mut TestCluster, node| {
        let disk = cluster.machine(holder)?.disk().durable_copy();
        let bytes = StoredBackup::newest(&disk).ok_or("there is no backup")?.read(&disk)?;
        let stored_chunks = cluster.stored_chunks()?;
        operator::replace_metadata(cluster, stage.users[1], node, Some(&bytes), &stored_chunks)
            .await
    };

    stage.change("recover a storage node's backup on", node, recover).await;
}
