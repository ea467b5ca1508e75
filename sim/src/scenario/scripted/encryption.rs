//! Scenarios about encryption at rest. Half of the random runs have it too.

use super::{ScriptedScenario, Stage, kib, scripted, seconds};
use crate::cluster::fault::FaultKind::{OlderDisk, PowerCut};
use crate::cluster::operator::Hazard;
use crate::scenario::stage::Nodes::{AllMetadata, AllStorage, Storage};
use crate::scenario::stage::backup::recover_as_advised;

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("encrypted-disk-goes-back", 1, 3, disk_goes_back).encrypted().shows(
            "An encrypted disk returns as an older copy of itself, and repeats no nonce (235).",
        ),
        scripted("encrypted-disks-wait-for-keys", 3, 3, disks_wait_for_keys)
            .encrypted()
            .shows("Encrypted disks that start before any leader wait for their keys (236)."),
        scripted("encrypted-backup-is-recovered", 1, 4, backup_is_recovered)
            .encrypted()
            .snapshots_every(40)
            .shows("Encrypted backups are compared and restored like plain ones (236)."),
    ]
}

async fn disk_goes_back(stage: &Stage<'_>) {
    stage.upload("before", kib(200)).await;
    stage.snapshot(Storage(1)).await;
    stage.upload("lost-on-one-disk", kib(200)).await;

    // The node writes other chunks where the lost ones were, with their sequence numbers.
    stage.inject(OlderDisk, Storage(1)).await;
    stage.recover_all().await;
    stage.upload("after", kib(200)).await;
}

async fn disks_wait_for_keys(stage: &Stage<'_>) {
    stage.upload("file", kib(200)).await;
    stage.inject(PowerCut, AllMetadata).await;
    stage.inject(PowerCut, AllStorage).await;

    stage.recover(AllStorage).await;
    stage.wait(seconds(120)).await;
    stage.recover_all().await;
    stage.until_healthy().await;
    stage.expect_status("no replica was replaced", |status| status.repair.copies_made == 0).await;
}

async fn backup_is_recovered(stage: &Stage<'_>) {
    stage.churn("churn", 40).await;
    for hazard in [Hazard::None, Hazard::DamagedBackup] {
        let is_asked = false;
        recover_as_advised(stage, hazard, 0, is_asked).await;
    }
}
