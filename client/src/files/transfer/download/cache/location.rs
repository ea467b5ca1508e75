//! Caches the locations of chunks until their tokens expire or a read fails.

use super::table::{CacheTable, Purpose};
use crate::files::connection::ClientContext;
use crate::files::error::ClientError;
use crate::files::transfer::download::locations::Locations;
use crate::files::transfer::download::plan::BlobRead;
use crate::files::transfer::download::target::ReadTarget;
use dfs_core::limit::{LOCATE_BLOBS_MAX, LOCATE_PAGE_MAX};
use dfs_core::types::id::{GroupIndex, History};
use dfs_core::wire::metadata::{FileBlob, GroupPage, LocateBlobs, LocatedBlob};
use futures_util::future::try_join_all;
use std::ops::Range;
use std::sync::Arc;

/// Number of unused prefetched locations at which prefetching stops.
///
/// A file that thousands of fsyncs have edited has as many blobs, and few reads for each at first.
const UNUSED_LOCATIONS_MAX: usize = 8192;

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

    /// Returns the locations of a read's chunk. Requests up to one page of its groups if necessary.
    pub async fn locate(
        &self,
        client: &ClientContext,
        read: &BlobRead,
    ) -> Result<Arc<Locations>, ClientError> {
        let ReadTarget { inode, blob, index, .. } = read.target;
        self.locate_group(client, FileBlob { inode, blob }, index.group(), &read.groups).await
    }

    /// Returns the locations of one of a blob's `groups`. Requests up to one page if necessary.
    pub async fn locate_group(
        &self,
        client: &ClientContext,
        source: FileBlob,
        group: GroupIndex,
        groups: &Range<u32>,
    ) -> Result<Arc<Locations>, ClientError> {
        const PAGE_GROUPS: u32 = LOCATE_PAGE_MAX as u32;
        let FileBlob { inode, blob } = source;

        let page_start = group.0 / PAGE_GROUPS * PAGE_GROUPS;
        let first = GroupIndex(page_start.max(groups.start));
        let count = groups.end.min(page_start + PAGE_GROUPS) - first.0;
        let key = PageKey { history: client.history(), source, first, count };

        self.pages.await_fetch(&[key]).await;
        if let Some(locations) = self.pages.get(key).filter(|locations| locations.is_valid()) {
            return Ok(locations);
        }

        let _fetch = self.pages.begin_fetch(vec![key], Purpose::Demand);
        let locations = Box::pin(Locations::of(client, inode, blob, first, count)).await?;
        Ok(self.insert(key, locations, Purpose::Demand))
    }

    /// Returns the locations for each of `reads`. Small blobs share requests.
    pub async fn locate_all(
        &self,
        client: &ClientContext,
        reads: &[&BlobRead],
        neighbours: &(dyn Fn() -> Vec<FileBlob> + Sync),
    ) -> Result<Vec<Arc<Locations>>, ClientError> {
        let mut requests = Vec::new();
        for reads in reads.chunks(LOCATE_BLOBS_MAX) {
            // Take each reply out of the cache at once, before other replies can evict it.
            requests.push(async move {
                let blobs = reads.iter().filter_map(|read| read.first_group_only()).collect();
                self.locate_together(client, blobs, neighbours).await?;

                let mut locations = Vec::new();
                for read in reads {
                    locations.push(self.locate(client, read).await?);
                }
                Ok::<_, ClientError>(locations)
            });
        }
        Ok(try_join_all(requests).await?.concat())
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

    /// Unless all `blobs` are located, locates their first groups and their `neighbours` together.
    ///
    /// There must be at most [`LOCATE_BLOBS_MAX`] blobs. The likeliest neighbours come first. Does
    /// nothing for a single blob, and skips the blobs that the leader refuses to locate.
    pub async fn locate_together(
        &self,
        client: &ClientContext,
        mut blobs: Vec<FileBlob>,
        neighbours: impl FnOnce() -> Vec<FileBlob>,
    ) -> Result<(), ClientError> {
        blobs.dedup();
        blobs.retain(|blob| !self.expects(client, *blob));
        let Some(&source) = blobs.first() else { return Ok(()) };
        let wanted_blobs = blobs.clone();

        let count_max = (blobs.len() + self.pages.credit()).min(LOCATE_BLOBS_MAX);
        if blobs.len() < count_max {
            for blob in neighbours() {
                if !blobs.contains(&blob) && !self.expects(client, blob) {
                    blobs.push(blob);
                }
                if blobs.len() == count_max {
                    break;
                }
            }
        }
        if blobs.len() == 1 {
            return Ok(());
        }

        let first_key = PageKey::first_group(client, source);
        let key_of = move |source| PageKey { source, ..first_key };
        let keys = blobs.iter().copied().map(key_of).collect();
        let _fetch = self.pages.begin_fetch(keys, Purpose::Prefetch);
        let request = LocateBlobs { blobs };
        let reply = match Box::pin(client.ask_cluster(&request)).await {
            // The request for one blob alone reports the refusal, if it applies to that blob.
            Err(ClientError::Refused(_)) => return Ok(()),
            reply => reply?,
        };

        for LocatedBlob { blob, locations } in reply {
            let purpose =
                if wanted_blobs.contains(&blob) { Purpose::Demand } else { Purpose::Prefetch };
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
