//! Decides whether a change fits into the quotas above it.
//!
//! Only a change that raises a sum above its limit is refused. So a quota can be below the usage, and what does not raise the
//! usage always works.

use super::usage::{self, QuotaUsage};
use super::{description, inodes, mark};
use crate::id::InodeId;
use crate::limit::DISPLACED_BYTES_ALLOWED;
use crate::meta::cluster::allotment;
use crate::meta::record::{Amount, Charges, MarkedDirectories, Resource, saturated};
use crate::meta::state::{QUOTAS, QuotaAllowance, Transaction};
use crate::meta::table::{MetadataError, StateError, StateReader};
use crate::model::{Quota, QuotaExcess, QuotaKind};
use crate::name::NameBytes;
use crate::refusal::Refusal;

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
        // A copy or a move needs no admission, and an upload may have been admitted elsewhere.
        let charged = charged.get(&directory).copied().unwrap_or_default();
        let added = (change.used + charged.trash + charged.purged).bytes;
        if added > 0 {
            check_stored(quota, before, charges - charged, added)?;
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

/// Fails with [`Refusal::TrashFull`] if an upload of `bytes` more bytes to these directories has to wait.
pub fn check_trash(view: &dyn StateReader, marked: &MarkedDirectories, bytes: u64) -> Result<(), MetadataError> {
    for (directory, quota) in of_marked(view, marked)? {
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
        let limit = of_marked(&tx.state, &marked)?.into_iter().filter_map(|(_, quota)| quota.bytes).min();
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
