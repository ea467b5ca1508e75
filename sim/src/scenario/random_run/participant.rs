//! The interface between the rounds of a random run and its features.

use super::feature::Feature;
use super::plan::RunPlan;
use crate::check::verdict::{Failure, Verdict};
use crate::cluster::User;
use crate::cluster::inspect::InspectionDepth;
use crate::cluster::test_cluster::{RECOVERS, TestCluster};
use crate::workload::checked_user::{CheckedUser, OPERATION_TIMEOUT};
use crate::workload::common_files::CommonFiles;
use crate::workload::work_gate::WorkGate;
use crate::world::random::Random;
use async_trait::async_trait;
use dfs_client::Client;
use dfs_core::settings::{SettingChange, SettingKey};
use futures_util::future::LocalBoxFuture;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::SetOnce;
use tokio::time::timeout;

/// Is set when the last fault of a round has been undone.
pub(super) type FaultsOver = SetOnce<()>;

/// What one feature does in each phase of a round.
///
/// All participants run [`during_faults`](Participant::during_faults) at once. In the other phases
/// they take turns: each finds all nodes running and no request in flight, and leaves it so.
#[async_trait(?Send)]
pub(super) trait Participant {
    /// Starts a change that the faults of this round will interrupt.
    async fn before_faults(&mut self, _run: &mut Run<'_>) -> Verdict {
        Ok(())
    }

    /// Works while faults are injected. Must return soon after `faults_over` is set.
    async fn during_faults(&mut self, _faults_over: &FaultsOver) -> Verdict {
        Ok(())
    }

    /// Checks the outcome of the round, and does what needs an idle cluster.
    async fn after_faults(&mut self, _run: &mut Run<'_>) -> Verdict {
        Ok(())
    }

    /// Runs the final checks, and removes whatever would keep space from being freed.
    async fn finish(self: Box<Self>, _run: &mut Run<'_>) -> Verdict {
        Ok(())
    }
}

/// The state of a random run that its participants share.
pub(super) struct Run<'w> {
    pub cluster: TestCluster,
    pub plan: RunPlan,
    /// The machines of the administrators, followed by those of the other users.
    pub users: &'w [User],
    /// The administrator who acts as the operator, and runs the checks.
    pub judge: CheckedUser<'w>,
    pub files: &'w CommonFiles<'w>,
    pub random: Random,
    /// The number of the current round, from 1.
    pub round: u64,
}

impl<'w> Run<'w> {
    pub fn has(&self, feature: Feature) -> bool {
        self.plan.features.has(feature)
    }

    /// Returns the operator's client.
    pub fn client(&self) -> &'w Client {
        self.judge.user.client()
    }

    /// Returns the administrators, numbered from 1.
    pub fn admins(&self) -> Vec<CheckedUser<'w>> {
        let numbered_users = self.users.iter().zip(1..=self.plan.shape.users);
        numbered_users.map(|(user, number)| CheckedUser { number, user, ..self.judge }).collect()
    }

    /// Returns the user who has a grant on the common files, and no other rights.
    pub fn colleague(&self) -> &'w User {
        &self.users[self.plan.shape.users as usize]
    }

    /// Decides whether a costly action happens in this round.
    ///
    /// It always does in the first round, so that each feature of a run has acted at least once.
    pub fn draws_action(&mut self) -> bool {
        self.round == 1 || self.random.chance(400_000)
    }

    /// Counts an action of the operator, and writes it to the trace.
    pub fn record_action(&self, action: &'static str) {
        self.judge.shared.trace.record("operator", format_args!("{action}"));
        self.judge.shared.tally.operation(action, "done");
    }

    /// Changes a cluster setting. `value` is in the unit of the setting.
    pub async fn set(&self, key: SettingKey, value: u64) -> Verdict {
        self.client().admin().change_settings(vec![SettingChange { key, value }]).await?;
        Ok(())
    }

    /// Checks the invariants, and the parity of the common files.
    pub fn check_invariants(&mut self) -> Verdict {
        self.cluster.check_invariants(&self.judge.shared.oracle, InspectionDepth::Changes)?;
        self.check_parity()
    }

    fn check_parity(&self) -> Verdict {
        match self.cluster.newest_state() {
            Some(state) => self.files.check_parity(state),
            None => Ok(()),
        }
    }

    /// Waits for `time`, and checks the invariants at regular intervals and at the end.
    pub async fn watch(&mut self, time: Duration) -> Verdict {
        self.cluster.check_for(&self.judge.shared.oracle, time).await?;
        self.check_parity()
    }

    /// Undoes all faults, and waits until all nodes are running and up to date.
    pub async fn heal(&mut self) -> Verdict {
        self.cluster.recover_all().await?;
        self.cluster.until_healthy(self.judge.user).await.map(drop)
    }
}

/// Users who work during the faults of every round, and wait at a gate in between.
///
/// They keep their state while they wait, such as mounts and file locks.
pub(super) struct Workload<'w> {
    gate: Rc<WorkGate>,
    work: LocalBoxFuture<'w, Verdict>,
}

impl<'w> Workload<'w> {
    /// Wraps `work`, which must continue until the gate ends it. Its final checks can follow then.
    pub fn new(work: impl AsyncFnOnce(&WorkGate) -> Verdict + 'w) -> Workload<'w> {
        let gate = Rc::new(WorkGate::default());
        let users_gate = Rc::clone(&gate);
        Workload { gate, work: Box::pin(async move { work(&users_gate).await }) }
    }

    /// Ends the work, and waits for its final checks.
    pub async fn end(self) -> Verdict {
        self.gate.is_over.set(true);
        self.work.await
    }
}

#[async_trait(?Send)]
impl Participant for Workload<'_> {
    async fn during_faults(&mut self, faults_over: &FaultsOver) -> Verdict {
        self.gate.is_closed.set(false);
        let pause = async {
            faults_over.wait().await;
            timeout(OPERATION_TIMEOUT, self.gate.close()).await.map_err(|_| {
                Failure::liveness(RECOVERS, "an operation does not end after the faults")
            })
        };

        tokio::select! {
            biased;
            outcome = &mut self.work => outcome.and(Err("a workload has ended early".into())),
            outcome = pause => Ok(outcome?),
        }
    }

    async fn finish(self: Box<Self>, _run: &mut Run<'_>) -> Verdict {
        self.end().await
    }
}
