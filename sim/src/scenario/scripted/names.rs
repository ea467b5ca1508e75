//! Scenarios about listings, name conflicts, deletions, overwrites, edits and moves.

use super::{ScriptedScenario, Stage, kib, milliseconds, scripted, seconds};
use crate::cluster::fault::FaultKind::{Crash, PowerCut, SlowLink};
use crate::scenario::stage::Nodes::{Holder, Leader, Storage};

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("listing", 3, 3, listing).shows(
            "A listing is sorted, and has the committed files below its prefix and no others (4).",
        ),
        scripted("name-taken", 3, 3, name_taken)
            .shows("A second upload under an existing name is refused and changes nothing (6)."),
        scripted("deletion", 3, 3, deletion)
            .shows("A file that is deleted, by its name or its id, is gone at once (10)."),
        scripted("after-an-idle-while", 1, 3, after_an_idle_while).shows(
            "After an idle time, a new request is not mistaken for a repeated one (10, 11).",
        ),
        scripted("deleted-while-read", 3, 6, deleted_while_read).shows(
            "A deleted file is read to its end, even if all nodes that held it fail one after the \
             other (10, 86).",
        ),
        scripted("overwritten", 3, 3, overwritten)
            .shows("A reader that began before an overwrite gets all of the old content (6)."),
        scripted("overtaken", 3, 3, overtaken).shows(
            "An overwrite that must replace a certain version fails if there is another one (6).",
        ),
        scripted("overwritten-in-trouble", 3, 4, overwritten_in_trouble)
            .shows("An overwrite takes effect once or not at all, even while nodes fail (6, 20)."),
        scripted("edited", 3, 3, edited).shows(
            "Appends, edits, merges, copies and links take effect once, and earlier revisions \
             keep their bytes.",
        ),
        scripted("moved", 3, 3, moved)
            .shows("A move renames a file, or a directory with all files below it, at once (11)."),
        scripted("move-replies-lost", 3, 3, move_replies_lost)
            .shows("A move whose reply is lost takes effect once (11, 20)."),
    ]
}

/// A listing is sorted, and has exactly the committed files whose names start with the prefix.
async fn listing(stage: &Stage<'_>) {
    stage.expect_listed("", &[]).await;

    stage.upload("b/2", kib(70)).await;
    stage.upload("a", 0).await;
    stage.upload("b/10", 1).await;
    stage.upload("bc", 1).await;

    // Neither an abandoned upload nor a running one may be listed.
    stage.abandon_upload("b/3", kib(3_000), seconds(0)).ended().await;
    let upload = stage.upload("b/4", kib(3_000)).spawn();
    stage.expect_listed("", &["a", "b/10", "b/2", "bc"]).await;
    stage.expect_listed("b/", &["b/10", "b/2"]).await;
    stage.expect_listed("b", &["b/10", "b/2", "bc"]).await;
    stage.expect_listed("nothing", &[]).await;

    upload.await;
    stage.expect_listed("b/", &["b/10", "b/2", "b/4"]).await;
}

/// An upload to an existing name is refused, and changes nothing.
async fn name_taken(stage: &Stage<'_>) {
    stage.upload("a", kib(200)).await;
    stage.upload("a", kib(300)).refused("exists").await;
    stage.upload("a", 0).refused("exists").await;
    stage.read_back("a").await;

    stage.upload("a/b", 1).refused("the name conflicts with a file or directory on its path").await;
    stage.expect_listed("", &["a"]).await;

    // Let two users race for the same name.
    let upload = stage.upload("b", kib(2_000)).spawn();
    stage.by_user(2).upload("b", kib(10)).await;
    upload.ended().await;
    stage.read_back("b").await;
}

/// A file disappears at once when it is deleted by name, by id, or in a bulk request.
async fn deletion(stage: &Stage<'_>) {
    stage.upload("a", kib(200)).await;
    stage.upload("b", kib(200)).await;

    stage.delete("a").await;
    stage.expect_missing("a").await;
    stage.expect_listed("", &["b"]).await;

    stage.delete_by_id("b").await;
    stage.expect_missing("b").await;
    stage.expect_listed("", &[]).await;
    stage.delete("a").refused("not found").await;

    stage.upload("a", kib(90)).await;
    stage.delete_listed("a").await;
    stage.expect_missing("a").await;
    stage.delete_listed("a").refused("not found").await;

    stage.upload("a", kib(90)).await;
    stage.read_back("a").await;
    stage.by_user(2).read_back("a").await;
}

/// After a long idle time, a new request is not mistaken for a late retry.
async fn after_an_idle_while(stage: &Stage<'_>) {
    stage.upload("a", kib(100)).await;
    stage.upload("b", kib(100)).await;
    stage.wait(seconds(1000)).await;

    stage.by_user(2).delete("a").await;
    stage.expect_missing("a").await;
    stage.by_user(2).rename("b", "c").await;
    stage.read_back("c").await;
}

/// A reader that pauses halfway gets all of the old content, although the file is overwritten.
async fn overwritten(stage: &Stage<'_>) {
    stage.upload("a", kib(1_500)).await;
    let read = stage.read_in_halves("a", seconds(20)).spawn();
    stage.wait(seconds(5)).await;

    stage.overwrite("a", 0).await;
    stage.read_back("a").await;
    stage.expect_listed("", &["a"]).await;
    stage.overwrite("a", kib(1_700)).await;
    stage.read_back("a").await;

    read.await;
}

/// A slow overwrite is refused if another user replaces the file first.
async fn overtaken(stage: &Stage<'_>) {
    stage.upload("a", kib(200)).await;

    let overwrite = stage.overwrite("a", kib(6_000)).spawn();
    stage.wait(milliseconds(20)).await;
    stage.by_user(2).overwrite("a", kib(10)).await;
    overwrite.refused("another upload replaced a in the meantime").await;
    stage.read_back("a").await;

    stage.overwrite("a", kib(30)).await;
    stage.read_back("a").await;
    stage.expect_listed("", &["a"]).await;
}

/// A paused read of a deleted file finishes, even if all its original holders fail in turn.
async fn deleted_while_read(stage: &Stage<'_>) {
    stage.upload("a", kib(1_500)).await;
    stage.expect_copies("a", 3).await;

    let read = stage.read_in_halves("a", seconds(300)).spawn();
    stage.wait(seconds(2)).await;

    // Find the holders of chunk 0 before deleting the file. The brief fault serves only to make
    // `inject` return each node.
    let mut holders = Vec::new();
    for number in 0..3 {
        let holder = stage.inject(SlowLink, Holder("a", 0, number)).await;
        stage.recover(holder).await;
        holders.push(holder);
    }

    stage.delete("a").await;
    for holder in holders {
        stage.inject(PowerCut, holder).await;
        stage.wait(seconds(60)).await;
    }

    read.await;
    stage.expect_missing("a").await;
}

/// Overwrites take effect exactly once despite node crashes and lost replies.
async fn overwritten_in_trouble(stage: &Stage<'_>) {
    stage.upload("a", kib(1_100)).await;
    let read = stage.read_in_halves("a", seconds(40)).spawn();
    stage.wait(milliseconds(300)).await;

    // A storage node crashes during an overwrite.
    let overwrite = stage.overwrite("b", kib(900)).spawn();
    stage.inject(Crash, Storage(1)).await;
    overwrite.await;
    stage.overwrite("a", kib(300)).await;
    stage.recover_all().await;
    stage.until_healthy().await;

    // The leader's replies are lost for a while, so the client has to retry.
    let leader = stage.lose_replies(Leader).await;
    let overwrite = stage.overwrite("c", kib(60)).spawn();
    stage.wait(milliseconds(700)).await;
    stage.deliver_replies(leader).await;
    overwrite.await;

    // The leader crashes just before an overwrite.
    stage.inject(Crash, Leader).await;
    stage.overwrite("c", kib(70)).await;
    stage.recover_all().await;
    stage.read_back("c").await;

    read.await;
    stage.expect_listed("", &["a", "b", "c"]).await;
}

/// Random appends, edits and copies (`compose`) stay correct, even if the leader loses power.
async fn edited(stage: &Stage<'_>) {
    stage.upload("a", kib(100)).await;
    stage.compose("a", 150).await;

    let workloads = [stage.compose("a", 80).spawn(), stage.by_user(2).compose("a", 80).spawn()];
    stage.wait(milliseconds(500)).await;
    stage.inject(PowerCut, Leader).await;

    for workload in workloads {
        workload.await;
    }
    stage.recover_all().await;
}

/// Renames move files and whole directories without disturbing a reader. Invalid ones are refused.
async fn moved(stage: &Stage<'_>) {
    stage.upload("d/1", kib(100)).await;
    stage.upload("d/e/2", 0).await;
    stage.upload("d/e/f/3", kib(1_300)).await;
    stage.upload("x", kib(10)).await;

    let read = stage.read_in_halves("d/e/f/3", seconds(10)).spawn();
    stage.wait(seconds(1)).await;
    stage.rename("x", "y/z").await;
    stage.rename("d", "p/q").await;
    stage.expect_listed("", &["p/q/1", "p/q/e/2", "p/q/e/f/3", "y/z"]).await;
    stage.read_back("p/q/e/f/3").await;
    stage.expect_missing("d/1").await;
    read.await;

    stage.rename("none", "n").refused("not found").await;
    stage.rename("y/z", "p/q/1").refused("exists").await;
    stage.rename("p/q", "p/q/r/s").refused("cannot be moved into itself").await;

    stage.upload("d", kib(5)).await;
    stage.rename("p/q/e", "e").await;
    stage.expect_listed("", &["d", "e/2", "e/f/3", "p/q/1", "y/z"]).await;
}

/// A rename whose reply is lost takes effect exactly once.
async fn move_replies_lost(stage: &Stage<'_>) {
    stage.upload("d/0", kib(20)).await;
    stage.upload("x0", kib(30)).await;
    let leader = stage.leader().await;

    // Vary the delay, so that packet loss starts before, during and after the leader's reply.
    for (from, to, directory, new_directory, delay_ms) in
        [("x0", "x1", "d", "d1", 0), ("x1", "x2", "d1", "d2", 15), ("x2", "x3", "d2", "d3", 45)]
    {
        let renames =
            [stage.rename(from, to).spawn(), stage.rename(directory, new_directory).spawn()];
        stage.wait(milliseconds(delay_ms)).await;
        stage.lose_replies(leader).await;
        stage.wait(milliseconds(900)).await;
        stage.deliver_replies(leader).await;
        for rename in renames {
            rename.await;
        }

        stage.expect_missing(from).await;
        stage.read_back(to).await;

        // Reuse the old name. A move that took effect twice would now move this new file.
        stage.upload(from, 1).await;
        stage.read_back(from).await;
        stage.delete(from).await;
    }

    stage.expect_listed("", &["d3/0", "x3"]).await;
    stage.read_back("d3/0").await;
}
