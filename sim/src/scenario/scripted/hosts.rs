//! Scenarios about hosts with several storage nodes, which fail together.

use super::space::minutes;
use super::{ScriptedScenario, Stage, kib, mib, scripted, seconds};
use crate::cluster::fault::FaultKind::{EmptyDisk, PowerCut, SlowLink, StallingDisk, Unplug};
use crate::scenario::stage::Nodes::{Host, Storage};
use crate::scenario::stage::certificates::rotate_issuer;
use crate::scenario::stage::conversion::expect_timely_conversion;
use crate::scenario::stage::growth::{grow_during_uploads, init_with_one_disk};
use dfs_core::model::WaitReason;
use dfs_core::settings::SettingKey::{
    BackupIntervalMs, Erasure, ErasureAfterMs, HeartbeatIntervalMs, HostRepairDelayMs,
    RebalanceMibPerS, SuspectAfterMs, WriteDomainsMax,
};
use dfs_core::wire::metadata::{ClusterSummary, Health};
use dfs_core::wire::problem::Severity;

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("host-lost", 1, 6, host_lost).nodes_per_host(2).large_chunks().shows(
            "Files that were written while one host was down and one was slow survive the loss of \
             the third (107).",
        ),
        scripted("one-host-left", 1, 6, one_host_left).nodes_per_host(2).shows(
            "One of three hosts acknowledges nothing unless a setting allows it, and the status \
             says so (107).",
        ),
        scripted("one-zone-left", 1, 6, one_zone_left)
            .shows("One of three zones acknowledges nothing (107)."),
        scripted("single-host", 1, 3, single_host)
            .nodes_per_host(3)
            .shows("A cluster on one host is healthy, and says what it does not survive (107)."),
        scripted("host-dead", 1, 6, host_dead)
            .nodes_per_host(2)
            .shows("While a host reboots, the others get no temporary replicas (108)."),
        scripted("host-reboots", 1, 8, host_reboots).nodes_per_host(2).shows(
            "A host that reboots is one problem, and nothing is copied. One that stays offline is \
             repaired.",
        ),
        scripted("two-hosts-away", 1, 8, two_hosts_away)
            .nodes_per_host(2)
            .shows("Repair does not wait for a host if a chunk cannot lose another one."),
        scripted("backups-spread", 1, 6, backups_spread)
            .nodes_per_host(2)
            .shows("The backups of the metadata are on different hosts (109)."),
        scripted("growth", 1, 3, growth).with_root().begins_without_storage().shows(
            "A cluster grows from one disk to three hosts. No upload fails, and all files get \
             their replicas (160).",
        ),
        scripted("full-before-coded", 1, 6, full_before_coded)
            .nodes_per_host(2)
            .large_chunks()
            .shows("A cluster whose disks are full still converts its files to erasure coding."),
        scripted("photos-coded", 1, 6, photos_coded).nodes_per_host(2).large_chunks().shows(
            "Files of 2 MiB are erasure coded as fast as the budget allows, and as estimated.",
        ),
        scripted("unequal-disks", 1, 3, unequal_disks)
            .shows("The usable space is that of the smaller disks (110)."),
    ]
}

/// True if the status reports a problem of this kind.
fn has_problem(status: &ClusterSummary, kind: &str) -> bool {
    status.problems.iter().any(|problem| problem.kind().name() == kind)
}

/// Files that are written while one host is down and one is slow survive the loss of the third.
async fn host_lost(stage: &Stage<'_>) {
    stage.inject(PowerCut, Host(3)).await;
    stage.inject(SlowLink, Host(2)).await;
    stage.upload("early", mib(3)).await;

    stage.expect_health(Host(3), Health::Dead).await;
    for (name, bytes) in [("a", mib(4)), ("b", kib(500)), ("c", 100)] {
        stage.upload(name, bytes).await;
    }

    // Wipe the only fast host. The files are readable only if each upload waited for the slow one.
    stage.inject(EmptyDisk, Host(1)).await;
    for name in ["early", "a", "b", "c"] {
        stage.read_back(name).await;
    }
}

/// Repair waits for a host that is offline for four minutes, but not for six.
///
/// Host 4 has the storage nodes 7 and 8.
async fn host_reboots(stage: &Stage<'_>) {
    stage.upload_many("file", 20, 100).await;
    stage.until_healthy().await;

    stage.inject(PowerCut, Host(4)).await;
    stage.wait(minutes(4)).await;
    let repair_waits = |status: &ClusterSummary| {
        let is_one_problem =
            has_problem(status, "host_down") && !has_problem(status, "storage_nodes_degraded");
        is_one_problem
            && status.repair.held_back.keys().eq([&WaitReason::HostAway])
            && status.repair.copies_made == 0
    };
    stage.expect_status("repair waits", repair_waits).await;

    // The disks return one after the other.
    stage.recover(Storage(7)).await;
    stage.wait(seconds(40)).await;
    stage.recover(Storage(8)).await;
    stage
        .expect_status("nothing was copied", |status| {
            status.is_healthy() && status.repair.copies_made == 0
        })
        .await;

    // A second outage must restart the repair delay, although the first one used up part of it.
    stage.inject(PowerCut, Host(4)).await;
    stage.wait(minutes(4)).await;
    stage.expect_status("repair waits again", repair_waits).await;

    stage.wait(minutes(2)).await;
    let is_repaired =
        |status: &ClusterSummary| status.repair.chunks_below == 0 && status.repair.copies_made > 0;
    stage.expect_status("the host is repaired", is_repaired).await;
}

/// With two of four hosts offline, repair does not wait to copy chunks that have one replica left.
async fn two_hosts_away(stage: &Stage<'_>) {
    stage.upload_many("file", 20, 100).await;
    stage.until_healthy().await;

    stage.inject(PowerCut, Host(3)).await;
    stage.inject(PowerCut, Host(4)).await;
    stage.wait(seconds(60)).await;

    let is_safe = |status: &ClusterSummary| {
        status.repair.copies_made > 0 && !has_problem(status, "chunks_with_last_copy")
    };
    stage.expect_status("the last copies are copied", is_safe).await;
}

/// With one of three hosts left, uploads are refused unless a setting allows a single host.
async fn one_host_left(stage: &Stage<'_>) {
    // Uploads succeed with two hosts, even if one of them is slow.
    stage.inject(Unplug, Host(3)).await;
    stage.inject(StallingDisk, Host(2)).await;
    stage.upload_many("slow", 20, 100).await;

    stage.inject(PowerCut, Host(2)).await;
    // Uploads must fail even before the leader notices that the second host is down.
    stage.upload("early", kib(300)).refused("needs 2 hosts").await;
    stage.upload("small", 100).refused("needs 2 hosts").await;
    stage
        .expect_status("uploads are refused", |status| has_problem(status, "uploads_refused"))
        .await;

    // Allow writes to a single host. Uploads then succeed, and the status warns about the setting.
    stage.change_settings(&[(WriteDomainsMax, 1)]).await;
    stage.upload("risky", kib(300)).await;
    let warns = |status: &ClusterSummary| {
        has_problem(status, "write_domains_lowered") && !has_problem(status, "uploads_refused")
    };
    stage.expect_status("the setting is a warning", warns).await;
}

/// Uploads are refused once only one of three zones is left. Each zone has two nodes.
async fn one_zone_left(stage: &Stage<'_>) {
    for node in 1..=6 {
        stage.move_to_zone(Storage(node), node.div_ceil(2)).await;
    }

    // Uploads succeed as long as two zones have a running node.
    for (node, file) in [(6, "a"), (5, "b"), (4, "c")] {
        stage.inject(PowerCut, Storage(node)).await;
        stage.upload(file, kib(300)).await;
    }

    stage.inject(PowerCut, Storage(3)).await;
    stage.upload("d", kib(300)).refused("needs 2 zones").await;
}

/// A cluster on a single host works, and reports its lack of redundancy only as a notice.
async fn single_host(stage: &Stage<'_>) {
    stage.upload("a", kib(300)).await;
    let is_only_notice = |status: &ClusterSummary| {
        has_problem(status, "few_hosts")
            && status.problems.iter().all(|problem| problem.severity() == Severity::Notice)
    };
    stage.expect_status("the host is only a notice", is_only_notice).await;
}

/// Shortly after one of three hosts dies, repair puts no extra replicas on the other two.
async fn host_dead(stage: &Stage<'_>) {
    stage.change_settings(&[(HostRepairDelayMs, 0)]).await;
    stage.upload("a", kib(300)).await;
    stage.expect_copies("a", 3).await;

    stage.inject(PowerCut, Host(3)).await;
    stage.expect_health(Host(3), Health::Dead).await;
    stage.upload("b", kib(300)).await;
    stage.wait(minutes(2)).await;

    stage.expect_copies_at_most("b", 2).await;
    // `held_back` counts the chunks whose repair is deferred, by reason. The two files have five
    // chunks each.
    let repair_waits = |status: &ClusterSummary| {
        status.repair.held_back.get(&WaitReason::HostAwaited) == Some(&10)
    };
    stage.expect_status("all chunks wait for the host", repair_waits).await;

    stage.recover(Host(3)).await;
    stage.expect_copies("b", 3).await;
}

/// Metadata backups are on different hosts, so the loss of one host leaves two of them.
async fn backups_spread(stage: &Stage<'_>) {
    stage.change_settings(&[(BackupIntervalMs, 20_000)]).await;
    stage.wait(minutes(3)).await;

    stage.inject(EmptyDisk, Host(1)).await;
    stage.expect_health(Host(1), Health::Dead).await;
    stage.expect_status("two backups are left", |status| status.backups == 2).await;
}

/// With three replicas on three disks, the two small disks limit the usable space.
async fn unequal_disks(stage: &Stage<'_>) {
    for (node, bytes) in [(1, mib(700)), (2, mib(700)), (3, mib(4096))] {
        stage.leave_space(Storage(node), bytes).await;
    }
    stage.upload("a", kib(300)).await;
    stage.wait(seconds(10)).await;

    let is_limited = |status: &ClusterSummary| {
        (mib(600)..=mib(800)).contains(&status.usable.free_bytes)
            && status.usable.limited_by.len() == 2
    };
    stage.expect_status("two disks limit the space", is_limited).await;
}

/// Erasure coding is turned on when no disk has space for another chunk.
async fn full_before_coded(stage: &Stage<'_>) {
    stage.upload("a", mib(8)).await;
    for host in 1..=3 {
        stage.leave_space(Host(host), 0).await;
    }
    stage.wait(seconds(10)).await;

    stage.change_settings(&[(BackupIntervalMs, 20_000), (ErasureAfterMs, 0), (Erasure, 1)]).await;
    stage.wait(minutes(2)).await;
    let is_coded =
        |status: &ClusterSummary| status.coding.is_some_and(|totals| totals.coded_bytes == mib(8));
    stage.expect_status("the file is coded", is_coded).await;
    stage.read_back("a").await;

    for host in 1..=3 {
        stage.leave_space(Host(host), mib(4096)).await;
    }
    stage.change_settings(&[(Erasure, 0)]).await;
    stage.wait(minutes(2)).await;
}

/// Converts many small files while heartbeats are rare.
async fn photos_coded(stage: &Stage<'_>) {
    stage.change_settings(&[(SuspectAfterMs, 20_000), (HeartbeatIntervalMs, 10_000)]).await;
    stage.change_settings(&[(RebalanceMibPerS, 1), (Erasure, 1)]).await;
    for photo in 0..32 {
        stage.upload(&format!("photo-{photo}"), mib(2)).await;
    }
    stage.expect_status("the leader knows the nodes", |status| status.repair.listened).await;

    // Each photo has two data chunks, so it gets 2 MiB of parity and costs 2.5 MiB of the budget.
    // Six disks send that in 13 s. Two orders per disk and heartbeat would take more than 20 s.
    expect_timely_conversion(stage, seconds(20)).await;
}

/// A cluster grows from one disk to three hosts without failing an upload.
async fn growth(stage: &Stage<'_>) {
    // Give the cluster a certificate issuer, so that new hosts can join.
    rotate_issuer(stage).await;
    init_with_one_disk(stage).await;
    grow_during_uploads(stage).await;
}
