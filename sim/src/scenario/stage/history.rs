//! Steps that put old metadata back, and recover it.

use super::{Nodes, Stage, require};
use crate::check::verdict::Failure;
use crate::cluster::Member;
use crate::cluster::fault::{Fault, FaultKind};
use crate::cluster::operator;
use crate::cluster::test_cluster::TestCluster;
use crate::workload::tenants::REVOKED_USERS_STAY_OUT;
use dfs_core::wire::metadata::ShowTime;
use dfs_nodes::RecoverySource;
use std::time::Duration;
use tokio::time::sleep;

impl Stage<'_> {
    /// Puts all metadata nodes back from old copies, lets them run for `time`, and recovers a newer backup on `node`.
    pub async fn restore_old_metadata(&self, node: Nodes, time: Duration) {
        let restore =
            async |cluster: &mut _, node| operator::restore_old_metadata(cluster, self.users[1], node, time, 1).await;
        self.change("put old metadata back, and recover it on", node, restore).await;
    }

    /// Recovers the metadata on a stopped node while its clock is `ahead`.
    pub async fn recover_metadata_ahead(&self, node: Nodes, ahead: Duration) {
        let recover = async |cluster: &mut TestCluster, node| {
            let ahead_ms = i64::try_from(ahead.as_millis())?;
            cluster.machine(node)?.jump_clock(ahead_ms);
            cluster.recover_metadata(node, RecoverySource::Own, self.users[1].user).await?;
            cluster.machine(node)?.jump_clock(-ahead_ms);
            Ok(())
        };
        self.change("recover the metadata with a wrong clock on", node, recover).await;
    }

    /// Stops a metadata node with a fault, and recovers the metadata that its disk has then.
    pub async fn lose_history(&self, kind: FaultKind, node: Nodes) {
        let recover = async |cluster: &mut TestCluster, node| {
            let stored = cluster.stored_chunks()?;
            cluster.inject(Fault::new(kind, node)).await?;
            cluster.recover_metadata(node, RecoverySource::Own, self.users[1].user).await?;
            cluster.forget_history(&stored)
        };
        self.change("begin another history on", node, recover).await;
    }

    /// Returns a backup of the metadata.
    pub async fn read_backup(&self) -> Vec<u8> {
        self.step("read a backup", async { Ok(operator::read_backup(self.observer()).await?) }).await
    }

    /// Loses all metadata disks, and recovers a backup on `node`.
    pub async fn recover_backup(&self, node: Nodes, backup: &[u8]) {
        let recover = async |cluster: &mut TestCluster, node| {
            let stored = cluster.stored_chunks()?;
            operator::replace_metadata(cluster, self.users[1], node, Some(backup), &stored).await
        };
        self.change("recover a backup on", node, recover).await;
    }

    /// Removes user 3 after a backup that does not know user 4, and recovers that backup on `node` while the storage nodes are
    /// down. Neither user may be served, then or after the storage nodes have started.
    pub async fn recover_past_a_removal(&self, node: Nodes) {
        let recover = async |cluster: &mut TestCluster, node| {
            let [judge, removed, unknown] = [1, 2, 3].map(|place| self.users[place].user);
            removed.ask(&ShowTime {}).await.map_err(|rejection| rejection.error)?;
            let (stored, backup) = (cluster.stored_chunks()?, operator::read_backup(judge.client()).await?);
            unknown.ask(&ShowTime {}).await.map_err(|rejection| rejection.error)?;
            judge.client().users().remove("user-3").await?;
            sleep(3 * judge.client().admin().settings().await?.heartbeat_interval()).await;
            for storage in Vec::from_iter(cluster.cluster.storage.iter().map(Member::name)) {
                cluster.inject(Fault::new(FaultKind::PowerCut, storage)).await?;
            }
            cluster.inject(Fault::new(FaultKind::EmptyDisk, node)).await?;
            cluster.recover_metadata(node, operator::backup_file(cluster, node, &backup)?, judge).await?;
            cluster.recover(node).await?;
            for _ in 0..2 {
                judge.client().admin().status().await?;
                for (user, name) in [(removed, "a removed user"), (unknown, "an unknown key")] {
                    self.users[1].shared.tally.checked(REVOKED_USERS_STAY_OUT, 1);
                    if user.ask(&ShowTime {}).await.is_ok() {
                        let detail = format!("the recovered cluster serves {name}");
                        return Err(Failure::correctness(REVOKED_USERS_STAY_OUT, detail).into());
                    }
                }
                cluster.recover_all().await?;
                cluster.until_whole(judge).await?;
            }
            cluster.admit_clients(judge).await?;
            unknown.ask(&ShowTime {}).await.map_err(|rejection| rejection.error)?;
            cluster.forget_history(&stored)
        };
        self.change("remove a user, and recover an earlier backup on", node, recover).await;
    }

    /// Gives up the chunks of files that recoveries have lost.
    pub async fn discard_unknown_chunks(&self) {
        self.step("discard unknown chunks", operator::discard_unknown_chunks(self.users[1])).await;
    }

    /// Requires that the metrics of a node have this line.
    pub async fn expect_metric(&self, node: Nodes, line: &str) {
        let has_line = async |cluster: &mut TestCluster, node| {
            let metrics = cluster.cluster.member(node)?.metrics().await;
            require(metrics.lines().any(|found| found == line), || format!("the metrics lack {line}"))
        };
        self.change("read the metrics of", node, has_line).await;
    }
}
