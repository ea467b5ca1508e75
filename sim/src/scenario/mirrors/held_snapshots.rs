//! Resyncs a mirror whose source is at its snapshot limit, because the old snapshots are held.

use super::site::{self, Direction, Site};
use super::{CATCHES_UP, run_round, tree};
use crate::check::verdict::{Failure, Verdict};
use crate::scenario::alive_tasks;
use crate::world::SimWorld;
use dfs_client::{RoundLimits, SourceVersions, TargetOptions};
use dfs_core::limit::HELD_MIRROR_SNAPSHOTS_MAX;
use dfs_core::wire::metadata::{MirrorRefusal, SnapshotAction};

/// Checks that a resync fails while held snapshots fill the source's limit, and succeeds later.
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
    let change_all_snapshots = async |action| -> Verdict {
        for info in source.snapshots().list().await? {
            source.snapshots().change(&info.name, action).await?;
        }
        Ok(())
    };

    // Hold each snapshot before the next round can delete it, until the limit is reached.
    tree::put(source.admin(), "file", vec![1; 100].into()).await?;
    for _ in 0..=HELD_MIRROR_SNAPSHOTS_MAX {
        round().await?;
        change_all_snapshots(SnapshotAction::Hold).await?;
    }

    // A resync needs one more snapshot, which the source must refuse.
    let new_source = None;
    target.mirrors().resync(new_source, SourceVersions::Refuse).await?;
    let outcome = round().await.map_err(|error| error.to_string());
    if !outcome
        .as_ref()
        .is_err_and(|error| error.contains(&MirrorRefusal::TooManySnapshots.to_string()))
    {
        return Err(Failure::liveness(
            CATCHES_UP,
            format!("a round without a new snapshot gives {outcome:?}"),
        )
        .into());
    }

    // Once the holds are released, the mirror must catch up.
    change_all_snapshots(SnapshotAction::Release).await?;
    round().await?;
    target
        .role()
        .await?
        .base()
        .ok_or_else(|| Failure::liveness(CATCHES_UP, "the sites have no common snapshot"))?;
    world.tally().checked(CATCHES_UP, 1);

    site::end(source, target, source_cluster, target_cluster, tasks_before).await
}
