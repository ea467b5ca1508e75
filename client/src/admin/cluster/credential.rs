//! Operations on credentials: those created with a given key (its descendants), and those that wait after a recovery.

use super::Admin;
use crate::admin::access::Grants;
use crate::admin::access_key::AccessKeys;
use crate::admin::joining::Joining;
use crate::files::error::{ClientError, Subject};
use crate::files::listing::all_pages;
use dfs_core::descent::{Ancestor, Descendant, Descent, Fate};
use dfs_core::id::{KeyId, NodeId, NodeName};
use dfs_core::refusal::Refusal;
use dfs_core::time::WallTime;
use dfs_core::wire::metadata::{
    AdmissionWaits, AdmitKey, BucketRefusal, Credential, CredentialId, CredentialInfo, CredentialState, FileTarget,
    Health, JoinRefusal, KeyHolder, ListCredentials, Maker, Revoked, SetKeyHost, ShowAdmission, SkipRevocationLists,
};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of times that [`Admin::end_descendants`] lists the credentials to find newly created ones.
const ROUNDS_MAX: usize = 16;

/// A [`Descent`] with the list of credentials, taken before the ancestor is revoked or removed.
#[derive(Clone, Debug)]
pub struct PreparedDescent {
    descent: Descent,
    credentials: BTreeMap<CredentialId, CredentialInfo>,
}

impl PreparedDescent {
    /// Returns the descendants, with what will happen to them.
    #[must_use]
    pub fn plan(&self) -> Vec<Descendant> {
        self.descent.plan(&Vec::from_iter(self.credentials.values().cloned()))
    }

    /// Returns all credentials.
    pub fn credentials(&self) -> impl Iterator<Item = &CredentialInfo> {
        self.credentials.values()
    }
}

impl Admin<'_> {
    /// Lists all credentials. A leader of release 0.1.0 lists only the keys that it has certified.
    pub async fn credentials(self) -> Result<Vec<CredentialInfo>, ClientError> {
        let next = |all: &[CredentialInfo]| ListCredentials { after: all.last().map(|last| last.credential.id()) };
        match all_pages(self.0, Subject::Cluster, next).await {
            Err(ClientError::Refused(Refusal::UnknownMethod)) => self.certified_keys().await,
            listed => listed,
        }
    }

    async fn certified_keys(self) -> Result<Vec<CredentialInfo>, ClientError> {
        let revoked = self.revocations().await?;
        let describe = |(key, holder): (KeyId, KeyHolder)| {
            let is_revoked = revoked.contains(&Revoked::Key(key))
                || holder.host.is_none() && revoked.contains(&Revoked::User(holder.name.clone()));
            let state = if is_revoked { CredentialState::Revoked } else { CredentialState::Valid };
            let (host, credential) = (holder.host.clone(), Credential::of_key(key, holder));
            CredentialInfo { credential, state, maker: Maker::Unknown, made: None, host }
        };
        Ok(Joining(self.0).holders().await?.into_iter().map(describe).collect())
    }

    /// Finds the credentials that descend from a key, user or host. Call this before the ancestor is revoked or removed.
    pub async fn prepare_descent(
        self,
        ancestor: Ancestor,
        made_since: Option<WallTime>,
    ) -> Result<PreparedDescent, ClientError> {
        let credentials = self.credentials().await?.into_iter().map(|info| (info.credential.id(), info)).collect();
        let (nodes, mut running) = (self.nodes().await?, BTreeSet::new());
        running.extend(nodes.metadata.iter().map(|member| NodeName::metadata(member.address.node)));
        let storage = nodes.storage.iter().filter(|node| node.health != Health::Dead);
        running.extend(storage.map(|node| NodeName::storage(node.address.node)));
        let descent = Descent { ancestor, made_since, caller: self.0.endpoint.key_id(), running };
        Ok(PreparedDescent { descent, credentials })
    }

    /// Ends the descendants that have to end, and returns all. Call this after the ancestor has ended. Can be repeated after an error.
    ///
    /// # Errors
    /// [`Refusal::Overloaded`] if descendants keep making new ones.
    pub async fn end_descendants(self, mut prepared: PreparedDescent) -> Result<Vec<Descendant>, ClientError> {
        // For each credential that was tried, whether it has ended.
        let mut tried = BTreeMap::new();
        for _ in 0..ROUNDS_MAX {
            // List the credentials again: a thief may have created more before its key was revoked.
            for info in self.credentials().await? {
                prepared.credentials.entry(info.credential.id()).or_insert(info);
            }
            let (mut descendants, mut is_done) = (prepared.plan(), true);
            for Descendant { info, fate } in &mut descendants {
                let id = info.credential.id();
                let needs_request = *fate == Fate::EndsByTime || fate.ends() && info.credential.held_key().is_none();
                if needs_request && !tried.contains_key(&id) {
                    tried.insert(id.clone(), self.end(&info.credential).await?);
                    is_done = false;
                }
                if tried.get(&id) == Some(&false) {
                    *fate = Fate::Stays;
                }
            }
            if is_done {
                return Ok(descendants);
            }
        }
        Err(ClientError::Refused(Refusal::Overloaded))
    }

    /// Ends one credential. Returns false for a grant on a directory in the trash, which cannot be changed.
    async fn end(self, credential: &Credential) -> Result<bool, ClientError> {
        let ended = match credential {
            Credential::UserKey(key, _)
            | Credential::NodeKey(key, _)
            | Credential::HostKey(key, _)
            | Credential::Issuer { key, .. } => self.revoke_key(*key).await.map(drop),
            Credential::Invitation(info) => Joining(self.0).revoke_invitation(info.key).await.map(drop),
            Credential::AccessKey(info) => AccessKeys(self.0).revoke(&info.id).await.map(drop),
            Credential::Grant(grant) => {
                let directory = FileTarget::Inode(grant.directory);
                Grants(self.0).revoke(directory, grant.principal.clone(), grant.rights).await.map(drop)
            }
        };
        match ended {
            Ok(())
            | Err(ClientError::Refused(
                Refusal::Bucket(BucketRefusal::NoSuchAccessKey) | Refusal::Join(JoinRefusal::UnknownInvitation),
            )) => Ok(true),
            Err(ClientError::NotFound { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Returns what the cluster waits for after a recovery.
    pub async fn admission_waits(self) -> Result<AdmissionWaits, ClientError> {
        match self.0.leader.ask(&ShowAdmission {}, Subject::Cluster).await {
            Err(ClientError::Refused(Refusal::UnknownMethod)) => Ok(AdmissionWaits::default()),
            waits => waits,
        }
    }

    /// Makes the cluster accept a key that it does not know. `holder` is needed unless the key waits for admission. Returns false if
    /// the cluster accepts the key already. Before format level 2, it accepts every key.
    ///
    /// # Errors
    /// The key is revoked, or it does not wait and no holder is given.
    pub async fn admit_key(self, key: KeyId, holder: Option<KeyHolder>) -> Result<bool, ClientError> {
        match self.0.ask_once(&AdmitKey { key, holder }, Subject::Cluster).await {
            Err(ClientError::Refused(Refusal::UnknownMethod | Refusal::LevelTooLow { .. })) => Ok(false),
            admitted => admitted,
        }
    }

    /// After a recovery, stops waiting for the revocation lists of these storage nodes.
    ///
    /// A key whose revocation only these nodes know is valid again until they return.
    pub async fn skip_revocation_lists(self, nodes: Vec<NodeId>) -> Result<(), ClientError> {
        self.0.leader.ask(&SkipRevocationLists { nodes }, Subject::Cluster).await
    }

    /// Tells the cluster on which host the key of this client was made, so that it ends when that host is removed. Any user can
    /// do this, once. Does nothing before format level 2.
    pub async fn set_key_host(self, host: &str) -> Result<(), ClientError> {
        match self.0.leader.ask(&SetKeyHost { host: host.to_owned() }, Subject::Cluster).await {
            Err(ClientError::Refused(Refusal::UnknownMethod | Refusal::LevelTooLow { .. })) => Ok(()),
            set => set,
        }
    }
}
