//! Collects the extents of an open upload that has more ranges than one commit can list.
//!
//! Each page writes rows of a version that no file has yet. The commit gives that version to its
//! target at a constant cost, so readers see all of the file or none of it. Until then the rows
//! keep no blob, and nothing reads them. See docs/internals/copying.md.

use crate::inode::extent_editor::ExtentEditor;
use crate::inode::extent_removal;
use crate::record::{ExtentMap, ExtentRecord, VersionId};
use crate::state::{DROPPED_MAPS, Transaction, UPLOADS};
use crate::table::{MetadataError, StateError};
use dfs_core::limit::{
    COMMIT_RANGES_MAX, EDITED_FILE_BYTES_MAX, FREED_EXTENTS_PER_ENTRY_MAX, HOLES_MAX,
};
use dfs_core::model::MapUpload;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{InodeId, UploadNonce};

/// Adds a page of extents to an upload's map.
///
/// Fails with [`Refusal::InconsistentCommit`] unless the page continues the map in file order, and
/// with [`Refusal::TooLarge`] if the map has too many extents, or more bytes than the upload.
pub fn add_page(tx: &mut Transaction<'_>, request: &MapUpload) -> Result<(), MetadataError> {
    if request.spans.is_empty() {
        return Ok(());
    }
    if request.spans.len() > COMMIT_RANGES_MAX {
        return Err(Refusal::TooLarge.into());
    }

    let mut upload = tx.get(UPLOADS, request.nonce)?.ok_or(Refusal::UploadGone)?;
    let mut map = match upload.map {
        old_map if request.mapped_bytes == 0 => {
            discard(tx, old_map);
            ExtentMap { version: tx.draw_commit(), count: 0, data_bytes: 0, end: 0 }
        }
        Some(map) if map.data_bytes == request.mapped_bytes => map,
        _ => return Err(Refusal::InconsistentCommit.into()),
    };

    // The version has no inode yet. The rows of extents do not name one.
    let mut editor = ExtentEditor::create(VersionId { inode: InodeId(0), created: map.version });
    for &span in &request.spans {
        let end = span.offset.saturating_add(span.length);
        if span.length == 0 || span.offset < map.end || end > EDITED_FILE_BYTES_MAX {
            return Err(Refusal::InconsistentCommit.into());
        }

        let from = map.data_bytes;
        editor.insert(tx, ExtentRecord { span, blob: upload.blob, from, commit: map.version })?;
        map.count += 1;
        map.data_bytes += span.length;
        map.end = end;
    }

    // Tie the rows to reserved quota, or an upload without any data could fill the metadata.
    if map.data_bytes > upload.charge.reserved_bytes || map.count > HOLES_MAX as u64 + 1 {
        return Err(Refusal::TooLarge.into());
    }
    editor.finish_page(tx)?;

    upload.map = Some(map);
    tx.put(UPLOADS, request.nonce, &upload);
    Ok(())
}

/// Detaches the map from an open upload, so that its rows outlast the upload.
pub fn take(tx: &mut Transaction<'_>, nonce: UploadNonce) -> Result<Option<ExtentMap>, StateError> {
    let mut upload = UPLOADS.referred(&tx.state, nonce)?;
    let map = upload.map.take();
    tx.put(UPLOADS, nonce, &upload);
    Ok(map)
}

/// Queues the rows of a map for removal.
pub fn discard(tx: &mut Transaction<'_>, map: Option<ExtentMap>) {
    if let Some(map) = map {
        tx.put(DROPPED_MAPS, map.version, &());
    }
}

/// Removes a batch of the rows of discarded maps. Returns false if there are no such maps.
pub fn remove_discarded(tx: &mut Transaction<'_>) -> Result<bool, StateError> {
    let Some(version) = DROPPED_MAPS.range(..).keys(&tx.state, 1)?.pop() else { return Ok(false) };

    let mut row_budget = FREED_EXTENTS_PER_ENTRY_MAX;
    if extent_removal::remove_map(tx, version, &mut row_budget)? {
        tx.delete(DROPPED_MAPS, version);
    }
    Ok(true)
}
