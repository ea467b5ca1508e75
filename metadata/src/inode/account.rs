//! User quotas. One such quota covers a user's home and all of its buckets together.
//!
//! A user's usage is summed on demand, so no stored total can drift. An administrator limits the
//! number of a user's buckets, and thus the cost of the sum.

use super::usage::{self, QuotaUsage};
use super::{inodes, mark};
use crate::record::{AccountRecord, Amount};
use crate::state::{
    ACCOUNT_DIRECTORIES, ACCOUNTS, BUCKETS, OWNED_BUCKETS, QUOTAS, Transaction, USERS,
};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::model::{BucketRefusal, Quota};
use dfs_core::types::id::InodeId;

/// Maximum number of a user's removed buckets that still have items in the trash.
const REMOVED_BUCKETS_MAX: usize = 1000;

/// Returns the user whose quota covers a directory, if there is one.
pub fn of(view: &dyn StateReader, directory: InodeId) -> Result<Option<AccountRecord>, StateError> {
    ACCOUNTS.get(view, directory)
}

/// Returns the lower of a directory's own quota and its user's quota, for each limit.
///
/// These limits bound the directory's trash.
pub fn lowest_limits(
    view: &dyn StateReader,
    directory: InodeId,
) -> Result<Option<Quota>, StateError> {
    let lower = |first: Option<u64>, second| first.into_iter().chain(second).min();
    let quotas = QUOTAS
        .get(view, directory)?
        .into_iter()
        .chain(of(view, directory)?.map(|account| account.quota));
    Ok(quotas.reduce(|own, user| Quota {
        bytes: lower(own.bytes, user.bytes),
        files: lower(own.files, user.files),
    }))
}

/// Returns the directories that the quota of a user covers.
pub fn directories(view: &dyn StateReader, user: &str) -> Result<Vec<InodeId>, StateError> {
    let key = |id| (user.to_owned(), InodeId(id));
    let keys = ACCOUNT_DIRECTORIES.range(key(0)..=key(u64::MAX)).keys(view, usize::MAX)?;
    Ok(keys.into_iter().map(|(_, directory)| directory).collect())
}

/// Returns the total usage of all directories that a user's quota covers.
pub fn usage(view: &dyn StateReader, user: &str) -> Result<QuotaUsage, StateError> {
    let mut total = QuotaUsage::default();
    for directory in directories(view, user)? {
        total = total + QuotaUsage::read(view, directory)?;
    }
    Ok(total)
}

/// Returns the directories of the buckets that a user owns.
pub fn buckets(view: &dyn StateReader, user: &str) -> Result<Vec<InodeId>, StateError> {
    let key = |name: &str| (user.to_owned(), name.to_owned());
    // "~" sorts after every bucket name.
    Ok(OWNED_BUCKETS
        .range(key("")..key("~"))
        .rows(view, usize::MAX)?
        .into_iter()
        .map(|(_, id)| id)
        .collect())
}

/// Rebuilds the list of directories under a user's quota after its record or buckets change.
///
/// A removed bucket stays on the list while it has items in the trash, but no longer has a quota.
pub fn update(tx: &mut Transaction<'_>, user: &str) -> Result<(), StateError> {
    let record = USERS.get(&tx.state, user.to_owned())?.unwrap_or_default();
    let quota = record.settings.quota;

    // Detach the directories that the quota has covered so far.
    for directory in directories(&tx.state, user)? {
        // Keep only removed buckets that still have trash. The default quota means no quota.
        if quota == Quota::default() || removed_trash(&tx.state, directory)?.files == 0 {
            tx.delete(ACCOUNT_DIRECTORIES, (user.to_owned(), directory));
        }
        if of(&tx.state, directory)?.is_some_and(|account| account.user == user) {
            tx.delete(ACCOUNTS, directory);
            set_user_quota_flag(tx, directory, false)?;
            return_to_bucket_owner(tx, directory, user)?;
        }
    }

    if quota == Quota::default() {
        return Ok(());
    }

    // Attach the user's current buckets and home.
    for directory in buckets(&tx.state, user)?.into_iter().chain(record.home) {
        if !is_linked(&tx.state, directory)? {
            continue;
        }

        // One user's home may be another user's bucket. It can count for only one of them.
        if let Some(other) = of(&tx.state, directory)? {
            if record.home != Some(directory) {
                continue;
            }
            tx.delete(ACCOUNT_DIRECTORIES, (other.user, directory));
        }
        attach(tx, directory, &AccountRecord { user: user.to_owned(), quota })?;
    }

    Ok(())
}

/// Puts a directory under a user's quota.
fn attach(
    tx: &mut Transaction<'_>,
    directory: InodeId,
    account: &AccountRecord,
) -> Result<(), StateError> {
    tx.put(ACCOUNT_DIRECTORIES, (account.user.clone(), directory), &());
    tx.put(ACCOUNTS, directory, account);
    set_user_quota_flag(tx, directory, true)
}

/// Puts a directory that `former_user` released under its owner's quota, if it is a bucket.
fn return_to_bucket_owner(
    tx: &mut Transaction<'_>,
    directory: InodeId,
    former_user: &str,
) -> Result<(), StateError> {
    let bucket = BUCKETS.get(&tx.state, directory)?;
    let Some(bucket) = bucket.filter(|bucket| bucket.owner != former_user) else { return Ok(()) };

    let quota = USERS.get(&tx.state, bucket.owner.clone())?.unwrap_or_default().settings.quota;
    if quota == Quota::default() {
        return Ok(());
    }
    attach(tx, directory, &AccountRecord { user: bucket.owner, quota })
}

/// Keeps a removed bucket on a user's list, so that its trash still counts for that user.
pub fn remember_removed(tx: &mut Transaction<'_>, user: &str, bucket: InodeId) {
    tx.put(ACCOUNT_DIRECTORIES, (user.to_owned(), bucket), &());
}

/// Fails if a user's removed buckets have more in the trash than its quota allows.
///
/// Without this check, each new bucket could add as much trash again. The refusal is
/// [`BucketRefusal::RemovedBucketsFull`].
pub fn check_removed(
    view: &dyn StateReader,
    user: &str,
    quota: Quota,
) -> Result<(), MetadataError> {
    let mut trash = Amount::default();
    let mut bucket_count = 0;
    for directory in directories(view, user)? {
        let bucket_trash = removed_trash(view, directory)?;
        trash += bucket_trash;
        bucket_count += usize::from(bucket_trash.files > 0);
    }

    let is_full =
        bucket_count >= REMOVED_BUCKETS_MAX || usage::has_excess_trash(Some(quota), trash);
    if is_full { Err(BucketRefusal::RemovedBucketsFull.into()) } else { Ok(()) }
}

/// Returns the size of a removed directory's trash, or zero if it is still in the tree.
fn removed_trash(view: &dyn StateReader, directory: InodeId) -> Result<Amount, StateError> {
    Ok(if is_linked(view, directory)? {
        Amount::default()
    } else {
        usage::charges(view, directory)?.trash
    })
}

/// Returns false if a directory was removed.
pub fn is_linked(view: &dyn StateReader, directory: InodeId) -> Result<bool, StateError> {
    Ok(directory == InodeId::ROOT
        || inodes::get(view, directory)?.is_some_and(|record| record.links() > 0))
}

/// Sets or clears the flag on a directory which says that a user's quota covers it.
fn set_user_quota_flag(
    tx: &mut Transaction<'_>,
    directory: InodeId,
    has_account: bool,
) -> Result<(), StateError> {
    usage::handle_new_limits(tx, directory);

    match inodes::get(&tx.state, directory)? {
        Some(_) => mark::change(tx, directory, |marks| marks.has_account = has_account),
        None => Ok(()),
    }
}
