//! Opens the version of an object that a request reads.

use super::{digest, key};
use crate::context::Context;
use crate::error;
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::{BucketRefusal, Digests, OpenObject, OpenedObject, PartRange, Versioning};
use http::header::{ALLOW, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, LAST_MODIFIED};
use s3s::dto::TimestampFormat;
use s3s::header::{X_AMZ_DELETE_MARKER, X_AMZ_VERSION_ID};
use s3s::{S3Error, S3ErrorCode, S3Result};

/// Names a version, and says what the caller needs of it.
#[derive(Clone, Copy)]
pub(super) struct Lookup<'a> {
    bucket: &'a str,
    key: &'a str,
    version: Option<&'a str>,
    /// The parts to describe.
    pub(super) parts: PartRange,
    /// True if the bytes will be read.
    pub(super) locates: bool,
}

impl<'a> Lookup<'a> {
    /// Names a version without its parts and its locations. It is the latest one if `version` is absent.
    pub(super) fn new(bucket: &'a str, key: &'a str, version: Option<&'a str>) -> Lookup<'a> {
        Lookup { bucket, key, version, parts: PartRange::default(), locates: false }
    }
}

/// A version that is no delete marker.
pub(super) struct OpenedVersion {
    pub(super) object: OpenedObject,
    pub(super) digests: Digests,
}

impl OpenedVersion {
    /// Opens a version with one request to the leader, if the directory of the bucket is remembered.
    pub(super) async fn open(context: &Context, lookup: Lookup<'_>) -> S3Result<OpenedVersion> {
        let (version, Lookup { parts, locates, .. }) = (key::parse_version(lookup.version)?, lookup);
        let open = |bucket| async move {
            let open = OpenObject { key: key::parse(bucket, lookup.key)?, version, parts, locates };
            context.client().objects().open(&open).await.map_err(error::of_client)
        };
        let object = context.in_bucket(lookup.bucket, open).await.map_err(|error| match error.code() {
            S3ErrorCode::NoSuchKey => with_headers(error, [(X_AMZ_DELETE_MARKER, "false".to_owned())]),
            _ => error,
        })?;
        match object.summary.digests.clone() {
            Some(digests) => Ok(OpenedVersion { object, digests }),
            None => Err(of_marker(&object, version.is_some())),
        }
    }

    /// Returns the id of the version, unless the bucket has never had versioning.
    pub(super) fn version_id(&self) -> Option<String> {
        (self.object.bucket.versioning != Versioning::Off).then(|| self.object.summary.version.to_string())
    }
}

/// Returns the time of a version as an HTTP date.
pub(super) fn last_modified(object: &OpenedObject) -> String {
    let mut text = Vec::new();
    let formatted = digest::timestamp(object.summary.modified).format(TimestampFormat::HttpDate, &mut text);
    formatted.ok().and_then(|()| String::from_utf8(text).ok()).unwrap_or_default()
}

/// Gives headers to the response for an error.
pub(super) fn with_headers(mut error: S3Error, headers: impl IntoIterator<Item = (HeaderName, String)>) -> S3Error {
    let valid = headers.into_iter().filter_map(|(name, value)| Some((name, HeaderValue::try_from(value).ok()?)));
    let mut headers: HeaderMap = valid.collect();
    // These headers replace those that s3s sets. A cache would store the type in a 304 as that of the object.
    if *error.code() != S3ErrorCode::NotModified {
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/xml"));
    }
    error.set_headers(headers);
    error
}

fn of_marker(marker: &OpenedObject, is_named: bool) -> S3Error {
    let headers = [(X_AMZ_DELETE_MARKER, "true".to_owned()), (X_AMZ_VERSION_ID, marker.summary.version.to_string())];
    if is_named {
        let further = [(LAST_MODIFIED, last_modified(marker)), (ALLOW, "DELETE".to_owned())];
        return with_headers(error::of_bucket(BucketRefusal::IsMarker), headers.into_iter().chain(further));
    }
    with_headers(error::of_refusal(Refusal::NotFound), headers)
}
