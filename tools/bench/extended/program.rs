//! Runs each benchmark with a tiny cluster. The benchmarks check their own results.

use serde_json::Value;
use std::fs;
use std::process::{Command, Output};
use tempfile::TempDir;

/// Runs a benchmark. It must ignore the cluster that the environment names.
fn run(directory: &TempDir, arguments: &str) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_dfs-bench"));
    command.args(arguments.split(' ')).arg("--json").arg("--dir").arg(directory.path());
    command.env("DFS_CLUSTER", "/another/cluster").output().unwrap()
}

/// Checks that a benchmark succeeds, reports these figures, and deletes its cluster.
fn check(arguments: &str, names: &[&str]) {
    let directory = TempDir::new().unwrap();
    let output = run(&directory, arguments);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    let figures = report["sizes"][0]["figures"].as_array().unwrap();
    for name in names {
        let figure = figures.iter().find(|figure| figure["name"] == *name).expect(name);
        assert!(figure["value"].as_f64().unwrap() > 0.0, "{figure}");
    }
    assert!(!directory.path().join("run").exists());
}

#[test]
fn a_directory_with_other_files_is_left_alone() {
    let directory = TempDir::new().unwrap();
    fs::create_dir(directory.path().join("run")).unwrap();

    let output = run(&directory, "scale --files 100");
    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&output.stderr).contains("contains other files"));
    assert!(directory.path().join("run").exists());
}

#[test]
#[ignore = "takes two minutes; .ci/nightly runs it"]
fn all_phases_run_and_the_cluster_is_deleted() {
    check(
        "scale --files 2000 --hosts 4 --disks 2 --duration 1s --timeout 2min",
        &["fsck", "backups of 1000 changes", "follower: files", "repair: small writes"],
    );
}

/// The benchmark fails if a scan of several pages does not end, or a clean stop saves no check.
#[test]
fn a_disk_is_checked_after_a_crash_but_not_after_a_clean_stop() {
    check("disk --files 2100 --duration 1s --timeout 2min", &["random reads"]);
}

#[test]
#[ignore = "starts two clusters; .ci/nightly runs it"]
fn the_rounds_of_a_generated_mirror_are_measured() {
    check("mirror --files 2100", &["empty round", "move across a quota"]);
}

#[test]
#[ignore = "takes a minute; .ci/nightly runs it"]
fn snapshots_are_taken_restored_and_freed() {
    check(
        "snapshots --files 100 --duration 200ms",
        &["take snapshot", "read in snapshot", "restore 1,000 files", "free changed names"],
    );
}

#[test]
#[ignore = "starts a cluster; .ci/nightly runs it"]
fn events_are_delivered_and_timed() {
    check("notifications --duration 200ms", &["events to one target", "write until event, median"]);
}
