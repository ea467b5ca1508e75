//! Deletes all files and directories whose names begin with a prefix, several at once.
//!
//! Each request deletes many names, and gives the inode that each name had in the listing. So a
//! file that was replaced or moved after it was listed is kept, and so are hard links outside of
//! the prefix.

use crate::files::error::{ClientError, ErrorKind};
use crate::files::tree::Tree;
use dfs_core::limit::{
    CHANGES_IN_FLIGHT_MAX, DELETED_DIRECTORIES_MAX, DELETED_FILES_MAX, DELETED_NAMES_BYTES,
};
use dfs_core::model::IfNotEmpty;
use dfs_core::types::name::NameBytes;
use dfs_core::wire::metadata::{DeleteFile, ListEntry};
use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::collections::BTreeMap;

/// Maximum number of batch deletions in flight. More would delay other clients.
const FILE_REQUESTS_IN_FLIGHT_MAX: usize = 2;

/// The result of [`Tree::delete_all`](crate::Tree::delete_all): how many files were deleted, and
/// how many were not.
#[derive(Debug, Default)]
pub struct Removal {
    /// Number of deleted files.
    pub files: u64,
    /// Number of deleted directories, not counting implicit ones, which vanish with their last
    /// file.
    pub directories: u64,
    /// Total size of the deleted files in bytes.
    pub bytes: u64,
    /// Number of files and directories that other clients deleted, replaced or moved after they
    /// were listed.
    pub gone: u64,
    /// Number of files and directories whose deletion failed. They may still exist.
    pub failed: u64,
    /// Why the first of them failed, unless that error stopped the whole run.
    pub first_error: Option<Box<ClientError>>,
    /// The error that stopped the deletion before all files were tried, if any.
    pub stopped: Option<ClientError>,
}

impl Removal {
    /// Returns the number of files and directories.
    #[must_use]
    pub fn entries(&self) -> u64 {
        self.files + self.directories
    }
}

impl Tree {
    /// Counts what [`Tree::delete_all`] would delete with each of the prefixes.
    pub async fn count_all(&self, prefixes: &[NameBytes]) -> Result<Removal, ClientError> {
        let mut totals = Removal::default();
        for prefix in prefixes {
            let mut listing = self.list(prefix);
            while let Some(entry) = listing.next_entry().await? {
                totals.add(&entry);
            }
        }

        Ok(totals)
    }

    /// Deletes all files and directories whose names begin with `prefix`, as one operation.
    ///
    /// Files that are replaced or moved during the deletion are kept. `on_failure` is called for
    /// each entry that could not be deleted.
    pub async fn delete_all(
        &self,
        prefix: impl Into<NameBytes>,
        on_failure: impl FnMut(&ListEntry, &ClientError),
    ) -> Removal {
        delete_all(&self.in_operation(self.operation()), prefix.into(), on_failure).await
    }
}

/// Deletes everything whose name begins with `prefix`. Implements
/// [`Tree::delete_all`](crate::Tree::delete_all).
async fn delete_all(
    tree: &Tree,
    prefix: NameBytes,
    mut on_failure: impl FnMut(&ListEntry, &ClientError),
) -> Removal {
    let mut removal = Removal::default();
    let mut listing = tree.list(prefix);
    let mut batch = Vec::new();
    let mut batch_bytes = 0;
    let mut is_listing_done = false;
    let mut deletions = FuturesUnordered::new();
    let mut directories = ListedDirectories::default();

    while removal.stopped.is_none() && !is_listing_done {
        // Collect files into a batch. Hold each directory back until all its contents are listed.
        match listing.next_entry().await {
            Ok(Some(entry @ ListEntry::File(_))) => {
                batch_bytes += entry.text().len();
                batch.push(entry);
            }
            Ok(Some(entry)) => directories.enter(entry),
            Ok(None) => {
                is_listing_done = true;
                directories.leave_all();
            }
            Err(error) => removal.stopped = Some(error),
        }

        // Send the batch of files when it is full, or when directories are about to be deleted.
        let are_directories_due =
            is_listing_done || directories.complete.len() >= DELETED_DIRECTORIES_MAX;
        let is_full = batch.len() == DELETED_FILES_MAX || batch_bytes >= DELETED_NAMES_BYTES;
        if is_full || (are_directories_due && !batch.is_empty()) {
            batch_bytes = 0;
            deletions.push(delete(tree, std::mem::take(&mut batch)));
        }

        // Finish all file deletions before deleting directories. Each directory is then empty, and
        // reaches the trash with its attributes.
        let in_flight_max = if are_directories_due { 1 } else { FILE_REQUESTS_IN_FLIGHT_MAX };
        while deletions.len() >= in_flight_max
            && let Some((outcome, batch)) = deletions.next().await
        {
            removal.count(&batch, outcome, &mut on_failure);
        }

        if are_directories_due {
            delete_directories(
                tree,
                std::mem::take(&mut directories.complete),
                &mut removal,
                &mut on_failure,
            )
            .await;
        }
    }

    while let Some((outcome, batch)) = deletions.next().await {
        removal.count(&batch, outcome, &mut on_failure);
    }
    removal
}

/// The listed directories that have not been deleted yet.
///
/// A listing returns each directory right before its contents.
#[derive(Default)]
struct ListedDirectories {
    /// The directories that are still being listed, outermost first. Each contains the next one.
    open: Vec<ListEntry>,
    /// The directories whose contents have been listed completely.
    complete: Vec<ListEntry>,
}

impl ListedDirectories {
    /// Adds the listing's next directory, and completes the open ones that do not contain it.
    fn enter(&mut self, directory: ListEntry) {
        let name = directory.text();
        while let Some(finished_directory) =
            self.open.pop_if(|open| !name.starts_with(&open.text()))
        {
            self.complete.push(finished_directory);
        }
        self.open.push(directory);
    }

    /// Records the end of the listing.
    fn leave_all(&mut self) {
        self.complete.append(&mut self.open);
    }
}

/// Deletes emptied directories, the deepest first. Stops once any deletion has failed.
async fn delete_directories(
    tree: &Tree,
    directories: Vec<ListEntry>,
    removal: &mut Removal,
    on_failure: &mut impl FnMut(&ListEntry, &ClientError),
) {
    let mut by_depth = BTreeMap::<usize, Vec<ListEntry>>::new();
    for directory in directories {
        let depth = directory.text().split(|byte| *byte == b'/').count();
        by_depth.entry(depth).or_default().push(directory);
    }

    for level in by_depth.into_values().rev() {
        for directories in level.chunks(CHANGES_IN_FLIGHT_MAX) {
            if removal.failed > 0 || removal.stopped.is_some() {
                return;
            }

            let deletions: Vec<_> =
                directories.iter().map(|directory| delete(tree, vec![directory.clone()])).collect();
            for (outcome, batch) in join_all(deletions).await {
                removal.count(&batch, outcome, on_failure);
            }
        }
    }
}

/// Deletes a batch of files, or a single directory, with one request.
///
/// Returns the outcome and the batch. The outcome has true for each deleted entry, and false for
/// each entry that was already gone.
async fn delete(
    tree: &Tree,
    batch: Vec<ListEntry>,
) -> (Result<Vec<bool>, ClientError>, Vec<ListEntry>) {
    if let [ListEntry::Directory(info)] = &batch[..] {
        // If another client has added an entry meanwhile, the directory stays until it is empty
        // again.
        return match tree
            .remove_directory(info.name.clone(), IfNotEmpty::Defer, Some(info.inode))
            .await
        {
            Err(ClientError::NotFound { .. }) => (Ok(vec![false]), batch),
            outcome => (outcome.map(|()| vec![true]), batch),
        };
    }

    let to_deletion = |entry: &ListEntry| match entry {
        ListEntry::File(info) => {
            Some(DeleteFile { path: info.name.clone().into(), expected: Some(info.inode) })
        }
        ListEntry::Directory(_) => None,
    };
    let files = batch.iter().filter_map(to_deletion).collect();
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

    /// Counts the outcome of one batch. Stops the removal if the cluster is unavailable.
    fn count(
        &mut self,
        batch: &[ListEntry],
        outcome: Result<Vec<bool>, ClientError>,
        on_failure: &mut impl FnMut(&ListEntry, &ClientError),
    ) {
        match outcome {
            Ok(deleted) => {
                for (entry, is_deleted) in batch.iter().zip(deleted) {
                    if is_deleted {
                        self.add(entry);
                    } else {
                        self.gone += 1;
                    }
                }
            }
            Err(error) => {
                self.failed += batch.len() as u64;
                for entry in batch {
                    on_failure(entry, &error);
                }

                if error.kind() == ErrorKind::Unavailable {
                    self.stopped.get_or_insert(error);
                } else {
                    self.first_error.get_or_insert_with(|| Box::new(error));
                }
            }
        }
    }
}
