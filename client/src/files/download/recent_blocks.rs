//! Lets small extents that are in the same block share one read. Storage nodes send only whole blocks.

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

/// The blocks that a download has needed last, the latest at the back.
#[derive(Default)]
pub(super) struct RecentBlocks(VecDeque<((BlobNumber, ChunkSpan), SharedBlock)>);

impl RecentBlocks {
    /// Returns the block that has `target`, if that is only a part of one block.
    pub(super) fn share(&mut self, target: &ReadTarget) -> Option<SharedBlock> {
        let key = (target.blob, target.blocks());
        if key.1.length > BLOCK_BYTES || key.1 == target.part {
            return None;
        }
        let known = self.0.iter().position(|(other, _)| *other == key).and_then(|index| self.0.remove(index));
        let block = known.map(|(_, block)| block).unwrap_or_default();
        if self.0.len() == BLOCKS_MAX {
            self.0.pop_front();
        }
        self.0.push_back((key, Arc::clone(&block)));
        Some(block)
    }
}

/// Returns the bytes of `target`. `fetch` reads them, or the whole `block` unless another reader has done so.
pub(super) async fn read<E, F: Future<Output = Result<Bytes, E>>>(
    target: ReadTarget,
    block: Option<SharedBlock>,
    fetch: impl FnOnce(ReadTarget) -> F,
) -> Result<Bytes, E> {
    let Some(block) = block else { return fetch(target).await };
    let whole = target.blocks();
    let bytes = block.get_or_try_init(|| Box::pin(fetch(ReadTarget { part: whole, ..target }))).await?;
    let start = (target.part.offset - whole.offset) as usize;
    Ok(bytes.slice(start..start + target.part.length as usize))
}
