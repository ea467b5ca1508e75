//! Moves files and directories. Open uploads keep the name that they were created with.

use super::path::NameLookup;
use super::{entries, path, removal};
use crate::id::InodeId;
use crate::meta::inode::{description, inodes};
use crate::meta::record::{EntryTarget, InodePlace, InodeRecord};
use crate::meta::state::{LINKS, Transaction};
use crate::meta::table::MetadataError;
use crate::model::{FilePath, ListEntry, MoveName, MovedName, RemovalReason};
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
    if source == EntryTarget::Directory(id)
        && path::find_above(&tx.state, directory, |above, _| (above == id).then_some(()))?.is_some()
    {
        return Err(Refusal::MoveIntoItself.into());
    }
    match present {
        None => {}
        Some((_, target)) if !replaces || discriminant(&target) != discriminant(&source) => {
            return Err(Refusal::NameExists.into());
        }
        Some((_, target)) if target == source => return Ok(moved(id, to, inodes::referred(&tx.state, id)?)),
        Some((link, target)) => drop(removal::unlink(tx, &link, target, RemovalReason::Replaced, to.parents)?),
    }
    let mut record = inodes::referred(&tx.state, id)?;
    entries::remove(tx, &old, source, from.parents)?;
    let new = entries::add(tx, to, source, record.directory())?;
    match &mut record.place {
        InodePlace::Linked { first, .. } if *first == old => *first = new,
        _ => {
            tx.delete(LINKS, (id, old.directory, old.component));
            tx.put(LINKS, (id, new.directory, new.component), &());
        }
    }
    record.touch(tx.request.time);
    inodes::put(tx, id, &record)?;
    removal::prune(tx, old.directory)?;
    Ok(moved(id, to, record))
}

fn moved(id: InodeId, to: &FilePath, record: InodeRecord) -> MovedName {
    match description::entry(id, to.name.clone(), record) {
        ListEntry::File(info) => MovedName::File(info),
        ListEntry::Directory(_) => MovedName::Directory,
    }
}
