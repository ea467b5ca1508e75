//! Scenarios about two mounts and the plain client on one tree.

use super::{ScriptedScenario, Stage, mib, scripted};
use crate::cluster::fault::FaultKind::Crash;
use crate::scenario::stage::Nodes::{Leader, Storage};
use crate::workload::mount::Access;
use crate::workload::mount::Call::{
    AppendFile, ChangeDirectory, Close, Identify, Link, List, MakeDirectory, Open, Read, ReadFile,
    Rename, Sync, Truncate, Unlink, Write, WriteFile,
};
use crate::workload::mount::Interface::{Client, MountA, MountB};
use dfs_core::wire::metadata::Quota;
use dfs_mount::Errno;

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("two-mounts", 1, 3, two_mounts).shows(
            "Two mounts and the plain client see one file system, with close-to-open consistency.",
        ),
        scripted("snapshots-of-mounts", 1, 3, with_snapshots).shows(
            "A snapshot never changes, through any interface, and a restore brings its contents \
             back.",
        ),
        scripted("two-mounts-one-file", 1, 3, one_file).shows(
            "Two mounts that change one open file in turns get the results of one local disk.",
        ),
        scripted("mount-in-versioned-bucket", 1, 3, in_versioned_bucket).shows(
            "A file that a program writes in a bucket with versioning becomes one whole version, \
             or none.",
        ),
        scripted("mounts-outlive-nodes", 3, 4, outlive_nodes).shows(
            "Programs in mounts do not notice the death of the leader or of a storage node.",
        ),
        scripted("directory-swapped", 1, 3, directory_swapped)
            .shows("A program stays in its working directory when another machine renames it."),
        scripted("open-log-replaced", 1, 3, log_replaced)
            .shows("An append goes to the file that was opened, whatever has its name by then."),
        scripted("listed-file-replaced", 1, 3, listed_file_replaced).shows(
            "A rename and an open find the file that has a name, although a listing has just \
             shown another one.",
        ),
        scripted("hard-links", 1, 3, hard_links).shows(
            "All names of a file show the same inode and the same bytes, until an upload replaces \
             one of them.",
        ),
    ]
}

/// Checks 1,500 random calls by two mounts and the plain client against a file system model.
async fn two_mounts(stage: &Stage<'_>) {
    let mut tree = stage.mount().await;
    stage.call_at_random(&mut tree, 1_500).await;
    stage.unmount(tree).await;
}

/// Checks 600 random calls, mixed with snapshot operations, against a file system model.
async fn with_snapshots(stage: &Stage<'_>) {
    let mut tree = stage.mount().await;
    stage.use_snapshots_at_random(&mut tree, 600).await;
    stage.unmount(tree).await;
}

/// Two mounts that take turns to change an open file get the same results as on a local disk.
async fn one_file(stage: &Stage<'_>) {
    let file_count = 12;
    let turns_per_file = 50;
    stage.change_files_in_turns(file_count, turns_per_file).await;
}

/// In a versioned bucket, a file written through a mount becomes a complete version or none.
///
/// Until it is synced or closed, the new content is a *draft* that other mounts cannot see. The `1`
/// in each call is a file descriptor.
async fn in_versioned_bucket(stage: &Stage<'_>) {
    let [mut writer, mut observer] = stage.start_programs().await;
    let bucket = stage.keep_versions_of_programs().await;
    let read = || ReadFile("file".into());
    let rewrite = || Open(1, "file".into(), Access::REWRITE);

    stage.execute(&mut writer, [WriteFile("file".into(), "old".into())]).await;
    stage.expect_error(&mut writer, [Open(1, "file".into(), Access::UPDATE)], Errno::PERM).await;

    // Write at offset 0 again. That ends the streaming upload, but must not publish the unfinished
    // file.
    let large_write = Write(1, 0, vec![1; mib(5) as usize].into());
    stage
        .execute(&mut writer, [rewrite(), large_write, Write(1, 0, "new".into()), Truncate(1, 3)])
        .await;
    stage.change_mode(&writer, 1, 0o666).await;
    stage.expect_text(&mut observer, read(), "old").await;

    // The fsync publishes the draft. The observer's mode is newer than the writer's, and must win.
    stage.execute(&mut observer, [Open(1, "file".into(), Access::READ)]).await;
    stage.change_mode(&observer, 1, 0o600).await;
    stage.execute(&mut writer, [Sync(1)]).await;
    stage.expect_text(&mut observer, read(), "new").await;
    stage.expect_mode(&observer, "file", 0o600).await;

    stage.execute(&mut writer, [Write(1, 3, "er".into())]).await;
    stage.change_mode(&writer, 1, 0o640).await;
    stage.execute(&mut writer, [Close(1)]).await;
    stage.expect_mode(&observer, "file", 0o640).await;

    // Neither an unlinked draft nor a draft that exceeds the quota may become a version.
    let write_and_unlink = [
        Open(1, "gone".into(), Access::REWRITE),
        Write(1, 0, "never".into()),
        Unlink("gone".into()),
        Close(1),
    ];
    stage.execute(&mut writer, write_and_unlink).await;

    stage.set_mount_quota(Quota { bytes: Some(20), files: None }).await;
    stage.execute(&mut writer, [rewrite(), Write(1, 0, "fits".into())]).await;
    for call in [Write(1, 4, "but this does not".into()), Close(1)] {
        stage.expect_error(&mut writer, [call], Errno::DQUOT).await;
    }

    for program in [&mut writer, &mut observer] {
        stage.expect_text(program, read(), "newer").await;
    }
    // The versions are `old`, `new` and `newer`.
    stage.expect_versions(bucket, 3).await;
}

/// Random calls in mounts keep working while the leader and a storage node crash.
async fn outlive_nodes(stage: &Stage<'_>) {
    let mut tree = stage.mount().await;
    for node in [Leader, Storage(1)] {
        stage.call_at_random(&mut tree, 100).await;
        stage.inject(Crash, node).await;
    }

    stage.call_at_random(&mut tree, 100).await;
    stage.unmount(tree).await;
}

/// A program stays in its working directory when another mount swaps that directory.
///
/// Its `rm -rf ./*` must not touch the new directory. Each call is checked against a file system
/// model.
async fn directory_swapped(stage: &Stage<'_>) {
    let mut tree = stage.mount().await;
    let setup = [
        MakeDirectory("/d-current".into()),
        MakeDirectory("/d-new".into()),
        WriteFile("/d-current/old".into(), "old".into()),
        WriteFile("/d-new/precious".into(), "precious".into()),
        ChangeDirectory("/d-current".into()),
    ];
    stage.call(&mut tree, MountA, setup).await;

    let swap = [
        Rename("/d-current".into(), "/d-trash".into()),
        Rename("/d-new".into(), "/d-current".into()),
    ];
    stage.call(&mut tree, MountB, swap).await;

    stage
        .call(
            &mut tree,
            MountA,
            [List(".".into()), Unlink("precious".into()), Unlink("old".into())],
        )
        .await;
    stage.unmount(tree).await;
}

/// An append goes to the file that was opened, even after another mount replaces its name.
///
/// Each call is checked against a file system model. 1 and 2 are file descriptors.
async fn log_replaced(stage: &Stage<'_>) {
    let mut tree = stage.mount().await;
    let setup = [
        WriteFile("/log".into(), "first".into()),
        Open(1, "/log".into(), Access::APPEND),
        Open(2, "/log".into(), Access::READ),
    ];
    stage.call(&mut tree, MountA, setup).await;

    let replacement =
        [WriteFile("/secret".into(), "secret".into()), Rename("/secret".into(), "/log".into())];
    stage.call(&mut tree, MountB, replacement).await;

    stage.call(&mut tree, MountA, [Write(1, 0, "second".into()), Close(1), Read(2, 0..100)]).await;
    stage.unmount(tree).await;
}

/// A mount does not act on a stale listing after another mount has renamed a file.
///
/// Each call is checked against a file system model.
async fn listed_file_replaced(stage: &Stage<'_>) {
    let mut tree = stage.mount().await;
    stage
        .call(&mut tree, Client, ["/old", "/new"].map(|path| WriteFile(path.into(), path.into())))
        .await;
    stage.call(&mut tree, MountA, [List("/".into())]).await;

    stage.call(&mut tree, MountB, [Rename("/new".into(), "/old".into())]).await;

    // Mount A's listing still shows `/new`, but that name no longer exists.
    let same_rename = Rename("/new".into(), "/old".into());
    stage
        .call(&mut tree, MountA, [same_rename, ReadFile("/old".into()), ReadFile("/new".into())])
        .await;
    stage.unmount(tree).await;
}

/// All hard links show the same inode and bytes, until an upload replaces one of the names.
///
/// Each call is checked against a file system model.
async fn hard_links(stage: &Stage<'_>) {
    let mut tree = stage.mount().await;
    let link = |to: &str| Link("/first".into(), to.into());

    // Ask for the new file's inode number and link it while it is still open.
    let create =
        [Open(1, "/first".into(), Access::REWRITE), Identify("/first".into()), link("/second")];
    stage.call(&mut tree, MountA, create).await;

    stage
        .call(
            &mut tree,
            MountB,
            [link("/third"), link("/second"), Rename("/second".into(), "/third".into())],
        )
        .await;
    stage
        .call(
            &mut tree,
            Client,
            [link("/fourth"), WriteFile("/first".into(), "another file".into())],
        )
        .await;

    // The upload has replaced only `/first`. Mount A's descriptor 1 still refers to the linked
    // file.
    stage.call(&mut tree, MountA, [Write(1, 0, "written".into()), Close(1)]).await;
    stage
        .call(
            &mut tree,
            MountB,
            [Unlink("/second".into()), AppendFile("/third".into(), "appended".into())],
        )
        .await;
    stage.unmount(tree).await;
}
