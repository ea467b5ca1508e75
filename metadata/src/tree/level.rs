//! Lists one level of the directory tree. The files below a listed directory are not read.

use super::{listing, path};
use crate::table::{MetadataError, PageBudget, StateReader};
use dfs_core::limit::NAME_BYTES_MAX;
use dfs_core::types::name::NameBytes;
use dfs_core::wire::metadata::{EntryPage, ListLevel};
use std::ops::Bound;

/// Returns one page of the files and directories in one directory.
///
/// The request's prefix is the directory's path, optionally followed by a prefix of the names to
/// list.
///
/// # Errors
/// [`DirectoryGone`](dfs_core::model::refusal::Refusal::DirectoryGone). Also fails if the state cannot be
/// read.
pub fn list_level(view: &dyn StateReader, request: &ListLevel) -> Result<EntryPage, MetadataError> {
    path::check_start(view, request.start)?;
    let mut page = EntryPage::default();
    if request.prefix.len() > NAME_BYTES_MAX {
        return Ok(page);
    }

    // Split the prefix at its last slash.
    let path_bytes =
        request.prefix.iter().rposition(|byte| *byte == b'/').map_or(0, |slash| slash + 1);
    let (path, name_prefix) = request.prefix.split_at(path_bytes);
    let Some(directory) = path::directory_at(view, request.start, path)? else { return Ok(page) };
    let Some(start) = page_start(path, request) else { return Ok(page) };

    let mut budget = PageBudget::new(request.limit);
    let mut entries = path::entries_from(directory, start);
    while let Some(((_, component), target)) = entries.next(view)? {
        if !component.starts_with(name_prefix) {
            break;
        }

        let entry =
            listing::entry_at(view, &NameBytes::concat(&[path, &component]), target.inode())?;
        if !budget.take(entry.bytes()) {
            page.more = true;
            break;
        }
        page.entries.push(entry);
    }

    Ok(page)
}

/// Returns the name at which the page starts, relative to the directory at `path`.
///
/// Returns `None` if `request.after` sorts after all names in that directory.
fn page_start(path: &[u8], request: &ListLevel) -> Option<Bound<NameBytes>> {
    match request.after.as_ref().filter(|after| **after >= request.prefix) {
        Some(after) => Some(Bound::Excluded(after.strip_prefix(path)?.into())),
        None => Some(Bound::Included(request.prefix[path.len()..].into())),
    }
}
