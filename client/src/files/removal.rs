//! Deletes all files and directories whose names begin with a prefix, several at once.
//!
//! A request has many names, each with the inode that it had in the listing. So a file that was replaced or moved after it
//! was listed is kept, and so are hard links outside of the prefix.

use crate::files::error::{ClientError, ErrorKind};
use crate::files::tree::Tree;
use dfs_core::limit::{CHANGES_IN_FLIGHT_MAX, DELETED_DIRECTORIES_MAX, DELETED_FILES_MAX, DELETED_NAMES_BYTES};
use dfs_core::name::NameBytes;
use dfs_core::wire::metadata::{DeleteFile, ListEntry};
use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::collections::BTreeMap;

/// Maximum number of requests to delete many files that a client sends at once. More would delay other clients.
const FILE_REQUESTS_IN_FLIGHT_MAX: usize = 2;

/// The result of [`Tree::delete_all`](crate::Tree::delete_all): how many files were deleted, and how many were not.
#[derive(Debug, Default)]
pub struct Removal {
    /// Number of deleted files.
    pub files: u64,
    /// Number of deleted directories. Those that exist only because of their files are not counted.
    pub directories: u64,
    /// Total size of the deleted files in bytes.
    pub bytes: u64,
    /// Number of files and directories that other clients deleted, replaced or moved after they were listed.
    pub gone: u64,
    /// Number of files and directories whose deletion failed. They may still exist.
    pub failed: u64,
    /// The error that stopped the deletion before all files were tried, if any.
    pub stopped: Option<ClientError>,
}

impl Tree {
    /// Counts what [`Tree::delete_all`] would delete with each of the prefixes.
    pub async fn count_all(&self, prefixes: &[NameBytes]) -> Result<Removal, ClientError> {
        let mut found = Removal::default();
        for prefix in prefixes {
            let mut listing = self.list(prefix);
            while let Some(entry) = listing.next_entry().await? {
                found.add(&entry);
            }
        }
        Ok(found)
    }

    /// Deletes all files and directories whose names begin with `prefix`, as one operation. Files that are replaced or
    /// moved during the deletion are kept. `on_failure` is called for each entry that could not be
    /// deleted.
    pub async fn delete_all(
        &self,
        prefix: impl Into<NameBytes>,
        on_failure: impl FnMut(&ListEntry, &ClientError),
    ) -> Removal {
        delete_all(&self.in_operation(self.operation()), prefix.into(), on_failure).await
    }
}

/// Deletes everything whose name begins with `prefix`. Implements [`Tree::delete_all`](crate::Tree::delete_all).
async fn delete_all(tree: &Tree, prefix: NameBytes, mut on_failure: impl FnMut(&ListEntry, &ClientError)) -> Removal {
    let mut removal = Removal::default();
    let mut listing = tree.list(prefix);
    let (mut batch, mut batch_bytes, mut is_listed) = (Vec::new(), 0, false);
    let (mut deletions, mut directories) = (FuturesUnordered::new(), ListedDirectories::default());
    while removal.stopped.is_none() && !is_listed {
        match listing.next_entry().await {
            Ok(Some(entry @ ListEntry::File(_))) => {
                batch_bytes += entry.text().len();
                batch.push(entry);
            }
            Ok(Some(entry)) => directories.enter(entry),
            Ok(None) => {
                is_listed = true;
                directories.leave_all();
            }
            Err(error) => removal.stopped = Some(error),
        }
        // Directories wait for their files. So each is empty, and reaches the trash with its attributes.
        let are_directories_due = is_listed || directories.complete.len() >= DELETED_DIRECTORIES_MAX;
        let is_full = batch.len() == DELETED_FILES_MAX || batch_bytes >= DELETED_NAMES_BYTES;
        if is_full || are_directories_due && !batch.is_empty() {
            batch_bytes = 0;
            deletions.push(delete(tree, std::mem::take(&mut batch)));
        }
        let in_flight_max = if are_directories_due { 1 } else { FILE_REQUESTS_IN_FLIGHT_MAX };
        while deletions.len() >= in_flight_max
            && let Some((outcome, batch)) = deletions.next().await
        {
            removal.count(&batch, outcome, &mut on_failure);
        }
        if are_directories_due {
            delete_directories(tree, std::mem::take(&mut directories.complete), &mut removal, &mut on_failure).await;
        }
    }
    while let Some((outcome, batch)) = deletions.next().await {
        removal.count(&batch, outcome, &mut on_failure);
    }
    removal
}

/// The directories of a listing that are not deleted yet. A listing has each directory right before the names below it.
#[derive(Default)]
struct ListedDirectories {
    /// The directories that may have more names, the outermost first. Each contains the next one.
    open: Vec<ListEntry>,
    /// The directories whose names are all listed.
    complete: Vec<ListEntry>,
}

impl ListedDirectories {
    /// Adds the next directory of the listing.
    fn enter(&mut self, directory: ListEntry) {
        let name = directory.text();
        while let Some(left) = self.open.pop_if(|open| !name.starts_with(&open.text())) {
            self.complete.push(left);
        }
        self.open.push(directory);
    }

    /// Records the end of the listing.
    fn leave_all(&mut self) {
        self.complete.append(&mut self.open);
    }
}

/// Deletes directories whose files are deleted, the deepest first. Deletes none after a failure.
async fn delete_directories(
    tree: &Tree,
    directories: Vec<ListEntry>,
    removal: &mut Removal,
    on_failure: &mut impl FnMut(&ListEntry, &ClientError),
) {
    let mut by_depth = BTreeMap::<usize, Vec<ListEntry>>::new();
    for directory in directories {
        by_depth.entry(directory.text().split(|byte| *byte == b'/').count()).or_default().push(directory);
    }
    for level in by_depth.into_values().rev() {
        for directories in level.chunks(CHANGES_IN_FLIGHT_MAX) {
            if removal.failed > 0 || removal.stopped.is_some() {
                return;
            }
            let deletions: Vec<_> = directories.iter().map(|directory| delete(tree, vec![directory.clone()])).collect();
            for (outcome, batch) in join_all(deletions).await {
                removal.count(&batch, outcome, on_failure);
            }
        }
    }
}

/// Deletes listed files with one request, or one directory. Returns true for each entry that was deleted, and false for each
/// that was already gone. Also returns the entries.
async fn delete(tree: &Tree, batch: Vec<ListEntry>) -> (Result<Vec<bool>, ClientError>, Vec<ListEntry>) {
    if let [ListEntry::Directory(info)] = &batch[..] {
        // If another client has added an entry, the directory disappears with it.
        return match tree.remove_directory(info.name.clone(), true, Some(info.inode)).await {
            Err(ClientError::NotFound { .. }) => (Ok(vec![false]), batch),
            outcome => (outcome.map(|()| vec![true]), batch),
        };
    }
    let file = |entry: &ListEntry| match entry {
        ListEntry::File(info) => Some(DeleteFile { path: info.name.clone().into(), expected: Some(info.inode) }),
        ListEntry::Directory(_) => None,
    };
    let files = batch.iter().filter_map(file).collect();
    (tree.delete_listed(files).await, batch)
}

impl Removal {
    /// Counts a file or directory as deleted.
    pub fn add(&mut self, entry: &ListEntry) {
        match entry {
            ListEntry::File(info) => {
                self.files += 1;
                self.bytes = self.bytes.saturating_add(info.size);
            }
            ListEntry::Directory(_) => self.directories += 1,
        }
    }

    fn count(
        &mut self,
        batch: &[ListEntry],
        outcome: Result<Vec<bool>, ClientError>,
        on_failure: &mut impl FnMut(&ListEntry, &ClientError),
    ) {
        match outcome {
            Ok(deleted) => {
                for (entry, is_deleted) in batch.iter().zip(deleted) {
                    match is_deleted {
                        true => self.add(entry),
                        false => self.gone += 1,
                    }
                }
            }
            Err(error) => {
                self.failed += batch.len() as u64;
                batch.iter().for_each(|entry| on_failure(entry, &error));
                if error.kind() == ErrorKind::Unavailable {
                    self.stopped.get_or_insert(error);
                }
            }
        }
    }
}
