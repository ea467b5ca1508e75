//! Lets a run stall after it has read the role of a new target, while another run completes the first round.

use super::site::{self, Direction, Site};
use super::{CATCHES_UP, run_round, tree};
use crate::scenario::alive_tasks;
use crate::verdict::{Failure, Verdict};
use crate::world::SimWorld;
use dfs_client::{RoundLimits, TargetOptions};
use std::time::Duration;
use tokio::time::sleep;

pub async fn play(world: &mut SimWorld) -> Verdict {
    let before = alive_tasks();
    let (source, mut one) = Site::start(world, "a.", 1, 1).await?;
    let (target, mut other) = Site::start(world, "b.", 1, 1).await?;
    let direction = Direction::add([&source, &target], [&mut one, &mut other], &TargetOptions::default()).await?;
    tree::put(source.admin(), "file", vec![1; 100].into()).await?;
    let round = |machine| run_round(&direction, machine, RoundLimits::default());

    for (machine, node) in target.paths_to(&source).into_iter().filter(|path| path.0 == target.users[2].address()) {
        one.network.cut(machine, node);
    }
    let first = async {
        sleep(Duration::from_secs(1)).await;
        let outcome = round(1).await;
        one.network.heal();
        outcome
    };
    // The late run is refused, because the target has a checkpoint by then.
    let (_, first) = tokio::join!(biased; round(2), first);
    first?;
    round(1).await.map_err(|error| Failure::liveness(CATCHES_UP, format!("after a late run: {error}")))?;
    world.tally().checked(CATCHES_UP, 1);
    site::end([source, target], [one, other], before).await
}
