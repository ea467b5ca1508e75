//! Requests of admins about the revocation list.

pub use crate::model::Revoked;

use crate::id::KeyId;
use serde::{Deserialize, Serialize};

/// Revokes a key for good. The reply is false if it was revoked before.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevokeKey {
    /// The key. It must not be that of the sender.
    pub key: KeyId,
}

/// Requests up to [`REVOCATIONS_PAGE_MAX`](crate::limit::REVOCATIONS_PAGE_MAX) entries of the revocation list, oldest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListRevocations {
    /// The number of entries to skip.
    pub first: u64,
}
