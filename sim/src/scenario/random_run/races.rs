//! The feature `races`: [two mounts race](crate::workload::mount::race) for names.

use super::leases::HOLDER_MACHINE;
use super::participant::{FaultsOver, Participant, Run};
use crate::check::verdict::Verdict;
use crate::cluster::fault::{Fault, FaultKind};
use crate::scenario::stage::return_time;
use crate::workload::Faults;
use crate::workload::checked_user::CheckedUser;
use crate::workload::mount::race::{Habit, MountOptions, RacePlan, Races};
use crate::world::random::Random;
use async_trait::async_trait;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Maximum time between two races during the faults, in milliseconds.
const PAUSE_MS_MAX: u64 = 2_000;
/// Maximum time between two attempts to take one lock, in milliseconds.
const LOCK_DELAY_MS_MAX: u64 = 10;
/// The number of races of each kind after the faults of a round.
const HEALTHY_RACES: u64 = 4;

pub(super) struct Racers<'w> {
    /// The machine [`HOLDER_MACHINE`].
    victim: CheckedUser<'w>,
    rival: CheckedUser<'w>,
    random: Random,
}

pub(super) fn start<'w>(run: &Run<'w>, random: Random) -> Racers<'w> {
    let admins = run.admins();
    Racers { victim: admins[1], rival: admins[0], random }
}

#[async_trait(?Send)]
impl Participant for Racers<'_> {
    async fn during_faults(&mut self, faults_over: &FaultsOver) -> Verdict {
        let plan = self.draw_plan(Faults::Expected);
        let mut races = loop {
            if let Ok(races) = Box::pin(Races::start(plan, &mut self.random)).await {
                break races;
            }
            if !self.pause(faults_over).await {
                return Ok(());
            }
        };

        while self.pause(faults_over).await {
            match self.random.index(9) {
                0..4 => races.race_renames(&mut self.random).await?,
                4..8 => races.race_old_path(&mut self.random).await?,
                _ => {
                    let locker = Box::pin(races.prepare_locker(self.draw_habit())).await;
                    let delay = Duration::from_millis(self.random.within(0..=LOCK_DELAY_MS_MAX));
                    races.race_lock_files(locker, delay).await?;
                }
            }
        }

        races.unmount().await;
        Ok(())
    }

    async fn after_faults(&mut self, run: &mut Run<'_>) -> Verdict {
        // A disk that was filled counts as full until its node has measured and reported the space.
        let settings = run.client().admin().settings().await?;
        run.watch(3 * settings.heartbeat_interval()).await?;

        let plan = self.draw_plan(Faults::None);
        let mut races = Box::pin(Races::start(plan, &mut self.random)).await?;
        for _ in 0..HEALTHY_RACES {
            races.race_renames(&mut self.random).await?;
            races.race_old_path(&mut self.random).await?;
        }
        races.unmount().await;

        Box::pin(self.lock_behind_silent_holder(run)).await
    }
}

impl<'w> Racers<'w> {
    /// Cuts off a mount that is about to take a lock, for longer than a revocation.
    ///
    /// Random faults seldom begin in the moment before that call.
    async fn lock_behind_silent_holder(&mut self, run: &mut Run<'_>) -> Verdict {
        let plan = self.draw_plan(Faults::Expected);
        let Some(mode) = plan.options.delegations() else { return Ok(()) };
        let races = Races::start(plan, &mut self.random).await?;
        let locker = races.prepare_locker(self.draw_habit()).await;

        let fault = Fault::new(FaultKind::Unplug, HOLDER_MACHINE);
        run.cluster.inject(fault).await?;
        let reconnect = async {
            sleep(return_time(mode) + Duration::from_secs(1)).await;
            run.cluster.undo(fault).await
        };
        tokio::try_join!(biased; races.race_lock_files(locker, Duration::ZERO), reconnect)?;

        races.unmount().await;
        run.heal().await
    }

    /// Waits for a random time. Returns false as soon as the faults are over.
    async fn pause(&mut self, faults_over: &FaultsOver) -> bool {
        let time = Duration::from_millis(self.random.within(0..=PAUSE_MS_MAX));
        timeout(time, faults_over.wait()).await.is_err()
    }

    fn draw_plan(&mut self, faults: Faults) -> RacePlan<'w> {
        let options = MountOptions::ALL[self.random.index(MountOptions::ALL.len())];
        RacePlan { victim: self.victim, rival: self.rival, options, faults }
    }

    fn draw_habit(&mut self) -> Habit {
        Habit::ALL[self.random.index(Habit::ALL.len())]
    }
}
