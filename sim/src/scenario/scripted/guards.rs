//! Scenarios about safeguards that seldom take effect, because other mechanisms act first.
//!
//! Each scenario shows that one of these safeguards works.

use super::{ScriptedScenario, Stage, kib, mib, milliseconds, scripted, seconds};
use crate::cluster::fault::FaultKind::{
    Crash, CutSync, EmptyDisk, Isolate, Pause, PowerCut, SlowDisk, SlowLink,
};
use crate::scenario::stage::Nodes::{AllMetadata, AllStorage, Holder, Leader, NonHolder, Storage};
use dfs_core::settings::SettingKey::TokenLifetimeMs;
use dfs_core::wire::metadata::Health;

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("empty-store", 3, 3, empty_store)
            .shows("The replicas of a node that returns with an empty disk are no longer counted."),
        scripted("store-lost-meanwhile", 3, 3, store_lost_meanwhile).shows(
            "Replicas that are lost during an upload do not count for its acknowledgement (18).",
        ),
        scripted("unheard-nodes", 3, 3, unheard_nodes)
            .shows("A new leader places chunks on nodes that it has not heard from yet (37)."),
        scripted("damaged-everywhere", 3, 3, damaged_everywhere)
            .shows("A storage node refuses to serve a damaged replica (26, 28)."),
        scripted("late-copies", 3, 3, late_copies).shows(
            "A slow node gets its replicas after the upload, and metadata counts them (23).",
        ),
        scripted("overruled", 3, 3, overruled).shows(
            "Entries of a partitioned leader disappear from its log after another is elected (30).",
        ),
        scripted("torn-records", 3, 3, torn_records)
            .shows("A record that a power cut has torn is not counted as a replica (54)."),
        scripted("hole-in-a-segment", 3, 3, hole_in_a_segment)
            .shows("A store finds the records behind an unfinished one when it starts (54).")
            .large_chunks(),
        scripted("checkpoint", 3, 3, checkpoint)
            .shows("A power cut just after a checkpoint of the index loses no replica (54)."),
        scripted("repeated-deletion", 3, 3, repeated_deletion)
            .shows("A repeated delete request does not delete the next file of that name (20)."),
        scripted("receipt-for-another-leader", 3, 4, receipt_for_another_leader).shows(
            "A replica that an earlier leader ordered replaces none on a node that is back (36, \
             41).",
        ),
        scripted("expired-tokens", 3, 3, expired_tokens)
            .shows("A download continues after its tokens have expired (79)."),
        scripted("restart-without-metadata", 3, 3, restart_without_metadata).shows(
            "Storage nodes that restart while metadata is offline still check tokens and serve \
             (79).",
        ),
        scripted("cut-off-for-long", 3, 3, cut_off_for_long).shows(
            "Storage nodes without contact to metadata serve for longer than the lifetime of \
             tokens (79).",
        ),
    ]
}

/// A download that pauses for 30 minutes finishes, although its tokens expire after 15.
async fn expired_tokens(stage: &Stage<'_>) {
    stage.change_settings(&[(TokenLifetimeMs, 15 * 60 * 1000)]).await;
    stage.upload("a", mib(3)).await;
    stage.expect_copies("a", 3).await;

    stage.read_with_pause("a", seconds(30 * 60)).await;
    stage.read_back("a").await;
}

/// Storage nodes that cannot reach the metadata keep serving beyond the lifetime of a token.
async fn cut_off_for_long(stage: &Stage<'_>) {
    stage.change_settings(&[(TokenLifetimeMs, 15 * 60 * 1000)]).await;
    stage.upload("a", mib(3)).await;
    stage.expect_copies("a", 3).await;

    let read = stage.read_with_pause("a", seconds(30 * 60)).spawn();
    stage.wait(seconds(5)).await;
    // Drop all packets between storage and metadata nodes, in both directions.
    stage.mute(AllStorage, AllMetadata).await;
    stage.mute(AllMetadata, AllStorage).await;
    read.await;

    stage.recover_all().await;
    stage.until_healthy().await;
    stage.read_back("a").await;
}

/// Storage nodes that restart while the metadata is down still serve a paused download.
async fn restart_without_metadata(stage: &Stage<'_>) {
    stage.upload("a", mib(2)).await;
    stage.expect_copies("a", 3).await;

    let read = stage.read_with_pause("a", seconds(60)).spawn();
    stage.wait(seconds(5)).await;
    stage.inject(Crash, AllMetadata).await;
    stage.inject(Crash, AllStorage).await;
    stage.recover(AllStorage).await;
    read.await;
}

/// The metadata stops counting the replicas of a node that returns with an empty disk.
///
/// The invariants detect a stale replica. The script only requires the other two.
async fn empty_store(stage: &Stage<'_>) {
    stage.upload("a", kib(300)).await;
    stage.expect_copies("a", 3).await;

    stage.inject(EmptyDisk, Storage(1)).await;
    stage.recover(Storage(1)).await;
    stage.until_healthy().await;

    stage.expect_copies("a", 2).await;
    stage.read_back("a").await;
}

/// Replicas that are wiped during an upload do not count towards its write quorum.
async fn store_lost_meanwhile(stage: &Stage<'_>) {
    stage.inject(Crash, Storage(3)).await;
    stage.expect_health(Storage(3), Health::Suspect).await;

    // Wipe one of the two remaining nodes in the middle of the upload.
    let upload = stage.upload("a", mib(24)).spawn();
    stage.wait(milliseconds(900)).await;
    stage.inject(EmptyDisk, Storage(2)).await;
    stage.recover(Storage(2)).await;
    upload.await;

    // The acknowledged file must already have its write quorum of two replicas.
    stage.within(seconds(1)).expect_copies("a", 2).await;
    stage.read_back("a").await;
}

/// A new leader accepts uploads before it has received a heartbeat from any storage node.
async fn unheard_nodes(stage: &Stage<'_>) {
    stage.wait(seconds(40)).await;

    // Block the heartbeats, so that the next leader hears from no storage node.
    stage.mute(AllStorage, AllMetadata).await;
    stage.inject(PowerCut, Leader).await;

    stage.within(seconds(8)).upload("a", kib(300)).await;
    stage.read_back("a").await;
}

/// If all replicas of a chunk are corrupt, a read fails instead of returning wrong bytes.
async fn damaged_everywhere(stage: &Stage<'_>) {
    stage.upload("a", kib(64)).await;
    stage.expect_copies("a", 3).await;

    stage.flip_bit("a", 0, AllStorage).await;
    stage.read("a").refused("the node's copy of this chunk is damaged").await;
    // Delete the file, because the final checks read every remaining file.
    stage.delete("a").await;
}

/// A slow node receives its replicas soon after the upload is acknowledged.
async fn late_copies(stage: &Stage<'_>) {
    stage.inject(SlowLink, Storage(2)).await;
    stage.upload("a", mib(2)).await;
    stage.recover(Storage(2)).await;

    // Allow too little time for the leader's repair, so that the upload's primary must deliver the
    // replicas.
    stage.within(seconds(10)).expect_copies("a", 3).await;
}

/// The uncommitted log entries of a partitioned leader are replaced after a new election.
async fn overruled(stage: &Stage<'_>) {
    stage.upload("warm", kib(100)).await;

    // Make an isolated leader append log entries that it cannot commit.
    let old_leader = stage.inject(Isolate, Leader).await;
    let uploads =
        ["a", "b", "c"].map(|name| stage.abandon_upload(name, 100, milliseconds(400)).spawn());
    stage.wait(seconds(1)).await;
    for upload in uploads {
        upload.ended().await;
    }

    stage.expect_other_leader(old_leader).await;
    stage.recover(old_leader).await;
    stage.until_healthy().await;

    // Grow the log beyond the entries that were replaced.
    stage.upload_many("later", 12, 10).await;
    stage.read_back("warm").await;
}

/// A chunk that is torn by a power cut during its fsync is not counted as a replica.
async fn torn_records(stage: &Stage<'_>) {
    stage.upload("warm", kib(100)).await;

    for name in ["a", "b", "c", "d", "e", "f", "g", "h"] {
        // Slow the disk down, so that one fsync covers several records.
        stage.inject(SlowDisk, Storage(1)).await;
        let upload = stage.upload(name, mib(1)).spawn();
        stage.wait(milliseconds(150)).await;
        stage.inject(CutSync, Storage(1)).await;
        upload.await;

        stage.recover(Storage(1)).await;
        stage.until_healthy().await;
        stage.read_back(name).await;
    }
}

/// After a restart, a node finds the chunks that follow an unfinished one in a segment file.
async fn hole_in_a_segment(stage: &Stage<'_>) {
    stage.upload("warm", kib(100)).await;

    // Abandon uploads at various points, to leave unfinished records in the segments.
    for (name, delay_ms) in [("a", 300), ("b", 400), ("c", 500), ("d", 600), ("e", 700), ("f", 800)]
    {
        let upload = stage.abandon_upload(name, mib(1), milliseconds(delay_ms)).spawn();
        stage.wait(seconds(1)).await;
        upload.ended().await;
    }

    stage.recover_all().await;
    stage.upload("behind", mib(2)).await;
    stage.expect_copies("behind", 3).await;

    stage.inject(PowerCut, AllStorage).await;
    stage.recover(AllStorage).await;
    stage.until_healthy().await;
    stage.read_back("behind").await;
}

/// A power cut just after a checkpoint of the chunk index loses no replica.
async fn checkpoint(stage: &Stage<'_>) {
    for name in ["a", "b", "c"] {
        // Restart the nodes, so that their checkpoints ten seconds later fall within the upload.
        stage.inject(PowerCut, AllStorage).await;
        stage.recover(AllStorage).await;
        stage.wait(seconds(9)).await;

        stage.inject(SlowDisk, AllStorage).await;
        let upload = stage.upload(name, mib(6)).spawn();
        stage.wait(milliseconds(1_600)).await;

        for node in [1, 2, 3] {
            stage.inject(PowerCut, Storage(node)).await;
            stage.recover(Storage(node)).await;
            stage.wait(milliseconds(300)).await;
        }
        upload.await;

        // Inspect the indexes now, before an inventory or repair can hide a missing replica.
        stage.inspect_everything().await;
    }
}

/// A retried delete does not remove a newer file with the same name.
async fn repeated_deletion(stage: &Stage<'_>) {
    stage.upload("warm", 1).await;
    let leader = stage.leader().await;

    // Vary the delay, so that packet loss starts before, during and after the leader's reply.
    for (name, delay_ms) in
        [("a", 10), ("b", 13), ("c", 16), ("d", 19), ("e", 22), ("f", 25), ("g", 28)]
    {
        stage.upload(name, 1).await;
        let delete = stage.delete(name).spawn();
        stage.wait(milliseconds(delay_ms)).await;
        stage.lose_replies(leader).await;

        // Another user writes the name again while the first client may still be retrying its
        // delete.
        stage.by_user(2).overwrite(name, 2).await;
        stage.wait(milliseconds(900)).await;
        stage.deliver_replies(leader).await;

        // Wait for any outcome before requiring success, so that a broken invariant is reported
        // first.
        delete.clone().ended().await;
        delete.await;
    }
}

/// Completes a repair order after the leader that issued it is gone.
///
/// The leader orders a new replica to replace one on a dead node. The replica is made only after
/// another node has become leader and the dead node is back.
async fn receipt_for_another_leader(stage: &Stage<'_>) {
    stage.upload("a", kib(60)).await;
    stage.expect_copies("a", 3).await;

    // Cut off the first holder of chunk 0. The leader declares it dead after 30 s.
    stage.inject(PowerCut, Holder("a", 0, 0)).await;
    stage.wait(seconds(26)).await;

    // Pause the only possible repair target just before the holder is declared dead.
    stage.inject(Pause, NonHolder("a")).await;
    stage.wait(seconds(9)).await;

    stage.inject(PowerCut, Leader).await;
    stage.recover_all().await;
    stage.until_healthy().await;

    // The returned node keeps its replica, so the late one makes four.
    stage.expect_copies("a", 4).await;
    stage.read_back("a").await;
}
