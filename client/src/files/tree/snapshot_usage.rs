//! Adds up the files in a snapshot. The cluster keeps totals only for live directories.

use super::Tree;
use crate::files::error::ClientError;
use dfs_core::limit::LIST_PAGE_MAX;
use dfs_core::types::id::{CommitNumber, InodeId, Revision};
use dfs_core::types::name::{FileName, NameBytes};
use dfs_core::wire::metadata::{
    FileInfo, ListEntry, ListFiles, ListInSnapshot, Quota, Right, Usage,
};
use std::collections::{BTreeMap, VecDeque};

/// A depth-first walk that returns the usage of directories in a snapshot.
///
/// Holds one page of entries for each level, and the ids of files whose other names are still to
/// come.
#[derive(Debug)]
pub struct SnapshotUsage {
    tree: Tree,
    /// The number of levels below the start whose directories are returned.
    depth: usize,
    /// The directories from the start down to the one that is being read.
    stack: Vec<OpenDirectory>,
    /// For each counted file with hard links, the number of names that the walk has not met yet.
    remaining_links: BTreeMap<(CommitNumber, InodeId), u32>,
}

/// A directory that is partly counted.
#[derive(Debug)]
struct OpenDirectory {
    path: NameBytes,
    usage: Usage,
    page: VecDeque<ListEntry>,
    /// The request for the next page; absent after the last one.
    request: Option<ListInSnapshot>,
}

impl Tree {
    /// Starts to add up a file or directory in a snapshot, with `depth` levels of subtotals.
    ///
    /// # Errors
    /// No snapshot has this name, or the caller may not list it.
    pub async fn snapshot_usage(
        &self,
        name: &FileName,
        depth: usize,
    ) -> Result<SnapshotUsage, ClientError> {
        let not_found = || ClientError::NotFound { target: name.clone().into() };
        let reply = self.find_with_rights(name.clone()).await?;
        let entry = reply.entry.ok_or_else(not_found)?;
        let revision = entry.in_snapshot().ok_or_else(not_found)?;

        // Without `list`, the walk would see only the way to the caller's grants, and return too
        // little. A recursive listing gets the leader's refusal.
        if !reply.rights.has(Right::List) {
            self.list_page(&ListFiles { prefix: entry.text(), after: None, limit: 1 }).await?;
        }

        // Count a single file like a directory that contains only this file.
        let mut start = OpenDirectory::new(entry.text(), revision);
        if matches!(entry, ListEntry::File(_)) {
            start.request = None;
            start.page.push_back(entry);
        }

        Ok(SnapshotUsage {
            tree: self.clone(),
            depth,
            stack: vec![start],
            remaining_links: BTreeMap::new(),
        })
    }
}

impl SnapshotUsage {
    /// Returns the next path with its usage. A directory follows its subdirectories, as in du(1).
    ///
    /// # Errors
    /// The cluster does not respond, or the snapshot was deleted.
    pub async fn next(&mut self) -> Result<Option<(NameBytes, Usage)>, ClientError> {
        while let Some(directory) = self.stack.last_mut() {
            match directory.next_entry(&self.tree).await? {
                Some(ListEntry::File(file)) => self.count_file(&file),
                Some(entry @ ListEntry::Directory(_)) => {
                    let revision = entry
                        .in_snapshot()
                        .ok_or(ClientError::InvalidReply("a snapshot lists a live directory"))?;
                    let path = NameBytes::concat(&[&directory.path, &entry.text()]);
                    self.stack.push(OpenDirectory::new(path, revision));
                }
                None => {
                    let total = self.close_directory();
                    if self.stack.len() <= self.depth {
                        return Ok(total);
                    }
                }
            }
        }

        Ok(None)
    }

    /// Adds a file to the current directory. Its bytes count only under its first name.
    fn count_file(&mut self, file: &FileInfo) {
        let key = (file.commit, file.inode);
        let earlier_count = self.remaining_links.remove(&key);
        let remaining_count = earlier_count.unwrap_or(file.links).saturating_sub(1);
        if remaining_count > 0 {
            self.remaining_links.insert(key, remaining_count);
        }

        let Some(OpenDirectory { usage, .. }) = self.stack.last_mut() else { return };
        usage.files += 1;
        if earlier_count.is_none() {
            usage.bytes = usage.bytes.saturating_add(file.size);
            usage.stored_bytes = usage.stored_bytes.saturating_add(file.stored_bytes);
        }
    }

    /// Adds the current directory to its parent, and returns its path and usage.
    fn close_directory(&mut self) -> Option<(NameBytes, Usage)> {
        let OpenDirectory { path, usage, .. } = self.stack.pop()?;

        if let Some(OpenDirectory { usage: total, .. }) = self.stack.last_mut() {
            total.files += usage.files;
            total.directories += usage.directories + 1;
            total.bytes = total.bytes.saturating_add(usage.bytes);
            total.stored_bytes = total.stored_bytes.saturating_add(usage.stored_bytes);
        }
        Some((path, usage))
    }
}

impl OpenDirectory {
    fn new(path: NameBytes, directory: Revision) -> OpenDirectory {
        let usage = Usage {
            inode: directory.inode,
            files: 0,
            directories: 0,
            bytes: 0,
            stored_bytes: 0,
            quota: Quota::default(),
            unnamed: None,
        };
        let limit = u32::try_from(LIST_PAGE_MAX).unwrap_or(u32::MAX);
        let request = Some(ListInSnapshot { directory, after: None, limit });
        OpenDirectory { path, usage, page: VecDeque::new(), request }
    }

    async fn next_entry(&mut self, tree: &Tree) -> Result<Option<ListEntry>, ClientError> {
        if self.page.is_empty()
            && let Some(request) = self.request.clone()
        {
            let page = tree.list_in_snapshot(request.clone()).await?;
            let after = page.entries.last().map(ListEntry::text);
            if page.more && after <= request.after {
                return Err(ClientError::InvalidReply(
                    "a page of files does not follow the previous one",
                ));
            }

            self.request = page.more.then_some(ListInSnapshot { after, ..request });
            self.page = page.entries.into();
        }

        Ok(self.page.pop_front())
    }
}
