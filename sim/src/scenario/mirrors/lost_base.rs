//! Deletes the snapshot of a mirror's checkpoint at the source, which has a newer snapshot.

use super::site::{self, Direction, Site};
use super::{SHOWS_FAULTS, run_round, tree};
use crate::check::verdict::{Failure, Verdict};
use crate::scenario::alive_tasks;
use crate::world::SimWorld;
use dfs_client::{MirrorError, RoundLimits, TargetOptions};
use dfs_core::wire::metadata::SnapshotAction;

pub async fn play(world: &mut SimWorld) -> Verdict {
    let before = alive_tasks();
    let (source, mut one) = Site::start(world, "a.", 1, 1).await?;
    let (target, mut other) = Site::start(world, "b.", 1, 1).await?;
    let direction = Direction::add([&source, &target], [&mut one, &mut other], &TargetOptions::default()).await?;
    let round = || run_round(&direction, 1, RoundLimits::default());

    tree::put(source.admin(), "early", vec![1; 100].into()).await?;
    round().await?;
    for info in source.snapshots().list().await? {
        source.snapshots().change(&info.name, SnapshotAction::Delete).await?;
    }
    // A round that started from the new snapshot would miss this file.
    tree::put(source.admin(), "late", vec![2; 100].into()).await?;
    source.snapshots().create("newer").await?;
    let outcome = round().await.map_err(|error| error.to_string());
    if outcome != Err(MirrorError::NoCommonSnapshot.to_string()) {
        return Err(Failure::correctness(SHOWS_FAULTS, format!("a round without its base gives {outcome:?}")).into());
    }
    target.mirrors().resync(None, false).await?;
    round().await?;
    world.tally().checked(SHOWS_FAULTS, 1);
    site::end([source, target], [one, other], before).await
}
