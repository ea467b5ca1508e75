//! Files whose bytes were not uploaded at once: those with appended or replaced ranges, and copies.
//!
//! The bytes that are uploaded for a file version are its *own content*, also if another file uses them. A file either
//! has its own content as a whole, which is the usual case, or a list of extents. An extent is a range of the own content
//! of any file version. Extents never refer to extents, and those of a file version never change; appends and edits in place
//! add extents, which cover earlier ones. So a reader that knows their number keeps the bytes that it saw.
//!
//! The table of uses has a row for each content and each other file that has extents of it. So a content is still read
//! and repaired after its own file was deleted.

use super::error::{MetadataError, StateError};
use super::record::{AppendedContent, CommittedFile, ExtentRecord, FileContent, FileRecord, FileState, RevisionRecord};
use super::removal::{self, RemovalGrace};
use super::tables::{EXTENTS, FILES, USES};
use super::transaction::Transaction;
use super::tree::read_named;
use super::upload::CompleteUpload;
use super::view::StateReader;
use super::{layout, tree, upload, version};
use crate::id::{FileId, UploadNonce};
use crate::limit::EXTENTS_MAX;
use crate::refusal::Refusal;
use crate::repair::FileStatus;
use crate::wire::metadata::{
    CopyFile, Extent, ExtentList, FileAttributes, FileInfo, FileTarget, Lineage, ListExtents, RemovalReason, Replace,
    Splice,
};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// Number of uses that are read at a time.
const USES_PAGE: usize = 64;

/// Returns the extents of a committed file version, oldest first: all, or those of the revision that had `seen` extents.
pub(super) fn extents(
    view: &dyn StateReader,
    file: FileId,
    record: &FileRecord,
    seen: Option<u32>,
) -> Result<Vec<ExtentRecord>, MetadataError> {
    let present = record.revision(0).extents;
    let count = seen.unwrap_or(present);
    if count > present {
        return Err(Refusal::NotFound.into());
    }
    if count == 0 {
        return Ok(ExtentRecord::whole(file, 0, record.uploaded_bytes().unwrap_or(0)).into_iter().collect());
    }
    let rows = EXTENTS.range((file, 0)..(file, count)).rows(view, count as usize)?;
    if rows.len() < count as usize {
        return Err(EXTENTS.damaged((file, 0)).into());
    }
    Ok(rows.into_iter().map(|(_, extent)| extent).collect())
}

/// Writes extents after the `count` that a file version has. Returns their new number.
fn put(tx: &mut Transaction<'_>, file: FileId, count: u32, extents: &[ExtentRecord]) -> Result<u32, Refusal> {
    let total = u32::try_from(count as usize + extents.len()).ok().filter(|total| *total <= EXTENTS_MAX);
    let total = total.ok_or(Refusal::TooManyExtents)?;
    (count..).zip(extents).for_each(|(number, extent)| tx.put(EXTENTS, (file, number), extent));
    others(file, extents).into_iter().for_each(|used| tx.put(USES, (used, Reverse(file)), &()));
    Ok(total)
}

/// Returns the contents of other versions that extents of `file` refer to.
fn others(file: FileId, extents: &[ExtentRecord]) -> BTreeSet<FileId> {
    extents.iter().filter_map(|extent| extent.content).filter(|used| *used != file).collect()
}

/// Writes the extents of a new file version of `size` bytes, for which `uploaded` bytes were uploaded. Returns its record.
pub(super) fn write(
    tx: &mut Transaction<'_>,
    (file, record): (FileId, FileRecord),
    (uploaded, size): (u64, u64),
    extents: &[ExtentRecord],
) -> Result<FileRecord, MetadataError> {
    if size == uploaded && extents == ExtentRecord::whole(file, 0, size).as_slice() {
        return Ok(FileRecord { content: FileContent::Whole, ..record });
    }
    // Without any extent, the file would look like one that was uploaded at once.
    let hole = ExtentRecord::hole(0..size);
    let count = put(tx, file, 0, if extents.is_empty() { hole.as_slice() } else { extents })?;
    let mut stored = uploaded;
    for used in others(file, extents) {
        stored += FILES.referred(&tx.state, used)?.uploaded_bytes().unwrap_or(0);
    }
    let first = RevisionRecord { size, extents: count, last_edit: record.lineage.last_edit };
    Ok(FileRecord { content: FileContent::Extents { count, uploaded, stored, first }, ..record })
}

/// Adds the content of a complete upload to the end of the file `target`.
pub fn append(tx: &mut Transaction<'_>, upload: CompleteUpload, target: FileId) -> Result<FileInfo, MetadataError> {
    let begin = read_named(&tx.state, target)?.1.size;
    let size = begin.checked_add(upload.size).ok_or(Refusal::TooLarge)?;
    let (added, modified) = (ExtentRecord::whole(upload.file, begin, upload.size), upload.record.attributes.modified);
    add(tx, upload, target, (added.as_slice(), size), |grown| {
        if added.is_some() {
            grown.attributes.modified = modified;
        }
    })
}

/// Adds extents with the content of a complete upload to the file `target`, which then has `size` bytes. `change` updates the
/// rest of its record.
pub(super) fn add(
    tx: &mut Transaction<'_>,
    upload: CompleteUpload,
    target: FileId,
    (added, size): (&[ExtentRecord], u64),
    change: impl FnOnce(&mut FileRecord),
) -> Result<FileInfo, MetadataError> {
    let (mut grown, committed) = read_named(&tx.state, target)?;
    if grown.attributes.is_link {
        return Err(Refusal::NameConflict.into());
    }
    let (upload, before) = (upload.raised_to(tx, target)?, committed.size);
    if !added.is_empty() {
        let (count, uploaded, stored) = match grown.content {
            FileContent::Extents { count, uploaded, stored, .. } => (count, uploaded, stored),
            FileContent::Whole => {
                (put(tx, target, 0, ExtentRecord::whole(target, 0, before).as_slice())?, before, before)
            }
        };
        let (count, first) = (put(tx, target, count, added)?, grown.first_revision(before));
        grown.content = FileContent::Extents { count, uploaded, stored: stored + upload.size, first };
        tx.counters.file_bytes = tx.counters.file_bytes.saturating_sub(before).saturating_add(size);
    }
    if upload.size == 0 {
        tx.release(upload.file);
    }
    change(&mut grown);
    let CompleteUpload { file, record, name, nonce, .. } = upload;
    let info = grown.info(target, name.clone(), size);
    let appended = AppendedContent { to: target, name, result: grown.revision(size), size: upload.size, nonce };
    tx.put(FILES, file, &FileRecord { state: FileState::Appended(appended), ..record });
    tx.put(FILES, target, &FileRecord { state: FileState::Committed(CommittedFile { size, ..committed }), ..grown });
    Ok(info)
}

/// Returns the result of an append or an edit in place that was committed before, for a repeated request.
pub fn appended(view: &dyn StateReader, appended: &AppendedContent) -> Result<FileInfo, MetadataError> {
    let grown = FILES.get(view, appended.to)?.ok_or(Refusal::OutcomeUnknown)?;
    Ok(grown.info_at(appended.to, appended.name.clone(), appended.result))
}

/// Replaces a range of a file by the content of a complete upload, as a new version.
pub fn splice(tx: &mut Transaction<'_>, mut upload: CompleteUpload, splice: Splice) -> Result<FileInfo, MetadataError> {
    let Splice { version, offset, length, .. } = splice;
    let (old, CommittedFile { size, .. }) = read_named(&tx.state, version)?;
    let end = offset.checked_add(length).filter(|end| *end <= size).ok_or(Refusal::Malformed)?;
    let new_size = (size - length).checked_add(upload.size).ok_or(Refusal::TooLarge)?;
    let known = layout::visible(&extents(&tx.state, version, &old, None)?);
    let inserted = ExtentRecord::whole(upload.file, offset, upload.size);
    let after = layout::cut(&known, end..size, offset + upload.size);
    let new: Vec<ExtentRecord> = layout::cut(&known, 0..offset, 0).chain(inserted).chain(after).collect();
    upload.record.attributes = FileAttributes { modified: upload.record.attributes.modified, ..old.attributes };
    upload.following(tx, version, true)?.publish(tx, (&new, new_size), Some((version, RemovalReason::Edited)))
}

/// Creates a file with the bytes of another one. Both use the same chunks.
pub fn copy(tx: &mut Transaction<'_>, request: &CopyFile) -> Result<FileInfo, MetadataError> {
    let source = match &request.from {
        FileTarget::Name(name) => tree::find(&tx.state, name)?.ok_or(Refusal::NotFound)?,
        FileTarget::Id(file) => *file,
    };
    let record = tx.get(FILES, source)?.ok_or(Refusal::NotFound)?;
    let size = RemovalGrace::read(&tx.state, tx.counters.time)?.readable_size(&record).ok_or(Refusal::NotFound)?;
    if !matches!(request.replace, Replace::Never | Replace::Any) {
        return Err(Refusal::Malformed.into());
    }
    let claim = version::claim(&tx.state, &request.to, request.replace)?;
    let replaced = version::check(&tx.state, &request.to, claim)?;
    let known = extents(&tx.state, source, &record, None)?;
    let known = Some(layout::visible(&known)).filter(|visible| visible.len() <= EXTENTS_MAX as usize).unwrap_or(known);
    let file = tx.draw_file();
    let copied = write(tx, (file, FileRecord { random: 0, lineage: Lineage::default(), ..record }), (0, size), &known)?;
    let replaced = replaced.map(|replaced| (replaced, RemovalReason::Replaced));
    upload::publish(tx, (file, copied), request.to.clone(), (size, UploadNonce(0)), replaced)
}

/// Returns the status of the content of a file version that has no name: that of the files with extents of it.
pub fn status_by_use(view: &dyn StateReader, content: FileId, grace: &RemovalGrace) -> Result<FileStatus, StateError> {
    let mut status = FileStatus::Gone;
    let mut next = FileId(u64::MAX);
    loop {
        let page = users(view, content, next, USES_PAGE)?;
        for user in &page {
            let record = FILES.referred(view, *user)?;
            if record.committed().is_some() {
                return Ok(FileStatus::Visible);
            }
            if grace.readable_size(&record).is_some() {
                status = FileStatus::Removed;
            }
        }
        match page.last() {
            Some(last) if page.len() == USES_PAGE => next = FileId(last.0 - 1),
            _ => return Ok(status),
        }
    }
}

/// Removes the extents of a file version that can no longer be restored. Returns the content of other versions that it
/// used.
pub fn remove(tx: &mut Transaction<'_>, file: FileId, record: &FileRecord) -> Result<BTreeSet<FileId>, MetadataError> {
    let used = others(file, &extents(&tx.state, file, record, None)?);
    (0..record.revision(0).extents).for_each(|number| tx.delete(EXTENTS, (file, number)));
    used.iter().for_each(|content| tx.delete(USES, (*content, Reverse(file))));
    Ok(used)
}

/// Returns true if another file version has extents of this content.
pub fn is_used(view: &dyn StateReader, content: FileId) -> Result<bool, StateError> {
    Ok(!users(view, content, FileId(u64::MAX), 1)?.is_empty())
}

/// Returns the files that have extents of this content, the newest first, beginning with `first`.
pub fn users(view: &dyn StateReader, content: FileId, first: FileId, limit: usize) -> Result<Vec<FileId>, StateError> {
    let uses = USES.range((content, Reverse(first))..=(content, Reverse(FileId(0)))).keys(view, limit)?;
    Ok(uses.into_iter().map(|(_, Reverse(user))| user).collect())
}

/// Returns the extents of a file that can be read.
///
/// # Errors
/// [`Refusal::NotFound`] if there is no such file.
pub fn list_extents(view: &dyn StateReader, request: &ListExtents) -> Result<ExtentList, MetadataError> {
    let record = FILES.get(view, request.file)?.ok_or(Refusal::NotFound)?;
    removal::readable_size(view, &record)?.ok_or(Refusal::NotFound)?;
    let mut list = Vec::new();
    for ExtentRecord { span, content, from } in layout::visible(&extents(view, request.file, &record, request.extents)?)
    {
        let Some(content) = content else { continue };
        let uploaded = FILES.referred(view, content)?;
        let content_size = uploaded.uploaded_bytes().ok_or_else(|| FILES.damaged(content))?;
        list.push(Extent {
            offset: span.offset,
            content,
            content_size,
            chunk_size: uploaded.chunk_size,
            from,
            length: span.length,
        });
    }
    Ok(ExtentList { extents: list })
}
