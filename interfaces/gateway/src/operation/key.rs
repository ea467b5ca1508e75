//! Parses and formats object keys and version ids.

use crate::error;
use dfs_client::InodeId;
use dfs_core::wire::metadata::{ObjectKey, ObjectVersion, fits_xml};
use s3s::{S3Result, s3_error};

/// Parses an object key. Fails if the key is not a valid file name.
pub(super) fn parse(bucket: InodeId, key: &str) -> S3Result<ObjectKey> {
    ObjectKey::new(bucket, key).map_err(error::of_name)
}

/// Returns the version that a request names.
pub(super) fn parse_version(id: Option<&str>) -> S3Result<Option<ObjectVersion>> {
    id.map(str::parse)
        .transpose()
        .map_err(|_| s3_error!(InvalidArgument, "the version id is invalid"))
}

/// Returns the version id for the response to a write.
///
/// Returns `None` for S3's "null" version, which objects get while versioning is not enabled.
pub(super) fn new_version(version: Option<ObjectVersion>) -> Option<String> {
    version.filter(|version| *version != ObjectVersion::Null).map(|version| version.to_string())
}

/// Prepares a key for being echoed in a response, by replacing characters that XML forbids.
pub(super) fn echo(key: &str) -> String {
    key.replace(|character| !fits_xml(character), "\u{fffd}")
}
