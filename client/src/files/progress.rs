//! Reports the progress of an upload to the caller.

use dfs_core::id::ChunkIndex;
use dfs_core::wire::metadata::UploadDifference;
use std::fmt;

/// Receives reports about the progress of one upload. The upload makes one call at a time. The methods must not block.
pub trait Progress: Send + Sync {
    /// Called when the upload starts. `total` is the size of the source in bytes, or the size hint of the request if
    /// the size is unknown. `None` if there is neither.
    fn started(&self, total: Option<u64>);
    /// Called when `bytes` more bytes of the file are durable.
    fn advanced(&self, bytes: u64);
    /// Called when the upload resumes an interrupted one. The argument says how much is already stored.
    fn resumed(&self, _left: &AlreadyStored) {}
    /// Called when an interrupted upload of the same name differs in size, modification time or options, so the new
    /// upload starts from the beginning. The argument is the difference.
    fn restarted(&self, _difference: UploadDifference) {}
    /// Called when an interrupted upload has the same size and modification time but another first chunk, so the new
    /// upload starts from the beginning.
    fn restarted_for_other_bytes(&self) {}
    /// Called when a chunk from the interrupted upload differs from the source, so the chunk is sent again. `_length`
    /// is the length of the chunk in bytes.
    fn differed(&self, _chunk: ChunkIndex, _length: u32) {}
    /// Called when all bytes are sent, but `_chunks` chunks have lost copies that repair must replace before the commit.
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
