//! Requests that must take effect exactly once.

use super::RequestKey;
use serde::{Deserialize, Serialize};

/// A request with its key. A retry gets the result of the try that was executed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Once<R> {
    /// The same in every try.
    pub key: RequestKey,
    /// What to do.
    pub request: R,
}

impl RequestKey {
    /// Returns a request with this key.
    pub fn of<R>(self, request: R) -> Once<R> {
        Once { key: self, request }
    }
}
