//! The operations on the revocation list.

use super::Admin;
use crate::files::error::ClientError;
use dfs_core::limit::REVOCATIONS_PAGE_MAX;
use dfs_core::types::id::KeyId;
use dfs_core::wire::metadata::{ListRevocations, RevokeKey, Revoked};

impl Admin<'_> {
    /// Revokes a key permanently. Returns false if it was already revoked.
    ///
    /// The metadata leader refuses the key at once, and storage nodes after their next heartbeat.
    ///
    /// # Errors
    /// A client cannot revoke its own key.
    pub async fn revoke_key(self, key: KeyId) -> Result<bool, ClientError> {
        self.0.ask_cluster_once(&RevokeKey { key }).await
    }

    /// Returns the revocation list, oldest first.
    pub async fn revocations(self) -> Result<Vec<Revoked>, ClientError> {
        let mut entries = Vec::new();
        loop {
            let page = self.0.ask_cluster(&ListRevocations { first: entries.len() as u64 }).await?;
            let is_last = page.len() < REVOCATIONS_PAGE_MAX;
            entries.extend(page);
            if is_last {
                return Ok(entries);
            }
        }
    }
}
