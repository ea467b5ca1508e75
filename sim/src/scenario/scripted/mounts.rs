//! Scenarios about two mounts and the plain client on one tree.

use super::{ScriptedScenario, Stage, mib, scripted};
use crate::cluster::fault::FaultKind::Crash;
use crate::scenario::stage::Nodes::{Leader, Storage};
use crate::workload::mount::Access;
use crate::workload::mount::Call::{
    AppendFile, ChangeDirectory, Close, Identify, Link, List, MakeDirectory, Open, Read, ReadFile, Rename, Sync,
    Truncate, Unlink, Write, WriteFile,
};
use crate::workload::mount::Interface::{Client, MountA, MountB};
use dfs_core::wire::metadata::Quota;
use dfs_mount::Errno;

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("two-mounts", 1, 3, two_mounts)
            .shows("Two mounts and the plain client see one file system, with close-to-open consistency."),
        scripted("snapshots-of-mounts", 1, 3, with_snapshots)
            .shows("Each snapshot stays what its directory was, at every door, and a restore brings that back."),
        scripted("two-mounts-one-file", 1, 3, one_file)
            .shows("Two mounts that change one open file in turns get the results of one local disk."),
        scripted("mount-in-versioned-bucket", 1, 3, in_versioned_bucket)
            .shows("A file that a program writes in a bucket with versioning becomes one whole version, or none."),
        scripted("mounts-outlive-nodes", 3, 4, outlive_nodes)
            .shows("Programs in mounts do not notice the death of the leader or of a storage node."),
        scripted("directory-swapped", 1, 3, directory_swapped)
            .shows("A program stays in its working directory when another machine renames it."),
        scripted("open-log-replaced", 1, 3, log_replaced)
            .shows("An append goes to the file that was opened, whatever has its name by then."),
        scripted("listed-file-replaced", 1, 3, listed_file_replaced).shows(
            "A rename and an open find the file that has a name, although a listing has just shown another one.",
        ),
        scripted("hard-links", 1, 3, hard_links)
            .shows("All names of a file show the same inode and the same bytes, until an upload replaces one of them."),
    ]
}

async fn two_mounts(stage: &Stage<'_>) {
    let mut tree = stage.mount().await;
    stage.call_at_random(&mut tree, 1_500).await;
    stage.unmount(tree).await;
}

async fn with_snapshots(stage: &Stage<'_>) {
    let mut tree = stage.mount().await;
    stage.use_snapshots_at_random(&mut tree, 600).await;
    stage.unmount(tree).await;
}

async fn one_file(stage: &Stage<'_>) {
    stage.change_files_in_turns(12, 50).await;
}

async fn in_versioned_bucket(stage: &Stage<'_>) {
    let [mut a, mut b] = stage.start_programs().await;
    let (bucket, read) = (stage.keep_versions_of_programs().await, || ReadFile("file".into()));
    let rewrite = || Open(1, "file".into(), Access::REWRITE);
    stage.execute(&mut a, [WriteFile("file".into(), "old".into())]).await;
    stage.expect_error(&mut a, [Open(1, "file".into(), Access::UPDATE)], Errno::PERM).await;

    // The write at the start ends the running upload, so the draft is staged.
    let large = Write(1, 0, vec![1; mib(5) as usize].into());
    stage.execute(&mut a, [rewrite(), large, Write(1, 0, "new".into()), Truncate(1, 3)]).await;
    stage.change_mode(&a, 1, 0o666).await;
    stage.expect_text(&mut b, read(), "old").await;
    stage.execute(&mut b, [Open(1, "file".into(), Access::READ)]).await;
    stage.change_mode(&b, 1, 0o600).await;
    stage.execute(&mut a, [Sync(1)]).await;
    stage.expect_text(&mut b, read(), "new").await;
    stage.expect_mode(&b, "file", 0o600).await;
    stage.execute(&mut a, [Write(1, 3, "er".into())]).await;
    stage.change_mode(&a, 1, 0o640).await;
    stage.execute(&mut a, [Close(1)]).await;
    stage.expect_mode(&b, "file", 0o640).await;

    let unlinked =
        [Open(1, "gone".into(), Access::REWRITE), Write(1, 0, "never".into()), Unlink("gone".into()), Close(1)];
    stage.execute(&mut a, unlinked).await;
    stage.limit_programs(Quota { bytes: Some(20), files: None }).await;
    stage.execute(&mut a, [rewrite(), Write(1, 0, "fits".into())]).await;
    for call in [Write(1, 4, "but this does not".into()), Close(1)] {
        stage.expect_error(&mut a, [call], Errno::DQUOT).await;
    }
    for program in [&mut a, &mut b] {
        stage.expect_text(program, read(), "newer").await;
    }
    stage.expect_versions(bucket, 3).await;
}

async fn outlive_nodes(stage: &Stage<'_>) {
    let mut tree = stage.mount().await;
    for node in [Leader, Storage(1)] {
        stage.call_at_random(&mut tree, 100).await;
        stage.inject(Crash, node).await;
    }
    stage.call_at_random(&mut tree, 100).await;
    stage.unmount(tree).await;
}

/// A release is swapped from another machine, and then `rm -rf ./*` runs in the old one.
async fn directory_swapped(stage: &Stage<'_>) {
    let mut tree = stage.mount().await;
    let prepare = [
        MakeDirectory("/d-current".into()),
        MakeDirectory("/d-new".into()),
        WriteFile("/d-current/old".into(), "old".into()),
        WriteFile("/d-new/precious".into(), "precious".into()),
        ChangeDirectory("/d-current".into()),
    ];
    stage.call(&mut tree, MountA, prepare).await;
    let swap = [Rename("/d-current".into(), "/d-trash".into()), Rename("/d-new".into(), "/d-current".into())];
    stage.call(&mut tree, MountB, swap).await;
    stage.call(&mut tree, MountA, [List(".".into()), Unlink("precious".into()), Unlink("old".into())]).await;
    stage.unmount(tree).await;
}

async fn log_replaced(stage: &Stage<'_>) {
    let mut tree = stage.mount().await;
    let prepare = [
        WriteFile("/log".into(), "first".into()),
        Open(1, "/log".into(), Access::APPEND),
        Open(2, "/log".into(), Access::READ),
    ];
    stage.call(&mut tree, MountA, prepare).await;
    let replace = [WriteFile("/secret".into(), "secret".into()), Rename("/secret".into(), "/log".into())];
    stage.call(&mut tree, MountB, replace).await;
    stage.call(&mut tree, MountA, [Write(1, 0, "second".into()), Close(1), Read(2, 0..100)]).await;
    stage.unmount(tree).await;
}

async fn listed_file_replaced(stage: &Stage<'_>) {
    let mut tree = stage.mount().await;
    stage.call(&mut tree, Client, ["/old", "/new"].map(|path| WriteFile(path.into(), path.into()))).await;
    stage.call(&mut tree, MountA, [List("/".into())]).await;
    stage.call(&mut tree, MountB, [Rename("/new".into(), "/old".into())]).await;
    let repeat = Rename("/new".into(), "/old".into());
    stage.call(&mut tree, MountA, [repeat, ReadFile("/old".into()), ReadFile("/new".into())]).await;
    stage.unmount(tree).await;
}

async fn hard_links(stage: &Stage<'_>) {
    let mut tree = stage.mount().await;
    let link = |to: &str| Link("/first".into(), to.into());
    // The file gets its number and its second name before it is closed.
    let create = [Open(1, "/first".into(), Access::REWRITE), Identify("/first".into()), link("/second")];
    stage.call(&mut tree, MountA, create).await;
    stage.call(&mut tree, MountB, [link("/third"), link("/second"), Rename("/second".into(), "/third".into())]).await;
    stage.call(&mut tree, Client, [link("/fourth"), WriteFile("/first".into(), "another file".into())]).await;
    stage.call(&mut tree, MountA, [Write(1, 0, "written".into()), Close(1)]).await;
    stage.call(&mut tree, MountB, [Unlink("/second".into()), AppendFile("/third".into(), "appended".into())]).await;
    stage.unmount(tree).await;
}
