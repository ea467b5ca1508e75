//! Scenarios about metadata nodes that have to catch up with the leader.

use super::member_copies::roles;
use super::{ScriptedScenario, Stage, kib, scripted, seconds};
use crate::cluster::fault::FaultKind::{Crash, HungSync, Pause, PowerCut, Stop};
use crate::scenario::stage::Nodes;
use crate::scenario::stage::catch_up::{
    expect_members_sent_at_most, grow_metadata, reboot_if_allowed, take_raft_snapshot,
    until_members_sent,
};
use crate::scenario::stage::packets::set_link;
use crate::scenario::stage::retirement::{ask_for_maintenance, ask_for_reboot};
use crate::world::network::Link;
use dfs_core::wire::metadata::ClusterSummary;
use dfs_core::wire::problem::ProblemKind;
use std::time::Duration;

/// The metadata that a follower misses, in bytes.
const MISSED_BYTES: u64 = 1_500_000;
/// The least size of a snapshot with that metadata, which the stored replies contain too.
const SNAPSHOT_BYTES: u64 = 2 * MISSED_BYTES;

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("maintenance-awaits-snapshot", 3, 3, awaits_snapshot)
            .snapshots_every(100)
            .shows("A metadata node does not count while it fetches a snapshot (90)."),
        scripted("maintenance-awaits-log", 3, 3, awaits_log)
            .shows("A metadata node does not count while it is far behind in the log (90)."),
        scripted("maintenance-sees-hung-disk", 3, 3, sees_hung_disk)
            .shows("A metadata node does not count from the moment that its disk hangs (90)."),
        scripted("maintenance-after-restart", 3, 3, after_restart).shows(
            "Under load, one of two simultaneous maintenances at most begins, and a restarted \
             metadata node counts at once (90).",
        ),
        scripted("snapshot-outlasts-elections", 3, 3, outlasts_elections)
            .snapshots_every(100)
            .shows("A snapshot transfer continues with each new leader (32)."),
        scripted("snapshot-outlasts-outages", 3, 3, outlasts_outages)
            .snapshots_every(100)
            .shows("A snapshot transfer continues after a lost connection (32)."),
        scripted("storage-restart-delays-maintenance", 1, 3, after_storage_restart)
            .shows("Maintenance waits for a storage node that has just been restarted (90)."),
        scripted("catching-up-commits-nothing", 3, 3, commits_nothing)
            .shows("The status reports that writes wait for a metadata node to catch up (181)."),
    ]
}

/// Returns a link with this many kbit/s, whose short delay and queue let heartbeats through.
fn slow_link(kilobits: u64) -> Link {
    Link { delay: Duration::from_millis(2), queue_bytes: 4_500, ..Link::narrow(kilobits) }
}

/// Stops `follower` until the leader has purged the entries that it lacks.
async fn miss_the_log(stage: &Stage<'_>, follower: Nodes) {
    stage.inject(PowerCut, follower).await;
    grow_metadata(stage, "large", MISSED_BYTES).await;
    stage.churn("churn", 300).await;
    stage.cut_log(follower).await;
}

/// Starts `follower` behind a slow link. The maintenance of `other` must wait for it.
async fn expect_maintenance_to_wait(stage: &Stage<'_>, follower: Nodes, other: Nodes) {
    set_link(stage, follower, slow_link(1_000)).await;
    stage.recover(follower).await;
    for _ in 0..2 {
        stage.wait(seconds(1)).await;
        stage.expect_status("all respond", |status| status.metadata_responding == 3).await;
        reboot_if_allowed(stage, &[other], "early", 0..=0).await;
    }

    let is_catching_up = |status: &ClusterSummary| {
        status.has(ProblemKind::MetadataNodesDegraded)
            && !status.has(ProblemKind::MetadataNodeStalled)
    };
    stage.expect_status_for(seconds(5), "it is catching up", is_catching_up).await;

    stage.expect_status("it has caught up", |status| status.metadata_troubled.is_empty()).await;
    reboot_if_allowed(stage, &[other], "late", 1..=1).await;
}

async fn awaits_snapshot(stage: &Stage<'_>) {
    let [_, second, third] = roles(stage).await;
    miss_the_log(stage, third).await;
    expect_maintenance_to_wait(stage, third, second).await;
}

async fn awaits_log(stage: &Stage<'_>) {
    let [_, second, third] = roles(stage).await;
    stage.inject(PowerCut, third).await;
    grow_metadata(stage, "large", 2 * MISSED_BYTES).await;
    expect_maintenance_to_wait(stage, third, second).await;
}

async fn sees_hung_disk(stage: &Stage<'_>) {
    let [_, second, third] = roles(stage).await;
    stage.inject(HungSync, third).await;
    reboot_if_allowed(stage, &[second], "a", 0..=0).await;
}

async fn after_restart(stage: &Stage<'_>) {
    // Followers always lack the newest entries under load, but they still count.
    let [_, second, third] = roles(stage).await;
    let churn = stage.churn("churn", 600).spawn();
    let all_count = |status: &ClusterSummary| status.metadata_troubled.is_empty();
    stage.expect_status_for(seconds(7), "all metadata nodes count", all_count).await;
    reboot_if_allowed(stage, &[second, third], "both", 0..=1).await;
    churn.await;

    // After a short outage, the status still shows the heartbeats of the old process. The slow
    // link delays the first one of the new process.
    stage.until_healthy().await;
    stage.inject(Crash, third).await;
    stage.wait(Duration::from_millis(1_600)).await;
    set_link(stage, third, slow_link(100)).await;
    stage.recover(third).await;

    stage.expect_status("all respond", |status| status.metadata_responding == 3).await;
    ask_for_reboot(stage, second, None).await;
}

/// The leader fails twice while it sends a snapshot, the second time for good.
async fn outlasts_elections(stage: &Stage<'_>) {
    let [leader, _, third] = roles(stage).await;
    miss_the_log(stage, third).await;

    let start = until_members_sent(stage, third, 0).await;
    set_link(stage, third, slow_link(2_000)).await;
    stage.recover(third).await;

    until_members_sent(stage, third, start + SNAPSHOT_BYTES * 85 / 100).await;
    stage.inject(Stop, leader).await;
    stage.wait(seconds(3)).await;
    stage.recover(leader).await;

    until_members_sent(stage, third, start + SNAPSHOT_BYTES * 95 / 100).await;
    stage.inject(PowerCut, Nodes::Leader).await;

    // The write needs the follower.
    stage.upload("after", 0).await;

    // A new leader may first probe the follower's log, with up to all the large entries. Only the
    // last one leads for long enough to finish that.
    let bytes_max = SNAPSHOT_BYTES * 140 / 100 + MISSED_BYTES;
    expect_members_sent_at_most(stage, third, start + bytes_max).await;
}

/// The connection breaks twice. The second time, the leader takes a newer snapshot meanwhile.
async fn outlasts_outages(stage: &Stage<'_>) {
    let [_, _, third] = roles(stage).await;
    miss_the_log(stage, third).await;

    // Let the leader's attempt to send its earlier snapshot time out.
    take_raft_snapshot(stage).await;
    stage.wait(seconds(15)).await;

    let start = until_members_sent(stage, third, 0).await;
    set_link(stage, third, slow_link(2_000)).await;
    stage.recover(third).await;

    for percent in [50, 90] {
        until_members_sent(stage, third, start + SNAPSHOT_BYTES * percent / 100).await;
        stage.inject(Pause, third).await;
        if percent > 50 {
            stage.upload_many("meanwhile", 3, 0).await;
            take_raft_snapshot(stage).await;
        }
        stage.wait(seconds(70)).await;
        stage.recover(third).await;
    }

    stage.until_healthy().await;
    expect_members_sent_at_most(stage, third, start + SNAPSHOT_BYTES * 170 / 100).await;
}

/// The leader knows that the node has stopped, and needs a moment to hear from its new process.
async fn after_storage_restart(stage: &Stage<'_>) {
    stage.upload("a", kib(100)).await;
    stage.until_healthy().await;

    let node = stage.inject(Stop, Nodes::Storage(1)).await;
    set_link(stage, node, slow_link(100)).await;
    stage.recover(node).await;
    ask_for_maintenance(stage, Nodes::Storage(2), 1, None).await;
}

async fn commits_nothing(stage: &Stage<'_>) {
    let [_, second, third] = roles(stage).await;
    stage.inject(PowerCut, third).await;
    grow_metadata(stage, "large", MISSED_BYTES).await;
    set_link(stage, third, slow_link(1_000)).await;
    stage.recover(third).await;
    stage.expect_status("all respond", |status| status.metadata_responding == 3).await;

    stage.inject(Stop, second).await;
    let refuses_uploads = |status: &ClusterSummary| status.has(ProblemKind::UploadsRefused);
    stage.expect_status("no write succeeds", refuses_uploads).await;
    stage.expect_status("writes succeed", |status| !refuses_uploads(status)).await;
    stage.upload("a", 0).await;
}
