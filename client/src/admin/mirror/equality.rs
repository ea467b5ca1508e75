//! Compares the contents of a source file and a target file.

use super::MirrorError;
use super::sides::{Sides, at_both};
use crate::files::error::ClientError;
use crate::files::transfer::download::{
    BlobLocator, DownloadRequest, FileReader, FileRevision, blob_of,
};
use crate::files::tree::Tree;
use bytes::{Buf, Bytes};
use dfs_core::limit::CLIENT_IN_FLIGHT_BYTES;
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::ChunkIndex;
use dfs_core::types::range::FileSpan;
use dfs_core::wire::metadata::{Extent, ExtentList, FileInfo, GroupPage};
use std::sync::Arc;
use tokio::sync::Semaphore;

/// The number of bytes whose checksums are compared at once; a multiple of every chunk size.
const WINDOW_BYTES: u64 = 256 << 20;

/// A source file and a target file of the same size.
pub(super) struct FilePair<'p> {
    pub trees: Sides<&'p Tree>,
    pub files: Sides<&'p FileInfo>,
    /// Has a permit for each byte that reads may keep in memory.
    pub memory: &'p Semaphore,
}

/// The chunks of a part of a file.
#[derive(Default, PartialEq)]
struct ChunkList {
    /// Each chunk's span in the file, and its checksum.
    chunks: Vec<(FileSpan, Digest)>,
    /// True if the list stops early, at an extent that uses only a part of a chunk.
    is_partial: bool,
}

/// A file reader with a buffer, which holds either a hole or bytes.
struct Cursor {
    reader: FileReader,
    /// The remaining length of the current hole.
    zeros: u64,
    /// The bytes that were read, but not yet compared.
    bytes: Bytes,
}

impl FilePair<'_> {
    /// Returns true if the files have equal contents, judging by chunk checksums where possible.
    pub async fn has_equal_content(&self) -> Result<bool, MirrorError> {
        let FilePair { trees, files, .. } = self;
        let size = files.source.size;
        let mut offset = 0;

        while offset < size {
            let rest = FileSpan::from(offset..size);
            let pages = at_both(
                trees.source.extents_page(files.source.revision(), rest),
                trees.target.extents_page(files.target.revision(), rest),
            )
            .await?;

            let window = next_window(&pages);
            let chunks = at_both(
                list_chunks(trees.source, files.source, &pages.source.extents, window),
                list_chunks(trees.target, files.target, &pages.target.extents, window),
            )
            .await?;

            // Read the bytes if the checksums differ, because equal bytes may be cut into different
            // chunks.
            let has_equal_checksums = !chunks.source.is_partial && chunks.source == chunks.target;
            if !has_equal_checksums && !self.has_equal_bytes(window).await? {
                return Ok(false);
            }
            offset = window.end();
        }

        Ok(true)
    }

    /// Reads a span of both files, and compares it. A hole equals zeros.
    pub async fn has_equal_bytes(&self, span: FileSpan) -> Result<bool, MirrorError> {
        let bytes_per_reader = span.length.min(CLIENT_IN_FLIGHT_BYTES as u64) as u32;
        let _permit = self.memory.acquire_many(2 * bytes_per_reader).await;
        let mut source = Cursor::new(self.trees.source, self.files.source, span);
        let mut target = Cursor::new(self.trees.target, self.files.target, span);

        loop {
            let lengths = at_both(source.fill(), target.fill()).await?;
            let length = lengths.source.min(lengths.target);
            if length == 0 {
                return Ok(lengths.source == lengths.target);
            }

            // `None` means that the file has a hole here.
            let is_equal = match (source.take(length), target.take(length)) {
                (Some(source_bytes), Some(target_bytes)) => source_bytes == target_bytes,
                (Some(bytes), None) | (None, Some(bytes)) => bytes.iter().all(|byte| *byte == 0),
                (None, None) => true,
            };
            if !is_equal {
                return Ok(false);
            }
        }
    }
}

/// Chooses the span to compare next, within the part of the files that both pages cover.
fn next_window(pages: &Sides<ExtentList>) -> FileSpan {
    // Skip to the first data in either file, because a sparse file can have very many empty
    // windows.
    let pages_end = pages.source.end.min(pages.target.end);
    let data_start =
        |page: &ExtentList| page.extents.first().map_or(pages_end, |extent| extent.offset);
    let start = data_start(&pages.source).min(data_start(&pages.target)).min(pages_end);

    let next_boundary = (start - start % WINDOW_BYTES).saturating_add(WINDOW_BYTES);
    FileSpan::from(start..pages_end.min(next_boundary))
}

/// Lists the span and checksum of each chunk that a file's `extents` have in `window`.
///
/// Stops early, and sets `is_partial`, at an extent that uses only a part of a chunk.
async fn list_chunks(
    tree: &Tree,
    file: &FileInfo,
    extents: &[Extent],
    window: FileSpan,
) -> Result<ChunkList, ClientError> {
    let mut list = ChunkList::default();
    let window_end = window.end();
    let extents = &extents[..extents.partition_point(|extent| extent.offset < window_end)];
    let mut locator = BlobLocator::new(&tree.client, file.inode, extents.iter().map(blob_of));

    for extent in extents {
        let chunk_bytes = u64::from(extent.chunk_size.bytes());
        let mut blob_offset = extent.from;
        let blob_end = extent.from + extent.length.min(window_end - extent.offset);

        // A chunk's checksum is useful only if the file uses the whole chunk.
        let starts_at_boundary = blob_offset.is_multiple_of(chunk_bytes);
        let ends_at_boundary = blob_end.is_multiple_of(chunk_bytes) || blob_end == extent.blob_size;
        if !starts_at_boundary || !ends_at_boundary {
            return Ok(ChunkList { is_partial: true, ..list });
        }

        while blob_offset < blob_end {
            let index = ChunkIndex((blob_offset / chunk_bytes) as u32);
            let checksum = locator.checksum(blob_of(extent), index).await?;
            // The leader conceals the checksums of a blob with overwritten bytes.
            list.is_partial |= checksum == Digest::UNKNOWN;

            let offset = extent.offset + blob_offset - extent.from;
            let length = chunk_bytes.min(blob_end - blob_offset);
            list.chunks.push((FileSpan { offset, length }, checksum));
            blob_offset += length;
        }
    }

    Ok(list)
}

impl Cursor {
    fn new(tree: &Tree, file: &FileInfo, span: FileSpan) -> Cursor {
        let client = Arc::clone(&tree.client);
        let file = FileRevision::new(file.clone());
        let reader = FileReader::new(
            client,
            file,
            GroupPage::default(),
            vec![span],
            &DownloadRequest::default(),
        );
        Cursor { reader, zeros: 0, bytes: Bytes::new() }
    }

    /// Refills the buffer if it is empty. Returns its length, which is 0 only at the end.
    async fn fill(&mut self) -> Result<u64, ClientError> {
        if self.zeros == 0 && !self.bytes.has_remaining() {
            self.zeros = self.reader.skip_hole().await?;
            if self.zeros == 0 {
                self.bytes = self.reader.next().await?.unwrap_or_default();
            }
        }

        // The buffer holds either a hole (`zeros`) or bytes, so one of the two lengths is 0.
        Ok(self.zeros.max(self.bytes.len() as u64))
    }

    /// Takes `length` bytes from the buffer. Returns `None` if they are in a hole.
    fn take(&mut self, length: u64) -> Option<Bytes> {
        if self.zeros > 0 {
            self.zeros = self.zeros.saturating_sub(length);
            None
        } else {
            Some(self.bytes.split_to(length as usize))
        }
    }
}
