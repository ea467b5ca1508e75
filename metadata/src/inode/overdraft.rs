//! Bounds the bytes that a directory with a quota keeps on the disks. See
//! docs/internals/namespace.md.
//!
//! Its files and its trash may take [`STORED_QUOTAS_MAX`] times the quota. The quota gives up the
//! trash beyond one quota's worth, but freeing that takes a minute. A write that exceeds the bound
//! only because of such trash *overdraws* it: the excess counts for the writer, instead of the
//! directory and its ancestors, until it is freed.
//!
//! Each user's overdrafts have a limit, and so has their sum. The latter is zero until the leader
//! sets it.

use super::{account, mark, usage};
use crate::cluster::{allotment, query};
use crate::record::{Charges, MarkedDirectories, Overdraft, Resource, TrashTotals, saturated};
use crate::state::{ACCOUNTS, OVERDRAFTS, QUOTAS, Transaction};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::limit::{DISPLACED_BYTES_ALLOWED, OVERDRAFT_PART, OVERDRAFT_USERS_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::InodeId;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

/// A directory's tree, trash and held files may together use this multiple of its byte quota.
///
/// The bound is on their sum, because a deletion moves bytes between them and is never refused. So
/// subdirectories whose quotas add up to their parent's quota cannot push the parent over its
/// bound.
const STORED_QUOTAS_MAX: i128 = 3;

/// A user's allowance is this multiple of the quota, unless [`DISPLACED_BYTES_ALLOWED`] is higher.
const DISPLACED_QUOTAS_MAX: u64 = 2;

/// The leader replaces the limit for all overdrafts when it is off by more than 1/N.
const LIMIT_TOLERANCE_PART: u64 = 16;

/// Sets the limit for the trash that all quotas have released, and that is not freed yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetOverdraftLimit {
    /// The limit in bytes, without redundancy.
    pub bytes: u64,
}

/// Executes [`SetOverdraftLimit`].
pub fn set_limit(
    tx: &mut Transaction<'_>,
    command: &SetOverdraftLimit,
) -> Result<(), MetadataError> {
    tx.counters.trash.overdrawn_bytes_max = command.bytes;
    Ok(())
}

/// Which storage nodes have reported their free space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpaceReports {
    /// All nodes have reported.
    Complete,
    /// Some nodes may be missing.
    Partial,
}

/// Returns the command that adapts the limit to `free_bytes` of space for files, if one is needed.
///
/// Unless `reports` is `Complete`, storage nodes may be missing from `free_bytes`, so the limit
/// only rises.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn plan_overdraft_limit(
    view: &dyn StateReader,
    free_bytes: u64,
    reports: SpaceReports,
) -> Result<Option<SetOverdraftLimit>, StateError> {
    let old_bytes = query::counters(view)?.trash.overdrawn_bytes_max;
    let bytes = free_bytes / OVERDRAFT_PART;
    let is_outdated = bytes.abs_diff(old_bytes) > old_bytes / LIMIT_TOLERANCE_PART
        && (reports == SpaceReports::Complete || bytes > old_bytes);
    if !is_outdated {
        return Ok(None);
    }

    let has_quotas = !QUOTAS.range(..).keys(view, 1)?.is_empty()
        || !ACCOUNTS.range(..).keys(view, 1)?.is_empty();
    Ok(has_quotas.then_some(SetOverdraftLimit { bytes }))
}

/// Returns a user's limit for overdrafts, and for overwritten bytes, under this byte quota.
pub fn user_allowance(quota_bytes: u64) -> u64 {
    quota_bytes.saturating_mul(DISPLACED_QUOTAS_MAX).max(DISPLACED_BYTES_ALLOWED)
}

/// The bytes that a directory with a byte quota stores, and those that a write adds.
#[derive(Clone, Copy, Debug)]
pub struct StoredBytes {
    pub directory: InodeId,
    pub quota_bytes: u64,
    /// The data of the named files before the write.
    pub tree_bytes: i128,
    /// The directory's charges before the write.
    pub charges: Charges,
    pub added_bytes: i128,
}

impl StoredBytes {
    /// Reads the present usage of a directory, without a write.
    pub fn read(
        view: &dyn StateReader,
        directory: InodeId,
        quota_bytes: u64,
    ) -> Result<StoredBytes, StateError> {
        let tree_bytes = usage::of_tree(view, directory)?.amount().bytes;
        let charges = usage::charges(view, directory)?;
        Ok(StoredBytes { directory, quota_bytes, tree_bytes, charges, added_bytes: 0 })
    }

    /// Returns by how many bytes the directory exceeds its bound after the write.
    ///
    /// The live and the added bytes are each capped at the quota. So the excess ends once the trash
    /// is freed, even if the quota is below the usage.
    pub fn excess(&self) -> u64 {
        let limit = i128::from(self.quota_bytes);
        let live_bytes = self.tree_bytes.min(limit) + self.added_bytes.min(limit);
        saturated(self.charges.discarded_bytes() + live_bytes - STORED_QUOTAS_MAX * limit)
    }

    /// Returns the size of the trash that is purged, or is about to be.
    fn released_bytes(&self) -> u64 {
        let excess_trash = (self.charges.trash.bytes - i128::from(self.quota_bytes)).max(0);
        saturated(self.charges.purged.bytes + excess_trash)
    }

    /// Returns how many more bytes the write must overdraw.
    ///
    /// Fails with [`Refusal::TrashFull`] if no user could do that now.
    fn shortfall(&self, overdraft: &Overdraft, totals: TrashTotals) -> Result<u64, Refusal> {
        let shortfall = self.excess().saturating_sub(overdraft.covered_bytes());
        let fits = shortfall <= totals.overdrawn_bytes_max.saturating_sub(totals.overdrawn_bytes);

        // Deleted files that are still open do not go away by themselves.
        let is_temporary =
            self.excess().saturating_sub(overdraft.bytes_below) <= self.released_bytes();
        if fits && is_temporary { Ok(shortfall) } else { Err(Refusal::TrashFull) }
    }
}

/// Fails with [`Refusal::TrashFull`] if a write must wait, whichever user makes it.
pub fn check(view: &dyn StateReader, write: &StoredBytes) -> Result<(), MetadataError> {
    if write.excess() > 0 {
        write.shortfall(&read(view, write.directory)?, query::counters(view)?.trash)?;
    }
    Ok(())
}

/// Charges the caller for the bytes by which a write exceeds the bounds of these directories.
///
/// Fails with [`Refusal::TrashFull`] if the write must wait instead.
pub fn borrow(tx: &mut Transaction<'_>, writes: &[StoredBytes]) -> Result<(), MetadataError> {
    // Start with the innermost directory, because its overdraft also covers its ancestors.
    let mut by_depth = Vec::new();
    for write in writes {
        by_depth.push((write, ancestors(&tx.state, write.directory)?));
    }
    by_depth.sort_by_key(|(_, ancestors)| Reverse(ancestors.0.len()));

    for (write, ancestors) in by_depth {
        let mut overdraft = read(&tx.state, write.directory)?;
        let bytes = write.shortfall(&overdraft, tx.counters.trash)?;
        if bytes == 0 {
            continue;
        }

        let user = tx.request.user.clone();
        if overdraft.by_user.is_empty() {
            overdraft.ancestors = ancestors;
        }
        *overdraft.by_user.entry(user.clone()).or_default() += bytes;

        let user_bytes = allotment::of_caller(tx, Resource::OverdrawnBytes)? + bytes;
        let is_allowed =
            tx.request.is_privileged || user_bytes <= user_allowance(write.quota_bytes);
        if !is_allowed || overdraft.by_user.len() > OVERDRAFT_USERS_MAX {
            return Err(Refusal::TrashFull.into());
        }

        allotment::add(tx, &user, Resource::OverdrawnBytes, bytes.cast_signed())?;
        store_change(tx, write.directory, &overdraft, bytes.cast_signed())?;
    }
    Ok(())
}

/// Refunds the overdrafts that these directories no longer need, after their trash has shrunk.
pub fn repay(tx: &mut Transaction<'_>, directories: Vec<InodeId>) -> Result<(), StateError> {
    if tx.counters.trash.overdrawn_bytes == 0 {
        return Ok(());
    }

    // Start with the innermost directory, because its overdraft also covers its ancestors.
    let mut by_depth = Vec::new();
    for directory in directories {
        by_depth.push((Reverse(read(&tx.state, directory)?.ancestors.0.len()), directory));
    }
    by_depth.sort_unstable();

    for (_, directory) in by_depth {
        let mut overdraft = read(&tx.state, directory)?;
        let limits = account::lowest_limits(&tx.state, directory)?.unwrap_or_default();
        let excess = match limits.bytes {
            Some(quota_bytes) => StoredBytes::read(&tx.state, directory, quota_bytes)?.excess(),
            None => 0,
        };
        let old_bytes = overdraft.own_bytes();
        let needed_bytes = excess.saturating_sub(overdraft.bytes_below);
        if needed_bytes >= old_bytes {
            continue;
        }

        // Refund all users in the same proportion.
        for (user, bytes) in &mut overdraft.by_user {
            let refund = i128::from(*bytes) * i128::from(old_bytes - needed_bytes);
            let refund = saturated(refund / i128::from(old_bytes));
            allotment::add(tx, user, Resource::OverdrawnBytes, -refund.cast_signed())?;
            *bytes -= refund;
        }
        overdraft.by_user.retain(|_, bytes| *bytes > 0);

        let total_refund = old_bytes - overdraft.own_bytes();
        store_change(tx, directory, &overdraft, -total_refund.cast_signed())?;
    }
    Ok(())
}

/// Returns the marked directories above a directory. A deleted directory has none.
fn ancestors(view: &dyn StateReader, directory: InodeId) -> Result<MarkedDirectories, StateError> {
    if !account::is_linked(view, directory)? {
        return Ok(MarkedDirectories::default());
    }

    let mut marked = mark::above(view, directory)?;
    marked.0.retain(|other| *other != directory);
    Ok(marked)
}

/// Stores an overdraft that has changed by `difference` bytes, and updates the sums over it.
fn store_change(
    tx: &mut Transaction<'_>,
    directory: InodeId,
    overdraft: &Overdraft,
    difference: i64,
) -> Result<(), StateError> {
    store(tx, directory, overdraft);
    for &ancestor in &overdraft.ancestors.0 {
        let mut record = read(&tx.state, ancestor)?;
        record.bytes_below = record.bytes_below.saturating_add_signed(difference);
        store(tx, ancestor, &record);
    }

    let total_bytes = &mut tx.counters.trash.overdrawn_bytes;
    *total_bytes = total_bytes.saturating_add_signed(difference);
    Ok(())
}

fn read(view: &dyn StateReader, directory: InodeId) -> Result<Overdraft, StateError> {
    Ok(OVERDRAFTS.get(view, directory)?.unwrap_or_default())
}

fn store(tx: &mut Transaction<'_>, directory: InodeId, overdraft: &Overdraft) {
    if overdraft.covered_bytes() == 0 {
        tx.delete(OVERDRAFTS, directory);
    } else {
        tx.put(OVERDRAFTS, directory, overdraft);
    }
}
