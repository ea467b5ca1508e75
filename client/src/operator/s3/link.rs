//! Parses the object and the validity of a presigned URL.

use crate::operator::naming::remote_path::strip_root;
use crate::operator::report::moment::parse_span;
use dfs_core::types::name::FileName;
use dfs_core::wire::metadata::BucketName;
use std::ops::RangeInclusive;
use std::time::Duration;

/// The lifetimes that Signature Version 4 allows for a presigned URL.
const VALIDITY: RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_secs(7 * 24 * 3600);

/// Parses `BUCKET/KEY` or `s3://BUCKET/KEY`, and returns the first form.
///
/// # Errors
/// The text has no key, or a name is not valid.
pub fn object_path(text: &str) -> Result<String, String> {
    let path = str::from_utf8(strip_root(text.as_bytes())).map_err(|error| error.to_string())?;
    let (bucket, _) = path.split_once('/').ok_or("specify an object as BUCKET/KEY")?;
    bucket.parse::<BucketName>().map_err(|error| error.to_string())?;
    FileName::new(path).map_err(|error| error.to_string())?;
    Ok(path.to_owned())
}

/// Parses the lifetime of a presigned URL, such as `10min`.
///
/// # Errors
/// The text is not a time from one second to seven days.
pub fn validity(text: &str) -> Result<Duration, String> {
    let span = parse_span(text).map_err(|error| error.to_string())?;
    if VALIDITY.contains(&span) {
        Ok(span)
    } else {
        Err("choose a duration from 1s to 7d".to_owned())
    }
}
