//! Moves and exchanges files and directories.
//!
//! Open uploads keep the name that they were created with.

use super::path::NameLookup;
use super::{entries, path, policy, removal};
use crate::inode::{
    arrival, bucket, description, fence, inodes, mark, quota, share_link, trash_move, unfinished,
    usage,
};
use crate::record::{EntryTarget, InodePlace, InodeRecord, Link};
use crate::state::Transaction;
use crate::table::MetadataError;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    BucketRefusal, ExchangeNames, FilePath, ListEntry, MoveName, MovedName, RemovalReason,
};
use dfs_core::types::id::InodeId;
use std::mem::discriminant;

/// Moves a file or directory.
pub fn move_name(tx: &mut Transaction<'_>, request: &MoveName) -> Result<MovedName, MetadataError> {
    let MoveName { from, to, replaces, expected } = request;
    let (old_link, source) = path::existing(&tx.state, from, *expected)?;
    let id = source.inode();

    let (directory, occupant) = match path::look(&tx.state, to)? {
        NameLookup::Free(directory) => (directory, None),
        NameLookup::Found(link, target) => (link.directory, Some((link, target))),
        NameLookup::BelowFile => return Err(Refusal::NameConflict.into()),
    };
    check_outside(tx, directory, source)?;

    // A file can only replace a file, and a directory only a directory.
    match occupant {
        None => {}
        Some((_, target)) if !replaces || discriminant(&target) != discriminant(&source) => {
            return Err(Refusal::NameExists.into());
        }
        // Both names already refer to the same inode, so there is nothing to do.
        Some((_, target)) if target == source => {
            return Ok(move_reply(id, to, inodes::referred(&tx.state, id)?));
        }
        Some((link, target)) => {
            check_replacement(tx, id, &link, target)?;
            removal::make_way(tx, &link, target, RemovalReason::Replaced, to.parents)?;
        }
    }

    policy::detach(tx, source)?;

    // Check that the move splits no hard links across quota or grant boundaries. A syncing mirror
    // is exempt.
    if !fence::is_round_in(tx, old_link.directory, directory)? {
        mark::check_move(&tx.state, id, old_link.directory, directory)?;
    }

    let share_links = share_link::before_change(tx, &entries::key(&old_link, source))?;
    entries::remove(tx, &old_link, source, from.parents)?;
    let (record, new_link) = relink(tx, source, &old_link, to)?;
    share_link::attach(tx, share_links, &entries::key(&new_link, source))?;
    removal::prune(tx, old_link.directory)?;
    Ok(move_reply(id, to, record))
}

/// Swaps two names.
pub fn exchange(
    tx: &mut Transaction<'_>,
    request: &ExchangeNames,
) -> Result<[ListEntry; 2], MetadataError> {
    let ExchangeNames { paths, expected } = request;
    let existing =
        |side: usize| path::existing(&tx.state, &paths[side], expected.map(|inodes| inodes[side]));
    let (first_link, first) = existing(0)?;
    let (second_link, second) = existing(1)?;

    check_outside(tx, second_link.directory, first)?;
    check_outside(tx, first_link.directory, second)?;

    if first != second {
        check_replacement(tx, first.inode(), &second_link, second)?;
        check_replacement(tx, second.inode(), &first_link, first)?;
        policy::detach(tx, first)?;
        policy::detach(tx, second)?;

        // Neither move may split hard links across a quota, grant or snapshot boundary.
        mark::check_move(&tx.state, first.inode(), first_link.directory, second_link.directory)?;
        mark::check_move(&tx.state, second.inode(), second_link.directory, first_link.directory)?;

        let names = [entries::key(&first_link, first), entries::key(&second_link, second)];
        let of_first = share_link::before_change(tx, &names[0])?;
        let of_second = share_link::before_change(tx, &names[1])?;

        entries::remove(tx, &first_link, first, paths[0].parents)?;
        entries::remove(tx, &second_link, second, paths[1].parents)?;
        relink(tx, first, &first_link, &paths[1])?;
        relink(tx, second, &second_link, &paths[0])?;

        // An exchange of a file with a temporary one saves it, so its share links keep their name.
        let is_save = first.kind() == second.kind()
            && (share_link::is_backup_of(&names[0], &names[1])
                || share_link::is_backup_of(&names[1], &names[0]));
        let moved = [entries::key(&second_link, first), entries::key(&first_link, second)];
        let new_names = if is_save { names } else { moved };
        share_link::attach(tx, of_first, &new_names[0])?;
        share_link::attach(tx, of_second, &new_names[1])?;
    }

    let describe = |id, path: &FilePath| {
        inodes::referred(&tx.state, id)
            .map(|record| description::entry(&tx.state, id, path.name.clone(), record))
    };
    Ok([describe(second.inode(), &paths[0])?, describe(first.inode(), &paths[1])?])
}

/// Refuses to move a directory into itself or into one of its descendants.
fn check_outside(
    tx: &Transaction<'_>,
    directory: InodeId,
    moved: EntryTarget,
) -> Result<(), MetadataError> {
    let EntryTarget::Directory(id) = moved else { return Ok(()) };
    let is_inside =
        path::find_above(&tx.state, directory, |ancestor, _| (ancestor == id).then_some(()))?
            .is_some();
    if is_inside { Err(Refusal::MoveIntoItself.into()) } else { Ok(()) }
}

/// Refuses to put an unfinished file in the place of an object.
fn check_replacement(
    tx: &Transaction<'_>,
    moved: InodeId,
    link: &Link,
    occupant: EntryTarget,
) -> Result<(), MetadataError> {
    let hides_object = inodes::referred(&tx.state, moved)?.unfinished.is_some()
        && unfinished::is_protected(tx, link, occupant.inode())?;
    if hides_object { Err(BucketRefusal::Unfinished.into()) } else { Ok(()) }
}

/// Links an inode at the free path `to` instead of `old`, and returns it with its new link.
///
/// The caller must already have removed the entry of `old`.
fn relink(
    tx: &mut Transaction<'_>,
    target: EntryTarget,
    old: &Link,
    to: &FilePath,
) -> Result<(InodeRecord, Link), MetadataError> {
    let id = target.inode();
    let mut record = inodes::referred(&tx.state, id)?;
    if record.directory().is_some_and(|state| state.marks.is_bucket) {
        return Err(BucketRefusal::IsBucket.into());
    }

    // The file's other names would lose their old contents too.
    if record.unfinished.is_some() && record.links() > 1 && unfinished::is_protected(tx, old, id)? {
        return Err(BucketRefusal::Unfinished.into());
    }

    if record.directory().is_some() {
        arrival::note_move(tx, id)?;
    }
    let new = entries::add(tx, to, target, record.directory())?;
    bucket::check_move(tx, target, old.directory, new.directory)?;
    if record.directory().is_some() {
        quota::check_moved_links(tx, id, old.directory, new.directory)?;
        trash_move::follow_rename(tx, id, old, &new)?;
    }

    // The inode stores its first link. Further links are in the link table.
    match &mut record.place {
        InodePlace::Linked { first, .. } if first == old => *first = new.clone(),
        _ => {
            usage::remove_link(tx, id, old.clone());
            usage::add_link(tx, id, new.clone());
        }
    }

    inodes::stamp_name(tx, &mut record);
    inodes::put(tx, id, &record)?;
    Ok((record, new))
}

fn move_reply(id: InodeId, to: &FilePath, record: InodeRecord) -> MovedName {
    match description::of_record(id, to.name.clone(), record) {
        ListEntry::File(info) => MovedName::File(info),
        ListEntry::Directory(_) => MovedName::Directory,
    }
}
