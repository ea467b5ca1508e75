//! Decides who may create, see and revoke access keys: their user, with its own certificate, and administrators.

use super::{Access, Permit, user};
use crate::limit::LIST_PAGE_MAX;
use crate::meta::cluster::access_key::{self, AddAccessKey};
use crate::meta::cluster::revocation;
use crate::meta::state::{ACCESS_KEYS, Transaction, USER_KEYS};
use crate::meta::table::MetadataError;
use crate::model::{ANONYMOUS, AccessKeyInfo, BucketRefusal, KeySecret, RevokeAccessKey, Revoked};
use crate::refusal::Refusal;
use crate::time::FileTime;
use crate::wire::metadata::{CreateAccessKey, ListAccessKeys};

/// Adds an access key of a user that was added.
pub fn add(tx: &mut Transaction<'_>, AddAccessKey { record }: &AddAccessKey) -> Result<AccessKeyInfo, MetadataError> {
    user::existing(&tx.state, &record.info.user)?;
    access_key::add(tx, record)
}

/// Revokes an access key.
pub fn revoke(
    tx: &mut Transaction<'_>,
    RevokeAccessKey { id }: &RevokeAccessKey,
) -> Result<AccessKeyInfo, MetadataError> {
    let info = access_key::find(&tx.state, id)?.info;
    access_key::remove(tx, (info.user.clone(), id.as_str().to_owned()));
    revocation::remember_deleted(tx, &Revoked::AccessKey(id.clone(), info.salt))?;
    Ok(info)
}

impl Access<'_> {
    /// Returns true if the request comes through a gateway.
    pub(super) fn is_signed(&self) -> bool {
        self.requester.groups.contains(ANONYMOUS)
    }

    /// A stolen key must not give its thief further keys.
    fn require_owner(&self, user: &str) -> Result<(), Refusal> {
        if self.owns(user) && !self.is_signed() { Ok(()) } else { Err(Refusal::NotPermitted) }
    }

    pub(in crate::meta) fn may_add_key(&self, info: &AccessKeyInfo) -> Result<Permit, MetadataError> {
        self.require_owner(&info.user)?;
        if info.is_imported {
            self.require_admin()?;
        }
        Ok(Permit::ALL)
    }

    /// The key of another user is like one that does not exist.
    pub(in crate::meta) fn may_revoke_key(&self, request: &RevokeAccessKey) -> Result<Permit, MetadataError> {
        let owner = access_key::find(self.view, &request.id)?.info.user;
        self.require_owner(&owner).map(|()| Permit::ALL).map_err(|_| BucketRefusal::NoSuchAccessKey.into())
    }

    /// Returns the command that adds a key. `salt` must be random.
    ///
    /// # Errors
    /// The caller may not add this key.
    pub fn seal_access_key(&self, request: CreateAccessKey, salt: u64) -> Result<AddAccessKey, MetadataError> {
        let CreateAccessKey { id, user, imported } = request;
        let user = user.unwrap_or_else(|| self.requester.user.clone());
        let info = AccessKeyInfo { id, user, salt, created: FileTime::default(), is_imported: imported.is_some() };
        self.may_add_key(&info)?;
        access_key::seal(self.view, info, imported.as_ref())
    }

    /// Returns one page of the access keys.
    ///
    /// # Errors
    /// The caller asks for those of another user, and is no administrator.
    pub fn list_access_keys(&self, request: &ListAccessKeys) -> Result<Vec<AccessKeyInfo>, MetadataError> {
        let after = request.after.as_ref().map(|(user, id)| (user.clone(), id.as_str().to_owned()));
        let rows = match request.user.as_deref().or((!self.requester.is_privileged).then_some(self.user())) {
            None => USER_KEYS.range(..).after_key(after),
            Some(user) => {
                self.require_owner(user)?;
                let row = |id: &str| (user.to_owned(), id.to_owned());
                if after >= Some(row("~")) {
                    return Ok(Vec::new());
                }
                USER_KEYS.range(row("")..row("~")).after_key(after.filter(|(last, _)| last == user))
            }
        };
        let (mut rows, mut page) = (rows.scan(), Vec::new());
        while page.len() < LIST_PAGE_MAX
            && let Some(((_, id), ())) = rows.next(self.view)?
        {
            let info = ACCESS_KEYS.referred(self.view, id)?.info;
            page.extend((!access_key::has_ended(self.view, &info.id)?).then_some(info));
        }
        Ok(page)
    }

    /// Returns the secret from which those of all access keys are derived.
    ///
    /// # Errors
    /// The caller is no administrator.
    pub fn export_key_secret(&self) -> Result<KeySecret, MetadataError> {
        self.require_admin()?;
        access_key::cluster_secret(self.view)
    }
}
