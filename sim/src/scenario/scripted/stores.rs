//! Scenarios about storage disks that lose files or last replicas, are full to the last block, or
//! hang.

use super::space::{SOON, minutes};
use super::{ScriptedScenario, Stage, kib, scripted, seconds};
use crate::cluster::fault::FaultKind::{
    BadSector, DamagedStores, FilledDisk, FullDisk, HungSync, OlderDisk, Rot, Stop,
};
use crate::scenario::stage::Nodes::{AllStorage, Storage};
use crate::scenario::stage::losses::{
    cut_segment, damage_header, expect_bad_copy, expect_inventory_pending, expect_unavailable,
    restore_bits,
};
use dfs_core::types::id::{ChunkIndex, NodeId};
use dfs_core::wire::metadata::{ClusterSummary, FreeingWait};
use dfs_core::wire::problem::Problem;

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("all-copies-damaged", 1, 3, all_copies_damaged).shows(
            "A chunk whose replicas are all damaged is unavailable, until one can be read again \
             (91).",
        ),
        scripted("damaged-headers", 1, 3, damaged_headers)
            .shows("A check repairs the headers of records, which a new index needs (48)."),
        scripted("last-copy-missing", 1, 1, last_copy_missing).shows(
            "A chunk whose only replica is missing is unavailable, until its file is put back \
             (91).",
        ),
        scripted("lost-segments", 1, 3, lost_segments).shows(
            "Chunks in a missing or shortened segment file are replaced right after the start \
             (41).",
        ),
        scripted("full-to-the-last-block", 1, 3, full_to_the_last_block).shows(
            "Completely full disks still store the backup that freeing waits for, and then free \
             space (51).",
        ),
        scripted("no-space-for-backups", 1, 3, no_space_for_backups)
            .shows("If backups do not fit, `status` says that freeing waits for one (51)."),
        scripted("hung-storage-disk", 1, 4, hung_storage_disk).shows(
            "A storage node whose fsync never returns is reported, and uploads continue on the \
             others (56).",
        ),
        scripted("hung-storage-disks", 1, 3, hung_storage_disks)
            .shows("An upload that waits for hanging disks fails with the reason (56)."),
    ]
}

/// Gives the leader time to notice a problem.
///
/// Waits in several steps, because the guarantee `status-is-honest` is checked after each step.
async fn wait_for_the_leader(stage: &Stage<'_>) {
    for _ in 0..5 {
        stage.wait(seconds(11)).await;
    }
}

/// Checks that `verify` repairs damaged record headers, so that a rebuilt index has all chunks.
async fn damaged_headers(stage: &Stage<'_>) {
    stage.upload("a", kib(130)).await;
    stage.expect_copies("a", 3).await;

    // The last chunk is so small that it shares a page with its header.
    for (kind, chunk) in [(Rot, 0), (BadSector, 1), (Rot, 2)] {
        damage_header(stage, kind, "a", ChunkIndex(chunk), AllStorage).await;
    }
    stage.expect_damaged("a", 0).await;

    stage.inject(DamagedStores, AllStorage).await;
    stage.recover(AllStorage).await;
    stage.until_healthy().await;
    stage.read_back("a").await;
    stage.expect_damaged("a", 0).await;
}

/// Checks that a chunk with three damaged replicas is unavailable, until the damage is undone.
async fn all_copies_damaged(stage: &Stage<'_>) {
    stage.upload("a", kib(300)).await;
    stage.upload("b", kib(100)).await;
    stage.expect_copies("a", 3).await;

    // Damage chunk 1 on all three nodes.
    stage.flip_bit("a", 1, AllStorage).await;
    stage.expect_damaged("a", 3).await;
    wait_for_the_leader(stage).await;
    expect_unavailable(stage, 1, &["a"]).await;
    expect_bad_copy(stage, "a", 1).await;

    // The metadata keeps all three damaged replicas.
    let file = stage.current_version("a").await;
    stage
        .expect_verified(&file, "all copies are damaged", |report| report.copies().damaged == 3)
        .await;

    // Wait for an inventory, which must not delete the damaged replicas: each node keeps all seven
    // chunks of the two files.
    stage.wait(minutes(16)).await;
    expect_unavailable(stage, 1, &["a"]).await;
    stage.expect_chunk_count(AllStorage, 7).await;

    restore_bits(stage, AllStorage).await;
    stage.read_back("a").await;
    stage.expect_verified(&file, "no copy is damaged", |report| report.copies().damaged == 0).await;
    expect_unavailable(stage, 0, &[]).await;

    stage.wait(minutes(1)).await;
    stage.expect_copies("a", 3).await;
    stage.expect_status("the cluster is healthy", ClusterSummary::is_healthy).await;
}

/// Checks that a file is unavailable while the only storage node lacks its segment file.
async fn last_copy_missing(stage: &Stage<'_>) {
    stage.upload("a", kib(100)).await;
    // The restart begins a new segment file, so the two files are in different segments.
    stage.rolling_restart(AllStorage).await;
    stage.upload("b", kib(100)).await;

    // Save the disk, and then remove segment 0, which has the two chunks of `a`.
    stage.inject(Stop, AllStorage).await;
    stage.snapshot(AllStorage).await;
    cut_segment(stage, AllStorage, 0, None).await;
    stage.recover(AllStorage).await;

    wait_for_the_leader(stage).await;
    expect_unavailable(stage, 2, &["a"]).await;
    expect_bad_copy(stage, "a", 0).await;

    stage.wait(minutes(2)).await;
    // Put the missing segment file back.
    stage.inject(OlderDisk, AllStorage).await;
    stage.recover(AllStorage).await;
    expect_unavailable(stage, 0, &[]).await;
    stage.read_back("a").await;
}

/// Checks that chunks in a missing or truncated segment file are repaired soon after startup.
async fn lost_segments(stage: &Stage<'_>) {
    // An inventory compares a node's disk with the metadata. At first, no node is waiting for one.
    expect_inventory_pending(stage, &[]).await;

    stage.upload("a", kib(300)).await;
    stage.expect_copies("a", 3).await;
    stage.rolling_restart(AllStorage).await;
    stage.upload("b", kib(100)).await;
    stage.expect_copies("b", 3).await;

    // Remove the first segment file of node 1, and truncate that of node 2.
    for (node, length) in [(1, None), (2, Some(kib(100)))] {
        stage.inject(Stop, Storage(node)).await;
        cut_segment(stage, Storage(node), 0, length).await;
        stage.recover(Storage(node)).await;
    }

    // Each node checks its disk as soon as it has started.
    stage.wait(minutes(2)).await;
    stage.expect_damaged("a", 0).await;
    expect_inventory_pending(stage, &[]).await;

    stage.inject(Stop, Storage(3)).await;
    stage.read_back("a").await;
    stage.recover(Storage(3)).await;
    expect_inventory_pending(stage, &[]).await;
}

/// Checks that disks without a single free block can still free the chunks of deleted files.
async fn full_to_the_last_block(stage: &Stage<'_>) {
    stage.change_settings(SOON).await;
    stage.upload("a", kib(300)).await;
    stage.upload("b", kib(100)).await;
    stage.expect_copies("b", 3).await;
    stage.wait(seconds(10)).await;

    for (name, chunks_left) in [("a", 2), ("b", 0)] {
        // Stop the nodes before filling their disks, because stopping releases the unused space of
        // the last segment.
        stage.inject(Stop, AllStorage).await;
        stage.inject(FilledDisk, AllStorage).await;
        stage.start(AllStorage).await;

        stage.delete(name).await;
        stage.wait(minutes(22)).await;
        stage.expect_chunk_count(AllStorage, chunks_left).await;
    }
}

/// Checks that the status explains why no space is freed when a metadata backup does not fit.
async fn no_space_for_backups(stage: &Stage<'_>) {
    stage.change_settings(SOON).await;
    stage.upload("a", kib(300)).await;
    stage.expect_copies("a", 3).await;

    stage.inject(FullDisk, AllStorage).await;
    stage.delete("a").await;
    stage.wait(minutes(22)).await;

    let is_explained = |status: &ClusterSummary| {
        let problem = Problem::NoSpaceForBackup([1, 2, 3].map(NodeId).to_vec());
        status.freeing_waits == Some(FreeingWait::Backup) && status.problems.contains(&problem)
    };
    stage.expect_status("freeing waits for a backup that does not fit", is_explained).await;

    stage.recover(AllStorage).await;
    stage.wait(minutes(3)).await;
    stage.expect_chunk_count(AllStorage, 0).await;
    stage.expect_status("the cluster is healthy", ClusterSummary::is_healthy).await;
}

/// Checks that a node whose fsync hangs is reported, and that later uploads avoid it.
async fn hung_storage_disk(stage: &Stage<'_>) {
    stage.upload("before", kib(300)).await;
    stage.inject(HungSync, Storage(1)).await;

    // Each file uses three of the four nodes, so some of these uploads hit the hung disk.
    stage.within(seconds(30)).upload_many("first", 12, kib(100)).await;
    let is_reported = |status: &ClusterSummary| {
        status.problems.contains(&Problem::StorageDisksHang(vec![NodeId(1)]))
    };
    stage.expect_status("the disk hangs", is_reported).await;

    stage.within(seconds(2)).upload_many("later", 12, kib(100)).await;
    stage.expect_failover_percent_at_most("later", 0).await;
    stage.read_back("before").await;

    stage.recover(Storage(1)).await;
    stage.until_healthy().await;
    stage.expect_status("the cluster is healthy", ClusterSummary::is_healthy).await;
}

/// Checks that uploads fail with a clear reason, and reads still work, while all fsyncs hang.
async fn hung_storage_disks(stage: &Stage<'_>) {
    stage.upload("before", kib(300)).await;

    stage.inject(HungSync, AllStorage).await;
    stage
        .within(seconds(60))
        .upload("a", kib(300))
        .refused("a durable write needs 2 storage nodes")
        .await;
    stage.read_back("before").await;

    stage.recover(AllStorage).await;
    stage.wait(seconds(10)).await;
    stage.upload("b", kib(300)).await;
}
