//! Compares the bytes of a file at the source with those of one at the target.

use super::MirrorError;
use crate::files::download::{DownloadRequest, FileReader, FileRevision};
use crate::files::error::ClientError;
use crate::files::tree::Tree;
use bytes::{Buf, Bytes};
use dfs_core::checksum::Digest;
use dfs_core::id::GroupIndex;
use dfs_core::limit::{CHUNKS_PER_GROUP, CLIENT_IN_FLIGHT_BYTES};
use dfs_core::range::FileSpan;
use dfs_core::wire::metadata::{Extent, FileInfo, GroupPage};
use std::sync::Arc;
use tokio::sync::Semaphore;

/// The number of bytes whose checksums are compared at once. It is a multiple of each size of chunks.
const WINDOW_BYTES: u64 = 256 << 20;

/// Two files of the same size: that of the source, and then that of the target.
pub(super) struct FilePair<'p> {
    pub trees: [&'p Tree; 2],
    pub files: [&'p FileInfo; 2],
    /// Has a permit for each byte that reads may keep in memory.
    pub memory: &'p Semaphore,
}

/// The chunks of a part of a file.
#[derive(Default, PartialEq)]
struct ChunkList {
    /// The place in the file and the checksum of each.
    chunks: Vec<(FileSpan, Digest)>,
    /// True if the part also has bytes that are not listed.
    is_partial: bool,
}

/// A reader, with the zeros or bytes that it has returned and that are not compared yet.
struct Cursor {
    reader: FileReader,
    zeros: u64,
    bytes: Bytes,
}

/// Runs a request at the source and one at the target concurrently. An error says which side failed.
pub(super) async fn at_both<T>(
    source: impl Future<Output = Result<T, ClientError>>,
    target: impl Future<Output = Result<T, ClientError>>,
) -> Result<(T, T), MirrorError> {
    let (source, target) = tokio::join!(biased; source, target);
    Ok((source.map_err(MirrorError::Source)?, target?))
}

impl FilePair<'_> {
    /// Compares the checksums of the chunks. Reads the bytes only where these are not equal, since the chunks may begin at other offsets.
    pub async fn has_equal_content(&self) -> Result<bool, MirrorError> {
        let (mut offset, size) = (0, self.files[0].size);
        while offset < size {
            let (rest, extents) = (FileSpan::from(offset..size), |side: usize, span| {
                self.trees[side].extents_page(self.files[side].revision(), span)
            });
            let pages = at_both(extents(0, rest), extents(1, rest)).await?;
            // The window begins at the first data, because a sparse file can have very many windows.
            let listed_end = pages.0.end.min(pages.1.end);
            let first = [&pages.0, &pages.1].into_iter().filter_map(|page| Some(page.extents.first()?.offset)).min();
            let start = first.unwrap_or(listed_end).min(listed_end);
            let end = listed_end.min((start - start % WINDOW_BYTES).saturating_add(WINDOW_BYTES));
            let window = FileSpan::from(start..end);
            let (source, target) =
                at_both(self.chunks(0, &pages.0.extents, window), self.chunks(1, &pages.1.extents, window)).await?;
            if (source.is_partial || source != target) && !self.has_equal_bytes(window).await? {
                return Ok(false);
            }
            offset = end;
        }
        Ok(true)
    }

    /// Lists the chunks of those extents that begin in the window.
    async fn chunks(&self, side: usize, extents: &[Extent], window: FileSpan) -> Result<ChunkList, ClientError> {
        let (mut list, window_end) = (ChunkList::default(), window.offset + window.length);
        for extent in extents.iter().take_while(|extent| extent.offset < window_end) {
            let (size, length) = (u64::from(extent.chunk_size.bytes()), extent.length.min(window_end - extent.offset));
            let (mut from, end) = (extent.from, extent.from + length);
            if !from.is_multiple_of(size) || !end.is_multiple_of(size) && end != extent.blob_size {
                return Ok(ChunkList { is_partial: true, ..list });
            }
            while from < end {
                let (index, per_group) = ((from / size) as u32, CHUNKS_PER_GROUP);
                let located =
                    self.trees[side].locate_page(self.files[side].inode, extent.blob, GroupIndex(index / per_group));
                let (page, before) = (located.await?, from);
                for chunk in page.groups.iter().flat_map(|group| &group.chunks).skip((index % per_group) as usize) {
                    let span = FileSpan { offset: extent.offset + from - extent.from, length: size.min(end - from) };
                    list.chunks.extend((span.length > 0).then_some((span, chunk.checksum)));
                    from += span.length;
                }
                if from == before {
                    return Err(ClientError::InvalidReply("a page of locations lacks a chunk"));
                }
            }
        }
        Ok(list)
    }

    /// Reads a span of both files, and compares it. A hole equals zeros.
    pub async fn has_equal_bytes(&self, span: FileSpan) -> Result<bool, MirrorError> {
        let _memory = self.memory.acquire_many(2 * span.length.min(CLIENT_IN_FLIGHT_BYTES as u64) as u32).await;
        let [mut source, mut target] = [0, 1].map(|side| {
            let (client, file) = (Arc::clone(&self.trees[side].client), FileRevision::new(self.files[side].clone()));
            let reader = FileReader::new(client, file, GroupPage::default(), vec![span], &DownloadRequest::default());
            Cursor { reader, zeros: 0, bytes: Bytes::new() }
        });
        loop {
            let lengths = at_both(source.fill(), target.fill()).await?;
            let length = lengths.0.min(lengths.1);
            let is_equal = match (source.take(length), target.take(length)) {
                _ if length == 0 => return Ok(lengths.0 == lengths.1),
                (Some(bytes), None) | (None, Some(bytes)) => bytes.iter().all(|byte| *byte == 0),
                (source, target) => source == target,
            };
            if !is_equal {
                return Ok(false);
            }
        }
    }
}

impl Cursor {
    /// Returns how many zeros or bytes can be taken, which is 0 only at the end.
    async fn fill(&mut self) -> Result<u64, ClientError> {
        if self.zeros == 0 && !self.bytes.has_remaining() {
            self.zeros = self.reader.skip_hole().await?;
            if self.zeros == 0 {
                self.bytes = self.reader.next().await?.unwrap_or_default();
            }
        }
        Ok(self.zeros.max(self.bytes.len() as u64))
    }

    /// Returns the next bytes, or `None` for zeros.
    fn take(&mut self, length: u64) -> Option<Bytes> {
        let is_hole = self.zeros > 0;
        self.zeros = self.zeros.saturating_sub(length);
        (!is_hole).then(|| self.bytes.split_to(length as usize))
    }
}
