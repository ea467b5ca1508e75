//! Lists files and directories with a depth-first walk of the directory tree. The walk can start at any name.
//!
//! The walk has at most one batch of entries in memory. When it enters a directory, it drops the rest of the batch.
//! Later it continues after this directory with a new batch.

use super::path;
use crate::id::InodeId;
use crate::limit::NAME_BYTES_MAX;
use crate::meta::inode::{description, inodes};
use crate::meta::record::EntryTarget;
use crate::meta::state::{ENTRIES, INODES};
use crate::meta::table::{PageBudget, RowScan, StateError, StateReader};
use crate::model::{DirectoryInfo, ListEntry};
use crate::name::{FileName, NameBytes};
use crate::wire::metadata::{EntryPage, ListFiles};
use std::ops::Bound;

/// Returns one page of files and of the directories that users have created, in the bytewise order of their
/// names. If the prefix is the path of such a directory, the directory itself comes first.
pub fn list(view: &dyn StateReader, request: &ListFiles) -> Result<EntryPage, StateError> {
    let mut page = EntryPage { entries: Vec::new(), more: false };
    let prefix = &request.prefix;
    if prefix.len() > NAME_BYTES_MAX {
        return Ok(page);
    }
    let mut room = PageBudget::new(request.limit);
    let mut walk = TreeWalk::start(view, request)?;
    let mut first = match prefix.strip_suffix(b"/").filter(|_| request.after.is_none()) {
        Some(path) => path::directory_at(view, InodeId::ROOT, prefix)?
            .map(|root| entry_at(view, &path.into(), root))
            .transpose()?,
        None => None,
    }
    .filter(is_listed);
    while let Some(entry) = first.take().map_or_else(|| walk.next(), |first| Ok(Some(first)))? {
        let name = entry.text();
        if !name.starts_with(prefix) {
            break;
        }
        if !room.take(entry.bytes()) {
            page.more = true;
            break;
        }
        page.entries.push(entry);
    }
    Ok(page)
}

/// Returns the metadata of an inode that has this name. That of a directory may end with a slash.
pub fn entry_at(view: &dyn StateReader, name: &NameBytes, id: InodeId) -> Result<ListEntry, StateError> {
    let name = FileName::new(name.without_slash()).map_err(|_| INODES.damaged(id))?;
    Ok(description::entry(id, name, inodes::referred(view, id)?))
}

fn is_listed(entry: &ListEntry) -> bool {
    !matches!(entry, ListEntry::Directory(DirectoryInfo { is_kept: false, .. }))
}

/// The position of a file listing in its depth-first walk of the directory tree.
struct TreeWalk<'v, 'p> {
    view: &'v dyn StateReader,
    prefix: &'p [u8],
    /// The directories from the root to the current one.
    frames: Vec<OpenDirectory>,
    /// The path of the current directory, with a slash at the end; empty for the root.
    path: Vec<u8>,
}

/// A directory that the walk has entered and not left yet.
struct OpenDirectory {
    entries: RowScan<(InodeId, NameBytes), EntryTarget>,
    path_bytes: usize,
}

impl<'v, 'p> TreeWalk<'v, 'p> {
    /// Starts a walk just before the first file of the requested page.
    fn start(view: &'v dyn StateReader, request: &'p ListFiles) -> Result<TreeWalk<'v, 'p>, StateError> {
        let mut walk = TreeWalk { view, prefix: &request.prefix, frames: Vec::new(), path: Vec::new() };
        let after = request.after.as_deref().filter(|after| *after >= &request.prefix[..]);
        let mut rest = after.unwrap_or(&request.prefix);
        let mut directory = InodeId::ROOT;
        // Enters the directories in the path of the first name, as far as they exist. The walk later continues in each
        // of them after the entered subdirectory.
        while let Some(slash) = rest.iter().position(|byte| *byte == b'/') {
            let (component, below) = rest.split_at(slash + 1);
            let Some(inner) = path::directory_in(view, directory, &component[..slash])? else { break };
            walk.enter(directory, Bound::Excluded(component.into()));
            walk.path.extend_from_slice(component);
            (directory, rest) = (inner, below);
        }
        let place = rest.into();
        walk.enter(directory, if after.is_some() { Bound::Excluded(place) } else { Bound::Included(place) });
        Ok(walk)
    }

    fn enter(&mut self, directory: InodeId, rest: Bound<NameBytes>) {
        let entries = path::entries_from(directory, rest);
        self.frames.push(OpenDirectory { entries, path_bytes: self.path.len() });
    }

    /// Returns the next file, or the next directory that a user has created. Returns `None` at the end of the tree, or
    /// at a directory whose path does not start with the requested prefix, because no later name has the prefix. The
    /// caller checks the prefix of files.
    fn next(&mut self) -> Result<Option<ListEntry>, StateError> {
        while let Some(frame) = self.frames.last_mut() {
            self.path.truncate(frame.path_bytes);
            let Some(((parent, component), target)) = frame.entries.next(self.view)? else {
                self.frames.pop();
                continue;
            };
            self.path.extend_from_slice(&component);
            if self.path.len() > NAME_BYTES_MAX + 1 {
                // Two directories contain each other. Without this check the walk would not end.
                return Err(ENTRIES.damaged((parent, component)).into());
            }
            let inner = match target {
                EntryTarget::File(file) => return entry_at(self.view, &self.path.clone().into(), file).map(Some),
                EntryTarget::Directory(inner) => inner,
            };
            if !self.path.starts_with(self.prefix) {
                return Ok(None);
            }
            frame.entries.drop_batch();
            self.enter(inner, Bound::Included(NameBytes::default()));
            let found = entry_at(self.view, &self.path.clone().into(), inner)?;
            if is_listed(&found) {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }
}
