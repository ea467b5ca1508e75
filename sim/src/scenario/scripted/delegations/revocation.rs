//! Scenarios in which others do more than add a name while a holder's delegation is revoked.

use super::faults::until_revoked;
use super::{HOLDER, NEW, defer_file, finish, in_both_modes, read, rename, start, write};
use crate::cluster::fault::FaultKind::{Crash, Unplug};
use crate::scenario::scripted::{ScriptedScenario, Stage, scripted};
use crate::scenario::stage::Losses;
use crate::scenario::stage::delegation::rival::{
    delete_as_object, expect_stored, share_as_bucket, store_text,
};
use crate::workload::mount::Call;
use dfs_core::limit::{BURST_REST, DIRECTORY_BAR_TIME};
use dfs_core::wire::metadata::DelegationMode::{self, WriteBack};

pub(super) fn all() -> Vec<ScriptedScenario> {
    let pairs = [
        in_both_modes(
            ["delegation-next-holder", "write-back-next-holder"],
            1,
            next_holder,
            "A revoked queue is stored although another mount now has its directory.",
        ),
        in_both_modes(
            ["delegation-revoked-and-moved", "write-back-revoked-and-moved"],
            3,
            revoked_and_moved,
            "A revoked queue's new file survives other interfaces, a move and an election.",
        )
        .map(ScriptedScenario::with_gateways),
    ];
    let write_back_only = scripted("write-back-late-removal", 1, 3, late_removal)
        .shows("A revoked queue does not empty a directory that somebody has renamed.");

    pairs.into_iter().flatten().chain([write_back_only]).collect()
}

/// With write-back, the change that meets the peer's delegation is not the first of its batch.
async fn next_holder(stage: &Stage<'_>, mode: DelegationMode) {
    let [mut holder, mut peer] = start(stage, mode).await;
    stage.delegate(&mut holder, &["/d2", "/d1"]).await;
    if mode == WriteBack {
        stage.execute(&mut holder, [Call::MakeDirectory("/d2/d-first".into())]).await;
        stage.execute(&mut holder, [Call::MakeDirectory("/d1/d-second".into())]).await;
    }
    defer_file(stage, &mut holder, mode, "/d1/f").await;
    stage.inject(Unplug, HOLDER).await;

    until_revoked(stage, mode).expect_names(&mut peer, "/d1", &[]).await;
    stage.wait(DIRECTORY_BAR_TIME).await;
    stage.delegate(&mut peer, &["/d1"]).await;

    let burst = async {
        loop {
            stage.execute(&mut peer, [write("/d1/other", "peer")]).await;
            stage.wait(BURST_REST / 4).await;
        }
    };
    let reconnect = async {
        stage.recover(HOLDER).await;
        stage.execute_durably(&mut holder, finish(mode)).await;
    };
    tokio::select! {
        biased;
        () = reconnect => {}
        () = burst => {}
    }

    expect_stored(stage, "/d1/f", Some(NEW)).await;
    stage.stop_mount(holder, Losses::None).await;
}

async fn revoked_and_moved(stage: &Stage<'_>, mode: DelegationMode) {
    let [mut holder, mut peer] = start(stage, mode).await;
    let bucket = share_as_bucket(stage).await;
    let leader = stage.leader().await;
    stage.delegate(&mut holder, &["/d1"]).await;
    defer_file(stage, &mut holder, mode, "/d1/f").await;
    stage.inject(Unplug, HOLDER).await;

    store_text(&until_revoked(stage, mode), "/d1/other", "rival").await;
    delete_as_object(stage, &bucket, "/d1/other").await;
    stage.execute_durably(&mut peer, vec![rename("/d1", "/d-moved")]).await;
    stage.inject(Crash, leader).await;
    stage.expect_other_leader(leader).await;

    stage.recover(HOLDER).await;
    stage.execute_durably(&mut holder, finish(mode)).await;
    stage.expect_text(&mut peer, read("/d-moved/f"), NEW).await;
}

async fn late_removal(stage: &Stage<'_>) {
    let [mut holder, mut peer] = start(stage, WriteBack).await;
    store_text(stage, "/d1/f", "old").await;
    stage.delegate(&mut holder, &["/d1"]).await;
    stage.execute(&mut holder, [Call::Unlink("/d1/f".into())]).await;
    stage.inject(Unplug, HOLDER).await;
    stage.expect_queued(&holder, 1..).await;

    until_revoked(stage, WriteBack).execute(&mut peer, [rename("/d1", "/d-published")]).await;
    stage.recover(HOLDER).await;
    stage.expect_not_durable(&mut holder, Vec::new()).await;
    expect_stored(stage, "/d-published/f", Some("old")).await;
}
