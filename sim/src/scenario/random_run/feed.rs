//! The feature `feed`: [readers keep copies of a tree](crate::workload::feed) during the faults.
//!
//! The whole tree is watched, so the changes of all other features are recorded too.

use super::participant::{FaultsOver, Participant, Run};
use crate::check::verdict::{AnyError, Verdict};
use crate::workload::common_files::COLLEAGUE;
use crate::workload::feed::FeedUsers;
use crate::world::random::Random;
use async_trait::async_trait;

/// Maximum time between two changes, in milliseconds.
const PAUSE_MS_MAX: u64 = 1_500;

pub(super) async fn start<'w>(run: &Run<'w>, random: Random) -> Result<FeedUsers<'w>, AnyError> {
    FeedUsers::start(run.judge, (COLLEAGUE, run.colleague().client()), random).await
}

#[async_trait(?Send)]
impl Participant for FeedUsers<'_> {
    async fn during_faults(&mut self, faults_over: &FaultsOver) -> Verdict {
        self.run(PAUSE_MS_MAX, || faults_over.initialized()).await
    }

    async fn after_faults(&mut self, _run: &mut Run<'_>) -> Verdict {
        self.check().await
    }

    async fn finish(self: Box<Self>, _run: &mut Run<'_>) -> Verdict {
        FeedUsers::finish(*self).await
    }
}
