//! Scenarios in which the operator recovers the metadata as `meta recover` advises.

use super::{ScriptedScenario, Stage, scripted};
use crate::cluster::operator::Hazard;
use crate::scenario::stage::Nodes::Storage;
use crate::scenario::stage::backup::recover_as_advised;

const ASKS: bool = true;
const CHOOSES: bool = false;

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("recovery-finds-newest", 1, 4, finds_newest).shows(
            "A recovery finds the newest backup, refuses an older one, and asks if a node is \
             silent (72).",
        ),
        scripted("recovery-rejects-forgery", 1, 3, rejects_forgery).snapshots_every(40).shows(
            "A recovery takes no forged or damaged backup, and compares different bases (72).",
        ),
        scripted("recovery-compares-survivor", 3, 3, compares_survivor)
            .shows("A surviving metadata node is chosen only if no backup is newer (72)."),
    ]
}

async fn finds_newest(stage: &Stage<'_>) {
    recover_as_advised(stage, Hazard::None, 0, CHOOSES).await;
    recover_as_advised(stage, Hazard::OutdatedHolder, 0, ASKS).await;
    recover_as_advised(stage, Hazard::SilentHolder, 0, ASKS).await;
}

async fn rejects_forgery(stage: &Stage<'_>) {
    // Give one honest holder a later base than the other.
    stage.churn("churn", 40).await;
    stage.delete_backups(Storage(3)).await;

    // Whichever backup the recovery tries first, it must not be satisfied with the forgery.
    for victim in [1, 0] {
        recover_as_advised(stage, Hazard::ForgedTwin, victim, CHOOSES).await;
    }
    recover_as_advised(stage, Hazard::ForgedNewer, 0, ASKS).await;
    recover_as_advised(stage, Hazard::DamagedBackup, 0, CHOOSES).await;
}

async fn compares_survivor(stage: &Stage<'_>) {
    recover_as_advised(stage, Hazard::Survivor, 0, CHOOSES).await;
    recover_as_advised(stage, Hazard::OutdatedSurvivor, 0, CHOOSES).await;
}
