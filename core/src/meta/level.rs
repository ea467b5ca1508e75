//! Lists one level of the directory tree. The files below a listed directory are not read.

use super::error::StateError;
use super::key;
use super::listing::{directory_info, info};
use super::page::{PageBudget, PairScan};
use super::record::{Record, damaged};
use super::tree::{NameLookup, directory_at, look};
use super::view::StateReader;
use crate::id::{DirectoryId, FileId};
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
    let Some(start) = start(directory, path, request) else { return Ok(page) };
    let mut room = PageBudget::new(request.limit);
    let mut entries = PairScan::new(start, &key::entries_end(directory));
    while let Some((own, value)) = entries.next(view)? {
        let component = key::parse_entry(&own).ok_or_else(|| damaged::<FileId>(&own))?;
        if !component.starts_with(beginning) {
            break;
        }
        let entry = entry(view, path, component, &own, &value)?;
        if !room.take(entry.bytes()) {
            page.more = true;
            break;
        }
        page.entries.push(entry);
    }
    Ok(page)
}

/// Returns the key in `directory` at which the page starts, or `None` if `request.after` comes after all names in this
/// directory.
fn start(directory: DirectoryId, path: &str, request: &ListLevel) -> Option<Bound<Vec<u8>>> {
    match request.after.as_ref().filter(|after| **after >= request.prefix) {
        Some(after) => Some(Bound::Excluded(key::file_entry(directory, after.strip_prefix(path)?))),
        None => Some(Bound::Included(key::file_entry(directory, &request.prefix[path.len()..]))),
    }
}

fn entry(
    view: &dyn StateReader,
    path: &str,
    component: &str,
    own: &[u8],
    value: &[u8],
) -> Result<ListEntry, StateError> {
    let Some(directory) = component.strip_suffix('/') else {
        let file = FileId::from_bytes(own, value)?;
        return Ok(ListEntry::File(info(view, format!("{path}{component}"), file)?));
    };
    let found = DirectoryId::from_bytes(own, value)?;
    Ok(ListEntry::Directory(directory_info(view, &format!("{path}{directory}"), found)?))
}
