//! Scenarios about a queue on a slow link, on a full cluster, and after it has stopped.

use super::{HOLDER, NEW, PROMPTLY, defer_file, finish, in_both_modes, start, write};
use crate::cluster::fault::FaultKind::FullDisk;
use crate::scenario::scripted::{ScriptedScenario, Stage, kib, milliseconds, scripted, seconds};
use crate::scenario::stage::Nodes::AllStorage;
use crate::scenario::stage::delegation::rival::{expect_stored, store_text};
use crate::workload::mount::{Access, Call, Program};
use bytes::Bytes;
use dfs_core::limit::{DELEGATION_RETURN_MAX, STOP_AFTER_REPORT};
use dfs_core::wire::metadata::DelegationMode::{self, WriteBack};
use dfs_mount::Errno;

pub(super) fn all() -> Vec<ScriptedScenario> {
    let full = in_both_modes(
        ["delegation-cluster-full", "write-back-cluster-full"],
        1,
        cluster_full,
        "A full cluster refuses a queued file with ENOSPC, and a removal behind it succeeds.",
    );
    let write_back_only = [
        scripted("write-back-slow-link", 1, 3, slow_link)
            .shows("On a slow link the queue stays short, so a recall is served in time."),
        scripted("write-back-resumes", 1, 3, resumes)
            .shows("A stopped queue resumes five seconds after its first error, whatever follows."),
    ];

    full.into_iter().chain(write_back_only).collect()
}

/// Queues `/d1/f`, and fills all disks before it is uploaded.
///
/// The holder stays cut off from the storage nodes, whose open segments would still take the file.
async fn fill_disks_under_queue<'s>(
    stage: &Stage<'s>,
    holder: &mut Program<'s>,
    mode: DelegationMode,
) {
    stage.delegate(holder, &["/d1"]).await;
    stage.mute(HOLDER, AllStorage).await;
    defer_file(stage, holder, mode, "/d1/f").await;
    stage.inject(FullDisk, AllStorage).await;
}

async fn cluster_full(stage: &Stage<'_>, mode: DelegationMode) {
    let [mut holder, _peer] = start(stage, mode).await;
    let mut remover = holder.spawn();
    store_text(stage, "/d2/old", "old").await;
    store_text(stage, "/d2/other", "old").await;
    stage.execute(&mut holder, [Call::Open(3, "/d2/other".into(), Access::READ)]).await;
    fill_disks_under_queue(stage, &mut holder, mode).await;

    let stage = &stage.within(seconds(15));
    let calls = if mode == WriteBack { vec![Call::Sync(3)] } else { finish(mode) };
    tokio::join!(
        biased;
        stage.expect_error(&mut holder, calls, Errno::NOSPC),
        stage.execute(&mut remover, [Call::Unlink("/d2/old".into())]),
    );
    expect_stored(stage, "/d2/old", None).await;
}

/// The files need half a minute on this link, which is longer than a revocation takes.
async fn slow_link(stage: &Stage<'_>) {
    const FILE_COUNT: usize = 100;

    let [mut holder, mut peer] = start(stage, WriteBack).await;
    let bystander = holder.spawn();
    let file = |path: String, bytes| Call::WriteFile(path, Bytes::from(vec![1; bytes as usize]));
    stage.narrow_link(HOLDER, 1_000).await;
    stage.delegate(&mut holder, &["/d1"]).await;

    let calls = (0..FILE_COUNT).map(|number| file(format!("/d1/{number}"), kib(40))).collect();
    let reader = async {
        // The queue is empty at times: a file bypasses it if the link was slower than expected.
        stage.expect_queue_peak(&bystander, seconds(6), 1..=10).await;
        stage.within(DELEGATION_RETURN_MAX).execute(&mut peer, [Call::List("/d1".into())]).await;
    };
    let patient = stage.within(seconds(120));
    tokio::join!(biased; patient.execute_durably(&mut holder, calls), reader);
    stage.expect_name_count(&mut peer, "/d1", FILE_COUNT).await;

    // A file that does not fit is stored before its `close` returns.
    stage.delegate(&mut holder, &["/d2"]).await;
    stage.execute(&mut holder, [file("/d2/large".into(), kib(512))]).await;
    stage.expect_queued(&holder, 0..=0).await;
}

async fn resumes(stage: &Stage<'_>) {
    let [mut holder, _peer] = start(stage, WriteBack).await;
    let mut other = holder.spawn();
    store_text(stage, "/d2/source", "old").await;
    store_text(stage, "/d2/old", "old").await;
    fill_disks_under_queue(stage, &mut holder, WriteBack).await;
    stage.expect_events(&["could not store changes made by uid 0"]).await;

    // Neither time nor a removal ends a stop that no call has reported.
    stage.recover(AllStorage).await;
    stage.recover(HOLDER).await;
    stage.within(PROMPTLY).execute(&mut other, [Call::Unlink("/d2/old".into())]).await;
    stage.wait(4 * STOP_AFTER_REPORT).await;

    // The process that lost its file may be a `mv`, which must keep its source.
    stage.expect_error(&mut holder, [Call::Unlink("/d2/source".into())], Errno::NOSPC).await;
    for _ in 0..9 {
        stage.wait(STOP_AFTER_REPORT / 10).await;
        stage.expect_error(&mut other, [write("/d2/log", NEW)], Errno::NOSPC).await;
    }

    stage.wait(STOP_AFTER_REPORT / 10 + milliseconds(1)).await;
    stage.execute(&mut other, [write("/d2/log", NEW)]).await;
    stage.expect_not_durable(&mut holder, Vec::new()).await;
    stage.execute_durably(&mut holder, vec![write("/d1/f", NEW)]).await;
    expect_stored(stage, "/d2/source", Some("old")).await;
}
