//! Conditional requests (RFC 9110, section 13).
//!
//! The gateway evaluates a read's conditions against the version that it opened. The state machine
//! evaluates a write's conditions.

use super::digest;
use crate::error;
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{BucketRefusal, Etag, EtagPattern, ObjectCondition};
use http::HeaderMap;
use http::header::IF_NONE_MATCH;
use s3s::dto::{ETag, ETagCondition, Timestamp};
use s3s::{S3Error, S3Result, s3_error};
use time::OffsetDateTime;

/// The conditions on an object that is read or copied.
#[derive(Clone, Copy)]
pub(super) struct ReadCondition<'a> {
    pub(super) if_match: Option<&'a ETagCondition>,
    pub(super) if_none_match: Option<&'a ETagCondition>,
    pub(super) if_modified_since: Option<&'a Timestamp>,
    pub(super) if_unmodified_since: Option<&'a Timestamp>,
}

impl ReadCondition<'_> {
    /// Evaluates the conditions, and returns false if the client already has this version.
    ///
    /// Fails if `If-Match` or `If-Unmodified-Since` does not hold. An ETag condition takes
    /// precedence over its time condition (RFC 9110, section 13.2.2).
    pub(super) fn is_modified(self, etag: Etag, modified: FileTime) -> S3Result<bool> {
        let etags = of_write(self.if_match, self.if_none_match);
        let is_modified_after =
            |time: &Timestamp| unix_seconds(&digest::timestamp(modified)) > unix_seconds(time);

        let precondition_holds = match etags.if_match {
            Some(pattern) => pattern.matches(etag),
            None => !self.if_unmodified_since.is_some_and(is_modified_after),
        };
        if !precondition_holds {
            return Err(failed());
        }

        Ok(match etags.if_none_match {
            Some(pattern) => !pattern.matches(etag),
            None => self.if_modified_since.is_none_or(is_modified_after),
        })
    }
}

/// Returns the error for a condition that does not hold.
pub(super) fn failed() -> S3Error {
    error::of_bucket(BucketRefusal::ConditionFailed)
}

/// Converts `If-Match` and `If-None-Match` into a condition on an object's ETag.
///
/// Weak ETags count only for `If-None-Match`.
pub(super) fn of_write(
    if_match: Option<&ETagCondition>,
    if_none_match: Option<&ETagCondition>,
) -> ObjectCondition {
    // The second argument of `pattern` says whether weak ETags may match.
    ObjectCondition {
        if_match: if_match.map(|condition| pattern(condition, false)),
        if_none_match: if_none_match.map(|condition| pattern(condition, true)),
        ..ObjectCondition::default()
    }
}

/// Parses the header `If-None-Match`, which s3s ignores in DeleteObject.
///
/// Fails if it is malformed or repeated.
pub(super) fn if_none_match(headers: &HeaderMap) -> S3Result<Option<EtagPattern>> {
    let mut values = headers.get_all(IF_NONE_MATCH).iter();
    let Some(value) = values.next() else { return Ok(None) };

    match ETagCondition::parse_http_header(value.as_bytes()) {
        Ok(condition) if values.next().is_none() => {
            Ok(of_write(None, Some(&condition)).if_none_match)
        }
        _ => Err(s3_error!(InvalidArgument, "{IF_NONE_MATCH} is invalid")),
    }
}

/// Returns the whole seconds since 1970. HTTP dates have no finer resolution.
pub(super) fn unix_seconds(time: &Timestamp) -> i64 {
    OffsetDateTime::from(time.clone()).unix_timestamp()
}

/// Converts an ETag condition into a pattern. Weak ETags match only if `accepts_weak`.
fn pattern(condition: &ETagCondition, accepts_weak: bool) -> EtagPattern {
    // s3s parses a list of ETags as one ETag with quotes inside, so restore the list and split it.
    let list = match condition {
        ETagCondition::Any => return EtagPattern::Any,
        ETagCondition::ETag(ETag::Strong(text)) => text.clone(),
        ETagCondition::ETag(ETag::Weak(text)) => format!("W/{text}"),
    };

    // Drop the items that do not parse, including any that keep their weak prefix `W/`.
    let etags = list.split(',').map(str::trim).filter_map(|item| {
        let item = if accepts_weak { item.trim_prefix("W/") } else { item };
        item.trim_matches('"').parse().ok()
    });
    EtagPattern::OneOf(etags.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_weak_etag_in_a_list_counts_only_for_if_none_match() {
        // Two distinct ETags. The headers below mark the first as weak, and add the invalid ETag
        // "other".
        let weak = Etag::EMPTY;
        let strong = Etag { parts: Some(2), ..Etag::EMPTY };

        for text in [
            format!(r#"W/"{weak}", "other", "{strong}""#),
            format!(r#""other",W/"{weak}" , "{strong}""#),
        ] {
            let header = text.parse().unwrap();
            let condition = of_write(Some(&header), Some(&header));
            assert_eq!(condition.if_match, Some(EtagPattern::OneOf(vec![strong])));
            assert_eq!(condition.if_none_match, Some(EtagPattern::OneOf(vec![weak, strong])));
        }
    }
}
