//! Scenarios about upgrades.

use super::{ScriptedScenario, Stage, kib, scripted};
use crate::cluster::fault::FaultKind::{EmptyDisk, PowerCut};
use crate::scenario::stage::Nodes::{Follower, Leader, Metadata, Storage};
use crate::scenario::stage::upgrade::{
    self, expect_narrow_grants, expect_old_build_ends, install_this_build, leave_level_4,
    make_broad_grants,
};
use dfs_core::format::FormatLevel;

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("upgrade", 3, 4, upgrade)
            .shows("Nodes change between two builds until the upgrade is finalized (101)."),
        scripted("upgrade-from-level-4", 3, 3, upgrade_from_level_4)
            .shows(
                "The grants of format level 4 shrink to what was named, even if the leader loses \
                 power, and again after a recovery (101).",
            )
            .begins_at_level(FormatLevel::BASE),
        scripted("old-build-returns", 3, 4, old_build_returns).shows(
            "After an upgrade is finalized, the old build exits, with its data or with an empty \
             disk (101).",
        ),
    ]
}

/// Upgrades after four rounds of mixed builds, and checks that the old build is refused even after
/// a recovery from a backup.
async fn upgrade(stage: &Stage<'_>) {
    stage.upload("before", kib(300)).await;
    upgrade::upgrade(stage, 4).await;
    stage.upload("after", kib(300)).await;

    let backup = stage.read_backup().await;
    stage.recover_backup(Metadata(1), &backup).await;
    expect_old_build_ends(stage, PowerCut, Metadata(1)).await;
}

/// Upgrades from level 4 twice: the second time after a recovery from a backup of that level.
async fn upgrade_from_level_4(stage: &Stage<'_>) {
    stage.upload("before", kib(300)).await;
    make_broad_grants(stage).await;
    let backup = stage.read_backup().await;

    install_this_build(stage).await;
    leave_level_4(stage).await;
    let former = stage.inject(PowerCut, Leader).await;
    expect_narrow_grants(stage).await;
    stage.recover(former).await;

    stage.recover_backup(Metadata(1), &backup).await;
    leave_level_4(stage).await;
    expect_narrow_grants(stage).await;
}

/// Checks that the old build exits after a finalized upgrade, with or without its data.
async fn old_build_returns(stage: &Stage<'_>) {
    stage.upload("before", kib(300)).await;
    let mixed_rounds = 0;
    upgrade::upgrade(stage, mixed_rounds).await;

    for kind in [PowerCut, EmptyDisk] {
        for node in [Follower, Storage(2)] {
            expect_old_build_ends(stage, kind, node).await;
            stage.until_healthy().await;
        }
    }
}
