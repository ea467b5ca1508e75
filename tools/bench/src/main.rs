//! The `dfs-bench` program. A benchmark also starts it as `dfs-cli`, for nodes and commands.

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let is_cli = std::env::args_os().next().is_some_and(|name| name == dfs_bench::CLI_NAME);
    if is_cli { dfs_cli::main() } else { dfs_bench::main() }
}
