//! Abandons the goals of a mirror: at an unreadable file, and while another run copies them.

use super::site::{self, Direction, ROOT, Site};
use super::{CATCHES_UP, run_round, serve, tree};
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::scenario::alive_tasks;
use crate::world::SimWorld;
use dfs_client::{ClientSettings, FileName, RoundLimits, TargetOptions};
use dfs_core::wire::metadata::MirrorPace;
use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;
use tokio::time::sleep;

/// Checks that a goal is abandoned when that helps, and that this never costs the mirror its base.
pub async fn play(world: &mut SimWorld) -> Verdict {
    let tasks_before = alive_tasks();
    let (source, mut source_cluster) = Site::start(world, "a.", 1, 1).await?;
    let (target, mut target_cluster) = Site::start(world, "b.", 1, 1).await?;
    let pace = MirrorPace { interval: Duration::from_secs(10), ..MirrorPace::default() };
    let options = TargetOptions { pace, ..TargetOptions::default() };
    let direction =
        Direction::add(&source, &target, &mut source_cluster, &mut target_cluster, &options)
            .await?;

    // Keep the service from reading any bytes, in the first round and in a later one.
    for node in &source_cluster.cluster.storage {
        source_cluster.network.cut(target.users[1].address(), node.machine().address());
    }
    tree::put(source.admin(), "first", vec![1; 100].into()).await?;
    let deletions = async {
        delete_unreadable(&direction, "first").await?;
        tree::put(source.admin(), "later", vec![2; 100].into()).await?;
        delete_unreadable(&direction, "later").await
    };
    tokio::select! {
        biased;
        outcome = deletions => outcome,
        failure = Box::pin(serve(&direction, RoundLimits::default())) => failure,
    }?;
    source_cluster.network.heal();
    sleep(Duration::from_secs(2)).await;

    let mut steps = 1;
    while abandon_under_run(&direction, steps).await? {
        world.tally().checked(CATCHES_UP, 1);
        steps += 2;
    }

    site::end(source, target, source_cluster, target_cluster, tasks_before).await
}

/// Checks that the service keeps its goal until the unreadable file `name` is deleted.
async fn delete_unreadable(direction: &Direction<'_>, name: &str) -> Verdict {
    let Direction { source, target, .. } = *direction;
    sleep(Duration::from_secs(15)).await;
    let goal = target
        .role()
        .await?
        .round
        .ok_or_else(|| Failure::liveness(CATCHES_UP, "no round is open"))?
        .goal;

    // Neither change helps, because the service cannot read the new bytes either.
    tree::put(source.admin(), name, vec![3; 100].into()).await?;
    tree::put(source.admin(), "empty", Vec::new().into()).await?;
    sleep(Duration::from_secs(60)).await;
    let failure = target.mirrors().show().await?.activity.and_then(|activity| activity.failure);
    require(failure.is_some_and(|failure| failure.message.contains(name)), "no file is named")?;
    let is_kept = target.role().await?.round.is_some_and(|round| round.goal == goal);
    require(is_kept, "the goal was abandoned during an outage")?;

    source.admin().tree().delete(FileName::new(format!("{ROOT}/{name}"))?, None).await?;
    sleep(Duration::from_secs(30)).await;
    let is_deleted = source.snapshots().list().await?.iter().all(|info| info.id != goal.id);
    let has_newer_copy = target.role().await?.base().is_some_and(|base| base.goal.time > goal.time);
    require(is_deleted && has_newer_copy, "the mirror still tries a deleted file")
}

/// Stalls a run after `steps` polls, and abandons its goal. A second run then competes with it.
///
/// Returns false if the run finished before the stall.
async fn abandon_under_run(direction: &Direction<'_>, steps: u32) -> Result<bool, AnyError> {
    let round = |machine| Box::pin(run_round(direction, machine, RoundLimits::default()));
    let mut stalled_run = round(2);
    let mut steps_left = steps;
    let has_stalled = poll_fn(|context| {
        steps_left -= 1;
        match stalled_run.as_mut().poll(context) {
            Poll::Pending if steps_left == 0 => Poll::Ready(true),
            step => step.map(|_| false),
        }
    })
    .await;

    if has_stalled {
        let source = direction.source_client(1, ClientSettings::default())?;
        direction.target.mirrors().abandon_goal(&source).await?;
        source.close().await;
        // Either run may lose.
        let _ = tokio::join!(biased; stalled_run, round(1));
    }

    let outcome = round(1).await;
    require(outcome.is_ok(), &format!("after a stall at step {steps}: {outcome:?}"))?;
    Ok(has_stalled)
}

fn require(condition: bool, complaint: &str) -> Verdict {
    if condition { Ok(()) } else { Err(Failure::liveness(CATCHES_UP, complaint.to_owned()).into()) }
}
