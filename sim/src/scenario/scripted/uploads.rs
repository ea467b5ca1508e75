//! Scenarios about uploads while nodes fail and replies are lost.

use super::{ScriptedScenario, Stage, kib, mib, milliseconds, scripted, seconds};
use crate::cluster::fault::FaultKind::{Crash, Pause, PowerCut, SlowDisk};
use crate::scenario::stage::Nodes::{AllStorage, Holder, Leader, Storage};
use crate::scenario::stage::references::{
    add_bucket, delete_snapshots, expect_redundancy, take_snapshot,
};
use crate::scenario::stage::sparse::round_trip_sparse;
use crate::scenario::stage::{BucketKind, Requests};
use dfs_core::wire::metadata::NodeMode;
use std::time::Duration;

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("sizes", 3, 4, sizes)
            .shows("Files of sizes around every boundary are read back (2)."),
        scripted("degraded-upload", 3, 3, degraded_upload).shows(
            "An upload succeeds with one of three nodes down, and leaves no replica pending (23).",
        ),
        scripted("too-few-nodes", 3, 3, too_few_nodes)
            .shows("An upload is refused while fewer nodes are up than a write needs (23)."),
        scripted("too-few-copies", 3, 3, too_few_copies)
            .shows("An upload does not succeed with fewer replicas than a write needs (24)."),
        scripted("dying-node", 3, 5, dying_node)
            .shows("A node that dies during an upload is replaced (22)."),
        scripted("hanging-node", 3, 5, hanging_node)
            .shows("A node that hangs during an upload is replaced (22)."),
        scripted("hanging-replica", 3, 3, hanging_replica).shows(
            "A replica that hangs delays each acknowledgement by less than a second (22, 27).",
        ),
        scripted("two-writers", 3, 4, two_writers).shows(
            "A paused node resumes writing chunks that others have written: one content stays \
             (18).",
        ),
        scripted("create-reply-lost", 3, 3, create_reply_lost)
            .shows("An upload succeeds once if the reply to its first request is lost (20)."),
        scripted("chunk-reply-lost", 3, 3, chunk_reply_lost).shows(
            "Chunks whose acknowledgements are lost are written again, with one content (18, 20).",
        ),
        scripted("replies-lost", 3, 3, replies_lost)
            .shows("Uploads and deletes take effect once, whichever reply is lost (20)."),
        scripted("map-replies-lost", 3, 3, map_replies_lost)
            .shows("An upload with an extent map keeps its holes although replies are lost (20)."),
        scripted("late-commit", 3, 3, late_commit)
            .shows("A commit that is retried after a delete leaves the file deleted (21)."),
        scripted("another-source", 3, 4, another_source).shows(
            "An upload does not reuse the chunks of another source with the same size (15).",
        ),
        scripted("replica-stands-still", 3, 3, replica_stands_still).shows(
            "A node that hung during an upload gets its replicas soon after it resumes (23, 40).",
        ),
        scripted("blobs-ahead", 1, 4, blobs_ahead).shows(
            "Small files with preallocated blobs get their directory's replication, even during a \
             drain (23).",
        ),
    ]
}

/// Uploads and reads files whose sizes are around the boundaries of chunks and chunk groups.
async fn sizes(stage: &Stage<'_>) {
    let files = [
        ("empty", 0),
        ("byte", 1),
        ("chunk-less-one", kib(64) - 1),
        ("chunk", kib(64)),
        ("chunk-and-one", kib(64) + 1),
        ("two-chunks", kib(128)),
        ("group", mib(1)),
        ("group-and-one", mib(1) + 1),
    ];

    for (name, bytes) in files {
        stage.upload(name, bytes).await;
    }

    for (name, _) in files {
        stage.read_back(name).await;
    }
}

/// Checks that an upload succeeds with two replicas while one of three nodes is down.
async fn degraded_upload(stage: &Stage<'_>) {
    stage.inject(Crash, Storage(2)).await;
    stage.upload("a", mib(1)).await;
    stage.expect_copies("a", 2).await;
    stage.read_back("a").await;

    stage.recover(Storage(2)).await;
    stage.until_healthy().await;
    stage.read_back("a").await;
}

/// Checks that uploads are refused, and reads still work, while two of three nodes are down.
async fn too_few_nodes(stage: &Stage<'_>) {
    stage.upload("before", kib(300)).await;
    stage.inject(Crash, Storage(1)).await;
    stage.inject(Crash, Storage(2)).await;
    stage.wait(seconds(12)).await;

    let upload = stage.within(seconds(10)).upload("a", kib(300));
    upload.refused("a durable write needs 2 storage nodes, but only 1 can accept writes now").await;
    stage.expect_missing("a").await;
    stage.read_back("before").await;
}

/// Checks that an upload fails while the storage nodes cannot forward chunks to each other.
async fn too_few_copies(stage: &Stage<'_>) {
    stage.mute(AllStorage, AllStorage).await;
    stage.within(seconds(60)).upload("a", kib(300)).refused("did not become durable").await;
    stage.expect_missing("a").await;

    stage.recover_all().await;
    stage.upload("a", kib(300)).await;
}

/// Checks that an upload finishes quickly although a storage node loses power in the middle.
async fn dying_node(stage: &Stage<'_>) {
    // This first file only serves to pick a storage node that is in use.
    stage.upload("first", kib(100)).await;

    let upload = stage.upload("a", mib(3)).spawn();
    stage.wait(milliseconds(100)).await;
    stage.inject(PowerCut, Holder("first", 0, 0)).await;
    upload.within(seconds(3)).await;

    stage.read_back("a").await;
}

/// Checks that an upload finishes quickly although a storage node hangs in the middle.
async fn hanging_node(stage: &Stage<'_>) {
    // This first file only serves to pick a storage node that is in use.
    stage.upload("first", kib(100)).await;

    let upload = stage.upload("a", mib(3)).spawn();
    stage.wait(milliseconds(100)).await;
    let node = stage.inject(Pause, Holder("first", 0, 0)).await;
    upload.within(seconds(3)).await;

    stage.read_back("a").await;
    stage.recover(node).await;
}

/// Maximum time to an acknowledgement while a node other than the primary hangs.
///
/// The primary (the node to which the client sends the chunk) drops a node that accepts no data for
/// 250 ms. Once enough replicas are durable, it waits 200 ms for the others.
const REPLICA_HANGS: Duration = milliseconds(700);

/// Maximum time to an acknowledgement while the primary hangs. The client stops using it after
/// 750 ms.
const PRIMARY_HANGS: Duration = seconds(1);

/// Checks that a hung or slow node delays each small upload only briefly.
///
/// `upload_one_by_one` takes the number of files, their size, the time limit of a normal upload,
/// and that of an upload that switches to other storage nodes.
async fn hanging_replica(stage: &Stage<'_>) {
    stage.upload_one_by_one("before", 4, kib(60), REPLICA_HANGS, REPLICA_HANGS).await;

    let upload = stage.upload("a", mib(2)).spawn();
    stage.wait(milliseconds(100)).await;
    stage.inject(Pause, Storage(2)).await;
    upload.within(seconds(3)).await;
    stage.upload_one_by_one("hanging", 12, kib(60), REPLICA_HANGS, PRIMARY_HANGS).await;

    stage.recover(Storage(2)).await;
    stage.until_healthy().await;

    stage.inject(SlowDisk, Storage(1)).await;
    stage.upload_one_by_one("slow", 12, kib(60), seconds(1), seconds(2)).await;

    stage.recover(Storage(1)).await;
    stage.until_healthy().await;
    stage.expect_copies("a", 3).await;
    stage.read_back("a").await;
}

/// Pauses a node during an upload, so that it later resumes writing chunks that others took over.
async fn two_writers(stage: &Stage<'_>) {
    stage.upload("first", kib(100)).await;

    let upload = stage.upload("a", mib(4)).spawn();
    stage.wait(milliseconds(100)).await;
    let node = stage.inject(Pause, Holder("first", 0, 0)).await;
    stage.wait(milliseconds(2_100)).await;
    stage.recover(node).await;
    upload.within(seconds(15)).await;

    stage.until_healthy().await;
    // An upload guarantees only the write quorum of two replicas.
    stage.expect_copies("a", 2).await;
    stage.read_back("a").await;
}

/// Checks that an upload creates exactly one file if the reply to its first request is lost.
async fn create_reply_lost(stage: &Stage<'_>) {
    // Connect to the cluster first, so that the fault hits a request and not the handshake.
    stage.upload("warm", 1).await;

    let leader = stage.lose_replies(Leader).await;
    let upload = stage.upload("a", kib(150)).spawn();
    stage.wait(milliseconds(700)).await;
    stage.deliver_replies(leader).await;
    upload.within(seconds(10)).await;

    stage.upload("a", 1).refused("exists").await;
    stage.expect_listed("", &["a", "warm"]).await;
}

/// Checks that an upload succeeds if the storage nodes' acknowledgements are lost for a while.
async fn chunk_reply_lost(stage: &Stage<'_>) {
    stage.upload("warm", kib(640)).await;

    stage.lose_replies(AllStorage).await;
    let upload = stage.upload("a", kib(640)).spawn();
    stage.wait(seconds(4)).await;
    stage.deliver_replies(AllStorage).await;
    upload.within(seconds(20)).await;

    stage.until_healthy().await;
    stage.expect_copies("a", 2).await;
    stage.read_back("a").await;
}

/// File names, each with the delay in milliseconds after which its upload starts to lose replies.
///
/// The delays cover all phases of a small upload: creating the file, writing and committing.
const MOMENTS: [(&str, u64); 10] = [
    ("a", 1),
    ("b", 3),
    ("c", 5),
    ("d", 7),
    ("e", 9),
    ("f", 12),
    ("g", 15),
    ("h", 20),
    ("i", 25),
    ("j", 30),
];

/// Checks that uploads and deletes take effect once, whichever of the leader's replies is lost.
async fn replies_lost(stage: &Stage<'_>) {
    stage.upload("warm", kib(100)).await;
    let leader = stage.leader().await;

    for (name, delay_ms) in MOMENTS {
        let upload = stage.upload(name, kib(60)).spawn();
        stage.wait(milliseconds(delay_ms)).await;
        stage.lose_replies(leader).await;
        stage.wait(milliseconds(900)).await;
        stage.deliver_replies(leader).await;
        upload.await;
        stage.read_back(name).await;

        // A delete is shorter than an upload, so its replies are dropped sooner.
        let delete = stage.delete(name).spawn();
        stage.wait(milliseconds(delay_ms / 3)).await;
        stage.lose_replies(leader).await;
        stage.wait(milliseconds(900)).await;
        stage.deliver_replies(leader).await;
        delete.await;
        stage.expect_missing(name).await;
    }
}

/// Drops the leader's replies at several moments of an upload that sends its extents ahead.
async fn map_replies_lost(stage: &Stage<'_>) {
    stage.upload("warm", kib(100)).await;
    let leader = stage.leader().await;

    for (name, delay_ms) in [("a", 20), ("b", 50), ("c", 80)] {
        let lose_replies = async {
            stage.wait(milliseconds(delay_ms)).await;
            stage.lose_replies(leader).await;
            stage.wait(milliseconds(900)).await;
            stage.deliver_replies(leader).await;
        };
        tokio::join!(round_trip_sparse(stage, name), lose_replies);
    }
}

/// Lets a client retry its commit after the file was deleted, which must not bring the file back.
///
/// Both operations may fail. The checks at the end of the scenario judge their outcomes.
async fn late_commit(stage: &Stage<'_>) {
    stage.upload("warm", kib(100)).await;
    let leader = stage.leader().await;

    for (name, delay_ms) in MOMENTS {
        let upload = stage.upload(name, kib(60)).spawn();
        stage.wait(milliseconds(delay_ms)).await;
        stage.lose_replies(leader).await;
        stage.wait(milliseconds(200)).await;

        // Another user deletes the file while the uploader is still waiting for a reply.
        stage.by_user(2).delete(name).ended().await;
        stage.wait(milliseconds(700)).await;
        stage.deliver_replies(leader).await;
        upload.ended().await;
    }
}

/// Checks that an upload does not reuse an abandoned upload of other data with the same name and
/// size.
async fn another_source(stage: &Stage<'_>) {
    stage.upload("warm", kib(100)).await;
    stage.abandon_upload("a", mib(3), milliseconds(150)).ended().await;
    stage.expect_missing("a").await;

    stage.upload("a", mib(3)).await;
    stage.read_back("a").await;
}

/// Checks that a node that hung during an upload gets its replicas soon after it resumes.
async fn replica_stands_still(stage: &Stage<'_>) {
    stage.upload("warm", kib(100)).await;

    let upload = stage.upload("a", mib(4)).spawn();
    stage.wait(milliseconds(60)).await;
    let paused_node = stage.inject(Pause, Storage(2)).await;
    upload.await;

    stage.wait(seconds(40)).await;
    stage.recover(paused_node).await;
    stage.within(seconds(50)).until_healthy().await;
}

/// Checks uploads of small files into blobs that the client has allocated in advance.
async fn blobs_ahead(stage: &Stage<'_>) {
    let replicas = 2;
    add_bucket(stage, "few", BucketKind::Plain, replicas).await;

    // `expect_requests` counts either the leader's successful requests or its failed ones.

    // At most half of the files may need an allocation request of their own.
    stage.upload_many("run", 200, kib(1)).await;
    stage.expect_requests("prepare_blob", Requests::Successful, 1..=100).await;

    // Neither a snapshot nor a drain may make the commit of a preallocated blob fail.
    let uploads = stage.upload_many("run/later", 200, kib(1)).spawn();
    take_snapshot(stage, "run", "during").await;
    let draining_node = stage.set_mode(Storage(2), NodeMode::Draining).await;
    uploads.await;
    stage.expect_requests("commit", Requests::Unsuccessful, 0..=0).await;

    // This bucket has another replication, so the leader refuses commits with the preallocated
    // blobs.
    stage.upload_many("few", 20, kib(1)).await;
    stage.expect_requests("commit", Requests::Unsuccessful, 1..=20).await;
    for number in 0..20 {
        expect_redundancy(stage, &format!("few/{number}"), 2).await;
    }

    stage.until_drained(draining_node).await;
    for number in (0..200).step_by(10) {
        stage.expect_repaired(&format!("run/later/{number}"), 3, draining_node).await;
    }

    delete_snapshots(stage).await;
}
