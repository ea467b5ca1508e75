//! Scenarios in which a neighbour changes a directory after its delegation was revoked.

use super::{HOLDER, NEW, create, in_both_modes, rename, start, write};
use crate::cluster::fault::FaultKind::{self, Pause, Unplug};
use crate::scenario::scripted::{ScriptedScenario, Stage, milliseconds};
use crate::scenario::stage::Losses;
use crate::scenario::stage::Nodes::{self, AllStorage};
use crate::scenario::stage::delegation::rival::{expect_stored, store_text};
use crate::workload::mount::{Call, Program};
use dfs_core::wire::metadata::DelegationMode;
use std::ops::Range;

/// The files that the holder copies before the fault.
const EARLY_FILES: Range<u64> = 0..40;
/// The files that it copies during the fault.
const LATE_FILES: Range<u64> = 40..45;

pub(super) fn all() -> Vec<ScriptedScenario> {
    let pairs = [
        in_both_modes(
            ["delegation-storage-pauses", "write-back-storage-pauses"],
            1,
            async |stage, mode| copy_beside_neighbour(stage, mode, Pause, AllStorage).await,
            "A copy loses nothing if storage pauses while a neighbour changes other names.",
        ),
        in_both_modes(
            ["delegation-neighbour", "write-back-neighbour"],
            1,
            async |stage, mode| copy_beside_neighbour(stage, mode, Unplug, HOLDER).await,
            "A copy loses nothing if it is cut off while a neighbour changes other names.",
        ),
        in_both_modes(
            ["delegation-name-was-used", "write-back-name-was-used"],
            1,
            name_was_used,
            "A deferred creation fails if a neighbour has used its name, even if it is free again.",
        ),
    ];
    pairs.into_iter().flatten().collect()
}

/// Returns the calls with which `tar` extracts these files into `/d1`.
fn extract(files: Range<u64>) -> Vec<Call> {
    let extract_file = |number| {
        [create(1, &format!("/d1/{number}")), Call::Write(1, 0, NEW.into()), Call::Close(1)]
    };
    files.flat_map(extract_file).collect()
}

/// Extracts the early files, and creates `path` in a way that the mode defers.
async fn begin_copy<'s>(
    stage: &Stage<'s>,
    holder: &mut Program<'s>,
    mode: DelegationMode,
    path: &str,
) {
    stage.execute_durably(holder, extract(EARLY_FILES)).await;
    match mode {
        // By default, an exclusive create waits for the cluster.
        DelegationMode::NewFiles => {
            stage.delegate(holder, &["/d1"]).await;
            stage.defer_creation(holder, 1, path).await;
        }
        DelegationMode::WriteBack => stage.execute(holder, [create(1, path)]).await,
    }
}

/// The fault lasts until the neighbour has got past the holder.
async fn copy_beside_neighbour(
    stage: &Stage<'_>,
    mode: DelegationMode,
    fault: FaultKind,
    nodes: Nodes,
) {
    let [mut holder, mut peer] = start(stage, mode).await;
    store_text(stage, "/d1/removed", "old").await;
    store_text(stage, "/d1/renamed", "old").await;
    begin_copy(stage, &mut holder, mode, &format!("/d1/{}", LATE_FILES.start)).await;
    stage.inject(fault, nodes).await;
    stage.expect_queued(&holder, 1..).await;

    // The first of these files is open already.
    let rest_of_copy = extract(LATE_FILES).split_off(1);
    let neighbour = async {
        stage.wait(milliseconds(500)).await;
        let changes = [
            Call::MakeDirectory("/d1/d-other".into()),
            write("/d1/empty", ""),
            Call::Unlink("/d1/removed".into()),
            rename("/d1/renamed", "/d1/other"),
        ];
        stage.execute(&mut peer, changes).await;
        stage.recover(nodes).await;
    };
    tokio::join!(biased; stage.execute_durably(&mut holder, rest_of_copy), neighbour);

    for number in LATE_FILES {
        expect_stored(stage, &format!("/d1/{number}"), Some(NEW)).await;
    }
    for program in [&mut peer, &mut holder] {
        stage.expect_name_count(program, "/d1", LATE_FILES.end as usize + 3).await;
    }
    stage.stop_mount(holder, Losses::None).await;
}

/// The neighbour takes the lock, does its work, and releases it.
async fn name_was_used(stage: &Stage<'_>, mode: DelegationMode) {
    let [mut holder, mut peer] = start(stage, mode).await;
    begin_copy(stage, &mut holder, mode, "/d1/x.lock").await;
    stage.inject(Unplug, HOLDER).await;
    stage.expect_queued(&holder, 1..).await;

    let work = vec![create(1, "/d1/x.lock"), Call::Close(1), Call::Unlink("/d1/x.lock".into())];
    stage.execute_durably(&mut peer, work).await;

    stage.recover(HOLDER).await;
    stage.expect_not_durable(&mut holder, vec![Call::Close(1)]).await;
    expect_stored(stage, "/d1/x.lock", None).await;
}
