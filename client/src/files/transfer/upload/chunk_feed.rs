//! Delivers the chunks of a source in order, and finds out which of them an interrupted upload has
//! already stored.

use super::chunker::{Chunk, Chunker};
use super::resume_state::{self, InterruptedUpload, ResumeState};
use crate::files::connection::ClientContext;
use crate::files::error::ClientError;
use crate::files::source::Source;
use dfs_core::types::id::{ChunkIndex, Epoch, GroupIndex};
use dfs_core::wire::metadata::UploadGroup;
use std::collections::VecDeque;
use std::sync::Arc;

/// The next chunk of an upload, and whether an interrupted upload has already stored it.
#[derive(Debug)]
pub(super) enum NextChunk {
    /// The chunk is not stored yet and must be sent.
    Missing(Chunk),
    /// The chunk is already stored with the same bytes. The number is its length in bytes.
    Stored(ChunkIndex, u32),
    /// The chunk is stored with different bytes, under this epoch, and must be sent again.
    Differs(Chunk, Epoch),
}

/// Delivers the chunks of one upload in order.
pub(super) struct ChunkFeed<'a, S> {
    chunker: Chunker<S>,
    resume_state: Arc<ResumeState>,
    /// The first chunk of the file, which was read before the upload was created.
    first: Option<Chunk>,
    /// The checksums of the interrupted upload's chunks, if this upload resumes one.
    stored: Option<StoredChecksums<'a>>,
}

impl<'a, S: Source> ChunkFeed<'a, S> {
    /// Creates a feed that delivers `first`, and then the remaining chunks of `chunker`.
    pub(super) fn new(
        chunker: Chunker<S>,
        resume_state: Arc<ResumeState>,
        first: Chunk,
        stored: Option<StoredChecksums<'a>>,
    ) -> ChunkFeed<'a, S> {
        ChunkFeed { chunker, resume_state, first: Some(first), stored }
    }

    /// Returns the number of bytes read from the source so far. At the end, this is the size of the
    /// file.
    pub(super) fn bytes_read(&self) -> u64 {
        self.chunker.bytes_read()
    }

    /// Returns the next chunk once there is memory for it, or `None` at the end of the source.
    pub(super) async fn next(&mut self) -> Result<Option<NextChunk>, ClientError> {
        let next = match self.first.take() {
            Some(first) => Some(first),
            None => self.chunker.next().await?,
        };
        let Some(chunk) = next else { return Ok(None) };

        // If an interrupted upload stored this chunk, compare it with the recorded checksum.
        // Otherwise it must be sent.
        let group = match &mut self.stored {
            Some(checksums) if self.resume_state.has(chunk.index) => {
                checksums.group(chunk.index.group()).await?
            }
            _ => return Ok(Some(NextChunk::Missing(chunk))),
        };

        let is_unchanged = group
            .chunks
            .iter()
            .any(|record| record.index == chunk.index && record.checksum == chunk.sums.checksum());
        if is_unchanged {
            Ok(Some(NextChunk::Stored(chunk.index, chunk.sums.length)))
        } else {
            Ok(Some(NextChunk::Differs(chunk, group.placement.epoch)))
        }
    }
}

/// Requests the checksums of an interrupted upload's chunks, one page at a time.
///
/// Each page is requested before any of its chunks is sent.
pub(super) struct StoredChecksums<'a> {
    client: &'a ClientContext,
    interrupted: InterruptedUpload<'a>,
    groups: u32,
    page: VecDeque<UploadGroup>,
}

impl<'a> StoredChecksums<'a> {
    /// Prepares to request the checksums of the first `groups` groups. Sends no request yet.
    pub(super) fn new(
        client: &'a ClientContext,
        interrupted: InterruptedUpload<'a>,
        groups: u32,
    ) -> StoredChecksums<'a> {
        StoredChecksums { client, interrupted, groups, page: VecDeque::new() }
    }

    /// Returns the stored chunks of one group. Groups must be requested in ascending order.
    async fn group(&mut self, index: GroupIndex) -> Result<&UploadGroup, ClientError> {
        // Drop the cached groups before `index`, and fetch the next page if none is left.
        while self.page.front().is_some_and(|group| group.placement.group < index) {
            self.page.pop_front();
        }

        if self.page.is_empty() {
            let remaining_groups = self.groups.saturating_sub(index.0).max(1);
            self.page =
                resume_state::locate(self.client, &self.interrupted, index, remaining_groups)
                    .await?
                    .into();
        }

        let group = self.page.front().filter(|group| group.placement.group == index);
        group.ok_or(ClientError::InvalidReply(
            "a page of an upload does not match the requested groups",
        ))
    }
}
