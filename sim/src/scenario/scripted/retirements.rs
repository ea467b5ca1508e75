//! Scenarios about suspended clients, and about retiring storage nodes that are still in use.

use super::space::{SOON, minutes};
use super::{ScriptedScenario, Stage, kib, scripted, seconds};
use crate::cluster::fault::FaultKind::{Crash, EmptyDisk};
use crate::scenario::stage::Nodes::{self, AllStorage, Holder, Storage};
use crate::scenario::stage::retirement::{
    ask_for_maintenance, expect_drain_blocked_by, fall_asleep, finish_upload, hold_upload, wake,
};
use dfs_core::wire::metadata::Health;
use dfs_core::wire::metadata::NodeMode::{self, Active, Draining, Removed};

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("client-outsleeps-records", 1, 3, client_outsleeps_records).shows(
            "No request runs twice, even if its client retries after all records of it have \
             expired (20).",
        ),
        scripted("idle-upload-drained", 3, 6, idle_upload_drained).shows(
            "Drains move the chunks of an idle upload without waiting for it, and it succeeds \
             later (88).",
        ),
        scripted("commit-gets-copies", 3, 6, commit_gets_copies).shows(
            "A commit whose chunks have one replica left waits for repair, and succeeds (22).",
        ),
        scripted("drain-with-many-copies", 3, 4, drain_with_many_copies).shows(
            "A drain names the files that need too many replicas. Deleted files and uploads do \
             not block it (88).",
        ),
        scripted("maintenance-refused", 3, 5, maintenance_refused)
            .shows("A maintenance is refused if chunks or writes would be unavailable (90)."),
    ]
}

const FIRST_THREE: [Nodes; 3] = [Storage(1), Storage(2), Storage(3)];
const LAST_THREE: [Nodes; 3] = [Storage(4), Storage(5), Storage(6)];

async fn set_modes(stage: &Stage<'_>, nodes: &[Nodes], mode: NodeMode) {
    for node in nodes {
        stage.set_mode(*node, mode).await;
    }
}

/// Checks that no request runs twice if a suspended client retries after the cluster has forgotten
/// its results.
async fn client_outsleeps_records(stage: &Stage<'_>) {
    stage.change_settings(SOON).await;
    let sleeper = fall_asleep(stage).await;

    // While the client is suspended, the stored results of its requests expire.
    stage.wait(minutes(18)).await;
    stage
        .expect_status("all is freed", |status| {
            status.restorable_bytes + status.pending_deletion_bytes == 0
        })
        .await;

    wake(stage, sleeper).await;
}

/// Retires all nodes that hold an idle upload's chunks, and checks that the upload still succeeds.
async fn idle_upload_drained(stage: &Stage<'_>) {
    // Drain the last three nodes, so that the upload is placed on the first three.
    set_modes(stage, &LAST_THREE, Draining).await;
    stage.wait(seconds(30)).await;
    // The upload pauses after 350 of its 480 KiB.
    let upload = hold_upload(stage, "a", kib(350), kib(480)).await;
    set_modes(stage, &LAST_THREE, Active).await;

    for node in FIRST_THREE {
        stage.set_mode(node, Draining).await;
        stage.within(seconds(30)).until_drained(node).await;
        stage.inject(EmptyDisk, node).await;
        stage.set_mode(node, Removed).await;
    }

    finish_upload(stage, upload).await;
    stage.expect_copies("a", 3).await;
    set_modes(stage, &FIRST_THREE, Active).await;
}

/// Checks that open uploads can still commit after two of their three nodes lose their disks.
async fn commit_gets_copies(stage: &Stage<'_>) {
    // Drain the last three nodes, so that the uploads are placed on the first three.
    set_modes(stage, &LAST_THREE, Draining).await;

    // Upload `a` pauses after 350 of its 480 KiB, and `b` pauses after its last byte.
    // The primaries lose their disks before they have reported all chunks of the second upload.
    let partly_sent = hold_upload(stage, "a", kib(350), kib(480)).await;
    let fully_sent = hold_upload(stage, "b", kib(320), kib(320)).await;
    for node in [Storage(1), Storage(2)] {
        stage.inject(EmptyDisk, node).await;
    }

    set_modes(stage, &LAST_THREE, Active).await;
    stage.set_mode(Storage(1), Removed).await;
    stage.recover(Storage(2)).await;
    stage.expect_events(&["storage-2 started with a different data directory"]).await;

    finish_upload(stage, fully_sent).await;
    finish_upload(stage, partly_sent).await;
    stage.set_mode(Storage(1), Active).await;
}

/// Drains one of four nodes while files in various states ask for four replicas.
async fn drain_with_many_copies(stage: &Stage<'_>) {
    // A replaced copy in the trash asks for four replicas of chunks that a live file shares.
    stage.upload("shared", kib(100)).await;
    stage.copy("shared", "deleted-copy").await;
    stage.set_replication("deleted-copy", 4).await;
    stage.expect_copies("shared", 4).await;
    stage.copy("shared", "deleted-copy").await;

    // Create a deleted, a replaced, a live and an unfinished file, each with four replicas.
    stage.upload("wide/first", 0).await;
    stage.set_replication("wide", 4).await;
    for name in ["wide/deleted", "wide/replaced", "wide/live"] {
        stage.upload(name, kib(100)).await;
    }
    stage.delete("wide/deleted").await;
    stage.overwrite("wide/replaced", 0).await;
    let upload = hold_upload(stage, "wide/open", kib(150), kib(150)).await;

    // Only the live file may block the drain.
    let node = stage.set_mode(Storage(4), Draining).await;
    stage.wait(seconds(5)).await;
    expect_drain_blocked_by(stage, node, &["wide/live"]).await;

    stage.set_replication("wide/live", 3).await;
    stage.within(seconds(30)).until_drained(node).await;

    stage.inject(EmptyDisk, node).await;
    stage.set_mode(node, Removed).await;
    stage.wait(seconds(45)).await;
    stage.expect_status("no copy is missing", |status| status.repair.chunks_below == 0).await;

    finish_upload(stage, upload).await;
    stage.set_mode(node, Active).await;
}

/// Checks that a maintenance is refused if it would block writes or make a chunk unreadable.
///
/// `ask_for_maintenance` takes the nodes that ask, how many of them may succeed, and the error text
/// that the others must get.
async fn maintenance_refused(stage: &Stage<'_>) {
    let blocks_writes = Some("a write needs");
    let blocks_reads = Some("no copy on a node");
    let all_nodes = [1, 2, 3, 4, 5].map(Storage);

    // Writes need two of the five nodes.
    for node in &all_nodes[..3] {
        ask_for_maintenance(stage, *node, 1, None).await;
    }
    ask_for_maintenance(stage, Storage(4), 0, blocks_writes).await;
    set_modes(stage, &all_nodes, Active).await;

    ask_for_maintenance(stage, AllStorage, 3, blocks_writes).await;
    set_modes(stage, &all_nodes, Active).await;

    // Each chunk must keep one available replica.
    stage.upload("a", kib(100)).await;
    stage.expect_copies("a", 3).await;
    ask_for_maintenance(stage, Holder("a", 0, 0), 1, None).await;
    ask_for_maintenance(stage, Holder("a", 0, 1), 1, None).await;
    ask_for_maintenance(stage, Holder("a", 0, 2), 0, blocks_reads).await;
    set_modes(stage, &all_nodes, Active).await;
    stage.delete("a").await;

    // Dead and draining nodes do not count as available for writes.
    stage.inject(Crash, Storage(1)).await;
    stage.expect_health(Storage(1), Health::Dead).await;
    stage.set_mode(Storage(2), Draining).await;
    ask_for_maintenance(stage, Storage(3), 1, None).await;
    ask_for_maintenance(stage, Storage(4), 0, blocks_writes).await;
    // Node 1 is dead already, so its maintenance takes nothing away.
    ask_for_maintenance(stage, Storage(1), 1, None).await;
    set_modes(stage, &all_nodes, Active).await;
}
