//! Makes the runner of a mirror panic, at any point of a round.

use super::site::{self, Direction, Site};
use super::{CATCH_UP_WITHIN, CATCHES_UP, MirrorOperator, SHOWS_FAULTS, serve, write_once};
use crate::check::verdict::{Failure, Verdict};
use dfs_core::limit::MIRROR_SILENCE_MS;
use dfs_core::types::task::TaskName;
use dfs_core::wire::metadata::MirrorStatus;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The tasks that panic in random runs with a mirror.
pub const MIRROR_TASKS: &[TaskName] = &[TaskName::MirrorRunner];

/// Maximum time until `status` shows a panic.
///
/// This is half of the leader's timeout for a silent mirror process, so the restarted process must
/// report the panic without waiting for that timeout.
const SHOWN_WITHIN: Duration = Duration::from_millis(MIRROR_SILENCE_MS / 2);
/// The pause between two checks. It is shorter than the pause before a restart.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The number of changes at the source before a panic.
const CHANGES: usize = 10;
/// The maximum number of steps that the runner takes before it panics.
const STEPS_MAX: u64 = 60;

impl MirrorOperator<'_> {
    /// Makes the mirror's task panic, and checks that `status` shows it and the mirror recovers.
    pub(super) async fn survive_panics(&mut self) -> Verdict {
        let MirrorOperator { direction, clusters, random, journal, limits, link, .. } = self;
        let cluster = &clusters.source;
        let Direction { source, target, .. } = *direction;
        let scope = &direction.service_world().scope;

        let panics = async {
            until_caught_up(source, target).await?;

            for &task in MIRROR_TASKS {
                for _ in 0..CHANGES {
                    write_once(source, journal, random).await;
                }
                source.shared.tally.fault("mirror-panic");
                scope.inject_panic(task, random.within(0..=STEPS_MAX) as u32);
                // Wait until the panic has happened.
                until(target, CATCHES_UP, CATCH_UP_WITHIN, |_| !scope.is_panic_pending()).await?;

                // Cut the link, so that no round clears the failure before it is seen.
                for (machine, node) in target.paths_to(source) {
                    cluster.network.cut(machine, node);
                }
                until(target, SHOWS_FAULTS, SHOWN_WITHIN, |status| shows_panic(status, task))
                    .await?;

                cluster.network.heal();
                site::connect(source, target, cluster, *link);
                until_caught_up(source, target).await?;
            }
            Ok(())
        };
        tokio::select! {
            biased;
            outcome = panics => outcome,
            failure = Box::pin(serve(direction, *limits)) => failure,
        }?;

        // Wait for abandoned requests that are still in flight.
        sleep(Duration::from_secs(2)).await;
        self.check_checkpoint().await
    }
}

fn shows_panic(status: &MirrorStatus, task: TaskName) -> bool {
    let failure = status.activity.as_ref().and_then(|activity| activity.failure.as_ref());
    status.fault().is_some()
        && failure.is_some_and(|failure| failure.message.contains(&format!("{task} panicked")))
}

/// Waits until the mirror has copied a new snapshot, and has no fault.
async fn until_caught_up(source: &Site, target: &Site) -> Verdict {
    let old_snapshots = source.snapshots().list().await?;
    let has_caught_up = |status: &MirrorStatus| {
        let Some(checkpoint) = status.target().and_then(|role| role.base()) else { return false };
        status.fault().is_none()
            && old_snapshots.iter().all(|snapshot| snapshot.id != checkpoint.goal.id)
    };

    until(target, CATCHES_UP, CATCH_UP_WITHIN, has_caught_up).await
}

/// Waits until the mirror's status meets `condition`. Fails with `guarantee` after `limit`.
async fn until(
    target: &Site,
    guarantee: &'static str,
    limit: Duration,
    condition: impl Fn(&MirrorStatus) -> bool,
) -> Verdict {
    let deadline = Instant::now() + limit;

    loop {
        let status = target.mirrors().show().await?;
        if condition(&status) {
            target.shared.tally.checked(guarantee, 1);
            return Ok(());
        }
        if Instant::now() > deadline {
            return Err(Failure::liveness(guarantee, format!("around a panic: {status:?}")).into());
        }
        sleep(POLL_INTERVAL).await;
    }
}
