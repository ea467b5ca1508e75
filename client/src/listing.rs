//! Lists files and directories, one page at a time.

use crate::context::ClientContext;
use crate::error::{ClientError, Subject};
use dfs_core::limit::LIST_PAGE_MAX;
use dfs_core::name::NameBytes;
use dfs_core::refusal::Refusal;
use dfs_core::wire::Request;
use dfs_core::wire::metadata::{EntryPage, FileInfo, ListEntry, ListFiles, PassedName};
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
    /// True if a name in a snapshot was too long. That fails the listing, but only after all other names.
    has_omitted: bool,
}

impl Listing {
    pub(crate) fn new(client: Arc<ClientContext>, prefix: NameBytes) -> Listing {
        Listing { client, prefix, after: None, page: VecDeque::new(), more: true, has_omitted: false }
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
            let page =
                page_with_omissions(&self.client, request, |request| &mut request.after, &mut self.has_omitted).await?;
            let last = page.entries.last().map(ListEntry::text);
            if page.more && last <= self.after {
                return Err(ClientError::InvalidReply("a page of files does not follow the previous one"));
            }
            self.after = last.or(self.after.take());
            self.more = page.more;
            self.page = page.entries.into();
        }
        if self.page.is_empty() && self.has_omitted {
            return Err(ClientError::Refused(Refusal::NameTooLong));
        }
        Ok(self.page.pop_front())
    }
}

/// Requests one page. It is empty only at the end. Fails at a name in a snapshot that is too long.
pub(crate) async fn page<R: Request<Reply = EntryPage>>(
    client: &ClientContext,
    request: R,
    after: fn(&mut R) -> &mut Option<NameBytes>,
) -> Result<EntryPage, ClientError> {
    let mut has_omitted = false;
    let page = page_with_omissions(client, request, after, &mut has_omitted).await?;
    if has_omitted { Err(ClientError::Refused(Refusal::NameTooLong)) } else { Ok(page) }
}

/// Repeats a request after the names that a snapshot does not list.
async fn page_with_omissions<R: Request<Reply = EntryPage>>(
    client: &ClientContext,
    mut request: R,
    after: fn(&mut R) -> &mut Option<NameBytes>,
    has_omitted: &mut bool,
) -> Result<EntryPage, ClientError> {
    loop {
        let page = client.leader.ask(&request, Subject::Cluster).await?;
        let Some(PassedName::Absent(name) | PassedName::TooLong(name)) = &*page.passed else { return Ok(page) };
        *has_omitted |= matches!(*page.passed, Some(PassedName::TooLong(_)));
        if after(&mut request).replace(name.clone()).is_some_and(|before| before >= *name) {
            return Err(ClientError::InvalidReply("a page of files does not follow the previous one"));
        }
    }
}
