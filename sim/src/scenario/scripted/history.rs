//! Scenarios about metadata that is restored from an old copy, and the aftermath of recoveries.

use super::space::{SOON, minutes};
use super::{ScriptedScenario, Stage, kib, scripted, seconds};
use crate::cluster::fault::FaultKind::{Crash, OlderDisk, Stop};
use crate::scenario::stage::Nodes::{AllStorage, Metadata};
use dfs_core::wire::metadata::ClusterSummary;
use dfs_core::wire::problem::Problem;
use std::time::Duration;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("old-copy-of-metadata", 1, 3, old_copy).shows(
            "Metadata that was restored from an old copy is stopped, and deletes no chunk of a \
             newer file (72).",
        ),
        scripted("old-copy-of-all-members", 3, 3, old_copy_of_all).shows(
            "Three metadata nodes that were rolled back together are stopped, however their log \
             has grown (72).",
        ),
        scripted("recovery-clock-ahead", 1, 3, clock_ahead).shows(
            "Storage nodes accept a second recovery, although the first one had a clock that was \
             ahead (72).",
        ),
        scripted("recovery-without-storage", 1, 3, without_storage).shows(
            "Status names a recovery that the storage nodes refuse, and another recovery repairs \
             it (72).",
        ),
        scripted("unknown-chunks-discarded", 3, 3, discarded).shows(
            "Status shows the chunks of a lost history, and an operator can discard them (72).",
        ),
    ]
}

/// A metadata node that is rolled back to an old disk image deletes no chunk of a newer file.
///
/// It runs for 40 minutes with settings that free unused chunks as soon as possible.
async fn old_copy(stage: &Stage<'_>) {
    stage.change_settings(SOON).await;
    stage.upload("a", kib(300)).await;
    stage.restore_old_metadata(Metadata(1), minutes(40)).await;
    stage.expect_events(&["the metadata was recovered"]).await;
}

/// Three metadata nodes that are rolled back together stop serving. Node 2 then recovers a backup.
async fn old_copy_of_all(stage: &Stage<'_>) {
    stage.upload("a", kib(300)).await;
    stage.restore_old_metadata(Metadata(2), Duration::ZERO).await;
}

/// Saves the metadata disk, and then recovers the metadata with a clock that is a day ahead.
async fn recover_ahead(stage: &Stage<'_>) {
    stage.upload("a", kib(100)).await;
    stage.until_healthy().await;

    stage.inject(Crash, Metadata(1)).await;
    stage.snapshot(Metadata(1)).await;
    stage.recover_metadata_ahead(Metadata(1), DAY).await;
    stage.recover(Metadata(1)).await;
    stage.until_healthy().await;
}

/// Storage nodes accept a second metadata recovery, although the first had a clock that was ahead.
async fn clock_ahead(stage: &Stage<'_>) {
    recover_ahead(stage).await;
    // Roll the metadata disk back, and recover from it with the correct clock.
    stage.lose_history(OlderDisk, Metadata(1)).await;
    stage.recover(Metadata(1)).await;
    stage.until_healthy().await;
    stage.read_back("a").await;
}

/// A metadata recovery that the storage nodes refuse is reported, and another one fixes it.
async fn without_storage(stage: &Stage<'_>) {
    recover_ahead(stage).await;

    // Recover again while the storage nodes are offline. They refuse this recovery when they
    // return.
    stage.inject(Stop, AllStorage).await;

    // `lose_history` stops the node with the given fault, and recovers the metadata from its disk.
    stage.lose_history(OlderDisk, Metadata(1)).await;
    stage.recover(Metadata(1)).await;
    stage.recover(AllStorage).await;

    stage.wait(seconds(10)).await;
    stage
        .expect_metric(Metadata(1), "dfs_problems{kind=\"history_refused\",level=\"critical\"} 1")
        .await;

    // Another recovery, with the storage nodes online, fixes the problem.
    stage.lose_history(Crash, Metadata(1)).await;
    stage.recover(Metadata(1)).await;
    stage.until_healthy().await;
    stage.read_back("a").await;
}

/// The status shows the chunks of a file that a recovery lost, and an operator can discard them.
async fn discarded(stage: &Stage<'_>) {
    stage.change_settings(SOON).await;
    stage.recover_older_backup(Metadata(2)).await;
    stage.wait(minutes(22)).await;

    // The lost file has three replicas of 10,000 bytes.
    let is_shown = |status: &ClusterSummary| {
        status
            .problems
            .iter()
            .any(|problem| matches!(problem, Problem::UnknownChunks(bytes) if bytes.0 >= 30_000))
    };
    stage.expect_status("the lost file is shown", is_shown).await;

    stage.discard_unknown_chunks().await;
    // Each node keeps only the chunk of the one file that the backup has.
    stage.expect_chunk_count(AllStorage, 1).await;
    stage.expect_status("nothing is unknown", |status| status.unknown_chunks == 0).await;
}
