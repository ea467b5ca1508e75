//! What the programs of the root package share: their allocator and their version.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The release and the git commit.
pub const VERSION: &str = dfs_stamp::version!();
