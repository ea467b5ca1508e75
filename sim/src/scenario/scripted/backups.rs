//! Scenarios about the incremental backups on storage nodes.

use super::{ScriptedScenario, Stage, kib, scripted, seconds};
use crate::cluster::fault::FaultKind::Stop;
use crate::scenario::stage::Nodes::{AllStorage, Leader, Metadata, Storage};
use dfs_core::settings::SettingKey::BackupIntervalMs;
use dfs_core::types::id::{NodeId, NodeName};

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("backup-chains-continue", 3, 3, chains_continue).snapshots_every(100).shows(
            "A backup keeps its base across restarts and an election, and restores all files (72).",
        ),
        scripted("damaged-backup-is-replaced", 1, 3, damaged_backup)
            .shows("A storage node finds damage in its backup, and fetches a new one (72)."),
        scripted("chain-recoveries", 1, 4, chain_recoveries).shows(
            "Recoveries succeed after a torn increment, a flipped bit and a lost holder (72).",
        ),
    ]
}

async fn chains_continue(stage: &Stage<'_>) {
    // Start the chains from a Raft snapshot.
    stage.churn("churn", 72).await;
    stage.delete_backups(AllStorage).await;
    stage.change_settings(&[(BackupIntervalMs, 5_000)]).await;
    stage.wait(seconds(20)).await;
    for name in ["a", "b", "c"] {
        stage.upload(name, kib(20)).await;
        stage.wait(seconds(8)).await;
    }

    stage.rolling_restart(Storage(1)).await;
    let old_leader = stage.inject(Stop, Leader).await;
    stage.upload("d", kib(20)).await;
    stage.wait(seconds(12)).await;
    stage.expect_restore_points(AllStorage, 5).await;

    stage.recover(old_leader).await;
    stage.recover_backup_of(NodeName::storage(NodeId(1)), Metadata(1)).await;
    stage.read_back("d").await;
}

async fn damaged_backup(stage: &Stage<'_>) {
    stage.change_settings(&[(BackupIntervalMs, 5_000)]).await;
    stage.upload("a", kib(20)).await;
    stage.wait(seconds(20)).await;

    stage.damage_backups(AllStorage).await;
    stage.wait(seconds(30)).await;
    stage.expect_restore_points(AllStorage, 1).await;
}

async fn chain_recoveries(stage: &Stage<'_>) {
    stage.upload("a", kib(20)).await;
    stage.recover_after_each_mishap().await;
    stage.read_back("a").await;
}
