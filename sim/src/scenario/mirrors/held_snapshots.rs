//! Resyncs a mirror whose source cannot take another snapshot, because an administrator holds the older ones.

use super::site::{self, Direction, Site};
use super::{CATCHES_UP, run_round, tree};
use crate::check::verdict::{Failure, Verdict};
use crate::scenario::alive_tasks;
use crate::world::SimWorld;
use dfs_client::{RoundLimits, TargetOptions};
use dfs_core::limit::MIRROR_SNAPSHOTS_MAX;
use dfs_core::wire::metadata::{MirrorRefusal, SnapshotAction};

pub async fn play(world: &mut SimWorld) -> Verdict {
    let before = alive_tasks();
    let (source, mut one) = Site::start(world, "a.", 1, 1).await?;
    let (target, mut other) = Site::start(world, "b.", 1, 1).await?;
    let direction = Direction::add([&source, &target], [&mut one, &mut other], &TargetOptions::default()).await?;
    let round = || run_round(&direction, 1, RoundLimits::default());
    let change_all = async |action| -> Verdict {
        for info in source.snapshots().list().await? {
            source.snapshots().change(&info.name, action).await?;
        }
        Ok(())
    };

    tree::put(source.admin(), "file", vec![1; 100].into()).await?;
    for _ in 0..MIRROR_SNAPSHOTS_MAX {
        change_all(SnapshotAction::Hold).await?;
        round().await?;
    }
    target.mirrors().resync(None, false).await?;
    let outcome = round().await.map_err(|error| error.to_string());
    if !outcome.as_ref().is_err_and(|error| error.contains(&MirrorRefusal::TooManySnapshots.to_string())) {
        return Err(Failure::liveness(CATCHES_UP, format!("a round without a new snapshot gives {outcome:?}")).into());
    }
    change_all(SnapshotAction::Release).await?;
    round().await?;
    target.role().await?.base().ok_or_else(|| Failure::liveness(CATCHES_UP, "the sites have no common snapshot"))?;
    world.tally().checked(CATCHES_UP, 1);
    site::end([source, target], [one, other], before).await
}
