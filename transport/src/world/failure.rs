//! Why tasks fail, how often they have failed, and how many restarts are too many.

use dfs_core::types::task::TaskName;
use std::any::Any;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// Why a background task failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TaskFailure {
    /// The task panicked, which is always a bug.
    #[error("the task {task} panicked: {message}")]
    Panicked {
        /// The task.
        task: TaskName,
        /// The message of the panic.
        message: String,
    },
    /// A permanent task returned.
    #[error("{reason}")]
    Ended {
        /// The task.
        task: TaskName,
        /// The task's own explanation.
        reason: String,
    },
}

impl TaskFailure {
    /// Creates a failure from a caught panic, whose message is either a `&str` or a `String`.
    pub(super) fn from_panic(task: TaskName, payload: &(dyn Any + Send)) -> TaskFailure {
        let literal = payload.downcast_ref::<&str>().copied();
        let formatted = payload.downcast_ref::<String>().map(String::as_str);
        let message = literal.or(formatted).unwrap_or("unknown cause").replace('\n', " ");

        TaskFailure::Panicked { task, message }
    }
}

/// The task failures that the process handled without involving a supervisor.
#[derive(Clone, Debug, Default)]
pub struct TaskStatistics {
    /// The number of panics that failed a request.
    pub request_panics: u64,
    /// The [restartable](super::Scope::spawn_restartable) tasks that were restarted at least once.
    pub restarts: BTreeMap<TaskName, TaskRestarts>,
}

/// The restarts of the tasks with one name.
#[derive(Clone, Debug)]
pub struct TaskRestarts {
    /// The number of restarts since the process started.
    pub count: u64,
    /// The cause of the last restart.
    pub last_failure: TaskFailure,
    /// When the last failure happened.
    pub failed_at: Instant,
}

impl TaskStatistics {
    pub(super) fn add_restart(&mut self, task: TaskName, last_failure: TaskFailure) {
        let count = self.restarts.get(&task).map_or(1, |earlier| earlier.count + 1);
        self.restarts.insert(task, TaskRestarts { count, last_failure, failed_at: Instant::now() });
    }
}

/// The maximum number of restarts within a time window (the *restart intensity* of Erlang/OTP).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Intensity {
    /// The maximum number of restarts within the window.
    pub restarts: usize,
    /// The length of the time window.
    pub within: Duration,
}

impl Intensity {
    /// Five restarts within a minute.
    ///
    /// After more, the process exits, so that it can start again with clean memory or wait for an
    /// operator.
    pub const DEFAULT: Intensity = Intensity { restarts: 5, within: Duration::from_secs(60) };
}

/// Counts recent failures against an [`Intensity`].
#[derive(Debug)]
pub struct RestartBudget {
    intensity: Intensity,
    /// The times of the failures within the window.
    failures: Vec<Instant>,
}

impl RestartBudget {
    /// Creates an unused budget.
    #[must_use]
    pub fn new(intensity: Intensity) -> RestartBudget {
        RestartBudget { intensity, failures: Vec::new() }
    }

    /// Records a failure, and returns true if the budget allows a restart.
    pub fn try_restart(&mut self, now: Instant) -> bool {
        self.failures.retain(|failed_at| now - *failed_at <= self.intensity.within);
        self.failures.push(now);

        self.failures.len() <= self.intensity.restarts
    }
}
