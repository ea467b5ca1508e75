//! Scenarios about disks that lose power, are full, or fail.

use super::{ScriptedScenario, Stage, kib, milliseconds, scripted, seconds};
use crate::cluster::fault::FaultKind::{
    Crash, DamagedStores, DeletedFiles, EmptyDisk, FailingSync, FullDisk, OlderDisk, PowerCut,
    SlowDisk,
};
use crate::scenario::stage::Nodes::{AllMetadata, AllStorage, Follower, Holder, Leader, Storage};

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("power-lost", 3, 3, power_lost).shows(
            "A storage node loses power at any moment of an upload: acknowledged files are whole \
             (54).",
        ),
        scripted("power-lost-everywhere", 3, 3, power_lost_everywhere).shows(
            "All nodes lose power at any moment of an upload or a delete: older files are whole \
             (54).",
        ),
        scripted("full-disk", 3, 4, full_disk)
            .shows("A node whose disk is full accepts no new chunk, and the other nodes do (55)."),
        scripted("full-disks", 3, 3, full_disks)
            .shows("Nodes with full disks refuse uploads early, serve reads, and recover (55)."),
        scripted("full-before-it-joins", 3, 4, full_before_it_joins).shows(
            "A new node whose disk is full joins the cluster once there is free space (55).",
        ),
        scripted("failed-sync", 3, 4, failed_sync).shows(
            "A node whose fsync fails exits with the reason, and acknowledges nothing more (56).",
        ),
        scripted("failed-sync-forgotten", 3, 3, failed_sync_forgotten).shows(
            "After a restart, a node does not count data as durable whose fsync failed (56).",
        ),
        scripted("failed-log", 3, 3, failed_log).shows(
            "A metadata node whose log fails exits with the reason, and the others continue (56).",
        ),
        scripted("log-behind-the-state", 3, 3, log_behind_the_state).shows(
            "A log that lost entries to a failed fsync is cut only as far as the state is durable \
             (33, 56).",
        ),
        scripted("older-disk", 3, 3, older_disk)
            .shows("No file is lost if a node returns with an older copy of its disk (26)."),
        scripted("deleted-files", 3, 3, deleted_files).shows(
            "A node whose directory is emptied exits, whether it is idle or busy, and no file is \
             lost (57).",
        ),
        scripted("damaged-stores", 3, 3, damaged_stores)
            .shows(
                "Nodes restore key-value stores that do not open, from the Raft log and from \
                 chunks (71).",
            )
            .snapshots_every(100),
    ]
}

/// Nodes exit when their directories are emptied. The fault itself checks that they do.
async fn deleted_files(stage: &Stage<'_>) {
    stage.upload("before", kib(300)).await;

    for (name, nodes) in [("a", Storage(1)), ("b", Follower), ("c", Leader)] {
        for is_busy in [false, true] {
            let uploads = is_busy.then(|| stage.upload_many(name, 6, kib(100)).spawn());
            let node = stage.inject(DeletedFiles, nodes).await;
            stage.expect_status("a node is missing", |status| !status.is_healthy()).await;
            if let Some(uploads) = uploads {
                uploads.await;
            }

            stage.recover(node).await;
            stage.until_healthy().await;
        }
    }
    stage.read_back("before").await;
}

/// Nodes rebuild damaged key-value stores from the Raft log or from their chunk files.
async fn damaged_stores(stage: &Stage<'_>) {
    stage.upload("a", kib(300)).await;
    stage.inject(DamagedStores, AllMetadata).await;
    stage.recover(AllMetadata).await;
    stage.read_back("a").await;

    // Grow the log, so that the next restart needs a Raft snapshot and the entries after it.
    stage.churn("churn", 120).await;
    stage.upload("b", kib(300)).await;
    stage.inject(DamagedStores, AllMetadata).await;
    stage.recover(AllMetadata).await;

    stage.inject(DamagedStores, AllStorage).await;
    stage.recover(AllStorage).await;
    stage.until_healthy().await;

    stage.read_back("a").await;
    stage.read_back("b").await;
}

/// No file is lost when a storage node returns with an older image of its disk.
async fn older_disk(stage: &Stage<'_>) {
    stage.upload("a", kib(300)).await;
    stage.expect_copies("a", 3).await;
    stage.snapshot(Storage(1)).await;

    stage.upload("b", kib(300)).await;
    stage.expect_copies("b", 3).await;

    // Roll the disk back to before `b` was written.
    stage.inject(OlderDisk, Storage(1)).await;
    stage.recover(Storage(1)).await;
    stage.until_healthy().await;
    stage.read_back("b").await;

    // With node 2 down, a write quorum needs the node that was rolled back.
    stage.inject(PowerCut, Storage(2)).await;
    stage.read_back("a").await;
    stage.read_back("b").await;
    stage.upload("c", kib(300)).await;
    stage.read_back("c").await;
}

/// File names, each with the delay from the start of its upload to a fault, in milliseconds.
const FAULT_DELAYS: [(&str, u64); 8] =
    [("a", 2), ("b", 5), ("c", 8), ("d", 11), ("e", 15), ("f", 20), ("g", 30), ("h", 50)];

/// Uploads survive a storage node's power cut at various moments.
async fn power_lost(stage: &Stage<'_>) {
    for (name, delay_ms) in FAULT_DELAYS {
        upload_despite_power_cut(stage, name, kib(130), delay_ms).await;
    }
}

/// Uploads a file, and cuts a storage node's power `delay_ms` after the upload starts.
async fn upload_despite_power_cut(
    stage: &Stage<'_>,
    name: &'static str,
    bytes: u64,
    delay_ms: u64,
) {
    let upload = stage.upload(name, bytes).spawn();
    stage.wait(milliseconds(delay_ms)).await;
    stage.inject(PowerCut, Storage(1)).await;
    upload.await;

    stage.recover(Storage(1)).await;
    stage.until_healthy().await;
    stage.read_back(name).await;
}

/// An existing file survives cluster-wide power cuts during uploads and deletes of other files.
async fn power_lost_everywhere(stage: &Stage<'_>) {
    stage.upload("kept", kib(300)).await;

    // The interrupted operations may succeed or fail: `ended` accepts any outcome.
    for (name, delay_ms) in FAULT_DELAYS {
        let upload = stage.upload(name, kib(130)).spawn();
        stage.wait(milliseconds(delay_ms)).await;
        stage.blackout().await;
        stage.recover_all().await;
        upload.ended().await;
        stage.until_healthy().await;

        let delete = stage.delete(name).spawn();
        stage.wait(milliseconds(delay_ms / 4)).await;
        stage.blackout().await;
        stage.recover_all().await;
        delete.ended().await;
        stage.until_healthy().await;

        stage.read_back("kept").await;
    }
}

/// Uploads still get three replicas while one of four storage nodes has a full disk.
async fn full_disk(stage: &Stage<'_>) {
    stage.upload("before", kib(300)).await;

    // Fill the disk of the first node that holds chunk 0.
    let node = stage.inject(FullDisk, Holder("before", 0, 0)).await;
    stage.wait(seconds(5)).await;

    stage.upload("a", kib(300)).await;
    stage.expect_copies("a", 3).await;
    stage.read_back("a").await;
    stage.read_back("before").await;

    stage.recover(node).await;
    stage.upload("b", kib(300)).await;
}

/// With all disks full, uploads of data are refused, but reads, deletes and empty files work.
async fn full_disks(stage: &Stage<'_>) {
    stage.upload("before", kib(300)).await;

    stage.inject(FullDisk, AllStorage).await;
    stage.wait(seconds(5)).await;

    let upload = stage.within(seconds(10)).upload("a", kib(300));
    upload.refused("the disks are full").await;
    stage.read_back("before").await;
    stage.upload("empty", 0).await;
    stage.delete("before").await;

    stage.recover(AllStorage).await;
    stage.wait(seconds(5)).await;
    stage.upload("a", kib(300)).await;
    stage.read_back("a").await;
}

/// A wiped storage node whose disk is full rejoins the cluster once it has free space.
async fn full_before_it_joins(stage: &Stage<'_>) {
    stage.upload("before", kib(300)).await;

    stage.inject(EmptyDisk, Storage(4)).await;
    stage.recover(Storage(4)).await;
    stage.inject(FullDisk, Storage(4)).await;
    stage.wait(seconds(20)).await;
    stage.read_back("before").await;

    stage.recover(Storage(4)).await;
    stage.until_healthy().await;
    stage.upload("a", kib(300)).await;
    stage.read_back("a").await;
}

/// A storage node whose fsync fails exits with the reason, and no file is lost.
async fn failed_sync(stage: &Stage<'_>) {
    stage.upload("before", kib(300)).await;

    // Break the disk of the first node that holds chunk 0.
    let node = stage.inject(FailingSync, Holder("before", 0, 0)).await;
    stage.upload("a", kib(300)).await;

    // Upload enough files that one reaches the failing node: each uses only three of the four.
    stage.upload_many("many", 12, 100).await;
    stage.expect_exit(node, "the disk failed; the store no longer accepts requests").await;
    stage.read_back("a").await;

    stage.recover(node).await;
    stage.until_healthy().await;
    stage.read_back("before").await;
}

/// After a restart, a node does not treat data whose fsync failed as durable.
async fn failed_sync_forgotten(stage: &Stage<'_>) {
    stage.upload("before", kib(100)).await;

    stage.inject(FailingSync, Storage(2)).await;
    stage.upload("a", kib(500)).await;
    stage.expect_exit(Storage(2), "the disk failed; the store no longer accepts requests").await;

    // A crash keeps the page cache, so the data whose fsync failed may still look intact.
    stage.inject(Crash, Storage(2)).await;
    stage.recover(Storage(2)).await;
    stage.until_healthy().await;

    // A power cut then discards that data, so a replica that was wrongly counted would be missing.
    stage.inject(PowerCut, Storage(2)).await;
    stage.recover(Storage(2)).await;
    stage.until_healthy().await;
    stage.read_back("a").await;
}

/// A follower keeps its Raft log if it applied an entry that a failed fsync then lost.
///
/// `churn` adds log entries. The log number would change if the node had to start a new log.
async fn log_behind_the_state(stage: &Stage<'_>) {
    stage.churn("churn", 16).await;

    // Repeat the steps, because only sometimes does the node apply its last log entry before that
    // entry's fsync fails.
    for _ in 0..8 {
        let follower = stage.inject(SlowDisk, Follower).await;
        let log_number = stage.log_number(follower).await;
        stage.inject(FailingSync, follower).await;
        stage.churn("churn", 4).await;
        stage.expect_exit(follower, "the Raft engine stopped").await;

        stage.recover(follower).await;
        stage.churn("churn", 4).await;

        stage.inject(PowerCut, follower).await;
        stage.recover(follower).await;
        stage.until_healthy().await;
        stage.expect_log_number(follower, log_number).await;
    }
}

/// A metadata node whose log cannot be synced exits, and the others keep serving.
async fn failed_log(stage: &Stage<'_>) {
    stage.upload("before", kib(100)).await;

    let follower = stage.inject(FailingSync, Follower).await;
    stage.upload("a", kib(100)).await;
    stage.expect_exit(follower, "the Raft engine stopped").await;
    stage.recover(follower).await;
    stage.until_healthy().await;

    let old_leader = stage.inject(FailingSync, Leader).await;
    stage.upload("b", kib(100)).await;
    stage.expect_exit(old_leader, "the Raft engine stopped").await;

    stage.read_back("before").await;
    stage.read_back("a").await;
}
