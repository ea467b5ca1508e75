//! The extent maps that all reads and commits of a client share.

use dfs_core::limit::CACHED_EXTENTS_MAX;
use dfs_core::transfer::extent_cache::ExtentCache;
use dfs_core::types::id::InodeId;
use dfs_transport::lock::Mutex;
use std::time::Duration;
use tokio::time::timeout;

/// Number of listings that can run without waiting for each other.
///
/// It is a prime, because the ends of listings are multiples of powers of two.
const LISTING_LOCKS: usize = 61;
/// How long a reader waits for another reader's listing, before it asks for itself.
const LISTING_WAIT_MAX: Duration = Duration::from_secs(1);

/// A client's [`ExtentCache`], and its running listings.
#[derive(Debug)]
pub(crate) struct SharedExtents {
    pub(crate) cache: Mutex<ExtentCache>,
    listings: [tokio::sync::Mutex<()>; LISTING_LOCKS],
}

impl SharedExtents {
    pub(super) fn new() -> SharedExtents {
        SharedExtents {
            cache: Mutex::new(ExtentCache::new(CACHED_EXTENTS_MAX)),
            listings: std::array::from_fn(|_| tokio::sync::Mutex::default()),
        }
    }

    /// Waits for a running listing of `inode` up to the offset `end`, if there is one.
    ///
    /// Further such listings wait until the result is dropped.
    pub(crate) async fn begin_listing(&self, inode: InodeId, end: u64) -> impl Send {
        let index = inode.0.wrapping_add(end) % LISTING_LOCKS as u64;
        timeout(LISTING_WAIT_MAX, self.listings[index as usize].lock()).await
    }
}
