//! An upload between its last chunk and its commit.

use crate::files::context::ClientContext;
use dfs_core::wire::metadata::{AbortUpload, UploadedBytes};

/// Uploaded bytes that are durable, and not yet part of a file. At most one commit can use them. The default has no bytes.
#[derive(Clone, Debug, Default)]
pub struct StagedUpload(pub(super) Option<UploadedBytes>);

impl StagedUpload {
    /// Returns the number of uploaded bytes.
    #[must_use]
    pub fn size(&self) -> u64 {
        match &self.0 {
            None => 0,
            Some(UploadedBytes::Open(upload)) => upload.size,
            Some(UploadedBytes::Small(upload) | UploadedBytes::Ahead(upload)) => upload.chunk.length.into(),
        }
    }

    /// Implements [`Client::abort`](crate::Client::abort).
    pub(crate) async fn abort(&self, client: &ClientContext) {
        if let Some(UploadedBytes::Open(upload)) = &self.0 {
            client.abort(AbortUpload { blob: upload.blob, nonce: Some(upload.nonce) }).await;
        }
    }

    /// Returns the upload of a commit; `None` if there are no bytes.
    #[must_use]
    pub fn into_bytes(self) -> Option<UploadedBytes> {
        self.0
    }
}
