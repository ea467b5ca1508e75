//! The memory of transfers, which all requests to a gateway share.
//!
//! One half holds the bytes of uploads, copies and documents, which wait for it. The other half
//! lets downloads read ahead. They never wait for it, because they can run with a single block.

use crate::limit::{TRANSFER_CHUNKS_MAX, UNRESERVED_BYTES_MAX};
use crate::pool::{Pool, PoolPermit};
use bytes::Bytes;
use dfs_client::{DownloadRequest, StageRequest, TransferMemory};
use dfs_core::wire::metadata::UploadTarget;
use dfs_core::wire::problem::GatewayLimit;
use s3s::S3Result;
use std::sync::Arc;

/// The unit of the pool, in bytes.
const PAGE_BYTES: u64 = 4096;

/// The limit on the bytes that requests have in memory.
pub(crate) struct GatewayMemory {
    buffers: Pool,
    read_ahead: Pool,
}

/// Bytes whose memory stays reserved until they are dropped.
struct ReservedBytes {
    bytes: Bytes,
    _permit: TransferPermit,
}

impl AsRef<[u8]> for ReservedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Memory for one transfer. It is free again when the last clone is dropped.
#[derive(Clone)]
pub(crate) struct TransferPermit {
    bytes: u64,
    _reserved: Option<Arc<PoolPermit>>,
}

/// Converts bytes to pages, the unit of the memory pool, rounding up.
pub(crate) fn pages(bytes: u64) -> u32 {
    u32::try_from(bytes.div_ceil(PAGE_BYTES)).unwrap_or(u32::MAX)
}

impl GatewayMemory {
    /// Creates a limit of this many bytes.
    pub(crate) fn new(bytes: u64) -> GatewayMemory {
        let half = || Pool::new(pages(bytes / 2), GatewayLimit::Memory);
        GatewayMemory { buffers: half(), read_ahead: half() }
    }

    /// Returns the number of reserved bytes.
    pub(crate) fn used(&self) -> u64 {
        (self.buffers.used() + self.read_ahead.used()) * PAGE_BYTES
    }

    /// Returns how many more bytes the downloads of `user` could read ahead.
    pub(crate) fn free_read_ahead(&self, user: Option<&str>) -> u64 {
        self.read_ahead.available(user) * PAGE_BYTES
    }

    /// Reserves `bytes` for a download, if they are free now.
    pub(crate) fn reserve_read_ahead(
        &self,
        user: Option<&str>,
        bytes: u64,
    ) -> Option<TransferPermit> {
        let permit = self.read_ahead.take_now(user, pages(bytes))?;
        Some(TransferPermit { bytes, _reserved: Some(Arc::new(permit)) })
    }

    /// Reserves `bytes` for a chunk of an upload. Waits without a time limit.
    pub(crate) async fn reserve_chunk(&self, user: Option<&str>, bytes: u64) -> TransferPermit {
        let permit = self.buffers.wait_for(user, pages(bytes)).await;
        TransferPermit { bytes, _reserved: Some(Arc::new(permit)) }
    }

    /// Reserves memory for a transfer of `size` bytes.
    ///
    /// Waits for one chunk's worth of memory, and adds more chunks only if plenty is free. A very
    /// small transfer needs no reservation.
    pub(crate) async fn reserve(
        &self,
        user: Option<&str>,
        size: u64,
        chunk_bytes: u64,
    ) -> S3Result<TransferPermit> {
        if size <= UNRESERVED_BYTES_MAX {
            return Ok(TransferPermit { bytes: size, _reserved: None });
        }

        let chunk_bytes = size.min(chunk_bytes);
        let mut permit = self.buffers.take(user, pages(chunk_bytes)).await?;

        // `grow` does not wait, and returns how many further chunks it could reserve.
        let chunks_max = size.div_ceil(chunk_bytes).min(TRANSFER_CHUNKS_MAX) as u32;
        let extra_chunks = permit.grow(pages(chunk_bytes), chunks_max - 1);
        Ok(TransferPermit {
            bytes: chunk_bytes * u64::from(1 + extra_chunks),
            _reserved: Some(Arc::new(permit)),
        })
    }
}

impl TransferPermit {
    /// The memory that each connection may use without a reservation.
    pub(crate) const UNRESERVED: TransferPermit =
        TransferPermit { bytes: UNRESERVED_BYTES_MAX, _reserved: None };

    /// Returns the amount of memory, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Keeps this memory reserved until the returned bytes and all their slices are dropped.
    pub(crate) fn attach_to(&self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(ReservedBytes { bytes, _permit: self.clone() })
    }

    /// Returns the reserved amount as a memory limit for the client library.
    fn memory(&self) -> Option<TransferMemory> {
        Some(TransferMemory::new(self.bytes as usize))
    }

    /// Returns the options of a download that stays within this memory.
    pub(crate) fn download_request(&self) -> DownloadRequest {
        DownloadRequest { memory: self.memory(), ..DownloadRequest::default() }
    }

    /// Returns the options of an upload that stays within this memory.
    ///
    /// Its chunks have at most the default [`ChunkSize`](dfs_core::types::unit::ChunkSize).
    pub(crate) fn stage_request(&self, target: UploadTarget) -> StageRequest<'static> {
        StageRequest { memory: self.memory(), ..StageRequest::new(target) }
    }
}
