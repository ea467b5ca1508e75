//! The lock that orders the changes of one inode.

use crate::error::WriteBackError;
use bytes::Bytes;
use dfs_client::StagedUpload;
use dfs_core::placement::erasure::SHORT_STREAM_BYTES;
use dfs_transport::world::OwnedTask;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::{OwnedMutexGuard, mpsc};

/// An inode's exclusive lock for changes. It also guards the streaming upload, if any.
pub struct WriteLock(pub(super) OwnedMutexGuard<WriteState>);

#[derive(Default)]
pub(super) struct WriteState {
    stream: Option<UploadStream>,
    /// True if a holder of the lock panicked.
    is_poisoned: bool,
}

impl WriteLock {
    /// Clears the poison flag. Returns true if it was set, because a holder of the lock panicked.
    pub fn clear_poison(&mut self) -> bool {
        std::mem::take(&mut self.0.is_poisoned)
    }
}

impl Deref for WriteLock {
    type Target = Option<UploadStream>;

    fn deref(&self) -> &Option<UploadStream> {
        &self.0.stream
    }
}

impl DerefMut for WriteLock {
    fn deref_mut(&mut self) -> &mut Option<UploadStream> {
        &mut self.0.stream
    }
}

impl Drop for WriteLock {
    fn drop(&mut self) {
        self.0.is_poisoned |= std::thread::panicking();
    }
}

/// An upload that runs while a program writes a file sequentially.
pub struct UploadStream {
    /// Passes written bytes to the upload. The channel closes if the upload fails.
    pub writes: mpsc::Sender<Bytes>,
    pub task: OwnedTask<Result<StagedUpload, WriteBackError>>,
    /// True once the upload has chosen small chunks.
    pub has_small_chunks: Arc<AtomicBool>,
}

impl UploadStream {
    /// Returns the offset at which this upload should end.
    ///
    /// An upload with small chunks ends once the file is large enough for normal ones.
    pub fn limit(&self) -> u64 {
        if self.has_small_chunks.load(Ordering::Relaxed) { SHORT_STREAM_BYTES } else { u64::MAX }
    }
}
