//! Decides whether a change fits into the quotas above it.
//!
//! Only a change that raises a sum above its limit is refused. So a quota can be below the usage, and what does not raise the
//! usage always works.

use super::usage::{self, QuotaUsage};
use super::{description, inodes};
use crate::id::InodeId;
use crate::limit::DISPLACED_BYTES_ALLOWED;
use crate::meta::record::{Amount, Charges, MarkedDirectories, UploadCharge, saturated};
use crate::meta::state::{QUOTAS, QuotaAllowance, Transaction};
use crate::meta::table::{MetadataError, StateError, StateReader};
use crate::model::{Quota, QuotaExcess, QuotaKind};
use crate::name::NameBytes;
use crate::refusal::Refusal;

/// Uploads wait while a directory has more than this many times its quota of bytes in the trash, and in held files.
const TRASH_QUOTAS_MAX: i128 = 2;

/// Writes the sums of a transaction, and fails with [`Refusal::QuotaExceeded`] if it has raised one above its limit.
pub fn settle(tx: &mut Transaction<'_>) -> Result<(), MetadataError> {
    // An upload may have been admitted elsewhere, or long ago.
    let discards = tx.usage.charges.iter().filter(|(_, added)| tx.usage.has_upload && added.trash_bytes() > 0);
    check_trash(&tx.state, &MarkedDirectories(discards.map(|(directory, _)| *directory).collect()))?;
    let changed = usage::write(tx)?;
    for (directory, change) in changed.into_iter().filter(|_| tx.usage.allowance != QuotaAllowance::Unlimited) {
        let (quota, after) = (QUOTAS.referred(&tx.state, directory)?, QuotaUsage::read(&tx.state, directory)?);
        let before = QuotaUsage { used: after.used - change.used, reserved: after.reserved - change.reserved };
        let within = |quota| check(&tx.state, (directory, quota), before, change, tx.usage.credit);
        let doubled = Quota { bytes: quota.bytes.map(|limit| limit.saturating_mul(2)), ..quota };
        // A refusal has the real limit.
        if tx.usage.allowance == QuotaAllowance::Limit || within(doubled).is_err() {
            within(quota)?;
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

/// Fails with [`Refusal::QuotaExceeded`] unless an upload could reserve again what it has reserved.
pub fn check_reservation(
    view: &dyn StateReader,
    marked: &MarkedDirectories,
    charge: UploadCharge,
) -> Result<(), MetadataError> {
    let own =
        QuotaUsage { used: Amount::default(), reserved: Amount { bytes: charge.reserved_bytes.into(), files: 0 } };
    for (directory, quota) in of_marked(view, marked)? {
        let all = QuotaUsage::read(view, directory)?;
        check(
            view,
            (directory, quota),
            QuotaUsage { reserved: all.reserved - own.reserved, ..all },
            own,
            charge.credit,
        )?;
    }
    Ok(())
}

/// Fails with [`Refusal::TrashFull`] if uploads to these directories have to wait.
pub fn check_trash(view: &dyn StateReader, marked: &MarkedDirectories) -> Result<(), MetadataError> {
    for (directory, quota) in of_marked(view, marked)? {
        let Some(limit) = quota.bytes.map(|limit| TRASH_QUOTAS_MAX * i128::from(limit)) else { continue };
        // Held files count against the quota too. But replacing a file needs no room, and the old one can be held in turn.
        let Charges { held, trash, purged, displaced, .. } = usage::charges(view, directory)?;
        if (held + trash + purged).bytes > limit || displaced.bytes > limit.max(DISPLACED_BYTES_ALLOWED.into()) {
            return Err(Refusal::TrashFull.into());
        }
    }
    Ok(())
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
