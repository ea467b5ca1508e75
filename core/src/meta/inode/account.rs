//! The quotas of users. Such a quota covers the home and all buckets of its user together.
//!
//! Their usage is added up when it is needed, so no sum can drift. An administrator decides how many buckets a user has.

use super::usage::{self, QuotaUsage};
use super::{inodes, mark};
use crate::id::InodeId;
use crate::meta::record::{AccountRecord, Amount};
use crate::meta::state::{ACCOUNT_DIRECTORIES, ACCOUNTS, OWNED_BUCKETS, QUOTAS, Transaction, USERS};
use crate::meta::table::{MetadataError, StateError, StateReader};
use crate::model::{BucketRefusal, Quota};

/// Maximum number of removed buckets of one user that have something in the trash.
const REMOVED_BUCKETS_MAX: usize = 1000;

/// Returns the user whose quota covers a directory, if there is one.
pub fn of(view: &dyn StateReader, directory: InodeId) -> Result<Option<AccountRecord>, StateError> {
    ACCOUNTS.get(view, directory)
}

/// Returns the lowest limits that apply to a directory itself: its own, or those of its user. They bound its trash.
pub fn lowest_limits(view: &dyn StateReader, directory: InodeId) -> Result<Option<Quota>, StateError> {
    let lower = |first: Option<u64>, second| first.into_iter().chain(second).min();
    let both = QUOTAS.get(view, directory)?.into_iter().chain(of(view, directory)?.map(|account| account.quota));
    Ok(both.reduce(|own, user| Quota { bytes: lower(own.bytes, user.bytes), files: lower(own.files, user.files) }))
}

/// Returns the directories that the quota of a user covers.
pub fn directories(view: &dyn StateReader, user: &str) -> Result<Vec<InodeId>, StateError> {
    let key = |id| (user.to_owned(), InodeId(id));
    let keys = ACCOUNT_DIRECTORIES.range(key(0)..=key(u64::MAX)).keys(view, usize::MAX)?;
    Ok(keys.into_iter().map(|(_, directory)| directory).collect())
}

/// Returns what counts against the quota of a user.
pub fn usage(view: &dyn StateReader, user: &str) -> Result<QuotaUsage, StateError> {
    let add = |sum, directory| Ok(sum + QuotaUsage::read(view, directory)?);
    directories(view, user)?.into_iter().try_fold(QuotaUsage::default(), add)
}

/// Returns the directories of the buckets that a user owns.
pub fn buckets(view: &dyn StateReader, user: &str) -> Result<Vec<InodeId>, StateError> {
    let key = |name: &str| (user.to_owned(), name.to_owned());
    Ok(OWNED_BUCKETS.range(key("")..key("~")).rows(view, usize::MAX)?.into_iter().map(|(_, id)| id).collect())
}

/// Rebuilds the list of directories that a user's quota covers, after a change of its record or its buckets.
///
/// A removed bucket stays on the list while it has items in the trash, but no longer has a quota.
pub fn update(tx: &mut Transaction<'_>, user: &str) -> Result<(), StateError> {
    let record = USERS.get(&tx.state, user.to_owned())?.unwrap_or_default();
    let quota = record.settings.quota;
    for directory in directories(&tx.state, user)? {
        if quota == Quota::default() || removed_trash(&tx.state, directory)?.files == 0 {
            tx.delete(ACCOUNT_DIRECTORIES, (user.to_owned(), directory));
        }
        if of(&tx.state, directory)?.is_some_and(|account| account.user == user) {
            tx.delete(ACCOUNTS, directory);
            set_mark(tx, directory, false)?;
        }
    }
    if quota == Quota::default() {
        return Ok(());
    }
    for directory in buckets(&tx.state, user)?.into_iter().chain(*record.home) {
        if !is_linked(&tx.state, directory)? {
            continue;
        }
        // The home of one user may be the bucket of another. It counts for one of them.
        if let Some(other) = of(&tx.state, directory)? {
            tx.delete(ACCOUNT_DIRECTORIES, (other.user, directory));
        }
        tx.put(ACCOUNT_DIRECTORIES, (user.to_owned(), directory), &());
        tx.put(ACCOUNTS, directory, &AccountRecord { user: user.to_owned(), quota });
        set_mark(tx, directory, true)?;
    }
    Ok(())
}

/// Keeps the trash of a bucket that was just removed on the list of the user whose quota has covered it.
pub fn remember_removed(tx: &mut Transaction<'_>, user: &str, bucket: InodeId) {
    tx.put(ACCOUNT_DIRECTORIES, (user.to_owned(), bucket), &());
}

/// Fails with [`BucketRefusal::RemovedBucketsFull`] if the removed buckets of a user have more in the trash than its quota. Each new
/// bucket could add as much again.
pub fn check_removed(view: &dyn StateReader, user: &str, quota: Quota) -> Result<(), MetadataError> {
    let (mut trash, mut count) = (Amount::default(), 0);
    for directory in directories(view, user)? {
        let own = removed_trash(view, directory)?;
        (trash, count) = (trash + own, count + usize::from(own.files > 0));
    }
    let is_full = count >= REMOVED_BUCKETS_MAX || usage::has_excess_trash(Some(quota), trash);
    if is_full { Err(BucketRefusal::RemovedBucketsFull.into()) } else { Ok(()) }
}

/// Returns the amount that a removed directory has in the trash, or zero if the directory is still in the tree.
fn removed_trash(view: &dyn StateReader, directory: InodeId) -> Result<Amount, StateError> {
    Ok(if is_linked(view, directory)? { Amount::default() } else { usage::charges(view, directory)?.trash })
}

/// Returns false if a directory was removed.
pub fn is_linked(view: &dyn StateReader, directory: InodeId) -> Result<bool, StateError> {
    Ok(directory == InodeId::ROOT || inodes::get(view, directory)?.is_some_and(|record| record.links() > 0))
}

fn set_mark(tx: &mut Transaction<'_>, directory: InodeId, has_account: bool) -> Result<(), StateError> {
    // Add an empty charge, so that the directory's trash is compared with its limits again.
    tx.usage.charges.entry(directory).or_default();
    match inodes::get(&tx.state, directory)? {
        Some(_) => mark::change(tx, directory, |marks| *marks.has_account = has_account),
        None => Ok(()),
    }
}
