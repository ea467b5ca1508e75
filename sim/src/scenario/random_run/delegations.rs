//! The features `delegations` and `write-back`: [bursts](Burst) in the two modes of a mount.
//!
//! The report shows how far a run got. `burst-change` counts the deferred changes, `burst-visit`
//! the requests that had to recall, `silent-holder` the revocations, and `burst-prefix` the losses.

use super::feature::Feature;
use super::leases::HOLDER_MACHINE;
use super::participant::{FaultsOver, Participant, Run};
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::cluster::fault::{Fault, FaultKind};
use crate::workload::common_files::{self, COLLEAGUE};
use crate::workload::mount::burst::{BucketAccess, Burst, BurstFaults, BurstPlan};
use crate::world::random::Random;
use async_trait::async_trait;
use dfs_client::FileName;
use dfs_core::limit::{TREE_BAR_TIME, WRITE_BACK_RETURN_MAX};
use dfs_core::model::DelegationMode;
use dfs_core::types::id::DelegationId;
use std::collections::BTreeSet;
use std::future::ready;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// Name of the guarantee that no delegation outlives its mount's work for long.
pub const DELEGATIONS_END: &str = "delegations-end";

/// Maximum time between two bursts of one machine during the faults, in milliseconds.
const REST_MS_MAX: u64 = 40_000;
/// Maximum pause between two tasks of a burst that fills its batches, in milliseconds.
const FAST_PAUSE_MS: u64 = 8;
/// The same for a burst that lasts long enough to meet the start of a fault.
const SLOW_PAUSE_MS: u64 = 900;

pub(super) struct Delegations<'w> {
    /// The plan of a fast burst on [`HOLDER_MACHINE`] in which nothing fails.
    healthy: BurstPlan<'w>,
    random: Random,
}

pub(super) async fn start<'w>(
    run: &Run<'w>,
    mode: DelegationMode,
    random: Random,
) -> Result<Delegations<'w>, AnyError> {
    let admins = run.admins();
    let healthy = BurstPlan {
        mode,
        holder: admins[1],
        visitor: admins[0],
        bucket: if run.has(Feature::Objects) { Some(open_bucket(run).await?) } else { None },
        faults: BurstFaults::None,
        is_killed: false,
        has_visits: true,
        pause_ms_max: FAST_PAUSE_MS,
    };
    Ok(Delegations { healthy, random })
}

/// Connects to the bucket that the feature `objects` has made of the common files.
async fn open_bucket(run: &Run<'_>) -> Result<BucketAccess, AnyError> {
    let gateway = run.cluster.cluster.gateways.last().ok_or("there is no gateway")?;
    let signer = run.client().access_keys().create(Some(COLLEAGUE)).await?.info.signer();
    let root = run.client().tree().find(FileName::new(common_files::ROOT)?).await?;

    let directory = root.ok_or("the common files are missing")?.inode();
    Ok(BucketAccess { client: gateway.signed_by(&signer), directory })
}

#[async_trait(?Send)]
impl Participant for Delegations<'_> {
    async fn during_faults(&mut self, faults_over: &FaultsOver) -> Verdict {
        let plan = BurstPlan { faults: BurstFaults::Any, ..self.healthy.clone() };
        let reversed_plan =
            BurstPlan { holder: plan.visitor, visitor: plan.holder, ..plan.clone() };

        let bursts = keep_bursting(plan, self.random.fork(), faults_over);
        let reversed_bursts = keep_bursting(reversed_plan, self.random.fork(), faults_over);
        tokio::try_join!(biased; bursts, reversed_bursts).map(drop)
    }

    async fn after_faults(&mut self, run: &mut Run<'_>) -> Verdict {
        // Nothing is delegated for a while after a snapshot has had to wait. And a disk that was
        // filled counts as full until its node has measured and reported the space.
        let settings = run.judge.user.client().admin().settings().await?;
        run.watch(TREE_BAR_TIME.max(3 * settings.heartbeat_interval())).await?;
        run_burst(self.healthy.clone(), &mut self.random).await?;
        run.watch(TREE_BAR_TIME).await?;

        let killed_plan = BurstPlan { is_killed: true, has_visits: false, ..self.healthy.clone() };
        run_burst(killed_plan, &mut self.random).await?;

        let faults = [BurstFaults::Neighbour, BurstFaults::Any][self.random.index(2)];
        Box::pin(self.silence_holder(run, faults)).await
    }
}

impl Delegations<'_> {
    /// Freezes, cuts off or slows a mount with deferred changes, until another client is past it.
    ///
    /// Random faults seldom begin in the milliseconds for which a change is deferred.
    async fn silence_holder(&mut self, run: &mut Run<'_>, faults: BurstFaults) -> Verdict {
        let plan = BurstPlan { faults, has_visits: false, ..self.healthy.clone() };
        let burst = Burst::prepare(plan, &mut self.random).await?;
        let kinds = [FaultKind::Pause, FaultKind::Unplug, FaultKind::NarrowLink];
        let fault = Fault::new(kinds[self.random.index(kinds.len())], HOLDER_MACHINE);
        let burst_random = self.random.fork();

        let silence = async {
            run.cluster.inject(fault).await?;
            let live_ids = live_delegations(run)?;
            burst.intrude(&mut self.random).await?;

            let remaining_ids = live_delegations(run)?;
            let outcome = if live_ids.is_subset(&remaining_ids) { "done" } else { "revoked" };
            run.judge.shared.tally.operation("silent-holder", outcome);
            run.cluster.undo(fault).await
        };
        burst.run(burst_random, Box::pin(silence)).await?;
        run.heal().await
    }
}

async fn keep_bursting(
    mut plan: BurstPlan<'_>,
    mut random: Random,
    faults_over: &FaultsOver,
) -> Verdict {
    loop {
        let rest = Duration::from_millis(random.within(0..=REST_MS_MAX));
        if timeout(rest, faults_over.wait()).await.is_ok() {
            return Ok(());
        }

        plan.is_killed = random.chance(400_000);
        plan.pause_ms_max = [FAST_PAUSE_MS, SLOW_PAUSE_MS][random.index(2)];
        run_burst(plan.clone(), &mut random).await?;
    }
}

async fn run_burst(plan: BurstPlan<'_>, random: &mut Random) -> Verdict {
    let burst = Burst::prepare(plan, random).await?;
    Box::pin(burst.run(random.fork(), ready(Ok(())))).await
}

/// Waits until every delegation is returned or revoked. All mounts must be idle or gone.
pub(super) async fn until_all_ended(run: &mut Run<'_>) -> Verdict {
    let deadline = Instant::now() + 3 * WRITE_BACK_RETURN_MAX;
    run.judge.shared.tally.checked(DELEGATIONS_END, 1);

    loop {
        let live_ids = live_delegations(run)?;
        if live_ids.is_empty() {
            return Ok(());
        }
        if Instant::now() > deadline {
            return Err(Failure::liveness(DELEGATIONS_END, format!("{live_ids:?} remain")).into());
        }
        run.watch(Duration::from_secs(5)).await?;
    }
}

/// Reads the ids of the unrevoked delegations from the metadata disks.
fn live_delegations(run: &mut Run<'_>) -> Result<BTreeSet<DelegationId>, AnyError> {
    run.check_invariants()?;
    let state = run.cluster.newest_state().ok_or("no node has the metadata")?;

    let live_rows = state.tables.delegations.iter().filter(|(_, record)| !record.is_revoked);
    Ok(live_rows.map(|(id, _)| *id).collect())
}
