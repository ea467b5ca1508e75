//! Lists open uploads by file name, so that users can find those that are in progress or were interrupted.

use super::upload;
use super::upload::UploadRecords;
use crate::id::BlobNumber;
use crate::limit::NAME_BYTES_MAX;
use crate::meta::cluster::query;
use crate::meta::inode::requester::Requester;
use crate::meta::state::OPEN_UPLOADS;
use crate::meta::table::{PageBudget, StateError, StateReader};
use crate::model::Right;
use crate::name::NameBytes;
use crate::time::{ClusterTime, whole_milliseconds};
use crate::wire::metadata::{ListUploads, OpenUpload, UploadList};

/// Returns one page of the open uploads whose file names start with the requested prefix, and that `requester` may see.
pub fn list_uploads(
    view: &dyn StateReader,
    requester: &Requester,
    request: &ListUploads,
) -> Result<UploadList, StateError> {
    let mut page = UploadList { uploads: Vec::new(), more: false };
    if request.prefix.len() > NAME_BYTES_MAX {
        return Ok(page);
    }
    let now = query::time(view)?;
    let after = request.after.as_ref().map(|(name, blob)| (name.as_bytes(), *blob));
    let after = after.filter(|(name, _)| *name >= &request.prefix[..]);
    let start: NameBytes = after.map_or(&request.prefix[..], |(name, _)| name).into();
    let mut room = PageBudget::new(request.limit);
    let mut names = OPEN_UPLOADS.range(start..).scan();
    while let Some((name, blobs)) = names.next(view)? {
        if !name.starts_with(&request.prefix) {
            break;
        }
        // The newest uploads of a name come first, so earlier pages have those with higher ids.
        let is_next = |blob: &BlobNumber| after.is_none_or(|(last, seen)| *last != *name || *blob < seen);
        for blob in blobs.into_iter().filter(is_next) {
            let records = upload::read(view, blob)?;
            if !requester.below(view, &records.upload.marked)?.has(Right::List) {
                continue;
            }
            if !room.take(name.len()) {
                page.more = true;
                return Ok(page);
            }
            page.uploads.push(open_upload(records, now));
        }
    }
    Ok(page)
}

fn open_upload(UploadRecords { upload, blob, open }: UploadRecords, now: ClusterTime) -> OpenUpload {
    OpenUpload {
        blob: upload.blob,
        chunk_size: blob.chunk_size,
        chunks: open.reported,
        size_hint: upload.size_hint,
        idle_ms: whole_milliseconds(now.since(open.progress)),
        name: upload.name,
    }
}
