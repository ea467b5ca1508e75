//! The feature `cached-locks`: programs lock files so often that their mounts keep the claims.
//!
//! In the report, `repeated-lock` counts the locks that a mount granted from its cached claim.

use super::participant::{FaultsOver, Participant, Run, Workload};
use crate::check::verdict::{AnyError, Verdict};
use crate::workload::Faults;
use crate::workload::mount::{LockHabit, LockedCounters, lock_in_streaks};
use crate::world::random::Random;
use async_trait::async_trait;

pub(super) struct CachedLocks<'w> {
    workload: Workload<'w>,
    random: Random,
}

pub(super) async fn start<'w>(
    run: &Run<'w>,
    mut random: Random,
) -> Result<CachedLocks<'w>, AnyError> {
    let counters =
        LockedCounters::start(&run.admins(), LockHabit::Streaks, Faults::Expected).await?;

    Ok(CachedLocks {
        random: random.fork(),
        workload: Workload::new(async move |gate| {
            counters.run(random.fork(), gate).await?;
            counters.finish(random).await
        }),
    })
}

#[async_trait(?Send)]
impl Participant for CachedLocks<'_> {
    async fn during_faults(&mut self, faults_over: &FaultsOver) -> Verdict {
        self.workload.during_faults(faults_over).await
    }

    async fn after_faults(&mut self, run: &mut Run<'_>) -> Verdict {
        let root = format!("streaks-{}", run.round);
        Box::pin(lock_in_streaks(&run.admins(), &root, &mut self.random)).await
    }

    async fn finish(self: Box<Self>, _run: &mut Run<'_>) -> Verdict {
        self.workload.end().await
    }
}
