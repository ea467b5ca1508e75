//! The `dfs-cli` program. All code is in the library.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    dfs_cli::main_with_version(dfs_stamp::version!())
}
