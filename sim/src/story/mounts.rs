//! Stories about two mounts and the plain client on one tree.

use super::{Stage, Story, story};
use crate::fault::FaultKind::Crash;
use crate::mount::Call::{ChangeDirectory, Close, List, MakeDirectory, Open, Rename, Unlink, Write, WriteFile};
use crate::mount::Door::{MountA, MountB};
use crate::mount::{Access, TREE_ACTS_LIKE_A_FILE_SYSTEM};
use crate::stage::Nodes::{Leader, Storage};

pub(super) fn all() -> Vec<Story> {
    vec![
        story("two-mounts", 1, 3, two_mounts)
            .shows("Two mounts and the plain client see one file system, with close-to-open consistency."),
        story("mounts-outlive-nodes", 3, 4, outlive_nodes)
            .shows("Programs in mounts do not notice the death of the leader or of a storage node."),
        story("directory-swapped", 1, 3, directory_swapped)
            .shows("Known to fail: a program stays in its working directory when another machine renames it.")
            .known_to_break(TREE_ACTS_LIKE_A_FILE_SYSTEM),
        story("open-log-replaced", 1, 3, log_replaced)
            .shows("Known to fail: an append goes to the file that was opened, whatever has its name by then.")
            .known_to_break(TREE_ACTS_LIKE_A_FILE_SYSTEM),
    ]
}

async fn two_mounts(stage: &Stage<'_>) {
    let mut tree = stage.mount().await;
    stage.call_at_random(&mut tree, 1_500).await;
    stage.unmount(tree).await;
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

/// A release is swapped from another machine, and `rm -rf ./*` in the old one deletes the files of the new one.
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
    let prepare = [WriteFile("/log".into(), "first".into()), Open(1, "/log".into(), Access::APPEND)];
    stage.call(&mut tree, MountA, prepare).await;
    let replace = [WriteFile("/secret".into(), "secret".into()), Rename("/secret".into(), "/log".into())];
    stage.call(&mut tree, MountB, replace).await;
    stage.call(&mut tree, MountA, [Write(1, 0, "second".into()), Close(1)]).await;
    stage.unmount(tree).await;
}
