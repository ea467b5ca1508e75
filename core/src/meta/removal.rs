//! Deletes files, and keeps deleted and replaced versions for a while.
//!
//! A version that has lost its name can still be read by its id for [`ClusterSettings::delete_grace_ms`] of cluster
//! time. So running downloads can finish, and a user can restore the version by copying it. Until then, repair keeps its
//! copies. The table of removed files has a row for each such version, ordered by name. Afterwards, its space is freed
//! ([`super::reclaim`]).

use super::error::{MetadataError, StateError};
use super::page::PageBudget;
use super::record::{FileRecord, FileState, RemovedFile};
use super::tables::{CLUSTER, FILES, REMOVED};
use super::transaction::Transaction;
use super::tree::read_named;
use super::view::StateReader;
use super::{time, tree};
use crate::id::FileId;
use crate::limit::{DELETED_FILES_MAX, LIST_PAGE_MAX, NAME_BYTES_MAX};
use crate::name::FileName;
use crate::refusal::Refusal;
#[cfg(doc)]
use crate::settings::ClusterSettings;
use crate::time::{ClusterTime, whole_milliseconds};
use crate::wire::metadata::{
    DeleteFile, DeleteFiles, DeletedFile, DeletedPage, FileInfo, FileTarget, ListDeleted, RemovalReason,
};
use std::cmp::Reverse;
use std::ops::Range;
use std::time::Duration;

/// Deletes a committed file and returns its metadata.
pub fn delete(tx: &mut Transaction<'_>, delete: &DeleteFile) -> Result<FileInfo, MetadataError> {
    let file = match &delete.target {
        FileTarget::Name(name) => tree::find(&tx.state, name)?,
        FileTarget::Id(file) => Some(*file),
    };
    delete_below(tx, file.ok_or(Refusal::NotFound)?, "")
}

/// Deletes the files that still exist and whose names begin with a prefix, and returns their ids.
pub fn delete_listed(tx: &mut Transaction<'_>, delete: &DeleteFiles) -> Result<Vec<FileId>, MetadataError> {
    if delete.files.len() > DELETED_FILES_MAX || delete.prefix.len() > NAME_BYTES_MAX {
        return Err(Refusal::Malformed.into());
    }
    let mut deleted = Vec::new();
    for file in &delete.files {
        match delete_below(tx, *file, &delete.prefix) {
            Ok(_) => deleted.push(*file),
            Err(MetadataError::Refused(Refusal::NotFound)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(deleted)
}

/// Deletes a committed file. If this is refused, nothing has changed.
fn delete_below(tx: &mut Transaction<'_>, file: FileId, prefix: &str) -> Result<FileInfo, MetadataError> {
    let record = tx.get(FILES, file)?.ok_or(Refusal::NotFound)?;
    let committed = record.committed().ok_or(Refusal::NotFound)?;
    let name = tree::name(&tx.state, committed.directory, &committed.component)?;
    if !name.as_str().starts_with(prefix) {
        return Err(Refusal::NotFound.into());
    }
    tree::unlink(tx, committed.directory, &committed.component)?;
    let info = record.info(file, name.clone(), committed.size);
    remove(tx, file, name, RemovalReason::Deleted)?;
    Ok(info)
}

/// Records that a file version has lost its name. The caller changes the tree of names.
pub fn remove(
    tx: &mut Transaction<'_>,
    file: FileId,
    name: FileName,
    reason: RemovalReason,
) -> Result<(), MetadataError> {
    let (record, committed) = read_named(&tx.state, file)?;
    let removed = RemovedFile { at: tx.counters.time, reason, name, size: committed.size, nonce: committed.nonce };
    tx.counters.files = tx.counters.files.saturating_sub(1);
    tx.counters.file_bytes = tx.counters.file_bytes.saturating_sub(removed.size);
    keep(tx, (file, record), removed);
    Ok(())
}

/// Keeps a file version without a name until the grace period is over.
pub fn keep(tx: &mut Transaction<'_>, (file, record): (FileId, FileRecord), removed: RemovedFile) {
    tx.counters.removed_bytes = tx.counters.removed_bytes.saturating_add(removed.size);
    tx.put(REMOVED, removed.key(file), &());
    tx.put(FILES, file, &FileRecord { state: FileState::Removed(removed), ..record });
    tx.release(file);
}

/// The time for which removed file versions are kept, and the current time.
#[derive(Clone, Debug)]
pub struct RemovalGrace {
    now: ClusterTime,
    skipped: Vec<Range<ClusterTime>>,
    length: Duration,
}

impl RemovalGrace {
    /// Reads the settings of the cluster. `now` is the current cluster time.
    pub fn read(view: &dyn StateReader, now: ClusterTime) -> Result<RemovalGrace, StateError> {
        let cluster = CLUSTER.get(view, ())?;
        let (skipped, settings) = cluster.map(|cluster| (cluster.skipped_time, cluster.settings)).unwrap_or_default();
        Ok(RemovalGrace { now, skipped, length: Duration::from_millis(settings.delete_grace_ms) })
    }

    /// Returns the time since a version was removed, without the time that recoveries have skipped since.
    pub fn age(&self, removed: ClusterTime) -> Duration {
        let skipped = self.skipped.iter().filter(|skipped| removed <= skipped.start);
        let skipped: Duration = skipped.map(|skipped| skipped.end.since(skipped.start)).sum();
        self.now.since(removed).saturating_sub(skipped)
    }

    /// Returns for how much longer a version can be read and restored that was removed at this time. Zero if that is no
    /// longer possible.
    fn left(&self, removed: ClusterTime) -> Duration {
        self.length.saturating_sub(self.age(removed))
    }

    /// Returns true if a version can no longer be read and restored that was removed at this time.
    pub fn is_over(&self, removed: ClusterTime) -> bool {
        self.left(removed).is_zero()
    }

    /// Returns the size of a file version in bytes. Returns `None` if the version is not committed yet, or was removed
    /// too long ago to be read.
    pub fn readable_size(&self, record: &FileRecord) -> Option<u64> {
        match &record.state {
            FileState::Committed(committed) => Some(committed.size),
            FileState::Removed(removed) => (!self.is_over(removed.at)).then_some(removed.size),
            _ => None,
        }
    }
}

/// Returns the size of a file version in bytes, as [`RemovalGrace::readable_size`] does now. Reads the settings of the
/// cluster only for a removed version.
pub fn readable_size(view: &dyn StateReader, record: &FileRecord) -> Result<Option<u64>, StateError> {
    match record.committed() {
        Some(committed) => Ok(Some(committed.size)),
        None => Ok(RemovalGrace::read(view, time(view)?)?.readable_size(record)),
    }
}

/// Returns one page of the removed files that can be restored at the cluster time `now`.
pub fn list_deleted(
    view: &dyn StateReader,
    now: ClusterTime,
    request: &ListDeleted,
) -> Result<DeletedPage, StateError> {
    let mut page = DeletedPage { files: Vec::new(), next: None };
    if request.prefix.len() > NAME_BYTES_MAX {
        return Ok(page);
    }
    let first = (request.prefix.clone(), Reverse(ClusterTime(u64::MAX)), false, Reverse(FileId(u64::MAX)));
    let grace = RemovalGrace::read(view, now)?;
    let mut room = PageBudget::new(request.limit);
    let (mut expired, mut last) = (0, None);
    let mut rows = REMOVED.range(first..).after(request.after.as_deref()).scan();
    while let Some((key, ())) = rows.next(view)? {
        let (ref name, Reverse(removed), _, Reverse(file)) = key;
        if !name.starts_with(&request.prefix) || request.whole_name && *name != request.prefix {
            break;
        }
        let left = grace.left(removed);
        // Earlier versions of the same name have expired too.
        if request.whole_name && left.is_zero() {
            break;
        }
        let found = if left.is_zero() { None } else { Some(deleted_file(view, file, &grace)?) };
        let has_room = if let Some(found) = &found {
            room.take(name.len() + found.info.extended.bytes())
        } else {
            // A page passes over a limited number of such rows, so that it never takes long.
            expired += 1;
            expired <= LIST_PAGE_MAX
        };
        if !has_room {
            page.next = last;
            break;
        }
        page.files.extend(found);
        last = Some(REMOVED.encode(&key));
    }
    Ok(page)
}

fn deleted_file(view: &dyn StateReader, file: FileId, grace: &RemovalGrace) -> Result<DeletedFile, StateError> {
    let record = FILES.referred(view, file)?;
    let FileState::Removed(removed) = &record.state else { return Err(FILES.damaged(file).into()) };
    Ok(DeletedFile {
        info: record.info(file, removed.name.clone(), removed.size),
        reason: removed.reason,
        removed_ms: whole_milliseconds(grace.age(removed.at)),
        left_ms: whole_milliseconds(grace.left(removed.at)),
    })
}

impl RemovedFile {
    /// Returns the key of the file version `file` in the table of removed versions.
    pub(super) fn key(&self, file: FileId) -> (String, Reverse<ClusterTime>, bool, Reverse<FileId>) {
        (self.name.to_string(), Reverse(self.at), self.reason != RemovalReason::Deleted, Reverse(file))
    }
}
