//! Reads the feed of changes, and keeps the watches that make the cluster record it.

use super::Tree;
use crate::files::error::{ClientError, Subject};
use dfs_core::limit::LIST_PAGE_MAX;
use dfs_core::types::name::NameBytes;
use dfs_core::wire::metadata::{
    AddWatch, FeedCursor, FeedPage, FeedStart, FollowFeed, ListWatches, Program, ReadFeed,
    RemoveWatch, ReportOpenFiles, WatchInfo,
};

/// Reads the changes of a path in order. See [`Feed::changes`].
///
/// A call that fails or is cancelled leaves the reader where it was, so it can be repeated.
#[derive(Clone, Debug)]
pub struct FeedReader {
    tree: Tree,
    request: ReadFeed,
}

impl FeedReader {
    /// Returns the next page of the recorded changes.
    ///
    /// # Errors
    /// Nothing watches the directory, the caller may not list it, or the cursor is not valid.
    pub async fn read(&mut self) -> Result<FeedPage, ClientError> {
        let page = self.tree.client.ask_cluster(&self.request).await?;
        self.request.start = FeedStart::Cursor(page.next);
        Ok(page)
    }

    /// Watches the directory, and returns the next page. Waits a few seconds if there is no change.
    ///
    /// The watch ends some minutes after the last call. A later call then returns a gap.
    ///
    /// # Errors
    /// The caller may not list the directory, has too many watches, or the cursor is not valid.
    pub async fn follow(&mut self) -> Result<FeedPage, ClientError> {
        let page = self.tree.client.ask_cluster(&FollowFeed(self.request.clone())).await?;
        self.request.start = FeedStart::Cursor(page.next);
        Ok(page)
    }
}

/// The operations on the feed of changes.
#[derive(Clone, Copy, Debug)]
pub struct Feed<'a> {
    pub(super) tree: &'a Tree,
}

impl Feed<'_> {
    /// Returns a reader of the changes of a file, or of a directory if `name` ends with a slash.
    #[must_use]
    pub fn changes(&self, name: impl Into<NameBytes>, start: FeedStart) -> FeedReader {
        let request = ReadFeed { name: name.into(), start, limit: LIST_PAGE_MAX as u32 };
        FeedReader { tree: self.tree.clone(), request }
    }

    /// Makes the cluster record the changes below `directory`, which ends with a slash.
    ///
    /// Returns the cursor before the next change.
    pub async fn add_watch(&self, directory: NameBytes) -> Result<FeedCursor, ClientError> {
        self.tree.ask_once(AddWatch { directory }, Subject::Cluster).await
    }

    /// Removes a lasting watch. Returns false if there was none.
    pub async fn remove_watch(&self, request: RemoveWatch) -> Result<bool, ClientError> {
        self.tree.ask_once(request, Subject::Cluster).await
    }

    /// Returns the caller's lasting watches, or everybody's for an administrator.
    pub async fn watches(&self) -> Result<Vec<WatchInfo>, ClientError> {
        let mut watches = Vec::<WatchInfo>::new();
        loop {
            let after = watches.last().map(|last| (last.user.clone(), last.directory.clone()));
            let page = self.tree.client.ask_cluster(&ListWatches { after }).await?;
            if page.is_empty() {
                return Ok(watches);
            }
            watches.extend(page);
        }
    }

    /// Tells the cluster whether a mount's programs still write files that they had left open.
    pub async fn report_open_files(&self, request: &ReportOpenFiles) -> Result<(), ClientError> {
        if self.tree.client.leader.level() < Program::LEVEL {
            return Ok(());
        }
        self.tree.client.ask_cluster(request).await
    }
}
