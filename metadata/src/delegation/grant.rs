//! Decides which directories a mount gets.
//!
//! A mount acknowledges a deferred change before the cluster has seen it. So it gets no directory
//! in which such a change is likely to be refused.

use super::{index, lifetime, query, revocation};
use crate::inode::requester::Requester;
use crate::inode::{acceptance, bucket, description, fence, inodes, mark, quota};
use crate::record::DelegationRecord;
use crate::state::{DELEGATED, LEASE_HOLDERS, Transaction, USERS};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::format::FormatLevel;
use dfs_core::limit::{
    DELEGATED_DIRECTORIES_MAX, DELEGATION_FREE_BYTES_MIN, DELEGATION_FREE_FILES_MIN,
    DIRECTORY_REVOCATIONS_MAX, INDEXED_DIRECTORIES_MAX,
};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{DelegatedDirectory, DelegationGrant, DelegationRequest, QuotaKind, Right};
use dfs_core::types::id::{InodeId, MountId};
use dfs_core::types::time::FileTime;
use std::collections::BTreeSet;

/// Adds those of the requested directories to a mount's delegation that it may have.
///
/// `time` is the mount's own time.
pub fn extend(
    tx: &mut Transaction<'_>,
    mount: MountId,
    request: &DelegationRequest,
    time: FileTime,
) -> Result<(), StateError> {
    // Only a holder of read leases can receive a recall.
    let holder = LEASE_HOLDERS.get(&tx.state, request.holder)?;
    if holder.is_none_or(|holder| holder.user != tx.request.user) {
        return Ok(());
    }

    for &directory in &request.directories {
        if !is_available(tx, directory)? {
            continue;
        }

        if let Some((id, record)) = lifetime::of_sender(tx)? {
            if record.holder == request.holder && record.mode == request.mode && can_grow(&record) {
                index::delegate(tx, id, directory)?;
            }
        } else {
            let record = DelegationRecord {
                user: tx.request.user.clone(),
                mount,
                holder: request.holder,
                mode: request.mode,
                directories: 0,
                is_revoked: false,
                granted_at: time,
                first_directory: directory,
                indexed_directories: 0,
                used_names: 0,
                journal: None.into(),
            };
            lifetime::begin(tx, &record)?;
        }
    }
    Ok(())
}

/// Passes the sender's delegation of a parent on to a directory that the sender has made there.
pub fn inherit(tx: &mut Transaction<'_>, directory: InodeId) -> Result<(), MetadataError> {
    let Some((id, record)) = lifetime::of_sender(tx)? else { return Ok(()) };
    let Some(inode) = inodes::get(&tx.state, directory)? else { return Ok(()) };
    let Some(link) = inode.first_link() else { return Ok(()) };
    if !index::covers(&tx.state, id, link.directory)? {
        return Ok(());
    }

    // A deferred directory must inherit, because the mount may have deferred changes in it too.
    if tx.request.fence.is_some() {
        index::delegate(tx, id, directory)?.ok_or(Refusal::DelegationLost)?;
    } else if can_grow(&record) && is_available(tx, directory)? {
        index::delegate(tx, id, directory)?;
    }
    Ok(())
}

/// Describes the sender's delegation, with those of `candidates` that it covers.
pub fn describe(
    tx: &Transaction<'_>,
    candidates: &BTreeSet<InodeId>,
) -> Result<Option<DelegationGrant>, StateError> {
    let Some((id, record)) = lifetime::of_sender(tx)? else { return Ok(None) };

    let mut directories = Vec::new();
    for &directory in candidates {
        if DELEGATED.get(&tx.state, directory)? == Some(id) {
            directories.push(describe_directory(&tx.state, directory)?);
        }
    }

    let default_owner = USERS.get(&tx.state, record.user)?.and_then(|user| user.settings.owner);
    Ok(Some(DelegationGrant { id, holder: record.holder, directories, default_owner }))
}

/// Returns true if a quota above a directory may be too full for a mount's deferred changes.
pub fn is_quota_scarce(view: &dyn StateReader, directory: InodeId) -> Result<bool, StateError> {
    for applicable in quota::of_marked(view, &mark::above(view, directory)?)? {
        let usage = applicable.usage(view)?;
        let lacks = |kind, margin: u64| {
            let total = usage.used.of(kind) + usage.reserved.of(kind) + i128::from(margin);
            applicable.quota.limit(kind).is_some_and(|limit| total > i128::from(limit))
        };

        if lacks(QuotaKind::Bytes, DELEGATION_FREE_BYTES_MIN)
            || lacks(QuotaKind::Files, DELEGATION_FREE_FILES_MIN)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns true if a delegation may get a directory that its mount does not rely on yet.
///
/// Half of the index is kept for deferred directories, and for the new ancestors after a move.
fn can_grow(record: &DelegationRecord) -> bool {
    !record.is_revoked
        && (record.directories as usize) < DELEGATED_DIRECTORIES_MAX
        && record.indexed_directories < INDEXED_DIRECTORIES_MAX / 2
}

/// Returns true if the sender may get a directory. `directory` may be any number.
fn is_available(tx: &Transaction<'_>, directory: InodeId) -> Result<bool, StateError> {
    let view = &tx.state;
    let is_in_tree = inodes::get(view, directory)?
        .is_some_and(|record| record.directory().is_some() && record.links() > 0);
    if !is_in_tree
        || DELEGATED.contains(view, directory)?
        || revocation::in_directory(view, directory)?.len() >= DIRECTORY_REVOCATIONS_MAX
    {
        return Ok(false);
    }

    let is_own = |record: &DelegationRecord| record.belongs_to(&tx.request.user, tx.request.mount);
    let has_journals = tx.state.level >= FormatLevel::RELEASE_0_5;
    Ok(!(has_journals && query::has_foreign_journal(view, directory, is_own)?)
        && may_write(view, &Requester::of(tx)?, directory)?
        && !is_quota_scarce(view, directory)?)
}

/// Returns true if a user may change the files in a directory, and nothing makes them immutable.
pub(super) fn may_write(
    view: &dyn StateReader,
    requester: &Requester,
    directory: InodeId,
) -> Result<bool, StateError> {
    let marked = mark::above(view, directory)?;
    Ok(requester.in_directory(view, directory)?.has(Right::Write)
        && acceptance::refusing_bucket(view, requester, directory)?.is_none()
        && bucket::versioned_among(view, &marked)?.is_none()
        && !fence::has_read_only(view, &marked)?)
}

fn describe_directory(
    view: &dyn StateReader,
    inode: InodeId,
) -> Result<DelegatedDirectory, StateError> {
    let nearest_marked = mark::above(view, inode)?.0.first().copied().unwrap_or(InodeId::ROOT);
    let mut directory = DelegatedDirectory { inode, path_bytes: 0, depth: 0, nearest_marked };

    if let Some(link) = inodes::referred(view, inode)?.first_link() {
        let name = description::whole_name(view, link)?;
        directory.path_bytes = u16::try_from(name.prefix().len()).unwrap_or(u16::MAX);
        directory.depth = u16::try_from(name.components().count()).unwrap_or(u16::MAX);
    }
    Ok(directory)
}
