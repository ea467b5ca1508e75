//! The `dfs-cli` program. All code is in the library.

use dfs as _;

fn main() -> std::process::ExitCode {
    dfs_cli::main_with_version(dfs_stamp::version!())
}
