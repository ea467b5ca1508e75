//! The number of copies of files and directories.
//!
//! Files can share chunks, which then have as many copies as any of these files asks for.

use super::error::{MetadataError, StateError};
use super::record::{DirectoryRecord, ExtentRecord, FileRecord, FileState, group_count};
use super::tables::{DIRECTORIES, FILES, GROUPS};
use super::transaction::Transaction;
use super::tree::read_named;
use super::tree::{self, NameLookup};
use super::view::StateReader;
use super::{cluster, extent};
use crate::id::{DirectoryId, FileId, GroupIndex};
use crate::limit::{REPLICATED_GROUPS_MAX, REPLICATION_MAX};
use crate::name::FileName;
use crate::refusal::Refusal;
use crate::settings::ClusterSettings;
use crate::wire::metadata::{Replication, SetReplication};
use std::collections::BTreeSet;

/// Chunks that this many files use never get fewer copies, because these files are not all read.
const USERS_MAX: usize = 64;

/// Returns the number of copies that the nearest directory on the path `name` has, or else the cluster.
fn inherited(view: &dyn StateReader, name: &FileName, settings: &ClusterSettings) -> Result<u8, StateError> {
    let (mut parent, mut copies) = (DirectoryId::ROOT, settings.replication);
    for component in name.components() {
        let Some(directory) = tree::directory_in(view, parent, component)? else { break };
        copies = DIRECTORIES.referred(view, directory)?.replication.unwrap_or(copies);
        parent = directory;
    }
    Ok(copies)
}

/// Returns the number of copies of a new file: the number that was `asked` for, or the one that it inherits.
pub fn of_new_file(
    view: &dyn StateReader,
    name: &FileName,
    asked: Option<u8>,
    settings: &ClusterSettings,
    storage_nodes: u64,
) -> Result<u8, MetadataError> {
    match asked {
        None => Ok(inherited(view, name, settings)?),
        Some(0) => Err(Refusal::Malformed.into()),
        Some(asked) if asked <= REPLICATION_MAX && u64::from(asked) <= storage_nodes => Ok(asked),
        // A file may have its default, although too few nodes have registered for it.
        Some(asked) if asked == inherited(view, name, settings)? => Ok(asked),
        Some(asked) => {
            Err(Refusal::TooManyCopies { asked, nodes: u32::try_from(storage_nodes).unwrap_or(u32::MAX) }.into())
        }
    }
}

/// Returns the number of copies of a file, or of new files below a directory.
///
/// # Errors
/// [`Refusal::NotFound`] if nothing has the name. Also fails if the state cannot be read.
pub fn show_replication(view: &dyn StateReader, name: &FileName) -> Result<Replication, MetadataError> {
    let (_, settings) = cluster(view)?.ok_or(Refusal::Unavailable)?;
    match tree::look(view, name)? {
        NameLookup::File { file, .. } => {
            Ok(Replication { copies: read_named(view, file)?.0.asked_replication, is_directory: false })
        }
        NameLookup::Directory { .. } => {
            Ok(Replication { copies: inherited(view, name, &settings)?, is_directory: true })
        }
        NameLookup::Free | NameLookup::BelowFile => Err(Refusal::NotFound.into()),
    }
}

/// Changes the number of copies of a file or directory. Repair then makes or deletes copies.
pub fn set(tx: &mut Transaction<'_>, request: &SetReplication) -> Result<Replication, MetadataError> {
    let SetReplication { name, copies, now, .. } = request;
    let asked = of_new_file(&tx.state, name, *copies, &tx.cluster()?.settings, tx.counters.storage_nodes)?;
    match tree::look(&tx.state, name)? {
        NameLookup::File { file, .. } => {
            let (record, _) = read_named(&tx.state, file)?;
            let extents = extent::extents(&tx.state, file, &record, None)?;
            tx.put(FILES, file, &FileRecord { asked_replication: asked, ..record });
            adjust_extents(tx, &extents, asked)?;
        }
        NameLookup::Directory { directory, .. } => {
            let record = DIRECTORIES.referred(&tx.state, directory)?;
            let kept = record.kept.or(copies.map(|_| (*now).into()));
            tx.put(DIRECTORIES, directory, &DirectoryRecord { replication: *copies, kept, ..record });
        }
        NameLookup::Free | NameLookup::BelowFile => {}
    }
    show_replication(&tx.state, name)
}

/// Does what [`adjust`] does for the contents of these extents.
pub fn adjust_extents(tx: &mut Transaction<'_>, extents: &[ExtentRecord], asked: u8) -> Result<(), MetadataError> {
    let contents: BTreeSet<FileId> = extents.iter().filter_map(|extent| extent.content).collect();
    let mut room = REPLICATED_GROUPS_MAX;
    contents.into_iter().try_for_each(|content| adjust(tx, content, asked, &mut room))
}

/// Gives the chunks of a content the `asked` number of copies, or more if another file needs them. `room` is the number of
/// groups that may still be changed.
fn adjust(tx: &mut Transaction<'_>, content: FileId, asked: u8, room: &mut u64) -> Result<(), MetadataError> {
    let record = FILES.referred(&tx.state, content)?;
    let users = extent::users(&tx.state, content, FileId(u64::MAX), USERS_MAX)?;
    let mut replication = if users.len() == USERS_MAX { asked.max(record.replication) } else { asked };
    for user in users.into_iter().chain([content]) {
        let user = FILES.referred(&tx.state, user)?;
        if matches!(user.state, FileState::Committed(_) | FileState::Removed(_)) {
            replication = replication.max(user.asked_replication);
        }
    }
    if replication == record.replication {
        return Ok(());
    }
    let groups = group_count(record.chunk_size.chunk_count(record.uploaded_bytes().unwrap_or(0)));
    *room = room.checked_sub(groups).ok_or(Refusal::TooLarge)?;
    change_groups(tx, content, groups, (record.replication, replication))?;
    tx.put(FILES, content, &FileRecord { replication, ..record });
    Ok(())
}

/// Gives an upload of `size` bytes at least as many copies as the file `target` of which it becomes a part. That number may have
/// changed during the upload.
pub fn raise_to_file(
    tx: &mut Transaction<'_>,
    (file, record): (FileId, FileRecord),
    size: u64,
    target: FileId,
) -> Result<FileRecord, MetadataError> {
    let replication = read_named(&tx.state, target)?.0.asked_replication;
    if replication <= record.replication {
        return Ok(FileRecord { asked_replication: replication, ..record });
    }
    change_groups(tx, file, group_count(record.chunk_size.chunk_count(size)), (record.replication, replication))?;
    Ok(FileRecord { replication, asked_replication: replication, ..record })
}

fn change_groups(
    tx: &mut Transaction<'_>,
    content: FileId,
    groups: u64,
    (before, after): (u8, u8),
) -> Result<(), MetadataError> {
    for index in (0..u32::try_from(groups).unwrap_or(u32::MAX)).map(GroupIndex) {
        let mut group = GROUPS.referred(&tx.state, (content, index))?;
        // The copies that stay are read again before others are deleted. Their last check may be weeks ago.
        let has_changed = after < before && group.doubt_all();
        tx.index_group((content, index), Some(&group), (before, after))?;
        if has_changed {
            tx.put(GROUPS, (content, index), &group);
        }
    }
    Ok(())
}
