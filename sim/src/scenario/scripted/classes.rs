//! Scenarios about SSDs beside HDDs.
//!
//! Most have three hosts, ten small files of one chunk, and a large file of 32 chunks.

use super::space::minutes;
use super::{ScriptedScenario, Stage, mib, scripted, seconds};
use crate::cluster::fault::FaultKind::{Crash, PowerCut};
use crate::scenario::stage::Nodes::{Leader, Storage};
use crate::scenario::stage::classes::{add_disks, set_class, until_classes_settle};
use dfs_core::model::BalanceState;
use dfs_core::placement::class::ClassPreference;
use dfs_core::placement::class::DiskClass::{Hdd, Ssd};

const ALL_HOSTS: &[usize] = &[1, 2, 3];

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("first-ssd", 1, 6, first_ssd).begins_without_storage().shows(
            "The first SSDs of a full cluster get its small files, and large ones until the HDDs \
             have space.",
        ),
        scripted("last-ssd-lost", 1, 4, last_ssd_lost).begins_without_storage().shows(
            "Without its last SSD, a cluster repairs and writes on HDDs, and then stays idle.",
        ),
        scripted("first-hdd", 3, 6, first_hdd).begins_without_storage().shows(
            "The first HDDs get the large files, even if a disk and the leader fail meanwhile.",
        ),
        scripted("one-host-of-ssds", 1, 4, one_host_of_ssds).begins_without_storage().shows(
            "The usable space excludes SSDs that large files reach only once the other hosts are \
             full (110).",
        ),
        scripted("ssds-spill", 1, 6, ssds_spill)
            .begins_without_storage()
            .shows("Small files spill from full SSDs to HDDs, and return when there is space."),
    ]
}

async fn upload_files(stage: &Stage<'_>) {
    stage.upload_many("small", 10, 100).await;
    stage.upload("large/a", mib(2)).await;
}

/// Waits until the storage nodes have these numbers of chunks.
async fn expect_counts(stage: &Stage<'_>, counts: &[u64]) {
    stage
        .expect_chunks(&format!("the nodes have {counts:?} chunks"), |chunks| chunks == counts)
        .await;
}

/// Waits until this many bytes on SSDs and on HDDs belong on the other class.
async fn expect_wrong_bytes(stage: &Stage<'_>, bytes: [u64; 2]) {
    stage
        .expect_status(&format!("{bytes:?} bytes are on the wrong class"), |status| {
            status.classes.iter().map(|class| class.wrong_class_bytes).eq(bytes.map(Some))
        })
        .await;
}

async fn first_ssd(stage: &Stage<'_>) {
    add_disks(stage, Hdd, ALL_HOSTS).await;
    upload_files(stage).await;
    for node in 1..=3 {
        stage.leave_space(Storage(node), 0).await;
    }

    // The chunks must stay on three hosts, so the SSD gets one replica of each small file.
    add_disks(stage, Ssd, &[1]).await;
    until_classes_settle(stage).await;
    expect_counts(stage, &[32, 42, 42, 10]).await;
    expect_wrong_bytes(stage, [0, 2000]).await;

    add_disks(stage, Ssd, &[2, 3]).await;
    stage.upload("large/spilled", mib(2)).await;
    until_classes_settle(stage).await;
    expect_counts(stage, &[32, 32, 32, 42, 42, 42]).await;

    for node in 1..=3 {
        stage.leave_space(Storage(node), mib(60_000)).await;
    }
    until_classes_settle(stage).await;
    expect_counts(stage, &[64, 64, 64, 10, 10, 10]).await;
    expect_wrong_bytes(stage, [0, 0]).await;
}

async fn one_host_of_ssds(stage: &Stage<'_>) {
    add_disks(stage, Hdd, ALL_HOSTS).await;
    add_disks(stage, Ssd, &[4]).await;
    for node in 1..=4 {
        stage.leave_space(Storage(node), mib(900)).await;
    }

    // Without classes, a third more would fit.
    stage
        .expect_status("the HDDs limit the space", |status| {
            (mib(800)..=mib(900)).contains(&status.usable.free_bytes)
        })
        .await;
}

async fn last_ssd_lost(stage: &Stage<'_>) {
    add_disks(stage, Hdd, ALL_HOSTS).await;
    add_disks(stage, Ssd, &[1]).await;
    upload_files(stage).await;
    expect_counts(stage, &[32, 42, 42, 10]).await;

    stage.inject(Crash, Storage(4)).await;
    stage.upload("small/late", 100).await;
    stage.wait(minutes(1)).await;
    stage.expect_repaired("small/0", 3, Storage(4)).await;
    stage.expect_chunk_count(Storage(1), 43).await;
    until_classes_settle(stage).await;
    stage
        .expect_status_for(minutes(3), "the balancer is idle", |status| {
            (status.repair.balance.state, status.repair.balance.moves)
                == (BalanceState::Balanced, 0)
        })
        .await;

    stage.recover(Storage(4)).await;
    until_classes_settle(stage).await;
    expect_counts(stage, &[32, 43, 43, 11]).await;
}

async fn first_hdd(stage: &Stage<'_>) {
    add_disks(stage, Ssd, ALL_HOSTS).await;
    upload_files(stage).await;

    add_disks(stage, Hdd, ALL_HOSTS).await;
    stage.expect_status("copies move", |status| status.repair.balance.moves > 0).await;
    stage.wait(seconds(3)).await;
    stage.inject(PowerCut, Storage(4)).await;
    stage.inject(PowerCut, Leader).await;
    stage.wait(seconds(5)).await;
    stage.recover_all().await;

    until_classes_settle(stage).await;
    expect_counts(stage, &[10, 10, 10, 32, 32, 32]).await;

    // Swap the classes. Later files inherit them.
    set_class(stage, "small", ClassPreference::Hdd).await;
    set_class(stage, "large", ClassPreference::Ssd).await;
    stage.upload("small/late", 100).await;

    // The search begins at once, and does not wait for the balancer's next pass.
    stage.within(seconds(30)).expect_chunks("copies move", |chunks| chunks[0] > 10).await;
    until_classes_settle(stage).await;
    expect_counts(stage, &[32, 32, 32, 11, 11, 11]).await;
    expect_wrong_bytes(stage, [0, 0]).await;
}

async fn ssds_spill(stage: &Stage<'_>) {
    add_disks(stage, Ssd, ALL_HOSTS).await;
    add_disks(stage, Hdd, ALL_HOSTS).await;
    for node in 1..=3 {
        stage.leave_space(Storage(node), mib(32)).await;
    }
    stage.wait(seconds(10)).await;

    upload_files(stage).await;
    until_classes_settle(stage).await;
    expect_counts(stage, &[0, 0, 0, 42, 42, 42]).await;
    expect_wrong_bytes(stage, [0, 3000]).await;

    for node in 1..=3 {
        stage.leave_space(Storage(node), mib(60_000)).await;
    }
    until_classes_settle(stage).await;
    expect_counts(stage, &[10, 10, 10, 32, 32, 32]).await;
    stage
        .expect_status("each replica moved once", |status| status.repair.balance.moves == 30)
        .await;
}
