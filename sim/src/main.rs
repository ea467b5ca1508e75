//! Runs one scenario from one seed, in a process whose randomness is seeded.

#[cfg(simulator)]
mod interposition;

use dfs_features as _;
use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[cfg(simulator)]
fn main() -> ExitCode {
    dfs_sim::command::run(std::env::args_os(), interposition::seed_thread, dfs_stamp::version!())
}

#[cfg(not(simulator))]
fn main() -> ExitCode {
    eprintln!(
        "error: this build has no simulator, because that replaces system calls and knows them \
         only for Linux on x86-64"
    );
    ExitCode::FAILURE
}
