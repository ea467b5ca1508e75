//! Identifies this build of the program. No library knows the commit, so a new commit rebuilds only `main`.

use dfs_core::build::{Build, GitCommit};
use dfs_core::format::LevelRange;
use std::sync::OnceLock;

/// The version that `main` was stamped with.
pub static STAMP: OnceLock<&str> = OnceLock::new();

/// Returns the version and the git commit, such as `0.1.0+8d6aba2c31`. Without a stamp or a git work tree, only the version.
pub fn version() -> &'static str {
    STAMP.get().copied().unwrap_or(env!("CARGO_PKG_VERSION"))
}

/// The format levels of this program, if they are not the usual ones. Only a program of the tests sets them.
pub static LEVELS: OnceLock<LevelRange> = OnceLock::new();

/// Returns the build that nodes of this program report.
pub fn current() -> Build {
    let commit = version().split_once('+').and_then(|(_, commit)| GitCommit::parse(commit));
    Build { commit, levels: LEVELS.get().copied().unwrap_or_default(), ..Build::default() }
}

/// Returns this program, for the commands of a machine.
pub fn program() -> dfs_machine::Program {
    dfs_machine::Program { build: current(), notes: crate::view::output::NOTES }
}
