//! Deletes the source snapshot that a mirror's next round would start from.
//!
//! The round must fail, even though the source has a newer snapshot.
//! The same sites then run the steps of `reader` and `marks`.

use super::site::{self, Direction, Site};
use super::{SHOWS_FAULTS, run_round, tree};
use crate::check::verdict::{Failure, Verdict};
use crate::scenario::alive_tasks;
use crate::world::SimWorld;
use dfs_client::{MirrorError, RoundLimits, SourceVersions, TargetOptions};
use dfs_core::wire::metadata::SnapshotAction;

/// Checks that a mirror stops if the source loses the last common snapshot, until a resync.
pub async fn play(world: &mut SimWorld) -> Verdict {
    let tasks_before = alive_tasks();
    let (source, mut source_cluster) = Site::start(world, "a.", 1, 1).await?;
    let (target, mut target_cluster) = Site::start(world, "b.", 1, 1).await?;
    let direction = Direction::add(
        &source,
        &target,
        &mut source_cluster,
        &mut target_cluster,
        &TargetOptions::default(),
    )
    .await?;

    // A round copies one snapshot to the target.
    let service_machine = 1;
    let round = || run_round(&direction, service_machine, RoundLimits::default());

    tree::put(source.admin(), "early", vec![1; 100].into()).await?;
    round().await?;

    for info in source.snapshots().list().await? {
        source.snapshots().change(&info.name, SnapshotAction::Delete).await?;
    }

    // Write a file that a round would miss if it wrongly took the newer snapshot as its base.
    tree::put(source.admin(), "late", vec![2; 100].into()).await?;
    source.snapshots().create("newer").await?;

    let outcome = round().await.map_err(|error| error.to_string());
    if outcome != Err(MirrorError::NoCommonSnapshot.to_string()) {
        return Err(Failure::correctness(
            SHOWS_FAULTS,
            format!("a round without its base gives {outcome:?}"),
        )
        .into());
    }

    // A resync compares the full trees, so it needs no common snapshot.
    let new_source = None;
    target.mirrors().resync(new_source, SourceVersions::Refuse).await?;
    round().await?;
    world.tally().checked(SHOWS_FAULTS, 1);

    Box::pin(super::reader::check(&direction)).await?;
    Box::pin(super::marks::check(&direction)).await?;
    site::end(source, target, source_cluster, target_cluster, tasks_before).await
}
