//! Scenarios about what small synced writes cost the disks, and the zeros that make them cheaper.

use super::{ScriptedScenario, Stage, kib, mib, milliseconds, scripted, seconds};
use crate::cluster::fault::FaultKind::PowerCut;
use crate::scenario::stage::Nodes::{AllMetadata, AllStorage, Storage};
use crate::scenario::stage::flushes::{
    expect_flushes, expect_segment_writes, upload_default_chunks,
};
use crate::workload::mount::Access;
use crate::workload::mount::Call::{Close, Open, Sync, Write, WriteFile};
use crate::workload::mount::Interface::MountA;
use crate::workload::mount::SharedTree;

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("budget-flushes", 3, 3, budget_flushes).shows(
            "A synced write of 4 KiB flushes each disk once, and large files and idle disks get no \
             zeros.",
        ),
        scripted("power-lost-over-zeros", 1, 3, power_lost_over_zeros).shows(
            "Small files survive power cuts while the disks write zeros ahead of them (54).",
        ),
        scripted("copy-on-write-disks", 1, 3, copy_on_write_disks).shows(
            "Copy-on-write disks get no zeros, survive a power cut, and refuse uploads when they \
             are full (54, 55).",
        ),
    ]
}

/// Writes and syncs `count` blocks of 4 KiB through file descriptor 1.
async fn write_blocks<'s>(stage: &Stage<'s>, tree: &mut SharedTree<'s>, first: u64, count: u64) {
    for block in first..first + count {
        let write = Write(1, block * kib(4), tree.new_content(kib(4)));
        stage.call(tree, MountA, [write, Sync(1)]).await;
    }
}

async fn budget_flushes(stage: &Stage<'_>) {
    // A record adds a page at each end of a chunk. No zeros are allowed beyond that.
    let upload = upload_default_chunks(stage, "large", mib(5));
    expect_segment_writes(stage, 3 * (mib(5) + 2 * kib(8)), upload).await;

    let mut tree = stage.mount().await;
    let prepare = [
        WriteFile("/disk".into(), tree.new_content(kib(4))),
        Open(1, "/disk".into(), Access::UPDATE),
    ];
    stage.call(&mut tree, MountA, prepare).await;

    // The first 32 writes earn the first zeros. Each later one flushes three data disks and three
    // Raft logs. The rest is for the zeros, checkpoints and the leader's own entries.
    write_blocks(stage, &mut tree, 0, 40).await;
    expect_flushes(stage, 64 * 7, write_blocks(stage, &mut tree, 40, 64)).await;
    stage.call(&mut tree, MountA, [Close(1)]).await;

    stage.wait(seconds(1)).await;
    expect_segment_writes(stage, 0, stage.wait(seconds(15))).await;
    stage.unmount(tree).await;
}

/// Uploads files one at a time, so that each has its own small sync.
async fn upload_in_turn(stage: &Stage<'_>, prefix: &str, count: u32) {
    for number in 0..count {
        stage.upload(&format!("{prefix}/{number}"), kib(60)).await;
    }
}

async fn power_lost_over_zeros(stage: &Stage<'_>) {
    // Every fourth file earns zeros, so the power fails while they are written or not yet synced.
    for (name, delay_ms) in [("a", 0), ("b", 4), ("c", 8), ("d", 14)] {
        upload_in_turn(stage, name, 4).await;
        let upload = stage.upload(&format!("{name}/last"), kib(60)).spawn();
        stage.wait(milliseconds(delay_ms)).await;
        stage.inject(PowerCut, Storage(1)).await;
        upload.await;

        stage.recover(Storage(1)).await;
        stage.until_healthy().await;
        stage.read_back(&format!("{name}/3")).await;
    }
}

async fn copy_on_write_disks(stage: &Stage<'_>) {
    stage.use_copy_on_write(AllMetadata).await;
    stage.use_copy_on_write(AllStorage).await;
    expect_segment_writes(stage, 3 * 8 * kib(64), upload_in_turn(stage, "small", 8)).await;

    stage.blackout().await;
    stage.recover_all().await;
    stage.until_healthy().await;
    stage.upload("after", kib(60)).await;
    stage.read_back("small/7").await;

    // The sparse end of a segment does not count as free space.
    stage.leave_space(AllStorage, 0).await;
    stage.wait(seconds(5)).await;
    stage.within(seconds(10)).upload("refused", kib(300)).refused("the disks are full").await;
    stage.read_back("after").await;
}
