//! Moves and exchanges files and directories. Open uploads keep the name that they were created with.

use super::path::NameLookup;
use super::{entries, path, removal};
use crate::id::InodeId;
use crate::meta::inode::{bucket, description, fence, inodes, mark, usage};
use crate::meta::record::{EntryTarget, InodePlace, InodeRecord, Link};
use crate::meta::state::Transaction;
use crate::meta::table::MetadataError;
use crate::model::{BucketRefusal, ExchangeNames, FilePath, ListEntry, MoveName, MovedName, RemovalReason};
use crate::refusal::Refusal;
use std::mem::discriminant;

/// Moves a file or directory.
pub fn move_name(tx: &mut Transaction<'_>, request: &MoveName) -> Result<MovedName, MetadataError> {
    let MoveName { from, to, replaces, expected } = request;
    let (old, source) = path::existing(&tx.state, from, *expected)?;
    let id = source.inode();
    let (directory, present) = match path::look(&tx.state, to)? {
        NameLookup::Free(directory) => (directory, None),
        NameLookup::Found(link, target) => (link.directory, Some((link, target))),
        NameLookup::BelowFile => return Err(Refusal::NameConflict.into()),
    };
    check_outside(tx, directory, source)?;
    match present {
        None => {}
        Some((_, target)) if !replaces || discriminant(&target) != discriminant(&source) => {
            return Err(Refusal::NameExists.into());
        }
        Some((_, target)) if target == source => return Ok(moved(id, to, inodes::referred(&tx.state, id)?)),
        Some((link, target)) => drop(removal::unlink(tx, &link, target, RemovalReason::Replaced, to.parents)?),
    }
    if !fence::is_round_in(tx, old.directory, directory)? {
        mark::check_move(&tx.state, id, old.directory, directory)?;
    }
    entries::remove(tx, &old, source, from.parents)?;
    let record = relink(tx, source, &old, to)?;
    removal::prune(tx, old.directory)?;
    Ok(moved(id, to, record))
}

/// Swaps two names.
pub fn exchange(tx: &mut Transaction<'_>, request: &ExchangeNames) -> Result<[ListEntry; 2], MetadataError> {
    let ExchangeNames { paths, expected } = request;
    let existing = |side: usize| path::existing(&tx.state, &paths[side], expected.map(|inodes| inodes[side]));
    let [(first_link, first), (second_link, second)] = [existing(0)?, existing(1)?];
    check_outside(tx, second_link.directory, first)?;
    check_outside(tx, first_link.directory, second)?;
    if first != second {
        mark::check_move(&tx.state, first.inode(), first_link.directory, second_link.directory)?;
        mark::check_move(&tx.state, second.inode(), second_link.directory, first_link.directory)?;
        entries::remove(tx, &first_link, first, paths[0].parents)?;
        entries::remove(tx, &second_link, second, paths[1].parents)?;
        relink(tx, first, &first_link, &paths[1])?;
        relink(tx, second, &second_link, &paths[0])?;
    }
    let describe =
        |id, path: &FilePath| inodes::referred(&tx.state, id).map(|it| description::entry(id, path.name.clone(), it));
    Ok([describe(second.inode(), &paths[0])?, describe(first.inode(), &paths[1])?])
}

/// Fails if `directory` is the one that is moved, or is below it.
fn check_outside(tx: &Transaction<'_>, directory: InodeId, moved: EntryTarget) -> Result<(), MetadataError> {
    let EntryTarget::Directory(id) = moved else { return Ok(()) };
    let found = path::find_above(&tx.state, directory, |above, _| (above == id).then_some(()))?;
    if found.is_some() { Err(Refusal::MoveIntoItself.into()) } else { Ok(()) }
}

/// Gives an inode the free name `to` instead of `old`, whose entry the caller has removed. Returns the inode afterwards.
fn relink(
    tx: &mut Transaction<'_>,
    target: EntryTarget,
    old: &Link,
    to: &FilePath,
) -> Result<InodeRecord, MetadataError> {
    let id = target.inode();
    let mut record = inodes::referred(&tx.state, id)?;
    if record.directory().is_some_and(|state| state.marks.is_bucket) {
        return Err(BucketRefusal::IsBucket.into());
    }
    let new = entries::add(tx, to, target, record.directory())?;
    [old.directory, new.directory].into_iter().try_for_each(|directory| bucket::check_open(tx, directory))?;
    match &mut record.place {
        InodePlace::Linked { first, .. } if first == old => *first = new,
        _ => {
            usage::remove_link(tx, id, old.clone());
            usage::add_link(tx, id, new);
        }
    }
    inodes::stamp_name(tx, &mut record);
    inodes::put(tx, id, &record)?;
    Ok(record)
}

fn moved(id: InodeId, to: &FilePath, record: InodeRecord) -> MovedName {
    match description::entry(id, to.name.clone(), record) {
        ListEntry::File(info) => MovedName::File(info),
        ListEntry::Directory(_) => MovedName::Directory,
    }
}
