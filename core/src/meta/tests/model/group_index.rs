//! The indexes of groups, computed from all chunks.

use super::blob::{Chunk, Upload};
use super::*;

type Groups = BTreeSet<(BlobNumber, u32)>;

impl Model {
    /// Returns the group of each chunk.
    fn grouped<'m>(&'m self) -> impl Iterator<Item = ((BlobNumber, u32), &'m Chunk)> {
        let of = |(blob, upload): (&BlobNumber, &'m Upload)| {
            let blob = *blob;
            upload.chunks.iter().map(move |(index, chunk)| ((blob, index / 16), chunk))
        };
        self.uploads.iter().flat_map(of)
    }

    /// Returns the groups that a node has copies of.
    pub fn placed_on(&self, node: NodeId) -> Groups {
        self.grouped()
            .filter(|(_, chunk)| chunk.holders.contains(&node) || chunk.bad == Some(node))
            .map(|(group, _)| group)
            .collect()
    }

    /// Returns the groups with missing copies, and the others in which repair has checked only some copies of a chunk.
    pub fn needing_repair(&self) -> (Groups, Groups) {
        let groups = |holds: fn(&Chunk) -> bool| -> Groups {
            self.grouped().filter(|(_, chunk)| holds(chunk)).map(|(group, _)| group).collect()
        };
        let few = groups(|chunk| chunk.holders.len() < 3);
        let unchecked =
            groups(|chunk| !chunk.verified.is_empty() && chunk.verified != chunk.holders || chunk.holders.len() > 3);
        (few.clone(), &unchecked - &few)
    }
}
