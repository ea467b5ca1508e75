//! Tests that `dfs-sim` explains itself in builds that leave out the simulator.

#![cfg(not(simulator))]

use std::io::Write;
use std::process::Command;

#[test]
fn a_build_without_the_simulator_says_why() {
    let output = Command::new(env!("CARGO_BIN_EXE_dfs-sim")).arg("scenarios").output().unwrap();
    let reason = String::from_utf8(output.stderr).unwrap();
    assert!(!output.status.success() && reason.contains("x86-64"), "{reason}");

    // Write to stderr directly, because the test harness hides the output of `eprintln!`.
    write!(
        std::io::stderr(),
        "skipped all tests of the simulator: {}",
        reason.trim_start_matches("error: ")
    )
    .unwrap();
}
