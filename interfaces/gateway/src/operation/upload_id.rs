//! Issues and checks the ids of multipart uploads.
//!
//! The leader keeps users out of each other's uploads, but all anonymous requests have one user.
//! The cluster's ids are consecutive, so an anonymous caller gets the id followed by its MAC, and
//! must present both. Listings show only the id.

use super::key;
use crate::context::Context;
use crate::error;
use dfs_client::InodeId;
use dfs_core::wire::metadata::{BucketRefusal, Multipart, MultipartId};
use s3s::S3Result;

/// The number of hexadecimal digits in an id, and in its MAC.
const DIGITS: usize = 16;

/// Returns the text with which the caller names its new upload.
pub(super) async fn issue(context: &Context, id: MultipartId) -> S3Result<String> {
    let mac = required_mac(context, id).await?;
    Ok(format!("{id}{}", mac.map_or_default(|mac| format!("{mac:0DIGITS$x}"))))
}

/// Returns the upload that a request names.
pub(super) async fn parse(
    context: &Context,
    bucket: InodeId,
    key: &str,
    text: &str,
) -> S3Result<Multipart> {
    let unknown = || error::of_bucket(BucketRefusal::NoSuchUpload);
    let parts = text.split_at_checked(DIGITS).filter(|(_, mac)| [0, DIGITS].contains(&mac.len()));
    let (id, mac) = parts.ok_or_else(unknown)?;
    let id = id.parse().map_err(|_| unknown())?;

    // Compare numbers, because the time to compare texts would reveal how many digits are right.
    let mac = u64::from_str_radix(mac, 16).ok();
    if required_mac(context, id).await?.is_some_and(|required| mac != Some(required)) {
        return Err(unknown());
    }
    Ok(Multipart { key: key::parse(bucket, key)?, id })
}

async fn required_mac(context: &Context, id: MultipartId) -> S3Result<Option<u64>> {
    match context.user() {
        Some(_) => Ok(None),
        None => context.client().objects().multipart_mac(id).await.map_err(error::of_client),
    }
}
