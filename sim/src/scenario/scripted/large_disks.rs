//! Scenarios about what large disks need: long reads, and starts that delay nobody.

use super::{ScriptedScenario, Stage, kib, scripted, seconds};
use crate::cluster::fault::FaultKind::{Crash, OlderDisk, Stop};
use crate::scenario::stage::Nodes::{AllStorage, Leader, Storage};
use crate::scenario::stage::losses::expect_inventory_pending;
use crate::scenario::stage::packets::set_link;
use crate::scenario::stage::read_rate::expect_read_rate;
use crate::world::network::Link;

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("hdd-large-reads", 1, 1, hdd_large_reads)
            .shows("32 large reads get 120 MB/s from one HDD, and a small read overtakes them."),
        scripted("clean-stop-of-older-disk", 1, 3, clean_stop_of_older_disk)
            .shows("A copy of a stopped node's disk is checked if the node has run since (41)."),
        scripted("disk-checks-after-blackout", 3, 24, disk_checks_after_blackout)
            .nodes_per_host(6)
            .shows("Clients are served while all disks are checked, which survives an election."),
    ]
}

async fn hdd_large_reads(stage: &Stage<'_>) {
    stage.use_hdds(AllStorage).await;
    let fast_link = Link { bandwidth: 1_250_000_000, queue_bytes: 16 << 20, ..Link::default() };
    set_link(stage, AllStorage, fast_link).await;

    expect_read_rate(stage, "large", 32, 120_000_000).await;
}

async fn clean_stop_of_older_disk(stage: &Stage<'_>) {
    stage.inject(Stop, Storage(1)).await;
    stage.snapshot(Storage(1)).await;
    stage.recover(Storage(1)).await;
    stage.until_healthy().await;
    stage.upload("a", kib(100)).await;
    stage.expect_copies("a", 3).await;

    // The replicas are back long before the first inventory.
    stage.inject(OlderDisk, Storage(1)).await;
    stage.recover(Storage(1)).await;
    stage.wait(seconds(120)).await;
    stage.expect_damaged("a", 0).await;
}

async fn disk_checks_after_blackout(stage: &Stage<'_>) {
    stage.upload_many("old", 24, 100).await;
    stage.blackout().await;
    stage.recover_all().await;

    stage.within(seconds(20)).read("old/0").await;
    stage.inject(Crash, Leader).await;
    stage.within(seconds(20)).upload("new", kib(100)).await;
    expect_inventory_pending(stage, &[]).await;
}
