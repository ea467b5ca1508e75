//! Authenticates S3 signers, and gives each user a share of the leader.
//!
//! The listener limits each access key. The shares here cover all keys of a user, on all gateways.

use super::IdentityServer;
use dfs_core::limit::{LEADER_BULK_REQUESTS_PER_USER_MAX, METADATA_REQUESTS_PER_CLIENT_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::time::WallTime;
use dfs_core::wire::metadata::Signer;
use dfs_core::wire::request::RequestClass;
use dfs_metadata::{self as meta, Caller, SignerRights};
use dfs_transport::lock::Mutex;
use dfs_transport::share::ClientShares;
use std::collections::BTreeMap;
use tokio::sync::OwnedSemaphorePermit;

/// Maximum number of access keys whose users are cached.
const CACHED_SIGNERS_MAX: usize = 10_000;

/// The signers' users, and each user's share of the leader. Kept only in memory.
pub(super) struct SignerTable {
    /// The user and the expiry of recently used access keys, which never change.
    keys: Mutex<BTreeMap<Signer, (String, Option<WallTime>)>>,
    requests: ClientShares,
    bulk_requests: ClientShares,
}

/// Counts a request against its S3 user's shares until it is dropped.
type UserPermits = Vec<OwnedSemaphorePermit>;

impl Default for SignerTable {
    fn default() -> SignerTable {
        SignerTable {
            keys: Mutex::default(),
            requests: ClientShares::new(METADATA_REQUESTS_PER_CLIENT_MAX),
            bulk_requests: ClientShares::new(LEADER_BULK_REQUESTS_PER_USER_MAX),
        }
    }
}

impl SignerTable {
    /// Takes the permits for a request of `user`. A bulk request waits for its turn.
    async fn admit(&self, user: Option<&str>, class: RequestClass) -> Result<UserPermits, Refusal> {
        let request =
            self.requests.of_s3_user(user).try_acquire_owned().map_err(|_| Refusal::Overloaded)?;

        let bulk = match class {
            RequestClass::Bulk => self.bulk_requests.of_s3_user(user).acquire_owned().await.ok(),
            RequestClass::Write | RequestClass::Read => None,
        };
        Ok(bulk.into_iter().chain([request]).collect())
    }
}

impl IdentityServer<'_> {
    /// Takes the permits for an S3 user's request. Other callers need none.
    ///
    /// Fails with [`Refusal::Overloaded`] if the user's share is used up.
    pub(crate) async fn take_user_permits(
        &self,
        caller: &Caller,
        user: Option<&str>,
        class: RequestClass,
    ) -> Result<UserPermits, Refusal> {
        let Caller::Signed { .. } = caller else { return Ok(Vec::new()) };
        self.memory.signers.admit(user, class).await
    }

    /// Checks a signer's session token and expiry, and returns its user unless it is anonymous.
    ///
    /// The request itself checks whether the key is revoked.
    pub(crate) async fn authenticate(&self, caller: &Caller) -> Result<Option<String>, Refusal> {
        let Caller::Signed { signer, .. } = caller else { return Ok(None) };
        if *signer == Signer::Anonymous {
            return Ok(None);
        }

        let cached_key = self.memory.signers.keys.lock().get(signer).cloned();
        if let Some((user, expires)) = cached_key {
            return meta::check_expiry(expires, self.leader.now()).map(|()| Some(user));
        }

        let SignerRights { user, expires, .. } = Box::pin(self.look_up_signer(signer)).await?;
        // Never cache a session token: comparing it would reveal its MAC through the timing.
        if let Signer::Key(..) = signer {
            let mut keys = self.memory.signers.keys.lock();
            if keys.len() >= CACHED_SIGNERS_MAX {
                keys.clear();
            }
            keys.insert(signer.clone(), (user.clone(), expires));
        }
        Ok(Some(user))
    }

    /// Authenticates a signer. Only a refusal needs to be confirmed with the other members.
    async fn look_up_signer(&self, signer: &Signer) -> Result<SignerRights, Refusal> {
        let (signer, now) = (signer.clone(), self.leader.now());
        let query = move |view: &dyn meta::StateReader| meta::authenticate(view, &signer, now);
        match self.raft.look_up_local(query.clone()).await {
            Err(_) => self.raft.look_up(query).await,
            rights => rights,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn the_listings_of_one_user_delay_only_its_other_listings() {
        let load = SignerTable::default();
        let admit = |user, class| load.admit(Some(user), class).now_or_never()?.ok();

        let listings: Vec<_> = std::iter::from_fn(|| admit("eve", RequestClass::Bulk)).collect();
        assert_eq!(listings.len(), LEADER_BULK_REQUESTS_PER_USER_MAX);

        let reads: Vec<_> = std::iter::from_fn(|| admit("eve", RequestClass::Read)).collect();
        assert_eq!(listings.len() + reads.len(), METADATA_REQUESTS_PER_CLIENT_MAX);
        assert!(admit("bob", RequestClass::Bulk).is_some());
    }
}
