//! Decides which recorded replicas still count.
//!
//! A replica counts while its node still has the store (data directory) that it was written to. The
//! *generation* of a node increases when the node registers with another store.

use crate::cluster::query;
use crate::record::{GroupRecord, NodeCopies, NodeRecord};
use crate::table::{StateError, StateReader};
use dfs_core::placement::class::DiskClass;
use dfs_core::placement::erasure::SpreadLimit;
use dfs_core::placement::location::Domains;
use dfs_core::types::id::NodeId;
use dfs_core::types::mask::ChunkMask;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// Caches the records of storage nodes during one query.
#[derive(Debug, Default)]
pub struct StoreGenerations {
    /// The nodes looked up so far; `None` for a node that has never registered.
    nodes: BTreeMap<NodeId, Option<NodeRecord>>,
    /// Computed on first use.
    spread_limit: Option<SpreadLimit>,
}

impl StoreGenerations {
    /// Returns true if a holder's replicas still count: its node has kept the same data directory.
    pub fn counts(
        &mut self,
        view: &dyn StateReader,
        holder: &NodeCopies,
    ) -> Result<bool, StateError> {
        // `verified` returns `None` exactly if the store was replaced.
        Ok(self.verified(view, holder)?.is_some())
    }

    /// Returns true if a chunk has all its replicas, but in too few failure domains.
    ///
    /// This happens if a host joins during an upload. Repair adds no replica to such a chunk.
    pub fn is_confined(
        &mut self,
        view: &dyn StateReader,
        group: &GroupRecord,
        replication: u8,
    ) -> Result<bool, StateError> {
        // Among the recorded chunks that lack a write quorum, look for one with enough valid
        // replicas.
        let unsafe_chunks = group.known().without(self.safe(view, group, replication)?);

        for slot in unsafe_chunks.slots() {
            let mut replicas = 0;
            for holder in group.holders().iter().filter(|holder| holder.held.has(slot)) {
                replicas += usize::from(self.counts(view, holder)?);
            }
            if replicas >= usize::from(replication) {
                return Ok(true);
            }
        }

        Ok(false)
    }

    /// Returns the chunks of a group that have a write quorum of replicas.
    ///
    /// Replicas in a node's earlier data directories do not count.
    pub fn safe(
        &mut self,
        view: &dyn StateReader,
        group: &GroupRecord,
        replication: u8,
    ) -> Result<ChunkMask, StateError> {
        let mut valid_holders = Vec::new();
        for holder in group.holders() {
            if self.counts(view, holder)? {
                valid_holders.push((holder.held, self.domains(view, holder.node)?));
            }
        }

        let quorum = query::quorum(view, replication)?;
        let is_safe = |slot: &u32| {
            let holders = valid_holders.iter().filter(|(held, _)| held.has(*slot));
            quorum.is_met(&holders.map(|(_, domains)| *domains).collect::<Vec<_>>())
        };

        let safe_slots = group.known().slots().filter(is_safe);
        Ok(safe_slots.fold(ChunkMask::EMPTY, |mask, slot| mask.union(ChunkMask::of(slot))))
    }

    /// Returns the chunks of a group that still have at least one replica to repair from.
    pub fn surviving(
        &mut self,
        view: &dyn StateReader,
        group: &GroupRecord,
    ) -> Result<ChunkMask, StateError> {
        let mut surviving = ChunkMask::EMPTY;
        for holder in group.holders() {
            if self.counts(view, holder)? {
                surviving = surviving.union(holder.held);
            }
        }
        Ok(surviving)
    }

    /// Returns the group's assigned nodes that still have the same store (data directory).
    ///
    /// Replicas on the other assigned nodes would not count.
    pub fn present(
        &mut self,
        view: &dyn StateReader,
        group: &GroupRecord,
    ) -> Result<Vec<NodeId>, StateError> {
        let mut nodes = Vec::new();
        for placed in &group.current().nodes {
            if self
                .node(view, placed.node)?
                .is_some_and(|node| node.generation == placed.generation)
            {
                nodes.push(placed.node);
            }
        }
        Ok(nodes)
    }

    /// Returns the chunks that the holder has read back and checked since its process started.
    ///
    /// Returns `None` if the node no longer has the store with these replicas.
    pub fn verified(
        &mut self,
        view: &dyn StateReader,
        holder: &NodeCopies,
    ) -> Result<Option<ChunkMask>, StateError> {
        let node =
            self.node(view, holder.node)?.filter(|node| node.generation == holder.generation);
        Ok(node.map(|node| holder.verified_by(node.incarnation)))
    }

    /// Returns the failure domains of a node.
    pub fn domains(&mut self, view: &dyn StateReader, id: NodeId) -> Result<Domains, StateError> {
        Ok(self.node(view, id)?.map_or_default(|node| node.location.domains()))
    }

    /// Returns the class of a node's disk.
    pub fn class(&mut self, view: &dyn StateReader, id: NodeId) -> Result<DiskClass, StateError> {
        Ok(self.node(view, id)?.map_or_default(|node| node.class))
    }

    /// Returns how many shards of a stripe may share a zone, a rack or a host. Caches the result.
    pub fn spread_limit(&mut self, view: &dyn StateReader) -> Result<SpreadLimit, StateError> {
        if let Some(limit) = self.spread_limit {
            return Ok(limit);
        }

        let staying_nodes = query::all_nodes(view)?.into_iter().filter(|node| node.mode.stays());
        let domains: Vec<Domains> = staying_nodes.map(|node| node.location.domains()).collect();
        let limit = SpreadLimit::of(domains.into_iter());
        self.spread_limit = Some(limit);
        Ok(limit)
    }

    /// Returns the record of a node, or `None` if the node has never registered.
    fn node(
        &mut self,
        view: &dyn StateReader,
        id: NodeId,
    ) -> Result<Option<&NodeRecord>, StateError> {
        Ok(match self.nodes.entry(id) {
            Entry::Occupied(entry) => entry.into_mut().as_ref(),
            Entry::Vacant(entry) => entry.insert(query::node(view, id)?).as_ref(),
        })
    }
}
