//! Gives s3cmd the MD5 of a file that a mount or the command line has written.
//!
//! The ETag of such a file is no MD5. `s3cmd sync` then sends a HEAD request, and looks for one in
//! the user metadata. If there is none, it compares only sizes, and misses an edit of equal size.

use super::get::stream_body;
use super::version::OpenedVersion;
use crate::context::Context;
use crate::limit::{COMPUTED_MD5_BYTES_MAX, COMPUTED_MD5_TIME_MAX};
use futures_util::StreamExt;
use http::HeaderMap;
use http::header::{ACCEPT_ENCODING, USER_AGENT};
use md5::{Digest, Md5};
use s3s::dto::Metadata;
use tokio::time::timeout;

/// The user metadata in which s3cmd keeps the attributes of a file.
const ATTRIBUTES: &str = "s3cmd-attrs";

/// Returns true if a request is signed and looks like one of s3cmd, which names no user agent.
pub(super) fn is_sender(context: &Context, headers: &HeaderMap) -> bool {
    context.user().is_some()
        && !headers.contains_key(USER_AGENT)
        && headers.get(ACCEPT_ENCODING).is_some_and(|encoding| encoding == "identity")
}

/// Adds the MD5 of an object whose ETag only stands for its revision.
///
/// If the MD5 is too costly, adds a value that equals no MD5, so that s3cmd transfers the file.
pub(super) async fn add_md5(
    context: &Context,
    bucket: &str,
    version: &OpenedVersion,
    metadata: &mut Metadata,
) {
    let etag = version.digests.etag;
    if etag.parts != Some(0) || metadata.contains_key(ATTRIBUTES) {
        return;
    }

    let value = match timeout(COMPUTED_MD5_TIME_MAX, md5_of(context, bucket, version)).await {
        Ok(Some(md5)) => format!("md5:{md5:032x}"),
        // Make the value unique, because s3cmd takes files with equal values for duplicates.
        Ok(None) | Err(_) => format!("md5:unknown.{:032x}", u128::from_be_bytes(etag.digest)),
    };
    metadata.insert(ATTRIBUTES.to_owned(), value);
}

/// Returns an object's MD5, or `None` if the object is too large or cannot be read now.
async fn md5_of(context: &Context, bucket: &str, version: &OpenedVersion) -> Option<u128> {
    let cache = &context.gateway().computed_md5s;
    let revision = version.digests.etag.digest;
    if let Some(md5) = cache.get(&revision) {
        return Some(md5);
    }

    let size = version.object.summary.size;
    if size > COMPUTED_MD5_BYTES_MAX {
        return None;
    }

    let mut hasher = Md5::new();
    if let Some(mut body) = stream_body(context, bucket, version, (0..size).into()).await.ok()? {
        while let Some(piece) = body.next().await {
            let piece = piece.ok()?;
            hasher =
                context.world().scope.blocking(move || hasher.chain_update(piece)).await.ok()?;
        }
    }

    let md5 = u128::from_be_bytes(hasher.finalize().into());
    cache.insert(revision, md5);
    Some(md5)
}
