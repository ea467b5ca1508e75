//! Explains why a bucket that looks empty cannot be removed.

use crate::files::error::ClientError;
use crate::files::object::bucket::Buckets;
use dfs_core::advice;
use dfs_core::types::advice::Advice;
use dfs_core::types::id::InodeId;

impl Buckets<'_> {
    /// Returns advice if a bucket's removal failed because of a file that S3 cannot list.
    pub async fn explain_not_empty(self, bucket: InodeId, error: &ClientError) -> Option<Advice> {
        let name = self.find_hidden_file(bucket, error).await?;

        Some(advice!(
            "the bucket still contains {name}, which is a link, an unfinished file or another file \
             that S3 cannot show; remove it with {}",
            "rm"
        ))
    }
}
