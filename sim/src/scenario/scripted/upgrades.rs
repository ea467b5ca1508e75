//! Scenarios about upgrades.

use super::{ScriptedScenario, Stage, kib, scripted};
use crate::cluster::fault::FaultKind::{EmptyDisk, PowerCut};
use crate::scenario::stage::Nodes::{Follower, Metadata, Storage};

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("upgrade", 3, 4, upgrade)
            .shows("Nodes change between two builds until the upgrade is finalized (101)."),
        scripted("old-build-returns", 3, 4, old_build_returns).shows(
            "After an upgrade is finalized, the old build exits, with its data or with an empty \
             disk (101).",
        ),
    ]
}

async fn upgrade(stage: &Stage<'_>) {
    stage.upload("before", kib(300)).await;
    stage.upgrade(4).await;
    stage.upload("after", kib(300)).await;

    let backup = stage.read_backup().await;
    stage.recover_backup(Metadata(1), &backup).await;
    stage.expect_old_build_ends(PowerCut, Metadata(1)).await;
}

async fn old_build_returns(stage: &Stage<'_>) {
    stage.upload("before", kib(300)).await;
    stage.upgrade(0).await;

    for kind in [PowerCut, EmptyDisk] {
        for node in [Follower, Storage(2)] {
            stage.expect_old_build_ends(kind, node).await;
            stage.until_whole().await;
        }
    }
}
