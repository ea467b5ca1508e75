//! The record of a group of chunks: the assigned storage nodes, the checksums of the chunks, and their copies.
//!
//! A *placement* is the list of storage nodes that are assigned to the group. When other nodes are assigned, the group
//! gets a new placement with a higher *epoch*. Older placements are kept while they have chunks. If such a chunk is
//! written again, it moves to the current placement, and its old copies no longer count. Sets of chunks are bit masks
//! over the positions in the group.
//!
//! The record of a damaged or missing copy is removed, unless it is the last one. That copy becomes *bad*: it does not count,
//! but readers still try it. It counts again when its node reads it back, and is forgotten when another copy counts.

use crate::checksum::Digest;
use crate::erasure::Coding;
use crate::format::{Added, FormatLevel};
use crate::id::{Epoch, Incarnation, NodeId};
use crate::mask::ChunkMask;
use crate::meta::table::Record;
use serde::{Deserialize, Serialize};

/// The record of a group of up to 16 consecutive chunks of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupRecord {
    /// The choices of storage nodes for this group, ordered by epoch. The last one is current. Older ones are kept
    /// while they have chunks.
    placements: Vec<Placement>,
    /// The checksums of the reported chunks, ordered by position.
    checksums: Vec<Digest>,
    /// The copies on each node, in the order in which the nodes were first reported.
    holders: Vec<NodeCopies>,
    /// True once a storage node was permitted to delete a surplus copy. Late reports of the upload can name this copy.
    closed: bool,
    /// Present if the group has parity, or is the parity of another one. Both records have the same value.
    pub coding: Added<2, Option<Coding>>,
}

/// The storage nodes that are assigned to a group of chunks in one epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// The epoch of this placement. It increases when other storage nodes are assigned to the group.
    pub epoch: Epoch,
    /// The assigned storage nodes. The chunk at position *i* of the group is sent to `nodes[i % nodes.len()]`, its
    /// primary, which forwards it to the others.
    pub nodes: Vec<PlacedNode>,
    /// The reported chunks that were written in this epoch.
    pub chunks: ChunkMask,
}

/// A storage node that is assigned to a group, and the generation that the node had at that time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacedNode {
    /// The id of the storage node.
    pub node: NodeId,
    /// The generation of the node's store (data directory). It increases when the node registers with another store.
    pub generation: u32,
}

/// The copies of a group's chunks on one storage node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredCopies", into = "StoredCopies")]
pub struct NodeCopies {
    /// The storage node that has the copies.
    pub node: NodeId,
    /// The generation of the node's store (data directory) that has the copies.
    pub generation: u32,
    /// The chunks of which the node has a copy.
    pub held: ChunkMask,
    /// The chunks whose last copy was on the node, and is damaged or missing. None of them is in `held`.
    pub bad: ChunkMask,
    /// The chunks whose copies the node checked during the incarnation `verified_in`: intact if they are in `held`, and not
    /// if they are in `bad`. Use [`NodeCopies::verified_by`] to read them.
    pub verified: ChunkMask,
    /// The incarnation (process start) of the node that checked the copies in `verified`.
    pub verified_in: Incarnation,
}

/// The stored form of [`NodeCopies`]. Bad copies are rare, and take no space in the high half of `held_and_bad`.
#[derive(Serialize, Deserialize)]
struct StoredCopies {
    placed: PlacedNode,
    held_and_bad: u32,
    verified: ChunkMask,
    verified_in: Incarnation,
}

impl From<NodeCopies> for StoredCopies {
    fn from(NodeCopies { node, generation, held, bad, verified, verified_in }: NodeCopies) -> StoredCopies {
        let held_and_bad = u32::from(held.0) | u32::from(bad.0) << u16::BITS;
        StoredCopies { placed: PlacedNode { node, generation }, held_and_bad, verified, verified_in }
    }
}

impl From<StoredCopies> for NodeCopies {
    fn from(StoredCopies { placed, held_and_bad, verified, verified_in }: StoredCopies) -> NodeCopies {
        let (held, bad) = (ChunkMask(held_and_bad as u16), ChunkMask((held_and_bad >> u16::BITS) as u16));
        NodeCopies { node: placed.node, generation: placed.generation, held, bad, verified, verified_in }
    }
}

impl GroupRecord {
    /// Creates a group with its first placement (assigned storage nodes) and no chunks.
    pub fn new(epoch: Epoch, nodes: Vec<PlacedNode>) -> GroupRecord {
        let placement = Placement { epoch, nodes, chunks: ChunkMask::EMPTY };
        let (checksums, holders, coding) = Default::default();
        GroupRecord { placements: vec![placement], checksums, holders, closed: false, coding }
    }

    /// Returns all placements of the group (the storage nodes that were assigned in each epoch), ordered by epoch.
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
        self.placements.iter().fold(ChunkMask::EMPTY, |known, placement| known.union(placement.chunks))
    }

    /// Returns the placement in which the chunk at position `slot` was written, if the chunk was reported.
    pub fn placement_of(&self, slot: u32) -> Option<&Placement> {
        self.placements.iter().find(|placement| placement.chunks.has(slot))
    }

    /// Returns the checksum of the chunk at position `slot`, if the chunk was reported.
    pub fn checksum(&self, slot: u32) -> Option<Digest> {
        let known = self.known();
        let rank = known.slots().take_while(|other| *other < slot).count();
        self.checksums.get(rank).filter(|_| known.has(slot)).copied()
    }

    /// Returns the copies of the group's chunks, for each storage node.
    pub fn holders(&self) -> &[NodeCopies] {
        &self.holders
    }

    /// Records a chunk that was written in the current epoch. An earlier chunk at this position and its copies are
    /// removed.
    pub fn put_chunk(&mut self, slot: u32, checksum: Digest) {
        let known = self.known();
        let rank = known.slots().take_while(|other| *other < slot).count();
        if known.has(slot) {
            self.checksums[rank] = checksum;
        } else {
            self.checksums.insert(rank, checksum);
        }
        self.forget(slot, |_| true);
        let slot = ChunkMask::of(slot);
        let current = self.current().epoch;
        for placement in &mut self.placements {
            placement.chunks = placement.chunks.without(slot);
        }
        self.placements.retain(|placement| placement.epoch == current || !placement.chunks.is_empty());
        if let Some(placement) = self.placements.last_mut() {
            placement.chunks = placement.chunks.union(slot);
        }
    }

    /// Adds copies of the chunk at position `slot`. If a node now has a newer store (data directory), its copies on the
    /// older store are removed. A copy on an older store than the node's other copies is ignored, and so is a bad copy.
    pub fn add_holders(&mut self, slot: u32, nodes: &[PlacedNode]) {
        let is_bad =
            |placed: &PlacedNode| self.holders.iter().any(|holder| holder.is_on(*placed) && holder.bad.has(slot));
        let nodes: Vec<&PlacedNode> = nodes.iter().filter(|placed| !is_bad(placed)).collect();
        if !nodes.is_empty() {
            self.forget_bad(slot);
        }
        let slot = ChunkMask::of(slot);
        for placed in nodes {
            match self.holders.iter_mut().find(|holder| holder.node == placed.node) {
                Some(holder) if holder.generation > placed.generation => {}
                Some(holder) if holder.generation == placed.generation => holder.held = holder.held.union(slot),
                Some(holder) => *holder = NodeCopies::new(*placed, slot),
                None => self.holders.push(NodeCopies::new(*placed, slot)),
            }
        }
    }

    /// Records that a node has read back and checked its copy of a chunk during this incarnation (process start). A bad copy counts
    /// again.
    pub fn verify(&mut self, slot: u32, placed: PlacedNode, incarnation: Incarnation) {
        if let Some(holder) = self.recorded_on(slot, placed) {
            let slot = ChunkMask::of(slot);
            (holder.held, holder.bad) = (holder.held.union(slot), holder.bad.without(slot));
            holder.check(slot, incarnation);
        }
    }

    /// Marks a node's copy of a chunk as bad. `checked_in` is the node's incarnation if it has checked the copy on an order.
    pub fn mark_bad(&mut self, slot: u32, placed: PlacedNode, checked_in: Option<Incarnation>) {
        let Some(holder) = self.recorded_on(slot, placed) else { return };
        let mask = ChunkMask::of(slot);
        if holder.held.has(slot) {
            (holder.held, holder.verified) = (holder.held.without(mask), holder.verified.without(mask));
            holder.bad = holder.bad.union(mask);
        }
        if let Some(incarnation) = checked_in {
            holder.check(mask, incarnation);
        }
    }

    /// Removes the record of the bad copy of a chunk, if it has one.
    pub fn forget_bad(&mut self, slot: u32) {
        self.forget(slot, |holder| holder.bad.has(slot));
    }

    fn recorded_on(&mut self, slot: u32, placed: PlacedNode) -> Option<&mut NodeCopies> {
        self.holders.iter_mut().find(|holder| holder.is_on(placed) && holder.recorded().has(slot))
    }

    /// Removes the records of a chunk's copies, also bad ones, on the nodes that `is_affected` selects.
    fn forget(&mut self, slot: u32, is_affected: impl Fn(&NodeCopies) -> bool) {
        let mask = ChunkMask::of(slot);
        for holder in self.holders.iter_mut().filter(|holder| is_affected(holder)) {
            holder.held = holder.held.without(mask);
            holder.bad = holder.bad.without(mask);
            holder.verified = holder.verified.without(mask);
        }
        self.holders.retain(|holder| !holder.recorded().is_empty());
    }

    /// Removes the record of a surplus copy that its node deletes now, if there is one.
    pub fn drop_copy(&mut self, slot: u32, node: NodeId) {
        self.remove_copy(slot, node);
        self.closed = true;
    }

    /// Returns true if copies that an upload has made can no longer be added, because some of them may be deleted.
    pub fn is_closed(&self) -> bool {
        self.closed
    }

    /// Lets no copy count as verified. Returns true if one did.
    pub fn doubt_all(&mut self) -> bool {
        let were_verified = self.holders.iter().any(|holder| !holder.verified.is_empty());
        self.holders.iter_mut().for_each(|holder| holder.verified = ChunkMask::EMPTY);
        were_verified
    }

    /// Removes the record of a node's copy of a chunk. Returns false if there was no such record.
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

    /// Returns the chunks whose copies count or are bad.
    pub fn recorded(&self) -> ChunkMask {
        self.held.union(self.bad)
    }

    fn check(&mut self, chunks: ChunkMask, incarnation: Incarnation) {
        self.verified = self.verified_by(incarnation).union(chunks);
        self.verified_in = incarnation;
    }

    fn is_sound(&self, known: ChunkMask) -> bool {
        self.recorded().without(known).is_empty()
            && self.verified.without(self.recorded()).is_empty()
            && self.held.without(self.bad) == self.held
    }

    /// Returns true if the copies are on this node and on the same generation of its store (data directory).
    pub fn is_on(&self, placed: PlacedNode) -> bool {
        self.node == placed.node && self.generation == placed.generation
    }

    /// Returns the chunks whose copies the node has checked during this incarnation (process start), including bad ones.
    pub fn verified_by(&self, incarnation: Incarnation) -> ChunkMask {
        if self.verified_in == incarnation { self.verified } else { ChunkMask::EMPTY }
    }
}

impl Placement {
    /// Returns the primary of the chunk at position `slot` of the group, which receives the chunk from the client:
    /// `nodes[slot % nodes.len()]`. Returns `None` if there are no nodes.
    pub fn primary(&self, slot: u32) -> Option<NodeId> {
        let place = (slot as usize).checked_rem(self.nodes.len())?;
        Some(self.nodes[place].node)
    }

    /// Returns these nodes with their generations, or `None` if one of them is not assigned to the group.
    pub fn select(&self, nodes: impl IntoIterator<Item = NodeId>) -> Option<Vec<PlacedNode>> {
        nodes.into_iter().map(|node| self.nodes.iter().find(|placed| placed.node == node).copied()).collect()
    }
}

impl Record for GroupRecord {
    const VERSION: u8 = 1;
    const LATER: &[(u8, FormatLevel)] = &[(2, FormatLevel::SECOND)];

    fn is_sound(&self) -> bool {
        let known = self.known();
        let total: u32 = self.placements.iter().map(|placement| placement.chunks.count()).sum();
        let Some((_, older)) = self.placements.split_last() else { return false };
        self.placements.is_sorted_by(|a, b| a.epoch < b.epoch)
            && older.iter().all(|placement| !placement.chunks.is_empty())
            && self.coding.is_none_or(|coding| coding.shape.is_sound())
            && total == known.count()
            && self.checksums.len() == known.count() as usize
            && self.holders.iter().all(|holder| holder.is_sound(known))
            && self.holders.iter().enumerate().all(|(i, a)| self.holders[..i].iter().all(|b| a.node != b.node))
    }
}
