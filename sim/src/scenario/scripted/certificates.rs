//! Scenarios about a cluster that signs and renews its certificates.

use super::{ScriptedScenario, Stage, kib, mib, scripted, seconds};
use crate::cluster::fault::FaultKind::{PowerCut, Stop};
use crate::scenario::stage::Nodes::{Follower, Leader, Metadata, Storage};
use crate::scenario::stage::certificates::{
    pass_days, renew_with_clock_ahead, renew_with_root, rotate_issuer, until_renewed,
};
use dfs_core::wire::metadata::Health;

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("three-years", 3, 4, three_years).with_root().shows(
            "Certificates renew themselves for three years, and machines that were off for six \
             months come back (162).",
        ),
        scripted("off-for-a-year", 3, 4, off_for_a_year).with_root().shows(
            "Metadata nodes sign their own expired certificates, and the recovery key renews that \
             of a storage node (162).",
        ),
        scripted("renewed-ahead", 3, 3, renewed_ahead).with_root().shows(
            "A certificate that was signed while a clock was months ahead works when the clock is \
             right again (162).",
        ),
        scripted("rotation", 3, 4, rotation).with_root().shows(
            "The issuer is replaced during an upload, and nodes that were off meanwhile come back \
             (163).",
        ),
        scripted("rotation-missed", 3, 3, rotation_missed).with_root().shows(
            "A metadata node that was off during a rotation forms a majority with one that was \
             not (163).",
        ),
        scripted("rotation-lost", 3, 3, rotation_lost).with_root().shows(
            "A rotation also replaces an issuer that is newer than the restored backup (163).",
        ),
    ]
}

/// Gives the cluster an issuer, waits until all nodes use it, and uploads a file.
async fn set_up(stage: &Stage<'_>) {
    rotate_issuer(stage).await;
    until_renewed(stage).await;
    stage.upload("first", kib(300)).await;
}

/// Certificates renew themselves for three years, even on nodes that are off for six months.
async fn three_years(stage: &Stage<'_>) {
    set_up(stage).await;

    // Switch two machines off just before their first renewal.
    pass_days(stage, 119).await;
    let offline_nodes =
        [stage.inject(Stop, Storage(1)).await, stage.inject(PowerCut, Follower).await];
    pass_days(stage, 183).await;
    for node in offline_nodes {
        stage.recover(node).await;
    }
    stage.until_healthy().await;

    for year in 2..=3 {
        // Start further outages at different ages of the certificates.
        pass_days(stage, 215).await;
        stage.inject(Stop, Storage(year)).await;
        pass_days(stage, 183).await;

        // Restart all nodes, because open connections would hide an invalid certificate.
        stage.blackout().await;
        stage.recover_all().await;
        stage.until_healthy().await;
        stage.upload(&format!("later-{year}"), kib(100)).await;
    }
}

/// Nodes whose certificates expired while they were off can rejoin.
///
/// A metadata node renews its own certificate, but a storage node needs the root key.
async fn off_for_a_year(stage: &Stage<'_>) {
    set_up(stage).await;

    stage.inject(Stop, Storage(1)).await;
    stage.inject(Stop, Metadata(3)).await;
    pass_days(stage, 380).await;

    // The storage node cannot rejoin until the root key renews its expired certificate.
    stage.recover_all().await;
    stage.expect_health_for(seconds(20), Storage(1), &[Health::Dead]).await;
    renew_with_root(stage, Storage(1)).await;

    stage.until_healthy().await;
    until_renewed(stage).await;
}

/// A certificate that was renewed while the clock was 200 days ahead still works afterwards.
async fn renewed_ahead(stage: &Stage<'_>) {
    set_up(stage).await;
    renew_with_clock_ahead(stage, Follower, 200).await;

    // Restart all nodes, because open connections would hide an invalid certificate.
    stage.blackout().await;
    stage.recover_all().await;
    stage.until_healthy().await;
}

/// The certificate issuer is replaced twice during uploads, and offline nodes can still rejoin.
async fn rotation(stage: &Stage<'_>) {
    set_up(stage).await;
    stage.inject(PowerCut, Storage(1)).await;
    stage.inject(PowerCut, Follower).await;

    for round in 0..2 {
        stage.wait(seconds(5)).await;
        let upload = stage.upload(&format!("during-{round}"), mib(6)).spawn();
        rotate_issuer(stage).await;
        upload.await;
        until_renewed(stage).await;
    }

    stage.recover_all().await;
    stage.within(seconds(20)).until_healthy().await;
    until_renewed(stage).await;
}

/// A follower that was offline while the issuer was replaced can still form a majority.
async fn rotation_missed(stage: &Stage<'_>) {
    set_up(stage).await;

    let offline_node = stage.inject(PowerCut, Follower).await;
    stage.wait(seconds(5)).await;
    rotate_issuer(stage).await;
    until_renewed(stage).await;

    // A majority now needs the follower that missed the rotation.
    stage.inject(PowerCut, Leader).await;
    stage.recover(offline_node).await;
    stage.read_back("first").await;
}

/// The issuer can be replaced again after restoring a backup that predates the last rotation.
async fn rotation_lost(stage: &Stage<'_>) {
    set_up(stage).await;
    stage.until_healthy().await;
    let backup = stage.read_backup().await;

    rotate_issuer(stage).await;
    until_renewed(stage).await;
    stage.read_back("first").await;

    stage.recover_backup(Metadata(1), &backup).await;
    rotate_issuer(stage).await;
    until_renewed(stage).await;
}
