//! The report about a bucket.

use crate::operator::audience::Audience;
use crate::operator::report::rfc3339;
use dfs_core::wire::metadata::{BucketInfo, Openness};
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
    /// The widest audience of any part of the bucket: `private`, `shared`, `all-users` or `anybody`.
    /// Null if you have no right on it, or the leader runs 0.4.0.
    pub access: Option<&'static str>,
}

impl BucketReport {
    /// Describes a bucket, and who can reach it if that is known.
    #[must_use]
    pub fn new(bucket: &BucketInfo, exposure: Option<Openness>) -> BucketReport {
        BucketReport {
            name: bucket.name.to_string(),
            owner: bucket.owner.clone(),
            created: rfc3339(bucket.created),
            versioning: bucket.versioning.into(),
            object_lock: bucket.locking.is_some(),
            access: exposure.map(|exposure| Audience::of(exposure).into()),
        }
    }
}
