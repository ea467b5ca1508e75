//! Serves the clients and gateways of release 0.4.0, which know only broad rights.
//!
//! After the upgrade, the leader narrows what their requests give before it proposes them. They then
//! have the same effect as the requests of a newer build.

pub use super::inode::level_4::{
    NARROWED_PER_ENTRY_MAX, NarrowGrants, are_grants_narrowed, list_narrowings,
};

use crate::cluster::upgrade::format_level;
use crate::state::BUCKETS;
use crate::table::{StateError, StateReader};
use dfs_core::format::FormatLevel;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    BucketAcl, BucketChange, ChangeBucket, ChangeGrant, CreateBucket, Privilege, Revoked, Right,
    Rights,
};
use dfs_core::policy;
use dfs_core::types::time::ClusterTime;

/// A request that can give broad rights where its author has named narrow ones.
pub trait GrantingRequest: Sized {
    /// Returns true if that is possible for a sender whose build has the newest level `sender`.
    fn may_be_too_broad(&self, sender: FormatLevel) -> bool;

    /// Removes the rights that were not named.
    ///
    /// # Errors
    /// The state cannot be read.
    fn narrow(&mut self, view: &dyn StateReader) -> Result<(), StateError>;

    /// Returns the request to propose. Level 4 stores broad rights, and queries narrow them.
    ///
    /// # Errors
    /// The state cannot be read.
    fn narrowed(mut self, view: &dyn StateReader) -> Result<Self, StateError> {
        if format_level(view)? >= FormatLevel::RELEASE_0_5 {
            self.narrow(view)?;
        }
        Ok(self)
    }
}

impl GrantingRequest for ChangeGrant {
    fn may_be_too_broad(&self, sender: FormatLevel) -> bool {
        sender < FormatLevel::RELEASE_0_5 && self.principal.is_anonymous()
    }

    fn narrow(&mut self, _: &dyn StateReader) -> Result<(), StateError> {
        self.added = self.added & Rights::CURRENT;
        Ok(())
    }
}

impl GrantingRequest for CreateBucket {
    fn may_be_too_broad(&self, sender: FormatLevel) -> bool {
        sender < FormatLevel::RELEASE_0_5 && !self.acl.is_empty()
    }

    fn narrow(&mut self, _: &dyn StateReader) -> Result<(), StateError> {
        narrow_acl(&mut self.acl);
        Ok(())
    }
}

impl GrantingRequest for ChangeBucket {
    fn may_be_too_broad(&self, sender: FormatLevel) -> bool {
        match self.change {
            BucketChange::Acl(_) => sender < FormatLevel::RELEASE_0_5,
            // A newer build can pass on the policy of a mirror's source, which may have level 4.
            BucketChange::Policy(Some(_)) => true,
            _ => false,
        }
    }

    fn narrow(&mut self, view: &dyn StateReader) -> Result<(), StateError> {
        match &mut self.change {
            BucketChange::Acl(acl) => narrow_acl(acl),
            BucketChange::Policy(Some(policy)) => {
                let Some(bucket) = BUCKETS.get(view, self.bucket)? else { return Ok(()) };
                for grant in &mut policy.grants {
                    let below = grant.below.as_ref().map_or_default(|name| name.prefix());
                    let named =
                        policy::named_rights(&policy.text, &bucket.name, &grant.principal, &below);
                    grant.rights = grant.rights & (Rights::CURRENT | named);
                }
            }
            _ => {}
        }
        Ok(())
    }
}

/// Narrows an ACL of release 0.4.0, which translates `READ` to `list` and `read`.
fn narrow_acl(acl: &mut BucketAcl) {
    for (principal, rights) in acl {
        let has_full_control = *rights == Rights::ALL;
        if !has_full_control || principal.is_anonymous() {
            *rights = *rights & Rights::CURRENT;
        }
        if !has_full_control && rights.has(Right::List) {
            *rights = rights.without(Right::Read.into());
        }
    }
}

/// Returns a refusal in a form that a build with the newest level `sender` can decode.
#[must_use]
pub fn refusal_for(sender: FormatLevel, mut refusal: Refusal) -> Refusal {
    match &mut refusal {
        _ if sender >= FormatLevel::RELEASE_0_5 => {}
        Refusal::AccessDenied { right, .. } => *right = right.main(),
        // After this refusal, such a client transfers the bytes.
        Refusal::NotShareable => return Refusal::TooLarge,
        _ => {}
    }
    refusal
}

/// Returns a page of the revocation list that a build with the newest level `sender` can decode.
///
/// Clients count the entries, so each newer one is replaced by one that they do not show.
#[must_use]
pub fn revocations_for(sender: FormatLevel, mut entries: Vec<Revoked>) -> Vec<Revoked> {
    for entry in entries.iter_mut().filter(|entry| entry.level() > sender) {
        let privilege = Privilege::Login(String::new());
        *entry = Revoked::Privilege { privilege, limit: 1, time: ClusterTime(0) };
    }
    entries
}
