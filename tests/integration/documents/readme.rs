//! Runs the commands in the README and the quick start.

use dfs_tests::document::{commands, root, run_commands_of};
use std::fs;

#[test]
fn the_commands_of_the_readme_succeed() {
    run_commands_of("README.md");
}

#[test]
fn the_commands_of_the_quick_start_succeed() {
    run_commands_of("docs/start/quick-start.md");
}

#[test]
fn ci_runs_the_cargo_commands_of_the_readme() {
    let script = fs::read_to_string(root().join(".ci/run")).unwrap();
    let is_run_by_tests =
        |line: &str| line.starts_with("cargo build") || line.contains("-p dfs-sim");
    // `.ci/nightly` runs this one, because it needs a release build.
    let is_install = |line: &str| line.starts_with("cargo install");

    for command in commands("README.md")
        .iter()
        .filter(|line| line.starts_with("cargo ") && !is_run_by_tests(line) && !is_install(line))
    {
        // Look for the command's words in order, because CI can add options such as `--locked`.
        let runs_command = |line: &str| {
            let mut words = line.split_whitespace();
            command.split_whitespace().all(|expected_word| words.any(|word| word == expected_word))
        };
        assert!(
            script.lines().filter(|line| !line.starts_with('#')).any(runs_command),
            ".ci/run lacks `{command}`"
        );
    }
}
