//! Scenarios about the space that a file takes when a mount changes it in place.

use super::space::minutes;
use super::{ScriptedScenario, Stage, kib, mib, scripted};
use crate::cluster::fault::FaultKind::Crash;
use crate::scenario::stage::Nodes::{AllStorage, Leader};
use crate::workload::mount::Access;
use crate::workload::mount::Call::{Close, Open, PunchHole, Sync, Write, WriteFile};
use crate::workload::mount::Interface::MountA;

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("overwritten-space-returns", 3, 3, overwritten_space_returns).shows(
            "An fsync stores what was written, and 25 minutes after the last one a file takes at \
             most 2.5 times its size.",
        ),
        scripted("punched-space-returns", 1, 3, punched_space_returns)
            .shows("Punched holes free their space, even if they are punched one at a time."),
    ]
}

/// Overwrites parts of a 4 MiB file many times, and checks that the space it uses stays bounded.
async fn overwritten_space_returns(stage: &Stage<'_>) {
    let mut tree = stage.mount().await;
    let prepare = [
        WriteFile("/disk".into(), tree.new_content(mib(4))),
        Open(1, "/disk".into(), Access::UPDATE),
    ];
    stage.call(&mut tree, MountA, prepare).await;

    // Write and fsync through file descriptor 1. Each write must store only its own 4 KiB.
    for block in 0..16 {
        let write = Write(1, block * kib(200), tree.new_content(kib(4)));
        stage.call(&mut tree, MountA, [write, Sync(1)]).await;
    }

    // The upper bound allows for the overhead of each chunk.
    stage.expect_chunk_bytes(AllStorage, mib(4) + 16 * kib(4)..mib(4) + kib(256)).await;

    // Each write covers only part of the previous one, so no blob can be freed without a merge.
    for round in 0..24 {
        let write = Write(1, round * kib(128), tree.new_content(mib(1)));
        stage.call(&mut tree, MountA, [write, Sync(1)]).await;
    }
    stage.call(&mut tree, MountA, [Close(1)]).await;

    // Merges must reclaim the overwritten space, even under a new leader.
    stage.inject(Crash, Leader).await;
    stage.wait(minutes(25)).await;
    stage.within(minutes(1)).expect_chunk_bytes(AllStorage, mib(4)..mib(10)).await;
    stage.unmount(tree).await;
}

/// Checks that punching holes into most of a 4 MiB file frees at least half of its space.
async fn punched_space_returns(stage: &Stage<'_>) {
    let mut tree = stage.mount().await;
    let prepare = [
        WriteFile("/disk".into(), tree.new_content(mib(4))),
        Open(1, "/disk".into(), Access::UPDATE),
    ];
    stage.call(&mut tree, MountA, prepare).await;

    // Punch out 240 KiB of every 256 KiB.
    for part in 0..16 {
        stage
            .call(
                &mut tree,
                MountA,
                [PunchHole(1, part * kib(256)..part * kib(256) + kib(240)), Sync(1)],
            )
            .await;
    }
    stage.call(&mut tree, MountA, [Close(1)]).await;

    stage.wait(minutes(25)).await;
    stage.within(minutes(1)).expect_chunk_bytes(AllStorage, kib(256)..mib(2)).await;
    stage.unmount(tree).await;
}
