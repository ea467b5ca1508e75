//! The result of a run: what failed, and counts of what was done and checked.

use crate::cluster::ClusterError;
use crate::cluster::test_cluster::RECOVERS;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The result of a run, or of a part of it.
///
/// The error is a [`Failure`], or any other error that stopped the run.
pub type Verdict = Result<(), AnyError>;

pub type AnyError = Box<dyn std::error::Error + Send + Sync>;

/// The kind of a failure. Each kind has its own exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FailureKind {
    /// Data was lost or wrong, or the state of the system was inconsistent.
    Correctness,
    /// An expected event did not happen in time.
    Liveness,
    /// A node, an actor, a task or the simulator failed unexpectedly.
    Crash,
}

impl FailureKind {
    pub fn exit_code(self) -> u8 {
        match self {
            FailureKind::Correctness => 1,
            FailureKind::Liveness => 3,
            FailureKind::Crash => 4,
        }
    }

    /// Returns the name of this kind of failure in reports.
    pub fn word(self) -> &'static str {
        match self {
            FailureKind::Correctness => "correctness",
            FailureKind::Liveness => "liveness",
            FailureKind::Crash => "crash",
        }
    }
}

/// A violation of a guarantee or an invariant.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: {guarantee}: {detail}", kind.word())]
pub struct Failure {
    pub kind: FailureKind,
    /// The name of the broken invariant or guarantee.
    pub guarantee: &'static str,
    /// Describes what was observed.
    pub detail: String,
}

impl Failure {
    /// Creates a failure for lost or wrong data, or inconsistent state.
    pub fn correctness(guarantee: &'static str, detail: impl fmt::Display) -> Failure {
        Failure { kind: FailureKind::Correctness, guarantee, detail: detail.to_string() }
    }

    /// Creates a failure for an event that did not happen in time.
    pub fn liveness(guarantee: &'static str, detail: impl fmt::Display) -> Failure {
        Failure { kind: FailureKind::Liveness, guarantee, detail: detail.to_string() }
    }

    /// Classifies the error that ended a run. An unexpected error counts as a crash.
    pub fn of(error: &AnyError) -> Failure {
        if let Some(ClusterError::NotInTime { .. }) = error.downcast_ref::<ClusterError>() {
            return Failure::liveness(RECOVERS, error);
        }
        error
            .downcast_ref::<Failure>()
            .cloned()
            .unwrap_or_else(|| Failure::crash("the-run-goes-on", error))
    }

    /// Creates a failure for a part of the system that failed unexpectedly.
    pub fn crash(guarantee: &'static str, detail: impl fmt::Display) -> Failure {
        Failure { kind: FailureKind::Crash, guarantee, detail: detail.to_string() }
    }
}

/// Counts user operations, faults, recoveries and checks during a run. Clones share the counts.
#[derive(Clone, Debug, Default)]
pub struct Tally(Arc<Mutex<Counts>>);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Number of user operations, by operation and outcome.
    pub operations: BTreeMap<(&'static str, &'static str), u64>,
    /// Number of injected faults, by kind of fault.
    pub faults: BTreeMap<&'static str, u64>,
    /// Recovery times, by what the system recovered from.
    pub recoveries: BTreeMap<&'static str, Vec<Duration>>,
    /// Number of checks, by invariant.
    pub invariants: BTreeMap<&'static str, u64>,
    /// Number of completed rounds of a random run, by feature that took part.
    pub features: BTreeMap<&'static str, u64>,
}

impl Tally {
    pub fn operation(&self, what: &'static str, outcome: &'static str) {
        *self.lock().operations.entry((what, outcome)).or_default() += 1;
    }

    pub fn fault(&self, kind: &'static str) {
        *self.lock().faults.entry(kind).or_default() += 1;
    }

    pub fn recovery(&self, cause: &'static str, duration: Duration) {
        self.lock().recoveries.entry(cause).or_default().push(duration);
    }

    /// Adds `times` checks of an invariant to the counts.
    pub fn checked(&self, invariant: &'static str, times: u64) {
        *self.lock().invariants.entry(invariant).or_default() += times;
    }

    /// Counts a round of faults that `feature` has completed.
    pub fn round_with(&self, feature: &'static str) {
        *self.lock().features.entry(feature).or_default() += 1;
    }

    pub fn counts(&self) -> Counts {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, Counts> {
        self.0.lock()
    }
}
