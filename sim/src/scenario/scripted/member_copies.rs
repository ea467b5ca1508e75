//! Scenarios about metadata nodes that return as older copies of themselves, or run twice.

use super::{ScriptedScenario, Stage, kib, milliseconds, scripted, seconds};
use crate::cluster::fault::FaultKind::{Cloned, Crash, OlderDisk, PowerCut, Stop};
use crate::scenario::stage::Nodes::{self, Leader, Metadata};
use dfs_core::wire::metadata::ClusterSummary;

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("old-copy-of-follower", 3, 3, old_follower).shows(
            "A metadata node that lacks entries that it has acknowledged loses its vote, and \
             joins again (68).",
        ),
        scripted("old-copy-of-leader", 3, 3, old_leader).shows(
            "An older copy of the metadata leader follows the next leader, and nothing is lost \
             (68).",
        ),
        scripted("old-copy-after-blackout", 3, 3, old_copy_after_blackout).shows(
            "An older copy does not help to elect a node that lacks entries, if all nodes start \
             together (68).",
        ),
        scripted("clone-of-follower", 3, 3, clone_of_follower).shows(
            "A second process of a metadata node gets no vote, and the status names it (68).",
        ),
        scripted("clone-of-leader", 3, 3, clone_of_leader).shows(
            "A second process of the metadata leader gets no vote, and the status names it (68).",
        ),
        scripted("clone-comes-first", 3, 3, clone_comes_first).shows(
            "A metadata node that returns after a clone has taken its place gets no vote (68).",
        ),
    ]
}

/// Returns the three metadata nodes, with the leader first.
pub(super) async fn roles(stage: &Stage<'_>) -> [Nodes; 3] {
    let leader = stage.leader().await;
    let mut nodes = [1, 2, 3].map(Metadata);
    nodes.sort_by_key(|node| *node != leader);
    nodes
}

/// Returns true if the status has a problem of this kind.
pub(super) fn has_problem(status: &ClusterSummary, kind: &str) -> bool {
    status.problems.iter().any(|problem| problem.kind().name() == kind)
}

/// Waits until the status reports a duplicate metadata node, but no degraded one.
async fn expect_second_process(stage: &Stage<'_>) {
    let is_reported = |status: &ClusterSummary| {
        has_problem(status, "metadata_node_runs_twice")
            && !has_problem(status, "metadata_nodes_degraded")
    };
    stage.expect_status("a metadata node runs twice", is_reported).await;
}

/// A follower whose disk was rolled back discards its Raft log, and rejoins with a new one.
async fn old_follower(stage: &Stage<'_>) {
    let [_, victim, other_follower] = roles(stage).await;
    // Save an image of the victim's disk, which lacks the five files that follow.
    stage.snapshot(victim).await;
    stage.upload_many("acknowledged", 5, 10).await;
    stage.until_healthy().await;

    let log_number = stage.log_number(victim).await;
    stage.inject(OlderDisk, victim).await;
    stage.recover(victim).await;
    stage.within(seconds(3)).expect_new_log(victim, log_number).await;
    stage.until_healthy().await;

    // Crash the other follower, so that the quorum needs the node that rejoined.
    stage.inject(Crash, other_follower).await;
    stage.upload("later", kib(100)).within(seconds(5)).await;
}

/// A leader whose disk was rolled back rejoins the quorum, and no file is lost.
async fn old_leader(stage: &Stage<'_>) {
    let [leader, follower, _] = roles(stage).await;
    // Save an image of the leader's disk, which lacks the five files that follow.
    stage.snapshot(leader).await;
    stage.upload_many("acknowledged", 5, 10).await;

    stage.inject(OlderDisk, leader).await;
    stage.recover(leader).await;
    stage.until_healthy().await;

    // Crash a follower, so that the quorum needs the node that was rolled back.
    stage.inject(Crash, follower).await;
    stage.upload("later", kib(100)).await;
}

/// After all nodes restart, a rolled-back node does not help to elect one that lacks entries.
async fn old_copy_after_blackout(stage: &Stage<'_>) {
    let [leader, victim, stale_follower] = roles(stage).await;
    // Neither the victim's saved disk image nor the stopped follower gets the five new files.
    stage.snapshot(victim).await;
    stage.inject(Stop, stale_follower).await;
    stage.upload_many("acknowledged", 5, 10).await;

    stage.inject(PowerCut, leader).await;
    stage.inject(OlderDisk, victim).await;

    // First start the two nodes that lack the uploads. They must not elect a leader.
    stage.recover(victim).await;
    stage.recover(stale_follower).await;
    stage.wait(milliseconds(700)).await;

    stage.recover(leader).await;
    stage.until_healthy().await;
    stage.read_back("acknowledged/4").await;
}

/// A clone of a running follower is reported, and the original keeps its vote and its Raft log.
async fn clone_of_follower(stage: &Stage<'_>) {
    let [_, original, other_follower] = roles(stage).await;
    let log_number = stage.log_number(original).await;
    stage.within(seconds(3)).inject(Cloned, original).await;
    expect_second_process(stage).await;

    let all_respond = |status: &ClusterSummary| status.metadata_responding == 3;
    stage.expect_status_for(seconds(5), "the first process stays the member", all_respond).await;

    // Crash the other follower, so that the quorum needs the original's vote.
    stage.inject(Crash, other_follower).await;
    stage.upload("a", kib(100)).within(seconds(2)).await;
    stage.expect_log_number(original, log_number).await;
}

/// A clone of the leader is reported, and the original keeps its Raft log.
async fn clone_of_leader(stage: &Stage<'_>) {
    let leader = stage.leader().await;
    let log_number = stage.log_number(leader).await;
    // Save the disk image from which the clone starts.
    stage.snapshot(leader).await;
    stage.upload("a", kib(100)).await;

    stage.start_clone(leader).await;
    expect_second_process(stage).await;

    stage.upload("b", kib(100)).within(seconds(2)).await;
    stage.expect_log_number(leader, log_number).await;
}

/// A metadata node that returns after a clone has replaced it must discard its Raft log.
async fn clone_comes_first(stage: &Stage<'_>) {
    let [_, original, _] = roles(stage).await;
    let log_number = stage.log_number(original).await;

    stage.inject(Stop, original).await;
    stage.snapshot(original).await;
    stage.start_clone(original).await;
    stage.upload("a", kib(100)).await;
    stage.wait(seconds(10)).await;

    stage.recover(original).await;
    stage.within(seconds(3)).expect_new_log(original, log_number).await;
    expect_second_process(stage).await;

    // The cluster must still survive the loss of its leader.
    stage.inject(Crash, Leader).await;
    stage.upload("b", kib(100)).await;
}
