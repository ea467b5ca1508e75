//! Finds the storage nodes that hold a part of a file. The work is bounded, whatever the size of
//! the file.

use dfs_client::report::words::chunk_range;
use dfs_client::{Client, ClientError, FileInfo};
use dfs_core::limit::{CHUNKS_PER_GROUP, LOCATE_PAGE_MAX};
use dfs_core::types::id::{BlobNumber, ChunkIndex, NodeId};
use dfs_core::wire::metadata::{ChunkExplanation, Extent, GroupLocations};
use std::ops::Range;

/// Maximum number of chunks that a file's page shows at a time.
const CHUNKS_MAX: u64 = 256;
/// Maximum number of extents that a file's page shows at a time. Each costs two requests.
const EXTENTS_MAX: usize = 16;

const _: () = assert!(
    CHUNKS_MAX < (LOCATE_PAGE_MAX as u64 - 1) * CHUNKS_PER_GROUP as u64,
    "one page of locations"
);

/// A part of a file, with the replicas of its chunks.
pub struct ChunkMap {
    pub file: FileInfo,
    /// The bytes of the file that the map covers.
    pub bytes: Range<u64>,
    /// The chunks of those bytes, in file order.
    pub chunks: Vec<MappedChunk>,
    /// The chunk of the map that is in the worst state.
    pub worst: Option<ChunkExplanation>,
}

/// A chunk and the nodes that have a replica of it.
pub struct MappedChunk {
    pub blob: BlobNumber,
    pub index: ChunkIndex,
    /// The file offset of the first byte that comes from this chunk.
    pub offset: u64,
    pub holders: Vec<NodeId>,
    /// The nodes whose replica is damaged or missing.
    pub damaged: Vec<NodeId>,
    /// The chunk's group, if that group is erasure coded.
    pub coded: Option<GroupLocations>,
}

impl ChunkMap {
    /// Finds the nodes that hold a file's chunks, for a bounded range that starts at byte `from`.
    pub async fn fetch(
        client: &Client,
        file: FileInfo,
        from: u64,
    ) -> Result<ChunkMap, ClientError> {
        let from = from.min(file.size);
        let page = client.tree().extents_page(file.revision(), (from..u64::MAX).into()).await?;
        let (extents, cutoff) = first_extents(page.extents);

        let mut chunks = Vec::new();
        let mut ranges = Vec::new();
        for extent in &extents {
            let range = chunk_range(extent);
            let locations =
                client.tree().locate_page(file.inode, extent.blob, range.first.group()).await?;
            chunks.extend(chunks_of(extent, &locations.groups));
            ranges.push(range);
        }

        // Ask the leader to explain the least healthy of these chunks.
        let worst = client.admin().explain(ranges).await?;
        let end = cutoff.unwrap_or(page.end).min(file.size);
        Ok(ChunkMap { bytes: from..end, file, chunks, worst })
    }
}

/// Returns the leading extents, up to [`EXTENTS_MAX`] and [`CHUNKS_MAX`]. The last may be
/// shortened.
///
/// Also returns the file offset of the first byte that does not fit, if there is one.
fn first_extents(extents: Vec<Extent>) -> (Vec<Extent>, Option<u64>) {
    let mut selection = Vec::new();
    let mut chunks_left = CHUNKS_MAX;

    for extent in extents {
        if chunks_left == 0 || selection.len() == EXTENTS_MAX {
            return (selection, Some(extent.offset));
        }

        // Cut the extent to the remaining number of chunks. `extent.from` is its offset in the
        // blob, which may be in the middle of a chunk.
        let chunk_size = u64::from(extent.chunk_size.bytes());
        let offset_in_chunk = extent.from % chunk_size;
        let length = extent.length.min(chunks_left * chunk_size - offset_in_chunk);
        chunks_left -= (offset_in_chunk + length).div_ceil(chunk_size);

        selection.push(Extent { length, ..extent });
        if length < extent.length {
            return (selection, Some(extent.offset + length));
        }
    }

    (selection, None)
}

/// Returns the chunks that `extent` uses, with their file offsets and storage nodes.
///
/// Each group describes up to 16 consecutive chunks, and a slot is a position in a group.
fn chunks_of(extent: &Extent, groups: &[GroupLocations]) -> Vec<MappedChunk> {
    let range = chunk_range(extent);
    let chunk_size = u64::from(extent.chunk_size.bytes());

    let mut chunks = Vec::new();
    for group in groups {
        for slot in 0..CHUNKS_PER_GROUP {
            let index = group.group.chunk(slot);
            if !(range.first..=range.last).contains(&index) {
                continue;
            }

            let holders = &group.holders;
            chunks.push(MappedChunk {
                blob: extent.blob,
                index,
                // Convert the chunk's blob offset to a file offset. The extent starts at
                // `extent.from` in the blob.
                offset: extent.offset
                    + (u64::from(index.0) * chunk_size).saturating_sub(extent.from),
                holders: holders
                    .iter()
                    .filter(|holder| holder.held.has(slot))
                    .map(|holder| holder.node)
                    .collect(),
                damaged: holders
                    .iter()
                    .filter(|holder| holder.bad.has(slot))
                    .map(|holder| holder.node)
                    .collect(),
                coded: if group.parity.is_some() { Some(group.clone()) } else { None },
            });
        }
    }
    chunks
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_core::types::unit::ChunkSize;

    const CHUNK: u64 = 4 << 20;

    /// Returns an extent at the file offset `offset`, whose bytes start at `from` in their blob.
    fn extent(offset: u64, from: u64, length: u64) -> Extent {
        Extent {
            offset,
            blob: BlobNumber(1),
            blob_size: 1 << 40,
            chunk_size: ChunkSize::default(),
            from,
            length,
        }
    }

    #[test]
    fn a_map_ends_after_a_bounded_number_of_chunks_and_extents() {
        // `extent` takes the file offset, the blob offset and the length. Exactly `CHUNKS_MAX`
        // chunks fit.
        let end = CHUNKS_MAX * CHUNK;
        assert_eq!(first_extents(vec![extent(0, 0, end)]), (vec![extent(0, 0, end)], None));

        // A longer extent is cut at a chunk boundary, and an extent beyond the limit is left out.
        assert_eq!(
            first_extents(vec![extent(0, 5, 1 << 39)]),
            (vec![extent(0, 5, end - 5)], Some(end - 5))
        );
        assert_eq!(first_extents(vec![extent(0, 0, end - 1), extent(end, 0, 1)]).1, Some(end));

        // Of 100 extents of one byte, only `EXTENTS_MAX` fit.
        let (extents, cutoff) =
            first_extents((0..100).map(|offset| extent(offset, 0, 1)).collect());
        assert_eq!((extents.len(), cutoff), (EXTENTS_MAX, Some(EXTENTS_MAX as u64)));
    }
}
