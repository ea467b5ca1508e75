//! Requests that must take effect exactly once.

use super::RequestKey;
use serde::{Deserialize, Serialize};

/// A request with an idempotency key. A retry returns the result of the first execution.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Once<R> {
    /// The idempotency key, which is the same in every attempt.
    pub key: RequestKey,
    /// The request to execute.
    pub request: R,
}

impl RequestKey {
    /// Attaches this idempotency key to `request`, so that retries execute it only once.
    pub fn of<R>(self, request: R) -> Once<R> {
        Once { key: self, request }
    }
}
