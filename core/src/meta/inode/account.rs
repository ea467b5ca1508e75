//! The quotas of users. Such a quota covers the home and all buckets of its user together.
//!
//! Their usage is added up when it is needed, so no sum can drift. An administrator decides how many buckets a user has.

use super::usage::QuotaUsage;
use crate::id::InodeId;
use crate::meta::record::AccountRecord;
use crate::meta::state::{ACCOUNT_DIRECTORIES, ACCOUNTS, OWNED_BUCKETS, QUOTAS, Transaction, USERS};
use crate::meta::table::{StateError, StateReader};
use crate::model::Quota;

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

/// Lists the directories of a user again, after a change of its record or its buckets.
pub fn update(tx: &mut Transaction<'_>, user: &str) -> Result<(), StateError> {
    for directory in directories(&tx.state, user)? {
        tx.delete(ACCOUNT_DIRECTORIES, (user.to_owned(), directory));
        tx.delete(ACCOUNTS, directory);
        // The trash of the directory is compared with its limits again.
        tx.usage.charges.entry(directory).or_default();
    }
    let record = USERS.get(&tx.state, user.to_owned())?.unwrap_or_default();
    let quota = record.settings.quota;
    if quota == Quota::default() {
        return Ok(());
    }
    for directory in buckets(&tx.state, user)?.into_iter().chain(*record.home) {
        // The home of one user may be the bucket of another. It counts for one of them.
        if let Some(other) = of(&tx.state, directory)? {
            tx.delete(ACCOUNT_DIRECTORIES, (other.user, directory));
        }
        tx.put(ACCOUNT_DIRECTORIES, (user.to_owned(), directory), &());
        tx.put(ACCOUNTS, directory, &AccountRecord { user: user.to_owned(), quota });
        tx.usage.charges.entry(directory).or_default();
    }
    Ok(())
}
