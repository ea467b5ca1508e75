//! `dfs-cli` of a hypothetical next release, which supports one more format level.

use dfs as _;
use std::process::ExitCode;

fn main() -> ExitCode {
    dfs_cli::main_of_next_release(dfs_stamp::version!())
}
