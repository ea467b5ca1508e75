//! Commits edits: uploads whose bytes go into ranges of a file.

use super::error::MetadataError;
use super::record::{ExtentRecord, NameClaim, RemovedFile};
use super::removal::{self, RemovalGrace};
use super::tables::FILES;
use super::transaction::Transaction;
use super::upload::CompleteUpload;
use super::{extent, layout, replication, tree, version};
use crate::limit::EDITED_FILE_BYTES_MAX;
use crate::refusal::Refusal;
use crate::wire::metadata::{Edit, EditTarget, EditedRange, FileInfo, RemovalReason, Replace, Revision};

/// Puts the bytes of a complete upload where the edit says.
pub fn commit(tx: &mut Transaction<'_>, mut upload: CompleteUpload, edit: &Edit) -> Result<FileInfo, MetadataError> {
    let changed = changed_extents(&upload, edit)?;
    upload.record.attributes = edit.attributes.apply(upload.record.attributes);
    let base = edit.base.ok_or(Refusal::Malformed);
    let (replaced, is_edit) = match &edit.target {
        EditTarget::InPlace => return in_place(tx, upload, edit, changed),
        EditTarget::Draft => return draft(tx, upload, edit, changed),
        EditTarget::Name(name, replace) => {
            return named(tx, CompleteUpload { name: name.clone(), ..upload }, edit, changed, *replace);
        }
        EditTarget::Successor(replaced) => (*replaced, true),
        EditTarget::Merge => (base?, false),
    };
    let old = current(tx, replaced)?;
    upload.record.attributes = edit.attributes.apply(old.attributes);
    // `undelete` passes over edited versions.
    let reason =
        if edit.base == Some(replaced) || old.size == 0 { RemovalReason::Edited } else { RemovalReason::Replaced };
    let upload = CompleteUpload { name: old.name, ..upload }.following(tx, old.file, is_edit)?;
    let extents = all_extents(tx, &upload, edit, changed)?;
    upload.publish(tx, (&extents, edit.size), Some((old.file, reason)))
}

fn in_place(
    tx: &mut Transaction<'_>,
    upload: CompleteUpload,
    edit: &Edit,
    mut changed: Vec<ExtentRecord>,
) -> Result<FileInfo, MetadataError> {
    let old = current(tx, edit.base.ok_or(Refusal::Malformed)?)?;
    // Bytes that are cut off must not return when the file grows again.
    changed.extend(ExtentRecord::hole(edit.size..old.size));
    if changed.is_empty() {
        // Another size is another revision.
        changed.extend(ExtentRecord::hole(old.size..edit.size));
    }
    let is_append = changed.iter().all(|extent| extent.span.offset >= old.size);
    let last_edit = if is_append { old.lineage.last_edit } else { Some(upload.file) };
    extent::add(tx, CompleteUpload { name: old.name, ..upload }, old.file, (&changed, edit.size), |record| {
        record.attributes = edit.attributes.apply(record.attributes);
        record.lineage.last_edit = last_edit;
    })
}

fn named(
    tx: &mut Transaction<'_>,
    upload: CompleteUpload,
    edit: &Edit,
    changed: Vec<ExtentRecord>,
    replace: Replace,
) -> Result<FileInfo, MetadataError> {
    let claim = match replace {
        Replace::Never => NameClaim::New,
        Replace::Any => NameClaim::ReplaceAny,
        Replace::Append if edit.size == upload.size => return upload.commit(tx, NameClaim::Append, None),
        _ => return Err(Refusal::Malformed.into()),
    };
    let replaced = version::check(&tx.state, &upload.name, claim)?;
    let extents = all_extents(tx, &upload, edit, changed)?;
    upload.publish(tx, (&extents, edit.size), replaced.map(|replaced| (replaced, RemovalReason::Replaced)))
}

fn draft(
    tx: &mut Transaction<'_>,
    upload: CompleteUpload,
    edit: &Edit,
    changed: Vec<ExtentRecord>,
) -> Result<FileInfo, MetadataError> {
    let extents = all_extents(tx, &upload, edit, changed)?;
    let CompleteUpload { file, record, name, nonce, size: uploaded } = upload;
    let record = extent::write(tx, (file, record), (uploaded, edit.size), &extents)?;
    let info = record.info(file, name.clone(), edit.size);
    let removed = RemovedFile { at: tx.counters.time, reason: RemovalReason::Edited, name, size: edit.size, nonce };
    removal::keep(tx, (file, record), removed);
    Ok(info)
}

/// Returns the metadata of a revision. Fails unless it is the current one of a file with a name.
fn current(tx: &Transaction<'_>, revision: Revision) -> Result<FileInfo, MetadataError> {
    let record = tx.get(FILES, revision.file)?.ok_or(Refusal::Replaced)?;
    let committed = record.committed().ok_or(Refusal::Replaced)?;
    let name = tree::name(&tx.state, committed.directory, &committed.component)?;
    let info = record.info(revision.file, name, committed.size);
    if info.revision() == revision { Ok(info) } else { Err(Refusal::Replaced.into()) }
}

/// Returns the extents of the changed ranges. Fails unless they are in order, within the file, and use all uploaded bytes.
fn changed_extents(upload: &CompleteUpload, edit: &Edit) -> Result<Vec<ExtentRecord>, Refusal> {
    if edit.size > EDITED_FILE_BYTES_MAX {
        return Err(Refusal::TooLarge);
    }
    let (mut extents, mut next, mut from) = (Vec::new(), 0, 0);
    for &EditedRange { span, is_hole } in &edit.ranges {
        let fits = |end: &u64| span.offset >= next && span.length > 0 && *end <= edit.size;
        next = span.offset.checked_add(span.length).filter(fits).ok_or(Refusal::Malformed)?;
        if is_hole {
            extents.extend(ExtentRecord::hole(span.range()));
        } else {
            extents.push(ExtentRecord { span, content: Some(upload.file), from });
            from += span.length;
        }
    }
    if from == upload.size { Ok(extents) } else { Err(Refusal::Malformed) }
}

/// Returns the extents of a new version: the changed ones, and what they leave of the base, which gets enough copies.
fn all_extents(
    tx: &mut Transaction<'_>,
    upload: &CompleteUpload,
    edit: &Edit,
    changed: Vec<ExtentRecord>,
) -> Result<Vec<ExtentRecord>, MetadataError> {
    let mut extents = Vec::new();
    if let Some(base) = edit.base {
        let record = tx.get(FILES, base.file)?.ok_or(Refusal::NotFound)?;
        RemovalGrace::read(&tx.state, tx.counters.time)?.readable_size(&record).ok_or(Refusal::NotFound)?;
        let known = extent::extents(&tx.state, base.file, &record, Some(base.extents))?;
        extents.extend(layout::cut(&known, 0..edit.size, 0));
        if record.asked_replication < upload.record.asked_replication {
            replication::adjust_extents(tx, &extents, upload.record.asked_replication)?;
        }
    }
    extents.extend(changed);
    Ok(layout::visible(&extents))
}
