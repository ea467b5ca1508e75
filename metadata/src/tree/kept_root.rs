//! Keeps a directory with snapshots that a mirror round deletes. See docs/internals/mirrors.md.
//!
//! The source must not be able to delete snapshots at the target, and they cannot exist without
//! their root. So the emptied directory moves to the [`KEPT_ROOTS_DIRECTORY`] of the nearest root
//! above it. That crosses no root's boundary.

use super::{deleted_settings, directory, entries, path, policy};
use crate::inode::past_file::prefix_of;
use crate::inode::past_view::{PastView, Snapshot};
use crate::inode::{fence, inodes, past};
use crate::record::{EntryTarget, InodeBody, InodePlace, Link};
use crate::state::Transaction;
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::limit::COMPONENT_BYTES_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    FileAttributes, FilePath, KEPT_ROOTS_ATTRIBUTE, KEPT_ROOTS_DIRECTORY, MakeDirectory, Parents,
};
use dfs_core::types::id::InodeId;
use dfs_core::types::name::{FileName, NameBytes};

/// The mode of [`KEPT_ROOTS_DIRECTORY`]. The former parents' modes no longer protect its entries.
const PRIVATE_MODE: u32 = 0o700;

/// Moves the directory at `link` away if a mirror round removes it, and snapshots depend on it.
///
/// Returns false, and changes nothing, if the usual rules for a removal apply.
pub fn keep(tx: &mut Transaction<'_>, link: &Link, id: InodeId) -> Result<bool, MetadataError> {
    if !fence::is_round_in(tx, link.directory, link.directory)? {
        return Ok(false);
    }

    let (_, state) = inodes::referred_directory(&tx.state, id)?;
    let has_kept_roots =
        path::directory_in(&tx.state, id, KEPT_ROOTS_DIRECTORY.as_bytes())?.is_some();
    let is_needed = state.marks.has_snapshots || has_kept_roots;
    let is_emptied = state.entries == u64::from(has_kept_roots);
    if !is_needed || !is_emptied || state.marks.is_bucket {
        return Ok(false);
    }

    let path = make_path(tx, link, id)?;
    if !matches!(path::look(&tx.state, &path)?, path::NameLookup::Free(_)) {
        return Err(Refusal::NameExists.into());
    }

    let target = EntryTarget::Directory(id);
    policy::detach(tx, target)?;
    deleted_settings::record(tx, id)?;

    // An ordinary move could not leave a bucket with versioning, and its bounds on path lengths
    // would still count the deleted entries.
    entries::remove(tx, link, target, Parents::Existing)?;
    let (mut record, mut state) = inodes::referred_directory(&tx.state, id)?;
    if state.entries == 0 {
        state.longest = 0;
        state.deepest = 0;
    }

    let first = entries::add(tx, &path, target, Some(state))?;
    record.place = InodePlace::Linked { first, count: 1 };
    record.body = InodeBody::Directory(state);
    inodes::stamp_name(tx, &mut record);
    inodes::put(tx, id, &record)?;
    Ok(true)
}

/// Returns the [`KEPT_ROOTS_DIRECTORY`] of `root`, and creates it if necessary.
///
/// Fails with [`Refusal::NameExists`] if a user's file or directory has that name.
fn make_parent(tx: &mut Transaction<'_>, root: InodeId) -> Result<InodeId, MetadataError> {
    if let Some(id) = path::directory_in(&tx.state, root, KEPT_ROOTS_DIRECTORY.as_bytes())?
        && is_made_by_round(&tx.state, id)?
    {
        return Ok(id);
    }

    let name = FileName::new(KEPT_ROOTS_DIRECTORY).map_err(|_| Refusal::Malformed)?;
    let request = MakeDirectory {
        path: FilePath::in_directory(root, name),
        attributes: FileAttributes { mode: Some(PRIVATE_MODE.into()), ..tx.request.time.into() },
        is_exclusive: true,
    };
    let id = directory::make(tx, &request)?.inode;

    let mut record = inodes::referred(&tx.state, id)?;
    record.extended.0.insert(KEPT_ROOTS_ATTRIBUTE.to_owned(), Vec::new());
    inodes::put(tx, id, &record)?;
    Ok(id)
}

/// Returns true if a round, and no user, made a directory that is called [`KEPT_ROOTS_DIRECTORY`].
pub fn is_made_by_round(view: &dyn StateReader, id: InodeId) -> Result<bool, StateError> {
    Ok(inodes::referred(view, id)?.extended.0.contains_key(KEPT_ROOTS_ATTRIBUTE))
}

/// Returns the path `NAME-INODE` in the nearest root's [`KEPT_ROOTS_DIRECTORY`].
fn make_path(
    tx: &mut Transaction<'_>,
    link: &Link,
    id: InodeId,
) -> Result<FilePath, MetadataError> {
    let outer_root =
        *past::find_roots(&tx.state, link.directory)?.first().ok_or(Refusal::NotFound)?;
    let parent = make_parent(tx, outer_root)?;

    let old_name = name_in_checkpoint(&tx.state, id)?.unwrap_or_else(|| link.component.clone());
    let suffix = format!("-{id}");
    let kept_bytes = old_name.len().min(COMPONENT_BYTES_MAX - suffix.len());
    let name = NameBytes::concat(&[&old_name[..kept_bytes], suffix.as_bytes()]);
    Ok(FilePath::in_directory(parent, FileName::new(name).map_err(|_| Refusal::Malformed)?))
}

/// Returns the name that a directory had before the round moved it to the work directory.
fn name_in_checkpoint(
    view: &dyn StateReader,
    id: InodeId,
) -> Result<Option<NameBytes>, StateError> {
    let Some((root, target)) = fence::target_above(view, id)? else { return Ok(None) };
    let Some(checkpoint) = target.checkpoint else { return Ok(None) };

    let past = PastView::new(view, Snapshot { root, number: checkpoint.number });
    Ok(inodes::get(&past, id)?.and_then(|record| Some(record.first_link()?.component.clone())))
}

/// Returns true if a directory in the tree is below a [`KEPT_ROOTS_DIRECTORY`].
pub fn is_kept(view: &dyn StateReader, id: InodeId) -> Result<bool, StateError> {
    let path = prefix_of(view, id)?;
    Ok(path.split(|byte| *byte == b'/').any(|name| name == KEPT_ROOTS_DIRECTORY.as_bytes()))
}
