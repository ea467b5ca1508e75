//! Finds the chunks of an interrupted upload that the client need not send again.
//!
//! The metadata contains the chunks that were reported. A chunk can also be durable without a
//! report. To find such chunks, the client asks the storage nodes that are assigned to the group. A
//! chunk is durable if a write quorum ([`crate::placement::quorum`]) has it with the same checksum. If two
//! nodes have different data, the chunk must be sent again.

use crate::limit::CHUNKS_PER_GROUP;
use crate::model::token::CopyProof;
use crate::types::id::{ChunkIndex, NodeId};
use crate::types::mask::ChunkMask;
use crate::types::unit::ChunkSize;
use crate::wire::chunk::{HeldChunk, HeldChunkList};
use crate::wire::metadata::{ChunkReport, UploadGroup};

/// The chunks of a group that are already durable, although the upload of the file was interrupted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupProgress {
    /// The chunks that the client need not send again.
    pub there: ChunkMask,
    /// The durable chunks that still have to be reported to the metadata leader.
    pub reports: Vec<ChunkReport>,
}

/// Returns the chunks that this group has in a file of `size` bytes.
#[must_use]
pub fn chunks_of(group: &UploadGroup, chunk_size: ChunkSize, size: u64) -> ChunkMask {
    let first_chunk = u64::from(group.placement.group.0) * u64::from(CHUNKS_PER_GROUP);
    let chunk_count = chunk_size.chunk_count(size);
    (0..CHUNKS_PER_GROUP)
        .filter(|slot| first_chunk + u64::from(*slot) < chunk_count)
        .fold(ChunkMask::EMPTY, |chunks, slot| chunks.union(ChunkMask::of(slot)))
}

/// Returns the recorded chunks of a group that have the right length for a file of `size` bytes.
#[must_use]
pub fn recorded(group: &UploadGroup, chunk_size: ChunkSize, size: u64) -> ChunkMask {
    let fits =
        |index: ChunkIndex, length| chunk_size.chunk_length(size, u64::from(index.0)) == length;
    let chunks = group.chunks.iter().filter(|chunk| fits(chunk.index, chunk.length));
    chunks.fold(ChunkMask::EMPTY, |mask, chunk| mask.union(ChunkMask::of(chunk.index.slot())))
}

/// Finds the durable chunks of a group.
///
/// A chunk is durable if the metadata records it, or if a write quorum has it with the same
/// checksum. `node_chunks` lists the chunks that each storage node stored in the group's current
/// epoch.
#[must_use]
pub fn group_progress(
    group: &UploadGroup,
    node_chunks: &[(NodeId, HeldChunkList)],
    chunk_size: ChunkSize,
    size: u64,
) -> GroupProgress {
    // `there` is the set of durable chunks. Start with the ones that the metadata records.
    let mut progress =
        GroupProgress { there: recorded(group, chunk_size, size), reports: Vec::new() };
    let is_in_placement =
        |node: NodeId| group.placement.nodes.iter().any(|address| address.node == node);

    // For each remaining chunk, collect its replicas and their proofs from the assigned nodes.
    for slot in chunks_of(group, chunk_size, size).without(progress.there).slots() {
        let index = group.placement.group.chunk(slot);
        let find_chunk_and_proof = |list: &HeldChunkList| {
            let (chunk, proof) =
                list.chunks.iter().zip(&list.proofs).find(|(chunk, _)| chunk.index == index)?;
            Some((*chunk, *proof))
        };
        let replicas: Vec<(NodeId, HeldChunk, CopyProof)> = node_chunks
            .iter()
            .filter(|(node, _)| is_in_placement(*node))
            .filter_map(|(node, list)| {
                find_chunk_and_proof(list).map(|(chunk, proof)| (*node, chunk, proof))
            })
            .collect();

        let Some((_, first, _)) = replicas.first() else { continue };
        let all_agree = replicas.iter().all(|(_, chunk, _)| chunk == first);
        let has_right_length = first.length == chunk_size.chunk_length(size, u64::from(index.0));
        if all_agree
            && has_right_length
            && group
                .placement
                .has_quorum(|node| replicas.iter().any(|(holder, ..)| *holder == node))
        {
            progress.there = progress.there.union(ChunkMask::of(slot));
            let (holders, proofs) = replicas.iter().map(|(node, _, proof)| (*node, *proof)).unzip();
            let HeldChunk { length, checksum, .. } = *first;
            progress.reports.push(ChunkReport { index, length, checksum, holders, proofs });
        }
    }
    progress
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::location::Domains;
    use crate::placement::quorum::WriteQuorum;
    use crate::types::checksum::Digest;
    use crate::types::id::{BlobId, BlobNumber, Epoch, GroupIndex};
    use crate::wire::NodeAddress;
    use crate::wire::metadata::{GroupPlacement, RecordedChunk};

    const CHUNK: u32 = 65_536;

    fn chunk_size() -> ChunkSize {
        ChunkSize::try_from(CHUNK).unwrap()
    }

    /// Returns a group placed on nodes 1 and 2 (one host) and node 3 (another), with a quorum of
    /// two.
    ///
    /// `recorded` has the index and length of each reported chunk.
    fn group(group: u32, recorded: &[(u32, u32)]) -> UploadGroup {
        let address =
            |node| NodeAddress { node: NodeId(node), address: ([127, 0, 0, 1], 7000).into() };
        let nodes = (1..=3).map(address).collect();
        let placement = GroupPlacement {
            blob: BlobId { number: BlobNumber(1), random: 2 },
            group: GroupIndex(group),
            epoch: Epoch(4),
            chunk_size: chunk_size(),
            write_quorum: WriteQuorum::anywhere(2),
            domains: [1, 1, 2].map(|host| Domains([0, 0, host])).to_vec(),
            nodes,
            tokens: Vec::new(),
        };

        let chunk = |(index, length): &(u32, u32)| RecordedChunk {
            index: ChunkIndex(*index),
            epoch: Epoch(3),
            length: *length,
            checksum: Digest([0; 32]),
        };
        UploadGroup { placement, chunks: recorded.iter().map(chunk).collect() }
    }

    /// Returns a chunk on a storage node. Chunks with equal `content` have equal checksums.
    fn held(index: u32, length: u32, content: u8) -> HeldChunk {
        HeldChunk { index: ChunkIndex(index), length, checksum: Digest([content; 32]) }
    }

    #[test]
    fn a_group_has_as_many_chunks_as_the_file_reaches() {
        // The file has 19 chunks, and a group holds 16. `count` returns the chunks in group
        // `index`.
        let size = 18 * u64::from(CHUNK) + 1;
        let count = |index| chunks_of(&group(index, &[]), chunk_size(), size).count();
        assert_eq!([count(0), count(1), count(2)], [16, 3, 0]);
    }

    #[test]
    fn reported_chunks_count_if_their_length_matches_the_source() {
        // The source has two full chunks and one of 7 bytes. The recorded chunks are (index,
        // length), so chunk 1 is too short and chunk 3 is past the end.
        let size = 2 * u64::from(CHUNK) + 7;
        let group = group(0, &[(0, CHUNK), (1, 7), (2, 7), (3, CHUNK)]);

        let progress = group_progress(&group, &[], chunk_size(), size);
        // `there` has the chunks that need not be sent again.
        assert_eq!(progress.there.slots().collect::<Vec<_>>(), [0, 2]);
        assert_eq!(progress.reports, []);
    }

    #[test]
    fn chunks_that_only_one_host_holds_are_sent_again() {
        let mut group = group(0, &[]);
        // The quorum needs one zone, one rack and two hosts.
        group.placement.write_quorum.domains = [1, 1, 2];

        // Each pair is a node and the indexes of its chunks, all full-sized and with equal content.
        // Nodes 1 and 2 share a host, so only chunk 1 is on two hosts.
        let node_chunks = [(1, vec![0, 1]), (2, vec![0]), (3, vec![1])].map(|(node, chunks)| {
            let chunks: Vec<_> = chunks.into_iter().map(|index| held(index, CHUNK, 1)).collect();
            (
                NodeId(node),
                HeldChunkList { proofs: vec![CopyProof::default(); chunks.len()], chunks },
            )
        });

        // Only chunk 1 counts as durable (`there`).
        assert_eq!(
            group_progress(&group, &node_chunks, chunk_size(), 2 * u64::from(CHUNK)).there,
            ChunkMask::of(1)
        );
    }

    /// An unreported chunk need not be sent again if a write quorum has it with one checksum.
    #[test]
    fn chunks_that_a_quorum_holds_with_one_checksum_count_and_are_reported() {
        let size = 40 * u64::from(CHUNK);
        // Group 1 starts at chunk 16, which is already recorded. `held` takes a chunk's index,
        // length and content.
        let group = group(1, &[(16, CHUNK)]);
        let node_chunks = [
            (
                NodeId(1),
                vec![
                    held(16, CHUNK, 9),
                    held(17, CHUNK, 1),
                    held(18, CHUNK, 1),
                    held(19, CHUNK, 1),
                ],
            ),
            (
                NodeId(2),
                vec![held(17, CHUNK, 1), held(19, CHUNK, 2), held(20, CHUNK, 1), held(21, 5, 1)],
            ),
            (NodeId(3), vec![held(17, CHUNK, 1), held(19, CHUNK, 1), held(21, 5, 1)]),
            // This node is not in the placement.
            (NodeId(4), vec![held(18, CHUNK, 1), held(20, CHUNK, 1)]),
        ]
        .map(|(node, chunks)| {
            (node, HeldChunkList { proofs: vec![CopyProof::default(); chunks.len()], chunks })
        });

        let progress = group_progress(&group, &node_chunks, chunk_size(), size);

        // Only chunks 16 and 17 (slots 0 and 1) count. Chunks 18 and 20 have one replica, chunk 19
        // has replicas with different data, and chunk 21 is too short.
        assert_eq!(progress.there.slots().collect::<Vec<_>>(), [0, 1]);
        assert_eq!(progress.reports.len(), 1);
        assert_eq!(
            (progress.reports[0].index, progress.reports[0].length),
            (ChunkIndex(17), CHUNK)
        );
        assert_eq!(progress.reports[0].holders, [NodeId(1), NodeId(2), NodeId(3)]);
    }
}
