//! Tests `bench mount` on a local directory, without a cluster.

use dfs_tests::cluster::{CommandResult, executable, signal, skip, wait_until};
use rustix::process::Signal;
use serde_json::Value;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use tempfile::TempDir;

/// A directory with one file of the user. It is also the benchmark's temporary directory.
struct Target(TempDir);

impl Target {
    fn new() -> Target {
        let directory = TempDir::new().unwrap();
        fs::write(directory.path().join("tree"), "precious").unwrap();
        Target(directory)
    }

    fn bench(&self, options: &[&str]) -> Command {
        let mut command = executable();
        command.current_dir(self.0.path()).env("TMPDIR", self.0.path());
        command.args(["bench", "mount", ".", "--files", "20", "--pause", "1ms"]).args(options);
        command
    }

    #[track_caller]
    fn assert_unchanged(&self) {
        assert_eq!(fs::read_dir(self.0.path()).unwrap().count(), 1);
        assert_eq!(fs::read(self.0.path().join("tree")).unwrap(), b"precious");
    }
}

#[test]
fn all_workloads_run_and_leave_the_directory_unchanged() {
    let target = Target::new();
    let mut command = target.bench(&["--json", "--remount", "echo not JSON"]);
    command.env("GIT_INDEX_FILE", target.0.path().join("tree"));
    let result = CommandResult::run(command).succeeds();

    let report: Value = serde_json::from_str(&result.stdout).unwrap();
    assert_eq!(report["cold_method"], "remount");
    for work in report["work"].as_array().unwrap() {
        if work["outcome"] == "skipped" {
            skip(&work["reason"]);
        } else {
            assert!(work["seconds"].as_f64().unwrap() > 0.0, "{work}");
        }
    }
    target.assert_unchanged();
}

#[test]
fn missing_programs_and_cached_reads_are_labelled() {
    let target = Target::new();
    let mut command = target.bench(&["--only", "grep,loader", "--second-mount", "."]);
    command.env("PATH", "/nonexistent");

    let output = CommandResult::run(command).succeeds().stdout;
    assert!(output.contains("grep skipped: grep is not installed"), "{output}");
    assert!(output.contains("were not cold") && !output.contains("COLD"), "{output}");
}

#[test]
fn a_wrong_result_fails_only_its_workload() {
    let target = Target::new();
    let damage = "echo damaged > $(find . -name 7.c)";
    let command = target.bench(&["--only", "loader,cp-r", "--remount", damage]);

    let result = CommandResult::run(command);
    assert_eq!(result.code, 1, "{result:?}");
    assert!(result.stdout.contains("7.c has the wrong contents"), "{result:?}");
    assert!(result.stderr.contains("failed workloads: loader\n"), "{result:?}");
    target.assert_unchanged();
}

#[test]
fn an_interruption_kills_the_program_and_deletes_the_files() {
    // This `find` hangs in a child process.
    let programs = TempDir::new().unwrap();
    let find = programs.path().join("find");
    fs::write(&find, "#!/bin/sh\n/bin/sleep 3600 &\n: > \"$0.started\"\nwait\n").unwrap();
    fs::set_permissions(&find, Permissions::from_mode(0o755)).unwrap();

    let target = Target::new();
    let child = target.bench(&["--only", "find"]).env("PATH", programs.path()).spawn().unwrap();
    wait_until("find has started", || find.with_extension("started").exists());
    signal(&child, Signal::INT);

    assert_eq!(CommandResult::wait(child).code, 130);
    target.assert_unchanged();
}
