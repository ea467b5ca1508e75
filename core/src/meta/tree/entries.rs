//! Adds and removes the entries of directories. Each change sets the times of the directory.
//!
//! Names are stored component by component, so moving a directory changes nothing below it. Each directory has upper bounds for
//! the length and the depth of the names below it, which show whether a move could make one too long or too deep.

use super::{former_name, path};
use crate::id::InodeId;
use crate::limit::{DEPTH_MAX, NAME_BYTES_MAX};
use crate::meta::inode::facts::{Facts, Origin};
use crate::meta::inode::inodes;
use crate::meta::inode::past;
use crate::meta::record::{DirectoryState, EntryTarget, InodeBody, InodePlace, InodeRecord, Link};
use crate::meta::state::{INODES, Transaction};
use crate::meta::table::{MetadataError, StateError};
use crate::model::{FilePath, Parents};
use crate::refusal::Refusal;

/// Adds an entry, and returns where it is. The caller has checked that the name is free, and writes the inode. `moved` is the
/// state of a directory that comes with its entries.
pub fn add(
    tx: &mut Transaction<'_>,
    path: &FilePath,
    target: EntryTarget,
    moved: Option<DirectoryState>,
) -> Result<Link, MetadataError> {
    let (mut components, mut directory) = (path.name.components(), path.start);
    components.next_back();
    // A new parent gets its final bounds at once. Otherwise each one would raise those of all before it.
    let below = moved.unwrap_or_default();
    let mut longest = path.name.as_bytes().len() + usize::from(below.longest) + usize::from(below.longest > 0);
    let mut deepest = path.name.components().count() + usize::from(below.deepest);
    for component in components {
        (longest, deepest) = (longest - component.len() - 1, deepest - 1);
        directory = match path::directory_in(&tx.state, directory, component)? {
            Some(inner) => inner,
            None if path.parents == Parents::Existing => return Err(Refusal::DirectoryGone.into()),
            None => {
                let (inner, first) = (tx.draw_inode(), Link { directory, component: component.into() });
                let [longest, deepest] = [longest, deepest].map(|bound| u16::try_from(bound).unwrap_or(u16::MAX));
                let state = DirectoryState { longest, deepest, ..DirectoryState::default() };
                insert(tx, &first, EntryTarget::Directory(inner), Some(state), path.parents)?;
                let (place, now) = (InodePlace::Linked { first, count: 1 }, tx.request.time);
                let facts = Facts::stated(now.into()).complete(tx, Origin::Directory, directory, None)?;
                let empty = facts.of(inodes::new_directory(place, now.into(), now, false));
                inodes::put(tx, inner, &InodeRecord { body: InodeBody::Directory(state), ..empty })?;
                inner
            }
        };
    }
    let link = Link { directory, component: path.name.base().into() };
    insert(tx, &link, target, moved, path.parents)?;
    Ok(link)
}

fn insert(
    tx: &mut Transaction<'_>,
    link: &Link,
    target: EntryTarget,
    moved: Option<DirectoryState>,
    parents: Parents,
) -> Result<(), MetadataError> {
    let is_directory = matches!(target, EntryTarget::Directory(_));
    path::check_writable(&tx.state, link.directory, &link.component)?;
    past::set_entry(tx, path::entry_key(link.directory, &link.component, is_directory), Some(target))?;
    let mut counted = Some(count(tx, link.directory, (1, is_directory.into()), parents)?);
    let DirectoryState { longest, mut deepest, .. } = moved.unwrap_or_default();
    let (mut next, mut below) = (Some(link.clone()), usize::from(longest));
    while let Some(Link { directory, component }) = next {
        below += component.len() + usize::from(below > 0);
        let longest = u16::try_from(below).ok().filter(|_| below <= NAME_BYTES_MAX).ok_or(Refusal::NameTooLong)?;
        deepest = deepest.checked_add(1).filter(|depth| usize::from(*depth) <= DEPTH_MAX).ok_or(Refusal::TooDeep)?;
        let (record, state) = counted.take().map_or_else(|| inodes::referred_directory(&tx.state, directory), Ok)?;
        if state.longest >= longest && state.deepest >= deepest {
            break;
        }
        next = record.first_link().cloned();
        let state =
            DirectoryState { longest: longest.max(state.longest), deepest: deepest.max(state.deepest), ..state };
        inodes::put(tx, directory, &InodeRecord { body: InodeBody::Directory(state), ..record })?;
    }
    Ok(())
}

/// Removes an entry. The caller writes its inode.
pub fn remove(tx: &mut Transaction<'_>, link: &Link, target: EntryTarget, parents: Parents) -> Result<(), StateError> {
    let is_directory = matches!(target, EntryTarget::Directory(_));
    past::set_entry(tx, path::entry_key(link.directory, &link.component, is_directory), None)?;
    former_name::remember(tx, link);
    count(tx, link.directory, (-1, -i64::from(is_directory)), parents).map(drop)
}

/// Changes the numbers of entries and of subdirectories of a directory, and returns its new record.
fn count(
    tx: &mut Transaction<'_>,
    directory: InodeId,
    (entries, subdirectories): (i64, i64),
    parents: Parents,
) -> Result<(InodeRecord, DirectoryState), StateError> {
    let (mut record, state) = inodes::referred_directory(&tx.state, directory)?;
    let changed =
        state.entries.checked_add_signed(entries).zip(state.subdirectories.checked_add_signed(subdirectories));
    let (entries, subdirectories) = changed.ok_or_else(|| INODES.damaged(directory))?;
    let is_kept = state.is_kept || parents == Parents::Existing;
    let state = DirectoryState { entries, subdirectories, is_kept, ..state };
    record.body = InodeBody::Directory(state);
    record.touch(tx.request.time);
    record.attributes.modified = record.changed;
    inodes::put(tx, directory, &record)?;
    Ok((record, state))
}
