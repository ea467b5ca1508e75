//! An upload whose chunks are all durable, but which is not committed yet.

use bytes::Bytes;
use dfs_core::types::id::{BlobNumber, History};
use dfs_core::types::unit::ChunkSize;
use dfs_core::wire::metadata::{AbortUpload, Extent, UploadedBytes};
use std::fmt::Debug;

/// Uploaded bytes that are durable, but not yet part of a file.
///
/// At most one commit can use them. The default value is an empty upload.
#[derive(Clone, Debug, Default)]
pub struct StagedUpload(pub(crate) Option<UploadedBytes>, pub(crate) ChunkSize);

impl StagedUpload {
    /// Returns the number of uploaded bytes.
    #[must_use]
    pub fn size(&self) -> u64 {
        match &self.0 {
            None => 0,
            Some(UploadedBytes::Open(upload)) => upload.size,
            Some(UploadedBytes::Small(upload) | UploadedBytes::Ahead(upload)) => {
                upload.chunk.length.into()
            }
        }
    }

    /// Returns all bytes of the upload as one extent at offset zero, unless it is empty.
    pub(crate) fn as_extent(&self) -> Option<Extent> {
        let blob = match self.0.as_ref()? {
            UploadedBytes::Open(upload) => upload.blob,
            UploadedBytes::Small(upload) | UploadedBytes::Ahead(upload) => {
                upload.prepared.placement.blob.number
            }
        };

        let length = self.size();
        Some(Extent { offset: 0, blob, blob_size: length, chunk_size: self.1, from: 0, length })
    }

    /// Returns the request that aborts the upload, unless the leader never opened it.
    pub(crate) fn abort_request(&self) -> Option<AbortUpload> {
        let Some(UploadedBytes::Open(upload)) = &self.0 else { return None };
        Some(AbortUpload { blob: upload.blob, nonce: Some(upload.nonce) })
    }

    /// Converts the upload into the form that a commit carries. Returns `None` if it is empty.
    #[must_use]
    pub fn into_bytes(self) -> Option<UploadedBytes> {
        self.0
    }
}

/// Keeps the bytes of small uploads for later reads. See [`ReadCache`](crate::ReadCache).
pub trait ContentCache: Debug + Send + Sync {
    /// Caches the content of an uploaded blob that has one chunk, if it is small.
    fn add_written(&self, history: Option<History>, blob: BlobNumber, pieces: &[Bytes]);
}
