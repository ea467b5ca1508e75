//! Scenarios about storage nodes that an operator drains, removes, or takes offline for
//! maintenance.

use super::space::{SOON, minutes};
use super::{ScriptedScenario, Stage, kib, scripted, seconds};
use crate::cluster::fault::FaultKind::{Crash, CutOff, EmptyDisk, PowerCut};
use crate::scenario::stage::Nodes::{Holder, Leader, Storage};
use crate::scenario::stage::classes::add_disks;
use dfs_core::placement::class::DiskClass;
use dfs_core::settings::SettingKey::{Replication, WarnIfShrunk};
use dfs_core::wire::metadata::Health;
use dfs_core::wire::metadata::NodeMode::{Active, Draining, Removed};
use dfs_core::wire::problem::ProblemKind::{ChunksOnOneHost, ChunksWithLastCopy};

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("drained", 3, 4, drained).shows(
            "A drain survives an election, and no file lacks a replica when the node is gone (88).",
        ),
        scripted("dead-node-removed", 1, 4, dead_node_removed).shows(
            "After a dead node is removed, the cluster no longer waits for it to free space (89).",
        ),
        scripted("removal-undone", 1, 6, removal_undone).shows(
            "Removed nodes keep their replicas, which count again when the removal is undone (89).",
        ),
        scripted("shrunk-to-one-disk", 1, 3, shrunk_to_one_disk)
            .shows("Removing dead nodes does not end the alarm about a last replica (52)."),
        scripted("shrunk-to-one-host", 1, 4, shrunk_to_one_host).begins_without_storage().shows(
            "A cluster stays degraded when its second host is removed, until that is accepted (180).",
        ),
        scripted("maintenance", 3, 4, maintenance).shows(
            "The replicas of a node in maintenance are replaced only after the maintenance \
             expires (90).",
        ),
        scripted("maintenance-and-failure", 3, 5, maintenance_and_failure).shows(
            "Maintenance does not delay the repair of chunks that have lost their majority (90).",
        ),
        scripted("drain-and-maintenance", 3, 5, drain_and_maintenance).shows(
            "A drain does not end while a chunk of the node lacks a replica elsewhere (88).",
        ),
        scripted("unreachable", 3, 4, unreachable)
            .shows("A storage node that others cannot reach is reported, and chosen last (92)."),
    ]
}

/// Drains a node across an election, and checks that wiping it afterwards loses no replica.
async fn drained(stage: &Stage<'_>) {
    stage.upload("a", kib(3000)).await;
    stage.expect_copies("a", 3).await;

    // Drain the first of the nodes that hold chunk 0 of the file.
    let node = stage.set_mode(Holder("a", 0, 0), Draining).await;
    stage.inject(PowerCut, Leader).await;
    stage.until_drained(node).await;
    stage.upload_many("later", 10, 100).await;

    // After the removal, three nodes are left, none is dead, and no chunk lacks a replica.
    stage.inject(EmptyDisk, node).await;
    stage.set_mode(node, Removed).await;
    stage
        .expect_status_for(minutes(1), "nothing is missing", |status| {
            (status.storage_nodes, status.storage_dead, status.repair.chunks_below) == (3, 0, 0)
        })
        .await;
    stage.expect_at_risk(&[]).await;
    stage.read_back("a").await;

    // Undo the removal, because the final checks need all nodes.
    stage.set_mode(node, Active).await;
}

/// Checks that freeing a deleted file waits for a dead node only until the node is removed.
async fn dead_node_removed(stage: &Stage<'_>) {
    stage.change_settings(SOON).await;
    stage.upload("a", kib(300)).await;

    let node = stage.inject(Crash, Holder("a", 0, 0)).await;
    stage.delete("a").await;
    stage.wait(minutes(20)).await;
    stage
        .expect_status("the list waits for the dead node", |status| {
            status.pending_deletion_bytes > 0
        })
        .await;

    stage.set_mode(node, Removed).await;
    stage
        .expect_status("nothing waits", |status| {
            (status.pending_deletion_bytes, status.storage_dead) == (0, 0)
        })
        .await;

    // The removed node must exit when it starts, both with its old data and with an empty disk.
    // `excuse` keeps this exit from failing the scenario.
    stage.recover(node).await;
    stage.excuse(node).await;
    stage.expect_exit(node, "was removed").await;

    stage.inject(EmptyDisk, node).await;
    stage.recover(node).await;
    stage.excuse(node).await;
    stage.expect_exit(node, "was removed").await;

    // Undo the removal, because the final checks need all nodes.
    stage.inject(EmptyDisk, node).await;
    stage.set_mode(node, Active).await;
}

/// Removes all three holders of a file, and checks that undoing this makes it readable again.
async fn removal_undone(stage: &Stage<'_>) {
    stage.upload("a", kib(300)).await;
    stage.expect_copies("a", 3).await;

    // Each removal drops a holder from the list, so the first holder is a new node each time.
    let mut holders = Vec::new();
    for _ in 0..3 {
        let node = stage.inject(Crash, Holder("a", 0, 0)).await;
        holders.push(stage.set_mode(node, Removed).await);
    }
    stage
        .expect_status("the file is unavailable", |status| status.repair.files_unavailable == 1)
        .await;
    stage.expect_at_risk(&["a"]).await;

    for node in holders {
        stage.set_mode(node, Active).await;
        stage.recover(node).await;
    }
    stage.wait(minutes(16)).await;
    stage.expect_at_risk(&[]).await;
    stage.read_back("a").await;
}

/// Removes two of a file's three holders after their deaths.
async fn shrunk_to_one_disk(stage: &Stage<'_>) {
    stage.upload("a", kib(100)).await;
    stage.expect_copies("a", 3).await;
    stage.change_settings(&[(Replication, 1)]).await;

    let nodes = [Storage(2), Storage(3)];
    for node in nodes {
        stage.inject(Crash, node).await;
    }
    stage.expect_status("one copy is left", |status| status.has(ChunksWithLastCopy)).await;

    for node in nodes {
        stage.set_mode(node, Removed).await;
    }
    stage
        .expect_status_for(seconds(20), "the alarm stays", |status| status.has(ChunksWithLastCopy))
        .await;

    for node in nodes {
        stage.set_mode(node, Active).await;
    }
    stage.change_settings(&[(Replication, 3)]).await;
}

/// Removes the second of two hosts. The first has enough disks for all replicas.
async fn shrunk_to_one_host(stage: &Stage<'_>) {
    add_disks(stage, DiskClass::Ssd, &[1, 1, 1, 2]).await;
    stage.upload("a", kib(100)).await;
    stage.expect_copies("a", 3).await;

    let node = stage.inject(Crash, Storage(4)).await;
    stage.expect_health(node, Health::Dead).await;
    stage.set_mode(node, Removed).await;
    stage.expect_repaired("a", 3, node).await;
    stage
        .expect_status("only the host is missing", |status| {
            status.repair.chunks_below == 0 && status.has(ChunksOnOneHost)
        })
        .await;

    stage.change_settings(&[(WarnIfShrunk, 0)]).await;
    stage.expect_status("the operator has accepted it", |status| status.is_healthy()).await;
    stage.set_mode(node, Active).await;
}

/// Checks that repair leaves a dead node's replicas alone until its maintenance expires.
async fn maintenance(stage: &Stage<'_>) {
    stage.upload("a", kib(300)).await;
    stage.expect_copies("a", 3).await;

    let node = stage.begin_maintenance(Holder("a", 0, 0), minutes(4)).await;
    stage.inject(PowerCut, node).await;
    stage.expect_health(node, Health::Dead).await;

    // All five chunks of the file lack a replica, but the maintenance still lasts.
    stage.wait(minutes(3)).await;
    stage
        .expect_status("nothing was copied", |status| {
            (status.repair.copies_made, status.repair.chunks_below) == (0, 5)
        })
        .await;

    // The maintenance expires a minute later, and repair begins.
    stage.expect_repaired("a", 3, node).await;
}

/// Checks that chunks with one of three replicas left are repaired even during a maintenance.
async fn maintenance_and_failure(stage: &Stage<'_>) {
    stage.upload("a", kib(300)).await;
    stage.expect_copies("a", 3).await;

    // Take two of the three replicas offline.
    for holder in [0, 1] {
        let node = stage.begin_maintenance(Holder("a", 0, holder), minutes(60)).await;
        stage.inject(PowerCut, node).await;
    }

    // The file has five chunks, and each needs one new replica.
    stage
        .expect_status("each chunk has a majority again", |status| status.repair.copies_made >= 5)
        .await;
}

/// Drains one holder of a file while another holder is offline for maintenance.
async fn drain_and_maintenance(stage: &Stage<'_>) {
    stage.upload("a", kib(300)).await;
    stage.expect_copies("a", 3).await;

    let offline_node = stage.begin_maintenance(Holder("a", 0, 0), minutes(3)).await;
    stage.inject(PowerCut, offline_node).await;
    stage.expect_health(offline_node, Health::Dead).await;

    let draining_node = stage.set_mode(Holder("a", 0, 1), Draining).await;
    stage.within(minutes(4)).until_drained(draining_node).await;

    // Once the drain is complete, losing the node must not put any file at risk.
    stage.inject(PowerCut, draining_node).await;
    stage.expect_health(draining_node, Health::Suspect).await;
    stage.within(seconds(1)).expect_at_risk(&[]).await;
}

/// Checks that a storage node that others cannot reach is reported, and that uploads avoid it.
async fn unreachable(stage: &Stage<'_>) {
    stage.inject(CutOff, Storage(2)).await;
    stage.expect_status("only this node is unreachable", |status| {
        matches!(&status.storage_troubled[..], [node] if node.address.node.0 == 2 && node.unreachable.is_some())
    }).await;

    // Each file gets its three replicas quickly only if it is not placed on node 2.
    for name in ["a", "b", "c", "d", "e", "f"] {
        stage.upload(name, 100).await;
        stage.within(seconds(5)).expect_copies(name, 3).await;
    }

    stage.recover(Storage(2)).await;
    stage.expect_status("all nodes are well", |status| status.storage_troubled.is_empty()).await;
}
