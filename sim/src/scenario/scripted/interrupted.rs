//! Scenarios about uploads that are interrupted and then run again.

use super::{ScriptedScenario, Stage, kib, mib, milliseconds, scripted, seconds};
use crate::cluster::fault::FaultKind::{Isolate, PowerCut};
use crate::scenario::stage::Nodes::{Leader, Storage};

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("interrupted-upload", 3, 4, interrupted_upload)
            .shows("An interrupted upload resumes, and sends only what is missing (15, 16)."),
        scripted("interrupted-by-a-power-cut", 3, 4, interrupted_by_a_power_cut).shows(
            "An upload resumes after power cuts of nodes that hold its first chunks (15, 16).",
        ),
        scripted("interrupted-by-a-new-leader", 3, 4, interrupted_by_a_new_leader)
            .shows("An upload resumes under another leader (15, 16, 30)."),
    ]
}

/// Size of each uploaded file, in bytes.
const BYTES: u64 = mib(6);

/// Maximum number of bytes that a resumed upload may send.
///
/// At least an eighth of the file was durable when the first upload was interrupted.
const RESENT_BYTES_MAX: u64 = BYTES / 8 * 7;

/// An upload that is abandoned after 400 ms resumes without sending everything again.
async fn interrupted_upload(stage: &Stage<'_>) {
    stage.upload("warm", kib(100)).await;

    stage.abandon_upload("a", BYTES, milliseconds(400)).ended().await;
    stage.expect_missing("a").await;
    stage.within(seconds(5)).upload_again("a", RESENT_BYTES_MAX).await;
    stage.read_back("a").await;

    // Resuming must also work after a longer pause.
    stage.abandon_upload("b", BYTES, milliseconds(400)).ended().await;
    stage.wait(seconds(30)).await;
    stage.upload_again("b", RESENT_BYTES_MAX).await;
    stage.read_back("b").await;
}

/// An abandoned upload resumes even if a storage node lost power during or after it.
async fn interrupted_by_a_power_cut(stage: &Stage<'_>) {
    stage.upload("warm", kib(100)).await;

    let upload = stage.abandon_upload("a", BYTES, milliseconds(400)).spawn();
    stage.wait(milliseconds(390)).await;
    stage.inject(PowerCut, Storage(1)).await;
    upload.ended().await;
    stage.within(seconds(10)).upload_again("a", RESENT_BYTES_MAX).await;
    stage.read_back("a").await;

    stage.recover(Storage(1)).await;
    stage.until_healthy().await;

    // This time, the power fails only after the upload was abandoned.
    stage.abandon_upload("b", BYTES, milliseconds(400)).ended().await;
    stage.inject(PowerCut, Storage(2)).await;
    stage.recover(Storage(2)).await;
    stage.upload_again("b", RESENT_BYTES_MAX).await;
    stage.until_healthy().await;
    stage.read_back("b").await;
}

/// An abandoned upload resumes under a new metadata leader.
async fn interrupted_by_a_new_leader(stage: &Stage<'_>) {
    stage.upload("warm", kib(100)).await;

    stage.abandon_upload("a", BYTES, milliseconds(400)).ended().await;
    let old_leader = stage.inject(PowerCut, Leader).await;
    stage.expect_other_leader(old_leader).await;
    stage.within(seconds(5)).upload_again("a", RESENT_BYTES_MAX).await;
    stage.read_back("a").await;

    stage.recover(old_leader).await;
    stage.until_healthy().await;

    // This time, cut the leader off while the upload is still running.
    let upload = stage.abandon_upload("b", BYTES, milliseconds(400)).spawn();
    stage.wait(milliseconds(200)).await;
    let old_leader = stage.inject(Isolate, Leader).await;
    upload.ended().await;
    stage.upload_again("b", RESENT_BYTES_MAX).await;

    stage.recover(old_leader).await;
    stage.until_healthy().await;
    stage.read_back("b").await;
}
