//! Limits the replays of a request with signed chunks.
//!
//! s3s compares the signatures of chunks in variable time. Somebody who has captured the headers of
//! such a request could replay them with other bytes, and time many guesses at their signature.

use super::text;
use crate::limit::{FAILED_REPLAYS_MAX, REPLAYED_REQUESTS_MAX};
use http::HeaderMap;
use quick_cache::sync::Cache;
use s3s::{S3Result, s3_error};

/// The length of a signature of version 4, in hexadecimal digits.
const SIGNATURE_DIGITS: usize = 64;

/// Counts the failures of authenticated requests, by the signature of their headers.
pub(crate) struct FailedReplays(Cache<String, u32>);

impl FailedReplays {
    pub(crate) fn new() -> FailedReplays {
        FailedReplays(Cache::new(REPLAYED_REQUESTS_MAX))
    }

    /// Refuses a request that has failed [`FAILED_REPLAYS_MAX`] times.
    pub(crate) fn check(&self, headers: &HeaderMap) -> S3Result<()> {
        if self.0.get(signature(headers)).is_some_and(|count| count >= FAILED_REPLAYS_MAX) {
            return Err(s3_error!(SlowDown, "this request has failed too often; sign it again"));
        }
        Ok(())
    }

    /// Counts one failure.
    pub(crate) fn add(&self, headers: &HeaderMap) {
        let signature = signature(headers);
        self.0.insert(signature.to_owned(), self.0.get(signature).unwrap_or(0) + 1);
    }
}

/// Returns the signature in the header `Authorization`, without the blanks that a sender can vary.
fn signature(headers: &HeaderMap) -> &str {
    let last_field = text(headers, "authorization").and_then(|value| value.rsplit(',').next());
    let digits = last_field.and_then(|field| field.split_once('=')?.1.get(..SIGNATURE_DIGITS));
    digits.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(blanks: &str, digit: &str) -> HeaderMap {
        let value = format!("SignedHeaders=host,{blanks}Signature={}", digit.repeat(64));
        HeaderMap::from_iter([(http::header::AUTHORIZATION, value.parse().unwrap())])
    }

    #[test]
    fn only_the_request_that_keeps_failing_is_refused() {
        let replays = FailedReplays::new();
        for _ in 0..FAILED_REPLAYS_MAX {
            replays.check(&headers("", "a")).unwrap();
            replays.add(&headers("", "a"));
        }

        replays.check(&headers("  ", "a")).unwrap_err();
        replays.check(&headers("", "b")).unwrap();
    }
}
