//! Tests that a seed determines the trace, and that the simulator detects nondeterminism.
//!
//! Each run gets its own process, because runs are not reproducible within one process.

#![cfg(simulator)]

use dfs_sim::command::sweeper::{
    self, ProcessLauncher, SweepEntry, SweepLog, SweepObserver, SweepSettings, SweepTotal,
};
use serde_json::Value;
use std::process::Command;
use std::time::Duration;

const PROGRAM: &str = env!("CARGO_BIN_EXE_dfs-sim");

/// Runs a scenario and returns its summary without the real time that it took.
fn run(scenario: &str, seed: u64) -> Value {
    let output = Command::new(PROGRAM)
        .args(["run", scenario, "--seed", &seed.to_string(), "--json"])
        .output()
        .expect("the simulator starts");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{scenario} with seed {seed} fails: {errors}");

    let mut summary: Value = serde_json::from_slice(&output.stdout).expect("a summary is JSON");
    summary.as_object_mut().expect("a summary is an object").remove("wall_ms");
    summary
}

/// Asserts that the same seed gives the same run, and another seed gives another trace hash.
fn the_trace_is_a_function_of_the_seed(scenario: &str) {
    let first = run(scenario, 1);
    assert_eq!(first["trace"].as_str().map(str::len), Some(32), "{first}");
    assert_eq!(first, run(scenario, 1));
    assert_ne!(first["trace"], run(scenario, 2)["trace"]);
}

#[test]
fn every_part_of_the_world_is_deterministic() {
    // The scenario "seams" exercises the parts of the simulated environment.
    the_trace_is_a_function_of_the_seed("seams");
}

#[test]
fn quic_with_mutual_tls_is_deterministic_under_faults() {
    the_trace_is_a_function_of_the_seed("calls");
}

#[test]
fn the_whole_system_is_deterministic_while_its_leader_fails() {
    the_trace_is_a_function_of_the_seed("files");
}

/// A sweep observer that ignores all progress.
struct Unwatched;

impl SweepObserver for Unwatched {
    fn ended(&mut self, _: &SweepEntry, _: &SweepTotal) {}
    fn tick(&mut self, _: &SweepTotal) {}
}

/// Runs seed 9 of a scenario twice, and compares the two traces.
async fn sweep_twice(scenario: &str) -> SweepTotal {
    let directory = tempfile::tempdir().expect("a directory");
    let launch = ProcessLauncher {
        program: PROGRAM.into(),
        directory: directory.path().into(),
        scenario: scenario.to_owned(),
        variant: Default::default(),
        wall_limit: Duration::from_secs(60),
    };

    // Repeating 10 % of the seeds selects every tenth one, starting with seed 9.
    let seeds = "9..10".parse().expect("a range of seeds");
    let settings = SweepSettings { launch, seeds, duration: None, jobs: 1, twice_percent: 10 };
    let outcome =
        sweeper::run(&settings, &mut SweepLog::default(), &mut Unwatched, std::future::pending())
            .await;
    outcome.expect("processes start")
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime starts")
}

/// Asserts that a sweep finds the scenario nondeterministic.
///
/// The report must show the forbidden call as the first line in which the two traces differ.
fn assert_detected(scenario: &str) {
    let total = runtime().block_on(sweep_twice(scenario));
    // Failures are keyed by seed, and the sweep runs only seed 9.
    let failure = &total.failures[&9];
    assert_eq!(
        (failure.kind.as_str(), total.exit_code()),
        (sweeper::DETERMINISM, 4),
        "{scenario}: {failure}"
    );
    let differing_lines: Vec<&str> =
        failure.detail.lines().filter(|line| line.contains(scenario)).collect();
    let [one, another] = differing_lines[..] else { panic!("{scenario}: {failure}") };
    assert!(
        one.trim_start().starts_with("one ") && another.trim_start().starts_with("another "),
        "{failure}"
    );
    assert_ne!(one.split_once(scenario), another.split_once(scenario));
}

/// A scenario that reads the real wall clock is reported as nondeterministic.
#[test]
fn the_wall_clock_is_detected() {
    assert_detected("leak-wall-clock");
}

/// A scenario that reads the real monotonic clock is reported as nondeterministic.
#[test]
fn the_monotonic_clock_is_detected() {
    assert_detected("leak-monotonic-clock");
}

/// A scenario that starts a real thread is reported as nondeterministic.
#[test]
fn a_thread_is_detected() {
    assert_detected("leak-thread");
}

/// A scenario that sleeps in real time is reported as nondeterministic.
#[test]
fn a_blocking_sleep_is_detected() {
    assert_detected("leak-sleep");
}

/// A scenario that uses Tokio's blocking pool is reported as nondeterministic.
#[test]
fn the_blocking_pool_is_detected() {
    assert_detected("leak-blocking");
}

/// A scenario that uses real randomness is reported as nondeterministic.
#[test]
fn randomness_of_the_operating_system_is_detected() {
    assert_detected("leak-entropy");
}

/// A scenario that depends on a hash map's order is reported as nondeterministic.
#[test]
fn the_order_of_a_hash_map_is_detected() {
    assert_detected("leak-hash-order");
}

/// A scenario that opens a real socket is reported as nondeterministic.
#[test]
fn a_socket_of_the_operating_system_is_detected() {
    assert_detected("leak-socket");
}

#[test]
fn a_task_without_an_owner_is_detected_at_the_end() {
    let total = runtime().block_on(sweep_twice("leak-task"));
    // Failures are keyed by seed, and the sweep runs only seed 9.
    assert!(total.failures[&9].detail.contains("1 tasks are left"), "{}", total.failures[&9]);
    assert_eq!(total.repeated, 1, "the trace itself is the same");
}

#[test]
fn a_deterministic_scenario_is_not_reported() {
    let directory = tempfile::tempdir().expect("a directory");
    let launch = ProcessLauncher {
        program: PROGRAM.into(),
        directory: directory.path().into(),
        scenario: "seams".to_owned(),
        variant: Default::default(),
        wall_limit: Duration::from_secs(60),
    };

    // The sweep runs seed 9 twice. `held` counts the seeds that passed.
    let total = runtime().block_on(sweep_twice("seams"));
    assert_eq!((total.held, total.repeated, total.exit_code()), (1, 1, 0));
    assert_eq!(
        runtime().block_on(sweeper::divergence::find(&launch, 9)).expect("traces are read"),
        None
    );
}
