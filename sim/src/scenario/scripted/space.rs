//! Scenarios about reclaiming the space of deleted files and unfinished uploads.
//!
//! They wait for many virtual minutes, in which Raft's heartbeats would take most of the CPU time.
//! So those about storage nodes alone have one metadata node.

use super::{ScriptedScenario, Stage, kib, mib, milliseconds, scripted};
use crate::cluster::fault::FaultKind::{Crash, OlderDisk, PowerCut};
use crate::scenario::stage::Nodes::{AllStorage, Holder, Leader, Metadata, Storage};
use crate::scenario::stage::trash::{
    expect_loss_after, expect_trash, expect_trash_times_to_hold, fill_disks,
};
use dfs_client::VerificationReport;
use dfs_core::limit::INVENTORY_PAGE_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::settings::SettingKey;
use dfs_core::settings::SettingKey::{
    BackupIntervalMs, DeleteGraceMs, ScrubPeriodMs, UploadExpiryMs,
};
use dfs_core::wire::metadata::NodeMode;
use dfs_core::wire::problem::Problem;
use std::time::Duration;

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("space-returns", 3, 3, space_returns).shows(
            "The space of deleted files, replaced files and unfinished uploads is reclaimed (51).",
        ),
        scripted("space-returns-everywhere", 1, 3, space_returns_everywhere).shows(
            "A storage node that was offline when files were deleted frees their space when it \
             returns (51).",
        ),
        scripted("left-over-chunks", 1, 3, left_over_chunks)
            .shows("A disk that returns after its files were freed loses their chunks (51)."),
        scripted("space-is-reused", 1, 3, space_is_reused).shows(
            "A cluster that stores and deletes many times its capacity does not stay full (51).",
        ),
        scripted("freed-early", 1, 3, freed_early).shows(
            "A deleted file is freed before its grace period ends if the disks are full (51).",
        ),
        scripted("trash-times-hold", 1, 3, trash_times_hold).shows(
            "On nearly full disks, a deleted file stays for as long as the trash says, and \
             `status` and an event report early freeing (51).",
        ),
        scripted("only-needed-trash-goes", 1, 3, only_needed_trash_goes).shows(
            "Nearly full disks lose only the oldest deleted files that make enough space (51).",
        ),
        scripted("write-waits-for-trash", 3, 3, write_waits_for_trash).shows(
            "The space of a deleted file is available at once, and a write waits for it (51).",
        ),
        scripted("space-returns-without-holes", 1, 3, space_returns_without_holes)
            .shows("Space is also reclaimed on file systems that cannot punch holes (51)."),
        scripted("surplus-copies", 1, 4, surplus_copies).shows(
            "A storage node that returns after its replicas were replaced deletes its own (41).",
        ),
        scripted("counted-surplus", 1, 4, counted_surplus).shows(
            "A surplus replica stops counting before it is deleted, and only if the other \
             replicas are alive (41).",
        ),
        scripted("copy-outlives-original", 1, 3, copy_outlives_original)
            .shows("A copy of a file keeps the shared chunks when the original is freed (85)."),
        scripted("quarantine", 3, 3, quarantine)
            .shows("If a metadata recovery loses a file, its chunks are kept and reported (72)."),
        scripted("missing-copies", 1, 3, missing_copies).shows(
            "Chunks that are missing on the disk of a storage node are noticed, and copied again \
             (41).",
        ),
        scripted("scrubbed", 1, 3, scrubbed).shows(
            "Scrubbing finds a damaged replica that no client reads, and repair replaces it (48).",
        ),
        scripted("deleted-while-verified", 1, 3, deleted_while_verified).shows(
            "Verification reports no missing replicas for a file that was freed meanwhile (87).",
        ),
        scripted("space-after-backup", 1, 3, space_after_backup).shows(
            "Chunks are deleted only when a backup of the metadata lists them as freed (51).",
        ),
        scripted("purged", 3, 3, purged).shows(
            "The space of a purged file is reclaimed within five minutes, on an idle or a full \
             cluster (51).",
        ),
    ]
}

const MINUTE_MS: u64 = 60_000;

/// Settings that free space as soon as possible: the shortest grace period, and frequent backups.
pub const SOON: &[(SettingKey, u64)] = &[
    (DeleteGraceMs, 15 * MINUTE_MS),
    (UploadExpiryMs, 15 * MINUTE_MS),
    (BackupIntervalMs, MINUTE_MS),
];

pub(super) const fn minutes(count: u64) -> Duration {
    Duration::from_secs(60 * count)
}

/// Checks that deleted, replaced and unfinished files are freed, but only after 15 minutes.
async fn space_returns(stage: &Stage<'_>) {
    stage.change_settings(SOON).await;
    stage.upload("kept", kib(300)).await;
    stage.upload("deleted", kib(300)).await;
    stage.upload("replaced", kib(300)).await;
    stage.abandon_upload("unfinished", mib(3), milliseconds(150)).ended().await;
    stage.expect_status("an upload is open", |status| status.open_uploads == 1).await;

    stage.overwrite("replaced", kib(60)).await;
    stage.delete("deleted").await;
    stage.expect_copies("kept", 3).await;
    stage.wait(minutes(14)).await;
    stage
        .expect_status("deleted files can be restored", |status| {
            status.restorable_bytes == 2 * kib(300)
        })
        .await;

    // Kill the leader. The next one must finish freeing the space.
    let old_leader = stage.inject(PowerCut, Leader).await;
    stage.wait(minutes(8)).await;
    stage.recover(old_leader).await;
    stage.wait(minutes(14)).await;
    stage.expect_status("the upload has expired", |status| status.open_uploads == 0).await;

    // `kept` has five chunks, and the new version of `replaced` has one.
    stage.expect_chunk_count(AllStorage, 6).await;
    stage
        .expect_status("nothing is left to free", |status| {
            (status.restorable_bytes, status.pending_deletion_bytes) == (0, 0)
        })
        .await;

    stage.read_back("kept").await;
    stage.read_back("replaced").await;
}

/// Checks that a node that was down during a deletion frees the chunks when it returns.
///
/// Each file has five chunks, and each node stores all of them.
async fn space_returns_everywhere(stage: &Stage<'_>) {
    stage.change_settings(SOON).await;
    stage.upload("kept", kib(300)).await;
    stage.upload("deleted", kib(300)).await;
    stage.expect_copies("deleted", 3).await;

    stage.inject(Crash, Storage(1)).await;
    stage.delete("deleted").await;
    stage.wait(minutes(20)).await;
    stage.expect_chunk_count(Storage(2), 5).await;

    stage.recover(Storage(1)).await;
    stage.expect_chunk_count(Storage(1), 5).await;
    stage
        .expect_status("nothing is left to free", |status| status.pending_deletion_bytes == 0)
        .await;

    stage.until_healthy().await;
    stage.read_back("kept").await;
}

/// Checks that a node restored from an old disk image deletes the chunks freed since then.
///
/// Each file has five chunks, and each node stores all of them.
async fn left_over_chunks(stage: &Stage<'_>) {
    stage.change_settings(SOON).await;
    stage.upload("kept", kib(300)).await;
    stage.upload("deleted", kib(300)).await;
    stage.expect_copies("deleted", 3).await;
    stage.snapshot(Storage(1)).await;

    stage.delete("deleted").await;
    stage.wait(minutes(22)).await;
    stage.expect_chunk_count(AllStorage, 5).await;
    stage
        .expect_status("the list of freed content is empty", |status| {
            status.pending_deletion_bytes == 0
        })
        .await;

    // The old disk image brings the freed chunks back, and the node must delete them again.
    stage.inject(OlderDisk, Storage(1)).await;
    stage.recover(Storage(1)).await;
    stage.expect_chunk_count(Storage(1), 10).await;
    stage.wait(minutes(16)).await;
    stage.expect_chunk_count(Storage(1), 5).await;

    stage.until_healthy().await;
    stage.read_back("kept").await;
}

/// Checks that repeated uploads and deletions on small disks never leave the cluster full.
async fn space_is_reused(stage: &Stage<'_>) {
    // A file takes 10 MiB, and a disk is full below 4 MiB. So one file fits, and a second does not.
    stage.leave_space(AllStorage, mib(15)).await;
    // Expire uploads soon, because an upload that runs out of space leaves its chunks behind.
    stage.change_settings(&[(UploadExpiryMs, 15 * MINUTE_MS)]).await;

    // In total, upload thirteen times the free space.
    for _ in 0..22 {
        stage.upload_when_there_is_space("a", mib(9)).within(minutes(61)).await;
        stage.delete("a").await;
    }

    stage.change_settings(SOON).await;
    stage.wait(minutes(25)).await;
    stage.expect_chunk_count(AllStorage, 0).await;
    stage.expect_no_segments(AllStorage).await;
}

/// Checks that nearly full disks make the cluster free a deleted file before its grace period ends.
async fn freed_early(stage: &Stage<'_>) {
    stage.leave_space(AllStorage, mib(12)).await;
    stage.upload("a", mib(1)).await;
    stage.delete("a").await;

    stage.wait(minutes(22)).await;
    stage.expect_chunk_count(AllStorage, 0).await;
}

/// Deletes four files of 2 MiB, and leaves each disk 3 MiB less than the leader wants to be free.
///
/// The oldest item in the trash is `shared`, whose bytes a copy still uses.
async fn delete_on_nearly_full_disks(stage: &Stage<'_>) {
    stage.upload("shared", kib(300)).await;
    stage.copy("shared", "copy").await;
    stage.delete("shared").await;

    for name in ["d", "c", "b", "a"] {
        stage.upload(name, mib(2)).await;
        stage.expect_copies(name, 3).await;
        stage.delete(name).await;
    }

    // Let all files reach the minimum age at once, as after `rm -r`.
    stage.wait(minutes(15)).await;
    fill_disks(stage, mib(61)).await;
}

/// Checks that the trash promises no more time than it keeps a file, and reports early freeing.
async fn trash_times_hold(stage: &Stage<'_>) {
    stage.upload("a", mib(1)).await;
    fill_disks(stage, mib(40)).await;
    stage.wait(minutes(1)).await;
    stage.delete("a").await;

    expect_trash_times_to_hold(stage, minutes(17)).await;
    expect_trash(stage, &[]).await;
    stage.expect_events(&["may be freed early", "1 deleted file (1 MiB)"]).await;
    stage
        .expect_status("early freeing is reported", |status| {
            status.problems.iter().any(|problem| problem.kind().name() == "trash_freed_early")
        })
        .await;
}

/// Checks that early freeing takes the oldest files that gain space, and stops when it has enough.
async fn only_needed_trash_goes(stage: &Stage<'_>) {
    delete_on_nearly_full_disks(stage).await;
    stage.wait(minutes(6)).await;
    expect_trash(stage, &["a", "b", "shared"]).await;
    expect_loss_after(stage, &["shared"]).await;
}

/// Checks that `df` counts the trash of full disks as free, and that this space can be written.
async fn write_waits_for_trash(stage: &Stage<'_>) {
    stage.leave_space(AllStorage, mib(12)).await;
    stage.upload("a", mib(9)).await;
    stage.expect_copies("a", 3).await;
    stage.expect_status("the disks are full", |status| status.usable.free_bytes == 0).await;

    stage.delete("a").await;
    stage.expect_status("the space is free", |status| status.usable.free_bytes > mib(4)).await;

    // The write outlasts a change of the leader, and the file keeps its minimum grace period.
    let writes_wait = Problem::UploadsRefused(Refusal::DisksFullOfTrash { full: 3, nodes: 3 });
    let meanwhile = async {
        stage.wait(minutes(2)).await;
        let old_leader = stage.inject(PowerCut, Leader).await;
        stage.wait(minutes(1)).await;
        stage.recover(old_leader).await;

        stage.wait(minutes(11)).await;
        stage
            .expect_status("writes wait for the trash", |status| {
                status.problems.contains(&writes_wait) && status.restorable_bytes == mib(9)
            })
            .await;
    };
    let patient_stage = stage.within(minutes(20));
    tokio::join!(biased; patient_stage.fill_free_space("b"), meanwhile);
}

/// Checks that space is reused without hole punching, by uploading 170 MiB to disks of 60 MiB.
async fn space_returns_without_holes(stage: &Stage<'_>) {
    stage.keep_holes(AllStorage).await;
    stage.leave_space(AllStorage, mib(60)).await;
    stage.change_settings(&[(UploadExpiryMs, 15 * MINUTE_MS)]).await;
    stage.upload("kept", mib(10)).await;

    for _ in 0..8 {
        stage.upload_when_there_is_space("a", mib(20)).within(minutes(61)).await;
        stage.delete("a").await;
    }

    stage.expect_copies("kept", 3).await;
    stage.read_back("kept").await;
}

/// Checks that a node deletes its five chunks if repair replaced them while it was down.
async fn surplus_copies(stage: &Stage<'_>) {
    stage.upload("a", kib(300)).await;
    stage.expect_copies("a", 3).await;

    let returning_node = stage.inject(Crash, Holder("a", 0, 0)).await;
    stage.expect_repaired("a", 3, returning_node).await;

    // The node returns with its five chunks, and deletes them at its next inventory.
    stage.recover(returning_node).await;
    stage.expect_chunk_count(returning_node, 5).await;
    stage.wait(minutes(14)).await;
    stage.expect_chunk_count(returning_node, 0).await;
    stage.expect_copies("a", 3).await;

    // The file must still survive the loss of two of its three holders.
    stage.inject(Crash, Holder("a", 0, 0)).await;
    stage.inject(Crash, Holder("a", 0, 1)).await;
    stage.read_back("a").await;
}

/// Checks that a fourth replica is kept while another holder is offline, and dropped afterwards.
async fn counted_surplus(stage: &Stage<'_>) {
    stage.upload("a", kib(300)).await;
    stage.expect_copies("a", 3).await;
    let returning_node = stage.inject(Crash, Holder("a", 0, 0)).await;
    stage.expect_repaired("a", 3, returning_node).await;

    // The old holder returns with a fourth replica while a current holder is offline.
    // Replicas on a node in maintenance do not justify a deletion, so the fourth replica counts
    // again.
    let offline_node = stage.begin_maintenance(Holder("a", 0, 0), minutes(60)).await;
    stage.inject(Crash, offline_node).await;
    stage.recover(returning_node).await;
    stage.wait(minutes(16)).await;
    stage.expect_chunk_count(returning_node, 5).await;
    stage.expect_copies("a", 4).await;

    stage.set_mode(offline_node, NodeMode::Active).await;
    stage.recover(offline_node).await;
    stage.wait(minutes(16)).await;
    stage.expect_copies_at_most("a", 3).await;
    stage.read_back("a").await;
}

/// Checks that a copy keeps the five chunks that it shares with a deleted and freed file.
async fn copy_outlives_original(stage: &Stage<'_>) {
    stage.change_settings(SOON).await;
    stage.upload("a", kib(300)).await;
    stage.copy("a", "b").await;

    stage.delete("a").await;
    stage.wait(minutes(22)).await;
    stage.expect_chunk_count(AllStorage, 5).await;

    // Missing replicas must now be reported under the copy's name.
    stage.inject(Crash, Storage(1)).await;
    stage.expect_at_risk(&["b"]).await;
}

/// Checks that nodes keep and report the chunk of a file that a metadata recovery has lost.
async fn quarantine(stage: &Stage<'_>) {
    stage.change_settings(SOON).await;
    stage.recover_older_backup(Metadata(2)).await;

    // Each node has two chunks, and the recovered metadata knows only one of them.
    stage.wait(minutes(22)).await;
    stage.expect_chunk_count(AllStorage, 2).await;
    stage.expect_quarantined(AllStorage, 1).await;
}

/// A number of files whose missing replicas do not fit on one inventory page.
const MANY: u64 = INVENTORY_PAGE_MAX as u64 + 200;

/// Checks that a node that is rolled back to an image without chunks gets all of them again.
async fn missing_copies(stage: &Stage<'_>) {
    stage.snapshot(Storage(1)).await;
    stage.upload("a", kib(300)).await;
    stage.expect_copies("a", 3).await;

    // Add so many files that the node needs several requests to list its missing replicas.
    stage.upload_many("many", MANY, 100).await;
    stage.until_healthy().await;

    stage.inject(OlderDisk, Storage(1)).await;
    stage.recover(Storage(1)).await;
    stage.expect_chunk_count(Storage(1), 0).await;

    // The five chunks of `a`, and one chunk for each small file, must return.
    stage.wait(minutes(14)).await;
    stage.expect_chunk_count(Storage(1), 5 + MANY).await;
    stage.until_healthy().await;

    // Read the file from the repaired node alone.
    stage.inject(Crash, Storage(2)).await;
    stage.inject(Crash, Storage(3)).await;
    stage.read_back("a").await;
}

/// Checks that scrubbing finds a damaged replica that no client reads, and that it is replaced.
async fn scrubbed(stage: &Stage<'_>) {
    stage.change_settings(&[(ScrubPeriodMs, 15 * MINUTE_MS)]).await;
    stage.upload("a", kib(300)).await;
    stage.expect_copies("a", 3).await;

    // Damage chunk 3 on node 2, and wait for longer than one scrub period.
    stage.flip_bit("a", 3, Storage(2)).await;
    stage.wait(minutes(22)).await;
    stage.expect_status("the copy was replaced", |status| status.repair.copies_made == 1).await;
    stage.until_healthy().await;

    // Read the file from the repaired node alone.
    stage.inject(Crash, Storage(1)).await;
    stage.inject(Crash, Storage(3)).await;
    stage.read_back("a").await;
}

/// Checks that verifying a file that was freed meanwhile skips it, instead of reporting a loss.
async fn deleted_while_verified(stage: &Stage<'_>) {
    stage.change_settings(SOON).await;
    stage.upload("deleted", kib(300)).await;
    stage.expect_copies("deleted", 3).await;
    let file = stage.current_version("deleted").await;

    // In the trash, the file still has its 15 replicas: three for each of five chunks.
    stage.delete("deleted").await;
    stage
        .expect_verified(&file, "it can be restored", |report| {
            (report.files, report.copies().intact) == (1, 15)
        })
        .await;

    stage.wait(minutes(22)).await;
    stage.expect_chunk_count(AllStorage, 0).await;
    let skipped = VerificationReport { gone: 1, ..VerificationReport::default() };
    stage.expect_verified(&file, "it is skipped", |report| *report == skipped).await;
}

/// Checks that a file's five chunks are deleted only after a metadata backup lists them as freed.
async fn space_after_backup(stage: &Stage<'_>) {
    stage.change_settings(SOON).await;
    stage.upload("deleted", kib(300)).await;
    stage.expect_copies("deleted", 3).await;
    stage.wait(minutes(2)).await;

    // Postpone the next backup by a day. The deleted file's chunks must wait for it.
    stage.change_settings(&[(BackupIntervalMs, 24 * 60 * MINUTE_MS)]).await;
    stage.wait(minutes(2)).await;
    stage.delete("deleted").await;
    stage.wait(minutes(30)).await;
    stage
        .expect_status("the space waits for a backup", |status| {
            status.pending_deletion_bytes == kib(300)
        })
        .await;
    stage.expect_chunk_count(AllStorage, 5).await;

    stage.change_settings(&[(BackupIntervalMs, MINUTE_MS)]).await;
    stage.wait(minutes(4)).await;
    stage.expect_chunk_count(AllStorage, 0).await;
}

/// Checks that purging a deleted file frees its space within minutes.
///
/// Each node starts with 20 chunks, five for each file.
async fn purged(stage: &Stage<'_>) {
    stage.change_settings(&[(BackupIntervalMs, 24 * 60 * MINUTE_MS)]).await;
    for name in ["kept", "old", "new", "restorable"] {
        stage.upload(name, kib(300)).await;
        stage.expect_copies(name, 3).await;
    }

    stage.delete("old").await;
    stage.delete("restorable").await;

    // Let the cluster become idle: once the results of these requests expire, the leader seldom
    // writes the cluster time.
    stage.wait(minutes(18)).await;
    stage.purge("old").await;
    stage.within(minutes(1)).expect_chunk_count(AllStorage, 15).await;

    // A file that was only just deleted keeps its chunks for a short time, even if it is purged.
    stage.delete("new").await;
    stage.purge("new").await;
    stage.wait(Duration::from_secs(50)).await;
    stage.expect_chunk_count(AllStorage, 15).await;

    // Kill the leader. The next one must finish the purge.
    let old_leader = stage.inject(PowerCut, Leader).await;
    stage.wait(minutes(3)).await;
    stage.within(minutes(1)).expect_chunk_count(AllStorage, 10).await;
    stage.recover(old_leader).await;
    stage
        .expect_status("the other file can be restored", |status| {
            status.restorable_bytes == kib(300)
        })
        .await;

    // Purging also works on a full cluster.
    stage.leave_space(AllStorage, mib(12)).await;
    stage.upload("large", mib(9)).await;
    stage.delete("large").await;
    stage.purge("large").await;
    stage.wait(minutes(4)).await;
    stage.upload("next", mib(9)).within(minutes(1)).await;
    stage.read_back("kept").await;
}
