//! Tests `bench scale` with a tiny cluster.

use dfs_tests::cluster::{CommandResult, executable};
use serde_json::Value;
use std::fs;
use std::process::Command;
use tempfile::TempDir;

fn bench(directory: &TempDir, options: &str) -> Command {
    let mut command = executable();
    command.args(["bench", "scale", "--dir"]).arg(directory.path()).args(options.split(' '));
    command
}

#[test]
fn a_directory_with_other_files_is_left_alone() {
    let directory = TempDir::new().unwrap();
    fs::create_dir(directory.path().join("run")).unwrap();

    CommandResult::run(bench(&directory, "--files 100")).fails(4, "contains other files");
    assert!(directory.path().join("run").exists());
}

#[test]
#[ignore = "takes two minutes; .ci/nightly runs it"]
fn all_phases_run_and_the_cluster_is_deleted() {
    let directory = TempDir::new().unwrap();
    let options = "--files 2000 --hosts 4 --disks 2 --duration 1s --timeout 2min --json";
    let mut command = bench(&directory, options);
    let output = command.env("DFS_CLUSTER", "/another/cluster").output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    let figures = report["sizes"][0]["figures"].as_array().unwrap();
    for name in ["fsck", "backups of 1000 changes", "follower: files", "repair: small writes"] {
        let figure = figures.iter().find(|figure| figure["name"] == name).expect(name);
        assert!(figure["value"].as_f64().unwrap() > 0.0, "{figure}");
    }
    assert!(!directory.path().join("run").exists());
}

/// The benchmark fails if a scan of several pages does not end, or a clean stop saves no check.
#[test]
fn a_disk_is_checked_after_a_crash_but_not_after_a_clean_stop() {
    let directory = TempDir::new().unwrap();
    let mut command = executable();
    command.args("bench disk --files 2100 --duration 1s --timeout 2min --dir".split(' '));

    let output = command.arg(directory.path()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// The benchmark itself checks the result of each round.
#[test]
#[ignore = "starts two clusters; runs each night"]
fn the_rounds_of_a_generated_mirror_are_measured() {
    let directory = TempDir::new().unwrap();
    let mut command = executable();
    command.args("bench mirror --files 2100 --dir".split(' '));

    let output = command.arg(directory.path()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
