//! Lists files and directories, one page at a time.

use super::Tree;
use crate::files::connection::ClientContext;
use crate::files::connection::snapshot_pin::{PathReply, PathRequest};
use crate::files::error::{ClientError, Subject};
use dfs_core::limit::LIST_PAGE_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::CommitNumber;
use dfs_core::types::name::{FileName, NameBytes};
use dfs_core::wire::Request;
use dfs_core::wire::metadata::{EntryPage, FileInfo, ListEntry, ListFiles, PassedName};
use std::collections::VecDeque;

/// Lists files and directories, sorted by name. Holds only one page of the list in memory.
///
/// The list is not a snapshot: files that are created or deleted during the listing may or may not
/// be included.
#[derive(Debug)]
pub struct Listing {
    tree: Tree,
    prefix: NameBytes,
    /// The name after which the next page begins.
    after: Option<NameBytes>,
    page: VecDeque<ListEntry>,
    /// True if the leader may have more pages.
    more: bool,
    /// True if the listing skipped a name in a snapshot because it was too long.
    has_omitted: bool,
    snapshot_check: SnapshotCheck,
}

/// Detects that a snapshot lost its name between two pages of a recursive listing.
///
/// No pin covers a listing of several snapshots, such as that of `.snapshots/` itself.
#[derive(Debug, Default)]
pub struct SnapshotCheck {
    /// The last entry of the previous pages, if it is in a snapshot.
    last_in_snapshot: Option<SnapshotEntry>,
}

/// An entry's path, and the snapshot that the listing found it in.
#[derive(Debug)]
struct SnapshotEntry {
    path: FileName,
    snapshot: CommitNumber,
}

impl Listing {
    pub(crate) fn new(tree: Tree, prefix: NameBytes) -> Listing {
        Listing {
            tree,
            prefix,
            after: None,
            page: VecDeque::new(),
            more: true,
            has_omitted: false,
            snapshot_check: SnapshotCheck::default(),
        }
    }

    /// Returns the next file, or `None` after the last one.
    ///
    /// # Errors
    /// The cluster does not respond. The next call requests the same page again.
    pub async fn next(&mut self) -> Result<Option<FileInfo>, ClientError> {
        loop {
            match self.next_entry().await? {
                Some(ListEntry::File(file)) => return Ok(Some(file)),
                Some(ListEntry::Directory(_)) => {}
                None => return Ok(None),
            }
        }
    }

    /// Returns the next file or directory, or `None` after the last one.
    ///
    /// Only directories that were created with
    /// [`Tree::make_directory`](crate::Tree::make_directory) are listed. A directory comes before
    /// its contents.
    ///
    /// # Errors
    /// The cluster does not respond. If a name in a snapshot is too long, the listing returns all
    /// other names and then fails.
    pub async fn next_entry(&mut self) -> Result<Option<ListEntry>, ClientError> {
        loop {
            match self.next_name().await? {
                Some(ListedName::Entry(entry)) => return Ok(Some(entry)),
                Some(ListedName::TooLong(_)) => self.has_omitted = true,
                None if self.has_omitted => return Err(ClientError::Refused(Refusal::NameTooLong)),
                None => return Ok(None),
            }
        }
    }

    /// Returns the next file, directory or overlong name in a snapshot, or `None` at the end.
    ///
    /// # Errors
    /// The cluster does not respond.
    pub async fn next_name(&mut self) -> Result<Option<ListedName>, ClientError> {
        while self.page.is_empty() && self.more {
            let limit = u32::try_from(LIST_PAGE_MAX).unwrap_or(u32::MAX);
            let request =
                ListFiles { prefix: self.prefix.clone(), after: self.after.clone(), limit };
            let page = self.tree.client.ask_by_path(&request, Subject::Cluster).await?;
            self.snapshot_check.check_page(&self.tree, &page).await?;

            // Continue after the page's last entry or, if the page is empty, after the name that
            // the leader skipped.
            let skipped_name = page
                .passed
                .clone()
                .map(|(PassedName::Absent(name) | PassedName::TooLong(name))| name);
            let last_name = page.entries.last().map(ListEntry::text).or(skipped_name);
            if page.more && last_name <= self.after {
                return Err(ClientError::InvalidReply(
                    "a page of files does not follow the previous one",
                ));
            }

            self.after = last_name.or(self.after.take());
            self.more = page.more;
            self.page = page.entries.into();
            if let Some(PassedName::TooLong(name)) = page.passed {
                return Ok(Some(ListedName::TooLong(name)));
            }
        }

        Ok(self.page.pop_front().map(ListedName::Entry))
    }
}

impl SnapshotCheck {
    /// Checks the listing's next page.
    ///
    /// # Errors
    /// [`ClientError::SnapshotGone`] if the previous page's last snapshot lost its name.
    pub async fn check_page(&mut self, tree: &Tree, page: &EntryPage) -> Result<(), ClientError> {
        if let Some(SnapshotEntry { path, snapshot }) = &self.last_in_snapshot
            && page.snapshot() != Some(*snapshot)
        {
            let reply = tree.find_with_rights(path.clone()).await?;
            if reply.snapshot() != Some(*snapshot) {
                return Err(ClientError::SnapshotGone { path: path.clone() });
            }
        }

        if let Some(entry) = page.entries.last()
            && let Some(revision) = entry.in_snapshot()
        {
            let path = FileName::new(entry.text().without_slash())?;
            self.last_in_snapshot = Some(SnapshotEntry { path, snapshot: revision.commit });
        }
        Ok(())
    }
}

/// One result of [`Listing::next_name`].
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "nearly all are entries")]
pub enum ListedName {
    /// A file or directory.
    Entry(ListEntry),
    /// A name in a snapshot that exceeds a limit once the snapshot's name is added. A directory's
    /// name ends with a slash.
    TooLong(NameBytes),
}

/// Requests one page of entries. The page is empty only at the end of the listing.
///
/// In a snapshot, the leader may return an empty page after skipping many absent names. This
/// function then advances the request's cursor, which `after` selects, and asks again.
pub(crate) async fn page<R: PathRequest<Reply = EntryPage>>(
    client: &ClientContext,
    mut request: R,
    after: fn(&mut R) -> &mut Option<NameBytes>,
) -> Result<EntryPage, ClientError> {
    loop {
        let page = client.ask_by_path(&request, Subject::Cluster).await?;
        // `passed` is the name at which the leader stopped without returning an entry, if any.
        match page.passed {
            None => return Ok(page),
            Some(PassedName::TooLong(_)) => return Err(ClientError::Refused(Refusal::NameTooLong)),
            Some(PassedName::Absent(name)) if Some(&name) > after(&mut request).as_ref() => {
                *after(&mut request) = Some(name)
            }
            Some(PassedName::Absent(_)) => {
                return Err(ClientError::InvalidReply(
                    "a page of files does not follow the previous one",
                ));
            }
        }
    }
}

/// Requests pages until one is empty, and returns all their items.
///
/// `next_request` builds each request from the items received so far.
pub(crate) async fn all_pages<T, R: Request<Reply = Vec<T>>>(
    client: &ClientContext,
    subject: Subject<'_>,
    next_request: impl Fn(&[T]) -> R,
) -> Result<Vec<T>, ClientError> {
    let mut items = Vec::new();
    loop {
        let request = next_request(&items);
        match client.leader.ask(&request, subject).await? {
            page if page.is_empty() => return Ok(items),
            page => items.extend(page),
        }
    }
}
