//! Scenarios in which S3 meets files that a mount is still writing.

use super::{in_both_modes, read, rename, start, write};
use crate::scenario::scripted::{ScriptedScenario, Stage};
use crate::scenario::stage::delegation::rival::{expect_object, share_as_bucket};
use crate::workload::mount::Access;
use crate::workload::mount::Call::{Close, Idle, Open, Sync, Truncate, Write};
use dfs_core::wire::metadata::DelegationMode;
use dfs_mount::Errno;

pub(super) fn all() -> Vec<ScriptedScenario> {
    let pair = in_both_modes(
        ["unfinished-files", "write-back-unfinished-files"],
        1,
        unfinished_files,
        "S3 shows a file that a mount writes only after an fsync or the last close (151).",
    );
    pair.map(ScriptedScenario::with_gateways).into()
}

async fn unfinished_files(stage: &Stage<'_>, mode: DelegationMode) {
    let [mut writer, mut peer] = start(stage, mode).await;
    let open = |path: &str, access| Open(1, path.into(), access);
    let put = |offset, text: &'static str| Write(1, offset, text.into());
    stage.delegate(&mut writer, &["/d1"]).await;

    // A new file is absent, even if its directory became a bucket later. Mounts see it.
    stage.execute(&mut writer, [open("/d1/f", Access::EXCLUSIVE), put(0, "half"), Idle]).await;
    let bucket = share_as_bucket(stage).await;
    stage.expect_text(&mut peer, read("/d1/f"), "half").await;
    expect_object(stage, &bucket, "/d1/f", None).await;
    stage.execute(&mut writer, [Close(1)]).await;
    expect_object(stage, &bucket, "/d1/f", Some("half")).await;

    // A truncated file has its old contents, however it was truncated.
    stage.execute(&mut writer, [open("/d1/f", Access::REWRITE), put(0, "whole"), Idle]).await;
    expect_object(stage, &bucket, "/d1/f", Some("half")).await;
    stage.execute(&mut writer, [Sync(1)]).await;
    expect_object(stage, &bucket, "/d1/f", Some("whole")).await;
    stage.execute(&mut writer, [Truncate(1, 3), put(3, "m"), Idle]).await;
    expect_object(stage, &bucket, "/d1/f", Some("whole")).await;
    stage.execute(&mut writer, [Close(1)]).await;
    expect_object(stage, &bucket, "/d1/f", Some("whom")).await;

    // A rename takes along neither the old contents nor the unfinished ones.
    let calls = [open("/d1/f", Access::REWRITE), put(0, "moved"), Idle, rename("/d1/f", "/d1/g")];
    stage.execute(&mut writer, calls).await;
    expect_object(stage, &bucket, "/d1/g", None).await;
    stage.execute(&mut writer, [Close(1)]).await;
    expect_object(stage, &bucket, "/d1/g", Some("moved")).await;

    // Only its writer can move an unfinished file over an object, and thereby finishes it.
    stage.execute(&mut writer, [open("/d1/f", Access::EXCLUSIVE), put(0, "next"), Idle]).await;
    for other in [&mut peer, &mut writer.spawn()] {
        stage.expect_error(other, [rename("/d1/f", "/d1/g")], Errno::BUSY).await;
    }
    expect_object(stage, &bucket, "/d1/g", Some("moved")).await;
    stage.execute(&mut writer, [rename("/d1/f", "/d1/g")]).await;
    expect_object(stage, &bucket, "/d1/g", Some("next")).await;
    stage.execute(&mut writer, [Close(1)]).await;

    // An empty file is an object once it is closed.
    stage.execute(&mut writer, [open("/d1/empty", Access::EXCLUSIVE), Close(1)]).await;
    expect_object(stage, &bucket, "/d1/empty", Some("")).await;

    // A dead writer's file stays unfinished until another writer has changed and closed it.
    stage.execute_durably(&mut writer, vec![write("/d2/f", "old")]).await;
    stage.execute(&mut writer, [open("/d2/f", Access::REWRITE), put(0, "one"), Idle]).await;
    drop(writer);
    stage.execute(&mut peer, [open("/d2/f", Access::UPDATE), Close(1)]).await;
    stage.execute(&mut peer, [open("/d2/f", Access::APPEND), put(0, " two"), Idle]).await;
    expect_object(stage, &bucket, "/d2/f", Some("old")).await;
    stage.execute(&mut peer, [Close(1)]).await;
    expect_object(stage, &bucket, "/d2/f", Some("one two")).await;
}
