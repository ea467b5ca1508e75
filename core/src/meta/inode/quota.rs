//! Decides whether a change fits into the quotas above it.
//!
//! Only a change that raises a sum above its limit is refused. So a quota can be below the usage, and what does not raise the
//! usage always works.

use super::usage::{self, QuotaUsage};
use super::{account, description, inodes, mark};
use crate::id::InodeId;
use crate::limit::DISPLACED_BYTES_ALLOWED;
use crate::limit::UNUSED_QUOTAS_MAX;
use crate::meta::cluster::allotment;
use crate::meta::record::{AccountRecord, Amount, Charges, MarkedDirectories, Resource, saturated};
use crate::meta::state::{QUOTAS, QuotaAllowance, Transaction};
use crate::meta::table::{MetadataError, StateError, StateReader};
use crate::model::{Quota, QuotaExcess, QuotaKind};
use crate::name::NameBytes;
use crate::refusal::Refusal;
use std::collections::BTreeMap;

/// The tree, the trash and the held files of a directory may together have this many times its quota of bytes.
///
/// The bound is on their sum, because deleting moves bytes from one to the other and is never refused. So directories that share
/// out the quota of their parent cannot bring the parent to its bound.
const STORED_QUOTAS_MAX: i128 = 3;

/// A user may have overwritten this many times the quota in place, if that is more than [`DISPLACED_BYTES_ALLOWED`].
const DISPLACED_QUOTAS_MAX: u64 = 2;

/// Writes the sums of a transaction, and fails with [`Refusal::QuotaExceeded`] if it has raised one above its limit.
pub fn settle(tx: &mut Transaction<'_>) -> Result<(), MetadataError> {
    let charged = tx.usage.charges.clone();
    let changed = usage::write(tx)?;
    if tx.usage.allowance == QuotaAllowance::Unlimited {
        return Ok(());
    }
    // For each user: one of its directories, its limits, and the change in all its directories.
    let mut by_user = BTreeMap::<String, (InodeId, Quota, QuotaUsage)>::new();
    for (directory, change) in changed {
        let charges = usage::charges(&tx.state, directory)?;
        let before = QuotaUsage::of(usage::of_tree(&tx.state, directory)?, charges) - change;
        if let Some(quota) = QUOTAS.get(&tx.state, directory)? {
            check_change(tx, (directory, quota), before, change)?;
        }
        if let Some(AccountRecord { user, quota }) = account::of(&tx.state, directory)? {
            let (.., sum) = by_user.entry(user).or_insert((directory, quota, QuotaUsage::default()));
            *sum = *sum + change;
        }
        // A copy or a move needs no admission, and an upload may have been admitted elsewhere.
        let charged = charged.get(&directory).copied().unwrap_or_default();
        let added = (change.used + charged.trash + charged.purged).bytes;
        if added > 0 {
            let limits = account::lowest_limits(&tx.state, directory)?.unwrap_or_default();
            check_stored(limits, before, charges - charged, added)?;
        }
    }
    for (user, (directory, quota, change)) in by_user {
        check_change(tx, (directory, quota), account::usage(&tx.state, &user)? - change, change)?;
    }
    Ok(())
}

/// Checks a change against one quota, with the allowance of its transaction. A refusal has the real limit.
fn check_change(
    tx: &Transaction<'_>,
    (directory, quota): (InodeId, Quota),
    before: QuotaUsage,
    change: QuotaUsage,
) -> Result<(), MetadataError> {
    let within = |quota, credit| {
        check(&tx.state, (directory, quota), before, change, credit)?;
        check_unused(&tx.state, (directory, quota), before, change)
    };
    let raised = |kind| quota.limit(kind).map(|limit| limit.saturating_add(saturated(tx.usage.credit.of(kind))));
    let allowed = match tx.usage.allowance {
        QuotaAllowance::Limit | QuotaAllowance::Unlimited => return within(quota, tx.usage.credit),
        QuotaAllowance::Credited => {
            within(Quota { bytes: raised(QuotaKind::Bytes), files: raised(QuotaKind::Files) }, Amount::default())
        }
        QuotaAllowance::Double => {
            within(Quota { bytes: quota.bytes.map(|limit| limit.saturating_mul(2)), ..quota }, tx.usage.credit)
        }
    };
    allowed.or_else(|_| within(quota, tx.usage.credit))
}

/// Fails if a change stores more bytes while the unused parts of blobs are above their bound.
fn check_unused(
    view: &dyn StateReader,
    (directory, quota): (InodeId, Quota),
    before: QuotaUsage,
    change: QuotaUsage,
) -> Result<(), MetadataError> {
    let (stored, unused) = (change.used.bytes + change.unused_bytes, before.unused_bytes + change.unused_bytes);
    let is_exceeded = |limit: &u64| stored > 0 && unused > i128::from(UNUSED_QUOTAS_MAX) * i128::from(*limit);
    let Some(limit) = quota.bytes.filter(is_exceeded) else { return Ok(()) };
    let (used, needed) = (saturated(before.used.bytes + before.unused_bytes), saturated(stored));
    let (name, kind) = (directory_name(view, directory)?, QuotaKind::Bytes);
    let excess = QuotaExcess { inode: directory, directory: name, kind, limit, used, reserved: 0, needed };
    Err(Refusal::QuotaExceeded(Box::new(excess)).into())
}

/// Fails with [`Refusal::QuotaExceeded`] unless an upload could reserve `amount` in these directories.
pub fn check_space(
    view: &dyn StateReader,
    marked: &MarkedDirectories,
    amount: Amount,
    credit: Amount,
) -> Result<(), MetadataError> {
    let change = QuotaUsage { reserved: amount, ..QuotaUsage::default() };
    for applying in of_marked(view, marked)? {
        check(view, (applying.directory, applying.quota), applying.usage(view)?, change, credit)?;
    }
    Ok(())
}

/// Fails with [`Refusal::QuotaExceeded`] if a directory, or the user that it counts for, uses more than its quota.
pub fn check_within(view: &dyn StateReader, directory: InodeId) -> Result<(), MetadataError> {
    for applying in of_marked(view, &MarkedDirectories(vec![directory]))? {
        let all = QuotaUsage { used: applying.usage(view)?.used, ..QuotaUsage::default() };
        check(view, (directory, applying.quota), QuotaUsage::default(), all, Amount::default())?;
    }
    Ok(())
}

/// Returns true if a directory uses at most twice of what its quotas allow.
pub fn is_within_twice(view: &dyn StateReader, directory: InodeId) -> Result<bool, MetadataError> {
    for applying in of_marked(view, &MarkedDirectories(vec![directory]))? {
        let (used, Quota { bytes, files }) = (applying.usage(view)?.used, applying.quota);
        let exceeds = |kind, limit: Option<u64>| limit.is_some_and(|limit| used.of(kind) > 2 * i128::from(limit));
        if exceeds(QuotaKind::Bytes, bytes) || exceeds(QuotaKind::Files, files.map(|files| files.saturating_add(1))) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Fails with [`Refusal::TrashFull`] if an upload of `bytes` more bytes to these directories has to wait.
pub fn check_trash(view: &dyn StateReader, marked: &MarkedDirectories, bytes: u64) -> Result<(), MetadataError> {
    for ApplyingQuota { directory, quota, .. } in of_marked(view, marked)? {
        let charges = usage::charges(view, directory)?;
        check_stored(quota, QuotaUsage::of(usage::of_tree(view, directory)?, charges), charges, bytes.into())?;
    }
    Ok(())
}

/// Fails with [`Refusal::TrashFull`] if the caller has overwritten too much in place to upload to this file.
///
/// These bytes count for their user, and not for a directory, because one that copies them back and forth could block others.
pub fn check_displaced(tx: &Transaction<'_>, file: InodeId) -> Result<(), MetadataError> {
    let bytes = if tx.request.is_privileged { 0 } else { allotment::of_caller(tx, Resource::DisplacedBytes)? };
    if bytes > DISPLACED_BYTES_ALLOWED {
        let marked = mark::of_inode(&tx.state, file, &inodes::referred(&tx.state, file)?)?;
        let limit = lowest_bytes(&tx.state, &marked)?;
        if limit.is_some_and(|limit| bytes > limit.saturating_mul(DISPLACED_QUOTAS_MAX)) {
            return Err(Refusal::TrashFull.into());
        }
    }
    Ok(())
}

/// The tree and the `added` bytes each count as one quota at most. So the wait ends when the excess of the trash is freed, also
/// where the quota is below the usage.
fn check_stored(quota: Quota, usage: QuotaUsage, charges: Charges, added: i128) -> Result<(), Refusal> {
    let Some(limit) = quota.bytes.map(i128::from) else { return Ok(()) };
    let tree = (usage.used - charges.held).bytes;
    let stored = charges.discarded_bytes() + tree.min(limit) + added.min(limit);
    if stored > STORED_QUOTAS_MAX * limit { Err(Refusal::TrashFull) } else { Ok(()) }
}

/// A quota that applies to what is below a directory.
pub struct ApplyingQuota {
    pub directory: InodeId,
    pub quota: Quota,
    /// The user whose quota it is; absent if it is that of the directory.
    pub user: Option<String>,
}

impl ApplyingQuota {
    /// Returns what counts against it.
    pub fn usage(&self, view: &dyn StateReader) -> Result<QuotaUsage, StateError> {
        self.user.as_ref().map_or_else(|| QuotaUsage::read(view, self.directory), |user| account::usage(view, user))
    }
}

/// Returns the quotas of these directories, and those of the users that they count for.
pub fn of_marked(view: &dyn StateReader, marked: &MarkedDirectories) -> Result<Vec<ApplyingQuota>, StateError> {
    let mut quotas = Vec::new();
    for &directory in &marked.0 {
        quotas.extend(QUOTAS.get(view, directory)?.map(|quota| ApplyingQuota { directory, quota, user: None }));
        let of_user = |AccountRecord { user, quota }| ApplyingQuota { directory, quota, user: Some(user) };
        quotas.extend(account::of(view, directory)?.map(of_user));
    }
    Ok(quotas)
}

/// Returns the lowest limit of bytes that applies below these directories.
pub fn lowest_bytes(view: &dyn StateReader, marked: &MarkedDirectories) -> Result<Option<u64>, StateError> {
    Ok(of_marked(view, marked)?.into_iter().filter_map(|applying| applying.quota.bytes).min())
}

/// Returns the whole name that a directory has or had last. That of the root is empty.
pub fn directory_name(view: &dyn StateReader, directory: InodeId) -> Result<NameBytes, StateError> {
    description::whole_name_of(view, directory, &inodes::referred(view, directory)?)
}

fn check(
    view: &dyn StateReader,
    (directory, quota): (InodeId, Quota),
    before: QuotaUsage,
    change: QuotaUsage,
    credit: Amount,
) -> Result<(), MetadataError> {
    for kind in QuotaKind::ALL {
        let Some(limit) = quota.limit(kind) else { continue };
        let (used, reserved) = (before.used.of(kind), before.reserved.of(kind));
        let (more_used, more_reserved) = (change.used.of(kind), change.reserved.of(kind));
        // A commit has made its room when it was reserved, but maybe with credit for a file that it does not replace now.
        let overuses = more_used > 0 && used + more_used > limit.into();
        let total = used + more_used + reserved + more_reserved - credit.of(kind);
        let overbooks = more_used + more_reserved > 0 && total > used.max(limit.into());
        if overuses || overbooks {
            let needed = more_used + more_reserved.max(0) - credit.of(kind);
            let [used, reserved, needed] = [used, reserved + more_reserved.min(0), needed.max(1)].map(saturated);
            let name = directory_name(view, directory)?;
            let excess = QuotaExcess { inode: directory, directory: name, kind, limit, used, reserved, needed };
            return Err(Refusal::QuotaExceeded(Box::new(excess)).into());
        }
    }
    Ok(())
}
