//! The feature `snapshots`.
//!
//! The common files get snapshots during the faults, and the whole tree between the rounds.

use super::participant::{FaultsOver, Participant, Run, Workload};
use crate::check::verdict::Verdict;
use crate::workload::common_files::{COLLEAGUE, SnapshotUser};
use crate::workload::snapshots::SnapshotOperator;
use crate::world::random::Random;
use async_trait::async_trait;

pub(super) struct Snapshots<'w> {
    whole_tree: SnapshotOperator<'w>,
    workload: Workload<'w>,
}

pub(super) fn start<'w>(run: &Run<'w>, mut random: Random) -> Snapshots<'w> {
    let files = run.files;
    let user = SnapshotUser::new(run.judge.user);

    Snapshots {
        whole_tree: SnapshotOperator::new(run.judge, run.colleague(), COLLEAGUE, random.fork()),
        workload: Workload::new(async move |gate| files.run(user, random, gate).await),
    }
}

#[async_trait(?Send)]
impl Participant for Snapshots<'_> {
    async fn during_faults(&mut self, faults_over: &FaultsOver) -> Verdict {
        self.workload.during_faults(faults_over).await
    }

    async fn after_faults(&mut self, run: &mut Run<'_>) -> Verdict {
        self.whole_tree.step(run.round).await
    }

    async fn finish(self: Box<Self>, _run: &mut Run<'_>) -> Verdict {
        self.workload.end().await?;
        self.whole_tree.finish().await
    }
}
