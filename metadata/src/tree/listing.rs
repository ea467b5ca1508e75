//! Lists files and directories with a depth-first walk that can start at any name.
//!
//! The walk has at most one batch of entries in memory. When it enters a directory, it drops the
//! rest of the batch. Later it continues after this directory with a new batch.

use super::path;
use crate::inode::{description, inodes};
use crate::record::EntryTarget;
use crate::state::{ENTRIES, INODES};
use crate::table::{PageBudget, RowScan, StateError, StateReader};
use dfs_core::limit::NAME_BYTES_MAX;
use dfs_core::model::{DirectoryInfo, ListEntry};
use dfs_core::types::id::InodeId;
use dfs_core::types::name::{FileName, NameBytes};
use dfs_core::wire::metadata::{EntryPage, ListFiles};
use std::ops::Bound;

/// Returns one page of files and explicitly created directories, in bytewise name order.
///
/// If the prefix is the path of such a directory, the directory itself comes first.
pub fn list(view: &dyn StateReader, request: &ListFiles) -> Result<EntryPage, StateError> {
    let mut page = EntryPage::default();
    let prefix = &request.prefix;
    if prefix.len() > NAME_BYTES_MAX {
        return Ok(page);
    }

    let mut budget = PageBudget::new(request.limit);
    let mut walk = TreeWalk::start(view, InodeId::ROOT, prefix, request.after.as_deref())?;
    while let Some((name, id)) = walk.next()? {
        let entry = entry_at(view, &name, id)?;
        // Omit directories that were only created as parents.
        if matches!(entry, ListEntry::Directory(DirectoryInfo { is_kept: false, .. })) {
            continue;
        }

        if !budget.take(entry.bytes()) {
            page.more = true;
            break;
        }
        page.entries.push(entry);
    }

    Ok(page)
}

/// Builds the listing entry for an inode. A trailing slash in `name` is ignored.
pub fn entry_at(
    view: &dyn StateReader,
    name: &NameBytes,
    id: InodeId,
) -> Result<ListEntry, StateError> {
    let name = FileName::new(name.without_slash()).map_err(|_| INODES.damaged(id))?;
    Ok(description::entry(view, id, name, inodes::referred(view, id)?))
}

/// The position of a file listing in its depth-first walk of the directory tree.
pub struct TreeWalk<'v, 'p> {
    view: &'v dyn StateReader,
    prefix: &'p [u8],
    /// The directory whose path is the prefix, until it is returned.
    first: Option<InodeId>,
    /// The directories from the root to the current one.
    frames: Vec<OpenDirectory>,
    /// The path of the current directory, with a slash at the end; empty for the root.
    path: Vec<u8>,
}

/// A directory that the walk has entered and not left yet.
struct OpenDirectory {
    /// The entries that the walk has not visited yet.
    entries: RowScan<(InodeId, NameBytes), EntryTarget>,
    /// The length of the directory's path.
    path_bytes: usize,
}

impl<'v, 'p> TreeWalk<'v, 'p> {
    /// Starts a walk through the names below `root` that begin with `prefix` and come after
    /// `after`.
    pub fn start(
        view: &'v dyn StateReader,
        root: InodeId,
        prefix: &'p [u8],
        after: Option<&[u8]>,
    ) -> Result<TreeWalk<'v, 'p>, StateError> {
        // If the prefix names a directory, the first page starts with that directory itself.
        let after = after.filter(|after| *after >= prefix);
        let first = if after.is_none() && prefix.ends_with(b"/") {
            path::directory_at(view, root, prefix)?
        } else {
            None
        };
        let mut walk = TreeWalk { view, prefix, first, frames: Vec::new(), path: Vec::new() };

        let mut directory = root;
        let mut rest = after.unwrap_or(prefix);
        // Descend along the path of the starting name, as far as it exists. In each directory, the
        // walk later resumes after the subdirectory that it entered.
        while let Some(slash) = rest.iter().position(|byte| *byte == b'/') {
            let (component, remainder) = rest.split_at(slash + 1);
            let Some(inner) = path::directory_in(view, directory, &component[..slash])? else {
                break;
            };
            // Do not resume in a directory above the prefix, which may be delegated to a mount.
            if walk.path.len() + component.len() > prefix.len() {
                walk.enter(directory, Bound::Excluded(component.into()));
            }
            walk.path.extend_from_slice(component);
            directory = inner;
            rest = remainder;
        }

        let start_name = rest.into();
        walk.enter(
            directory,
            if after.is_some() { Bound::Excluded(start_name) } else { Bound::Included(start_name) },
        );
        Ok(walk)
    }

    /// Pushes a directory onto the stack, to be read from the name `start`.
    fn enter(&mut self, directory: InodeId, start: Bound<NameBytes>) {
        let entries = path::entries_from(directory, start);
        self.frames.push(OpenDirectory { entries, path_bytes: self.path.len() });
    }

    /// Skips the entries of the directory that [`TreeWalk::next`] has just returned.
    pub fn skip_directory(&mut self) {
        self.frames.pop();
    }

    /// Returns the next entry's path and inode. A directory's path ends with a slash.
    pub fn next(&mut self) -> Result<Option<(NameBytes, InodeId)>, StateError> {
        if let Some(first) = self.first.take() {
            return Ok(Some((self.prefix.into(), first)));
        }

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
            if !self.path.starts_with(self.prefix) {
                // No later name has the prefix.
                self.frames.clear();
                break;
            }

            if let EntryTarget::Directory(inner) = target {
                // Free the parent's read-ahead, so that the walk holds only one batch in memory.
                frame.entries.drop_batch();
                self.enter(inner, Bound::Included(NameBytes::default()));
            }
            return Ok(Some((self.path.clone().into(), target.inode())));
        }

        Ok(None)
    }
}
