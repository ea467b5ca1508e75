//! Scenarios about cluster settings that change while the cluster runs.

use super::health::NOT_SUSPECTED;
use super::{ScriptedScenario, Stage, kib, mib, milliseconds, scripted, seconds};
use crate::cluster::fault::FaultKind::{PowerCut, Unplug};
use crate::scenario::stage::Nodes::{AllMetadata, AllStorage, Leader, Storage};
use dfs_core::settings::SettingKey;
use dfs_core::settings::SettingKey::{
    DeadAfterMs, DeleteGraceMs, HeartbeatIntervalMs, SuspectAfterMs, UploadExpiryMs,
};
use dfs_core::wire::metadata::Health;

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("settings-changed", 3, 4, settings_changed)
            .shows("New timeouts for silent nodes apply at once, and survive restarts (65)."),
        scripted("settings-that-delete", 3, 3, settings_that_delete).shows(
            "A client finds out what a shorter grace period or upload expiry would delete (65).",
        ),
    ]
}

/// Timeouts that are longer than the defaults.
const LONG: &[(SettingKey, u64)] = &[(SuspectAfterMs, 25_000), (DeadAfterMs, 60_000)];

/// Timeouts that are much shorter than the defaults, with more frequent heartbeats to match.
const SHORT: &[(SettingKey, u64)] =
    &[(HeartbeatIntervalMs, 1_000), (SuspectAfterMs, 3_000), (DeadAfterMs, 8_000)];

/// Timeouts that are invalid on top of [`SHORT`]: one lost heartbeat would make a node suspect.
const CONTRADICTORY: &[(SettingKey, u64)] = &[(DeadAfterMs, 20_000), (SuspectAfterMs, 1_500)];

/// Checks that new failure detection timeouts apply at once, and survive elections and restarts.
async fn settings_changed(stage: &Stage<'_>) {
    let node = Storage(2);
    stage.upload("a", kib(300)).await;
    stage.expect_copies("a", 3).await;

    // With the longer timeouts, a suspect node at once counts as alive again. It becomes suspect
    // after 25 s of silence, and dead after 60 s.
    stage.inject(Unplug, node).await;
    stage.expect_health(node, Health::Suspect).await;
    stage.change_settings(LONG).await;
    stage.within(seconds(2)).expect_health(node, Health::Alive).await;
    stage.within(seconds(18)).expect_health(node, Health::Suspect).await;
    stage.expect_health_for(seconds(25), node, &[Health::Suspect]).await;
    stage.within(seconds(15)).expect_health(node, Health::Dead).await;
    stage.recover(node).await;
    stage.until_healthy().await;

    // Switch to short timeouts. An invalid change must leave all of them in place.
    stage.change_settings(SHORT).await;
    stage.by_user(2).change_settings(CONTRADICTORY).refused("suspect_after_ms").await;
    stage.expect_settings(SHORT).await;
    stage.expect_health_for(seconds(30), AllStorage, &[Health::Alive]).await;

    stage.inject(Unplug, Storage(3)).await;
    stage.within(seconds(5)).expect_health(Storage(3), Health::Suspect).await;
    stage.within(seconds(7)).expect_health(Storage(3), Health::Dead).await;
    stage.recover(Storage(3)).await;
    stage.until_healthy().await;

    // The settings survive an election.
    let old_leader = stage.inject(PowerCut, Leader).await;
    stage.expect_other_leader(old_leader).await;
    stage.expect_settings(SHORT).await;
    stage.recover(old_leader).await;
    stage.expect_health_for(seconds(20), AllStorage, NOT_SUSPECTED).await;

    stage.inject(Unplug, Storage(1)).await;
    stage.within(seconds(12)).expect_health(Storage(1), Health::Dead).await;
    stage.recover(Storage(1)).await;
    stage.until_healthy().await;

    // The settings survive a restart of all metadata nodes.
    stage.inject(PowerCut, AllMetadata).await;
    stage.recover(AllMetadata).await;
    stage.until_healthy().await;
    stage.expect_settings(SHORT).await;
    stage.expect_health_for(seconds(20), AllStorage, &[Health::Alive]).await;

    stage.inject(Unplug, Storage(4)).await;
    stage.within(seconds(12)).expect_health(Storage(4), Health::Dead).await;
    stage.recover(Storage(4)).await;
    stage.until_healthy().await;

    stage.read_back("a").await;
}

/// Checks that only the data that is older than a new limit counts as deleted by it.
async fn settings_that_delete(stage: &Stage<'_>) {
    const LIMIT_MS: u64 = 15 * 60 * 1000;

    stage.upload("old", kib(1)).await;
    stage.upload("recent", kib(1)).await;
    stage.delete("old").await;
    stage.abandon_upload("unfinished", mib(3), milliseconds(150)).ended().await;
    stage.expect_setting_to_delete(DeleteGraceMs, LIMIT_MS, &[]).await;
    stage.expect_setting_to_delete(UploadExpiryMs, LIMIT_MS, &[]).await;

    stage.wait(seconds(17 * 60)).await;
    stage.delete("recent").await;
    stage.expect_setting_to_delete(DeleteGraceMs, LIMIT_MS, &["old"]).await;
    stage.expect_setting_to_delete(UploadExpiryMs, LIMIT_MS, &["unfinished"]).await;
}
