//! Keeps a mirror's source from exposing the target's history by moving directories. See
//! docs/internals/mirrors.md.
//!
//! Access to snapshots, older versions and the trash depends on where directories are now, which
//! the source decides. So the target records each directory that a round moves, and the access
//! gained by that move covers only later history.

use super::past_view::{PastView, Snapshot};
use super::{fence, grants, inodes, mark, past_file};
use crate::record::{ArrivalRecord, DirectoryGrants, TrashItem, TrashRecord};
use crate::state::{ARRIVALS, BUCKET_SETTINGS, INODES, Transaction};
use crate::table::{StateError, StateReader};
use dfs_core::limit::DEPTH_MAX;
use dfs_core::types::id::{CommitNumber, InodeId};
use std::collections::BTreeSet;

/// Records that a round moves a directory. A user's move clears the record instead.
///
/// The directory's inode must still name its old parent.
pub fn note_move(tx: &mut Transaction<'_>, directory: InodeId) -> Result<(), StateError> {
    if is_round_at(tx, directory)? { record(tx, directory) } else { forget(tx, directory) }
}

/// Deletes a directory's record, if there is one.
pub fn forget(tx: &mut Transaction<'_>, directory: InodeId) -> Result<(), StateError> {
    if ARRIVALS.contains(&tx.state, directory)? {
        tx.delete(ARRIVALS, directory);
    }
    Ok(())
}

/// Returns the ancestors that a directory gained through rounds after the commit `since`.
pub fn gained_ancestors(
    view: &dyn StateReader,
    directory: InodeId,
    since: CommitNumber,
) -> Result<BTreeSet<InodeId>, StateError> {
    let chain = with_ancestors(view, directory)?;
    let mut ancestors = BTreeSet::new();

    for (index, &id) in chain.iter().enumerate() {
        let Some(arrival) = arrival_after(view, id, since)? else { continue };
        let in_target = chain[index + 1..].iter().copied().take_while(|id| *id != arrival.target);
        ancestors.extend(in_target.filter(|id| !arrival.former_ancestors.contains(id)));
    }
    Ok(ancestors)
}

/// Returns the grants on a directory that cover its contents as of `commit`.
///
/// A bucket policy's grants do not, if a round moved the directory to their path afterwards.
pub fn grants_covering(
    view: &dyn StateReader,
    directory: InodeId,
    commit: CommitNumber,
) -> Result<DirectoryGrants, StateError> {
    let mut grants = grants::on(view, directory)?;
    if grants.0.is_empty() || !has_path_changed_since(view, directory, commit)? {
        return Ok(grants);
    }

    for ancestor in mark::above(view, directory)?.0 {
        for grant in BUCKET_SETTINGS.get(view, ancestor)?.unwrap_or_default().granted {
            if grant.directory == directory
                && let Some(rights) = grants.0.get_mut(&grant.principal)
            {
                *rights = rights.without(grant.added);
            }
        }
    }
    grants.0.retain(|_, rights| !rights.is_empty());
    Ok(grants)
}

/// Returns the commit as of which the grants on `directory` apply to an item in its trash.
///
/// A removal has no commit number, so the item's former path decides: a bucket policy covers what
/// was removed below the path that it names. An item without a path is as old as its contents.
pub fn commit_of_trash_item(
    view: &dyn StateReader,
    directory: InodeId,
    item: &TrashRecord,
) -> Result<CommitNumber, StateError> {
    const BEFORE_ANY_MOVE: CommitNumber = CommitNumber(0);

    if !has_path_changed_since(view, directory, BEFORE_ANY_MOVE)? {
        return Ok(CommitNumber::NOW);
    }

    if let Some(origin) = &item.origin {
        let current_prefix = past_file::prefix_of(view, directory)?;
        let was_removed_here = origin.name.as_bytes().starts_with(&current_prefix);
        return Ok(if was_removed_here { CommitNumber::NOW } else { BEFORE_ANY_MOVE });
    }

    Ok(match item.item {
        TrashItem::Entry(target) => inodes::get(view, target.inode())?
            .and_then(|record| Some(record.version()?.commit))
            .unwrap_or(BEFORE_ANY_MOVE),
        TrashItem::Version(version) => version.created,
        TrashItem::Change(change) => change.before,
    })
}

/// Returns true if a round moved the directory, or one of its ancestors, after `commit`.
fn has_path_changed_since(
    view: &dyn StateReader,
    directory: InodeId,
    commit: CommitNumber,
) -> Result<bool, StateError> {
    if commit == CommitNumber::NOW {
        return Ok(false);
    }

    for id in with_ancestors(view, directory)? {
        if arrival_after(view, id, commit)?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

fn arrival_after(
    view: &dyn StateReader,
    directory: InodeId,
    commit: CommitNumber,
) -> Result<Option<ArrivalRecord>, StateError> {
    Ok(ARRIVALS.get(view, directory)?.filter(|arrival| commit < arrival.next_commit))
}

fn is_round_at(tx: &Transaction<'_>, directory: InodeId) -> Result<bool, StateError> {
    Ok(tx.counters.mirrors > 0 && fence::is_round_in(tx, directory, directory)?)
}

fn record(tx: &mut Transaction<'_>, directory: InodeId) -> Result<(), StateError> {
    let Some((target, role)) = fence::target_above(&tx.state, directory)? else { return Ok(()) };

    // Prefer the checkpoint, because a round may park the directory in its work directory first.
    let number = role.checkpoint.map(|checkpoint| checkpoint.number);
    let checkpoint =
        number.map(|number| PastView::new(&tx.state, Snapshot { root: target, number }));
    let view: &dyn StateReader = match &checkpoint {
        Some(past) if inodes::get(past, directory)?.is_some() => past,
        _ => &tx.state,
    };

    // Leave out the ancestors from earlier moves, or a second move would make them legitimate.
    let ancestors: BTreeSet<_> = with_ancestors(view, directory)?.into_iter().skip(1).collect();
    let former_ancestors = &ancestors - &gained_ancestors(view, directory, CommitNumber(0))?;

    let arrival = ArrivalRecord { target, next_commit: tx.counters.next_commit, former_ancestors };
    tx.put(ARRIVALS, directory, &arrival);
    Ok(())
}

/// Returns a directory followed by its ancestors, nearest first.
fn with_ancestors(view: &dyn StateReader, directory: InodeId) -> Result<Vec<InodeId>, StateError> {
    let mut chain = Vec::new();
    let mut next = Some(directory);

    while let Some(id) = next {
        if chain.len() > DEPTH_MAX {
            return Err(INODES.damaged(id).into());
        }
        chain.push(id);
        next = inodes::get(view, id)?.and_then(|record| Some(record.first_link()?.directory));
    }
    Ok(chain)
}
