//! The steps of scenarios, which are scripted tests.
//!
//! Each step is a method of [`Stage`] that changes the cluster or checks a requirement. A step that fails ends the
//! scenario: it records the failure and never returns.

mod certificates;
mod copies;
mod fault;
mod growth;
mod history;
mod lock;
mod losses;
mod metadata;
mod mount;
mod mount_panic;
mod nodes;
mod objects;
mod operation;
mod operator;
mod packets;
mod references;
mod repair;
mod retirement;
mod task_panic;
mod tenants;
mod upgrade;

pub use nodes::Nodes;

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

/// Name of the guarantee that every step of a scenario (a scripted test) succeeds.
const STEPS_SUCCEED: &str = "every-step-succeeds";

/// Time between two checks of a condition that a step waits for.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The cluster and the users of a scenario (a scripted test). Clones share them.
#[derive(Clone)]
pub struct Stage<'s> {
    cluster: &'s Mutex<TestCluster>,
    users: &'s [CheckedUser<'s>],
    /// The user who performs operations.
    user: CheckedUser<'s>,
    time_limit: Option<Duration>,
    background: Rc<RefCell<FuturesUnordered<PendingResult<'s>>>>,
    failure: Rc<RefCell<Option<Failure>>>,
}

impl<'s> Stage<'s> {
    /// Creates a stage, which runs the steps of a scenario (a scenario with fixed steps). User 1 performs the operations.
    /// User 2 checks the state of the cluster for the steps, so faults must not affect the replies to user 2.
    pub fn new(cluster: &'s Mutex<TestCluster>, users: &'s [CheckedUser<'s>]) -> Stage<'s> {
        Stage { cluster, users, user: users[0], time_limit: None, background: Rc::default(), failure: Rc::default() }
    }

    /// Runs a scenario to its end, including the operations that it has started in the background.
    ///
    /// # Errors
    /// Returns the first failure of a step.
    pub async fn run(&self, scripted: impl Future<Output = ()>) -> Verdict {
        let mut scripted = pin!(scripted.fuse());
        poll_fn(|context| {
            let _ = scripted.as_mut().poll(context);
            let mut background = self.background.borrow_mut();
            while let Poll::Ready(Some(ended)) = background.poll_next_unpin(context) {
                if let Err(failure) = ended {
                    self.failure.replace(Some(failure));
                }
            }
            match self.failure.take() {
                Some(failure) => Poll::Ready(Err(failure.into())),
                None if scripted.is_terminated() && background.is_empty() => Poll::Ready(Ok(())),
                None => Poll::Pending,
            }
        })
        .await
    }

    /// Returns the same stage with a time limit: each step that takes longer than `limit` fails.
    pub fn within(&self, limit: Duration) -> Stage<'s> {
        Stage { time_limit: Some(limit), ..self.clone() }
    }

    /// Returns the same stage where another user performs the operations. Users are numbered from 1.
    pub fn by_user(&self, number: usize) -> Stage<'s> {
        Stage { user: self.users[number - 1], ..self.clone() }
    }

    /// Waits for this long, in virtual time.
    pub async fn wait(&self, time: Duration) {
        self.step(format_args!("wait {time:?}"), sleep(time).map(Ok)).await;
    }

    /// Waits until all nodes are alive, all metadata nodes have applied the same log entries, and no chunk lacks
    /// copies.
    pub async fn until_whole(&self) {
        let user = self.users[1].user;
        let took = self.step("the cluster is whole", async { self.cluster().until_whole(user).await }).await;
        self.user.shared.tally.recovery("whole", took);
    }

    /// Checks the invariants on all data, also on the indexes of the storage nodes.
    pub async fn inspect_everything(&self) {
        let inspect = async {
            self.cluster().check_invariants(&self.user.shared.oracle, InspectionDepth::Everything)?;
            Ok(())
        };
        self.step("inspect all data", inspect).await;
    }

    /// Runs one step, then checks its time limit and all invariants. `sentence` describes the step in the trace and in
    /// failures.
    fn step<'a, T: 'a>(
        &'a self,
        sentence: impl Display,
        step: impl Future<Output = Result<T, AnyError>> + 'a,
    ) -> LocalBoxFuture<'a, T> {
        Box::pin(self.run_step(sentence.to_string(), Box::pin(step)))
    }

    /// Takes a boxed step, so that this function is compiled once per result type, not once per step.
    async fn run_step<T>(&self, sentence: String, step: LocalBoxFuture<'_, Result<T, AnyError>>) -> T {
        let shared = self.user.shared;
        shared.trace.record("step", format_args!("{sentence}"));
        let began = Instant::now();
        let checked = async {
            let value = step.await?;
            let took = began.elapsed();
            if let Some(limit) = self.time_limit.filter(|limit| took > *limit) {
                return Err(Failure::liveness(STEPS_SUCCEED, format!("took {took:?}, not {limit:?}")).into());
            }
            self.cluster().check_invariants(&shared.oracle, InspectionDepth::Changes)?;
            let defects = self.cluster().defects();
            defects.check_status(self.observer()).await?;
            Ok::<_, AnyError>(value)
        };
        match checked.await {
            Ok(value) => value,
            Err(error) => {
                let failure = Failure::of(&error);
                let detail = format!("{sentence}: {}", failure.detail);
                self.failure.replace(Some(Failure { detail, ..failure }));
                pending().await
            }
        }
    }

    /// Locks the cluster. Only one step can use the cluster at a time.
    fn cluster(&self) -> MutexGuard<'s, TestCluster> {
        self.cluster.try_lock().expect("a story runs one step at a time")
    }

    /// Returns the client that checks what steps require.
    fn observer(&self) -> &'s Client {
        self.users[1].user.client()
    }
}

/// Calls `ask` repeatedly until it returns a value.
///
/// # Errors
/// `ask` returns no value within [`SETTLE_TIMEOUT`].
async fn eventually<T>(mut ask: impl AsyncFnMut() -> Option<T>) -> Result<T, AnyError> {
    let asking = async {
        loop {
            if let Some(answer) = ask().await {
                return answer;
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    let late = |_| Failure::liveness(STEPS_SUCCEED, format!("not within {SETTLE_TIMEOUT:?}")).into();
    timeout(SETTLE_TIMEOUT, asking).await.map_err(late)
}

/// Returns a failure with `detail` if `holds` is false.
fn require(holds: bool, detail: impl FnOnce() -> String) -> Verdict {
    if holds { Ok(()) } else { Err(Failure::correctness(STEPS_SUCCEED, detail()).into()) }
}
