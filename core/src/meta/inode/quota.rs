//! Decides whether a change fits into the quotas above it.
//!
//! Only a change that raises a sum above its limit is refused. So a quota can be below the usage, and what does not raise the
//! usage always works.

use super::usage::{self, QuotaUsage};
use super::{description, inodes, mark};
use crate::id::InodeId;
use crate::limit::DISPLACED_BYTES_ALLOWED;
use crate::meta::cluster::allotment;
use crate::meta::record::{Amount, MarkedDirectories, Resource, saturated};
use crate::meta::state::{QUOTAS, QuotaAllowance, Transaction};
use crate::meta::table::{MetadataError, StateError, StateReader};
use crate::model::{Quota, QuotaExcess, QuotaKind};
use crate::name::NameBytes;
use crate::refusal::Refusal;
use std::collections::BTreeMap;

/// Uploads wait while a directory has more than this many times its quota of bytes in the trash, and in held files.
const TRASH_QUOTAS_MAX: i128 = 2;

/// Writes the sums of a transaction, and fails with [`Refusal::QuotaExceeded`] if it has raised one above its limit.
pub fn settle(tx: &mut Transaction<'_>) -> Result<(), MetadataError> {
    let discarded: BTreeMap<InodeId, i128> =
        tx.usage.charges.iter().map(|(directory, added)| (*directory, (added.trash + added.purged).bytes)).collect();
    let changed = usage::write(tx)?;
    for (directory, change) in changed.into_iter().filter(|_| tx.usage.allowance != QuotaAllowance::Unlimited) {
        let (quota, charges) = (QUOTAS.referred(&tx.state, directory)?, usage::charges(&tx.state, directory)?);
        let after = QuotaUsage::of(usage::of_tree(&tx.state, directory)?, charges);
        let before = QuotaUsage { used: after.used - change.used, reserved: after.reserved - change.reserved };
        let within = |quota| check(&tx.state, (directory, quota), before, change, tx.usage.credit);
        let doubled = Quota { bytes: quota.bytes.map(|limit| limit.saturating_mul(2)), ..quota };
        // A refusal has the real limit.
        if tx.usage.allowance == QuotaAllowance::Limit || within(doubled).is_err() {
            within(quota)?;
        }
        // A copy needs no admission, and an upload may have been admitted elsewhere.
        let discarded = discarded.get(&directory).copied().unwrap_or(0);
        if tx.usage.is_commit && change.used.bytes + discarded > 0 {
            check_discarded(quota, charges.discarded_bytes() - discarded)?;
        }
    }
    Ok(())
}

/// Fails with [`Refusal::QuotaExceeded`] unless an upload could reserve `amount` in these directories.
pub fn check_room(
    view: &dyn StateReader,
    marked: &MarkedDirectories,
    amount: Amount,
    credit: Amount,
) -> Result<(), MetadataError> {
    let change = QuotaUsage { used: Amount::default(), reserved: amount };
    for (directory, quota) in of_marked(view, marked)? {
        check(view, (directory, quota), QuotaUsage::read(view, directory)?, change, credit)?;
    }
    Ok(())
}

/// Fails with [`Refusal::TrashFull`] if uploads to these directories have to wait.
pub fn check_trash(view: &dyn StateReader, marked: &MarkedDirectories) -> Result<(), MetadataError> {
    for (directory, quota) in of_marked(view, marked)? {
        check_discarded(quota, usage::charges(view, directory)?.discarded_bytes())?;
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
        of_marked(&tx.state, &marked)?.into_iter().try_for_each(|(_, quota)| check_discarded(quota, bytes.into()))?;
    }
    Ok(())
}

/// Held files are discarded too, although they count against the quota. Replacing a file needs no room, and the old one can be
/// held in turn.
fn check_discarded(quota: Quota, bytes: i128) -> Result<(), Refusal> {
    let is_full = quota.bytes.is_some_and(|limit| bytes > TRASH_QUOTAS_MAX * i128::from(limit));
    if is_full { Err(Refusal::TrashFull) } else { Ok(()) }
}

/// Returns those of the directories that have a quota, with their limits.
pub fn of_marked(view: &dyn StateReader, marked: &MarkedDirectories) -> Result<Vec<(InodeId, Quota)>, StateError> {
    let read = |directory: &InodeId| Ok(QUOTAS.get(view, *directory)?.map(|quota| (*directory, quota)));
    marked.0.iter().map(read).filter_map(Result::transpose).collect()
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
