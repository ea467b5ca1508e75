//! The feature `upgrades`: nodes change their builds, and the level is raised during faults.

use super::participant::{FaultsOver, Participant, Run};
use crate::check::verdict::{AnyError, Verdict};
use crate::cluster::upgrade::Upgrade;
use crate::world::random::Random;
use async_trait::async_trait;

pub(super) async fn start<'w>(run: &Run<'w>, mut random: Random) -> Result<Upgrade<'w>, AnyError> {
    // Leave at least the last round for the new level.
    let mixed_rounds = random.within(1..=run.plan.rounds - 1);
    Upgrade::start(run.judge, random, mixed_rounds).await
}

#[async_trait(?Send)]
impl Participant for Upgrade<'_> {
    async fn before_faults(&mut self, run: &mut Run<'_>) -> Verdict {
        self.replace_builds(&mut run.cluster).await
    }

    async fn during_faults(&mut self, _faults_over: &FaultsOver) -> Verdict {
        self.try_level().await
    }

    async fn after_faults(&mut self, run: &mut Run<'_>) -> Verdict {
        self.check(&run.cluster).await
    }
}
