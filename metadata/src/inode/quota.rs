//! Decides whether a change fits into the quotas above it.
//!
//! A change is refused only if it raises the usage above a limit. So a quota can be set below the
//! current usage, and changes that do not raise the usage always succeed.

use super::overdraft::{self, StoredBytes};
use super::usage::{self, QuotaUsage};
use super::{account, description, fence, inodes, mark};
use crate::cluster::allotment;
use crate::record::{AccountRecord, Amount, MarkedDirectories, Resource, saturated};
use crate::state::{QUOTAS, QuotaAllowance, Transaction};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::format::FormatLevel;
use dfs_core::limit::{DISPLACED_BYTES_ALLOWED, UNUSED_QUOTAS_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{Quota, QuotaExcess, QuotaKind};
use dfs_core::types::id::InodeId;
use dfs_core::types::name::NameBytes;
use std::collections::BTreeMap;

/// A transaction's effect on one user's quota.
struct AccountChange {
    /// One of the user's changed directories, which a refusal names.
    directory: InodeId,
    quota: Quota,
    /// The total change in all the user's directories.
    change: QuotaUsage,
}

/// Writes a transaction's usage totals, and checks them against the quotas.
///
/// Fails with [`Refusal::QuotaExceeded`] if the transaction has raised a total above its limit.
pub fn settle(tx: &mut Transaction<'_>) -> Result<(), MetadataError> {
    let new_charges = tx.usage.charges.clone();
    let changes = usage::write(tx)?;
    if tx.usage.allowance == QuotaAllowance::Unlimited {
        return Ok(());
    }

    // Check each directory's own quota. A user's quota spans several directories, so sum their
    // changes in `by_user` and check those last.
    let mut by_user = BTreeMap::<String, AccountChange>::new();
    let mut excess_writes = Vec::new();
    for (directory, change) in changes {
        let charges = usage::charges(&tx.state, directory)?;
        let before = QuotaUsage::of(usage::of_tree(&tx.state, directory)?, charges) - change;
        if let Some(quota) = QUOTAS.get(&tx.state, directory)? {
            check_change(tx, directory, quota, before, change)?;
        }

        if let Some(AccountRecord { user, quota }) = account::of(&tx.state, directory)? {
            let total = by_user.entry(user).or_insert(AccountChange {
                directory,
                quota,
                change: QuotaUsage::default(),
            });
            total.change = total.change + change;
        }

        // Check the trash limit here too. The check at the start of an upload misses copies and
        // moves, and uploads that are committed to another directory.
        let new_charges = new_charges.get(&directory).copied().unwrap_or_default();
        let added_bytes = (change.used + new_charges.trash + new_charges.purged).bytes;
        if added_bytes > 0
            && let Some(limits) = account::lowest_limits(&tx.state, directory)?
            && let Some(quota_bytes) = limits.bytes
        {
            // Nameless files (`held`) are part of the charges, so do not count them twice.
            let charges = charges - new_charges;
            let tree_bytes = (before.used - charges.held).bytes;
            let write = StoredBytes { directory, quota_bytes, tree_bytes, charges, added_bytes };

            overdraft::check(&tx.state, &write)?;
            if write.excess() > 0 {
                excess_writes.push(write);
            }
        }
    }

    for (user, AccountChange { directory, quota, change }) in by_user {
        let before = account::usage(&tx.state, &user)? - change;
        check_change(tx, directory, quota, before, change)?;
    }
    overdraft::borrow(tx, &excess_writes)
}

/// Checks a change against one quota, whose limits some commands may exceed.
///
/// The transaction's allowance can double the byte limit, or raise the limits by the credit: the
/// usage of the file that an upload will replace.
fn check_change(
    tx: &Transaction<'_>,
    directory: InodeId,
    quota: Quota,
    before: QuotaUsage,
    change: QuotaUsage,
) -> Result<(), MetadataError> {
    let check_against = |quota, credit| {
        check(&tx.state, directory, quota, before, change, credit)?;
        check_unused(&tx.state, directory, quota, before, change)
    };
    let credited_limit = |kind| {
        quota.limit(kind).map(|limit| limit.saturating_add(saturated(tx.usage.credit.of(kind))))
    };

    let relaxed_result = match tx.usage.allowance {
        QuotaAllowance::Limit | QuotaAllowance::Unlimited => {
            return check_against(quota, tx.usage.credit);
        }
        QuotaAllowance::Credited => check_against(
            Quota {
                bytes: credited_limit(QuotaKind::Bytes),
                files: credited_limit(QuotaKind::Files),
            },
            Amount::default(),
        ),
        QuotaAllowance::Double => check_against(
            Quota { bytes: quota.bytes.map(|limit| limit.saturating_mul(2)), ..quota },
            tx.usage.credit,
        ),
    };

    // On failure, check again with the real quota, so that the refusal reports the real limit.
    relaxed_result.or_else(|_| check_against(quota, tx.usage.credit))
}

/// Fails if a change adds bytes while edited files waste too much space.
///
/// Unused bytes are the parts of blobs that no longer hold file data. They may reach
/// [`UNUSED_QUOTAS_MAX`] times the byte quota.
fn check_unused(
    view: &dyn StateReader,
    directory: InodeId,
    quota: Quota,
    before: QuotaUsage,
    change: QuotaUsage,
) -> Result<(), MetadataError> {
    let added_bytes = change.used.bytes + change.unused_bytes;
    let unused_bytes = before.unused_bytes + change.unused_bytes;
    let is_exceeded = |limit: &u64| {
        added_bytes > 0 && unused_bytes > i128::from(UNUSED_QUOTAS_MAX) * i128::from(*limit)
    };
    let Some(limit) = quota.bytes.filter(is_exceeded) else { return Ok(()) };

    let used = saturated(before.used.bytes + before.unused_bytes);
    let needed = saturated(added_bytes);
    let name = directory_name(view, directory)?;
    let kind = QuotaKind::Bytes;
    let excess =
        QuotaExcess { inode: directory, directory: name, kind, limit, used, reserved: 0, needed };
    Err(Refusal::QuotaExceeded(Box::new(excess)).into())
}

/// Fails with [`Refusal::QuotaExceeded`] unless an upload could reserve `amount` in these
/// directories.
///
/// `credit` is the usage that the upload will free by replacing a file.
pub fn check_space(
    view: &dyn StateReader,
    marked: &MarkedDirectories,
    amount: Amount,
    credit: Amount,
) -> Result<(), MetadataError> {
    let change = QuotaUsage { reserved: amount, ..QuotaUsage::default() };
    for applicable in of_marked(view, marked)? {
        check(
            view,
            applicable.directory,
            applicable.quota,
            applicable.usage(view)?,
            change,
            credit,
        )?;
    }
    Ok(())
}

/// Fails with [`Refusal::QuotaExceeded`] if a directory exceeds its own or its user's quota.
pub fn check_within(view: &dyn StateReader, directory: InodeId) -> Result<(), MetadataError> {
    for applicable in of_marked(view, &MarkedDirectories(vec![directory]))? {
        // Check the whole usage as if it were added to an empty directory.
        let change = QuotaUsage { used: applicable.usage(view)?.used, ..QuotaUsage::default() };
        check(view, directory, applicable.quota, QuotaUsage::default(), change, Amount::default())?;
    }
    Ok(())
}

/// Returns true if a directory uses at most twice its quotas.
pub fn is_within_twice(view: &dyn StateReader, directory: InodeId) -> Result<bool, MetadataError> {
    for applicable in of_marked(view, &MarkedDirectories(vec![directory]))? {
        let used = applicable.usage(view)?.used;
        let Quota { bytes, files } = applicable.quota;
        let exceeds = |kind, limit: Option<u64>| {
            limit.is_some_and(|limit| used.of(kind) > 2 * i128::from(limit))
        };
        // The file limit is raised by one before it is doubled.
        if exceeds(QuotaKind::Bytes, bytes)
            || exceeds(QuotaKind::Files, files.map(|files| files.saturating_add(1)))
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Fails with [`Refusal::TrashFull`] if the trash must shrink before `bytes` can be uploaded.
pub fn check_trash(
    view: &dyn StateReader,
    marked: &MarkedDirectories,
    bytes: u64,
) -> Result<(), MetadataError> {
    for ApplyingQuota { directory, quota, .. } in of_marked(view, marked)? {
        let Some(quota_bytes) = quota.bytes else { continue };
        let stored = StoredBytes::read(view, directory, quota_bytes)?;
        overdraft::check(view, &StoredBytes { added_bytes: bytes.into(), ..stored })?;
    }
    Ok(())
}

/// Fails with [`Refusal::TrashFull`] if the caller has overwritten too many bytes in place.
///
/// Overwritten bytes count for the user, not for a directory. Otherwise a user who copies bytes
/// back and forth could block other users.
pub fn check_displaced(tx: &Transaction<'_>, file: InodeId) -> Result<(), MetadataError> {
    let bytes = if tx.request.is_privileged {
        0
    } else {
        allotment::of_caller(tx, Resource::DisplacedBytes)?
    };
    // Every user has a fixed allowance. Above that, the limit is a multiple of the file's lowest
    // quota.
    if bytes > DISPLACED_BYTES_ALLOWED {
        let marked = mark::of_inode(&tx.state, file, &inodes::referred(&tx.state, file)?)?;
        let limit = lowest_bytes(&tx.state, &marked)?;
        if limit.is_some_and(|limit| bytes > overdraft::user_allowance(limit)) {
            return Err(Refusal::TrashFull.into());
        }
    }
    Ok(())
}

/// A quota that applies to the files below a directory.
pub struct ApplyingQuota {
    pub directory: InodeId,
    pub quota: Quota,
    /// The user, if this is a user quota; absent for the directory's own quota.
    pub user: Option<String>,
}

impl ApplyingQuota {
    /// Returns the usage that counts against this quota.
    pub fn usage(&self, view: &dyn StateReader) -> Result<QuotaUsage, StateError> {
        match &self.user {
            Some(user) => account::usage(view, user),
            None => QuotaUsage::read(view, self.directory),
        }
    }
}

/// Returns the directories' own quotas, and the user quotas that cover them.
pub fn of_marked(
    view: &dyn StateReader,
    marked: &MarkedDirectories,
) -> Result<Vec<ApplyingQuota>, StateError> {
    let mut quotas = Vec::new();
    for &directory in &marked.0 {
        if let Some(quota) = QUOTAS.get(view, directory)? {
            quotas.push(ApplyingQuota { directory, quota, user: None });
        }
        if let Some(AccountRecord { user, quota }) = account::of(view, directory)? {
            quotas.push(ApplyingQuota { directory, quota, user: Some(user) });
        }
    }
    Ok(quotas)
}

/// Fails with [`Refusal::CrossesMark`] if a directory takes hard links across a limit of bytes.
///
/// [`mark::check_move`] lets a marked directory pass, but its links can be older than its mark. One
/// with snapshots or a limit of its own was searched for such links when it got them.
pub fn check_moved_links(
    tx: &Transaction<'_>,
    moved: InodeId,
    from: InodeId,
    to: InodeId,
) -> Result<(), MetadataError> {
    let view = &tx.state;
    if view.level < FormatLevel::RELEASE_0_5
        || from == to
        || usage::of_tree(view, moved)?.linked == 0
    {
        return Ok(());
    }

    let limited_above = |directory| -> Result<Vec<InodeId>, StateError> {
        let quotas = of_marked(view, &mark::above(view, directory)?)?;
        let limits = quotas.iter().filter(|applying| applying.quota.bytes.is_some());
        Ok(limits.map(|applying| applying.directory).collect())
    };
    let is_refused = limited_above(from)? != limited_above(to)?
        && !inodes::referred_directory(view, moved)?.1.marks.has_snapshots
        && lowest_bytes(view, &MarkedDirectories(vec![moved]))?.is_none()
        && !fence::is_round_in(tx, from, to)?;
    if is_refused { Err(Refusal::CrossesMark.into()) } else { Ok(()) }
}

/// Returns the lowest limit of bytes that applies below these directories.
pub fn lowest_bytes(
    view: &dyn StateReader,
    marked: &MarkedDirectories,
) -> Result<Option<u64>, StateError> {
    Ok(of_marked(view, marked)?.into_iter().filter_map(|applying| applying.quota.bytes).min())
}

/// Returns a directory's current or last full path. The root's path is empty.
pub fn directory_name(view: &dyn StateReader, directory: InodeId) -> Result<NameBytes, StateError> {
    description::path_bytes_of(view, directory, &inodes::referred(view, directory)?)
}

/// Fails if `change` raises the usage, or the usage plus reservations, above a limit.
///
/// `credit` is the usage that an upload will free by replacing a file.
fn check(
    view: &dyn StateReader,
    directory: InodeId,
    quota: Quota,
    before: QuotaUsage,
    change: QuotaUsage,
    credit: Amount,
) -> Result<(), MetadataError> {
    for kind in QuotaKind::ALL {
        let Some(limit) = quota.limit(kind) else { continue };
        let used = before.used.of(kind);
        let reserved = before.reserved.of(kind);
        let more_used = change.used.of(kind);
        let more_reserved = change.reserved.of(kind);

        // Check the usage without `credit`. An upload may reserve its space on the assumption
        // that it replaces a file, and then not replace it.
        let usage_exceeds_limit = more_used > 0 && used + more_used > limit.into();

        // Check usage and reservations together. A directory that is already over its limit may
        // still replace a file, as long as the total does not rise above its present usage.
        let total = used + more_used + reserved + more_reserved - credit.of(kind);
        let total_exceeds_limit = more_used + more_reserved > 0 && total > used.max(limit.into());

        if usage_exceeds_limit || total_exceeds_limit {
            // In the error, a growing reservation counts as needed, and a shrinking one lowers
            // `reserved`.
            let needed = more_used + more_reserved.max(0) - credit.of(kind);
            let excess = QuotaExcess {
                inode: directory,
                directory: directory_name(view, directory)?,
                kind,
                limit,
                used: saturated(used),
                reserved: saturated(reserved + more_reserved.min(0)),
                needed: saturated(needed.max(1)),
            };
            return Err(Refusal::QuotaExceeded(Box::new(excess)).into());
        }
    }

    Ok(())
}
