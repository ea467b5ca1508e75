//! Compares the lag that the sites report with the copy's true age, in virtual time.

use super::MirrorOperator;
use super::site::{self, Direction, Site};
use crate::check::verdict::{Failure, Verdict};
use crate::cluster::fault::{Fault, FaultKind};
use dfs_core::types::id::SnapshotId;
use dfs_core::types::time::WallTime;
use dfs_core::wire::metadata::MirrorStatus;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;
use tokio::time::sleep;

/// Name of the guarantee that the reported lag is the age of the copy.
pub const LAG_IS_TRUE: &str = "mirror-lag-is-true";

/// The error that a reported lag may have.
const TOLERANCE: Duration = Duration::from_secs(2);
/// The pause between two comparisons during faults.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The pause between two looks at the nodes' clocks.
const CLOCK_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How far the target's clocks can be ahead of the source's during an outage.
const SKEWS_MS: [i64; 3] = [-600_000, 0, 600_000];

/// Returns the true time. No fault changes the clock of an administrator's machine.
fn now(site: &Site) -> WallTime {
    site.users[0].world().wall_clock.now()
}

/// Checks a status that was requested at `asked_at`, for a snapshot from the period `origin`.
fn check(
    site: &Site,
    status: &MirrorStatus,
    asked_at: WallTime,
    origin: &RangeInclusive<WallTime>,
) -> Verdict {
    let age_min = asked_at.since(*origin.end());
    let age_max = now(site).since(*origin.start());
    let allowed_lags = age_min.saturating_sub(TOLERANCE)..=age_max + TOLERANCE;
    let lag = status.lag();

    site.shared.tally.checked(LAG_IS_TRUE, 1);
    if lag.is_some_and(|lag| allowed_lags.contains(&lag)) {
        return Ok(());
    }

    let detail = format!("a copy is {age_min:?} to {age_max:?} old, not {lag:?}: {status:?}");
    Err(Failure::correctness(LAG_IS_TRUE, detail).into())
}

/// Checks the target's lag during faults. Returns only if it is wrong.
///
/// The checks end when a metadata node's clock jumps, because no site can measure an age then.
pub async fn watch(direction: &Direction<'_>) -> Verdict {
    let clock_jump = async {
        while direction.source.has_true_clocks() && direction.target.has_true_clocks() {
            sleep(CLOCK_POLL_INTERVAL).await;
        }
    };

    tokio::select! {
        biased;
        () = clock_jump => {}
        outcome = check_new_checkpoints(direction) => outcome?,
    }
    std::future::pending().await
}

/// Keeps checking the lag of the snapshots that the source takes from now on.
async fn check_new_checkpoints(direction: &Direction<'_>) -> Verdict {
    let Direction { source, target, .. } = *direction;
    // Earlier snapshots may have been dated by a wrong clock.
    let Ok(old_snapshots) = source.snapshots().list().await else { return Ok(()) };
    let mut times: BTreeMap<SnapshotId, WallTime> = BTreeMap::new();

    loop {
        sleep(POLL_INTERVAL).await;

        let asked_at = now(target);
        let Ok(status) = target.mirrors().show().await else { continue };
        let Some(checkpoint) = status.target().and_then(|role| role.checkpoint) else { continue };
        let id = checkpoint.goal.id;
        if old_snapshots.iter().any(|info| info.id == id) {
            continue;
        }

        if !times.contains_key(&id) {
            let snapshots = source.snapshots().list().await.unwrap_or_default();
            times = snapshots.iter().map(|info| (info.id, info.time)).collect();
        }
        if let Some(&time) = times.get(&id) {
            check(target, &status, asked_at, &(time..=time))?;
        }
    }
}

impl MirrorOperator<'_> {
    /// Cuts the target's power, usually in mid-round. Both sites must count the outage as lag.
    pub(super) async fn survive_outage(&mut self) -> Verdict {
        let Direction { source, target, .. } = self.direction;
        let skew_ms = SKEWS_MS[self.random.index(SKEWS_MS.len())];
        for node in self.clusters.target.cluster.members() {
            node.machine().jump_clock(skew_ms);
        }

        let started_at = now(source);
        self.catch_up_fully().await?;
        self.begin_round().await;
        let origin = started_at..=now(source);
        let old_snapshots = source.snapshots().list().await?;

        let blackout = Fault::new(FaultKind::Blackout, self.clusters.target.cluster.names()[0]);
        self.clusters.target.inject(blackout).await?;
        sleep(Duration::from_secs(self.random.within(20..=60))).await;
        self.clusters.target.undo(blackout).await?;
        self.clusters.target.until_healthy(&target.users[0]).await?;
        self.check_lags(&origin).await?;

        // A round that ends after the outage still copies a state from before it.
        self.complete_round().await?;
        let checkpoint = target.role().await?.checkpoint.ok_or("there is no checkpoint")?;
        if old_snapshots.iter().any(|info| info.id == checkpoint.goal.id) {
            self.check_lags(&origin).await?;
        }

        // Correct the clocks, which also resets the links.
        self.clusters.target.recover_all().await?;
        site::connect(source, target, self.clusters.target, self.link);
        Ok(())
    }

    /// Checks the lag at both sites, for a checkpoint whose snapshot is from the period `origin`.
    async fn check_lags(&self, origin: &RangeInclusive<WallTime>) -> Verdict {
        for site in [self.direction.source, self.direction.target] {
            let asked_at = now(site);
            check(site, &site.mirrors().show().await?, asked_at, origin)?;
        }
        Ok(())
    }
}
