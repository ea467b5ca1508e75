//! Divides the mount's budget for file data in transit. [`crate::limit`] lists the parts.
//!
//! Streams, write requests and dirty bytes share one pool. Nobody waits for the pool, because only
//! a program's next call may free it: they fall back to temporary files or to plain reads. Reads
//! and write-backs must wait instead, so each has a part of its own that frees itself.

use crate::limit::{FILE_READS_BYTES_MAX, REQUEST_BYTES_MAX};
use dfs_client::MemoryPool;
use dfs_core::limit::{BLOCK_BYTES, CHUNK_BYTES_DEFAULT};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The memory for file data in transit.
pub struct BufferMemory {
    pub pool: Arc<MemoryPool>,
    /// Limits the dirty bytes in the pool, so that scattered writes leave memory for streams.
    dirty_bytes: Arc<Semaphore>,
    upload_bytes: Arc<Semaphore>,
    read_bytes: Arc<Semaphore>,
}

/// The memory of a buffered write.
pub struct DirtyMemory {
    _limit: OwnedSemaphorePermit,
    _pool: OwnedSemaphorePermit,
}

impl BufferMemory {
    /// Divides `total_bytes`, which must be in [`crate::limit::BUFFER_BYTES`].
    pub fn new(total_bytes: usize) -> BufferMemory {
        // One stalled file must not block the reads or the write-backs of all others.
        let part_bytes = (total_bytes / 8).max(2 * FILE_READS_BYTES_MAX);
        let pool_bytes = total_bytes - 2 * part_bytes;

        BufferMemory {
            pool: MemoryPool::new(pool_bytes),
            dirty_bytes: Arc::new(Semaphore::new(pool_bytes / 3)),
            upload_bytes: Arc::new(Semaphore::new(part_bytes)),
            read_bytes: Arc::new(Semaphore::new(part_bytes)),
        }
    }

    /// Waits for the memory to upload `bytes` bytes, one chunk at a time.
    pub async fn reserve_upload(&self, bytes: u64) -> OwnedSemaphorePermit {
        let bytes = bytes.clamp(BLOCK_BYTES.into(), CHUNK_BYTES_DEFAULT.into());
        acquire(&self.upload_bytes, bytes as u32).await
    }

    /// Waits for the memory for one read request.
    pub async fn reserve_read(&self, bytes: u32) -> OwnedSemaphorePermit {
        acquire(&self.read_bytes, bytes).await
    }

    /// Reserves the memory to buffer a write, if it is free now.
    pub fn try_reserve_dirty(&self, bytes: usize) -> Option<DirtyMemory> {
        let limit = Arc::clone(&self.dirty_bytes).try_acquire_many_owned(bytes as u32).ok()?;
        Some(DirtyMemory { _limit: limit, _pool: self.pool.try_reserve_spare(bytes)? })
    }

    /// Returns how many bytes a read-ahead should request at once, so that two fit in its share.
    ///
    /// The result is a power of two, so it divides the usual chunks evenly.
    pub fn read_ahead_bytes(&self) -> u32 {
        let bytes = self.pool.share_bytes() / 2;
        1 << bytes.clamp(REQUEST_BYTES_MAX, CHUNK_BYTES_DEFAULT as usize).ilog2()
    }
}

async fn acquire(memory: &Arc<Semaphore>, bytes: u32) -> OwnedSemaphorePermit {
    Arc::clone(memory).acquire_many_owned(bytes).await.expect("the semaphore is never closed")
}
