//! Reads and changes the attributes of files and directories.

use super::path;
use crate::inode::past_file::PastFile;
use crate::inode::{description, facts, inodes, retention, version};
use crate::record::InodeBody;
use crate::state::Transaction;
use crate::table::{MetadataError, StateReader};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    FileInfo, FileTarget, Governance, ListEntry, SetAttributes, WEBDAV_ATTRIBUTE, WebdavProperties,
    describes_bytes,
};
use dfs_core::types::id::Revision;

/// Returns the file or directory that a request names, if there is one.
///
/// # Errors
/// [`Refusal::DirectoryGone`]. Also fails if the state cannot be read.
pub fn find_entry(
    view: &dyn StateReader,
    target: &FileTarget,
) -> Result<Option<ListEntry>, MetadataError> {
    if let FileTarget::Revision(revision) = target {
        return Ok(find_revision(view, *revision)?.map(ListEntry::File));
    }
    if let FileTarget::Inode(id) = target {
        view.note_summary(*id);
    }

    match path::resolve(view, None, target) {
        Ok((id, name, record)) => Ok(Some(description::entry(view, id, name, record))),
        Err(MetadataError::Refused(Refusal::NotFound)) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns the metadata of a file.
///
/// # Errors
/// [`Refusal::NotFound`] if there is no such file.
pub fn stat(view: &dyn StateReader, target: &FileTarget) -> Result<FileInfo, MetadataError> {
    if let Some(ListEntry::File(info)) = find_entry(view, target)? {
        Ok(info)
    } else {
        Err(Refusal::NotFound.into())
    }
}

/// Returns a file's metadata at a revision, from a snapshot, the live file or an old version.
///
/// Outside of snapshots, this finds only a version's last revision, because the sizes of earlier
/// ones are not recorded.
fn find_revision(
    view: &dyn StateReader,
    revision: Revision,
) -> Result<Option<FileInfo>, MetadataError> {
    if let Some(file) = PastFile::of_revision(view, revision)? {
        let name = file.name(view)?;
        return Ok(if let ListEntry::File(info) = file.entry(name) { Some(info) } else { None });
    }

    if let Some(ListEntry::File(info)) = find_entry(view, &FileTarget::Inode(revision.inode))?
        && info.revision() == revision
    {
        return Ok(Some(info));
    }

    let Some(old) = version::find_old(view, None, revision)? else { return Ok(None) };
    let name = description::name_of_old(view, revision.inode, &old)?;
    Ok(Some(description::of_old_version(revision.inode, name, old)))
}

/// Changes the attributes of a file or directory.
pub fn set(tx: &mut Transaction<'_>, request: &SetAttributes) -> Result<ListEntry, MetadataError> {
    let (id, name, mut record) = path::resolve(&tx.state, Some(tx.counters.time), &request.target)?;

    // An object lock also protects the headers and user metadata, because a client may need them to
    // interpret the bytes.
    if request.extended.as_ref().is_some_and(|change| describes_bytes(&change.name)) {
        retention::check_unlocked(tx, &record, Governance::Enforce)?;
    }

    let change = request.completed(record.attributes.owner);
    facts::change(&mut record, change);
    if let Some(mut change) = request.extended.clone() {
        // A device sends only the properties that it changes, so that two never undo each other.
        if tx.request.is_device && change.name == WEBDAV_ATTRIBUTE {
            change.value = change.value.and_then(|patch| {
                let stored = WebdavProperties::of(&record.extended);
                stored.patched(WebdavProperties::decode(&patch)).encode()
            });
        }
        facts::change_extended(&mut record, &change)?;
    }
    if let InodeBody::Directory(state) = &mut record.body {
        // A directory with explicit attributes must not disappear with its last entry.
        state.is_kept = true;
    }

    record.touch(tx.request.time);
    inodes::put(tx, id, &record)?;
    Ok(description::entry(&tx.state, id, name, record))
}
