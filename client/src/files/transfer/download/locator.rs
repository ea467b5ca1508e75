//! Locates the blobs of one file for a caller that visits them in order, without reading them.
//!
//! Each fsync of a file adds a small blob. So when a small blob must be located, the next small
//! blobs share its request, as they do in a download.

use super::LOCATION_BYTES_MAX;
use super::cache::LocationCache;
use super::locations::Locations;
use super::segment::groups_of;
use crate::files::connection::ClientContext;
use crate::files::error::ClientError;
use dfs_core::limit::{CHUNKS_PER_GROUP, LOCATE_BLOBS_MAX};
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{ChunkIndex, GroupIndex, InodeId};
use dfs_core::wire::metadata::{Extent, FileBlob, GroupPage, KeptBlob};
use std::collections::VecDeque;
use std::sync::Arc;

/// Finds the replicas and checksums of a file's chunks.
pub(crate) struct BlobLocator<'a> {
    client: &'a ClientContext,
    inode: InodeId,
    /// The current blob, and those that the caller will visit after it.
    upcoming: VecDeque<KeptBlob>,
    cache: LocationCache,
}

impl<'a> BlobLocator<'a> {
    /// Creates a locator for a caller that will visit `blobs` in this order.
    ///
    /// The caller may skip blobs. Any other order only costs more requests.
    pub(crate) fn new(
        client: &'a ClientContext,
        inode: InodeId,
        blobs: impl IntoIterator<Item = KeptBlob>,
    ) -> BlobLocator<'a> {
        let upcoming = blobs.into_iter().collect();
        BlobLocator { client, inode, upcoming, cache: LocationCache::new(LOCATION_BYTES_MAX) }
    }

    /// Returns a page with exactly one group of a blob.
    ///
    /// # Errors
    /// [`ClientError::NotFound`] if the file no longer uses the blob.
    pub(crate) async fn locate(
        &mut self,
        blob: KeptBlob,
        group: GroupIndex,
    ) -> Result<GroupPage, ClientError> {
        let locations = self.locations(blob, group).await?;
        locations.page_of(group).ok_or(ClientError::InvalidReply("a group of the blob is missing"))
    }

    async fn locations(
        &mut self,
        blob: KeptBlob,
        group: GroupIndex,
    ) -> Result<Arc<Locations>, ClientError> {
        let groups = groups_of((0..blob.size).into(), blob.chunk_size)?;
        if !groups.contains(&group.0) {
            return Err(ClientError::InvalidReply("an extent ends after its blob"));
        }
        while self.upcoming.pop_front_if(|next| next.number != blob.number).is_some() {}

        let source = FileBlob { inode: self.inode, blob: blob.number };
        if has_one_group(&blob) {
            let neighbours = || self.next_small_blobs();
            self.cache.locate_together(self.client, vec![source], neighbours).await?;
        }
        self.cache.locate_group(self.client, source, group, &groups).await
    }

    /// Returns a chunk's checksum, which is [`Digest::UNKNOWN`] if the leader conceals it.
    ///
    /// # Errors
    /// [`ClientError::NotFound`] if the file no longer uses the blob.
    pub(crate) async fn checksum(
        &mut self,
        blob: KeptBlob,
        index: ChunkIndex,
    ) -> Result<Digest, ClientError> {
        let checksum = self.locations(blob, index.group()).await?.checksum_of(index);
        checksum.ok_or(ClientError::InvalidReply("a page of locations is missing a chunk"))
    }

    fn next_small_blobs(&self) -> Vec<FileBlob> {
        small_blobs(self.inode, self.upcoming.iter().copied()).take(LOCATE_BLOBS_MAX).collect()
    }
}

/// Returns the blob that an extent points into.
pub(crate) fn blob_of(extent: &Extent) -> KeptBlob {
    KeptBlob { number: extent.blob, size: extent.blob_size, chunk_size: extent.chunk_size }
}

/// Returns those of a file's blobs that have one group of chunks.
pub(super) fn small_blobs(
    inode: InodeId,
    blobs: impl Iterator<Item = KeptBlob>,
) -> impl Iterator<Item = FileBlob> {
    blobs.filter(has_one_group).map(move |blob| FileBlob { inode, blob: blob.number })
}

fn has_one_group(blob: &KeptBlob) -> bool {
    blob.chunk_size.chunk_count(blob.size) <= u64::from(CHUNKS_PER_GROUP)
}
