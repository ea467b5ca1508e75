//! Files whose bytes were not uploaded at once: those with appended or replaced ranges, and copies.
//!
//! The bytes that are uploaded for a file version are its *own content*, also if another file uses them. A file either
//! has its own content as a whole, which is the usual case, or a list of extents. An extent is a range of the own content
//! of any file version. Extents never refer to extents, and those of a file version never change; an append only adds one
//! at the end.
//!
//! The table of uses has a row for each content and each other file that has extents of it. So a content is still read
//! and repaired after its own file was deleted.

use super::error::{MetadataError, StateError};
use super::record::{
    AppendedContent, CommittedFile, ExtentRecord, FileContent, FileRecord, FileState, OpenFile, damaged, read,
    read_named, read_referred,
};
use super::removal::{self, RemovalGrace};
use super::transaction::Transaction;
use super::view::StateReader;
use super::{key, tree, upload, version};
use crate::id::{FileId, UploadNonce};
use crate::limit::EXTENTS_MAX;
use crate::range::FileSpan;
use crate::refusal::Refusal;
use crate::repair::FileStatus;
use crate::wire::metadata::{
    CopyFile, Extent, ExtentList, FileInfo, FileTarget, ListExtents, RemovalReason, Replace, Splice,
};
use std::collections::BTreeSet;
use std::ops::Bound;

/// Number of uses that are read at a time.
const USES_PAGE: usize = 64;

/// Returns the extents of a file version, in file order. Returns an error if there are not as many as recorded.
pub(super) fn extents(
    view: &dyn StateReader,
    file: FileId,
    record: &FileRecord,
    size: u64,
) -> Result<Vec<ExtentRecord>, StateError> {
    let FileContent::Extents { count, .. } = record.content else {
        let whole = ExtentRecord { content: file, from: 0, length: size };
        return Ok(if size == 0 { Vec::new() } else { vec![whole] });
    };
    let (first, end) = (key::extent(file, 0), key::extent(file, u64::MAX));
    let pairs = view.scan(Bound::Included(&first), Bound::Included(&end), count as usize)?;
    if pairs.len() < count as usize {
        return Err(damaged::<ExtentRecord>(&first).into());
    }
    pairs.iter().map(|(key, value)| Ok(super::record::Record::from_bytes(key, value)?)).collect()
}

/// Returns the extents of the bytes `span` of a file with these extents.
fn cut(extents: &[ExtentRecord], span: FileSpan) -> impl Iterator<Item = ExtentRecord> {
    let mut next = 0;
    extents.iter().filter_map(move |extent| {
        let within = FileSpan { offset: next, length: extent.length };
        next = within.end();
        let part = within.overlap(span)?;
        let from = extent.from + (part.offset - within.offset);
        Some(ExtentRecord { content: extent.content, from, length: part.length })
    })
}

/// Writes the extents of a new file version, for which `uploaded` bytes were uploaded. Returns its content and its size.
fn write(
    tx: &mut Transaction<'_>,
    file: FileId,
    uploaded: u64,
    extents: &[ExtentRecord],
) -> Result<(FileContent, u64), MetadataError> {
    let own = ExtentRecord { content: file, from: 0, length: uploaded };
    if extents.is_empty() || extents == [own] {
        return Ok((FileContent::Whole, uploaded));
    }
    let count = u32::try_from(extents.len()).ok().filter(|count| *count <= EXTENTS_MAX);
    let count = count.ok_or(Refusal::TooManyExtents)?;
    let mut offset: u64 = 0;
    for extent in extents {
        tx.put(key::extent(file, offset), extent);
        offset = offset.checked_add(extent.length).ok_or(Refusal::TooLarge)?;
    }
    let used: BTreeSet<FileId> = extents.iter().map(|extent| extent.content).filter(|used| *used != file).collect();
    used.into_iter().for_each(|used| tx.put(key::used_by(used, file), &()));
    Ok((FileContent::Extents { count, uploaded, first_size: offset }, offset))
}

/// Adds the content of a complete upload to the end of the file `target`.
pub fn append(
    tx: &mut Transaction<'_>,
    (file, record, open): (FileId, FileRecord, OpenFile),
    size: u64,
    target: FileId,
) -> Result<FileInfo, MetadataError> {
    let (mut grown, mut committed) = read_named(&tx.state, target)?;
    let begin = committed.size;
    if grown.attributes.is_link {
        return Err(Refusal::NameConflict.into());
    }
    if size > 0 {
        let (count, uploaded, first_size) = match grown.content {
            FileContent::Extents { count, uploaded, first_size } => (count, uploaded, first_size),
            FileContent::Whole if begin == 0 => (0, 0, 0),
            FileContent::Whole => {
                tx.put(key::extent(target, 0), &ExtentRecord { content: target, from: 0, length: begin });
                (1, begin, begin)
            }
        };
        if count >= EXTENTS_MAX {
            return Err(Refusal::TooManyExtents.into());
        }
        committed.size = begin.checked_add(size).ok_or(Refusal::TooLarge)?;
        tx.put(key::extent(target, begin), &ExtentRecord { content: file, from: 0, length: size });
        tx.put(key::used_by(file, target), &());
        grown.content = FileContent::Extents { count: count + 1, uploaded, first_size };
        grown.attributes.modified = record.attributes.modified;
        tx.counters.file_bytes = tx.counters.file_bytes.saturating_add(size);
    } else {
        tx.release(file);
    }
    let info = grown.info(target, open.name.clone(), committed.size);
    let appended = AppendedContent { to: target, name: open.name, end: committed.size, size, nonce: open.nonce };
    tx.put(key::file(file), &FileRecord { state: FileState::Appended(appended), ..record });
    tx.put(key::file(target), &FileRecord { state: FileState::Committed(committed), ..grown });
    Ok(info)
}

/// Returns the result of an append that was committed before, for a repeated request.
pub fn appended(view: &dyn StateReader, appended: &AppendedContent) -> Result<FileInfo, MetadataError> {
    let grown: FileRecord = read(view, &key::file(appended.to))?.ok_or(Refusal::UploadGone)?;
    Ok(grown.info(appended.to, appended.name.clone(), appended.end))
}

/// Replaces a range of a file by the content of a complete upload. Writes the extents of the new version `file`, and
/// returns its content and its size.
pub fn splice(
    tx: &mut Transaction<'_>,
    file: FileId,
    uploaded: u64,
    splice: Splice,
) -> Result<(FileContent, u64), MetadataError> {
    let Splice { version, offset, length } = splice;
    let (old, CommittedFile { size, .. }) = read_named(&tx.state, version)?;
    let end = offset.checked_add(length).filter(|end| *end <= size).ok_or(Refusal::Malformed)?;
    let known = extents(&tx.state, version, &old, size)?;
    let inserted = (uploaded > 0).then_some(ExtentRecord { content: file, from: 0, length: uploaded });
    let before = cut(&known, FileSpan { offset: 0, length: offset });
    let after = cut(&known, FileSpan { offset: end, length: size - end });
    let new: Vec<ExtentRecord> = before.chain(inserted).chain(after).collect();
    write(tx, file, uploaded, &new)
}

/// Creates a file with the bytes of another one. Both use the same chunks.
pub fn copy(tx: &mut Transaction<'_>, request: &CopyFile) -> Result<FileInfo, MetadataError> {
    let source = match &request.from {
        FileTarget::Name(name) => tree::find(&tx.state, name)?.ok_or(Refusal::NotFound)?,
        FileTarget::Id(file) => *file,
    };
    let record: FileRecord = tx.get(&key::file(source))?.ok_or(Refusal::NotFound)?;
    let size = RemovalGrace::read(&tx.state, tx.counters.time)?.readable_size(&record).ok_or(Refusal::NotFound)?;
    if !matches!(request.replace, Replace::Never | Replace::Any) {
        return Err(Refusal::Malformed.into());
    }
    let claim = version::claim(&tx.state, &request.to, request.replace)?;
    let replaced = version::check(&tx.state, &request.to, claim)?;
    let known = extents(&tx.state, source, &record, size)?;
    let file = tx.draw_file();
    let (content, size) = write(tx, file, 0, &known)?;
    let copied = FileRecord { random: 0, content, ..record };
    let replaced = replaced.map(|replaced| (replaced, RemovalReason::Replaced));
    upload::publish(tx, (file, copied), request.to.clone(), (size, UploadNonce(request.request.0)), replaced)
}

/// Returns the status of the content of a file version that has no name: that of the files with extents of it.
pub fn status_by_use(view: &dyn StateReader, content: FileId, grace: &RemovalGrace) -> Result<FileStatus, StateError> {
    let mut status = FileStatus::Gone;
    let mut next = FileId(u64::MAX);
    loop {
        let page = users(view, content, next, USES_PAGE)?;
        for user in &page {
            let record: FileRecord = read_referred(view, &key::file(*user))?;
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
    let mut used = BTreeSet::new();
    if record.content == FileContent::Whole {
        return Ok(used);
    }
    let mut offset = 0;
    for extent in extents(&tx.state, file, record, 0)? {
        tx.delete(key::extent(file, offset));
        offset += extent.length;
        used.insert(extent.content);
    }
    used.remove(&file);
    used.iter().for_each(|content| tx.delete(key::used_by(*content, file)));
    Ok(used)
}

/// Returns true if another file version has extents of this content.
pub fn is_used(view: &dyn StateReader, content: FileId) -> Result<bool, StateError> {
    Ok(!users(view, content, FileId(u64::MAX), 1)?.is_empty())
}

/// Returns the files that have extents of this content, the newest first, beginning with `first`.
pub fn users(view: &dyn StateReader, content: FileId, first: FileId, limit: usize) -> Result<Vec<FileId>, StateError> {
    let (first, end) = (key::used_by(content, first), key::used_by(content, FileId(0)));
    let pairs = view.scan(Bound::Included(&first), Bound::Included(&end), limit)?;
    let user = |(own, _): &(Vec<u8>, Vec<u8>)| Some(key::parse_used_by(own)?.1);
    pairs.iter().map(|pair| user(pair).ok_or_else(|| damaged::<()>(&pair.0).into())).collect()
}

/// Returns the extents of a file that can be read.
///
/// # Errors
/// [`Refusal::NotFound`] if there is no such file.
pub fn list_extents(view: &dyn StateReader, request: &ListExtents) -> Result<ExtentList, MetadataError> {
    let record: FileRecord = read(view, &key::file(request.file))?.ok_or(Refusal::NotFound)?;
    let size = removal::readable_size(view, &record)?.ok_or(Refusal::NotFound)?;
    let mut list = Vec::new();
    for ExtentRecord { content, from, length } in extents(view, request.file, &record, size)? {
        let own = key::file(content);
        let uploaded: FileRecord = read_referred(view, &own)?;
        let content_size = uploaded.uploaded_bytes().ok_or_else(|| damaged::<FileRecord>(&own))?;
        list.push(Extent { content, content_size, chunk_size: uploaded.chunk_size, from, length });
    }
    Ok(ExtentList { extents: list })
}
