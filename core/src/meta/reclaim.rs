//! Frees the space of content that nobody can read any more.
//!
//! 1. A file version without a name is in the table of unused versions. When it can no longer be restored, it loses its
//!    extents and its record. A record stays while other files use the content.
//! 2. Content that no file uses gets the next number in the list of freed content, and its groups are deleted.
//! 3. Storage nodes delete the chunks of the listed blobs ([`freed_blobs`]).
//! 4. When all storage nodes have done so, the content is removed from the list, and its record is deleted.
//!
//! If storage nodes have little free space, the oldest versions and uploads without progress are removed early, but not
//! before [`DELETE_GRACE_MIN_MS`] and [`UPLOAD_EXPIRY_MIN_MS`].
//!
//! Each entry of the log does a limited part of this work. The leader decides when storage nodes get the list. It first
//! waits for a backup of the metadata that has the content in this list. Otherwise, a recovery could bring back files
//! whose chunks are deleted.
//!
//! Uploads that a recovery has closed are kept until an operator gives them up, because they may have been committed after
//! the backup.

use super::error::{MetadataError, StateError};
use super::record::{FileContent, FileRecord, FileState, FreedContent, OpenFile, group_count};
use super::removal::RemovalGrace;
use super::tables::{FILES, FREED, NONCES, REMOVED, UNUSED};
use super::transaction::Transaction;
use super::view::StateReader;
use super::{ReclaimSpace, extent, resume, time};
use crate::id::{FileId, GroupIndex, UploadNonce};
use crate::limit::{
    DELETE_GRACE_MIN_MS, FREED_BLOBS_PER_HEARTBEAT_MAX, FREED_GROUPS_PER_ENTRY_MAX, FREED_VERSIONS_PER_ENTRY_MAX,
    UPLOAD_EXPIRY_MIN_MS, UPLOADS_CHECKED_AT_ONCE,
};
use crate::refusal::Refusal;
use crate::time::ClusterTime;
use crate::wire::membership::FreedBlobs;
use std::time::Duration;

const DELETE_GRACE_MIN: Duration = Duration::from_millis(DELETE_GRACE_MIN_MS);

/// Does the next part of the work. Returns false if there is nothing to do now.
pub fn reclaim(tx: &mut Transaction<'_>, command: &ReclaimSpace) -> Result<bool, MetadataError> {
    if command.expired_uploads.len() > UPLOADS_CHECKED_AT_ONCE {
        return Err(Refusal::Malformed.into());
    }
    let is_forgotten = forget_deleted(tx, command.deleted_before)?;
    let is_closed = close_expired_uploads(tx, command)?;
    let is_expired = expire_versions(tx, command.is_short)?;
    let is_cleared = delete_groups(tx)?;
    Ok(is_forgotten || is_closed || is_expired || is_cleared)
}

/// Returns true if [`ReclaimSpace`] has something to do at the cluster time `now`.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn can_reclaim(view: &dyn StateReader, now: ClusterTime, command: &ReclaimSpace) -> Result<bool, MetadataError> {
    let mut tx = Transaction::open(view)?;
    tx.advance(now);
    reclaim(&mut tx, command)
}

/// Returns the next blobs in the list of freed content that storage nodes can delete: those with numbers from `from` to
/// below `before`.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn freed_blobs(view: &dyn StateReader, from: u64, before: u64) -> Result<FreedBlobs, StateError> {
    let rows = FREED.rows(view, from..before, FREED_BLOBS_PER_HEARTBEAT_MAX)?;
    let last = rows.last().filter(|_| rows.len() == FREED_BLOBS_PER_HEARTBEAT_MAX);
    let next = last.map_or(before.max(from), |(number, _)| number + 1);
    Ok(FreedBlobs { blobs: rows.iter().map(|(_, content)| content.blob).collect(), next })
}

/// Returns the number of bytes in the list of freed content from the number `from`, which storage nodes still have to delete.
/// Counts at most [`FREED_BLOBS_PER_HEARTBEAT_MAX`] contents.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn listed_bytes(view: &dyn StateReader, from: u64) -> Result<u64, StateError> {
    let rows = FREED.rows(view, from..u64::MAX, FREED_BLOBS_PER_HEARTBEAT_MAX)?;
    Ok(rows.iter().map(|(_, content)| content.bytes).sum())
}

/// Returns some open uploads that have made no progress for so long that they have expired. Starts after the upload
/// `after`, and returns where to continue, or `None` if all uploads were checked. `is_short` is true if storage nodes have
/// little free space.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn expired_uploads(
    view: &dyn StateReader,
    is_short: bool,
    after: Option<UploadNonce>,
) -> Result<(Vec<UploadNonce>, Option<UploadNonce>), StateError> {
    let (now, expiry) = (time(view)?, upload_expiry(view, is_short)?);
    let uploads = NONCES.range(..).after_key(after).rows(view, UPLOADS_CHECKED_AT_ONCE)?;
    let (mut expired, mut last) = (Vec::new(), None);
    for &(nonce, file) in &uploads {
        let record = FILES.referred(view, file)?;
        if let FileState::Open(open) = &record.state
            && has_expired(open, now, expiry)
        {
            expired.push(nonce);
        }
        last = Some(nonce);
    }
    Ok((expired, last.filter(|_| uploads.len() == UPLOADS_CHECKED_AT_ONCE)))
}

fn upload_expiry(view: &dyn StateReader, is_short: bool) -> Result<Duration, StateError> {
    let settings = super::cluster(view)?.map(|(_, settings)| settings).unwrap_or_default();
    let expiry = Duration::from_millis(settings.upload_expiry_ms);
    Ok(if is_short { expiry.min(Duration::from_millis(UPLOAD_EXPIRY_MIN_MS)) } else { expiry })
}

fn has_expired(open: &OpenFile, now: ClusterTime, expiry: Duration) -> bool {
    now.since(open.progress) >= expiry
}

/// Closes uploads that have expired. Others are left out, because they have made progress since they were listed.
fn close_expired_uploads(tx: &mut Transaction<'_>, command: &ReclaimSpace) -> Result<bool, MetadataError> {
    let expiry = upload_expiry(&tx.state, command.is_short)?;
    let mut is_closed = false;
    for nonce in &command.expired_uploads {
        let Some(file) = tx.get(NONCES, *nonce)? else { continue };
        let record = FILES.referred(&tx.state, file)?;
        let FileState::Open(open) = &record.state else { continue };
        if !has_expired(open, tx.counters.time, expiry) {
            continue;
        }
        resume::close(tx, open, file)?;
        let FreedContent { groups, bytes, .. } = uploaded_so_far(file, &record, open);
        free(tx, file, &record, groups, bytes)?;
        is_closed = true;
    }
    Ok(is_closed)
}

/// Returns the content that an open upload has reported.
pub(super) fn uploaded_so_far(file: FileId, record: &FileRecord, open: &OpenFile) -> FreedContent {
    let bytes = open.reported * u64::from(record.chunk_size.bytes());
    FreedContent { blob: record.blob(file), groups: open.groups, bytes }
}

/// Removes file versions that can no longer be restored. If `is_short` is true, others follow that were removed some time ago.
fn expire_versions(tx: &mut Transaction<'_>, is_short: bool) -> Result<bool, MetadataError> {
    let grace = RemovalGrace::read(&tx.state, tx.counters.time)?;
    let rows = UNUSED.range((tx.counters.first_unused, FileId(0))..).keys(&tx.state, FREED_VERSIONS_PER_ENTRY_MAX)?;
    let mut work = 0;
    for (since, file) in rows {
        let is_over = grace.is_over(since) || is_short && grace.age(since) >= DELETE_GRACE_MIN;
        if !is_over || work >= FREED_VERSIONS_PER_ENTRY_MAX {
            break;
        }
        tx.counters.first_unused = since;
        tx.delete(UNUSED, (since, file));
        work += expire(tx, file)?;
    }
    Ok(work > 0)
}

/// Removes one file version. Returns how much work this was: one for the version, and one for each extent.
fn expire(tx: &mut Transaction<'_>, file: FileId) -> Result<usize, MetadataError> {
    let record = FILES.referred(&tx.state, file)?;
    if let FileState::Removed(removed) = &record.state {
        tx.delete(REMOVED, removed.key(file));
        tx.counters.removed_bytes = tx.counters.removed_bytes.saturating_sub(removed.size);
    }
    let uploaded = record.uploaded_bytes().ok_or_else(|| FILES.damaged(file))?;
    let used = extent::remove(tx, file, &record)?;
    let expired = FileRecord { content: FileContent::Whole, state: FileState::Expired(uploaded), ..record };
    tx.put(FILES, file, &expired);
    let extents = match record.content {
        FileContent::Whole => 0,
        FileContent::Extents { count, .. } => count as usize,
    };
    for content in used.into_iter().chain([file]) {
        free_if_unused(tx, content)?;
    }
    Ok(1 + extents)
}

/// Frees a content if no file can use it any more.
fn free_if_unused(tx: &mut Transaction<'_>, content: FileId) -> Result<(), MetadataError> {
    let record = FILES.referred(&tx.state, content)?;
    let has_own_file = !matches!(record.state, FileState::Expired(_) | FileState::Appended(_));
    if has_own_file || extent::is_used(&tx.state, content)? {
        return Ok(());
    }
    let uploaded = record.uploaded_bytes().ok_or_else(|| FILES.damaged(content))?;
    let groups = u32::try_from(group_count(record.chunk_size.chunk_count(uploaded)));
    free(tx, content, &record, groups.map_err(|_| FILES.damaged(content))?, uploaded)?;
    Ok(())
}

/// Adds a content to the list of freed content. Without groups, it only loses its record.
pub(super) fn free(
    tx: &mut Transaction<'_>,
    file: FileId,
    record: &FileRecord,
    groups: u32,
    bytes: u64,
) -> Result<(), StateError> {
    if groups == 0 {
        tx.delete(FILES, file);
    } else {
        tx.put(FILES, file, &FileRecord { state: FileState::Freed, ..record.clone() });
        FREED.push(&mut tx.state, &FreedContent { blob: record.blob(file), groups, bytes })?;
        tx.counters.freed_bytes += bytes;
    }
    Ok(())
}

/// Deletes the groups of freed content, in the order of the list.
fn delete_groups(tx: &mut Transaction<'_>) -> Result<bool, MetadataError> {
    let mut room = FREED_GROUPS_PER_ENTRY_MAX;
    for (number, mut content) in
        FREED.rows(&tx.state, tx.counters.next_deletable..u64::MAX, FREED_GROUPS_PER_ENTRY_MAX as usize)?
    {
        let deleted = content.groups.min(room);
        let record = FILES.referred(&tx.state, content.blob.file)?;
        for _ in 0..deleted {
            content.groups -= 1;
            tx.delete_group(content.blob.file, GroupIndex(content.groups), record.replication)?;
        }
        room -= deleted;
        FREED.replace(&mut tx.state, number, &content);
        if content.groups > 0 {
            break;
        }
        tx.counters.next_deletable = number + 1;
    }
    Ok(room < FREED_GROUPS_PER_ENTRY_MAX)
}

/// Removes content from the list that all storage nodes have deleted.
fn forget_deleted(tx: &mut Transaction<'_>, deleted_before: u64) -> Result<bool, MetadataError> {
    let end = deleted_before.min(tx.counters.next_deletable);
    let rows = FREED.rows(&tx.state, 0..end, FREED_GROUPS_PER_ENTRY_MAX as usize)?;
    for (number, content) in &rows {
        FREED.pop(&mut tx.state, *number)?;
        tx.delete(FILES, content.blob.file);
        tx.counters.freed_bytes = tx.counters.freed_bytes.saturating_sub(content.bytes);
    }
    Ok(!rows.is_empty())
}
