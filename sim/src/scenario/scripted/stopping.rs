//! Scenarios about nodes that are stopped gracefully.

use super::{ScriptedScenario, Stage, kib, mib, milliseconds, scripted, seconds};
use crate::cluster::fault::FaultKind::Stop;
use crate::scenario::stage::Nodes::{AllStorage, Holder, Leader, Storage};

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("stop-while-writing", 3, 4, stop_while_writing).shows(
            "A node finishes the uploads that it receives before it stops, and stops soon (64).",
        ),
        scripted("stop-while-reading", 3, 3, stop_while_reading).shows(
            "A node finishes the downloads that it serves before it stops, and stops soon (64).",
        ),
        scripted("stop-leader", 3, 3, stop_leader).shows(
            "The leader stops during an upload: the upload succeeds under another leader (64).",
        ),
    ]
}

/// Checks that an upload succeeds although a storage node is stopped gracefully in the middle.
async fn stop_while_writing(stage: &Stage<'_>) {
    stage.upload("first", kib(100)).await;

    let upload = stage.upload("a", mib(4)).spawn();
    stage.wait(milliseconds(100)).await;
    let node = stage.within(seconds(15)).inject(Stop, Holder("first", 0, 0)).await;
    upload.within(seconds(30)).await;
    stage.read_back("a").await;

    stage.recover(node).await;
    stage.until_healthy().await;
    // An upload guarantees only the write quorum of two replicas.
    stage.expect_copies("a", 2).await;
}

/// Checks that a download succeeds although two of its three nodes are stopped gracefully.
async fn stop_while_reading(stage: &Stage<'_>) {
    stage.upload("a", mib(4)).await;
    stage.expect_copies("a", 3).await;

    let read = stage.read("a").spawn();
    stage.wait(milliseconds(30)).await;
    stage.within(seconds(15)).inject(Stop, Storage(1)).await;
    stage.within(seconds(15)).inject(Stop, Storage(2)).await;
    read.within(seconds(15)).await;

    stage.recover(AllStorage).await;
    stage.until_healthy().await;
}

/// Checks that an upload succeeds although the leader is stopped gracefully in the middle.
async fn stop_leader(stage: &Stage<'_>) {
    let upload = stage.upload("a", mib(4)).spawn();
    stage.wait(milliseconds(100)).await;

    let old_leader = stage.within(seconds(15)).inject(Stop, Leader).await;
    upload.within(seconds(15)).await;

    stage.expect_other_leader(old_leader).await;
    stage.read_back("a").await;
}
