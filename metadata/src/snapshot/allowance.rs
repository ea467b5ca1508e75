//! Limits how many directories a user can snapshot, and how many bytes those snapshots keep.
//!
//! A quota that the user can change, such as a Kubernetes volume's size, limits one directory at a
//! time. A quota that is *imposed* on the user limits the user's directories together.

use super::root;
use crate::inode::requester::Requester;
use crate::inode::{inodes, mark, quota};
use crate::state::{PAST_BYTES, QUOTAS, Transaction};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::limit::{QUOTA_SNAPSHOT_ROOTS_MAX, SNAPSHOT_QUOTAS_MAX, USER_SNAPSHOT_ROOTS_MAX};
use dfs_core::model::{Right, SnapshotRefusal};
use dfs_core::types::id::InodeId;
use std::collections::BTreeSet;

/// A byte quota that the caller cannot change. The lowest one sorts first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ImposedQuota {
    bytes: u64,
    holder: QuotaHolder,
}

/// Identifies a quota. That of a user can cover several directories.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum QuotaHolder {
    Directory(InodeId),
    User(String),
}

/// Returns true if the caller, who is no administrator, may make `directory` a snapshot root.
pub fn admits_root(tx: &Transaction<'_>, directory: InodeId) -> Result<bool, StateError> {
    // Directories with their own quota do not count while enough slots remain for other users.
    let exempts_quotas = tx.counters.snapshot_roots < QUOTA_SNAPSHOT_ROOTS_MAX;
    if exempts_quotas && QUOTAS.contains(&tx.state, directory)? {
        return Ok(true);
    }

    let mut count = 0;
    for root in root::of_caller(tx)? {
        let is_exempt = exempts_quotas && QUOTAS.contains(&tx.state, root)?;
        count += usize::from(!is_exempt);
    }
    Ok(count < USER_SNAPSHOT_ROOTS_MAX)
}

/// Fails if snapshots keep too much deleted data for the caller to take another one of `root`.
pub fn check_retained_bytes(tx: &Transaction<'_>, root: InodeId) -> Result<(), MetadataError> {
    let Some(lowest_quota) = quota::lowest_bytes(&tx.state, &mark::above(&tx.state, root)?)? else {
        return Ok(());
    };

    let is_allowed = fits(tx, &[root], lowest_quota)? && fits_imposed_quotas(tx, root)?;
    is_allowed.ok_or(SnapshotRefusal::KeepTooMuch.into())
}

/// Returns true if `root` has no imposed quota, or all of the caller's roots that have one fit.
///
/// The quotas are pooled, so the caller gains nothing by moving a root from one to another.
fn fits_imposed_quotas(tx: &Transaction<'_>, root: InodeId) -> Result<bool, StateError> {
    let requester = Requester::of(tx)?;
    let Some(own_quota) = imposed_quota(&tx.state, &requester, root)? else { return Ok(true) };

    // Skip the search for the other quotas if this one is enough.
    let roots = with_own_roots(tx, root)?;
    if fits(tx, &roots, own_quota.bytes)? {
        return Ok(true);
    }

    let mut limited_roots = Vec::new();
    let mut quotas = BTreeSet::new();
    for root in roots {
        if let Some(quota) = imposed_quota(&tx.state, &requester, root)? {
            limited_roots.push(root);
            quotas.insert(quota);
        }
    }
    fits(tx, &limited_roots, quotas.iter().map(|quota| quota.bytes).fold(0, u64::saturating_add))
}

/// Returns the lowest byte quota at or above `root` that `requester` cannot change.
fn imposed_quota(
    view: &dyn StateReader,
    requester: &Requester,
    root: InodeId,
) -> Result<Option<ImposedQuota>, StateError> {
    // Changing a directory's quota needs `manage` on its parent.
    let may_change = |directory| -> Result<bool, StateError> {
        let record = inodes::referred(view, directory)?;
        let Some(link) = record.first_link() else { return Ok(false) };
        Ok(requester.in_directory(view, link.directory)?.has(Right::Manage))
    };

    let mut quotas = Vec::new();
    for applying in quota::of_marked(view, &mark::above(view, root)?)? {
        let Some(bytes) = applying.quota.bytes else { continue };
        let holder = match applying.user {
            Some(user) => QuotaHolder::User(user),
            None if may_change(applying.directory)? => continue,
            None => QuotaHolder::Directory(applying.directory),
        };
        quotas.push(ImposedQuota { bytes, holder });
    }
    Ok(quotas.into_iter().min())
}

/// Returns `root`, and the directories on which the caller enabled snapshots.
fn with_own_roots(tx: &Transaction<'_>, root: InodeId) -> Result<Vec<InodeId>, StateError> {
    let mut roots = root::of_caller(tx)?;
    roots.insert(root);
    Ok(roots.into_iter().collect())
}

/// Returns true if the snapshots of `roots` keep at most [`SNAPSHOT_QUOTAS_MAX`] times a quota.
fn fits(tx: &Transaction<'_>, roots: &[InodeId], quota_bytes: u64) -> Result<bool, StateError> {
    let mut retained_bytes = 0_u64;
    for &root in roots {
        retained_bytes =
            retained_bytes.saturating_add(PAST_BYTES.get(&tx.state, root)?.unwrap_or(0));
    }
    Ok(retained_bytes <= quota_bytes.saturating_mul(SNAPSHOT_QUOTAS_MAX))
}
