//! Makes the trash of a directory follow it when it is moved or renamed.
//!
//! The trash is indexed by full paths, so each item gets a new one. The move rewrites one batch
//! itself, and queues the rest for [`advance`]. Listings and purges of either path wait until then.
//!
//! Rights and quotas stay with the marked directories in which an item was removed. So if the item
//! leaves one, it keeps its origin as a second name, for the users who have fewer rights at the new
//! one.
//!
//! At format level 4, items keep the paths at which they were removed.

use super::requester::Requester;
use super::{description, fence, mark, trash_loss};
use crate::record::{
    Link, MarkedDirectories, Retention, TrashKey, TrashMove, TrashPlace, TrashRecord,
};
use crate::state::{REMOVED, TRASH, TRASH_MOVES, Transaction};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::format::FormatLevel;
use dfs_core::limit::FREED_VERSIONS_PER_ENTRY_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::InodeId;
use dfs_core::types::name::{FileName, NameBytes};
use std::cmp::Reverse;

/// Maximum number of queued moves. A further one that needs the queue is refused for the moment.
pub const QUEUED_MOVES_MAX: usize = 256;

/// Moves the trash of a directory that was moved from `old` to `new`.
pub fn follow_rename(
    tx: &mut Transaction<'_>,
    directory: InodeId,
    old: &Link,
    new: &Link,
) -> Result<(), MetadataError> {
    if tx.state.level < FormatLevel::RELEASE_0_5 {
        return Ok(());
    }
    let from = description::whole_name(&tx.state, old)?;
    let marked = mark::above(&tx.state, old.directory)?;
    start(tx, directory, &from, &marked, new)
}

/// Moves the trash of a directory that was restored at `new`, if its `item` had another name.
pub fn follow_restore(
    tx: &mut Transaction<'_>,
    directory: InodeId,
    item: &TrashRecord,
    new: &Link,
) -> Result<(), MetadataError> {
    let Some(place) = item.current_place() else { return Ok(()) };
    if tx.state.level < FormatLevel::RELEASE_0_5
        || place.name == description::whole_name(&tx.state, new)?
    {
        return Ok(());
    }
    start(tx, directory, &place.name, &item.marked, new)
}

/// Begins a move from the path `from`, which was below the directories `marked`.
fn start(
    tx: &mut Transaction<'_>,
    directory: InodeId,
    from: &FileName,
    marked: &MarkedDirectories,
    new: &Link,
) -> Result<(), MetadataError> {
    // After a mirror's move, the origin decides whether a bucket policy covers an item.
    let new_marked = mark::above(&tx.state, new.directory)?;
    let keeps_origin = marked.0.iter().any(|directory| !new_marked.0.contains(directory))
        || (tx.counters.mirrors > 0 && fence::is_round_in(tx, new.directory, new.directory)?);

    let (name, parents) = description::name_and_parents(&tx.state, new)?;
    let to = TrashPlace { name, parents };
    let mut task = TrashMove { directory, from: from.prefix(), to, keeps_origin, after: None };

    // Moves that concern the same paths must run in order.
    let must_wait =
        is_pending(&tx.state, &task.from)? || is_pending(&tx.state, &task.to.name.prefix())?;
    if must_wait || !run_batch(tx, &mut task)? {
        let queued = TRASH_MOVES.bounds(&tx.state)?;
        (queued.next - queued.first < QUEUED_MOVES_MAX as u64).ok_or(Refusal::TrashMoving)?;
        TRASH_MOVES.push(&mut tx.state, &task)?;
    }
    Ok(())
}

/// Runs one batch of the oldest queued move. Returns false if there is none.
pub fn advance(tx: &mut Transaction<'_>) -> Result<bool, StateError> {
    let Some((number, mut task)) = TRASH_MOVES.rows(&tx.state, 0..u64::MAX, 1)?.pop() else {
        return Ok(false);
    };

    if run_batch(tx, &mut task)? {
        TRASH_MOVES.pop(&mut tx.state, number)?;
    } else {
        TRASH_MOVES.replace(&mut tx.state, number, &task);
    }
    Ok(true)
}

/// Returns true if a queued move may still add or remove names that begin with `prefix`.
pub fn is_pending(view: &dyn StateReader, prefix: &[u8]) -> Result<bool, StateError> {
    let tasks = TRASH_MOVES.rows(view, 0..u64::MAX, QUEUED_MOVES_MAX)?;
    let overlaps = |path: &[u8]| path.starts_with(prefix) || prefix.starts_with(path);

    Ok(tasks.iter().any(|(_, task)| overlaps(&task.from) || overlaps(&task.to.name.prefix())))
}

/// Returns true if `requester` finds an item at its [new place](TrashRecord::moved).
pub fn is_seen_as_moved(
    view: &dyn StateReader,
    requester: &Requester,
    item: &TrashRecord,
) -> Result<bool, StateError> {
    let Some(place) = &*item.moved else { return Ok(false) };
    let parents = MarkedDirectories(place.parents.iter().map(|parent| parent.inode).collect());

    let rights = requester.at_removal(view, item)?;
    Ok(!rights.is_empty() && rights.without(requester.below(view, &parents)?).is_empty())
}

/// Rewrites the next items of a move. Returns true if these were the last.
fn run_batch(tx: &mut Transaction<'_>, task: &mut TrashMove) -> Result<bool, StateError> {
    // Repeat this for each batch, because an item can be lost while it waits at the old path.
    trash_loss::follow_move(tx, &task.from, &task.to.name.prefix())?;

    // The byte after the slash ends the range.
    let end = NameBytes::concat(&[task.from.without_slash(), b"0"]);
    let names = REMOVED.range((task.from.clone(), Reverse(u64::MAX))..(end, Reverse(u64::MAX)));
    let rows = names.after(task.after.as_deref()).rows(&tx.state, FREED_VERSIONS_PER_ENTRY_MAX)?;

    for ((_, Reverse(number)), at) in &rows {
        let key = TrashKey { retention: Retention::Grace, at: *at, number: *number };
        let old = TRASH.referred(&tx.state, key)?;
        let new = moved_item(task, old.clone());
        if new == old {
            continue;
        }

        for row in old.listed_as(key) {
            tx.delete(REMOVED, row);
        }
        for row in new.listed_as(key) {
            tx.put(REMOVED, row, at);
        }
        tx.put(TRASH, key, &new);
    }

    task.after = rows.last().map(|(row, _)| REMOVED.encode(row));
    Ok(rows.len() < FREED_VERSIONS_PER_ENTRY_MAX)
}

/// Returns an item with the names that it has after a move.
fn moved_item(task: &TrashMove, mut item: TrashRecord) -> TrashRecord {
    let current = item.current_place().map(|place| moved_place(task, &place).unwrap_or(place));

    if !task.keeps_origin
        && let Some(place) = item.origin_place().and_then(|place| moved_place(task, &place))
        && let Some(origin) = &mut item.origin
    {
        origin.name = place.name;
        item.parents = place.parents;
    }

    let origin_name = item.origin.as_ref().map(|origin| &origin.name);
    *item.moved = current.filter(|place| Some(&place.name) != origin_name);
    item
}

/// Returns where a place is after a move, or `None` if it is not in the moved directory.
///
/// The path alone does not show that, because an earlier directory may have had the same one.
fn moved_place(task: &TrashMove, place: &TrashPlace) -> Option<TrashPlace> {
    let rest = place.name.as_bytes().strip_prefix(&task.from[..])?;
    let depth = task.from.without_slash().split(|byte| *byte == b'/').count() - 1;
    let inner_parents = place.parents.get(depth..)?;
    if inner_parents.first()?.inode != task.directory {
        return None;
    }

    Some(TrashPlace {
        name: FileName::new(NameBytes::concat(&[&task.to.name.prefix(), rest])).ok()?,
        parents: [&task.to.parents, inner_parents].concat(),
    })
}
