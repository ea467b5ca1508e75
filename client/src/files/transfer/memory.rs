//! Limits the memory that uploads and downloads use for chunks.

use dfs_core::limit::{BLOCK_BYTES, CLIENT_IN_FLIGHT_BYTES};
use dfs_core::types::unit::ChunkSize;
use dfs_transport::world::Killed;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A limit on the memory that several transfers use together.
///
/// The default is 64 MiB. Clones share the same limit.
#[derive(Clone, Debug)]
pub struct TransferMemory {
    free: Arc<Semaphore>,
    /// The limit, in blocks of 64 KiB.
    blocks: u32,
}

/// The memory limit of one transfer. Memory is granted first come, first served.
#[derive(Clone, Debug)]
pub(crate) struct MemoryBudget {
    own: Arc<Semaphore>,
    /// The total number of permits in `own`, one for each block of 64 KiB.
    blocks: u32,
    /// A second limit, which this transfer shares with others.
    shared: Option<TransferMemory>,
}

/// Memory that is reserved in a [`MemoryBudget`]. Dropping the permit frees the memory.
#[derive(Debug)]
pub(crate) struct MemoryPermit {
    _own: OwnedSemaphorePermit,
    _shared: Option<OwnedSemaphorePermit>,
}

impl Default for TransferMemory {
    fn default() -> TransferMemory {
        TransferMemory::new(CLIENT_IN_FLIGHT_BYTES)
    }
}

impl TransferMemory {
    /// Creates a limit of `bytes` bytes. A chunk that is larger is transferred alone.
    #[must_use]
    pub fn new(bytes: usize) -> TransferMemory {
        let blocks = blocks(bytes).max(1);
        TransferMemory { free: Arc::new(Semaphore::new(blocks as usize)), blocks }
    }

    /// Waits for `bytes` bytes of memory. A request above the limit takes all the memory instead.
    async fn take(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.free).acquire_many_owned(blocks(bytes).min(self.blocks)).await.ok()
    }

    /// Reserves `bytes` bytes if they are free now. A request above the limit needs all the memory.
    fn try_take(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.free).try_acquire_many_owned(blocks(bytes).min(self.blocks)).ok()
    }
}

impl MemoryBudget {
    /// Creates a budget for `chunks` chunks: at most 64 MiB, but always enough for one chunk.
    pub(crate) fn new(chunk_size: ChunkSize, chunks: usize) -> MemoryBudget {
        let mut budget = MemoryBudget { own: Arc::new(Semaphore::new(0)), blocks: 0, shared: None };
        budget.grow(chunk_size, chunks);
        budget
    }

    /// Raises the limit to `chunks` chunks: at most 64 MiB, but always enough for one chunk.
    pub(crate) fn grow(&mut self, chunk_size: ChunkSize, chunks: usize) {
        let chunk_bytes = chunk_size.bytes() as usize;
        let bytes = chunk_bytes.saturating_mul(chunks).min(CLIENT_IN_FLIGHT_BYTES).max(chunk_bytes);

        let extra_blocks = blocks(bytes).saturating_sub(self.blocks);
        self.own.add_permits(extra_blocks as usize);
        self.blocks += extra_blocks;
    }

    /// Adds a second limit, `memory`, which this transfer shares with others.
    pub(crate) fn within(self, memory: Option<&TransferMemory>) -> MemoryBudget {
        MemoryBudget { shared: memory.cloned(), ..self }
    }

    /// Waits until `bytes` bytes of memory are free, and reserves them.
    pub(crate) async fn take(&self, bytes: usize) -> Result<MemoryPermit, Killed> {
        let own =
            Arc::clone(&self.own).acquire_many_owned(blocks(bytes)).await.map_err(|_| Killed)?;
        let shared = match &self.shared {
            Some(shared) => Some(shared.take(bytes).await.ok_or(Killed)?),
            None => None,
        };
        Ok(MemoryPermit { _own: own, _shared: shared })
    }

    /// Reserves `bytes` bytes of memory. Returns `None` if less is free now.
    pub(crate) fn try_take(&self, bytes: usize) -> Option<MemoryPermit> {
        let own = Arc::clone(&self.own).try_acquire_many_owned(blocks(bytes)).ok()?;
        let shared = match &self.shared {
            Some(shared) => Some(shared.try_take(bytes)?),
            None => None,
        };
        Some(MemoryPermit { _own: own, _shared: shared })
    }
}

/// Converts bytes into blocks of 64 KiB, rounded up. The semaphores count these blocks.
fn blocks(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(BLOCK_BYTES as usize)).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A budget is the chunk size times the number of chunks, between one chunk and 64 MiB.
    #[test]
    fn the_bound_holds_for_any_chunk_size_and_leaves_space_for_one() {
        let limit_bytes = |chunk: u64, chunks| {
            MemoryBudget::new(ChunkSize::try_from(chunk).unwrap(), chunks).own.available_permits()
                * BLOCK_BYTES as usize
        };

        assert_eq!(limit_bytes(4 << 20, 8), 32 << 20);
        assert_eq!(limit_bytes(64 << 20, 8), CLIENT_IN_FLIGHT_BYTES);
        assert_eq!(limit_bytes(64 << 20, 0), 64 << 20);
        assert_eq!(limit_bytes(64 << 10, 8), 512 << 10);
    }

    #[test]
    fn transfers_with_shared_memory_stay_within_it_together() {
        // Three transfers, each with a budget of two 16 MiB chunks, share 64 MiB.
        let memory = TransferMemory::default();
        let size = ChunkSize::try_from(16_u64 << 20).unwrap();
        let transfers: Vec<MemoryBudget> =
            (0..3).map(|_| MemoryBudget::new(size, 2).within(Some(&memory))).collect();

        let mut permits: Vec<MemoryPermit> = Vec::new();
        for transfer in &transfers {
            permits.extend((0..4).map_while(|_| transfer.try_take(16 << 20)));
        }

        // The first two transfers each got memory for two chunks. Nothing is left for the third.
        assert_eq!(permits.len() * (16 << 20), CLIENT_IN_FLIGHT_BYTES);
        assert!(transfers[2].try_take(1).is_none());

        // Freeing one chunk's memory lets the third transfer proceed.
        permits.pop();
        assert!(transfers[2].try_take(16 << 20).is_some());
    }
}
