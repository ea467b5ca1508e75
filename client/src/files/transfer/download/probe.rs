//! Checks that a stored file is still readable, without downloading it.

use super::fetch::fetch_part;
use super::locations::Locations;
use super::revision::FileRevision;
use super::segment::{Segment, chunk_index, segments};
use super::target::{IfUnreadable, ReadTarget};
use crate::files::connection::ClientContext;
use crate::files::error::ClientError;
use crate::files::transfer::memory::MemoryBudget;
use dfs_core::limit::CHUNKS_PER_GROUP;
use dfs_core::types::range::{ChunkSpan, FileSpan};
use dfs_core::wire::metadata::FileInfo;
use futures_util::future::try_join_all;

/// Implements [`Client::is_readable`](crate::Client::is_readable).
pub(crate) async fn is_readable(
    client: &ClientContext,
    file: &FileInfo,
) -> Result<bool, ClientError> {
    let inode = file.inode;
    let extents = FileRevision::new(file.clone()).all_extents(client).await?;
    let budget = MemoryBudget::new(file.chunk_size, 1);
    let group_of = |part: &ChunkSpan| part.index / u64::from(CHUNKS_PER_GROUP);

    for segment in segments(&extents, FileSpan::from(0..file.size)) {
        let Segment::Uploaded { blob, blob_size, chunk_size, span } = segment else { continue };
        let parts: Vec<ChunkSpan> = span.parts(chunk_size).collect();

        for parts in parts.chunk_by(|one, other| group_of(one) == group_of(other)) {
            let group = chunk_index(parts[0].index)?.group();
            let locations = Locations::of(client, inode, blob, group, 1).await?;

            // Locations show damage, but not which nodes are gone. So read a byte of each chunk.
            let mut reads = Vec::new();
            for part in parts {
                let index = chunk_index(part.index)?;
                if !locations.is_intact(index) {
                    return Ok(false);
                }

                let chunk_length = chunk_size.chunk_length(blob_size, part.index);
                let part = ChunkSpan { length: 1, ..*part };
                let target = ReadTarget { inode, blob, index, chunk_length, part };
                reads.push(fetch_part(client, target, &locations, &budget, &IfUnreadable::Fail));
            }

            match try_join_all(reads).await {
                Err(ClientError::ChunkUnreadable { .. }) => return Ok(false),
                result => result?,
            };
        }
    }
    Ok(true)
}
