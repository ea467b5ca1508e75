//! Lets small extents in the same block share one read.
//!
//! Storage nodes send only whole blocks, so each extent would otherwise fetch the block again.

use super::fetch::ReadTarget;
use bytes::Bytes;
use dfs_core::id::BlobNumber;
use dfs_core::limit::BLOCK_BYTES;
use dfs_core::range::ChunkSpan;
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::OnceCell;

/// Number of blocks that one download keeps.
const BLOCKS_MAX: usize = 4;

/// The bytes of a block, once one of its readers has fetched them.
pub(super) type SharedBlock = Arc<OnceCell<Bytes>>;

/// The blocks that a download used most recently, the newest at the back.
#[derive(Default)]
pub(super) struct RecentBlocks(VecDeque<((BlobNumber, ChunkSpan), SharedBlock)>);

impl RecentBlocks {
    /// Returns the shared block that contains `target`, and marks it as the newest.
    ///
    /// Returns `None` if `target` covers a whole block or spans several.
    pub(super) fn share(&mut self, target: &ReadTarget) -> Option<SharedBlock> {
        let blocks = target.blocks();
        if blocks.length > BLOCK_BYTES || blocks == target.part {
            return None;
        }

        // Take the block out of the LRU list, or create an empty one, and append it as the newest.
        let key = (target.blob, blocks);
        let entry = self
            .0
            .iter()
            .position(|(other, _)| *other == key)
            .and_then(|index| self.0.remove(index));
        let block = entry.map(|(_, block)| block).unwrap_or_default();

        if self.0.len() == BLOCKS_MAX {
            self.0.pop_front();
        }
        self.0.push_back((key, Arc::clone(&block)));
        Some(block)
    }
}

/// Reads `target` with `fetch`, through the shared `block` if there is one.
///
/// The first reader of a shared block fetches all of it, and the others reuse these bytes.
pub(super) async fn read<E, F: Future<Output = Result<Bytes, E>>>(
    target: ReadTarget,
    block: Option<SharedBlock>,
    fetch: impl FnOnce(ReadTarget) -> F,
) -> Result<Bytes, E> {
    let Some(block) = block else { return fetch(target).await };

    let block_span = target.blocks();
    let bytes = block
        .get_or_try_init(|| Box::pin(fetch(ReadTarget { part: block_span, ..target })))
        .await?;
    let start = (target.part.offset - block_span.offset) as usize;
    Ok(bytes.slice(start..start + target.part.length as usize))
}
