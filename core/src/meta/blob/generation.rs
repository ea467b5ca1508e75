//! Decides which recorded copies of chunks count.
//!
//! A copy counts while its node still has the store (data directory) with the copy. The *generation* of a node
//! increases when the node registers with another store.

use crate::erasure::SpreadLimit;
use crate::id::NodeId;
use crate::location::Domains;
use crate::mask::ChunkMask;
use crate::meta::cluster::query;
use crate::meta::record::{GroupRecord, NodeCopies, NodeRecord};
use crate::meta::table::{StateError, StateReader};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// Caches the records of storage nodes during one query.
#[derive(Debug, Default)]
pub struct StoreGenerations(BTreeMap<NodeId, Option<NodeRecord>>, Option<SpreadLimit>);

impl StoreGenerations {
    /// Returns true if the node still has the store (data directory) with these copies.
    pub fn counts(&mut self, view: &dyn StateReader, holder: &NodeCopies) -> Result<bool, StateError> {
        Ok(self.verified(view, holder)?.is_some())
    }

    /// Returns true if a chunk has all its copies, but in too few failure domains. This happens if a host joins during an
    /// upload. Repair adds no copy to such a chunk.
    pub fn is_confined(
        &mut self,
        view: &dyn StateReader,
        group: &GroupRecord,
        replication: u8,
    ) -> Result<bool, StateError> {
        for slot in group.known().without(self.safe(view, group, replication)?).slots() {
            let mut copies = 0;
            for holder in group.holders().iter().filter(|holder| holder.held.has(slot)) {
                copies += usize::from(self.counts(view, holder)?);
            }
            if copies >= usize::from(replication) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the chunks of a group that have a write quorum of copies. Copies in earlier data directories
    /// of their nodes do not count.
    pub fn safe(
        &mut self,
        view: &dyn StateReader,
        group: &GroupRecord,
        replication: u8,
    ) -> Result<ChunkMask, StateError> {
        let mut counted = Vec::new();
        for holder in group.holders() {
            if self.counts(view, holder)? {
                counted.push((holder.held, self.domains(view, holder.node)?));
            }
        }
        let quorum = query::quorum(view, replication)?;
        let is_safe = |slot: &u32| {
            let holders = counted.iter().filter(|(held, _)| held.has(*slot));
            quorum.is_met(&holders.map(|(_, domains)| *domains).collect::<Vec<_>>())
        };
        let safe = group.known().slots().filter(is_safe);
        Ok(safe.fold(ChunkMask::EMPTY, |safe, slot| safe.union(ChunkMask::of(slot))))
    }

    /// Returns the chunks of a group that have at least one copy, from which repair can make others.
    pub fn surviving(&mut self, view: &dyn StateReader, group: &GroupRecord) -> Result<ChunkMask, StateError> {
        let mut surviving = ChunkMask::EMPTY;
        for holder in group.holders() {
            if self.counts(view, holder)? {
                surviving = surviving.union(holder.held);
            }
        }
        Ok(surviving)
    }

    /// Returns the nodes assigned to the group that still have the same store (data directory). Copies on the other
    /// nodes would not count.
    pub fn present(&mut self, view: &dyn StateReader, group: &GroupRecord) -> Result<Vec<NodeId>, StateError> {
        let mut present = Vec::new();
        for placed in &group.current().nodes {
            if self.of(view, placed.node)?.is_some_and(|node| node.generation == placed.generation) {
                present.push(placed.node);
            }
        }
        Ok(present)
    }

    /// Returns the chunks whose copies the node has read back and checked since its process started. Returns `None` if
    /// the node no longer has the store with these copies.
    pub fn verified(&mut self, view: &dyn StateReader, holder: &NodeCopies) -> Result<Option<ChunkMask>, StateError> {
        let now = self.of(view, holder.node)?.filter(|node| node.generation == holder.generation);
        Ok(now.map(|node| holder.verified_by(node.incarnation)))
    }

    /// Returns the failure domains of a node.
    pub fn domains(&mut self, view: &dyn StateReader, id: NodeId) -> Result<Domains, StateError> {
        Ok(self.of(view, id)?.map(|node| node.location.domains()).unwrap_or_default())
    }

    /// Returns the minimum spread of a stripe's shards, given the nodes that stay in the cluster.
    pub fn spread_limit(&mut self, view: &dyn StateReader) -> Result<SpreadLimit, StateError> {
        if let Some(limit) = self.1 {
            return Ok(limit);
        }
        let staying = query::all_nodes(view)?.into_iter().filter(|node| node.mode.stays());
        Ok(*self.1.insert(SpreadLimit::of(Vec::from_iter(staying.map(|node| node.location.domains())).into_iter())))
    }

    /// Returns the record of a node, or `None` if the node has never registered.
    fn of(&mut self, view: &dyn StateReader, id: NodeId) -> Result<Option<&NodeRecord>, StateError> {
        Ok(match self.0.entry(id) {
            Entry::Occupied(known) => known.into_mut().as_ref(),
            Entry::Vacant(vacant) => vacant.insert(query::node(view, id)?).as_ref(),
        })
    }
}
