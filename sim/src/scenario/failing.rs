//! Scenarios that fail, each in its own way, to test how failures are reported.

use crate::check::verdict::{Failure, Verdict};
use crate::world::SimWorld;
use std::time::Duration;

/// How a scenario fails on purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failing {
    /// The scenario reports wrong data.
    Correctness,
    /// The scenario reports that an expected event did not happen in time.
    Liveness,
    /// The scenario returns an error that is not a `Failure`.
    Error,
    /// The scenario panics.
    Panic,
    /// A task panics, and the scenario ignores it.
    TaskPanic,
    /// The scenario never ends.
    Endless,
    /// The scenario never ends, and virtual time stops advancing.
    Stuck,
}

impl Failing {
    pub(super) const ALL: [Failing; 7] = [
        Failing::Correctness,
        Failing::Liveness,
        Failing::Error,
        Failing::Panic,
        Failing::TaskPanic,
        Failing::Endless,
        Failing::Stuck,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Failing::Correctness => "fail-correctness",
            Failing::Liveness => "fail-liveness",
            Failing::Error => "fail-error",
            Failing::Panic => "fail-panic",
            Failing::TaskPanic => "fail-task-panic",
            Failing::Endless => "fail-endless",
            Failing::Stuck => "fail-stuck",
        }
    }
}

/// Fails on purpose in the way that `mode` selects, to test the failure reports.
pub(super) async fn play(mode: Failing, world: &mut SimWorld) -> Verdict {
    // Fill the trace and the counters, so that the failure report has something to show.
    let mut random = world.random("failing");
    for number in 1..=30 {
        tokio::time::sleep(Duration::from_millis(random.within(1..=100))).await;
        world.trace().record("count", format_args!("{number} \"quoted\""));
        world.tally().operation("count", "done");
    }
    world.tally().fault("proof");

    match mode {
        Failing::Correctness => {
            Err(Failure::correctness("the proof is right", "it says \"no\"").into())
        }
        Failing::Liveness => Err(Failure::liveness("the proof is quick", "it is slow").into()),
        Failing::Error => Err("an error of no known kind".into()),
        Failing::Panic => panic!("the proof panics"),
        Failing::TaskPanic => {
            let task = world.scope().spawn_request(async { panic!("a task of the proof panics") });
            let _: Result<(), _> = task.await;
            Ok(())
        }
        Failing::Endless => loop {
            tokio::time::sleep(Duration::from_secs(3600)).await;
        },
        Failing::Stuck => loop {
            tokio::task::yield_now().await;
        },
    }
}
