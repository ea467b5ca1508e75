//! Tests mirror runners that stall while another runner completes a round.
//!
//! First a runner stalls after reading the role of a new target. Then `mirror promote` stalls at
//! each of its steps in turn.

use super::site::{self, Direction, Site};
use super::{CATCHES_UP, run_round, tree};
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::scenario::alive_tasks;
use crate::world::SimWorld;
use dfs_client::{
    Client, MirrorError, MirrorJob, MirrorRunner, Mirrors, RoundLimits, RoundProgress,
    TargetOptions,
};
use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;
use tokio::time::sleep;

/// Checks that a stalled mirror process does no harm when another one overtakes it.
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
    tree::put(source.admin(), "file", vec![1; 100].into()).await?;
    // Copies one snapshot, using the target site's client machine with this number.
    let round = |machine| run_round(&direction, machine, RoundLimits::default());

    // Cut machine 2 off from the source until machine 1 has completed the first round.
    for (machine, node) in target.paths_to(&source) {
        if machine == target.users[2].address() {
            source_cluster.network.cut(machine, node);
        }
    }
    let first_round = async {
        sleep(Duration::from_secs(1)).await;
        let outcome = round(1).await;
        source_cluster.network.heal();
        outcome
    };

    // Ignore machine 2's result. It is refused, because machine 1 has copied a snapshot by then.
    let (_, first_round) = tokio::join!(biased; round(2), first_round);
    first_round?;

    // The late attempt must not have broken the mirror.
    round(1)
        .await
        .map_err(|error| Failure::liveness(CATCHES_UP, format!("after a late run: {error}")))?;
    world.tally().checked(CATCHES_UP, 1);

    // Stall a promotion of the target at each of its steps in turn.
    let mut steps = 1;
    while overtake_promotion(&direction, steps).await? {
        world.tally().checked(CATCHES_UP, 1);
        steps += 1;
    }

    site::end(source, target, source_cluster, target_cluster, tasks_before).await
}

/// Stalls the target's promotion after `steps` polls, and runs a mirror round meanwhile.
///
/// The promotion must still report that the source is not demoted. Returns false if it finished
/// before the stall.
async fn overtake_promotion(direction: &Direction<'_>, steps: u32) -> Result<bool, AnyError> {
    tree::put(direction.source.admin(), "file", steps.to_string().into()).await?;

    let service_machine = 1;
    let command_machine = 2;

    // Prepare the promotion, which takes the mirror over from the service for one last round.
    let connect = |settings| direction.source_client(command_machine, settings);
    let runner =
        MirrorRunner::new(direction.target.admin(), direction.target.root, "command", &connect);
    let last_round = async |mirrors: &Mirrors, source: &Client, progress: &RoundProgress| {
        mirrors.run_last_round(source, RoundLimits::default(), progress).await
    };
    let mut promotion = Box::pin(runner.take_over(MirrorJob::Update, &|_progress| (), last_round));

    // Poll the promotion at most `steps` times. `None` means that it has not finished.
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
            // The stalled promotion may have a request in flight. Let the cluster execute it, so
            // that the competing round runs exactly between two steps of the promotion.
            sleep(Duration::from_millis(300)).await;
            run_round(direction, service_machine, RoundLimits::default()).await?;
            promotion.await
        }
    };

    match outcome {
        Err(MirrorError::NotDemoted) => Ok(has_stalled),
        other => Err(Failure::correctness(
            CATCHES_UP,
            format!("a promotion that stalls at step {steps}: {other:?}"),
        )
        .into()),
    }
}
