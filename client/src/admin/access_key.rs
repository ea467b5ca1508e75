//! The operations on [`AccessKeys`], with which users sign their requests to an S3 gateway.

use crate::files::context::ClientContext;
use crate::files::error::{ClientError, Subject};
use crate::files::listing::all_pages;
use dfs_core::wire::metadata::{
    AccessKey, AccessKeyId, AccessKeyInfo, AccessSecret, CreateAccessKey, ExportKeySecret, FetchAccessKey,
    ImportKeySecret, KeySecret, ListAccessKeys, RevokeAccessKey,
};

/// The operations on access keys. See [`Client::access_keys`](crate::Client::access_keys).
#[derive(Clone, Copy, Debug)]
pub struct AccessKeys<'c>(pub(crate) &'c ClientContext);

impl AccessKeys<'_> {
    /// Creates a key for a user, or for this client. Users cannot request the secret again.
    ///
    /// # Errors
    /// The user was never added or has too many keys. Only an administrator can name another user.
    pub async fn create(self, user: Option<&str>) -> Result<AccessKey, ClientError> {
        let id = AccessKeyId::from_random(self.0.world.entropy.wide_number());
        let request = CreateAccessKey { id, user: user.map(str::to_owned), imported: None };
        self.0.ask_once(&request, Subject::Cluster).await
    }

    /// Adds a key from another system. Needs an administrator.
    ///
    /// # Errors
    /// Another key has this id. The other errors are those of [`AccessKeys::create`].
    pub async fn import(
        self,
        id: AccessKeyId,
        secret: AccessSecret,
        user: Option<&str>,
    ) -> Result<AccessKey, ClientError> {
        let request = CreateAccessKey { id, user: user.map(str::to_owned), imported: Some(secret) };
        self.0.ask_once(&request, Subject::Cluster).await
    }

    /// Revokes a key. No request with it succeeds afterwards.
    ///
    /// # Errors
    /// There is no such key, or this client is neither its user nor an administrator.
    pub async fn revoke(self, id: &AccessKeyId) -> Result<AccessKeyInfo, ClientError> {
        self.0.ask_once(&RevokeAccessKey { id: id.clone() }, Subject::Cluster).await
    }

    /// Returns the keys of a user, by user and id. Without a user, an administrator gets all keys, and others get their own.
    pub async fn list(self, user: Option<&str>) -> Result<Vec<AccessKeyInfo>, ClientError> {
        all_pages(self.0, Subject::Cluster, |all: &[AccessKeyInfo]| ListAccessKeys {
            user: user.map(str::to_owned),
            after: all.last().map(|last| (last.user.clone(), last.id.clone())),
        })
        .await
    }

    /// Returns a key with its secret, to check a signature. Needs the client of a gateway, without a signer.
    ///
    /// # Errors
    /// There is no such key, or a recovery has lost the secret that it was made with.
    pub async fn fetch(self, id: &AccessKeyId) -> Result<AccessKey, ClientError> {
        self.0.leader.ask(&FetchAccessKey { id: id.clone() }, Subject::Cluster).await
    }

    /// Returns the secret from which those of all keys are derived. Backups do not contain it. Needs an administrator.
    pub async fn export_secret(self) -> Result<KeySecret, ClientError> {
        self.0.leader.ask(&ExportKeySecret {}, Subject::Cluster).await
    }

    /// Gives the cluster back the secret that it had before a recovery. Needs an administrator.
    ///
    /// # Errors
    /// [`Refusal::NotFound`](dfs_core::refusal::Refusal::NotFound) if the keys were not made with this secret.
    pub async fn import_secret(self, secret: KeySecret) -> Result<(), ClientError> {
        self.0.ask_once(&ImportKeySecret { secret }, Subject::Cluster).await
    }
}
