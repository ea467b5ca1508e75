//! Requests with which administrators manage the revocation list.

pub use crate::model::Revoked;

use crate::types::id::KeyId;
use serde::{Deserialize, Serialize};

/// Revokes a key permanently. The reply is false if the key was already revoked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevokeKey {
    /// The key to revoke. It must not be the sender's own key.
    pub key: KeyId,
}

/// Requests a page of the revocation list, oldest first.
///
/// A page has up to [`REVOCATIONS_PAGE_MAX`](crate::limit::REVOCATIONS_PAGE_MAX) entries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListRevocations {
    /// The number of entries to skip.
    pub first: u64,
}
