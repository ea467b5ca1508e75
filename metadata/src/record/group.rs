//! The record of a chunk group: its assigned storage nodes, its checksums and its replicas.
//!
//! A *placement* is the list of storage nodes that are assigned to the group. When other nodes are
//! assigned, the group gets a new placement with a higher *epoch*. Older placements are kept while
//! they have chunks. If such a chunk is written again, it moves to the current placement, and its
//! old replicas no longer count. Sets of chunks are bit masks over the positions in the group.
//!
//! A damaged replica is marked *bad*: it does not count, but readers and repair still use its
//! intact blocks. It counts again if its node reads it back intact, and it is dropped once the
//! chunk gets a new replica. A missing replica is marked bad only if it is the chunk's last one,
//! and otherwise removed.

use crate::table::Record;
use dfs_core::placement::erasure::Coding;
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{Epoch, Incarnation, NodeId};
use dfs_core::types::mask::ChunkMask;
use serde::{Deserialize, Serialize};

/// The record of a group of up to 16 consecutive chunks of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupRecord {
    /// The group's placements, ordered by epoch. The last one is current. Older ones are kept
    /// while they have chunks.
    placements: Vec<Placement>,
    /// The checksums of the reported chunks, ordered by position.
    checksums: Vec<Digest>,
    /// The replicas on each node, in the order in which the nodes were first reported.
    holders: Vec<NodeCopies>,
    /// True once a storage node was allowed to delete a surplus replica. Late upload reports are
    /// then ignored, because they could name the deleted replica.
    closed: bool,
    /// The erasure coding state. A data group and its parity group store the same value.
    pub coding: Option<Coding>,
}

/// The storage nodes that are assigned to a group of chunks in one epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// The epoch of this placement. It increases when other storage nodes are assigned to the
    /// group.
    pub epoch: Epoch,
    /// The assigned storage nodes. The chunk at position *i* of the group is sent to
    /// `nodes[i % nodes.len()]`, its primary, which forwards it to the others.
    pub nodes: Vec<PlacedNode>,
    /// The reported chunks that were written in this epoch.
    pub chunks: ChunkMask,
}

/// A storage node that is assigned to a group, and the generation that the node had at that time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacedNode {
    /// The id of the storage node.
    pub node: NodeId,
    /// The generation of the node's store (data directory). It increases when the node registers
    /// with another store.
    pub generation: u32,
}

/// The replicas of a group's chunks on one storage node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredCopies", into = "StoredCopies")]
pub struct NodeCopies {
    /// The storage node that holds the replicas.
    pub node: NodeId,
    /// The generation of the store (data directory) that holds the replicas.
    pub generation: u32,
    /// The chunks that have a replica on the node.
    pub held: ChunkMask,
    /// The chunks whose replica on this node is damaged or missing. Disjoint from `held`.
    pub bad: ChunkMask,
    /// The chunks that the node checked during the incarnation `verified_in`. The check passed for
    /// chunks in `held`, and failed for chunks in `bad`. Read this field through
    /// [`NodeCopies::verified_by`].
    pub verified: ChunkMask,
    /// The node incarnation that checked the replicas in `verified`.
    pub verified_in: Incarnation,
}

/// The stored form of [`NodeCopies`].
#[derive(Serialize, Deserialize)]
struct StoredCopies {
    placed: PlacedNode,
    /// `held` in the low 16 bits and `bad` in the high 16 bits. `bad` is usually zero, and then
    /// takes no space in the encoding.
    held_and_bad: u32,
    verified: ChunkMask,
    verified_in: Incarnation,
}

impl From<NodeCopies> for StoredCopies {
    fn from(
        NodeCopies { node, generation, held, bad, verified, verified_in }: NodeCopies,
    ) -> StoredCopies {
        let held_and_bad = u32::from(held.0) | u32::from(bad.0) << u16::BITS;
        StoredCopies {
            placed: PlacedNode { node, generation },
            held_and_bad,
            verified,
            verified_in,
        }
    }
}

impl From<StoredCopies> for NodeCopies {
    fn from(
        StoredCopies { placed, held_and_bad, verified, verified_in }: StoredCopies,
    ) -> NodeCopies {
        let held = ChunkMask(held_and_bad as u16);
        let bad = ChunkMask((held_and_bad >> u16::BITS) as u16);
        NodeCopies {
            node: placed.node,
            generation: placed.generation,
            held,
            bad,
            verified,
            verified_in,
        }
    }
}

impl GroupRecord {
    /// Creates a group with its first placement (assigned storage nodes) and no chunks.
    pub fn new(epoch: Epoch, nodes: Vec<PlacedNode>) -> GroupRecord {
        let placement = Placement { epoch, nodes, chunks: ChunkMask::EMPTY };
        GroupRecord {
            placements: vec![placement],
            checksums: Vec::new(),
            holders: Vec::new(),
            closed: false,
            coding: None,
        }
    }

    /// Returns the group's placements, ordered by epoch.
    pub fn placements(&self) -> &[Placement] {
        &self.placements
    }

    /// Returns the current placement, to which new chunks are written.
    pub fn current(&self) -> &Placement {
        self.placements.last().expect("a sound record has a placement")
    }

    /// Assigns other storage nodes to the group. `epoch` must be higher than the current one.
    pub fn replace(&mut self, epoch: Epoch, nodes: Vec<PlacedNode>) {
        self.placements.retain(|placement| !placement.chunks.is_empty());
        self.placements.push(Placement { epoch, nodes, chunks: ChunkMask::EMPTY });
    }

    /// Returns the chunks of the group that were reported as durable.
    pub fn known(&self) -> ChunkMask {
        self.placements
            .iter()
            .fold(ChunkMask::EMPTY, |known, placement| known.union(placement.chunks))
    }

    /// Returns the placement in which the chunk at position `slot` was written, if the chunk was
    /// reported.
    pub fn placement_of(&self, slot: u32) -> Option<&Placement> {
        self.placements.iter().find(|placement| placement.chunks.has(slot))
    }

    /// Returns the checksum of the chunk at position `slot`, if the chunk was reported.
    pub fn checksum(&self, slot: u32) -> Option<Digest> {
        if !self.known().has(slot) {
            return None;
        }
        self.checksums.get(self.checksum_index(slot)).copied()
    }

    /// Returns a chunk's index in `checksums`, which is the number of reported chunks before it.
    fn checksum_index(&self, slot: u32) -> usize {
        self.known().slots().take_while(|other| *other < slot).count()
    }

    /// Returns the group's replicas, by storage node.
    pub fn holders(&self) -> &[NodeCopies] {
        &self.holders
    }

    /// Records a chunk that was written in the current epoch.
    ///
    /// It replaces any earlier chunk at this position, whose replicas are forgotten.
    pub fn put_chunk(&mut self, slot: u32, checksum: Digest) {
        self.put_chunk_in(self.current().epoch, slot, checksum);
    }

    /// Records a chunk that was written in any epoch, like [`GroupRecord::put_chunk`].
    ///
    /// An epoch that the group does not know gets a placement without assigned nodes.
    pub fn put_chunk_in(&mut self, epoch: Epoch, slot: u32, checksum: Digest) {
        let index = self.checksum_index(slot);
        if self.known().has(slot) {
            self.checksums[index] = checksum;
        } else {
            self.checksums.insert(index, checksum);
        }
        self.forget(slot, |_| true);

        // Move the chunk to the epoch's placement.
        let mask = ChunkMask::of(slot);
        for placement in &mut self.placements {
            placement.chunks = placement.chunks.without(mask);
        }
        match self.placements.binary_search_by_key(&epoch, |placement| placement.epoch) {
            Ok(index) => self.placements[index].chunks = self.placements[index].chunks.union(mask),
            Err(index) => {
                self.placements.insert(index, Placement { epoch, nodes: Vec::new(), chunks: mask });
            }
        }

        // Drop the older placements that became empty.
        let current_epoch = self.current().epoch;
        self.placements
            .retain(|placement| placement.epoch == current_epoch || !placement.chunks.is_empty());
    }

    /// Adds replicas of the chunk at position `slot`.
    ///
    /// A replica on a node's newer store (data directory) replaces all of that node's replicas on
    /// the older store. A replica is ignored if it is on an outdated store or is marked bad.
    pub fn add_holders(&mut self, slot: u32, nodes: &[PlacedNode]) {
        let is_bad = |placed: &PlacedNode| {
            self.holders.iter().any(|holder| holder.is_on(*placed) && holder.bad.has(slot))
        };
        let nodes: Vec<&PlacedNode> = nodes.iter().filter(|placed| !is_bad(placed)).collect();

        // Bad replicas are remembered only until the chunk gets a new one.
        if !nodes.is_empty() {
            self.forget_bad(slot);
        }

        for placed in nodes {
            self.add_holder(slot, *placed);
        }
    }

    /// Adds a damaged replica of the chunk at position `slot`. Returns false if it is recorded.
    pub fn add_bad(&mut self, slot: u32, placed: PlacedNode) -> bool {
        if self.recorded_on(slot, placed).is_some() {
            return false;
        }

        self.add_holder(slot, placed);
        self.mark_bad(slot, placed, None);
        true
    }

    fn add_holder(&mut self, slot: u32, placed: PlacedNode) {
        let mask = ChunkMask::of(slot);
        // A higher generation means a newer store.
        match self.holders.iter_mut().find(|holder| holder.node == placed.node) {
            Some(holder) if holder.generation > placed.generation => {}
            Some(holder) if holder.generation == placed.generation => {
                holder.held = holder.held.union(mask)
            }
            Some(holder) => *holder = NodeCopies::new(placed, mask),
            None => self.holders.push(NodeCopies::new(placed, mask)),
        }
    }

    /// Records that a node read back its replica intact during this incarnation.
    ///
    /// A replica that was marked bad counts again.
    pub fn verify(&mut self, slot: u32, placed: PlacedNode, incarnation: Incarnation) {
        if let Some(holder) = self.recorded_on(slot, placed) {
            let mask = ChunkMask::of(slot);
            holder.held = holder.held.union(mask);
            holder.bad = holder.bad.without(mask);
            holder.mark_checked(mask, incarnation);
        }
    }

    /// Marks the replica of the chunk at position `slot` on the node `placed` as damaged or
    /// missing.
    ///
    /// If the node found this in a check that the leader ordered, `checker_incarnation` is the
    /// node's incarnation at that time.
    pub fn mark_bad(
        &mut self,
        slot: u32,
        placed: PlacedNode,
        checker_incarnation: Option<Incarnation>,
    ) {
        let Some(holder) = self.recorded_on(slot, placed) else { return };

        // Move the chunk from the node's good replicas to its bad ones, and forget any earlier
        // check.
        let mask = ChunkMask::of(slot);
        if holder.held.has(slot) {
            holder.held = holder.held.without(mask);
            holder.verified = holder.verified.without(mask);
            holder.bad = holder.bad.union(mask);
        }

        // Record that this incarnation has checked the replica, although the check failed.
        if let Some(incarnation) = checker_incarnation {
            holder.mark_checked(mask, incarnation);
        }
    }

    /// Forgets a chunk's bad replicas.
    pub fn forget_bad(&mut self, slot: u32) {
        self.forget(slot, |holder| holder.bad.has(slot));
    }

    /// Returns a node's entry if it includes a good or bad replica of the chunk at `slot`.
    fn recorded_on(&mut self, slot: u32, placed: PlacedNode) -> Option<&mut NodeCopies> {
        self.holders.iter_mut().find(|holder| holder.is_on(placed) && holder.recorded().has(slot))
    }

    /// Forgets a chunk's replicas, including bad ones, on the nodes that `is_affected` selects.
    fn forget(&mut self, slot: u32, is_affected: impl Fn(&NodeCopies) -> bool) {
        let mask = ChunkMask::of(slot);
        for holder in self.holders.iter_mut().filter(|holder| is_affected(holder)) {
            holder.held = holder.held.without(mask);
            holder.bad = holder.bad.without(mask);
            holder.verified = holder.verified.without(mask);
        }

        self.holders.retain(|holder| !holder.recorded().is_empty());
    }

    /// Forgets a surplus replica that its node is about to delete.
    ///
    /// This closes the group to late upload reports, which could name the deleted replica.
    pub fn drop_copy(&mut self, slot: u32, node: NodeId) {
        self.remove_copy(slot, node);
        self.closed = true;
    }

    /// Returns true if late upload reports must be ignored, because they could name deleted
    /// replicas.
    pub fn is_closed(&self) -> bool {
        self.closed
    }

    /// Marks all replicas as unverified. Returns true if any was verified.
    pub fn mark_all_unverified(&mut self) -> bool {
        let were_verified = self.holders.iter().any(|holder| !holder.verified.is_empty());
        for holder in &mut self.holders {
            holder.verified = ChunkMask::EMPTY;
        }
        were_verified
    }

    /// Forgets a node's replica of a chunk. Returns false if none was recorded.
    pub fn remove_copy(&mut self, slot: u32, node: NodeId) -> bool {
        let is_on_node = |holder: &NodeCopies| holder.node == node && holder.held.has(slot);
        let was_recorded = self.holders.iter().any(is_on_node);
        self.forget(slot, is_on_node);
        was_recorded
    }
}

impl NodeCopies {
    fn new(placed: PlacedNode, held: ChunkMask) -> NodeCopies {
        let PlacedNode { node, generation } = placed;
        NodeCopies {
            node,
            generation,
            held,
            bad: ChunkMask::EMPTY,
            verified: ChunkMask::EMPTY,
            verified_in: Incarnation(0),
        }
    }

    /// Returns the chunks that have a replica on the node, whether good or bad.
    pub fn recorded(&self) -> ChunkMask {
        self.held.union(self.bad)
    }

    /// Records that the node checked `chunks` during `incarnation` (one run of its process).
    ///
    /// Checks from other incarnations are dropped from `verified`.
    fn mark_checked(&mut self, chunks: ChunkMask, incarnation: Incarnation) {
        self.verified = self.verified_by(incarnation).union(chunks);
        self.verified_in = incarnation;
    }

    /// Returns true if the masks agree with each other and with the group's reported chunks.
    fn is_sound(&self, reported_chunks: ChunkMask) -> bool {
        let replicas_are_reported = self.recorded().without(reported_chunks).is_empty();
        let verified_are_recorded = self.verified.without(self.recorded()).is_empty();
        let held_and_bad_are_disjoint = self.held.without(self.bad) == self.held;
        replicas_are_reported && verified_are_recorded && held_and_bad_are_disjoint
    }

    /// Returns true if the replicas are on this node and store generation.
    pub fn is_on(&self, placed: PlacedNode) -> bool {
        self.node == placed.node && self.generation == placed.generation
    }

    /// Returns the chunks that the node checked during this incarnation, including bad replicas.
    pub fn verified_by(&self, incarnation: Incarnation) -> ChunkMask {
        if self.verified_in == incarnation { self.verified } else { ChunkMask::EMPTY }
    }
}

impl Placement {
    /// Returns the primary of the chunk at `slot`: the node that receives it from the client.
    ///
    /// Returns `None` if the placement has no nodes.
    pub fn primary(&self, slot: u32) -> Option<NodeId> {
        let index = (slot as usize).checked_rem(self.nodes.len())?;
        Some(self.nodes[index].node)
    }

    /// Returns these nodes with their generations, or `None` if one of them is not assigned to the
    /// group.
    pub fn select(&self, nodes: impl IntoIterator<Item = NodeId>) -> Option<Vec<PlacedNode>> {
        nodes
            .into_iter()
            .map(|node| self.nodes.iter().find(|placed| placed.node == node).copied())
            .collect()
    }
}

impl Record for GroupRecord {
    /// Returns true if the placements, checksums and replicas agree on which chunks exist.
    fn is_sound(&self) -> bool {
        let reported_chunks = self.known();
        let placed_chunk_count: u32 =
            self.placements.iter().map(|placement| placement.chunks.count()).sum();
        let Some((_, older_placements)) = self.placements.split_last() else { return false };

        // The counts are equal only if each chunk is in exactly one placement.
        let placements_are_sound = self.placements.is_sorted_by(|a, b| a.epoch < b.epoch)
            && older_placements.iter().all(|placement| !placement.chunks.is_empty())
            && placed_chunk_count == reported_chunks.count();
        let holders_are_distinct = || {
            self.holders
                .iter()
                .enumerate()
                .all(|(i, a)| self.holders[..i].iter().all(|b| a.node != b.node))
        };

        placements_are_sound
            && self.coding.is_none_or(|coding| coding.shape.is_sound())
            && self.checksums.len() == reported_chunks.count() as usize
            && self.holders.iter().all(|holder| holder.is_sound(reported_chunks))
            && holders_are_distinct()
    }
}
