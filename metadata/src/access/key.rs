//! Decides who may create, see and revoke access keys.
//!
//! Only administrators and the key's own user may do so, and only with a certificate.

use super::{Access, Permit, user};
use crate::cluster::access_key::{self, AddAccessKey};
use crate::cluster::revocation;
use crate::inode::level_4;
use crate::state::{ACCESS_KEYS, Transaction, USER_KEYS};
use crate::table::{MetadataError, PageBudget};
use dfs_core::limit::{KEY_LIFETIME_MAX, LINK_LIFETIME_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    AccessKeyInfo, BucketRefusal, KeyScope, KeySecret, RevokeAccessKey, Revoked, Right, Selection,
};
use dfs_core::types::time::WallTime;
use dfs_core::wire::metadata::{CreateAccessKey, KeyLimits, ListAccessKeys};

/// Adds an access key for an existing user.
pub fn add(
    tx: &mut Transaction<'_>,
    AddAccessKey { record }: &AddAccessKey,
) -> Result<AccessKeyInfo, MetadataError> {
    user::existing(&tx.state, &record.info.user)?;
    access_key::add(tx, record)
}

/// Revokes an access key.
pub fn revoke(
    tx: &mut Transaction<'_>,
    RevokeAccessKey { id }: &RevokeAccessKey,
) -> Result<AccessKeyInfo, MetadataError> {
    let info = access_key::find(&tx.state, id)?.info;
    access_key::remove(tx, id.as_str())?;
    // A recovery cannot revive an expired key.
    if info.expires.is_none_or(|time| time > tx.request.received) {
        revocation::remember_deleted(tx, &Revoked::AccessKey(id.clone(), info.salt))?;
    }
    Ok(info)
}

impl Access<'_> {
    /// Returns true if the request comes through an S3 gateway.
    pub(super) fn is_signed(&self) -> bool {
        self.requester.is_signed()
    }

    /// Checks that the caller may manage the access keys of `user`.
    ///
    /// S3 gateway requests (`is_signed`) are refused, so that a stolen key cannot create more keys.
    fn require_owner(&self, user: &str) -> Result<(), Refusal> {
        if self.owns(user) && !self.is_signed() { Ok(()) } else { Err(Refusal::NotPermitted) }
    }

    /// Checks that the caller may add this key. Only an administrator can import a key.
    pub(crate) fn may_add_access_key(&self, info: &AccessKeyInfo) -> Result<Permit, MetadataError> {
        self.require_owner(&info.user)?;
        if info.is_imported {
            self.require_admin()?;
        }
        Ok(Permit::ALL)
    }

    /// Checks that the caller may revoke a key. Another user's key is reported as missing.
    pub(crate) fn may_revoke_access_key(
        &self,
        request: &RevokeAccessKey,
    ) -> Result<Permit, MetadataError> {
        let owner = access_key::find(self.view, &request.id)?.info.user;
        self.require_owner(&owner).map_err(|_| BucketRefusal::NoSuchAccessKey)?;
        Ok(Permit::ALL)
    }

    /// Builds the log command that adds an S3 access key, encrypting its secret if it is imported.
    ///
    /// `salt` must be random.
    ///
    /// # Errors
    /// The caller may not add this key.
    pub fn seal_access_key(
        &self,
        request: CreateAccessKey,
        salt: u64,
        now: WallTime,
    ) -> Result<AddAccessKey, MetadataError> {
        let CreateAccessKey { id, user, imported, limits: KeyLimits { lifetime, scope } } = request;
        if let Some(scope) = &scope {
            scope.check().map_err(BucketRefusal::Scope)?;
            level_4::check_scope(self.view, scope)?;
        }
        let is_fit_for_link = lifetime.is_some_and(|lifetime| lifetime <= LINK_LIFETIME_MAX)
            && scope.as_ref().is_some_and(|scope| {
                matches!(&scope.0[..], [entry] if matches!(entry.selection(), Selection::Object(_)) && entry.rights() == Right::Read.into())
            });
        if lifetime > Some(KEY_LIFETIME_MAX) || (id.is_link() && !is_fit_for_link) {
            return Err(Refusal::Malformed.into());
        }

        let user = user.unwrap_or_else(|| self.requester.user.clone());
        let info = AccessKeyInfo {
            salt,
            is_imported: imported.is_some(),
            expires: lifetime.map(|lifetime| now.plus(lifetime)),
            scope,
            ..AccessKeyInfo::new(id, user)
        };

        self.may_add_access_key(&info)?;
        access_key::seal(self.view, info, imported.as_ref())
    }

    /// Returns one page of the access keys.
    ///
    /// # Errors
    /// The caller asks for another user's keys, and is not an administrator.
    pub fn list_access_keys(
        &self,
        request: &ListAccessKeys,
    ) -> Result<Vec<AccessKeyInfo>, MetadataError> {
        let after = request.after.as_ref().map(|(user, id)| (user.clone(), id.as_str().to_owned()));

        // By default, an administrator lists all keys, and a user lists its own.
        let default_user = if self.requester.is_privileged { None } else { Some(self.user()) };
        let rows = match request.user.as_deref().or(default_user) {
            None => USER_KEYS.range(..).after_key(after),
            Some(user) => {
                self.require_owner(user)?;

                // "~" sorts after every key id.
                let row = |id: &str| (user.to_owned(), id.to_owned());
                if after >= Some(row("~")) {
                    return Ok(Vec::new());
                }
                USER_KEYS
                    .range(row("")..row("~"))
                    .after_key(after.filter(|(last_user, _)| last_user == user))
            }
        };

        let mut rows = rows.scan();
        let mut page = Vec::new();
        let mut budget = PageBudget::new(u32::MAX);
        while let Some(((_, id), ())) = rows.next(self.view)? {
            let info = ACCESS_KEYS.referred(self.view, id)?.info;
            if access_key::has_ended(self.view, &info.id)? {
                continue;
            }
            if !budget.take(info.scope.as_ref().map_or(0, KeyScope::path_bytes)) {
                break;
            }
            page.push(info);
        }
        Ok(page)
    }

    /// Returns the cluster secret from which the secrets of all access keys are derived.
    ///
    /// # Errors
    /// The caller is not an administrator.
    pub fn export_key_secret(&self) -> Result<KeySecret, MetadataError> {
        self.require_admin()?;
        access_key::cluster_secret(self.view)
    }
}
