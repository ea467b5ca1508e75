//! Reads and changes the settings of a bucket in the name of a signer.
//!
//! These requests are rare, so each looks the bucket up again and uses no remembered directory.

use crate::context::Context;
use crate::error;
use dfs_core::wire::metadata::{BucketChange, BucketDetails, BucketInfo, BucketRefusal, Rights, Signer};
use s3s::{S3Response, S3Result};

impl Context {
    /// Looks up a bucket on which the signer has any right.
    pub(super) async fn usable_bucket(&self, name: &str) -> S3Result<BucketInfo> {
        let found = self.find_bucket(name).await?;
        if found.rights.is_empty() { Err(error::of_bucket(BucketRefusal::Denied)) } else { Ok(found.info) }
    }

    /// Returns the rights that a request without a key has on a bucket, from whichever grant.
    pub(super) async fn anonymous_rights(&self, bucket: &BucketInfo) -> S3Result<Rights> {
        let client = self.client().signed_by(Signer::Anonymous);
        Ok(client.buckets().find(&bucket.name).await.map_err(error::of_client)?.rights)
    }

    /// Returns all settings of a bucket. Needs `manage`.
    pub(super) async fn bucket_details(&self, name: &str) -> S3Result<BucketDetails> {
        let bucket = self.find_bucket(name).await?.info.directory;
        self.client().buckets().show(bucket).await.map_err(error::of_client)
    }

    /// Changes a setting of the bucket with this name, and returns an empty response. Needs `manage`.
    pub(super) async fn change_setting<O: Default>(&self, name: &str, change: BucketChange) -> S3Result<S3Response<O>> {
        self.change_setting_of(&self.find_bucket(name).await?.info, change).await
    }

    /// As [`Context::change_setting`], for a bucket that was looked up before.
    pub(super) async fn change_setting_of<O: Default>(
        &self,
        bucket: &BucketInfo,
        change: BucketChange,
    ) -> S3Result<S3Response<O>> {
        self.client().buckets().change(bucket.directory, change).await.map_err(error::of_client)?;
        Ok(S3Response::new(O::default()))
    }
}
