//! Opens the version of an object that a request reads.

use super::{digest, key};
use crate::context::Context;
use crate::error;
use dfs_client::ClientError;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::InodeId;
use dfs_core::wire::metadata::{
    BucketRefusal, Digests, KeyItem, KeySelection, OpenObject, OpenedObject, PartRange, Versioning,
};
use http::header::{ALLOW, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, LAST_MODIFIED};
use s3s::header::{X_AMZ_DELETE_MARKER, X_AMZ_VERSION_ID};
use s3s::{S3Error, S3ErrorCode, S3Result};

/// Identifies a version to open, and the details to fetch with it.
#[derive(Clone, Copy)]
pub(super) struct Lookup<'a> {
    pub(super) bucket: &'a str,
    pub(super) key: &'a str,
    pub(super) version: Option<&'a str>,
    /// The parts to describe.
    pub(super) parts: PartRange,
    /// True to also fetch the chunk locations, which are needed to read the bytes.
    pub(super) locates: bool,
}

impl<'a> Lookup<'a> {
    /// Describes which object version to open. `version` defaults to the latest.
    ///
    /// The lookup fetches neither the list of parts nor the chunk locations.
    pub(super) fn new(bucket: &'a str, key: &'a str, version: Option<&'a str>) -> Lookup<'a> {
        Lookup { bucket, key, version, parts: PartRange::default(), locates: false }
    }
}

/// An opened version of an object. It is never a delete marker.
pub(super) struct OpenedVersion {
    pub(super) object: OpenedObject,
    pub(super) digests: Digests,
}

impl OpenedVersion {
    /// Looks up an object version on the metadata leader.
    ///
    /// Fails if the key is missing or the version is a delete marker. The error's
    /// `x-amz-delete-marker` header tells the two cases apart.
    pub(super) async fn open(context: &Context, lookup: Lookup<'_>) -> S3Result<OpenedVersion> {
        let version = key::parse_version(lookup.version)?;
        let Lookup { parts, locates, .. } = lookup;

        let open = |bucket| async move {
            let open = OpenObject { key: key::parse(bucket, lookup.key)?, version, parts, locates };
            let error = match context.client().objects().open(&open).await {
                Ok(object) => return Ok(object),
                Err(error) => error,
            };

            // As in Amazon S3, a caller who may only list learns that a key is missing.
            let is_denied = matches!(error, ClientError::Refused(Refusal::AccessDenied { .. }));
            if is_denied && version.is_none() && is_unlisted(context, bucket, lookup.key).await {
                return Err(error::of_client(ClientError::Refused(Refusal::NotFound)));
            }
            Err(error::of_client(error))
        };
        let object =
            context.in_bucket(lookup.bucket, open).await.map_err(|error| match error.code() {
                S3ErrorCode::NoSuchKey => {
                    with_headers(error, [(X_AMZ_DELETE_MARKER, "false".to_owned())])
                }
                _ => error,
            })?;

        // Only delete markers have no digests.
        match object.summary.digests.clone() {
            Some(digests) => Ok(OpenedVersion { object, digests }),
            None => Err(delete_marker_error(&object, version.is_some())),
        }
    }

    /// Returns the id of the version, unless the bucket has never had versioning.
    pub(super) fn version_id(&self) -> Option<String> {
        (self.object.bucket.versioning != Versioning::Off)
            .then(|| self.object.summary.version.to_string())
    }
}

/// Returns true if the caller may list `key`, and the listing does not have it.
async fn is_unlisted(context: &Context, bucket: InodeId, key: &str) -> bool {
    // A key sorts before all others that begin with it.
    let keys = KeySelection {
        bucket,
        prefix: key.to_owned(),
        delimiter: String::new(),
        after: String::new(),
        limit: 1,
    };
    context.client().objects().list(keys).await.is_ok_and(|page| match page.items.first() {
        Some(KeyItem::One(object)) => object.key != key,
        Some(KeyItem::Prefix(_)) => false,
        None => !page.more,
    })
}

/// Returns a version's modification time as an HTTP date.
pub(super) fn last_modified(object: &OpenedObject) -> String {
    digest::http_date(&digest::timestamp(object.summary.modified))
}

/// Attaches response headers to an error. Invalid values are skipped.
pub(super) fn with_headers(
    mut error: S3Error,
    headers: impl IntoIterator<Item = (HeaderName, String)>,
) -> S3Error {
    let valid_headers = headers
        .into_iter()
        .filter_map(|(name, value)| Some((name, HeaderValue::try_from(value).ok()?)));
    let mut headers: HeaderMap = valid_headers.collect();

    // Set the content type, because these headers replace the defaults of s3s. Omit it in a 304,
    // where a cache would store it as the object's type.
    if *error.code() != S3ErrorCode::NotModified {
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/xml"));
    }

    error.set_headers(headers);
    error
}

/// Returns the error for reading a delete marker: 405 if requested by id, and otherwise 404.
fn delete_marker_error(marker: &OpenedObject, has_version_id: bool) -> S3Error {
    let headers = [
        (X_AMZ_DELETE_MARKER, "true".to_owned()),
        (X_AMZ_VERSION_ID, marker.summary.version.to_string()),
    ];
    if has_version_id {
        let extra_headers = [(LAST_MODIFIED, last_modified(marker)), (ALLOW, "DELETE".to_owned())];
        return with_headers(
            error::of_bucket(BucketRefusal::IsMarker),
            headers.into_iter().chain(extra_headers),
        );
    }

    with_headers(error::of_refusal(Refusal::NotFound), headers)
}
