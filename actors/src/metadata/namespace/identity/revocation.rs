//! Lists and revokes credentials, and reads the revocation list.

use super::IdentityServer;
use dfs_core::format::FormatLevel;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::KeyId;
use dfs_core::wire::metadata::{
    CredentialInfo, ListCredentials, ListRevocations, Once, RevokeKey, Revoked,
};
use dfs_metadata::{self as meta, Caller, CheckedRevokeKey};

impl IdentityServer<'_> {
    /// Returns a page of the revocation list to a build with the newest format level `sender`.
    pub(crate) async fn list_revocations(
        &self,
        ListRevocations { first }: ListRevocations,
        sender: FormatLevel,
    ) -> Result<Vec<Revoked>, Refusal> {
        let entries = self.raft.read(move |view| meta::revocations(view, first)).await?;
        Ok(meta::level_4::revocations_for(sender, entries))
    }

    /// Revokes a key. Returns false if it was already revoked.
    ///
    /// `sender` is the client's own key, which it may not revoke.
    pub(crate) async fn revoke_key(
        &self,
        request: Once<RevokeKey>,
        client: &Caller,
        sender: KeyId,
    ) -> Result<bool, Refusal> {
        let key = request.request.key;
        self.raft.write_for(client, request.key.of(CheckedRevokeKey { key, sender })).await
    }

    pub(crate) async fn list_credentials(
        &self,
        request: ListCredentials,
        client: &Caller,
    ) -> Result<Vec<CredentialInfo>, Refusal> {
        let now = self.leader.now();
        self.leader.read(client, move |access| meta::list_credentials(access, &request, now)).await
    }
}
