//! Lists open uploads by file name, so that users can find those that are in progress or were interrupted.

use super::error::StateError;
use super::page::PageBudget;
use super::record::FileState;
use super::tables::{FILES, OPEN_UPLOADS};
use super::time;
use super::view::StateReader;
use crate::id::FileId;
use crate::limit::NAME_BYTES_MAX;
use crate::time::{ClusterTime, whole_milliseconds};
use crate::wire::metadata::{ListUploads, OpenUpload, UploadList};

/// Returns one page of the open uploads whose file names start with the requested prefix.
pub fn list_uploads(view: &dyn StateReader, request: &ListUploads) -> Result<UploadList, StateError> {
    let mut page = UploadList { uploads: Vec::new(), more: false };
    if request.prefix.len() > NAME_BYTES_MAX {
        return Ok(page);
    }
    let now = time(view)?;
    let after = request.after.as_ref().map(|(name, file)| (name.as_str(), *file));
    let after = after.filter(|(name, _)| *name >= request.prefix.as_str());
    let start = after.map_or(request.prefix.as_str(), |(name, _)| name).to_owned();
    let mut room = PageBudget::new(request.limit);
    let mut names = OPEN_UPLOADS.range(start..).scan();
    while let Some((name, files)) = names.next(view)? {
        if !name.starts_with(&request.prefix) {
            break;
        }
        // The newest uploads of a name come first, so earlier pages have those with higher ids.
        let is_next = |file: &FileId| after.is_none_or(|(last, seen)| last != name || *file < seen);
        for file in files.into_iter().filter(is_next) {
            if !room.take(name.len()) {
                page.more = true;
                return Ok(page);
            }
            page.uploads.push(open_upload(view, file, now)?);
        }
    }
    Ok(page)
}

fn open_upload(view: &dyn StateReader, file: FileId, now: ClusterTime) -> Result<OpenUpload, StateError> {
    let record = FILES.referred(view, file)?;
    let FileState::Open(open) = record.state else { return Err(FILES.damaged(file).into()) };
    Ok(OpenUpload {
        file,
        chunk_size: record.chunk_size,
        chunks: open.reported,
        size_hint: open.size_hint,
        idle_ms: whole_milliseconds(now.since(open.progress)),
        name: open.name,
    })
}
