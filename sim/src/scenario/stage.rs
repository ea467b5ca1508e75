//! The steps from which scripted scenarios are built.
//!
//! A step changes the cluster or checks a requirement. A step that fails ends the scenario: it
//! records the failure and never returns.
//!
//! The common steps are methods of [`Stage`]. The steps for one subject, such as clocks, are
//! functions in a public module, and take the stage as their first argument.

pub mod backup;
pub mod backup_retention;
pub mod budget;
pub mod catch_up;
pub mod certificates;
pub mod classes;
pub mod clock;
pub mod conversion;
mod copies;
pub mod cost;
pub mod delegation;
mod fault;
pub mod feed;
pub mod flushes;
pub mod growth;
mod history;
pub mod journal;
pub mod lease;
pub mod locality;
mod lock;
pub mod losses;
mod metadata;
mod mount;
pub mod mount_panic;
mod nodes;
pub mod notification;
pub mod objects;
mod operation;
mod operator;
pub mod packets;
pub mod policy;
pub mod race;
pub mod read_rate;
pub mod references;
pub mod repair;
pub mod repair_cost;
pub mod retirement;
pub mod salvage;
pub mod sparse;
pub mod task_panic;
pub mod tenants;
pub mod trash;
pub mod upgrade;

pub use cost::CostSheet;
pub use delegation::Losses;
pub use delegation::{HOLDER_USER, Witness, return_time};
pub use metadata::Requests;
pub use nodes::Nodes;
pub use packets::Packets;
pub use references::BucketKind;

use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::cluster::SETTLE_TIMEOUT;
use crate::cluster::inspect::InspectionDepth;
use crate::cluster::test_cluster::TestCluster;
use crate::workload::checked_user::CheckedUser;
use dfs_client::Client;
use futures_util::future::{FusedFuture, FutureExt, LocalBoxFuture};
use futures_util::stream::{FuturesUnordered, StreamExt};
use operation::PendingResult;
use std::cell::RefCell;
use std::fmt::Display;
use std::future::{Future, pending, poll_fn};
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep, timeout};

/// Name of the guarantee that every step of a scripted scenario succeeds.
const STEPS_SUCCEED: &str = "every-step-succeeds";

/// Time between two checks of a condition that a step waits for.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Runs the steps of a scripted scenario. Clones share the cluster and the users.
#[derive(Clone)]
pub struct Stage<'s> {
    cluster: &'s Mutex<TestCluster>,
    users: &'s [CheckedUser<'s>],
    /// The user who performs operations.
    user: CheckedUser<'s>,
    /// The maximum duration of each step, if [`Stage::within`] has set one.
    time_limit: Option<Duration>,
    /// Spawned operations, which [`Stage::run`] polls together with the script.
    background: Rc<RefCell<FuturesUnordered<PendingResult<'s>>>>,
    /// A failed step leaves its failure here for [`Stage::run`] to return.
    failure: Rc<RefCell<Option<Failure>>>,
}

impl<'s> Stage<'s> {
    /// Creates a stage on which user 1 performs the operations.
    ///
    /// User 2 observes the cluster for the checks, so faults must not affect the replies to user 2.
    pub fn new(cluster: &'s Mutex<TestCluster>, users: &'s [CheckedUser<'s>]) -> Stage<'s> {
        Stage {
            cluster,
            users,
            user: users[0],
            time_limit: None,
            background: Rc::default(),
            failure: Rc::default(),
        }
    }

    /// Runs a script until it and all its background operations have finished.
    ///
    /// # Errors
    /// Returns the first failure of a step.
    pub async fn run(&self, script: impl Future<Output = ()>) -> Verdict {
        let mut script = pin!(script.fuse());

        poll_fn(|context| {
            // The script has no result. `is_terminated` below tells whether it has finished.
            let _ = script.as_mut().poll(context);

            let mut background = self.background.borrow_mut();
            while let Poll::Ready(Some(result)) = background.poll_next_unpin(context) {
                if let Err(failure) = result {
                    self.failure.replace(Some(failure));
                }
            }

            match self.failure.take() {
                Some(failure) => Poll::Ready(Err(failure.into())),
                None if script.is_terminated() && background.is_empty() => Poll::Ready(Ok(())),
                None => Poll::Pending,
            }
        })
        .await
    }

    /// Returns a clone of the stage on which each step fails if it takes longer than `limit`.
    pub fn within(&self, limit: Duration) -> Stage<'s> {
        Stage { time_limit: Some(limit), ..self.clone() }
    }

    /// Returns a clone of the stage that acts as another user. Users are numbered from 1.
    pub fn by_user(&self, number: usize) -> Stage<'s> {
        Stage { user: self.users[number - 1], ..self.clone() }
    }

    /// Waits for this long, in virtual time.
    pub async fn wait(&self, time: Duration) {
        self.step(format_args!("wait {time:?}"), sleep(time).map(Ok)).await;
    }

    /// Waits until the cluster has fully recovered.
    ///
    /// All nodes must be alive, all metadata nodes must have applied the same log entries, and no
    /// chunk may lack replicas.
    pub async fn until_healthy(&self) {
        let user = self.users[1].user;
        let recovery_time = self
            .step("the cluster is whole", async { self.cluster().until_healthy(user).await })
            .await;
        self.user.shared.tally.recovery("whole", recovery_time);
    }

    /// Checks the invariants on all data, including the storage nodes' indexes.
    pub async fn inspect_everything(&self) {
        let inspect = async {
            self.cluster()
                .check_invariants(&self.user.shared.oracle, InspectionDepth::Everything)?;
            Ok(())
        };
        self.step("inspect all data", inspect).await;
    }

    /// Runs one step, then checks its time limit and all invariants.
    ///
    /// `sentence` describes the step in the trace and in failures.
    fn step<'a, T: 'a>(
        &'a self,
        sentence: impl Display,
        step: impl Future<Output = Result<T, AnyError>> + 'a,
    ) -> LocalBoxFuture<'a, T> {
        Box::pin(self.run_step(sentence.to_string(), Box::pin(step)))
    }

    /// Traces and runs a step, then checks its time limit, the invariants and the reported status.
    ///
    /// The step is boxed, so that this function is compiled once per result type, not once per
    /// step.
    async fn run_step<T>(
        &self,
        sentence: String,
        step: LocalBoxFuture<'_, Result<T, AnyError>>,
    ) -> T {
        let shared = self.user.shared;
        shared.trace.record("step", format_args!("{sentence}"));
        let start = Instant::now();

        let checked_step = async {
            let value = step.await?;
            let elapsed = start.elapsed();
            if let Some(limit) = self.time_limit
                && elapsed > limit
            {
                return Err(Failure::liveness(
                    STEPS_SUCCEED,
                    format!("took {elapsed:?}, not {limit:?}"),
                )
                .into());
            }

            self.cluster().check_invariants(&shared.oracle, InspectionDepth::Changes)?;
            let defects = self.cluster().defects();
            defects.check_status(self.observer()).await?;
            Ok::<_, AnyError>(value)
        };

        match checked_step.await {
            Ok(value) => value,
            Err(error) => {
                let failure = Failure::of(&error);
                let detail = format!("{sentence}: {}", failure.detail);
                self.failure.replace(Some(Failure { detail, ..failure }));

                // Never resume the script. `run` picks up the failure and ends the scenario.
                pending().await
            }
        }
    }

    /// Locks the cluster. Only one step can use the cluster at a time.
    fn cluster(&self) -> MutexGuard<'s, TestCluster> {
        self.cluster.try_lock().expect("a scenario runs one step at a time")
    }

    /// Returns the client of user 2, through which steps inspect the cluster.
    fn observer(&self) -> &'s Client {
        self.users[1].user.client()
    }
}

/// Calls `probe` repeatedly until it returns a value.
///
/// # Errors
/// `probe` returns no value within [`SETTLE_TIMEOUT`].
async fn eventually<T>(mut probe: impl AsyncFnMut() -> Option<T>) -> Result<T, AnyError> {
    let polling = async {
        loop {
            if let Some(value) = probe().await {
                return value;
            }
            sleep(POLL_INTERVAL).await;
        }
    };

    let timeout_error =
        |_| Failure::liveness(STEPS_SUCCEED, format!("not within {SETTLE_TIMEOUT:?}")).into();
    timeout(SETTLE_TIMEOUT, polling).await.map_err(timeout_error)
}

/// Returns a failure with `detail` if `condition` is false.
fn require(condition: bool, detail: impl FnOnce() -> String) -> Verdict {
    if condition { Ok(()) } else { Err(Failure::correctness(STEPS_SUCCEED, detail()).into()) }
}
