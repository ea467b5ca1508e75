//! Scenarios about metadata nodes that fail or fall behind.

use super::{ScriptedScenario, Stage, kib, mib, milliseconds, scripted, seconds};
use crate::cluster::fault::FaultKind::{Crash, Isolate, Pause, PowerCut, SlowLink, SlowSync, Stop};
use crate::scenario::stage::Nodes::{AllMetadata, Follower, Leader, Metadata};

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("files", 3, 3, files)
            .shows("Files can be read within two seconds after the leader loses power."),
        scripted("state-directory", 3, 3, state_directory)
            .shows(
                "A follower that has received a snapshot keeps it through its first power cut \
                 (33, 54).",
            )
            .snapshots_every(200),
        scripted("leader-found", 3, 3, leader_found)
            .shows(
                "Clients that know only some metadata nodes, dead ones among them, find the \
                 leader (29).",
            )
            .users_who_know(&[&[1], &[2], &[3], &[1, 2], &[2, 3], &[1, 3]]),
        scripted("leader-killed", 3, 3, leader_killed)
            .shows("Reads and writes continue within two seconds after the leader is killed (30)."),
        scripted("leader-hangs", 3, 3, leader_hangs)
            .shows("A leader that hangs is replaced, and becomes a follower when it resumes (30)."),
        scripted("leader-cut-off", 3, 3, leader_cut_off)
            .shows("A partitioned leader serves no stale reads (30, 31)."),
        scripted("leader-unreachable", 3, 3, leader_unreachable).shows(
            "A client that cannot reach the leader works through another metadata node, until it \
             can (29).",
        ),
        scripted("slow-syncs", 3, 3, slow_syncs).shows(
            "With fsyncs of up to a second on all metadata nodes, work succeeds, and no request \
             is written twice (69).",
        ),
        scripted("metadata-killed", 3, 3, metadata_killed).shows(
            "All metadata nodes are killed at once: after their restart nothing is lost (33).",
        ),
        scripted("follower-behind", 3, 3, follower_behind)
            .shows("A follower that was down catches up from the log (32)."),
        scripted("follower-far-behind", 3, 3, follower_far_behind)
            .shows("A follower that is behind the start of the log catches up by a snapshot (32).")
            .snapshots_every(200),
        scripted("snapshots-under-load", 3, 3, snapshots_under_load)
            .shows(
                "Logs are compacted under load, even if a leader dies while it sends a snapshot \
                 (32).",
            )
            .snapshots_every(FREQUENT_SNAPSHOT_ENTRIES),
        scripted("one-metadata-node", 1, 3, one_metadata_node)
            .shows("A single metadata node works, and keeps everything through restarts (35)."),
    ]
}

/// Files can be read within two seconds after the leader loses power.
async fn files(stage: &Stage<'_>) {
    stage.upload("early", mib(3)).await;
    stage.read_back("early").await;
    stage.wait(seconds(2)).await;

    let old_leader = stage.inject(PowerCut, Leader).await;
    stage.within(seconds(2)).read("early").await;
    stage.upload("late", mib(3)).await;
    stage.read_back("late").await;
    stage.wait(seconds(3)).await;

    stage.recover(old_leader).await;
    stage.until_healthy().await;
    stage.read_back("early").await;
    stage.read_back("late").await;
}

/// A follower that has just received a Raft snapshot keeps it through a power cut.
async fn state_directory(stage: &Stage<'_>) {
    stage.upload("a", kib(100)).await;

    // Make a follower need a snapshot: `churn` adds log entries, and `cut_log` adds more until the
    // leader has purged some that the follower lacks.
    let follower = stage.inject(Crash, Follower).await;
    stage.churn("churn", 240).await;
    stage.cut_log(follower).await;

    stage.recover(follower).await;
    stage.until_healthy().await;

    stage.inject(PowerCut, follower).await;
    stage.recover(follower).await;
    stage.until_healthy().await;
    stage.read_back("a").await;
}

/// Clients that know only some metadata nodes find the leader, even if one of those is down.
///
/// Users 3 to 5 each know one node's address, and users 6 to 8 each know two.
async fn leader_found(stage: &Stage<'_>) {
    stage.upload("a", kib(100)).await;
    stage.by_user(3).upload("b", kib(100)).await;
    stage.by_user(4).read_back("b").await;
    stage.by_user(5).read_back("b").await;

    let old_leader = stage.inject(Crash, Leader).await;
    stage.expect_other_leader(old_leader).await;
    stage.by_user(6).read_back("a").await;
    stage.by_user(7).read_back("a").await;
    stage.by_user(8).upload("c", kib(100)).await;
}

/// Reads and writes continue within two seconds after the leader is killed.
async fn leader_killed(stage: &Stage<'_>) {
    stage.upload("a", kib(500)).await;

    let old_leader = stage.inject(PowerCut, Leader).await;
    stage.within(seconds(2)).read_back("a").await;
    stage.upload("b", kib(100)).await;
    stage.expect_other_leader(old_leader).await;

    stage.recover(old_leader).await;
    stage.until_healthy().await;

    stage.inject(Crash, Leader).await;
    stage.within(seconds(2)).upload("c", kib(100)).await;
    stage.read_back("b").await;
}

/// A paused leader is replaced, and serves no stale data when it resumes.
async fn leader_hangs(stage: &Stage<'_>) {
    stage.upload("a", kib(100)).await;

    let old_leader = stage.inject(Pause, Leader).await;
    stage.within(seconds(5)).delete("a").await;
    stage.expect_other_leader(old_leader).await;
    stage.upload("a", kib(200)).await;

    stage.recover(old_leader).await;
    stage.read_back("a").await;
    stage.until_healthy().await;
    stage.read_back("a").await;
}

/// A partitioned leader that clients can still reach serves no stale reads.
async fn leader_cut_off(stage: &Stage<'_>) {
    stage.upload("a", kib(100)).await;
    stage.read_back("a").await;

    // User 2 deletes the file through the new leader. User 1 must see that, although the old leader
    // still has the file.
    let old_leader = stage.inject(Isolate, Leader).await;
    stage.by_user(2).delete("a").await;
    stage.expect_missing("a").await;
    stage.upload("a", kib(200)).await;
    stage.by_user(2).read_back("a").await;

    stage.recover(old_leader).await;
    stage.until_healthy().await;
    stage.read_back("a").await;
}

/// A client that cannot reach the leader works through a follower until it can again.
async fn leader_unreachable(stage: &Stage<'_>) {
    stage.upload("a", kib(100)).await;
    let leader = stage.lose_replies(Leader).await;
    stage.within(seconds(5)).upload("b", mib(2)).await;

    // Further requests must be fast, because the client no longer tries the leader first.
    stage.within(milliseconds(500)).read_back("a").await;
    stage.within(milliseconds(500)).rename("b", "c").await;
    stage.within(milliseconds(500)).upload("b", kib(100)).await;
    stage.upload("b", 1).refused("exists").await;

    stage.deliver_replies(leader).await;

    // Read several times to make the client reconnect to the leader. A request triggers that only
    // if no earlier connection attempt is still running.
    for _ in 0..4 {
        stage.wait(seconds(2)).await;
        stage.read("c").await;
    }
    stage.wait(seconds(1)).await;

    // Cut off the followers, so that the client succeeds only if it uses the leader directly again.
    stage.lose_replies(AllMetadata).await;
    stage.deliver_replies(leader).await;
    stage.within(seconds(1)).read_back("c").await;
    stage.within(seconds(1)).delete("b").await;
}

/// With slow fsyncs on all metadata nodes, requests succeed, and none enters the log twice.
async fn slow_syncs(stage: &Stage<'_>) {
    stage.upload("a", kib(100)).await;
    stage.inject(SlowSync, AllMetadata).await;

    stage.within(seconds(14)).upload("b", mib(2)).await;
    stage.within(seconds(7)).rename("b", "c").await;
    stage.within(seconds(7)).delete("a").await;
    stage.within(seconds(35)).upload_many("many", 20, kib(60)).await;

    stage.expect_one_entry_per_request().await;
    stage.read_back("c").await;
}

/// No acknowledged change is lost when all metadata nodes are killed at once.
async fn metadata_killed(stage: &Stage<'_>) {
    stage.upload("a", kib(500)).await;
    stage.delete("a").await;
    stage.upload("b", kib(200)).await;

    stage.inject(Crash, AllMetadata).await;
    stage.wait(seconds(5)).await;
    stage.recover(AllMetadata).await;
    stage.expect_missing("a").await;
    stage.read_back("b").await;

    stage.upload("c", kib(100)).await;
    stage.inject(PowerCut, AllMetadata).await;
    stage.recover(AllMetadata).await;
    stage.read_back("c").await;
}

/// A follower that was down catches up from the leader's log, and can then form a majority.
async fn follower_behind(stage: &Stage<'_>) {
    stage.upload("a", kib(100)).await;

    // While a follower is down, create and delete a file 120 times, and upload 30 more.
    let follower = stage.inject(PowerCut, Follower).await;
    stage.churn("churn", 120).await;
    stage.upload_many("many", 30, 100).await;

    stage.recover(follower).await;
    stage.until_healthy().await;

    // Without the old leader, a majority needs that follower.
    let old_leader = stage.inject(PowerCut, Leader).await;
    stage.expect_other_leader(old_leader).await;
    stage.read_back("many/7").await;
}

/// A follower catches up from a Raft snapshot if the leader has purged the entries that it lacks.
async fn follower_far_behind(stage: &Stage<'_>) {
    stage.upload("a", kib(100)).await;

    // While a follower is down, write until the leader has purged entries that it lacks
    // (`cut_log`).
    let follower = stage.inject(PowerCut, Follower).await;
    stage.churn("churn", 240).await;
    stage.upload_many("many", 30, 100).await;
    stage.cut_log(follower).await;

    stage.recover(follower).await;
    stage.until_healthy().await;

    // Without the old leader, a majority needs that follower.
    let old_leader = stage.inject(PowerCut, Leader).await;
    stage.expect_other_leader(old_leader).await;
    stage.read_back("many/7").await;
}

/// Minimum number of log entries between two snapshots, in scenarios with frequent snapshots.
const FREQUENT_SNAPSHOT_ENTRIES: u64 = 150;

/// The log length that `snapshots_under_load` always accepts.
///
/// It writes 5,000 to 10,000 entries, depending on when the leader's snapshots are due.
const LOG_ENTRIES_MAX: usize = 3_600;

/// Raft logs stay short under load, even if the leader dies while it sends a snapshot.
async fn snapshots_under_load(stage: &Stage<'_>) {
    stage.upload("a", kib(100)).await;
    stage.upload_many("many", 100, 0).await;
    stage.expect_logs_within(LOG_ENTRIES_MAX).await;

    // Kill the leader when a follower has received `bytes_received` of a snapshot. `churn_count`
    // makes the snapshot large enough for that.
    for (name, churn_count, bytes_received) in
        [("e", 280, kib(8)), ("f", 400, kib(14)), ("g", 1000, kib(20))]
    {
        let follower = stage.inject(PowerCut, Follower).await;
        stage.churn(name, churn_count).await;
        stage.cut_log(follower).await;
        stage.expect_logs_within(LOG_ENTRIES_MAX).await;

        stage.inject(SlowLink, follower).await;
        let churn = stage.churn(name, 120).spawn();
        stage.recover(follower).await;
        stage.until_received(follower, bytes_received).await;
        let old_leader = stage.inject(PowerCut, Leader).await;
        churn.within(seconds(6)).await;
        stage.expect_other_leader(old_leader).await;

        stage.recover_all().await;
        stage.until_healthy().await;
        stage.expect_logs_within(LOG_ENTRIES_MAX).await;
    }

    stage.read_back("a").await;
    stage.read_back("many/7").await;
}

/// A single metadata node keeps all changes through a restart and a power cut.
async fn one_metadata_node(stage: &Stage<'_>) {
    stage.upload("a", kib(300)).await;
    stage.read_back("a").await;

    stage.inject(Stop, Metadata(1)).await;
    stage.recover(Metadata(1)).await;
    stage.read_back("a").await;

    stage.delete("a").await;
    stage.upload("b", kib(100)).await;

    stage.inject(PowerCut, Metadata(1)).await;
    stage.recover(Metadata(1)).await;
    stage.expect_missing("a").await;
    stage.read_back("b").await;
}
