//! Lists the trash, and compares the ages of its items with a time by the leader's clock.

use super::freeing::ListedLosses;
use crate::admin::joining::Joining;
use crate::files::error::ClientError;
use crate::files::tree::Tree;
use dfs_core::limit::LIST_PAGE_MAX;
use dfs_core::model::NameMatch;
use dfs_core::types::name::NameBytes;
use dfs_core::types::time::{WallTime, whole_milliseconds};
use dfs_core::wire::metadata::{DeletedFile, DeletedPage, ListDeleted};
use std::collections::VecDeque;
use std::time::Duration;

/// The page size when the trash is listed for a single name.
const NAME_PAGE_ITEMS: u32 = 16;
/// A page of the trash is requested again if its date is less certain than this.
///
/// The tolerance doubles each time, so that a slow connection makes progress too.
const PAGE_DATE_TOLERANCE: Duration = Duration::from_millis(250);

/// Lists the trash by name, one page at a time. Items with the same name come latest first.
pub(crate) struct TrashListing<'a> {
    tree: &'a Tree,
    /// The request for the next page; absent after the last one.
    request: Option<ListDeleted>,
    page: VecDeque<DeletedFile>,
    /// A time by the leader's clock that the caller compares the items with.
    cutoff: Option<WallTime>,
    /// The age of `cutoff` when the leader wrote the current page, to compare with the ages in it.
    pub cutoff_ms: Option<u64>,
    /// What the pages so far have reported as lost.
    pub(super) losses: ListedLosses,
}

impl<'a> TrashListing<'a> {
    /// Lists the names that begin with `prefix`, or only that exact name if `name_match` is
    /// `Whole`.
    pub fn new(tree: &'a Tree, prefix: NameBytes, name_match: NameMatch) -> TrashListing<'a> {
        let limit = if name_match == NameMatch::Whole {
            NAME_PAGE_ITEMS
        } else {
            u32::try_from(LIST_PAGE_MAX).unwrap_or(u32::MAX)
        };
        TrashListing {
            tree,
            request: Some(ListDeleted {
                prefix,
                whole_name: name_match == NameMatch::Whole,
                after: None,
                limit,
            }),
            page: VecDeque::new(),
            cutoff: None,
            cutoff_ms: None,
            losses: ListedLosses::default(),
        }
    }

    /// Starts after the cursor of a listing or a purge, if there is one.
    pub(super) fn after(self, after: Option<Vec<u8>>) -> TrashListing<'a> {
        let request = self.request.map(|request| ListDeleted { after, ..request });
        TrashListing { request, ..self }
    }

    pub(super) fn with_cutoff(self, cutoff: Option<WallTime>) -> TrashListing<'a> {
        TrashListing { cutoff, ..self }
    }

    /// Requests a page, and updates `cutoff_ms`.
    ///
    /// A page has only ages, so the leader's clock is read before and after it. A stall or an
    /// election in between leaves its date uncertain.
    async fn fetch(&mut self, request: &ListDeleted) -> Result<DeletedPage, ClientError> {
        let Some(cutoff) = self.cutoff else { return self.tree.list_deleted_page(request).await };
        let joining = Joining(&self.tree.client);
        let mut before = joining.probe(Vec::new()).await?.time;
        let mut tolerance = PAGE_DATE_TOLERANCE;

        loop {
            let page = self.tree.list_deleted_page(request).await?;
            let after = joining.probe(Vec::new()).await?.time;
            if after.distance(before) <= tolerance {
                self.cutoff_ms = Some(whole_milliseconds(after.since(cutoff)));
                return Ok(page);
            }

            before = after;
            tolerance *= 2;
        }
    }

    pub async fn next(&mut self) -> Result<Option<DeletedFile>, ClientError> {
        self.next_if(|_| true).await
    }

    /// Returns the next item if `is_wanted` accepts it, and otherwise leaves it in place.
    pub(super) async fn next_if(
        &mut self,
        is_wanted: impl FnOnce(&DeletedFile) -> bool,
    ) -> Result<Option<DeletedFile>, ClientError> {
        while self.page.is_empty()
            && let Some(request) = self.request.take()
        {
            let page = self.fetch(&request).await?;
            if page.next.is_some() && page.next <= request.after {
                return Err(ClientError::InvalidReply(
                    "a page of deleted files does not follow the previous one",
                ));
            }
            self.request = page.next.map(|next| ListDeleted { after: Some(next), ..request });
            self.page = page.files.into();
            self.losses.add(page.losses.0, self.cutoff_ms);
        }

        Ok(self.page.pop_front_if(|item| is_wanted(item)))
    }
}
