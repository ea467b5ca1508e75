//! Caches the locations of chunks until their tokens expire or a read fails.

use super::table::{CacheTable, Purpose};
use crate::files::connection::ClientContext;
use crate::files::error::{ClientError, Subject};
use crate::files::transfer::download::fetch::fetch_part;
use crate::files::transfer::download::locations::Locations;
use crate::files::transfer::download::target::{IfUnreadable, ReadTarget};
use crate::files::transfer::memory::MemoryBudget;
use bytes::Bytes;
use dfs_core::limit::{LOCATE_BLOBS_MAX, LOCATE_PAGE_MAX};
use dfs_core::types::id::{GroupIndex, History};
use dfs_core::wire::metadata::{FileBlob, GroupPage, LocateBlobs, LocatedBlob};
use std::ops::Range;
use std::sync::Arc;

/// Number of unused prefetched locations at which prefetching stops.
const UNUSED_LOCATIONS_MAX: usize = 2048;

/// Identifies consecutive groups of a blob.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct PageKey {
    history: Option<History>,
    source: FileBlob,
    first: GroupIndex,
    count: u32,
}

impl PageKey {
    fn first_group(client: &ClientContext, source: FileBlob) -> PageKey {
        PageKey { history: client.history(), source, first: GroupIndex(0), count: 1 }
    }
}

/// The most recently used pages of chunk locations.
pub(in crate::files::transfer::download) struct LocationCache {
    pages: CacheTable<PageKey, Arc<Locations>>,
}

impl LocationCache {
    pub fn new(bytes_max: usize) -> LocationCache {
        LocationCache { pages: CacheTable::new(bytes_max, UNUSED_LOCATIONS_MAX) }
    }

    /// Reads `target` from a storage node. Locates it first if necessary.
    ///
    /// `groups` are the blob's groups that may be read. Up to one page of them is located at once.
    pub async fn fetch(
        &self,
        client: &ClientContext,
        target: ReadTarget,
        groups: Range<u32>,
        budget: &MemoryBudget,
        if_unreadable: &IfUnreadable,
    ) -> Result<Bytes, ClientError> {
        const PAGE_GROUPS: u32 = LOCATE_PAGE_MAX as u32;
        let ReadTarget { inode, blob, index, .. } = target;

        let page_start = index.group().0 / PAGE_GROUPS * PAGE_GROUPS;
        let first = GroupIndex(page_start.max(groups.start));
        let count = groups.end.min(page_start + PAGE_GROUPS) - first.0;
        let key =
            PageKey { history: client.history(), source: FileBlob { inode, blob }, first, count };

        self.pages.await_fetch(&[key]).await;
        let locations = match self.pages.get(key).filter(|locations| locations.is_valid()) {
            Some(locations) => locations,
            None => {
                let _fetch = self.pages.begin_fetch(vec![key], Purpose::Demand);
                let locations = Box::pin(Locations::of(client, inode, blob, first, count)).await?;
                self.insert(key, locations, Purpose::Demand)
            }
        };

        fetch_part(client, target, &locations, budget, if_unreadable).await
    }

    /// Caches the locations that came with a file's lookup, if there are any.
    pub fn add(
        &self,
        client: &ClientContext,
        source: FileBlob,
        page: GroupPage,
    ) -> Result<(), ClientError> {
        if let Some(locations) = Locations::of_only_group(source.inode, source.blob, page)? {
            self.insert(PageKey::first_group(client, source), locations, Purpose::Demand);
        }
        Ok(())
    }

    /// Returns true if the locations of a blob with one group are cached or being requested.
    pub fn expects(&self, client: &ClientContext, source: FileBlob) -> bool {
        self.pages.expects(PageKey::first_group(client, source), |locations| locations.is_valid())
    }

    /// Unless `source` is located, locates it and its `neighbours` in one request.
    ///
    /// All these blobs must have one group. The likeliest neighbours come first. Does nothing if no
    /// neighbour is worth it, and skips the blobs that the leader refuses to locate.
    pub async fn locate_together<I: IntoIterator<Item = FileBlob>>(
        &self,
        client: &ClientContext,
        source: FileBlob,
        neighbours: impl FnOnce() -> I,
    ) -> Result<(), ClientError> {
        let count_max = (1 + self.pages.credit()).min(LOCATE_BLOBS_MAX);
        if count_max == 1 || self.expects(client, source) {
            return Ok(());
        }

        let mut blobs = vec![source];
        for blob in neighbours() {
            if !blobs.contains(&blob) && !self.expects(client, blob) {
                blobs.push(blob);
            }
            if blobs.len() == count_max {
                break;
            }
        }
        if blobs.len() == 1 || source.inode.is_in_snapshots() {
            return Ok(());
        }

        let first_key = PageKey::first_group(client, source);
        let key_of = move |source| PageKey { source, ..first_key };
        let keys = blobs.iter().copied().map(key_of).collect();
        let _fetch = self.pages.begin_fetch(keys, Purpose::Prefetch);
        let reply = match client.leader.ask(&LocateBlobs { blobs }, Subject::Cluster).await {
            // The request for `source` alone reports the refusal, if it applies to that blob.
            Err(ClientError::Refused(_)) => return Ok(()),
            reply => reply?,
        };

        for LocatedBlob { blob, locations } in reply {
            let purpose = if blob == source { Purpose::Demand } else { Purpose::Prefetch };
            if let Some(locations) = Locations::of_only_group(blob.inode, blob.blob, locations)? {
                self.insert(key_of(blob), locations, purpose);
            }
        }
        Ok(())
    }

    fn insert(&self, key: PageKey, locations: Locations, purpose: Purpose) -> Arc<Locations> {
        let locations = Arc::new(locations);
        self.pages.insert(key, Arc::clone(&locations), locations.memory_bytes(), purpose);
        locations
    }
}
