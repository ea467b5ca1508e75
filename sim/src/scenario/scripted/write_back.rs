//! Scenarios about a mount's write-back of dirty data.

use super::{ScriptedScenario, Stage, scripted};
use crate::cluster::fault::FaultKind::{Crash, FullDisk};
use crate::scenario::stage::Nodes::{AllMetadata, AllStorage};
use crate::workload::mount::Call::{
    AppendFile, Close, DropCaches, Idle, Kill, Open, Read, ReadFile, Sync, Truncate, Write,
    WriteFile,
};
use crate::workload::mount::Interface::{Client, MountA, MountB};
use crate::workload::mount::{Access, Reply};
use dfs_core::wire::metadata::Quota;
use dfs_mount::Errno;
use std::time::Duration;

/// A time that exceeds both the timeout of a write-back and the delay before its retry.
const OUTAGE: Duration = Duration::from_secs(60);
/// The size of a write that is large enough for the mount to start a streaming upload.
const STREAM_BYTES: u64 = 5 * 1024 * 1024;

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("mount-killed-with-open-log", 1, 3, killed_with_open_log)
            .shows("A mount stores written bytes within seconds, even if the file stays open."),
        scripted("mount-outlasts-outage", 1, 3, outlasts_outage).shows(
            "A mount keeps dirty data while storage is down, even after a close, and stores it \
             later.",
        ),
        scripted("mount-meets-full-metadata", 1, 3, meets_full_metadata).shows(
            "Once a mount sees that the metadata disks are full, its writes fail until there is \
             free space.",
        ),
        scripted("mount-misses-reply", 1, 3, misses_reply)
            .shows("A mount that retries an append whose reply was lost does not append twice."),
        scripted("mount-loses-bytes", 1, 3, loses_bytes).shows(
            "If a mount must drop bytes, every open handle fails until it is closed, and so does \
             the next fsync.",
        ),
        scripted("mount-splits-write", 1, 3, splits_write).shows(
            "A program gets an error if data is lost during a write that the kernel has split.",
        ),
        scripted("mount-in-full-quota", 1, 3, in_full_quota).shows(
            "A write that exceeds a quota fails itself, and the writes before it are stored.",
        ),
        scripted("truncation-fails", 1, 3, truncation_fails)
            .shows("A truncation that has failed does not take effect later."),
    ]
}

/// Checks that an idle mount writes back an open file, so that killing the mount loses nothing.
///
/// The numbers in the calls are a file descriptor and an offset. `Idle` waits for the write-back.
async fn killed_with_open_log(stage: &Stage<'_>) {
    let mut tree = stage.mount().await;
    stage
        .call(
            &mut tree,
            MountA,
            [Open(1, "/log".into(), Access::REWRITE), Write(1, 0, "first".into()), Idle],
        )
        .await;
    stage.call(&mut tree, MountB, [Open(1, "/log".into(), Access::READ), Read(1, 0..100)]).await;

    stage.call(&mut tree, MountA, [Write(1, 5, "second".into()), Idle]).await;
    stage
        .call_expecting(&mut tree, MountB, Read(1, 5..100), Ok(Reply::Bytes("second".into())))
        .await;

    // Add two large writes after the 11 bytes of text.
    for offset in [11, 11 + STREAM_BYTES] {
        let bytes = tree.new_content(STREAM_BYTES);
        stage.call(&mut tree, MountA, [Write(1, offset, bytes), Idle]).await;
    }

    stage.call(&mut tree, MountA, [Kill]).await;
    stage.unmount(tree).await;
}

/// Checks that a mount keeps dirty data after a failed fsync or close, and writes it back later.
async fn outlasts_outage(stage: &Stage<'_>) {
    let mut tree = stage.mount().await;

    stage.inject(Crash, AllStorage).await;
    for (descriptor, path) in [(1, "/open"), (2, "/closed")] {
        let calls =
            [Open(descriptor, path.into(), Access::APPEND), Write(descriptor, 0, "first".into())];
        stage.call(&mut tree, MountA, calls).await;
    }

    // Without storage nodes, both the fsync of `/open` and the close of `/closed` fail.
    stage.call_expecting(&mut tree, MountA, Sync(1), Err(Errno::IO)).await;
    stage.call_expecting(&mut tree, MountA, Close(2), Err(Errno::IO)).await;
    stage.call(&mut tree, MountA, [Write(1, 0, "second".into()), DropCaches]).await;

    stage.wait(OUTAGE).await;
    stage.recover(AllStorage).await;
    stage.wait(OUTAGE).await;

    stage
        .call_expecting(
            &mut tree,
            Client,
            ReadFile("/closed".into()),
            Ok(Reply::Bytes("first".into())),
        )
        .await;
    stage.call(&mut tree, MountA, [Write(1, 0, "third".into()), Close(1)]).await;
    stage.call(&mut tree, MountB, [ReadFile("/open".into())]).await;
}

/// Checks that full metadata disks make a mount refuse new writes, but keep the buffered ones.
async fn meets_full_metadata(stage: &Stage<'_>) {
    let mut tree = stage.mount().await;
    let files = [WriteFile("/conf".into(), "old".into()), WriteFile("/log".into(), "".into())];
    stage.call(&mut tree, MountA, files).await;

    stage.inject(FullDisk, AllMetadata).await;
    stage.wait(OUTAGE).await;
    // The mount does not know of the full disks yet, so it buffers this write to descriptor 1.
    stage
        .call(
            &mut tree,
            MountA,
            [Open(1, "/log".into(), Access::APPEND), Write(1, 0, "kept".into())],
        )
        .await;

    // The failed fsync reveals the full disks, and the mount refuses writes from then on.
    for call in [Sync(1), Write(1, 0, "refused".into()), AppendFile("/conf".into(), "new".into())] {
        stage.call_expecting(&mut tree, MountA, call, Err(Errno::NOSPC)).await;
    }
    stage.call(&mut tree, MountA, [ReadFile("/conf".into())]).await;

    stage.recover(AllMetadata).await;
    stage.wait(OUTAGE).await;
    stage.call(&mut tree, MountA, [Write(1, 0, "later".into())]).await;
    stage.unmount(tree).await;
}

/// Checks that a mount does not append twice if the reply to its commit is lost.
async fn misses_reply(stage: &Stage<'_>) {
    let mut tree = stage.mount().await;

    // Connect to all storage nodes. A stalled handshake would send the upload back to the leader.
    for _ in 0..16 {
        stage.call(&mut tree, MountA, [WriteFile("/other".into(), "x".into())]).await;
    }

    let prepare = [
        Open(1, "/log".into(), Access::APPEND),
        Write(1, 0, "a".into()),
        Sync(1),
        Write(1, 0, "b".into()),
    ];
    stage.call(&mut tree, MountA, prepare).await;

    // Lose exactly the reply to the commit: first stall the upload by dropping the storage nodes'
    // replies, and let it continue only when the leader's replies are dropped.
    stage.lose_replies(AllStorage).await;
    let lose_the_reply = async {
        stage.wait(Duration::from_millis(100)).await;
        stage.lose_replies(AllMetadata).await;
        stage.deliver_replies(AllStorage).await;
    };
    tokio::join!(biased; stage.call_expecting(&mut tree, MountA, Sync(1), Err(Errno::IO)), lose_the_reply);

    // The append took effect although the fsync failed. The retry must not repeat it.
    stage
        .call_expecting(&mut tree, Client, ReadFile("/log".into()), Ok(Reply::Bytes("ab".into())))
        .await;
    stage.deliver_replies(AllMetadata).await;
    stage.call(&mut tree, MountA, [Write(1, 0, "c".into()), Close(1)]).await;
    stage.unmount(tree).await;
}

/// Checks that lost writes are also reported to a handle that is opened later.
///
/// PostgreSQL relies on this: it writes and closes a file in one process, and opens and syncs it in
/// another.
async fn loses_bytes(stage: &Stage<'_>) {
    let mut tree = stage.mount().await;
    stage.call(&mut tree, MountA, [WriteFile("/table".into(), "old".into())]).await;

    let success = Ok(Reply::Done);
    let io_error = Err(Errno::IO);
    for descriptor in [1, 2] {
        stage
            .call_expecting(
                &mut tree,
                MountA,
                Open(descriptor, "/table".into(), Access::UPDATE),
                success.clone(),
            )
            .await;
    }

    // Lose a write: it is too large to stay buffered, and its upload fails.
    stage.inject(Crash, AllStorage).await;
    let streaming_write = Write(2, 3, tree.new_content(STREAM_BYTES));
    stage.call_expecting(&mut tree, MountA, streaming_write, success).await;
    stage.wait(OUTAGE).await;
    stage.recover(AllStorage).await;
    stage.until_healthy().await;

    // Descriptors 1 and 2 were open during the loss, so they keep failing until they are closed.
    for call in [Close(2), Write(1, 0, "n".into()), Write(1, 0, "n".into()), Close(1)] {
        stage.call_expecting(&mut tree, MountA, call, io_error.clone()).await;
    }

    // On a new handle, only the first fsync reports the loss.
    let reopen = [DropCaches, Open(3, "/table".into(), Access::UPDATE), Write(3, 0, "n".into())];
    stage.call(&mut tree, MountA, reopen).await;
    stage.call_expecting(&mut tree, MountA, Sync(3), io_error).await;
    stage.call(&mut tree, MountA, [Sync(3)]).await;
    stage.unmount(tree).await;
}

/// Checks that a write fails if its upload fails halfway.
///
/// The write is larger than an upload's memory buffer, so it is still running at that time.
async fn splits_write(stage: &Stage<'_>) {
    let [mut program, _] = stage.start_programs().await;
    stage
        .execute(
            &mut program,
            [WriteFile("file".into(), "old".into()), Open(1, "file".into(), Access::UPDATE)],
        )
        .await;

    stage.inject(Crash, AllStorage).await;
    stage
        .expect_error(
            &mut program,
            [Write(1, 3, vec![1; 6 * STREAM_BYTES as usize].into())],
            Errno::IO,
        )
        .await;

    stage.recover(AllStorage).await;
    stage.until_healthy().await;
    // The descriptor still reports the lost write, although storage is back.
    stage.expect_error(&mut program, [Close(1)], Errno::IO).await;
}

/// Checks that a write that exceeds a quota fails at once, and that earlier writes are stored.
async fn in_full_quota(stage: &Stage<'_>) {
    let [mut first_mount, mut second_mount] = stage.start_programs().await;
    let append = |descriptor, name: &str| Open(descriptor, name.into(), Access::APPEND);
    stage
        .execute(&mut first_mount, ["log", "other"].map(|name| WriteFile(name.into(), "12".into())))
        .await;
    stage.set_mount_quota(Quota { bytes: Some(10), files: Some(2) }).await;

    // The files use 4 of the 10 bytes. Open them as descriptors 1 and 2, and buffer 4 more bytes.
    stage
        .execute(
            &mut first_mount,
            [append(1, "log"), append(2, "other"), Write(1, 0, "3456".into())],
        )
        .await;
    // This write exceeds the quota only because the buffered bytes of the first file count too.
    stage.expect_error(&mut first_mount, [Write(2, 0, "345".into())], Errno::DQUOT).await;
    stage.execute(&mut first_mount, [Write(2, 0, "34".into()), Close(1), Close(2)]).await;

    // The second mount has never seen the quota.
    stage.execute(&mut second_mount, [append(1, "log")]).await;
    stage.expect_error(&mut second_mount, [Write(1, 0, "7".into())], Errno::DQUOT).await;
    stage.expect_error(&mut second_mount, [append(2, "new")], Errno::DQUOT).await;
    // Shrinking the other file frees the one byte that the append needs.
    stage
        .execute(
            &mut second_mount,
            [WriteFile("other".into(), "abc".into()), Write(1, 0, "7".into()), Close(1)],
        )
        .await;

    for (name, text) in [("log", "1234567"), ("other", "abc")] {
        stage.expect_text(&mut first_mount, ReadFile(name.into()), text).await;
    }
}

/// Checks that a truncation that failed in one mount does not take effect later.
async fn truncation_fails(stage: &Stage<'_>) {
    let [mut first_mount, mut second_mount] = stage.start_programs().await;
    stage
        .execute(
            &mut first_mount,
            [WriteFile("file".into(), "old".into()), Open(1, "file".into(), Access::UPDATE)],
        )
        .await;

    // Truncate descriptor 1 to zero bytes while the metadata cluster is down.
    stage.inject(Crash, AllMetadata).await;
    stage.expect_error(&mut first_mount, [Truncate(1, 0)], Errno::IO).await;
    stage.recover(AllMetadata).await;
    stage.wait(OUTAGE).await;

    stage.expect_text(&mut second_mount, ReadFile("file".into()), "old").await;
    stage.execute(&mut second_mount, [WriteFile("file".into(), "new".into())]).await;
    // The close must not retry the truncation, which would erase the new content.
    stage.execute(&mut first_mount, [Close(1)]).await;
    stage.expect_text(&mut second_mount, ReadFile("file".into()), "new").await;
}
