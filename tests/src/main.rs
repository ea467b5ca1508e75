//! The copy of `dfs-cli` that the tests run.
//!
//! The tests need their own, because `cargo test` does not build the executables of other packages.

use std::process::ExitCode;

fn main() -> ExitCode {
    // Use a fixed commit, so that a new one does not rebuild the tests.
    dfs_cli::main_with_version(concat!(env!("CARGO_PKG_VERSION"), "+0123456789"))
}
