//! Bounds the memory of the stripes that a storage node encodes or rebuilds.

use dfs_core::limit::STRIPE_MEMORY_BYTES_MAX;
use dfs_core::placement::erasure::SHARDS;
use std::sync::Arc;
use tokio::sync::{Semaphore, SemaphorePermit};

/// A budget of [`STRIPE_MEMORY_BYTES_MAX`]. Clones share it.
#[derive(Clone, Debug)]
pub struct StripeMemory(Arc<Semaphore>);

impl Default for StripeMemory {
    fn default() -> StripeMemory {
        StripeMemory(Arc::new(Semaphore::new(STRIPE_MEMORY_BYTES_MAX as usize)))
    }
}

impl StripeMemory {
    /// Waits until there is memory for a stripe of such shards. A single stripe always fits.
    pub(super) async fn reserve(&self, shard_bytes: u32) -> SemaphorePermit<'_> {
        let bytes = shard_bytes.saturating_mul(SHARDS as u32).min(STRIPE_MEMORY_BYTES_MAX);
        self.0.acquire_many(bytes).await.expect("the budget is never closed")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn the_larger_the_shards_the_fewer_stripes_are_in_memory() {
        for (shard_mib, stripes) in [(4, 4), (16, 1), (64, 1)] {
            let memory = StripeMemory::default();
            let reserve = || memory.reserve(shard_mib << 20).now_or_never();
            assert_eq!(std::iter::from_fn(reserve).collect::<Vec<_>>().len(), stripes);
        }
    }
}
