//! Lists credentials, revokes the descendants of a revoked key, and admits keys after a recovery.
//!
//! A credential *descends* from the key that created it.

use super::Admin;
use crate::admin::access::{Grants, MembershipChange, Users};
use crate::admin::access_key::AccessKeys;
use crate::admin::joining::Joining;
use crate::admin::sign_on::SignOn;
use crate::files::error::{ClientError, Subject};
use crate::files::tree::listing::all_pages;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{ConfirmRecovery, WithdrawalKind};
use dfs_core::operator::descent::{self, Ancestor, Descendant, Descent, Fate};
use dfs_core::types::id::{KeyId, NodeId, NodeName};
use dfs_core::types::time::WallTime;
use dfs_core::wire::metadata::SignOnRefusal;
use dfs_core::wire::metadata::{
    AdmissionWaits, AdmitKey, BucketInfo, BucketRefusal, Credential, CredentialId, CredentialInfo,
    FileTarget, Health, JoinRefusal, KeyHolder, ListBuckets, ListCredentials, SetKeyHost,
    ShowAdmission, SkipRevocationLists,
};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of times that [`Admin::end_descendants`] lists the credentials to find newly
/// created ones.
const ROUNDS_MAX: usize = 16;

/// The input for revoking the credentials that a key, user or host (the *ancestor*) created.
///
/// The credentials are listed before the ancestor itself is revoked or removed.
#[derive(Clone, Debug)]
pub struct PreparedDescent {
    descent: Descent,
    credentials: BTreeMap<Creation, CredentialInfo>,
}

/// A credential, and when it was created. A password or a grant can be created again and again.
type Creation = (CredentialId, Option<WallTime>);

fn creation_of(info: &CredentialInfo) -> Creation {
    (info.credential.id(), info.made)
}

impl PreparedDescent {
    /// Returns the credentials that descend from the ancestor, and whether each will be revoked.
    #[must_use]
    pub fn plan(&self) -> Vec<Descendant> {
        let credentials: Vec<_> = self.credentials.values().cloned().collect();
        self.descent.plan(&credentials)
    }

    /// Returns the recent rights that are not known to descend from the ancestor.
    #[must_use]
    pub fn untraced(&self) -> Vec<CredentialInfo> {
        let credentials: Vec<_> = self.credentials.values().cloned().collect();
        self.descent.untraced(&credentials)
    }

    /// Returns all credentials.
    pub fn credentials(&self) -> impl Iterator<Item = &CredentialInfo> {
        self.credentials.values()
    }
}

impl Admin<'_> {
    /// Lists all credentials.
    pub async fn credentials(self) -> Result<Vec<CredentialInfo>, ClientError> {
        let next_request = |all: &[CredentialInfo]| ListCredentials {
            after: all.last().map(|last| last.credential.id()),
        };
        all_pages(self.0, Subject::Cluster, next_request).await
    }

    /// Collects the data needed to find the credentials that `ancestor` created, directly or not.
    ///
    /// `ancestor` is a key, user or host; call this before it is revoked or removed. Credentials
    /// that it created at or after `made_since` are selected for revocation too.
    pub async fn prepare_descent(
        self,
        ancestor: Ancestor,
        made_since: Option<WallTime>,
    ) -> Result<PreparedDescent, ClientError> {
        let credentials =
            self.credentials().await?.into_iter().map(|info| (creation_of(&info), info)).collect();

        let nodes = self.nodes().await?;
        let mut running = BTreeSet::new();
        running.extend(nodes.metadata.iter().map(|member| NodeName::metadata(member.address.node)));
        let storage = nodes.storage.iter().filter(|node| node.health != Health::Dead);
        running.extend(storage.map(|node| NodeName::storage(node.address.node)));

        let mut former_administrators = BTreeSet::new();
        let mut bucket_owners = BTreeMap::new();
        if made_since.is_some() {
            former_administrators = descent::former_administrators(self.revocations().await?);
            let next_request = |all: &[BucketInfo]| ListBuckets {
                after: all.last().map(|last| last.name.to_string()),
            };
            let buckets = all_pages(self.0, Subject::Cluster, next_request).await?;
            bucket_owners.extend(buckets.into_iter().map(|info| (info.directory, info.owner)));
        }

        let caller = self.0.endpoint.key_id();
        let descent =
            Descent { ancestor, made_since, caller, running, former_administrators, bucket_owners };
        Ok(PreparedDescent { descent, credentials })
    }

    /// Revokes the selected credentials that descend from a key, user or host (the *ancestor*).
    ///
    /// Returns all descendants, revoked or not. Call this after the ancestor is revoked or removed.
    /// It can be repeated after an error.
    ///
    /// # Errors
    /// [`Refusal::Overloaded`] if new descendants keep appearing.
    pub async fn end_descendants(
        self,
        mut prepared: PreparedDescent,
    ) -> Result<Vec<Descendant>, ClientError> {
        // For each credential that was tried: true if it is now revoked.
        let mut outcomes = BTreeMap::new();

        for _ in 0..ROUNDS_MAX {
            // List the credentials again: a thief may have created more before its key was revoked.
            for info in self.credentials().await? {
                prepared.credentials.entry(creation_of(&info)).or_insert(info);
            }

            // The plan gives each descendant a `fate`: it either ends (is revoked) or stays valid.
            let mut descendants = prepared.plan();
            let mut is_done = true;
            for Descendant { info, fate } in &mut descendants {
                let id = creation_of(info);
                // A user, node or host key needs a request only if its creation time selected it.
                // Otherwise the cluster already revoked it with the ancestor.
                let needs_request = *fate == Fate::EndsByTime
                    || (fate.ends() && info.credential.held_key().is_none());
                if needs_request && !outcomes.contains_key(&id) {
                    outcomes.insert(id.clone(), self.revoke_credential(&info.credential).await?);
                    is_done = false;
                }
                // Report a credential that could not be revoked as still valid.
                if outcomes.get(&id) == Some(&false) {
                    *fate = Fate::Stays;
                }
            }

            if is_done {
                return Ok(descendants);
            }
        }

        Err(ClientError::Refused(Refusal::Overloaded))
    }

    /// Revokes one credential.
    ///
    /// Returns false for a grant on a directory in the trash, which cannot be changed.
    async fn revoke_credential(self, credential: &Credential) -> Result<bool, ClientError> {
        let result = match credential {
            Credential::UserKey(key, _)
            | Credential::NodeKey(key, _)
            | Credential::HostKey(key, _)
            | Credential::Issuer { key, .. } => self.revoke_key(*key).await.map(drop),
            Credential::Invitation(info) => {
                Joining(self.0).revoke_invitation(info.key).await.map(drop)
            }
            Credential::AccessKey(info) => AccessKeys(self.0).revoke(&info.id).await.map(drop),
            Credential::Membership(membership) => {
                let users = std::slice::from_ref(&membership.user);
                Users(self.0)
                    .set_membership(&membership.group, users, MembershipChange::Remove)
                    .await
                    .map(drop)
            }
            Credential::Provider(issuer) => SignOn(self.0).remove_provider(issuer).await,
            Credential::Password(user) => SignOn(self.0).remove_password(user).await,
            Credential::Binding(user, _) => SignOn(self.0).bind(user, None).await,
            Credential::Grant(grant) => {
                let directory = FileTarget::Inode(grant.directory);
                Grants(self.0)
                    .revoke(directory, grant.principal.clone(), grant.rights)
                    .await
                    .map(drop)
            }
        };

        match result {
            // An access key, invitation or user that no longer exists counts as revoked.
            Ok(())
            | Err(ClientError::Refused(
                Refusal::Bucket(BucketRefusal::NoSuchAccessKey)
                | Refusal::Join(JoinRefusal::UnknownInvitation)
                | Refusal::SignOn(SignOnRefusal::UnknownIssuer)
                | Refusal::UserRemoved { .. },
            )) => Ok(true),
            Err(ClientError::NotFound { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Returns the revocation lists and key admissions that are still pending after a recovery.
    pub async fn admission_waits(self) -> Result<AdmissionWaits, ClientError> {
        self.0.ask_cluster(&ShowAdmission {}).await
    }

    /// Makes the cluster accept an unknown key.
    ///
    /// `holder` is required unless the key is waiting for admission. Returns false if the cluster
    /// already accepts the key.
    ///
    /// # Errors
    /// The key is revoked, or `holder` is required but missing.
    pub async fn admit_key(
        self,
        key: KeyId,
        holder: Option<KeyHolder>,
    ) -> Result<bool, ClientError> {
        self.0.ask_cluster_once(&AdmitKey { key, holder }).await
    }

    /// After a recovery, stops waiting for the revocation lists of these storage nodes.
    ///
    /// If only these nodes know that a key was revoked, that key is valid again until they return.
    pub async fn skip_revocation_lists(self, nodes: Vec<NodeId>) -> Result<(), ClientError> {
        self.0.ask_cluster(&SkipRevocationLists { nodes }).await
    }

    /// Accepts the recovered rights or locks, although the recovery may have lost withdrawals.
    ///
    /// Returns false if the cluster was not waiting for that.
    pub async fn confirm_recovery(self, kind: WithdrawalKind) -> Result<bool, ClientError> {
        self.0.ask_cluster(&ConfirmRecovery { kind }).await
    }

    /// Binds this client's key to a host, so that removing the host revokes the key.
    ///
    /// Any user can do this, once.
    pub async fn set_key_host(self, host: &str) -> Result<(), ClientError> {
        self.0.ask_cluster(&SetKeyHost { host: host.to_owned() }).await
    }
}
