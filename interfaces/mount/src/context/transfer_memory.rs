//! Bounds the memory of the uploads and downloads in flight. A transfer holds a permit for as long
//! as it runs.

use crate::limit::{
    PARALLEL, PARALLEL_IN_ORDER, READ_AHEAD_BYTES_MAX, REQUESTS_BYTES_MAX, STORING_BYTES_MAX,
    STREAM_CHUNKS_MAX, chunks_in_memory,
};
use dfs_core::limit::{BLOCK_BYTES, CHUNK_BYTES_DEFAULT};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

/// The memory budgets for transfers. [`crate::limit`] has their sizes.
pub struct TransferMemory {
    stream_chunks: Arc<Semaphore>,
    upload_bytes: Semaphore,
    read_bytes: Semaphore,
    read_ahead_bytes: Arc<Semaphore>,
}

/// The memory for one upload.
pub struct UploadMemory<Permit> {
    /// The number of chunks that it may send at once.
    pub parallel: usize,
    pub permit: Permit,
}

impl TransferMemory {
    pub fn new() -> TransferMemory {
        TransferMemory {
            stream_chunks: Arc::new(Semaphore::new(STREAM_CHUNKS_MAX)),
            upload_bytes: Semaphore::new(STORING_BYTES_MAX),
            read_bytes: Semaphore::new(REQUESTS_BYTES_MAX),
            read_ahead_bytes: Arc::new(Semaphore::new(READ_AHEAD_BYTES_MAX)),
        }
    }

    /// Waits for the memory to upload `bytes` bytes.
    ///
    /// If memory is short, the upload sends one chunk at a time.
    pub async fn reserve_upload(&self, bytes: u64) -> UploadMemory<SemaphorePermit<'_>> {
        // The bytes of memory that the upload needs with `parallel` chunks in flight.
        let cost = |parallel: usize| {
            let bytes_max = chunks_in_memory(parallel) as u64 * u64::from(CHUNK_BYTES_DEFAULT);
            bytes.clamp(BLOCK_BYTES.into(), bytes_max) as u32
        };

        match self.upload_bytes.try_acquire_many(cost(PARALLEL)) {
            Ok(permit) => UploadMemory { parallel: PARALLEL, permit },
            Err(_) => {
                UploadMemory { parallel: 1, permit: acquire(&self.upload_bytes, cost(1)).await }
            }
        }
    }

    /// Reserves the memory for a stream, with as many chunks in flight as fit.
    pub fn try_reserve_stream(&self) -> Option<UploadMemory<OwnedSemaphorePermit>> {
        PARALLEL_IN_ORDER.into_iter().find_map(|parallel| {
            let chunks = chunks_in_memory(parallel) as u32;
            let permit = Arc::clone(&self.stream_chunks).try_acquire_many_owned(chunks).ok()?;
            Some(UploadMemory { parallel, permit })
        })
    }

    /// Waits for the memory for one read request.
    pub async fn reserve_read(&self, bytes: u32) -> SemaphorePermit<'_> {
        acquire(&self.read_bytes, bytes).await
    }

    /// Reserves memory for reading ahead, if it is free now.
    pub fn try_reserve_read_ahead(&self, bytes: u32) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.read_ahead_bytes).try_acquire_many_owned(bytes).ok()
    }
}

async fn acquire(memory: &Semaphore, bytes: u32) -> SemaphorePermit<'_> {
    memory.acquire_many(bytes).await.expect("the semaphore is never closed")
}
