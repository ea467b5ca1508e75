//! Scenarios in which other clients meet a holder's deferred changes.

use super::{
    DEFERRED, HOLDER, NEW, PROMPTLY, create, defer_file, finish, in_both_modes, overtake_queue,
    read, rename, start, write,
};
use crate::cluster::fault::FaultKind::Unplug;
use crate::scenario::scripted::{ScriptedScenario, Stage, milliseconds};
use crate::scenario::stage::Witness;
use crate::scenario::stage::delegation::rival::{
    delete_as_object, expect_acl, expect_seen, expect_stored, expect_undeleted, rename_with_retry,
    set_default_acl, share_as_bucket, store_directory, store_text,
};
use crate::workload::mount::Call;
use dfs_core::limit::{BURST_REST, DIRECTORY_BAR_TIME, WRITE_BACK_DELAY};
use dfs_core::wire::metadata::DelegationMode::{self, NewFiles, WriteBack};
use dfs_mount::Errno;

pub(super) fn all() -> Vec<ScriptedScenario> {
    let pairs = [
        in_both_modes(
            ["delegation-contested", "write-back-contested"],
            1,
            contested,
            "Two mounts that create files in one directory neither block nor miss each other.",
        ),
        in_both_modes(
            ["delegation-rival-retries", "write-back-rival-retries"],
            1,
            rival_retries,
            "Neither another client's change nor its retry overtakes a deferred change.",
        ),
        in_both_modes(
            ["delegation-hard-links", "write-back-hard-links"],
            1,
            hard_links,
            "No change of a file with a name in another directory is deferred.",
        ),
        in_both_modes(
            ["delegation-is-seen", "write-back-is-seen"],
            1,
            is_seen,
            "Downloads, listings, S3, snapshots and rmdir all see a deferred file.",
        )
        .map(ScriptedScenario::with_gateways),
        in_both_modes(
            ["delegation-object-deleted", "write-back-object-deleted"],
            1,
            object_deleted,
            "A deferred file does not appear after S3 has deleted it.",
        )
        .map(ScriptedScenario::with_gateways),
        in_both_modes(
            ["delegation-crossed-renames", "write-back-crossed-renames"],
            1,
            crossed_renames,
            "Two holders rename into each other's directories without a deadlock.",
        ),
        in_both_modes(
            ["delegation-default-acl", "write-back-default-acl"],
            1,
            default_acl,
            "A new default ACL applies to later files, and not to queued ones.",
        ),
        in_both_modes(
            ["delegation-undelete", "write-back-undelete"],
            1,
            undelete,
            "The removal of a tree stays one operation, however it is split into batches.",
        ),
        in_both_modes(
            ["delegation-passed-through", "write-back-passed-through"],
            1,
            passed_through,
            "A path through a delegated directory recalls only a holder that writes back.",
        ),
        in_both_modes(
            ["delegation-keeps-ctime", "write-back-keeps-ctime"],
            1,
            keeps_ctime,
            "A deferred file keeps the inode number and the times that git has seen.",
        ),
    ];
    pairs.into_iter().flatten().collect()
}

/// The peer first wants the holder's deferred name. Then both list and create in a burst.
async fn contested(stage: &Stage<'_>, mode: DelegationMode) {
    const FILES: usize = 20;

    let [mut holder, mut peer] = start(stage, mode).await;
    let timed_stage = stage.within(PROMPTLY);
    stage.delegate(&mut holder, &["/d1"]).await;
    defer_file(stage, &mut holder, mode, "/d1/f").await;
    overtake_queue(stage, timed_stage.expect_error(&mut peer, [create(1, "/d1/f")], Errno::EXIST))
        .await;
    stage.execute_durably(&mut holder, finish(mode)).await;

    let burst = |prefix: &'static str| {
        (0..FILES).flat_map(move |number| {
            [Call::List("/d2".into()), create(1, &format!("/d2/{prefix}{number}")), Call::Close(1)]
        })
    };
    stage.wait(2 * DIRECTORY_BAR_TIME).await;
    stage.delegate(&mut holder, &["/d2"]).await;
    tokio::join!(
        biased;
        timed_stage.execute(&mut holder, burst("a")),
        timed_stage.execute(&mut peer, burst("b")),
    );

    stage.expect_name_count(&mut holder, "/d2", 2 * FILES).await;
    stage.expect_name_count(&mut peer, "/d2", 2 * FILES).await;
}

/// The holder lists its directory as soon as either attempt of a rename has a reply.
async fn rival_retries(stage: &Stage<'_>, mode: DelegationMode) {
    let [mut holder, _peer] = start(stage, mode).await;
    stage.delegate(&mut holder, &["/d1"]).await;
    defer_file(stage, &mut holder, mode, "/d1/f").await;

    let steps = async {
        rename_with_retry(&stage.within(PROMPTLY), "/d1/f", "/d1/g").await;
        stage.expect_names(&mut holder, "/d1", &["g"]).await;
    };
    overtake_queue(stage, steps).await;

    stage.execute_durably(&mut holder, finish(mode)).await;
    expect_stored(stage, "/d1/g", Some(NEW)).await;
    expect_stored(stage, "/d1/f", None).await;
}

/// A deferred file gets a second name. The peer uses only that one, so it recalls no directory.
async fn hard_links(stage: &Stage<'_>, mode: DelegationMode) {
    let [mut holder, mut peer] = start(stage, mode).await;
    stage.delegate(&mut holder, &["/d1"]).await;
    defer_file(stage, &mut holder, mode, "/d1/f").await;
    stage.execute(&mut holder, [Call::Link("/d1/f".into(), "/d2/f".into())]).await;
    stage.execute(&mut holder, finish(mode)).await;
    stage.expect_text(&mut peer, read("/d2/f"), NEW).await;

    stage.wait(2 * DIRECTORY_BAR_TIME).await;
    stage.delegate(&mut holder, &["/d1"]).await;
    stage.execute(&mut holder, [write("/d1/f", "holder")]).await;
    stage.expect_queued(&holder, 0..=0).await;
    stage.expect_text(&mut peer, read("/d2/f"), "holder").await;

    stage.execute(&mut peer, [write("/d2/f", "peer")]).await;
    stage.expect_text(&mut holder, read("/d1/f"), "peer").await;
}

/// Each witness has its own directory, because a contested one is not delegated again at once.
async fn is_seen(stage: &Stage<'_>, mode: DelegationMode) {
    let [mut holder, mut peer] = start(stage, mode).await;
    let bucket = share_as_bucket(stage).await;
    let timed_stage = stage.within(PROMPTLY);
    // By default the file is still open, so only its name must be visible.
    let bytes = if mode == WriteBack { NEW.len() as u64 } else { 0 };

    // S3 shows no file that is still open.
    let is_object = |witness| matches!(witness, Witness::GetObject | Witness::ListObjects);
    for witness in
        Witness::ALL.into_iter().filter(|witness| mode == WriteBack || !is_object(*witness))
    {
        let directory = format!("/d-{witness:?}");
        let path = format!("{directory}/f");
        store_directory(stage, &directory).await;
        stage.delegate(&mut holder, &[directory.as_str()]).await;

        defer_file(stage, &mut holder, mode, &path).await;
        overtake_queue(stage, expect_seen(&timed_stage, &bucket, witness, &path, bytes)).await;
        stage.execute_durably(&mut holder, finish(mode)).await;
        stage.wait(2 * DIRECTORY_BAR_TIME).await;
    }

    // Another mount has cached that the directory is empty.
    stage.expect_names(&mut peer, "/d1", &[]).await;
    stage.delegate(&mut holder, &["/d1"]).await;
    defer_file(stage, &mut holder, mode, "/d1/f").await;
    stage.execute(&mut holder, finish(mode)).await;
    overtake_queue(stage, timed_stage.expect_text(&mut peer, read("/d1/f"), NEW)).await;
}

/// Deleting an absent key succeeds without a change, so only the leader's dry run can recall.
async fn object_deleted(stage: &Stage<'_>, mode: DelegationMode) {
    let [mut holder, mut peer] = start(stage, mode).await;
    let bucket = share_as_bucket(stage).await;
    store_text(stage, "/d1/other", "old").await;
    stage.delegate(&mut holder, &["/d1"]).await;
    defer_file(stage, &mut holder, mode, "/d1/f").await;

    overtake_queue(stage, delete_as_object(&stage.within(PROMPTLY), &bucket, "/d1/f")).await;
    stage.expect_names(&mut holder, "/d1", &["other"]).await;
    stage.expect_names(&mut peer, "/d1", &["other"]).await;
}

/// Each rename needs the other mount to drain its queue.
async fn crossed_renames(stage: &Stage<'_>, mode: DelegationMode) {
    let [mut holder, mut peer] = start(stage, mode).await;
    tokio::join!(
        biased;
        stage.delegate(&mut holder, &["/d1"]),
        stage.delegate(&mut peer, &["/d2"])
    );
    stage.expect_delegations(2).await;
    defer_file(stage, &mut holder, mode, "/d1/a").await;
    defer_file(stage, &mut peer, mode, "/d2/b").await;

    let timed_stage = stage.within(PROMPTLY);
    tokio::join!(
        biased;
        timed_stage.execute(&mut holder, [rename("/d1/a", "/d2/a")]),
        timed_stage.execute(&mut peer, [rename("/d2/b", "/d1/b")]),
    );

    for program in [&mut holder, &mut peer] {
        stage.execute_durably(program, finish(mode)).await;
        stage.expect_names(program, "/d1", &["b"]).await;
        stage.expect_names(program, "/d2", &["a"]).await;
    }
    expect_stored(stage, "/d1/b", Some(NEW)).await;
    expect_stored(stage, "/d2/a", Some(NEW)).await;
}

/// The holder must also predict the mode that the ACL gives to its next file.
async fn default_acl(stage: &Stage<'_>, mode: DelegationMode) {
    let [mut holder, peer] = start(stage, mode).await;
    stage.delegate(&mut holder, &["/d1"]).await;
    defer_file(stage, &mut holder, mode, "/d1/f").await;
    overtake_queue(stage, set_default_acl(&stage.within(PROMPTLY), "/d1")).await;
    stage.execute_durably(&mut holder, finish(mode)).await;

    stage.wait(2 * DIRECTORY_BAR_TIME).await;
    stage.delegate(&mut holder, &["/d1"]).await;
    defer_file(stage, &mut holder, mode, "/d1/later").await;
    stage.execute(&mut holder, finish(mode)).await;
    let prediction = stage.stat_in_mount(&holder, "/d1/later").await;

    stage.expect_same_stat(&peer, "/d1/later", prediction).await;
    for (path, has_acl) in [("/d1/f", false), ("/d1/later", true)] {
        expect_acl(stage, path, has_acl).await;
    }
}

/// `undelete -r` runs while the last removals are queued. An earlier removal must stay.
async fn undelete(stage: &Stage<'_>, mode: DelegationMode) {
    const FILES: u64 = 10;
    let directories = ["/d1/d-a", "/d1/d-b", "/d1/d-c"];
    let paths =
        |directory: &'static str| (0..FILES).map(move |number| format!("{directory}/{number}"));

    let [mut holder, _peer] = start(stage, mode).await;
    stage.delegate(&mut holder, &["/d1"]).await;
    for directory in directories {
        stage.execute(&mut holder, [Call::MakeDirectory(directory.into())]).await;
        stage
            .execute_durably(&mut holder, paths(directory).map(|path| write(&path, NEW)).collect())
            .await;
    }

    let mut remover = holder.spawn();
    for directory in directories {
        stage.wait(2 * WRITE_BACK_DELAY).await;
        stage.execute(&mut remover, [Call::List(directory.into())]).await;
        stage.execute_all(&mut remover, paths(directory).map(Call::Unlink).collect()).await;
        stage.execute(&mut remover, [Call::RemoveDirectory(directory.into())]).await;
    }
    if mode == WriteBack {
        stage.expect_queued(&holder, 1..).await;
    }

    overtake_queue(stage, expect_undeleted(stage, "/d1", FILES * directories.len() as u64)).await;
    stage.expect_names(&mut holder, "/d1", &["d-a", "d-b", "d-c"]).await;
}

/// A client reads a file in a stored subdirectory, which is not delegated.
async fn passed_through(stage: &Stage<'_>, mode: DelegationMode) {
    let [mut holder, _peer] = start(stage, mode).await;
    store_text(stage, "/d1/d-inner/f", "old").await;
    stage.delegate(&mut holder, &["/d1"]).await;
    defer_file(stage, &mut holder, mode, "/d1/f").await;

    let timed_stage = stage.within(PROMPTLY);
    let download = expect_stored(&timed_stage, "/d1/d-inner/f", Some("old"));
    match mode {
        NewFiles => {
            stage.inject(Unplug, HOLDER).await;
            download.await;
            stage.expect_delegations(1).await;
            stage.recover(HOLDER).await;
        }
        WriteBack => {
            overtake_queue(stage, download).await;
            stage.expect_delegations(0).await;
        }
    }
    stage.execute_durably(&mut holder, finish(mode)).await;
}

/// Git reads a file's attributes between its last write and its `close`.
async fn keeps_ctime(stage: &Stage<'_>, mode: DelegationMode) {
    let [mut holder, peer] = start(stage, mode).await;
    stage.delegate(&mut holder, &["/d1"]).await;
    stage.defer_creation(&mut holder, DEFERRED, "/d1/f").await;

    stage.wait(milliseconds(3)).await;
    stage.execute(&mut holder, [Call::Write(DEFERRED, 0, NEW.into())]).await;
    let attributes = stage.stat_in_mount(&holder, "/d1/f").await;

    stage.wait(milliseconds(3)).await;
    stage.execute(&mut holder, [Call::Close(DEFERRED)]).await;
    stage.expect_same_stat(&holder, "/d1/f", attributes).await;

    stage.wait(2 * BURST_REST).await;
    stage.expect_same_stat(&holder, "/d1/f", attributes).await;
    stage.expect_same_stat(&peer, "/d1/f", attributes).await;
}
