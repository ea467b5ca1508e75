//! Scenarios about the repair of many small chunks, and how it shares the hosts with clients.

use super::{ScriptedScenario, Stage, scripted, seconds};
use crate::cluster::fault::FaultKind::{EmptyDisk, PowerCut};
use crate::scenario::stage::Nodes::{self, AllMetadata, AllStorage, Holder, NonHolder, Storage};
use crate::scenario::stage::cost::add_background_files;
use crate::scenario::stage::repair_cost::{
    add_large_chunk, delay_disks, expect_copies_per_step, expect_no_failed_heartbeats,
    expect_repair_speed, measure_repair, with_clients,
};
use dfs_core::settings::SettingKey::{
    HeartbeatIntervalMs, HostRepairDelayMs, RebalanceMinMib, RepairShare,
};
use dfs_core::wire::metadata::{NodeMode, RepairSummary};

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("budget-repair", 1, 8, budget_repair)
            .shows("The small chunks of a dead host share orders, streams, syncs and log entries.")
            .nodes_per_host(2),
        scripted("budget-moves", 1, 4, budget_moves)
            .shows("Drains and rebalancing move small chunks in batches."),
        scripted("throttled-repair", 1, 3, throttled_repair).shows(
            "Repair slows down for clients and still finishes, unless chunks have one replica \
             left (46).",
        ),
        scripted("bad-chunks-in-order", 1, 3, bad_chunks_in_order)
            .shows("Damaged and unreadable chunks do not delay the others of their order (48)."),
        scripted("repair-with-narrow-leader", 1, 6, repair_with_narrow_leader)
            .shows("Heartbeats full of orders and receipts pass a slow link to the leader."),
        scripted("repair-to-slow-disk", 1, 4, repair_to_slow_disk)
            .shows("A source waits for a target that is still reading its new replicas back."),
        scripted("repair-from-slow-disk", 1, 4, repair_from_slow_disk)
            .shows("A source may take any time to read a chunk, as long as its disk delivers."),
    ]
}

fn has_all_replicas(repair: &RepairSummary) -> bool {
    repair.swept.is_some() && repair.chunks_below == 0 && repair.copies_under_way == 0
}

/// Replaces the disks of these storage nodes with empty ones.
async fn replace_disks(stage: &Stage<'_>, nodes: &[u64]) {
    for node in nodes {
        stage.inject(EmptyDisk, Storage(*node)).await;
    }
    stage.recover_all().await;
    stage.expect_status("replicas are missing", |status| status.repair.chunks_below > 100).await;
}

async fn budget_repair(stage: &Stage<'_>) {
    stage.change_settings(&[(HostRepairDelayMs, 0)]).await;
    add_background_files(stage, 0..800).await;
    stage.until_healthy().await;

    stage.inject(PowerCut, Storage(7)).await;
    stage.inject(PowerCut, Storage(8)).await;
    stage.wait(seconds(25)).await;

    // The entries include those of the verifications, of which each copy causes two.
    let is_verified = |repair: &RepairSummary| {
        has_all_replicas(repair) && repair.copies_made > 500 && repair.verifies_under_way == 0
    };
    let cost = measure_repair(stage, "the host is repaired", is_verified).await;
    expect_copies_per_step(stage, cost, 20).await;
}

async fn budget_moves(stage: &Stage<'_>) {
    stage.change_settings(&[(RebalanceMinMib, 0)]).await;
    add_background_files(stage, 0..800).await;
    stage.until_healthy().await;

    stage.set_mode(Storage(4), NodeMode::Draining).await;
    let cost =
        measure_repair(stage, "the node is drained", |repair| repair.copies_made > 500).await;
    expect_copies_per_step(stage, cost, 20).await;

    // An empty disk joins in its place.
    stage.wait(seconds(5)).await;
    stage.inject(EmptyDisk, Storage(4)).await;
    stage.recover_all().await;
    stage.set_mode(Storage(4), NodeMode::Active).await;
    let has_moved =
        |repair: &RepairSummary| repair.balance.moves > 200 && repair.copies_under_way == 0;
    let cost = measure_repair(stage, "the disks are rebalanced", has_moved).await;
    expect_copies_per_step(stage, cost, 10).await;
}

async fn throttled_repair(stage: &Stage<'_>) {
    // Simulated nodes need no CPU time, so only a tiny share makes the pauses stand out.
    stage.change_settings(&[(RepairShare, 1), (HeartbeatIntervalMs, 1000)]).await;
    add_background_files(stage, 0..1200).await;
    stage.wait(seconds(30)).await;

    replace_disks(stage, &[3]).await;
    let idle = measure_repair(stage, "repair without clients", has_all_replicas).await;
    stage.wait(seconds(5)).await;

    let repair = async {
        replace_disks(stage, &[3]).await;
        measure_repair(stage, "repair with clients", has_all_replicas).await
    };
    let throttled = with_clients(stage, repair).await;
    expect_repair_speed(stage, throttled, idle, 1..40).await;
    stage.until_healthy().await;

    let repair = async {
        replace_disks(stage, &[2, 3]).await;
        let has_second_replicas = |repair: &RepairSummary| repair.lacking.0[1] == 0;
        measure_repair(stage, "urgent repair with clients", has_second_replicas).await
    };
    let urgent = with_clients(stage, repair).await;
    expect_repair_speed(stage, urgent, idle, 50..1000).await;
}

async fn bad_chunks_in_order(stage: &Stage<'_>) {
    stage.upload_many("small", 120, 1000).await;
    stage.wait(seconds(30)).await;

    // Each source gets bad replicas of six chunks. It is chosen for about half of them.
    for number in 0..6 {
        let node = Storage(1 + number % 2);
        stage.flip_bit(&format!("small/{}", 10 * number), 0, node).await;
        stage.break_sector(&format!("small/{}", 10 * number + 61), 0, node).await;
    }

    // A node that has failed with a chunk is avoided for a minute.
    replace_disks(stage, &[3]).await;
    let has_copied_all = |repair: &RepairSummary| repair.copies_made >= 120;
    let cost = measure_repair(&stage.within(seconds(15)), "all are copied", has_copied_all).await;
    expect_copies_per_step(stage, cost, 4).await;

    // Read from the new disk alone.
    stage.inject(PowerCut, Storage(1)).await;
    stage.inject(PowerCut, Storage(2)).await;
    for number in [0, 1, 10, 61, 71, 119] {
        stage.read_back(&format!("small/{number}")).await;
    }
}

async fn repair_with_narrow_leader(stage: &Stage<'_>) {
    stage.change_settings(&[(HostRepairDelayMs, 0)]).await;
    add_background_files(stage, 0..5000).await;
    stage.until_healthy().await;

    stage.inject(PowerCut, Storage(6)).await;
    // Each node gets as much of the link as one of ten nodes gets of 1 Mbit/s.
    stage.narrow_link(AllMetadata, 500).await;
    stage.wait(seconds(25)).await;

    let is_repaired = |repair: &RepairSummary| has_all_replicas(repair) && repair.copies_made > 500;
    let cost = measure_repair(stage, "the host is repaired", is_repaired).await;
    expect_no_failed_heartbeats(stage, cost).await;
}

async fn repair_to_slow_disk(stage: &Stage<'_>) {
    repair_with_slow_disks(stage, NonHolder("a")).await;
}

async fn repair_from_slow_disk(stage: &Stage<'_>) {
    repair_with_slow_disks(stage, AllStorage).await;
}

async fn repair_with_slow_disks(stage: &Stage<'_>, slow_nodes: Nodes) {
    add_large_chunk(stage, "a").await;
    stage.wait(seconds(30)).await;

    // The chunk has eight pieces, so reading it takes over 30 s.
    delay_disks(stage, slow_nodes, 4000).await;
    stage.inject(PowerCut, Holder("a", 0, 0)).await;

    // The node is dead after 30 s. Reading, writing and reading back take up to 50 s each.
    stage.wait(seconds(200)).await;
    let is_copied = |repair: &RepairSummary| repair.copies_made == 1 && repair.orders_failed == 0;
    stage.expect_status("the first order succeeds", |status| is_copied(&status.repair)).await;
    delay_disks(stage, AllStorage, 0).await;
}
