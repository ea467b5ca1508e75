//! Scenarios about the incremental backups on storage nodes.

use super::space::minutes;
use super::{ScriptedScenario, Stage, kib, mib, scripted, seconds};
use crate::cluster::fault::FaultKind::Stop;
use crate::scenario::stage::Nodes::{AllMetadata, AllStorage, Leader, Metadata, Storage};
use crate::scenario::stage::backup::{
    damage_backups, damage_backups_at, expect_restore_points, recover_after_each_mishap,
    recover_backup_of,
};
use crate::scenario::stage::backup_retention::{
    expect_backup_dropped, expect_backup_kept, expect_backup_named,
    expect_freed_after_intact_backups, first_history_backup, newest_backup, pad_backups,
    read_unchecked, recover_held_backup, upload_unchecked,
};
use dfs_core::settings::SettingKey::BackupIntervalMs;
use dfs_core::types::id::{NodeId, NodeName};
use dfs_core::wire::metadata::{ClusterSummary, Health};

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("backup-chains-continue", 3, 3, chains_continue).snapshots_every(100).shows(
            "A backup keeps its base across restarts and an election, and restores all files (72).",
        ),
        scripted("damaged-backup-is-replaced", 1, 3, damaged_backup)
            .shows("A storage node finds damage in its backup, and fetches a new one (72)."),
        scripted("newer-backup-is-named", 3, 3, newer_backup).shows(
            "Backups that go beyond a recovery block a discard, also after an election and \
             another recovery (72).",
        ),
        scripted("newer-backup-returns", 1, 3, returning_backup).shows(
            "A disk that was offline during a discard keeps its chunks and its newer backup (72).",
        ),
        scripted("former-holder-drops-backup", 1, 4, former_holder)
            .shows("A former holder drops its backup, but only for newer ones on two hosts (72)."),
        scripted("damaged-backups-free-nothing", 1, 3, damage_while_running)
            .shows("Backups that were damaged since their last check permit no deletion (51)."),
        scripted("large-backups-are-read-back", 1, 3, damage_while_offline)
            .shows("After a start, a backup permits deletions only once it was read whole (51)."),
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
    expect_restore_points(stage, AllStorage, 5).await;

    stage.recover(old_leader).await;
    recover_backup_of(stage, NodeName::storage(NodeId(1)), Metadata(1)).await;
    stage.read_back("d").await;
}

async fn damaged_backup(stage: &Stage<'_>) {
    stage.change_settings(&[(BackupIntervalMs, 5_000)]).await;
    stage.upload("a", kib(20)).await;
    stage.wait(seconds(20)).await;

    damage_backups(stage, AllStorage).await;
    stage.wait(seconds(30)).await;
    expect_restore_points(stage, AllStorage, 1).await;
}

async fn chain_recoveries(stage: &Stage<'_>) {
    stage.upload("a", kib(20)).await;
    recover_after_each_mishap(stage).await;
    stage.read_back("a").await;
}

/// Returns a backup that lacks the file `new`, which the storage nodes' backups then get.
async fn take_outdated_backup(stage: &Stage<'_>) -> Vec<u8> {
    stage.change_settings(&[(BackupIntervalMs, 5_000)]).await;
    stage.upload("old", kib(20)).await;
    let backup = stage.read_backup().await;

    upload_unchecked(stage, "new").await;
    stage.wait(seconds(15)).await;
    backup
}

async fn newer_backup(stage: &Stage<'_>) {
    let outdated = take_outdated_backup(stage).await;
    stage.recover_backup(Metadata(1), &outdated).await;
    stage.expect_quarantined(AllStorage, 1).await;
    stage.wait(seconds(15)).await;
    let newer = first_history_backup(stage, 1).await;
    expect_backup_named(stage, newer).await;

    let old_leader = stage.inject(Stop, Leader).await;
    expect_backup_named(stage, newer).await;
    stage.recover(old_leader).await;
    stage.until_healthy().await;

    // The same backup starts a sibling of the history that has just run.
    stage.inject(Stop, AllMetadata).await;
    stage.wait(seconds(5)).await;
    let sibling = newest_backup(stage, 2).await;
    stage.recover_backup(Metadata(2), &outdated).await;
    expect_backup_named(stage, sibling).await;
    expect_backup_named(stage, newer).await;

    recover_held_backup(stage, newer, Metadata(1)).await;
    read_unchecked(stage, "new").await;

    // The other histories' backups stay until the operator abandons them.
    expect_backup_named(stage, sibling).await;
    stage.discard_unknown_chunks().await;
    expect_backup_dropped(stage, sibling).await;
    expect_backup_dropped(stage, newer).await;
    stage.expect_status("the cluster is healthy", ClusterSummary::is_healthy).await;
}

async fn returning_backup(stage: &Stage<'_>) {
    let outdated = take_outdated_backup(stage).await;

    // Give node 1 a later entry than the others.
    stage.inject(Stop, Storage(2)).await;
    stage.inject(Stop, Storage(3)).await;
    stage.change_settings(&[(BackupIntervalMs, 4_000)]).await;
    stage.wait(seconds(15)).await;
    stage.recover_backup(Metadata(1), &outdated).await;
    stage.expect_quarantined(AllStorage, 1).await;
    let newest = first_history_backup(stage, 1).await;
    let abandoned = first_history_backup(stage, 2).await;

    // Discard under a leader that has never heard from node 1.
    stage.inject(Stop, Storage(1)).await;
    stage.inject(Stop, Metadata(1)).await;
    stage.recover(Metadata(1)).await;
    stage.expect_health(Storage(1), Health::Dead).await;
    stage.discard_unknown_chunks().await;
    stage.expect_chunk_count(Storage(2), 1).await;
    stage.expect_chunk_count(Storage(3), 1).await;

    // Wait for the node's first inventory, which would delete discarded chunks.
    stage.recover(Storage(1)).await;
    stage.wait(minutes(16)).await;
    expect_backup_named(stage, newest).await;
    stage.expect_chunk_count(Storage(1), 2).await;
    expect_backup_dropped(stage, abandoned).await;

    stage.discard_unknown_chunks().await;
    stage.expect_chunk_count(AllStorage, 1).await;
    expect_backup_dropped(stage, newest).await;
}

async fn former_holder(stage: &Stage<'_>) {
    stage.change_settings(&[(BackupIntervalMs, 5_000)]).await;
    stage.wait(seconds(15)).await;

    // Node 4 takes over from node 1.
    stage.inject(Stop, Storage(1)).await;
    let replaced = newest_backup(stage, 1).await;
    stage.wait(minutes(1)).await;
    stage.recover(Storage(1)).await;
    expect_backup_dropped(stage, replaced).await;

    // Node 1 takes over from node 2, and then has the only newer backup.
    stage.inject(Stop, Storage(2)).await;
    let needed = newest_backup(stage, 2).await;
    stage.wait(minutes(1)).await;
    for node in [3, 4] {
        stage.delete_backups(Storage(node)).await;
        stage.block_backups(Storage(node)).await;
    }
    stage.wait(seconds(20)).await;
    stage.recover(Storage(2)).await;
    expect_backup_kept(stage, needed).await;
}

/// Deletes the files `a` and `b`, fills the backups, and postpones their next check by a day.
async fn fill_backups(stage: &Stage<'_>, bytes: u64) {
    for name in ["a", "b"] {
        stage.upload(name, kib(20)).await;
        stage.expect_copies(name, 3).await;
        stage.delete(name).await;
    }

    stage.change_settings(&[(BackupIntervalMs, 5_000)]).await;
    pad_backups(stage, bytes).await;
    stage.wait(seconds(30)).await;
    stage.change_settings(&[(BackupIntervalMs, 24 * 60 * 60 * 1000)]).await;
    stage.wait(minutes(2)).await;
}

async fn damage_while_running(stage: &Stage<'_>) {
    fill_backups(stage, kib(1280)).await;
    damage_backups(stage, AllStorage).await;
    stage.purge("a").await;
    expect_freed_after_intact_backups(stage, 2).await;
}

async fn damage_while_offline(stage: &Stage<'_>) {
    // The backups are larger than a page of their check, and the damage is in the second page.
    fill_backups(stage, mib(22)).await;
    stage.inject(Stop, AllStorage).await;
    damage_backups_at(stage, AllStorage, 97).await;
    stage.purge("a").await;
    stage.wait(minutes(3)).await;
    stage.recover(AllStorage).await;
    expect_freed_after_intact_backups(stage, 2).await;

    // Intact backups permit deletions again soon after a start.
    stage.wait(seconds(30)).await;
    stage.inject(Stop, AllStorage).await;
    stage.recover(AllStorage).await;
    stage.purge("b").await;
    stage.within(minutes(2)).expect_chunk_count(AllStorage, 0).await;
}
