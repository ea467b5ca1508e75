//! Scenarios about how the leader reports nodes that fail, return or are slow.

use super::{ScriptedScenario, Stage, kib, mib, scripted, seconds};
use crate::cluster::fault::FaultKind::{
    Crash, CutOff, Isolate, Pause, PowerCut, SlowDisk, Stop, Unplug,
};
use crate::scenario::stage::Nodes::{AllMetadata, AllStorage, Follower, Leader, Storage};
use crate::scenario::stage::repair::expect_honest_status;
use dfs_core::wire::metadata::{ClusterSummary, Health};

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("silent-node", 3, 4, silent_node).shows(
            "A silent node is Suspect after ten seconds and Dead after thirty, and can come back \
             (36).",
        ),
        scripted("new-leader", 3, 3, new_leader).shows(
            "After a change of leaders no storage node is reported dead, and all files can be \
             read (37).",
        ),
        scripted("leader-without-peers", 3, 4, leader_without_peers)
            .shows("A leader that only storage nodes and clients can reach steps down (37)."),
        scripted("leader-stands-still", 1, 4, leader_paused).shows(
            "A leader that was paused for a minute does not report all nodes dead (36, 37).",
        ),
        scripted("metadata-away", 3, 3, metadata_away).shows(
            "After a minute without metadata nodes all files can be read, and no replica is lost \
             (38).",
        ),
        scripted("first-seconds", 3, 3, first_seconds)
            .shows(
                "Files that are written in the first seconds of a cluster keep their replicas \
                 (43).",
            )
            .begins_at_once(),
        scripted("restarted-in-turn", 3, 3, restarted_in_turn)
            .shows("A rolling restart loses no replica (40)."),
        scripted("cluster-restarted", 3, 3, cluster_restarted)
            .shows("The whole cluster is stopped and started: no replica is lost (40)."),
        scripted("back-from-the-dead", 3, 3, back_from_the_dead)
            .shows("The replicas of a dead node are read again after it returns (41)."),
        scripted("status-in-trouble", 3, 5, status_in_trouble)
            .shows("The status of the cluster is available and true while nodes are down (52)."),
        scripted("slow-node", 1, 4, slow_node).shows(
            "A storage node is reported slow while its disk is slower than those of its peers \
             (27).",
        ),
    ]
}

/// A silent storage node becomes Suspect after 10 s and Dead after 30 s, and can come back.
async fn silent_node(stage: &Stage<'_>) {
    let node = Storage(2);
    stage.upload("a", kib(300)).await;
    stage.expect_health_for(seconds(30), AllStorage, &[Health::Alive]).await;

    // `expect_health_for` requires a state throughout the given time, and `expect_health` waits for
    // one.
    stage.inject(Unplug, node).await;
    stage.expect_health_for(seconds(6), node, &[Health::Alive]).await;
    stage.within(seconds(6)).expect_health(node, Health::Suspect).await;
    stage.expect_health_for(seconds(17), node, &[Health::Suspect]).await;
    stage.within(seconds(5)).expect_health(node, Health::Dead).await;
    stage.expect_health_for(seconds(10), node, &[Health::Dead]).await;

    stage.recover(node).await;
    stage.within(seconds(8)).expect_health(node, Health::Alive).await;
    stage.read_back("a").await;
}

/// A storage node is reported as slow only while its disk is slower than those of its peers.
async fn slow_node(stage: &Stage<'_>) {
    stage.upload_many("before", 60, kib(64)).await;
    stage.wait(seconds(6)).await;
    stage.expect_slow(AllStorage, false).await;

    stage.inject(SlowDisk, Storage(2)).await;
    stage.upload_many("while", 80, kib(64)).await;
    stage.expect_slow(Storage(2), true).await;

    stage.recover(Storage(2)).await;
    stage.expect_slow(Storage(2), false).await;
    stage.expect_health(AllStorage, Health::Alive).await;
    stage.read_back("while/0").await;
}

/// The health states of a node that is not suspected.
///
/// A new leader reports a node as Unknown until the node has sent a heartbeat.
pub(super) const NOT_SUSPECTED: &[Health] = &[Health::Alive, Health::Unknown];

/// A change of leader does not make healthy storage nodes look suspect or dead.
async fn new_leader(stage: &Stage<'_>) {
    stage.upload("a", mib(1)).await;
    stage.expect_copies("a", 3).await;
    stage.wait(seconds(40)).await;

    let old_leader = stage.inject(PowerCut, Leader).await;
    stage.expect_health_for(seconds(35), AllStorage, NOT_SUSPECTED).await;
    stage.read_back("a").await;
    stage.recover(old_leader).await;

    stage.inject(Isolate, Leader).await;
    stage.expect_health_for(seconds(35), AllStorage, NOT_SUSPECTED).await;
    stage.read_back("a").await;
    stage.expect_copies("a", 3).await;
}

/// The cluster keeps working when the leader is cut off from only the other metadata nodes.
async fn leader_without_peers(stage: &Stage<'_>) {
    stage.upload("a", mib(1)).await;
    stage.expect_copies("a", 3).await;
    stage.wait(seconds(40)).await;

    stage.inject(CutOff, Leader).await;
    stage.expect_health_for(seconds(75), AllStorage, NOT_SUSPECTED).await;
    stage.upload("b", mib(1)).await;
    stage.expect_copies("b", 3).await;

    stage.recover_all().await;
    stage.until_healthy().await;
    stage.read_back("a").await;
    stage.read_back("b").await;
}

/// A leader that was paused for a minute does not blame the silence on the storage nodes.
async fn leader_paused(stage: &Stage<'_>) {
    // Keep the file off node 4, so that a needless repair would show up as a replica there.
    stage.inject(Crash, Storage(4)).await;
    stage.expect_health(Storage(4), Health::Suspect).await;
    stage.upload("a", mib(1)).await;
    stage.expect_copies("a", 3).await;

    stage.recover(Storage(4)).await;
    stage.until_healthy().await;
    stage.wait(seconds(31)).await;

    // Unplug one node, so that none of its heartbeats are queued when the leader resumes.
    stage.inject(Unplug, Storage(2)).await;
    let leader = stage.inject(Pause, Leader).await;
    stage.wait(seconds(60)).await;
    stage.recover(leader).await;

    stage.expect_health_for(seconds(5), AllStorage, NOT_SUSPECTED).await;
    stage.recover(Storage(2)).await;
    // The file must still have exactly three replicas, and none on node 4.
    stage.expect_repaired("a", 3, Storage(4)).await;
    stage.read_back("a").await;
}

/// After a minute without metadata nodes, no storage node is suspected and no replica is lost.
async fn metadata_away(stage: &Stage<'_>) {
    stage.upload("a", mib(1)).await;
    stage.expect_copies("a", 3).await;

    stage.inject(Crash, AllMetadata).await;
    stage.wait(seconds(60)).await;
    stage.recover(AllMetadata).await;

    stage.within(seconds(5)).read_back("a").await;
    stage.expect_health_for(seconds(40), AllStorage, NOT_SUSPECTED).await;
    stage.expect_copies("a", 3).await;
    stage.read_back("a").await;
}

/// Files that are written while nodes are still joining keep at least two replicas.
async fn first_seconds(stage: &Stage<'_>) {
    stage.upload("a", mib(1)).await;
    stage.upload("b", 1).await;
    stage.within(seconds(1)).expect_copies("a", 2).await;

    stage.wait(seconds(90)).await;
    stage.expect_copies("a", 2).await;
    stage.expect_copies("b", 2).await;
    stage.read_back("a").await;
}

/// A rolling restart loses no replica.
async fn restarted_in_turn(stage: &Stage<'_>) {
    stage.upload("a", mib(1)).await;
    stage.expect_copies("a", 3).await;

    for nodes in [AllStorage, AllMetadata] {
        stage.rolling_restart(nodes).await;
        // Check at once, before repair could replace a lost replica.
        stage.within(seconds(2)).expect_copies("a", 3).await;
    }

    stage.read_back("a").await;
}

/// No replica is lost when the whole cluster is stopped, or loses power.
async fn cluster_restarted(stage: &Stage<'_>) {
    stage.upload("a", mib(1)).await;
    stage.expect_copies("a", 3).await;

    stage.inject(Stop, AllStorage).await;
    stage.inject(Stop, AllMetadata).await;
    stage.wait(seconds(60)).await;
    stage.recover(AllMetadata).await;
    stage.recover(AllStorage).await;
    stage.until_healthy().await;
    stage.expect_copies("a", 3).await;
    stage.read_back("a").await;

    stage.blackout().await;
    stage.wait(seconds(60)).await;
    stage.recover_all().await;
    stage.until_healthy().await;
    stage.expect_copies("a", 3).await;
    stage.read_back("a").await;
}

/// The replicas of a node that was declared dead are used again after it returns.
async fn back_from_the_dead(stage: &Stage<'_>) {
    stage.upload("a", kib(500)).await;
    stage.expect_copies("a", 3).await;

    stage.inject(PowerCut, Storage(1)).await;
    stage.expect_health(Storage(1), Health::Dead).await;
    stage.recover(Storage(1)).await;
    stage.expect_health(Storage(1), Health::Alive).await;
    stage.wait(seconds(60)).await;
    stage.expect_copies("a", 3).await;

    // Leave only the returned node to serve the read.
    stage.inject(Crash, Storage(2)).await;
    stage.inject(Crash, Storage(3)).await;
    stage.read_back("a").await;
}

/// The status stays available and accurate while nodes fail.
///
/// The cluster has three metadata and five storage nodes, and the file has 96 chunks.
/// `chunks_below` counts the under-replicated chunks.
async fn status_in_trouble(stage: &Stage<'_>) {
    stage.upload("a", mib(6)).await;
    stage.expect_copies("a", 3).await;
    stage.wait(seconds(31)).await;
    stage.expect_status("no chunk lacks copies", is_fully_replicated).await;

    let follower = stage.inject(Crash, Follower).await;
    let one_is_down = |status: &ClusterSummary| status.metadata_responding == 2;
    stage.within(seconds(5)).expect_status("a metadata node does not respond", one_is_down).await;
    stage.recover(follower).await;
    stage.until_healthy().await;

    stage.inject(PowerCut, Storage(1)).await;
    let one_is_suspect = |status: &ClusterSummary| {
        (status.storage_alive, status.storage_suspect) == (4, 1) && status.repair.chunks_below == 0
    };
    stage
        .within(seconds(15))
        .expect_status("a node is Suspect, and its copies count", one_is_suspect)
        .await;

    let one_is_dead = |status: &ClusterSummary| {
        (status.storage_alive, status.storage_dead) == (4, 1) && status.repair.chunks_below > 0
    };
    stage
        .within(seconds(25))
        .expect_status("a node is Dead, and copies are missing", one_is_dead)
        .await;

    // Slow repair down, and check that the status counts the missing replicas meanwhile.
    stage.inject(SlowDisk, AllStorage).await;
    expect_honest_status(stage, seconds(20), "a").await;
    stage.expect_repaired("a", 3, Storage(1)).await;

    stage.inject(PowerCut, Storage(2)).await;
    stage.inject(PowerCut, Leader).await;
    // `listened` is false until the new leader has received heartbeats for long enough to know the
    // dead nodes.
    let is_still_counting = |status: &ClusterSummary| !status.repair.listened;
    stage
        .expect_status_for(
            seconds(20),
            "a new leader has not counted missing copies yet",
            is_still_counting,
        )
        .await;
    expect_honest_status(stage, seconds(30), "a").await;
    stage.expect_repaired("a", 3, Storage(2)).await;

    stage.recover_all().await;
    stage.until_healthy().await;
    stage.expect_status("no chunk lacks copies", is_fully_replicated).await;

    stage.inject(Crash, AllStorage).await;
    let all_are_unavailable = |status: &ClusterSummary| {
        status.storage_alive == 0
            && status.repair.chunks_unavailable == 96
            && status.available_bytes == 0
    };
    stage.expect_status("no node has a copy", all_are_unavailable).await;

    stage.recover(AllStorage).await;
    stage.until_healthy().await;
    stage.expect_status("no chunk lacks copies", is_fully_replicated).await;
    stage.read_back("a").await;
}

/// True if the leader has checked all groups of chunks, and every chunk has enough replicas.
fn is_fully_replicated(status: &ClusterSummary) -> bool {
    // The leader must know which nodes are dead (`listened`), and have finished a full scan
    // (`swept`).
    let repair = &status.repair;
    repair.listened && repair.swept.is_some() && !repair.more && repair.chunks_below == 0
}
