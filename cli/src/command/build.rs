//! Identifies this build of the program.
//!
//! `main` passes the git commit in at run time, so that a new commit does not rebuild the
//! libraries.

use dfs_core::format::LevelRange;
use dfs_core::format::build::{Build, GitCommit};
use std::sync::OnceLock;

/// The version with the git commit, which `main` sets at startup.
pub static STAMP: OnceLock<&str> = OnceLock::new();

/// Returns the version and the git commit, such as `0.4.0+8d6aba2c31`.
///
/// The commit is missing if [`STAMP`] is unset, or if the program was built outside a git work
/// tree.
pub fn version() -> &'static str {
    STAMP.get().copied().unwrap_or(env!("CARGO_PKG_VERSION"))
}

/// Overrides the format levels that this program supports. Only a test binary sets it.
pub static LEVELS: OnceLock<LevelRange> = OnceLock::new();

/// Returns the build that nodes of this program report.
pub fn current() -> Build {
    let commit = version().split_once('+').and_then(|(_, commit)| GitCommit::parse(commit));
    Build { commit, levels: LEVELS.get().copied().unwrap_or_default(), ..Build::default() }
}

/// Describes this program to `dfs_machine`: its build, and where it prints notes.
pub fn program() -> dfs_machine::Program {
    dfs_machine::Program { build: current(), notes: crate::view::output::NOTES }
}
