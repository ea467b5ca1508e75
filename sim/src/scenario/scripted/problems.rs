//! Scenarios about clusters that are running, but unhealthy.
//!
//! After each step, the guarantee `status-is-honest` compares the reported status with the real
//! state.

use super::member_copies::roles;
use super::{ScriptedScenario, Stage, kib, scripted, seconds};
use crate::cluster::fault::FaultKind::{Crash, EmptyDisk, FullDisk, OlderDisk, PowerCut};
use crate::scenario::stage::Nodes::{AllMetadata, AllStorage, Follower, Host, Leader, Storage};
use crate::scenario::stage::retirement::{ask_for_maintenance, ask_for_reboot, cancel_reboot};
use dfs_core::model::refusal::Refusal;
use dfs_core::settings::SettingKey::{
    BackupIntervalMs, RebalanceMibPerS, Replication, WriteDomainsMax,
};
use dfs_core::wire::metadata::{ClusterSummary, Health};
use dfs_core::wire::problem::{Problem, ProblemKind};

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("copies-on-one-host", 3, 4, copies_on_one_host).nodes_per_host(3).shows(
            "Chunks with all replicas on one host are reported, and repair spreads them without \
             rebalancing (180).",
        ),
        scripted("copies-in-one-zone", 3, 4, copies_in_one_zone)
            .shows("The status says what the data survives where it is now (180)."),
        scripted("older-disks-are-not-counted", 3, 3, older_disks_are_not_counted)
            .shows("Disks that return as older copies make no other disk dispensable (90)."),
        scripted("full-metadata-is-not-healthy", 3, 3, full_metadata).shows(
            "Nearly full metadata disks are a problem, and the reason for refused uploads (181).",
        ),
        scripted("full-storage-is-named", 1, 3, full_storage)
            .shows("The status says that storage disks are full (181)."),
        scripted("old-backups-are-not-healthy", 1, 3, old_backups)
            .shows("A cluster whose backups fail is not healthy (182)."),
        scripted("deleted-backups-are-not-healthy", 1, 3, deleted_backups)
            .shows("A backup whose file is gone no longer counts (182)."),
        scripted("full-root-quota-is-not-healthy", 1, 3, full_root_quota)
            .shows("A full quota of the root is the reason for refused uploads (181)."),
        scripted("maintenance-keeps-the-majority", 3, 3, maintenance_keeps_the_majority).shows(
            "The maintenance of a host is refused if the metadata nodes would have no majority \
             (90).",
        ),
    ]
}

/// Waits in steps of eleven seconds, so that the status is checked after each step.
async fn observe(stage: &Stage<'_>, steps: u32) {
    for _ in 0..steps {
        stage.wait(seconds(11)).await;
    }
}

/// Checks that repair spreads replicas that share a host, even with rebalancing turned off.
///
/// Nodes 1 to 3 are on the first host, and node 4 is on the second.
async fn copies_on_one_host(stage: &Stage<'_>) {
    // Take the second host offline, and allow the uploads to put both replicas on the first host.
    stage.change_settings(&[(RebalanceMibPerS, 0), (Replication, 2), (WriteDomainsMax, 1)]).await;
    stage.inject(PowerCut, Host(2)).await;
    stage.expect_health(Host(2), Health::Dead).await;
    stage.upload("a", kib(300)).await;
    stage.upload("b", 100).await;
    stage.change_settings(&[(WriteDomainsMax, 8)]).await;

    // Crash the leader, so that the next one has to find the misplaced chunks by itself.
    let old_leader = stage.inject(Crash, Leader).await;
    stage.recover(old_leader).await;

    // The files have six chunks in total, and node 4 (index 3) must get a replica of each.
    stage.recover(Host(2)).await;
    observe(stage, 6).await;
    stage.expect_status("the cluster is healthy", ClusterSummary::is_healthy).await;
    stage
        .expect_chunks("each chunk has a copy on each host", |chunks| {
            chunks[3] == 6 && chunks.iter().sum::<u64>() == 12
        })
        .await;

    stage.inject(EmptyDisk, Host(1)).await;
    stage.read_back("a").await;
    stage.read_back("b").await;
}

/// Checks that the status follows the replicas when zones are named after the upload.
async fn copies_in_one_zone(stage: &Stage<'_>) {
    let survives_zones = |status: &ClusterSummary, zones: u32| {
        status.survival.all.tolerance().is_some_and(|tolerance| tolerance.zones == zones)
    };
    let is_reported = |status: &ClusterSummary| {
        status.has(ProblemKind::ChunksNeedOneDomain) && survives_zones(status, 0)
    };

    // Store a file on nodes 1 to 3, and then give node 4 a zone of its own.
    stage.change_settings(&[(RebalanceMibPerS, 0)]).await;
    stage.inject(PowerCut, Storage(4)).await;
    stage.expect_health(Storage(4), Health::Dead).await;
    stage.upload("a", kib(300)).await;
    stage.recover(Storage(4)).await;
    stage.move_to_zone(Storage(4), 2).await;
    stage.expect_status("the file needs one zone", is_reported).await;

    let old_leader = stage.inject(Crash, Leader).await;
    stage.recover(old_leader).await;
    stage.expect_status("the next leader knows it too", is_reported).await;

    stage.change_settings(&[(RebalanceMibPerS, 10)]).await;
    stage.until_balanced().await;
    let is_spread = |status: &ClusterSummary| status.is_healthy() && survives_zones(status, 1);
    stage.expect_status("the file survives a zone", is_spread).await;
}

/// Checks that two disks that lack a file do not count for it, also under a new leader.
async fn older_disks_are_not_counted(stage: &Stage<'_>) {
    let older_disks = [Storage(1), Storage(2)];
    for node in older_disks {
        stage.snapshot(node).await;
    }
    stage.upload("a", kib(300)).await;
    stage.expect_copies("a", 3).await;

    for node in older_disks {
        stage.inject(OlderDisk, node).await;
    }
    stage.inject(Crash, Leader).await;
    stage.recover_all().await;
    ask_for_maintenance(stage, Storage(3), 0, Some("no copy")).await;

    // As soon as the status says that two disks can fail, they can.
    let survives_two_disks = |status: &ClusterSummary| {
        status.survival.all.tolerance().is_some_and(|tolerance| tolerance.disks == 2)
    };
    stage.expect_status("the file survives two disks", survives_two_disks).await;
    stage.inject(PowerCut, Storage(2)).await;
    stage.inject(PowerCut, Storage(3)).await;
    stage.read_back("a").await;
}

/// Checks that one full metadata disk is only a warning, while uploads stop when all are full.
async fn full_metadata(stage: &Stage<'_>) {
    let uploads_refused = Problem::UploadsRefused(Refusal::MetadataFull);

    stage.inject(FullDisk, Follower).await;
    observe(stage, 7).await;
    let only_warns = |status: &ClusterSummary| {
        status.has(ProblemKind::MetadataDisksFull) && !status.problems.contains(&uploads_refused)
    };
    stage.expect_status("one disk is nearly full", only_warns).await;
    stage.upload("a", kib(100)).await;

    stage.inject(FullDisk, AllMetadata).await;
    stage
        .expect_status("uploads are refused", |status| {
            status.problems.first() == Some(&uploads_refused)
        })
        .await;
    stage.upload("b", kib(100)).refused("nearly full").await;

    stage.recover_all().await;
    stage.expect_status("the cluster is healthy", ClusterSummary::is_healthy).await;
}

/// Checks that the status names full storage disks as the reason why uploads are refused.
async fn full_storage(stage: &Stage<'_>) {
    stage.upload("a", kib(100)).await;
    stage.inject(FullDisk, AllStorage).await;
    observe(stage, 5).await;

    let uploads_refused = Problem::UploadsRefused(Refusal::DisksFull { full: 3, nodes: 3 });
    let reports_full_disks = |status: &ClusterSummary| {
        status.problems.contains(&uploads_refused) && !status.has(ProblemKind::StorageNodesDegraded)
    };
    stage.expect_status("the disks are full", reports_full_disks).await;

    stage.recover_all().await;
    stage.expect_status("the cluster is healthy", ClusterSummary::is_healthy).await;
}

/// Checks that the status reports an overdue metadata backup, even after all nodes restart.
async fn old_backups(stage: &Stage<'_>) {
    stage.change_settings(&[(BackupIntervalMs, 10_000)]).await;
    stage.wait(seconds(15)).await;

    stage.block_backups(AllStorage).await;
    stage.upload("a", kib(100)).await;
    stage.expect_status("the last backup is recent", ClusterSummary::is_healthy).await;

    // Let about 200 s pass without a new backup, so that the last one becomes overdue.
    observe(stage, 19).await;
    let is_reported = |status: &ClusterSummary| status.has(ProblemKind::NoRecentBackup);
    stage.expect_status("the backup is old", is_reported).await;

    stage.rolling_restart(AllStorage).await;
    stage.rolling_restart(AllMetadata).await;
    stage.expect_status("restarts do not hide it", is_reported).await;
}

/// Checks that the status reports a missing backup after the backup files are deleted.
async fn deleted_backups(stage: &Stage<'_>) {
    stage
        .expect_status("a backup exists", |status| status.backups > 0 && status.is_healthy())
        .await;

    stage.delete_backups(AllStorage).await;
    stage.block_backups(AllStorage).await;
    observe(stage, 12).await;

    stage.expect_status("no backup exists", |status| status.has(ProblemKind::NoRecentBackup)).await;
}

/// Checks that the status names the root's full quota as the reason why uploads are refused.
async fn full_root_quota(stage: &Stage<'_>) {
    stage.upload("a", kib(100)).await;
    stage.limit_root(Some(kib(100))).await;

    let is_refused =
        |problem: &Problem| matches!(problem, Problem::UploadsRefused(Refusal::QuotaExceeded(_)));
    stage
        .expect_status("uploads are refused", |status| status.problems.iter().any(is_refused))
        .await;

    stage.limit_root(None).await;
    stage.expect_status("the cluster is healthy", ClusterSummary::is_healthy).await;
}

/// Checks that a metadata node's maintenance is refused unless the other two can do the work.
///
/// Each request names the text of the expected refusal, or `None` if it must be granted.
async fn maintenance_keeps_the_majority(stage: &Stage<'_>) {
    let [leader, second, third] = roles(stage).await;

    // Only one node at a time may be in maintenance.
    ask_for_reboot(stage, second, None).await;
    ask_for_reboot(stage, third, Some("the cluster would stop")).await;
    cancel_reboot(stage, second).await;

    // Ask right after the crash, before the leader has noticed it.
    stage.inject(Crash, third).await;
    ask_for_reboot(stage, second, Some("the cluster would stop")).await;
    ask_for_reboot(stage, leader, Some("the cluster would stop")).await;
    // The crashed node is down anyway, so its own maintenance is granted.
    ask_for_reboot(stage, third, None).await;

    stage.recover(third).await;
    stage.until_healthy().await;
    cancel_reboot(stage, third).await;

    // A node with a full disk does not count towards the majority that uploads need.
    stage.inject(FullDisk, third).await;
    stage
        .expect_status("its disk is nearly full", |status| {
            status.has(ProblemKind::MetadataDisksFull)
        })
        .await;
    ask_for_reboot(stage, second, Some("uploads would be refused")).await;
}
