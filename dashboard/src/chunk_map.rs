//! Finds the storage nodes that hold a part of a file. The work is bounded, whatever the size of the file.

use dfs_client::report::words::chunk_range;
use dfs_client::{Client, ClientError, FileInfo};
use dfs_core::id::{BlobNumber, ChunkIndex, NodeId};
use dfs_core::limit::{CHUNKS_PER_GROUP, LOCATE_PAGE_MAX};
use dfs_core::repair::ChunkExplanation;
use dfs_core::wire::metadata::{Extent, GroupLocations};
use std::ops::Range;

/// Maximum number of chunks in a map.
const CHUNKS_MAX: u64 = 256;
/// Maximum number of extents in a map. Each costs two requests.
const EXTENTS_MAX: usize = 16;

const _: () = assert!(CHUNKS_MAX < (LOCATE_PAGE_MAX as u64 - 1) * CHUNKS_PER_GROUP as u64, "one page of locations");

/// A part of a file, with the replicas of its chunks.
pub struct ChunkMap {
    pub file: FileInfo,
    /// The bytes of the file that the map covers.
    pub bytes: Range<u64>,
    /// In file order.
    pub chunks: Vec<MappedChunk>,
    /// The chunk of the map that is in the worst state.
    pub worst: Option<ChunkExplanation>,
}

/// A chunk and the nodes that have a replica of it.
pub struct MappedChunk {
    pub blob: BlobNumber,
    pub index: ChunkIndex,
    /// The offset in the file from which the file uses the chunk.
    pub offset: u64,
    pub holders: Vec<NodeId>,
    /// The nodes whose replica is damaged or missing.
    pub damaged: Vec<NodeId>,
    /// Its group, if that has parity.
    pub coded: Option<GroupLocations>,
}

impl ChunkMap {
    /// Maps the chunks of a file from the byte `from` on.
    pub async fn fetch(client: &Client, file: FileInfo, from: u64) -> Result<ChunkMap, ClientError> {
        let from = from.min(file.size);
        let page = client.tree().extents_page(file.revision(), (from..u64::MAX).into()).await?;
        let (extents, cut) = first_extents(page.extents);
        let (mut chunks, mut ranges) = (Vec::new(), Vec::new());
        for extent in &extents {
            let range = chunk_range(extent);
            let located = client.tree().locate_page(file.inode, extent.blob, range.first.group()).await?;
            chunks.extend(chunks_of(extent, &located.groups));
            ranges.push(range);
        }
        let worst = client.admin().explain(ranges).await?;
        Ok(ChunkMap { bytes: from..cut.unwrap_or(page.end).min(file.size), file, chunks, worst })
    }
}

/// Returns as much of these extents as fits in a map, and the offset of the first byte that does not fit.
fn first_extents(all: Vec<Extent>) -> (Vec<Extent>, Option<u64>) {
    let (mut taken, mut room) = (Vec::new(), CHUNKS_MAX);
    for extent in all {
        if room == 0 || taken.len() == EXTENTS_MAX {
            return (taken, Some(extent.offset));
        }
        let size = u64::from(extent.chunk_size.bytes());
        let length = extent.length.min(room * size - extent.from % size);
        room -= (extent.from % size + length).div_ceil(size);
        taken.push(Extent { length, ..extent });
        if length < extent.length {
            return (taken, Some(extent.offset + length));
        }
    }
    (taken, None)
}

/// Returns the chunks of these groups that the extent uses.
fn chunks_of(extent: &Extent, groups: &[GroupLocations]) -> Vec<MappedChunk> {
    let (range, size) = (chunk_range(extent), u64::from(extent.chunk_size.bytes()));
    let slots = groups.iter().flat_map(|group| (0..CHUNKS_PER_GROUP).map(move |slot| (group, slot)));
    let used = slots.filter(|(group, slot)| (range.first..=range.last).contains(&group.group.chunk(*slot)));
    let mapped = used.map(|(group, slot)| {
        let (index, holders) = (group.group.chunk(slot), group.holders.iter());
        MappedChunk {
            blob: extent.blob,
            index,
            offset: extent.offset + (u64::from(index.0) * size).saturating_sub(extent.from),
            holders: holders.clone().filter(|holder| holder.held.has(slot)).map(|holder| holder.node).collect(),
            damaged: holders.filter(|holder| holder.bad.has(slot)).map(|holder| holder.node).collect(),
            coded: group.parity.is_some().then(|| group.clone()),
        }
    });
    mapped.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_core::unit::ChunkSize;

    const CHUNK: u64 = 4 << 20;

    fn extent(offset: u64, from: u64, length: u64) -> Extent {
        Extent { offset, blob: BlobNumber(1), blob_size: 1 << 40, chunk_size: ChunkSize::default(), from, length }
    }

    #[test]
    fn a_map_ends_after_a_bounded_number_of_chunks_and_extents() {
        let end = CHUNKS_MAX * CHUNK;
        assert_eq!(first_extents(vec![extent(0, 0, end)]), (vec![extent(0, 0, end)], None));
        assert_eq!(first_extents(vec![extent(0, 5, 1 << 39)]), (vec![extent(0, 5, end - 5)], Some(end - 5)));
        assert_eq!(first_extents(vec![extent(0, 0, end - 1), extent(end, 0, 1)]).1, Some(end));
        let (taken, cut) = first_extents((0..100).map(|offset| extent(offset, 0, 1)).collect());
        assert_eq!((taken.len(), cut), (EXTENTS_MAX, Some(EXTENTS_MAX as u64)));
    }
}
