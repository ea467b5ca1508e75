//! Steps that roll the metadata back, and steps that recover it.

use super::{Nodes, Stage, require};
use crate::check::verdict::Failure;
use crate::cluster::Member;
use crate::cluster::fault::{Fault, FaultKind};
use crate::cluster::operator;
use crate::cluster::test_cluster::TestCluster;
use crate::workload::tenants::REVOKED_USERS_STAY_OUT;
use dfs_core::wire::metadata::{ChangeUser, ShowTime};
use dfs_nodes::RecoverySource;
use std::time::Duration;
use tokio::time::sleep;

impl Stage<'_> {
    /// Rolls all metadata nodes back to old disk images, and later recovers a newer backup.
    ///
    /// The old metadata runs for `time` before the recovery on `node`.
    pub async fn restore_old_metadata(&self, node: Nodes, time: Duration) {
        let restore = async |cluster: &mut _, node| {
            let call_number = 1;
            operator::restore_old_metadata(cluster, self.users[1], node, time, call_number).await
        };
        self.change("put old metadata back, and recover it on", node, restore).await;
    }

    /// Recovers the metadata on a stopped node whose clock is fast by `ahead`.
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

    /// Stops a metadata node with a fault, and recovers the metadata from what is left on its disk.
    ///
    /// The recovery may lose changes, so the checks forget the earlier metadata history.
    pub async fn lose_history(&self, kind: FaultKind, node: Nodes) {
        let recover = async |cluster: &mut TestCluster, node| {
            // Note the chunks on the disks first, because the recovered metadata may not know them
            // all.
            let stored_chunks = cluster.stored_chunks()?;
            cluster.inject(Fault::new(kind, node)).await?;
            cluster.recover_metadata(node, RecoverySource::Own, self.users[1].user).await?;
            cluster.forget_history(&stored_chunks)
        };

        self.change("begin another history on", node, recover).await;
    }

    /// Returns a backup of the metadata.
    pub async fn read_backup(&self) -> Vec<u8> {
        self.step("read a backup", async { Ok(operator::read_backup(self.observer()).await?) })
            .await
    }

    /// Wipes all metadata disks, and recovers a backup on `node`.
    pub async fn recover_backup(&self, node: Nodes, backup: &[u8]) {
        let recover = async |cluster: &mut TestCluster, node| {
            // Note the chunks on the disks first, because the backup may not know them all.
            let stored_chunks = cluster.stored_chunks()?;
            operator::replace_metadata(cluster, self.users[1], node, Some(backup), &stored_chunks)
                .await
        };

        self.change("recover a backup on", node, recover).await;
    }

    /// Checks that a recovery on `node` admits no removed or disabled user, and no unknown key.
    ///
    /// After the backup, user 1 is disabled and user 3 is removed. The backup does not know the key
    /// of user 4.
    pub async fn recover_past_a_removal(&self, node: Nodes) {
        let recover = async |cluster: &mut TestCluster, node| {
            let admin = self.users[1].user;
            let disabled_user = self.users[0].user;
            let removed_user = self.users[2].user;
            let unknown_user = self.users[3].user;

            // The cluster learns a key from its first request, for which `ShowTime` serves. Users 1
            // and 3 send it before the backup, and user 4 after it.
            removed_user.ask(&ShowTime {}).await.map_err(|rejection| rejection.error)?;
            disabled_user.ask(&ShowTime {}).await.map_err(|rejection| rejection.error)?;
            let stored_chunks = cluster.stored_chunks()?;
            let backup = operator::read_backup(admin.client()).await?;
            unknown_user.ask(&ShowTime {}).await.map_err(|rejection| rejection.error)?;

            let set_disabled = |is_disabled| ChangeUser {
                name: "user-1".to_owned(),
                is_disabled: Some(is_disabled),
                ..ChangeUser::default()
            };
            admin.client().users().add("user-1", None).await?;
            admin.client().users().change(&set_disabled(true)).await?;

            // Remove user 3, and wait until the heartbeats have carried the removal to the storage
            // nodes.
            admin.client().users().remove("user-3").await?;
            sleep(3 * admin.client().admin().settings().await?.heartbeat_interval()).await;

            // Recover the backup while all storage nodes are down.
            let storage_nodes: Vec<_> = cluster.cluster.storage.iter().map(Member::name).collect();
            for storage in storage_nodes {
                cluster.inject(Fault::new(FaultKind::PowerCut, storage)).await?;
            }
            cluster.inject(Fault::new(FaultKind::EmptyDisk, node)).await?;
            cluster
                .recover_metadata(node, operator::backup_file(cluster, node, &backup)?, admin)
                .await?;
            cluster.recover(node).await?;

            // Check twice: before and after the storage nodes start.
            for _ in 0..2 {
                admin.client().admin().status().await?;
                for (user, name) in [
                    (disabled_user, "a disabled user"),
                    (removed_user, "a removed user"),
                    (unknown_user, "an unknown key"),
                ] {
                    self.users[1].shared.tally.checked(REVOKED_USERS_STAY_OUT, 1);
                    if user.ask(&ShowTime {}).await.is_ok() {
                        let detail = format!("the recovered cluster serves {name}");
                        return Err(Failure::correctness(REVOKED_USERS_STAY_OUT, detail).into());
                    }
                }

                cluster.recover_all().await?;
                cluster.until_healthy(admin).await?;
            }

            admin.client().users().change(&set_disabled(false)).await?;

            // The unknown key works again once the operator admits it.
            cluster.admit_clients(admin).await?;
            unknown_user.ask(&ShowTime {}).await.map_err(|rejection| rejection.error)?;
            cluster.forget_history(&stored_chunks)
        };

        self.change("remove a user, and recover an earlier backup on", node, recover).await;
    }

    /// Discards the chunks of files that were lost in a metadata recovery.
    pub async fn discard_unknown_chunks(&self) {
        self.step("discard unknown chunks", operator::discard_unknown_chunks(self.users[1])).await;
    }

    /// Requires that the metrics of a node have this line.
    pub async fn expect_metric(&self, node: Nodes, line: &str) {
        let has_line = async |cluster: &mut TestCluster, node| {
            let metrics = cluster.cluster.member(node)?.metrics().await;
            require(metrics.lines().any(|metric| metric == line), || {
                format!("the metrics lack {line}")
            })
        };

        self.change("read the metrics of", node, has_line).await;
    }
}
