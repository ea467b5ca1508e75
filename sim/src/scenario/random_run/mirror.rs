//! The feature `mirror`: a second site mirrors the directory of the common files.
//!
//! The sites switch their roles between the rounds, and switch back. The common files must have
//! their contents afterwards.

use super::feature::Feature;
use super::participant::{FaultsOver, Participant, Run};
use crate::check::verdict::{AnyError, Verdict};
use crate::cluster::User;
use crate::scenario::mirrors::{MirroredSites, Site};
use crate::workload::checked_user::SharedRecords;
use crate::world::SimWorld;
use crate::world::random::Random;
use async_trait::async_trait;
use std::rc::Rc;

pub(super) async fn start(
    run: &mut Run<'_>,
    random: Random,
    world: &mut SimWorld,
    users: &Rc<Vec<User>>,
    shared: &Rc<SharedRecords>,
) -> Result<MirroredSites, AnyError> {
    // The first mirror round copies these blobs during the faults.
    for _ in run.files.coded_blobs().await {
        shared.tally.operation("mirrored-blob", "coded");
    }

    let source = Site::of(&run.cluster.cluster, Rc::clone(users), Rc::clone(shared)).await?;
    MirroredSites::start(world, source, &mut run.cluster, random).await
}

#[async_trait(?Send)]
impl Participant for MirroredSites {
    async fn during_faults(&mut self, faults_over: &FaultsOver) -> Verdict {
        self.work_with_faults(faults_over.wait()).await
    }

    async fn after_faults(&mut self, run: &mut Run<'_>) -> Verdict {
        let may_recover = run.has(Feature::Recoveries);
        self.operate(&mut run.cluster, may_recover).await?;
        run.files.read_all(run.client()).await
    }

    async fn finish(self: Box<Self>, run: &mut Run<'_>) -> Verdict {
        self.end(&mut run.cluster).await
    }
}
