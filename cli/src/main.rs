//! The `dfs-cli` program. All code is in the library.

fn main() -> std::process::ExitCode {
    dfs_cli::main_with_version(dfs::VERSION)
}
