//! A [`ReadCache`] keeps blocks and chunk locations from one read to the next
//! (docs/internals/mount.md).
//!
//! Short reads and writes leave their blocks here. A [`FileReader`](super::FileReader) shares only
//! the locations, so a long transfer evicts no block.
//!
//! Deliberately absent: names, revisions and rights. The caller knows which revision is current,
//! and whether its user may still read it.

mod block;
mod location;
mod table;

pub(super) use block::BlockCache;
pub(super) use location::LocationCache;

use super::FileRevision;
use super::batch::Fetcher;
use super::locator::{blob_of, small_blobs};
use super::permit::PermitReader;
use super::plan::{BlobRead, FilePart, LocationScope, Planner};
use super::segment::{Segment, chunk_index, segments};
use super::target::{IfUnreadable, ReadTarget};
use crate::files::commit::ContentCache;
use crate::files::connection::ClientContext;
use crate::files::error::ClientError;
use crate::files::transfer::memory::MemoryBudget;
use block::join;
use bytes::Bytes;
use dfs_core::limit::{BLOCK_BYTES, CHUNK_BYTES_MAX};
use dfs_core::types::id::{BlobNumber, History};
use dfs_core::types::range::FileSpan;
use dfs_core::types::unit::ChunkSize;
use dfs_core::wire::metadata::{Extent, FileBlob, FileInfo, GroupPage};
use futures_util::future::try_join_all;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Maximum number of files that are prefetched at once.
const PARALLEL_PREFETCHES: usize = 16;
/// Maximum number of unfinished calls of [`ReadCache::prefetch`]. Further ones do nothing.
const PREFETCH_TASKS_MAX: usize = 8;
/// A prefetch is abandoned after this time.
const PREFETCH_TIME_MAX: Duration = Duration::from_secs(5);

/// The blocks and chunk locations that one user has read or written recently.
///
/// A cache hit checks no rights, so different users must not share a cache.
pub struct ReadCache {
    blocks: BlockCache,
    pub(super) locations: LocationCache,
    /// The memory for hedged reads.
    budget: MemoryBudget,
    prefetch_slots: Semaphore,
    prefetch_tasks: Arc<Semaphore>,
}

impl fmt::Debug for ReadCache {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ReadCache").finish_non_exhaustive()
    }
}

impl ContentCache for ReadCache {
    fn add_written(&self, history: Option<History>, blob: BlobNumber, pieces: &[Bytes]) {
        if pieces.iter().map(Bytes::len).sum::<usize>() as u64 <= ReadCache::SMALL_BYTES_MAX {
            self.blocks.insert_blob(history, blob, &join(pieces.to_vec()));
        }
    }
}

impl ReadCache {
    /// Maximum size in bytes of a small file, and of a read or write that is worth caching.
    pub const SMALL_BYTES_MAX: u64 = 4 * BLOCK_BYTES as u64;

    /// Creates a cache with this much memory for blocks and for locations.
    #[must_use]
    pub fn new(block_bytes: usize, location_bytes: usize) -> Arc<ReadCache> {
        Arc::new(ReadCache {
            blocks: BlockCache::new(block_bytes / BLOCK_BYTES as usize),
            locations: LocationCache::new(location_bytes),
            budget: MemoryBudget::new(ChunkSize::default(), 1),
            prefetch_slots: Semaphore::new(PARALLEL_PREFETCHES),
            prefetch_tasks: Arc::new(Semaphore::new(PREFETCH_TASKS_MAX)),
        })
    }

    /// Caches the locations that came with a file's lookup, if there are any.
    pub(crate) fn add_locations(
        &self,
        client: &ClientContext,
        file: &FileInfo,
        locations: GroupPage,
    ) {
        if let Some(blob) = file.blob {
            // Ignore an invalid page: the first read then asks again.
            let _ = self.locations.add(client, FileBlob { inode: file.inode, blob }, locations);
        }
    }

    /// Reads a short range in the caller's task.
    pub(crate) async fn read(
        &self,
        client: &ClientContext,
        file: &FileRevision,
        span: FileSpan,
    ) -> Result<Bytes, ClientError> {
        let mut pieces = Vec::new();
        let mut position = span.offset;

        while position < span.end() {
            let page = file.page(client, (position..span.end()).into()).await?;
            let page_span = FileSpan::from(position..span.end().min(page.end));
            let segments = segments(&page.extents, page_span);

            match self.read_segments(client, file, &page.extents, position, segments).await {
                Ok(new_pieces) => {
                    pieces.extend(new_pieces);
                    position = page_span.end();
                }
                // A merge may have replaced a blob. List the extents again, and continue.
                Err(ClientError::NotFound { .. }) => file.renew(client, &page, position).await?,
                Err(error) => return Err(error),
            }
        }

        Ok(join(pieces))
    }

    /// Reads the segments from `offset` on. If a blob must be located, so are the nearby ones.
    async fn read_segments(
        &self,
        client: &ClientContext,
        file: &FileRevision,
        extents: &[Extent],
        offset: u64,
        segments: Vec<Segment>,
    ) -> Result<Vec<Bytes>, ClientError> {
        let inode = file.info.inode;
        let neighbours = || {
            small_blobs(inode, file.cached_extents_near(client, offset).iter().map(blob_of))
                .collect()
        };
        let fetcher = self.fetcher(client, Some(&self.blocks), &neighbours);

        let mut planner = Planner::new(inode, segments, LocationScope::Blob);
        let mut plans = Vec::new();
        while let Some(plan) = planner.next_plan(CHUNK_BYTES_MAX)? {
            plans.push(plan);
        }

        let revision = file.info.revision();
        let reader =
            PermitReader { client, revision, extents, if_unreadable: fetcher.if_unreadable };
        let fetches: Vec<_> = plans.iter().map(|plan| reader.fetch_plan(&fetcher, plan)).collect();
        let results = try_join_all(fetches).await?;
        let parts = plans.iter().zip(&results).flat_map(|(plan, fetched)| plan.assemble(fetched));
        let pieces = parts.map(|part| match part {
            FilePart::Data(bytes) => bytes,
            FilePart::Hole(length) => vec![0; length as usize].into(),
        });
        Ok(pieces.collect())
    }

    fn fetcher<'a>(
        &'a self,
        client: &'a ClientContext,
        blocks: Option<&'a BlockCache>,
        neighbours: &'a (dyn Fn() -> Vec<FileBlob> + Sync),
    ) -> Fetcher<'a> {
        let ReadCache { locations, budget, .. } = self;
        let if_unreadable = &IfUnreadable::Wait;
        Fetcher { client, locations, budget, if_unreadable, blocks, neighbours }
    }

    /// If a small file must be located, locates the small ones among its `siblings` with it.
    pub(crate) async fn locate_with_siblings(
        &self,
        client: &ClientContext,
        file: &FileInfo,
        siblings: impl FnOnce() -> Vec<FileInfo>,
    ) -> Result<(), ClientError> {
        let Some(source) = self.missing_blob(client, file) else { return Ok(()) };
        let neighbours = || -> Vec<FileBlob> {
            siblings().iter().filter_map(|file| self.missing_blob(client, file)).collect()
        };
        self.locations.locate_together(client, vec![source], neighbours).await
    }

    /// Returns false while too many prefetched blocks go unused.
    #[must_use]
    pub fn can_prefetch(&self) -> bool {
        self.blocks.credit() > 0
    }

    /// Starts to fetch the small ones among `files` in the background, in order.
    pub(crate) fn prefetch(
        self: &Arc<Self>,
        client: &Arc<ClientContext>,
        mut files: Vec<FileInfo>,
    ) {
        files.retain(|file| self.missing_blob(client, file).is_some());
        files.truncate(self.blocks.credit());
        if files.is_empty() {
            return;
        }
        let Ok(permit) = Arc::clone(&self.prefetch_tasks).try_acquire_owned() else { return };

        let scope = &client.world.scope;
        let cache = Arc::clone(self);
        let client = Arc::clone(client);
        // Detach the task, and ignore its errors: a read that needs the bytes fetches them again.
        drop(scope.spawn_request(async move {
            let _permit = permit;
            let _ = timeout(PREFETCH_TIME_MAX, cache.prefetch_all(&client, &files)).await;
        }));
    }

    /// Locates and fetches small files, until one fails.
    async fn prefetch_all(
        &self,
        client: &ClientContext,
        files: &[FileInfo],
    ) -> Result<(), ClientError> {
        let unlocated_file = files.iter().find(|file| {
            self.missing_blob(client, file)
                .is_some_and(|blob| !self.locations.expects(client, blob))
        });
        if let Some(file) = unlocated_file {
            self.locate_with_siblings(client, file, || files.to_vec()).await?;
        }

        let fetches: Vec<_> = files.iter().map(|file| self.prefetch_file(client, file)).collect();
        try_join_all(fetches).await.map(drop)
    }

    async fn prefetch_file(
        &self,
        client: &ClientContext,
        file: &FileInfo,
    ) -> Result<(), ClientError> {
        let _slot = self.prefetch_slots.acquire().await;
        let source = self.missing_blob(client, file).filter(|_| self.can_prefetch());
        let Some(FileBlob { inode, blob }) = source else { return Ok(()) };

        for part in FileSpan::from(0..file.size).parts(file.chunk_size) {
            let index = chunk_index(part.index)?;
            let target = ReadTarget { inode, blob, index, chunk_length: part.length, part };
            let fetch = |target| async move {
                let read = BlobRead { target, groups: 0..1 };
                self.fetcher(client, None, &Vec::new).fetch_one(&read).await
            };
            self.blocks.prefetch(client.history(), target, fetch).await?;
        }
        Ok(())
    }

    /// Returns a file's blob if that is small, and neither cached nor being fetched.
    fn missing_blob(&self, client: &ClientContext, file: &FileInfo) -> Option<FileBlob> {
        let blob = file.blob.filter(|_| file.size <= ReadCache::SMALL_BYTES_MAX)?;
        let is_missing = !self.blocks.expects_blob(client.history(), blob);
        is_missing.then_some(FileBlob { inode: file.inode, blob })
    }
}
