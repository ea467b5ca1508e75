//! Lists one level of the directory tree. The files below a listed directory are not read.

use super::error::StateError;
use super::listing::{directory_info, info};
use super::page::PageBudget;
use super::record::EntryTarget;
use super::tree::{NameLookup, directory_at, entries_from, look};
use super::view::StateReader;
use crate::limit::NAME_BYTES_MAX;
use crate::name::FileName;
use crate::wire::metadata::{EntryPage, ListEntry, ListLevel};
use std::ops::Bound;

/// Returns the file or directory with this name, if there is one.
pub fn find_entry(view: &dyn StateReader, name: &FileName) -> Result<Option<ListEntry>, StateError> {
    Ok(match look(view, name)? {
        NameLookup::File { file, .. } => Some(ListEntry::File(info(view, name.to_string(), file)?)),
        NameLookup::Directory { directory, .. } => {
            Some(ListEntry::Directory(directory_info(view, name.as_str(), directory)?))
        }
        NameLookup::Free | NameLookup::BelowFile => None,
    })
}

/// Returns one page of the files and directories in one directory. The requested prefix is the path of the directory,
/// and can also contain the beginning of the names to list.
pub fn list_level(view: &dyn StateReader, request: &ListLevel) -> Result<EntryPage, StateError> {
    let mut page = EntryPage { entries: Vec::new(), more: false };
    if request.prefix.len() > NAME_BYTES_MAX {
        return Ok(page);
    }
    let (path, beginning) = request.prefix.split_at(request.prefix.rfind('/').map_or(0, |slash| slash + 1));
    let Some(directory) = directory_at(view, path)? else { return Ok(page) };
    let Some(start) = start(path, request) else { return Ok(page) };
    let mut room = PageBudget::new(request.limit);
    let mut entries = entries_from(directory, start);
    while let Some(((_, component), target)) = entries.next(view)? {
        if !component.starts_with(beginning) {
            break;
        }
        let entry = match target {
            EntryTarget::File(file) => ListEntry::File(info(view, format!("{path}{component}"), file)?),
            EntryTarget::Directory(found) => ListEntry::Directory(directory_info(
                view,
                &format!("{path}{}", component.trim_end_matches('/')),
                found,
            )?),
        };
        if !room.take(entry.bytes()) {
            page.more = true;
            break;
        }
        page.entries.push(entry);
    }
    Ok(page)
}

/// Returns the name at which the page starts, or `None` if `request.after` comes after all names in this
/// directory.
fn start(path: &str, request: &ListLevel) -> Option<Bound<String>> {
    match request.after.as_ref().filter(|after| **after >= request.prefix) {
        Some(after) => Some(Bound::Excluded(after.strip_prefix(path)?.to_owned())),
        None => Some(Bound::Included(request.prefix[path.len()..].to_owned())),
    }
}
