//! Refuses changes to a mirror's read-only directory, except from its sync round. See
//! docs/internals/mirrors.md.
//!
//! [`past`] sees every write of an entry or an inode, and notes the affected roots in the
//! transaction. These roots are checked after the command, so no command can forget the check.

use super::{past, quota, usage};
use crate::record::{InodeRecord, MarkedDirectories};
use crate::state::{COUNTERS, ROOTS, Transaction};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::limit::OVERDRAWN_QUOTAS_MAX;
use dfs_core::model::{Mirror, MirrorRole, Principal, QuotaKind, TargetRole};
use dfs_core::types::id::InodeId;

/// Returns true if a write of an inode changes anything that a mirror copies.
///
/// Merging extents does not count. Neither does setting a directory's marks (such as a quota),
/// redundancy or class, although that also sets `is_kept`, which keeps the directory when empty.
/// Creations and deletions return false, because the write of the directory entry reports them.
pub fn is_change(old: Option<&InodeRecord>, new: Option<&InodeRecord>) -> bool {
    let (Some(old), Some(new)) = (old, new) else { return false };
    let content =
        |record: &InodeRecord| record.version().map(|version| (version.commit, version.size));
    let changes_is_kept = old.directory().zip(new.directory()).is_some_and(|(old, new)| {
        old.is_kept != new.is_kept && old.marks == new.marks && old.has_storage_settings_of(&new)
    });

    changes_is_kept
        || old.attributes != new.attributes
        || old.extended != new.extended
        || content(old) != content(new)
        || old.unfinished.is_some() != new.unfinished.is_some()
}

/// Runs after each command: refuses changes to read-only mirrors, and checks the quotas.
///
/// A mirror's own sync round may write to it, and may exceed its quotas for a while.
pub fn settle(tx: &mut Transaction<'_>) -> Result<(), MetadataError> {
    let mut round_root = None;

    for root in std::mem::take(&mut tx.changed_roots) {
        let Some(mut record) = tx.get(ROOTS, root)? else { continue };
        match &record.mirror {
            // The request comes from this mirror's own sync round.
            Some(mirror) if is_own(tx, mirror) => round_root = Some(root),
            Some(_) if tx.request.is_replay => {}
            Some(mirror) => mirror.check_writable()?,
            None => {}
        }

        // Record the first change after the root's newest snapshot.
        if record.snapshots.last().is_some_and(|newest| *newest >= record.unchanged_since) {
            record.unchanged_since = tx.counters.next_commit;
            tx.put(ROOTS, root, &record);
        }
    }

    match round_root {
        Some(root) => record_exceeded_quotas(tx, root),
        None => quota::settle(tx),
    }
}

/// Writes the usage totals, and records which quotas a mirror round exceeds.
///
/// A sync round deletes old files last, so it may use up to twice the quota for a while. Fails
/// above that, or if the round exceeds too many quotas.
fn record_exceeded_quotas(tx: &mut Transaction<'_>, root: InodeId) -> Result<(), MetadataError> {
    for (directory, change) in usage::write(tx)? {
        let has_grown = QuotaKind::ALL.into_iter().any(|kind| change.used.of(kind) > 0);
        if !has_grown {
            continue;
        }

        let refusal = match quota::check_within(&tx.state, directory) {
            Ok(()) => continue,
            Err(MetadataError::Refused(refusal)) => refusal,
            Err(error) => return Err(error),
        };

        // Only a restore may use more than twice the quota.
        let mut record = ROOTS.referred(&tx.state, root)?;
        if !record.target().is_some_and(TargetRole::is_restoring)
            && !quota::is_within_twice(&tx.state, directory)?
        {
            return Err(refusal.into());
        }

        // List the directory in the running round's `overdrawn` set. Without a round, the quota
        // applies as usual.
        let Some(Mirror {
            role: MirrorRole::Target(TargetRole { round: Some(round), .. }), ..
        }) = &mut record.mirror
        else {
            return Err(refusal.into());
        };
        if round.overdrawn.insert(directory) {
            if round.overdrawn.len() > OVERDRAWN_QUOTAS_MAX {
                return Err(refusal.into());
            }
            tx.put(ROOTS, root, &record);
        }
    }

    Ok(())
}

/// Returns true if the request comes from the session that runs the mirror's round.
fn is_own(tx: &Transaction<'_>, mirror: &Mirror) -> bool {
    tx.request.session.is_some() && tx.request.session == mirror.session()
}

/// Returns the mirror sources and targets at or above a directory, the nearest first.
pub fn mirrors_above(
    view: &dyn StateReader,
    directory: InodeId,
) -> Result<Vec<(InodeId, Mirror)>, StateError> {
    let mut mirrors = Vec::new();
    if COUNTERS.get(view, ())?.is_some_and(|counters| counters.mirrors > 0) {
        for root in past::find_roots(view, directory)? {
            mirrors.extend(ROOTS.referred(view, root)?.mirror.map(|mirror| (root, mirror)));
        }
    }
    Ok(mirrors)
}

/// Returns the mirror target at or above a directory, if there is one.
pub fn target_above(
    view: &dyn StateReader,
    directory: InodeId,
) -> Result<Option<(InodeId, TargetRole)>, StateError> {
    let mirrors = mirrors_above(view, directory)?;
    Ok(mirrors.into_iter().find_map(|(root, mirror)| Some((root, mirror.target()?.clone()))))
}

/// Returns true if a mirror of `directory` itself runs as `principal`, and so needs its grant.
pub fn is_mirror_grant(
    view: &dyn StateReader,
    directory: InodeId,
    principal: &Principal,
) -> Result<bool, StateError> {
    let Principal::User(user) = principal else { return Ok(false) };

    let mirror = ROOTS.get(view, directory)?.and_then(|root| root.mirror);
    Ok(mirror.is_some_and(|mirror| match mirror.role {
        MirrorRole::Source(source) => source.users.contains(user),
        MirrorRole::Target(target) => target.user == *user,
    }))
}

/// Returns true if one of these directories is read-only because of its mirror.
pub fn has_read_only(
    view: &dyn StateReader,
    marked: &MarkedDirectories,
) -> Result<bool, StateError> {
    for directory in &marked.0 {
        let mirror = ROOTS.get(view, *directory)?.and_then(|root| root.mirror);
        if mirror.is_some_and(|mirror| mirror.check_writable().is_err()) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns true if the request is from a mirror round whose target contains both directories.
///
/// Such a request may move and link files across directories with quotas or grants. It gets no
/// exemption at the boundary of a nested snapshot root, whose snapshots rely on that boundary.
pub fn is_round_in(
    tx: &Transaction<'_>,
    first: InodeId,
    second: InodeId,
) -> Result<bool, StateError> {
    if tx.request.session.is_none() {
        return Ok(false);
    }

    let is_own_target =
        mirrors_above(&tx.state, first)?.iter().any(|(_, mirror)| is_own(tx, mirror));
    Ok(is_own_target && past::find_roots(&tx.state, first)? == past::find_roots(&tx.state, second)?)
}

/// Returns true if a directory is in a mirror target that may show half a round.
pub fn is_incomplete(view: &dyn StateReader, directory: InodeId) -> Result<bool, StateError> {
    Ok(target_above(view, directory)?.is_some_and(|(_, target)| target.check_complete().is_err()))
}
