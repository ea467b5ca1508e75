//! Reports the progress of an upload to the caller.

use dfs_core::types::id::ChunkIndex;
use dfs_core::wire::metadata::UploadDifference;
use std::fmt;

/// Receives reports about the progress of one upload.
///
/// The upload makes one call at a time. The methods must not block.
pub trait Progress: Send + Sync {
    /// Called when the upload starts.
    ///
    /// `total` is the source's size in bytes, or else the request's size hint, if either is known.
    fn started(&self, total: Option<u64>);

    /// Called when `bytes` more bytes of the file are durable.
    fn advanced(&self, bytes: u64);

    /// Called when the upload resumes an interrupted one. The argument says how much is already
    /// stored.
    fn resumed(&self, _stored: &AlreadyStored) {}

    /// Called when the upload starts over, because an interrupted upload does not match it.
    ///
    /// The two have the same name, but differ in size, modification time or options. The argument
    /// says how.
    fn restarted(&self, _difference: UploadDifference) {}

    /// Called when the upload starts over, because an interrupted upload has another first chunk.
    ///
    /// The size and the modification time were the same.
    fn restarted_for_other_bytes(&self) {}

    /// Called when a stored chunk of `_length` bytes differs from the source and is sent again.
    fn differed(&self, _chunk: ChunkIndex, _length: u32) {}

    /// Called when the commit must wait until repair has restored the replicas of `_chunks` chunks.
    fn waits_for_repair(&self, _chunks: u64) {}
}

/// How much of a file an interrupted upload has already stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AlreadyStored {
    /// Number of chunks that are already stored.
    pub chunks: u64,
    /// Number of chunks in the whole file.
    pub chunks_total: u64,
    /// Total size of the stored chunks in bytes.
    pub bytes: u64,
}

impl fmt::Debug for dyn Progress + '_ {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Progress")
    }
}

/// Ignores all progress reports.
impl Progress for () {
    fn started(&self, _: Option<u64>) {}
    fn advanced(&self, _: u64) {}
}
