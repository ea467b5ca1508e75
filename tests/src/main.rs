//! `dfs-cli` as the tests run it: `cargo test` builds no other package's executable, so the tests bring their own.

use std::process::ExitCode;

fn main() -> ExitCode {
    // Use a fixed commit, so that a new one does not rebuild the tests.
    dfs_cli::main_with_version(concat!(env!("CARGO_PKG_VERSION"), "+0123456789"))
}
