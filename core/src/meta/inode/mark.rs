//! Marks directories, and finds the marked directories above an inode. Each walk reads one inode per level.

use super::inodes;
use super::past;
use crate::id::InodeId;
use crate::limit::DEPTH_MAX;
use crate::meta::record::{InodeBody, InodePlace, InodeRecord, MarkedDirectories, Marks};
use crate::meta::state::{INODES, TRASH, Transaction, USAGE};
use crate::meta::table::{MetadataError, StateError, StateReader};
use crate::refusal::Refusal;

/// Changes why a directory is marked. Nothing else may change its marks. From its first mark on, it stays when it is empty.
pub fn change(tx: &mut Transaction<'_>, directory: InodeId, change: impl FnOnce(&mut Marks)) -> Result<(), StateError> {
    let (record, mut state) = inodes::referred_directory(&tx.state, directory)?;
    change(&mut state.marks);
    state.is_kept |= state.marks.any();
    inodes::put(tx, directory, &InodeRecord { body: InodeBody::Directory(state), ..record })
}

/// Returns the marked directories from a directory in the tree up to the root, including both.
pub fn above(view: &dyn StateReader, mut directory: InodeId) -> Result<MarkedDirectories, StateError> {
    let mut marked = Vec::new();
    // There are more levels only if directories contain each other.
    for _ in 0..=DEPTH_MAX {
        let record = inodes::referred(view, directory)?;
        marked.extend(record.is_marked().then_some(directory));
        let Some(link) = record.first_link() else { return Ok(MarkedDirectories(marked)) };
        directory = link.directory;
    }
    Err(INODES.damaged(directory).into())
}

/// Returns the marked directories that an inode belongs to: those above its first link, or else those that were above its last
/// link or its creation. A marked directory in the tree also belongs to itself.
pub fn of_inode(view: &dyn StateReader, id: InodeId, record: &InodeRecord) -> Result<MarkedDirectories, StateError> {
    match &record.place {
        InodePlace::Linked { first, .. } if record.directory().is_none() => above(view, first.directory),
        InodePlace::Root | InodePlace::Linked { .. } => above(view, id),
        InodePlace::Trash(key) => Ok(TRASH.referred(view, *key)?.marked),
        InodePlace::Held(marked) | InodePlace::Kept(marked) => Ok(marked.clone()),
    }
}

/// Returns true if an inode is a marked directory, or has one below it.
pub fn is_in_tree(view: &dyn StateReader, id: InodeId, record: &InodeRecord) -> Result<bool, StateError> {
    Ok(record.is_marked() || record.directory().is_some() && USAGE.get(view, id)?.is_some_and(|usage| usage.marked > 0))
}

/// Fails with [`Refusal::CrossesMark`] unless two directories have the same nearest marked directory.
pub fn check_same(view: &dyn StateReader, first: InodeId, second: InodeId) -> Result<(), MetadataError> {
    let is_same = first == second || above(view, first)?.nearest() == above(view, second)?.nearest();
    if is_same { Ok(()) } else { Err(Refusal::CrossesMark.into()) }
}

/// Fails with [`Refusal::CrossesMark`] if a move from one directory to another could put the names of one file below different
/// marked directories. The files below a marked directory keep that one. Also fails if a directory would enter or leave a root of snapshots.
pub fn check_move(view: &dyn StateReader, id: InodeId, from: InodeId, to: InodeId) -> Result<(), MetadataError> {
    if from == to {
        return Ok(());
    }
    let record = inodes::referred(view, id)?;
    if record.directory().is_some() && past::find_roots(view, from)? != past::find_roots(view, to)? {
        return Err(Refusal::CrossesMark.into());
    }
    let has_linked = match record.body {
        InodeBody::File(..) => record.links() > 1,
        InodeBody::Directory(state) => !state.marks.any() && USAGE.get(view, id)?.is_some_and(|usage| usage.linked > 0),
    };
    if has_linked { check_same(view, from, to) } else { Ok(()) }
}
