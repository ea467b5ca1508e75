//! Withdraws the privileges that a recovery brought back.
//!
//! A user, bucket or node that the restored state lacks is no error: a refusal would keep a storage
//! node from returning its revocation list, and clients wait for that.

use crate::bucket::{lost_lock, setting};
use crate::cluster::{membership, origin, revocation};
use crate::identity::{binding, console, provider, user_change};
use crate::record::UserRecord;
use crate::state::{BUCKETS, Transaction, USERS};
use crate::table::MetadataError;
use dfs_core::model::{
    BucketChange, ChangeBucket, CredentialId, NodeMode, Privilege, PublicAccessBlock, Revoked,
};
use dfs_core::types::id::InodeId;

/// Reduces a privilege to at most `limit`.
pub fn reduce(
    tx: &mut Transaction<'_>,
    privilege: &Privilege,
    limit: u32,
) -> Result<(), MetadataError> {
    match privilege {
        Privilege::Buckets(name) => {
            if let Some(record) = tx.get(USERS, name.clone())? {
                let buckets_max = record.buckets_max.min(limit);
                tx.put(USERS, name.clone(), &UserRecord { buckets_max, ..record });
            }
        }
        Privilege::ObjectLock(name) => {
            if let Some(mut record) = tx.get(USERS, name.clone())?
                && record.settings.lock_days > limit
            {
                record.settings.lock_days = limit;
                tx.put(USERS, name.clone(), &record);
                user_change::limit_object_locks(tx, name, limit)?;
            }
        }

        // The other privileges are all or nothing, so this one was given back.
        _ if limit > 0 => {}

        // Add a missing record, because a certificate works without one.
        Privilege::Login(name) => {
            if !revocation::is_revoked(&tx.state, &Revoked::User(name.clone()))? {
                let mut record = tx.get(USERS, name.clone())?.unwrap_or_default();
                record.settings.is_disabled = true;
                tx.put(USERS, name.clone(), &record);
            }
        }
        Privilege::Membership(membership) => {
            if let Some(mut record) = tx.get(USERS, membership.user.clone())? {
                record.groups.remove(&membership.group);
                if let Some(binding) = &mut record.binding {
                    binding.groups.remove(&membership.group);
                }
                tx.put(USERS, membership.user.clone(), &record);
                origin::delete(tx, CredentialId::Membership(membership.clone()));
            }
        }
        // These are looked up when a new ACL would give a former owner rights again, and at a
        // first sign-in.
        Privilege::BucketOwner(..) | Privilege::SignIn(_) => {}
        Privilege::Policy(bucket) => change_bucket(tx, *bucket, BucketChange::Policy(None))?,
        // The lost block is unknown, so assume the strictest.
        Privilege::PublicAccess(bucket) => {
            change_bucket(tx, *bucket, BucketChange::PublicAccess(Some(PublicAccessBlock::FULL)))?;
        }
        Privilege::Provider(issuer) => provider::delete_provider(tx, issuer),
        Privilege::Password(user) => console::store_password(tx, user, None)?,
        Privilege::Binding(user) => binding::unbind(tx, user)?,
        Privilege::Local(user) => binding::bind_to_nobody(tx, user)?,
        Privilege::Deletion(version) => {
            lost_lock::change_version(tx, *version, |_, object| {
                object.lock.legal_hold = Some(true);
            })?;
        }
        Privilege::StorageNode(node) => {
            if let Some(record) = tx.node(*node)? {
                membership::store_mode(tx, record, NodeMode::Removed)?;
            }
        }
    }
    Ok(())
}

/// Changes a setting of a bucket, if the bucket exists.
fn change_bucket(
    tx: &mut Transaction<'_>,
    bucket: InodeId,
    change: BucketChange,
) -> Result<(), MetadataError> {
    if BUCKETS.contains(&tx.state, bucket)? {
        setting::apply(tx, &ChangeBucket { bucket, change })?;
    }
    Ok(())
}
