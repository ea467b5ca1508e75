//! The keys of objects, and the ids of their versions and uploads, in requests and in responses.

use crate::error;
use dfs_client::InodeId;
use dfs_core::wire::metadata::{BucketRefusal, Multipart, ObjectKey, ObjectVersion};
use s3s::{S3Result, s3_error};

/// Returns the object with this key, unless no file can have the key as its name.
pub(super) fn parse(bucket: InodeId, key: &str) -> S3Result<ObjectKey> {
    ObjectKey::new(bucket, key).map_err(error::of_name)
}

/// Returns the version that a request names.
pub(super) fn parse_version(id: Option<&str>) -> S3Result<Option<ObjectVersion>> {
    id.map(str::parse).transpose().map_err(|_| s3_error!(InvalidArgument, "the version id is invalid"))
}

/// Returns the multipart upload that a request names.
pub(super) fn parse_upload(bucket: InodeId, key: &str, id: &str) -> S3Result<Multipart> {
    let id = id.parse().map_err(|_| error::of_bucket(BucketRefusal::NoSuchUpload))?;
    Ok(Multipart { key: parse(bucket, key)?, id })
}

/// Returns the id that the response to a write has. The null version has none there.
pub(super) fn new_version(version: Option<ObjectVersion>) -> Option<String> {
    version.filter(|version| *version != ObjectVersion::Null).map(|version| version.to_string())
}

/// Returns true if a document can have this character (XML 1.0, section 2.2).
pub(super) fn fits_xml(character: char) -> bool {
    matches!(character, '\t' | '\n' | '\r' | ' '..='\u{fffd}' | '\u{10000}'..)
}

/// Returns a key for a response that only repeats it. Characters that XML cannot have are replaced.
pub(super) fn echo(key: &str) -> String {
    key.replace(|character| !fits_xml(character), "\u{fffd}")
}
