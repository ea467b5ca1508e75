//! The feature `certificates`: the issuer is rotated in each round, and faults interrupt that.
//!
//! Every node must be reachable after the round, which each run checks anyway.

use super::participant::{FaultsOver, Participant, Run};
use super::plan::ROUND;
use crate::check::verdict::Verdict;
use crate::cluster::operator::rotate_issuer;
use crate::workload::checked_user::CheckedUser;
use crate::world::random::Random;
use async_trait::async_trait;
use dfs_transport::authority::Authority;
use std::rc::Rc;
use std::time::Duration;

pub(super) struct Certificates<'w> {
    operator: CheckedUser<'w>,
    root: Rc<Authority>,
    random: Random,
}

pub(super) fn start<'w>(run: &Run<'w>, random: Random) -> Certificates<'w> {
    Certificates { operator: run.judge, root: Rc::clone(&run.cluster.cluster.authority), random }
}

#[async_trait(?Send)]
impl Participant for Certificates<'_> {
    async fn during_faults(&mut self, _faults_over: &FaultsOver) -> Verdict {
        let pause = Duration::from_millis(self.random.within(0..=ROUND.as_millis() as u64));
        rotate_issuer(self.operator, Rc::clone(&self.root), pause).await
    }
}
