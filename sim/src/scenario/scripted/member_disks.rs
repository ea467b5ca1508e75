//! Scenarios about metadata nodes whose disks hang, or damage the snapshot file.

use super::member_copies::{has_problem, roles};
use super::{ScriptedScenario, Stage, kib, scripted, seconds};
use crate::cluster::fault::FaultKind::{EmptyDisk, HungSync, RottenSnapshot, SlowSync};
use crate::scenario::stage::Nodes::{AllMetadata, AllStorage, Follower};
use dfs_core::settings::SettingKey::BackupIntervalMs;
use dfs_core::types::id::NodeName;
use dfs_core::wire::metadata::ClusterSummary;

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("hung-leader-disk", 3, 3, hung_leader).shows(
            "A metadata leader whose fsync does not return hands over, and the status names it \
             (69).",
        ),
        scripted("hung-follower-disk", 3, 3, hung_follower)
            .shows("The status names a metadata node whose fsync does not return (69)."),
        scripted("stuck-log-is-not-healthy", 3, 3, stuck_log).shows(
            "The status is never healthy for long while the log of a metadata node stays behind \
             (69).",
        ),
        scripted("slow-disks-keep-leader", 3, 3, slow_disks)
            .shows("A metadata leader whose fsync is slow stays the leader (69)."),
        scripted("rotten-snapshot-backups", 3, 3, rotten_backups)
            .snapshots_every(100)
            .shows("A damaged snapshot of the metadata is replaced, and backups continue (72)."),
        scripted("rotten-snapshot-joins", 3, 3, rotten_joins).snapshots_every(100).shows(
            "A damaged snapshot of the metadata is replaced, and a node with a new disk joins \
             (67).",
        ),
    ]
}

/// Checks that the status keeps reporting a hung metadata disk, and that uploads still work.
async fn expect_hung_disk(stage: &Stage<'_>) {
    let is_reported = |status: &ClusterSummary| {
        has_problem(status, "metadata_disk_hangs") && status.metadata_responding == 2
    };
    stage.within(seconds(10)).expect_status("a metadata disk hangs", is_reported).await;

    stage.wait(seconds(30)).await;
    stage.expect_status_for(seconds(5), "it still hangs", is_reported).await;
    stage.upload("b", kib(100)).within(seconds(2)).await;
}

/// A leader whose fsync hangs is replaced, and the status reports its disk.
async fn hung_leader(stage: &Stage<'_>) {
    let [leader, ..] = roles(stage).await;
    stage.inject(HungSync, leader).await;
    stage.upload("a", kib(100)).await;

    stage.within(seconds(10)).expect_other_leader(leader).await;
    expect_hung_disk(stage).await;

    stage.recover(leader).await;
    stage.within(seconds(10)).until_healthy().await;
}

/// The status reports a follower whose fsync hangs.
async fn hung_follower(stage: &Stage<'_>) {
    stage.inject(HungSync, Follower).await;
    stage.upload("a", kib(100)).await;
    expect_hung_disk(stage).await;
}

/// Leaves a follower's log stuck for two minutes.
///
/// The script needs no assertion: after each step, the simulator checks that `status` reports the
/// stuck log.
async fn stuck_log(stage: &Stage<'_>) {
    stage.inject(HungSync, Follower).await;
    stage.upload("a", kib(100)).await;
    for _ in 0..12 {
        stage.wait(seconds(10)).await;
    }
}

/// A leader whose fsync is slow, but does not hang, stays the leader.
async fn slow_disks(stage: &Stage<'_>) {
    let leader = stage.leader().await;
    stage.inject(SlowSync, leader).await;
    let uploads = stage.upload_many("many", 20, 10).spawn();

    let keeps_leader = |status: &ClusterSummary| {
        leader == NodeName::metadata(status.leader.node).into()
            && status.metadata_troubled.is_empty()
    };
    stage.expect_status_for(seconds(15), "the leader stays", keeps_leader).await;
    uploads.await;
}

/// Metadata backups continue after every node's Raft snapshot file is corrupted.
async fn rotten_backups(stage: &Stage<'_>) {
    // Write enough log entries to trigger a Raft snapshot.
    stage.churn("churn", 72).await;
    stage.inject(RottenSnapshot, AllMetadata).await;

    // Only a new base needs the snapshot.
    stage.delete_backups(AllStorage).await;
    stage.change_settings(&[(BackupIntervalMs, 2_000)]).await;
    stage.wait(seconds(30)).await;
    stage
        .expect_status("there is a new backup", |status| {
            status.backup_age_ms.is_some_and(|age| age < 5_000)
        })
        .await;
}

/// A wiped metadata node can rejoin after every node's Raft snapshot file is corrupted.
async fn rotten_joins(stage: &Stage<'_>) {
    // Write enough log entries to trigger a Raft snapshot.
    stage.churn("churn", 72).await;
    stage.inject(RottenSnapshot, AllMetadata).await;

    let follower = stage.inject(EmptyDisk, Follower).await;
    stage.recover(follower).await;
    stage.within(seconds(15)).until_healthy().await;
}
