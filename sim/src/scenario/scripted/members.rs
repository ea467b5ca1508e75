//! Scenarios about metadata nodes that lose their disks, move, or have slow disks.

use super::{ScriptedScenario, Stage, kib, scripted, seconds};
use crate::cluster::fault::FaultKind::{
    Crash, EmptyDisk, FullDisk, NewAddress, OlderDisk, PowerCut, SlowSync,
};
use crate::scenario::stage::Nodes::{AllMetadata, Leader, Metadata};

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("metadata-disks-replaced", 3, 3, disks_replaced).shows(
            "All disks of the metadata nodes are replaced one after the other, and nothing is \
             lost (67).",
        ),
        scripted("empty-disk-votes-not", 3, 3, empty_disk_votes_not).shows(
            "A metadata node with an empty disk does not help to elect a node that lacks entries \
             (68).",
        ),
        scripted("members-agree", 3, 3, members_agree)
            .shows("Metadata nodes agree after one lost its disk while another was down (68)."),
        scripted("old-disk-returns", 3, 3, old_disk_returns).shows(
            "The old disk of a metadata node returns after its replacement, and does no harm (68).",
        ),
        scripted("metadata-recovered", 3, 3, recovered).shows(
            "The cluster is recovered from one metadata disk, and the old majority that returns \
             does no harm (72).",
        ),
        scripted("metadata-moves", 3, 3, metadata_moves).shows(
            "Metadata nodes that return at other addresses are found by the others and by clients \
             (71).",
        ),
        scripted("metadata-disks-full", 3, 3, disks_full).shows(
            "While the metadata disks are nearly full, new files are refused; reads and deletes \
             work (55).",
        ),
        scripted("slow-elections", 3, 3, slow_elections).shows(
            "Metadata nodes whose disks take up to a second for each operation elect a leader \
             (69).",
        ),
    ]
}

/// All metadata disks are wiped in turn while files are created and deleted. Nothing is lost.
async fn disks_replaced(stage: &Stage<'_>) {
    stage.upload("a", kib(300)).await;

    let churn = stage.churn("churn", 184).spawn();
    for node in [2, 3, 1] {
        stage.inject(EmptyDisk, Metadata(node)).await;
        stage.recover(Metadata(node)).await;
        stage.until_healthy().await;
    }
    churn.within(seconds(120)).await;

    stage.read_back("a").await;
}

/// A metadata node with a wiped disk does not help to elect a node that lacks entries.
async fn empty_disk_votes_not(stage: &Stage<'_>) {
    stage.upload("a", kib(100)).await;

    stage.inject(PowerCut, Metadata(3)).await;
    stage.upload_many("many", 5, 10).await;

    // Only node 1 keeps the new files. Nodes 2 and 3 must not elect a leader without it.
    stage.inject(EmptyDisk, Metadata(2)).await;
    stage.inject(Crash, Metadata(1)).await;
    stage.recover(Metadata(3)).await;
    stage.recover(Metadata(2)).await;
    stage.wait(seconds(10)).await;

    stage.recover(Metadata(1)).await;
    stage.until_healthy().await;
    stage.read_back("many/4").await;
}

/// Files that only metadata node 1 still has survive when the other two nodes restart first.
async fn members_agree(stage: &Stage<'_>) {
    stage.upload("a", kib(100)).await;

    // Node 2 misses five files, and node 3 then loses them with its disk.
    stage.inject(PowerCut, Metadata(2)).await;
    stage.upload_many("window", 5, 10).await;

    stage.inject(Crash, Metadata(1)).await;
    stage.inject(EmptyDisk, Metadata(3)).await;
    stage.recover(Metadata(2)).await;
    stage.recover(Metadata(3)).await;
    stage.wait(seconds(5)).await;

    stage.recover(Metadata(1)).await;
    stage.until_healthy().await;
    stage.upload_many("after", 5, 10).await;

    // Each new leader must have all files.
    for _ in 0..3 {
        let old_leader = stage.inject(Crash, Leader).await;
        stage.expect_other_leader(old_leader).await;
        stage.read_back("window/4").await;
        stage.read_back("after/4").await;
        stage.recover(old_leader).await;
        stage.until_healthy().await;
    }
}

/// A metadata node's old disk returns after it was replaced, and no file is lost.
async fn old_disk_returns(stage: &Stage<'_>) {
    stage.upload("a", kib(100)).await;
    stage.snapshot(Metadata(2)).await;

    stage.inject(EmptyDisk, Metadata(2)).await;
    stage.recover(Metadata(2)).await;
    stage.until_healthy().await;
    stage.upload("b", kib(100)).await;

    // Put back the disk image that was saved before the wipe.
    stage.inject(OlderDisk, Metadata(2)).await;
    stage.recover(Metadata(2)).await;
    stage.until_healthy().await;

    // With node 1 down, the quorum needs node 2.
    stage.inject(PowerCut, Metadata(1)).await;
    stage.read_back("b").await;
}

/// The cluster is recovered from one metadata disk, and the returning old majority does no harm.
async fn recovered(stage: &Stage<'_>) {
    stage.upload("a", kib(300)).await;
    stage.until_healthy().await;

    // Save images of the disks of nodes 2 and 3, and wipe them. Then recover from node 1 alone.
    for node in [2, 3] {
        stage.snapshot(Metadata(node)).await;
        stage.inject(EmptyDisk, Metadata(node)).await;
    }

    stage.inject(Crash, Metadata(1)).await;
    stage.recover_metadata(Metadata(1)).await;
    stage.recover(Metadata(1)).await;
    stage.read_back("a").await;
    stage.upload("b", kib(300)).await;

    // The other two nodes return with their old disks, and must exit. `excuse` tells the checks to
    // allow that.
    for node in [2, 3] {
        stage.inject(OlderDisk, Metadata(node)).await;
        stage.recover(Metadata(node)).await;
        stage.excuse(Metadata(node)).await;
    }
    for node in [2, 3] {
        stage.expect_exit(Metadata(node), "recovered without this node").await;
    }
    stage.read_back("b").await;

    // With empty disks, the same nodes can join the recovered cluster.
    for node in [2, 3] {
        stage.inject(EmptyDisk, Metadata(node)).await;
        stage.recover(Metadata(node)).await;
    }
    stage.until_healthy().await;

    stage.inject(Crash, Metadata(1)).await;
    stage.read_back("a").await;
    stage.read_back("b").await;
}

/// Peers and clients find metadata nodes that restart at new addresses.
async fn metadata_moves(stage: &Stage<'_>) {
    stage.upload("a", kib(100)).await;

    for node in [1, 2, 3] {
        stage.inject(NewAddress, Metadata(node)).await;
        stage.recover(Metadata(node)).await;
        stage.until_healthy().await;

        // Force an election, so that the client has to search for the leader.
        let old_leader = stage.inject(Crash, Leader).await;
        stage.upload(&format!("moved/{node}"), kib(100)).await;
        stage.recover(old_leader).await;
        stage.until_healthy().await;
        stage.read_back("a").await;
    }

    let old_leader = stage.inject(PowerCut, Leader).await;
    stage.upload("b", kib(100)).await;
    stage.recover(old_leader).await;
}

/// While the metadata disks are nearly full, uploads are refused, but reads and deletes work.
async fn disks_full(stage: &Stage<'_>) {
    stage.upload("a", kib(100)).await;
    stage.upload("b", kib(100)).await;

    // Uploads still succeed while only one disk is full.
    stage.inject(FullDisk, Metadata(1)).await;
    stage.wait(seconds(25)).await;
    stage.upload("c", kib(100)).await;

    stage.inject(FullDisk, Metadata(2)).await;
    stage.inject(FullDisk, Metadata(3)).await;
    stage.wait(seconds(25)).await;
    stage.upload("d", kib(100)).refused("nearly full").await;
    stage.read_back("a").await;
    stage.delete("b").await;

    stage.recover(AllMetadata).await;
    stage.wait(seconds(25)).await;
    stage.upload("d", kib(100)).await;
}

/// Metadata nodes elect a leader even if each fsync takes up to a second.
async fn slow_elections(stage: &Stage<'_>) {
    stage.upload("a", kib(100)).await;
    stage.inject(SlowSync, AllMetadata).await;

    for _ in 0..2 {
        let old_leader = stage.inject(Crash, Leader).await;
        stage.within(seconds(20)).expect_other_leader(old_leader).await;
        stage.recover(old_leader).await;
        // `recover` has undone all of the node's faults, so slow it down again.
        stage.inject(SlowSync, old_leader).await;
    }
    stage.within(seconds(5)).read("a").await;

    stage.inject(PowerCut, AllMetadata).await;
    stage.recover(AllMetadata).await;
    stage.within(seconds(20)).read("a").await;
}
