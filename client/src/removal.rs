//! Deletes all files and directories whose names begin with a prefix, several at once.
//!
//! A request names many files by their ids, and deletes those whose names still begin with the prefix. So a file that was
//! replaced or moved away after it was listed is kept.

use crate::error::{ClientError, ErrorKind};
use crate::tree::Tree;
use dfs_core::id::FileId;
use dfs_core::limit::{CHANGES_IN_FLIGHT_MAX, DELETED_FILES_MAX};
use dfs_core::wire::metadata::ListEntry;
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::collections::BTreeSet;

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
    /// Deletes all files and directories whose names begin with `prefix`, several at once. Files that are replaced, or
    /// moved away from `prefix`, during the deletion are kept. `on_failure` is called for each entry that could not be
    /// deleted.
    pub async fn delete_all(
        &self,
        prefix: impl Into<String>,
        on_failure: impl FnMut(&ListEntry, &ClientError),
    ) -> Removal {
        delete_all(self, prefix.into(), on_failure).await
    }
}

/// Deletes everything whose name begins with `prefix`. Implements [`Tree::delete_all`](crate::Tree::delete_all).
async fn delete_all(tree: &Tree, prefix: String, mut on_failure: impl FnMut(&ListEntry, &ClientError)) -> Removal {
    let mut removal = Removal::default();
    // Directories are removed only after all files were deleted, so that the others keep their attributes.
    for (removes_directories, batch_max, in_flight_max) in
        [(false, DELETED_FILES_MAX, FILE_REQUESTS_IN_FLIGHT_MAX), (true, 1, CHANGES_IN_FLIGHT_MAX)]
    {
        let mut listing = tree.list(prefix.as_str());
        let (mut batch, mut is_listed) = (Vec::new(), false);
        let mut deletions = FuturesUnordered::new();
        while removal.stopped.is_none() && !is_listed {
            match listing.next_entry().await {
                Ok(Some(entry)) if matches!(entry, ListEntry::Directory(_)) == removes_directories => batch.push(entry),
                Ok(Some(_)) => {}
                Ok(None) => is_listed = true,
                Err(error) => removal.stopped = Some(error),
            }
            if batch.len() == batch_max || is_listed && !batch.is_empty() {
                let (batch, prefix) = (std::mem::take(&mut batch), &prefix);
                deletions.push(async move { (delete(tree, prefix, &batch).await, batch) });
            }
            if deletions.len() >= in_flight_max
                && let Some((outcome, batch)) = deletions.next().await
            {
                removal.count(&batch, outcome, &mut on_failure);
            }
        }
        while let Some((outcome, batch)) = deletions.next().await {
            removal.count(&batch, outcome, &mut on_failure);
        }
        if removal.failed > 0 {
            break;
        }
    }
    removal
}

/// Deletes listed files with one request, or one directory. Returns true for each entry that was deleted, and false for each
/// that was already gone.
async fn delete(tree: &Tree, prefix: &str, batch: &[ListEntry]) -> Result<Vec<bool>, ClientError> {
    if let [ListEntry::Directory(info)] = batch {
        // The directory disappears with its last entry, such as a directory in it that is removed later.
        return match tree.remove_directory(info.name.clone(), true).await {
            Err(ClientError::NotFound { .. }) => Ok(vec![false]),
            outcome => outcome.map(|()| vec![true]),
        };
    }
    let file = |entry: &ListEntry| match entry {
        ListEntry::File(info) => Some(info.file),
        ListEntry::Directory(_) => None,
    };
    let files: Vec<FileId> = batch.iter().filter_map(file).collect();
    let deleted: BTreeSet<FileId> = tree.delete_listed(prefix, files.clone()).await?.into_iter().collect();
    Ok(files.iter().map(|file| deleted.contains(file)).collect())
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
