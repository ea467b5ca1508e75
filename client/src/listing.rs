//! Lists files and directories, one page at a time.

use crate::context::ClientContext;
use crate::error::{ClientError, Subject};
use dfs_core::limit::LIST_PAGE_MAX;
use dfs_core::name::NameBytes;
use dfs_core::wire::metadata::{FileInfo, ListEntry, ListFiles};
use std::collections::VecDeque;
use std::sync::Arc;

/// Lists files and directories, sorted by name. Holds only one page of the list in memory.
///
/// The list is not a snapshot: files that are created or deleted during the listing may or may not be included.
#[derive(Debug)]
pub struct Listing {
    client: Arc<ClientContext>,
    prefix: NameBytes,
    /// The text of the last entry of the last page.
    after: Option<NameBytes>,
    page: VecDeque<ListEntry>,
    more: bool,
}

impl Listing {
    pub(crate) fn new(client: Arc<ClientContext>, prefix: NameBytes) -> Listing {
        Listing { client, prefix, after: None, page: VecDeque::new(), more: true }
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

    /// Returns the next file, or the next directory that was created with [`Tree::make_directory`](crate::Tree::make_directory). Returns `None`
    /// after the last one. A directory comes before everything in it.
    ///
    /// # Errors
    /// The same as those of [`Listing::next`].
    pub async fn next_entry(&mut self) -> Result<Option<ListEntry>, ClientError> {
        while self.page.is_empty() && self.more {
            let limit = u32::try_from(LIST_PAGE_MAX).unwrap_or(u32::MAX);
            let request = ListFiles { prefix: self.prefix.clone(), after: self.after.clone(), limit };
            let page = self.client.leader.ask(&request, Subject::Cluster).await?;
            let last = page.entries.last().map(ListEntry::text);
            if page.more && last <= self.after {
                return Err(ClientError::InvalidReply("a page of files does not follow the previous one"));
            }
            self.after = last.or(self.after.take());
            self.more = page.more;
            self.page = page.entries.into();
        }
        Ok(self.page.pop_front())
    }
}
