//! Lets a run stall after it has read the role of a new target, while another run completes the first round.
//! Then lets `mirror promote` stall at each of its steps, while the service completes a round.

use super::site::{self, Direction, Site};
use super::{CATCHES_UP, run_round, tree};
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::scenario::alive_tasks;
use crate::world::SimWorld;
use dfs_client::{Client, MirrorError, MirrorRunner, Mirrors, RoundLimits, RoundProgress, TargetOptions};
use std::future::poll_fn;
use std::task::Poll;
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

    let mut steps = 1;
    while overtake_promotion(&direction, steps).await? {
        world.tally().checked(CATCHES_UP, 1);
        steps += 1;
    }

    site::end([source, target], [one, other], before).await
}

/// Stalls a promotion after `steps` polls, and runs a round meanwhile. The promotion must still report that the source
/// is not demoted. Returns false if it ended before the stall.
async fn overtake_promotion(direction: &Direction<'_>, steps: u32) -> Result<bool, AnyError> {
    tree::put(direction.source.admin(), "file", steps.to_string().into()).await?;

    let connect = |settings| direction.source_client(2, settings);
    let runner = MirrorRunner::new(direction.target.admin(), direction.target.root, "command", &connect);
    let last_round = async |mirrors: &Mirrors, source: &Client, progress: &RoundProgress| {
        mirrors.run_last_round(source, RoundLimits::default(), progress).await
    };
    let mut promotion = Box::pin(runner.take_over(false, &|_| (), last_round));

    let mut steps_left = steps;
    let first_steps = poll_fn(|context| {
        steps_left -= 1;
        match promotion.as_mut().poll(context) {
            Poll::Pending if steps_left == 0 => Poll::Ready(None),
            step => step.map(Some),
        }
    });
    let early_outcome = first_steps.await;
    let has_stalled = early_outcome.is_none();

    let outcome = match early_outcome {
        Some(outcome) => outcome,
        None => {
            // Let the promotion's last request arrive first.
            sleep(Duration::from_millis(300)).await;
            run_round(direction, 1, RoundLimits::default()).await?;
            promotion.await
        }
    };
    match outcome {
        Err(MirrorError::NotDemoted) => Ok(has_stalled),
        other => {
            Err(Failure::correctness(CATCHES_UP, format!("a promotion that stalls at step {steps}: {other:?}")).into())
        }
    }
}
