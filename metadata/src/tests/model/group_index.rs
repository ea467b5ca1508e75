//! The model of the group indexes, computed from all chunks.

use super::blob::{Chunk, Upload};
use super::*;

type Groups = BTreeSet<(BlobNumber, u32)>;

impl Model {
    /// Returns every chunk together with its group.
    fn grouped<'m>(&'m self) -> impl Iterator<Item = ((BlobNumber, u32), &'m Chunk)> {
        let chunks_of = |(blob, upload): (&BlobNumber, &'m Upload)| {
            let blob = *blob;
            upload.chunks.iter().map(move |(index, chunk)| ((blob, index / 16), chunk))
        };
        self.uploads.iter().flat_map(chunks_of)
    }

    /// Returns the groups with a replica on this node, including bad replicas.
    pub fn placed_on(&self, node: NodeId) -> Groups {
        self.grouped()
            .filter(|(_, chunk)| chunk.holders.contains(&node) || chunk.bad.contains(&node))
            .map(|(group, _)| group)
            .collect()
    }

    /// Returns the groups that lack replicas, and the other groups with partly verified or surplus
    /// replicas.
    pub fn needing_repair(&self) -> (Groups, Groups) {
        let groups = |predicate: fn(&Chunk) -> bool| -> Groups {
            self.grouped().filter(|(_, chunk)| predicate(chunk)).map(|(group, _)| group).collect()
        };

        let needing_replicas = groups(|chunk| chunk.holders.len() < 3);
        let needing_checks = groups(|chunk| {
            let is_partly_verified = !chunk.verified.is_empty() && chunk.verified != chunk.holders;
            is_partly_verified || chunk.holders.len() > 3
        });

        let needing_only_checks = &needing_checks - &needing_replicas;
        (needing_replicas, needing_only_checks)
    }
}
