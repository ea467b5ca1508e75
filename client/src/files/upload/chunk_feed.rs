//! Delivers the chunks of a source in order, and finds out which of them an interrupted upload has already stored.

use super::chunker::{Chunk, Chunker};
use super::resume_state::{self, InterruptedUpload, ResumeState};
use crate::files::context::ClientContext;
use crate::files::error::ClientError;
use crate::files::source::Source;
use dfs_core::id::{ChunkIndex, Epoch, GroupIndex};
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
    /// The chunk is stored with other bytes and must be sent again. The epoch is that of the interrupted upload: the
    /// number of its choice of storage nodes.
    Differs(Chunk, Epoch),
}

/// Delivers the chunks of one upload in order.
pub(super) struct ChunkFeed<'a, S> {
    chunker: Chunker<S>,
    resume_state: Arc<ResumeState>,
    /// The first chunk of the file, which was read before the upload was created.
    first: Option<Chunk>,
    /// The checksums of what an interrupted upload has stored. `None` if this upload resumes none.
    stored: Option<StoredChecksums<'a>>,
}

impl<'a, S: Source> ChunkFeed<'a, S> {
    /// Creates a feed. `first` is the first chunk, which `chunker` has already delivered. `stored` has the checksums of
    /// the interrupted upload that this one resumes.
    pub(super) fn new(
        chunker: Chunker<S>,
        resume_state: Arc<ResumeState>,
        first: Chunk,
        stored: Option<StoredChecksums<'a>>,
    ) -> ChunkFeed<'a, S> {
        ChunkFeed { chunker, resume_state, first: Some(first), stored }
    }

    /// Returns the number of bytes read from the source so far. At the end, this is the size of the file.
    pub(super) fn given(&self) -> u64 {
        self.chunker.given()
    }

    /// Waits until there is memory for the next chunk, and returns the chunk. Returns `None` at the end of the source.
    pub(super) async fn next(&mut self) -> Result<Option<NextChunk>, ClientError> {
        let next = match self.first.take() {
            Some(first) => Some(first),
            None => self.chunker.next().await?,
        };
        let Some(chunk) = next else { return Ok(None) };
        let Some(stored) = self.stored.as_mut().filter(|_| self.resume_state.has(chunk.index)) else {
            return Ok(Some(NextChunk::Missing(chunk)));
        };
        let group = stored.group(chunk.index.group()).await?;
        let same =
            group.chunks.iter().any(|known| known.index == chunk.index && known.checksum == chunk.sums.checksum());
        Ok(Some(match same {
            true => NextChunk::Stored(chunk.index, chunk.sums.length),
            false => NextChunk::Differs(chunk, group.placement.epoch),
        }))
    }
}

/// Requests the checksums of the chunks that an interrupted upload has stored, one page at a time. Each page is
/// requested before any chunk in the page is sent.
pub(super) struct StoredChecksums<'a> {
    client: &'a ClientContext,
    interrupted: InterruptedUpload<'a>,
    groups: u32,
    page: VecDeque<UploadGroup>,
}

impl<'a> StoredChecksums<'a> {
    /// Prepares to request the checksums of the first `groups` groups of chunks. A group is up to 16 consecutive
    /// chunks. Sends no request yet.
    pub(super) fn new(
        client: &'a ClientContext,
        interrupted: InterruptedUpload<'a>,
        groups: u32,
    ) -> StoredChecksums<'a> {
        StoredChecksums { client, interrupted, groups, page: VecDeque::new() }
    }

    /// Returns the stored chunks of one group of chunks. Callers must request the groups in ascending order.
    async fn group(&mut self, wanted: GroupIndex) -> Result<&UploadGroup, ClientError> {
        while self.page.front().is_some_and(|group| group.placement.group < wanted) {
            self.page.pop_front();
        }
        if self.page.is_empty() {
            let left = self.groups.saturating_sub(wanted.0).max(1);
            self.page = resume_state::locate(self.client, &self.interrupted, wanted, left).await?.into();
        }
        let group = self.page.front().filter(|group| group.placement.group == wanted);
        group.ok_or(ClientError::InvalidReply("a page of an upload has other groups than requested"))
    }
}
