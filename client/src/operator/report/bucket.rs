//! The report about a bucket.

use crate::operator::report::rfc3339;
use dfs_core::wire::metadata::BucketInfo;
use schemars::JsonSchema;
use serde::Serialize;

/// A bucket.
#[derive(Serialize, JsonSchema)]
pub struct BucketReport {
    /// The name of the bucket and of its directory.
    pub name: String,
    /// The user who owns the bucket.
    pub owner: String,
    /// When the bucket was created or adopted, in RFC 3339 format.
    pub created: String,
    /// `off`, `enabled` or `suspended`.
    pub versioning: &'static str,
    /// True if its objects can have a retention period or a legal hold.
    pub object_lock: bool,
}

impl From<&BucketInfo> for BucketReport {
    fn from(bucket: &BucketInfo) -> BucketReport {
        BucketReport {
            name: bucket.name.to_string(),
            owner: bucket.owner.clone(),
            created: rfc3339(bucket.created),
            versioning: bucket.versioning.into(),
            object_lock: bucket.locking.is_some(),
        }
    }
}
