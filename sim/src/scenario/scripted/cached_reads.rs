//! Scenarios about the blocks, chunk locations and free space that a mount remembers.

use super::space::minutes;
use super::{ScriptedScenario, Stage, kib, mib, scripted, seconds};
use crate::cluster::fault::FaultKind::{Crash, Pause, PowerCut};
use crate::scenario::stage::Nodes::{AllStorage, Leader, Storage};
use crate::scenario::stage::Requests;
use crate::workload::mount::Access;
use crate::workload::mount::Call::{
    Close, List, MakeDirectory, Open, Read, ReadFile, Sync, Write, WriteFile,
};
use crate::workload::mount::Interface::{MountA, MountB};
use dfs_core::settings::SettingKey;

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("scattered-reads", 1, 3, scattered_reads).shows(
            "A mount locates the chunks of an edited file once, and again when its tokens expire.",
        ),
        scripted("edited-file-without-a-node", 1, 6, edited_file_without_a_node)
            .large_chunks()
            .shows("A mount reads an edited, erasure-coded file while each node in turn hangs."),
        scripted("siblings-read-ahead", 1, 3, siblings_read_ahead)
            .shows("After two files of a directory were read, a mount has the other small ones."),
        scripted("space-at-new-leader", 3, 4, space_at_new_leader)
            .shows("A write in a mount does not wait until a new leader knows all storage nodes."),
    ]
}

/// Reads each blob of an edited file through another mount, and counts the leader's requests.
async fn scattered_reads(stage: &Stage<'_>) {
    let mut tree = stage.mount().await;
    let create = WriteFile("/disk".into(), tree.new_content(mib(4)));
    stage.call(&mut tree, MountA, [create, Open(1, "/disk".into(), Access::UPDATE)]).await;
    for block in 0..12 {
        let write = Write(1, block * kib(200), tree.new_content(kib(4)));
        stage.call(&mut tree, MountA, [write, Sync(1)]).await;
    }
    stage.call(&mut tree, MountA, [Close(1)]).await;

    let read = |block: u64| Read(2, block * kib(200)..block * kib(200) + kib(8));
    stage.call(&mut tree, MountB, [Open(2, "/disk".into(), Access::READ)]).await;
    stage.call(&mut tree, MountB, (0..6).map(read)).await;
    stage.wait(minutes(16)).await;
    stage.call(&mut tree, MountB, (6..12).map(read).chain([Close(2)])).await;

    stage.expect_requests("locate_blobs", Requests::Successful, 1..=2).await;
    stage.expect_requests("locate_groups", Requests::Successful, 0..=2).await;
    stage.unmount(tree).await;
}

/// Reads a file with many small blobs, so that batches are late and the large blob is decoded.
async fn edited_file_without_a_node(stage: &Stage<'_>) {
    let settings = [
        (SettingKey::Erasure, 1),
        (SettingKey::ErasureAfterMs, 0),
        (SettingKey::BackupIntervalMs, 5_000),
    ];
    stage.change_settings(&settings).await;

    let mut tree = stage.mount().await;
    let create = WriteFile("/disk".into(), tree.new_content(mib(4)));
    stage.call(&mut tree, MountA, [create, Open(1, "/disk".into(), Access::UPDATE)]).await;
    stage.expect_chunks("only shards are left", |chunks| chunks.iter().sum::<u64>() == 6).await;

    for block in 0..40 {
        let write = Write(1, block * kib(100), tree.new_content(kib(4)));
        stage.call(&mut tree, MountA, [write, Sync(1)]).await;
    }
    stage.call(&mut tree, MountA, [Close(1)]).await;

    stage.call(&mut tree, MountB, [Open(2, "/disk".into(), Access::READ)]).await;
    for number in 1..=6 {
        let node = stage.inject(Pause, Storage(number)).await;
        let offset = (number - 1) * kib(600);
        stage
            .within(seconds(3))
            .call(&mut tree, MountB, [Read(2, offset..offset + kib(600))])
            .await;
        stage.recover(node).await;
    }
    stage.call(&mut tree, MountB, [Close(2)]).await;
    stage.unmount(tree).await;
}

/// Reads two files of a directory, and the others while no storage node runs.
async fn siblings_read_ahead(stage: &Stage<'_>) {
    let [mut writer, mut reader] = stage.start_programs().await;
    let names = ["a", "b", "c", "d", "e", "f"];
    stage.execute(&mut writer, names.map(|name| WriteFile(name.into(), name.into()))).await;

    // A busy directory gets no lease for a while.
    stage.wait(seconds(15)).await;
    stage
        .execute(&mut reader, [List(".".into()), ReadFile("d".into()), ReadFile("b".into())])
        .await;
    stage.wait(seconds(1)).await;

    stage.inject(Crash, AllStorage).await;
    for name in names {
        stage.expect_text(&mut reader, ReadFile(name.into()), name).await;
        stage.expect_text(&mut writer, ReadFile(name.into()), name).await;
    }
    stage.recover(AllStorage).await;

    // The cached blocks must not hide a change.
    stage.execute(&mut writer, [WriteFile("f".into(), "g".into())]).await;
    stage.expect_text(&mut reader, ReadFile("f".into()), "g").await;
}

/// Cuts the power of the leader and of a storage node, whose health then stays unknown.
async fn space_at_new_leader(stage: &Stage<'_>) {
    let [mut writer, _observer] = stage.start_programs().await;
    stage.execute(&mut writer, [WriteFile("file".into(), "old".into())]).await;
    stage.wait(seconds(2)).await;

    stage.inject(PowerCut, Storage(1)).await;
    stage.inject(PowerCut, Leader).await;
    // This change waits for the election.
    stage.execute(&mut writer, [MakeDirectory("directory".into())]).await;

    stage
        .within(seconds(1))
        .execute(&mut writer, [Open(2, "other".into(), Access::CREATE), Write(2, 0, "new".into())])
        .await;
    stage.execute(&mut writer, [Close(2)]).await;
}
