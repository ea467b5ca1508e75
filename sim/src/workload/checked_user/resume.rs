//! Repeating an upload of the same source.

use super::{CheckedUser, OperationResult, UploadMode};
use crate::check::verdict::AnyError;
use dfs_client::{AlreadyStored, Progress};
use dfs_core::types::id::ChunkIndex;
use dfs_core::types::name::FileName;
use std::sync::atomic::{AtomicU64, Ordering};

/// Counts how many bytes a resumed upload sends and how many it reuses.
#[derive(Debug, Default)]
pub struct ResumeProgress {
    total: AtomicU64,
    /// Number of bytes that are durable, including those that were reused.
    durable: AtomicU64,
    reused: AtomicU64,
}

impl ResumeProgress {
    /// Returns the size of the uploaded file in bytes.
    pub fn total(&self) -> u64 {
        self.total.load(Ordering::Relaxed)
    }

    /// Returns the number of bytes that this upload has sent and that are durable.
    pub fn sent(&self) -> u64 {
        self.durable.load(Ordering::Relaxed).saturating_sub(self.reused())
    }

    /// Returns the number of bytes that were not sent again, because an earlier upload had already
    /// stored them.
    pub fn reused(&self) -> u64 {
        self.reused.load(Ordering::Relaxed)
    }
}

impl Progress for ResumeProgress {
    fn started(&self, total: Option<u64>) {
        self.total.store(total.unwrap_or(0), Ordering::Relaxed);
    }

    fn advanced(&self, bytes: u64) {
        self.durable.fetch_add(bytes, Ordering::Relaxed);
    }

    fn resumed(&self, already_stored: &AlreadyStored) {
        self.reused.fetch_add(already_stored.bytes, Ordering::Relaxed);
    }

    /// Stops counting a stored chunk as reused, because it differs from the source.
    fn differed(&self, _: ChunkIndex, length: u32) {
        self.reused.fetch_sub(u64::from(length), Ordering::Relaxed);
    }
}

impl CheckedUser<'_> {
    /// Repeats the latest upload under this name, from the same source. Fails if there was no
    /// upload.
    pub async fn upload_again(
        &self,
        name: &FileName,
    ) -> Result<(OperationResult, ResumeProgress), AnyError> {
        let attempt = self
            .shared
            .oracle
            .repeat_upload(name)
            .ok_or_else(|| format!("{name} was never uploaded"))?;
        let progress = ResumeProgress::default();
        let result = self.send("upload", attempt, name, UploadMode::Plain, &progress).await?;

        let sent = progress.sent();
        let reused = progress.reused();
        self.shared
            .trace
            .record("again", format_args!("{name}: {reused} bytes were stored, {sent} were sent"));

        Ok((result, progress))
    }
}
