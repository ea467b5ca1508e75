//! An in-memory cache of the registered storage nodes, which nearly every request needs.

use super::query;
use crate::record::NodeRecord;
use crate::state::{HOST_DESCRIPTIONS, HOST_LOCATIONS, NODES, SECRETS};
use crate::table::{StateError, StateOverlay, StateReader};
use dfs_core::format::encoding::encode;
use dfs_core::model::token::{StoreKey, TokenSecret};
use dfs_core::model::{DescribedNodes, NodeMode};
use dfs_core::placement::class::DiskClass;
use dfs_core::placement::location::{DomainKind, Domains, Location};
use dfs_core::types::checksum::crc32c;
use dfs_core::types::id::{NodeId, StoreId};
use std::collections::{BTreeMap, BTreeSet};

/// All registered storage nodes, with their keys and the descriptions that their hosts sent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StorageNodes {
    records: BTreeMap<NodeId, NodeRecord>,
    domains: BTreeMap<NodeId, Domains>,
    keys: BTreeMap<NodeId, StoreKey>,
    leader_key: Option<StoreKey>,
    staying_hosts: usize,
    has_both_classes: bool,
    described: DescribedNodes,
    host_locations: BTreeMap<String, Location>,
    roster_checksum: u32,
}

impl StorageNodes {
    /// Reads the storage nodes from a metadata state.
    ///
    /// # Errors
    /// Fails if the state cannot be read.
    pub fn read(view: &dyn StateReader) -> Result<StorageNodes, StateError> {
        let nodes = query::all_nodes(view)?;
        let domains: BTreeMap<_, _> =
            nodes.iter().map(|record| (record.node, record.location.domains())).collect();
        let staying_domains =
            nodes.iter().filter(|record| record.mode.stays()).map(|record| domains[&record.node]);
        let staying_hosts = DomainKind::Host.count(&staying_domains.collect::<Vec<_>>());
        let has_both_classes = DiskClass::are_mixed(
            nodes.iter().filter(|record| record.mode.stays()).map(|record| record.class),
        );

        let secret = query::token_secret(view)?;
        let key = |&NodeRecord { node, store, mode, .. }| {
            // Derive a removed node's key from a wrong store id, so that its proofs of replicas
            // fail.
            let store = if mode == NodeMode::Removed { StoreId(!store.0) } else { store };
            Some((node, secret?.key(node, store)))
        };
        let keys = nodes.iter().filter_map(key).collect();

        let places: Vec<_> = nodes
            .iter()
            .filter(|record| record.mode != NodeMode::Removed)
            .map(|record| (record.node, record.address, &record.location))
            .collect();
        let roster_checksum = crc32c(&encode(&places));

        let records = nodes.into_iter().map(|record| (record.node, record)).collect();
        Ok(StorageNodes {
            records,
            domains,
            keys,
            staying_hosts,
            has_both_classes,
            roster_checksum,
            described: DescribedNodes::new(HOST_DESCRIPTIONS.range(..).rows(view, usize::MAX)?),
            host_locations: HOST_LOCATIONS.range(..).rows(view, usize::MAX)?.into_iter().collect(),
            leader_key: secret.as_ref().map(TokenSecret::leader_key),
        })
    }

    /// Returns true if the uncommitted changes of `state` change what [`StorageNodes::read`]
    /// returns.
    #[must_use]
    pub fn have_changed(state: &StateOverlay<'_>) -> bool {
        NODES.is_changed_in(state)
            || SECRETS.is_changed_in(state)
            || HOST_DESCRIPTIONS.is_changed_in(state)
            || HOST_LOCATIONS.is_changed_in(state)
    }

    /// Returns the record of a storage node, or `None` if the node has never registered.
    #[must_use]
    pub fn get(&self, node: NodeId) -> Option<&NodeRecord> {
        self.records.get(&node)
    }

    /// Returns the records of all storage nodes that are not removed, ordered by id.
    pub fn iter(&self) -> impl Iterator<Item = &NodeRecord> {
        self.records.values().filter(|record| record.mode != NodeMode::Removed)
    }

    /// Returns the removed storage nodes at whose IP addresses no other storage node is left.
    pub fn on_removed_hosts(&self) -> impl Iterator<Item = &NodeRecord> {
        let addresses = BTreeSet::from_iter(self.iter().map(|record| record.address.ip()));
        self.records.values().filter(move |record| !addresses.contains(&record.address.ip()))
    }

    /// Returns the nodes of all roles, as their hosts have described them.
    #[must_use]
    pub fn described(&self) -> &DescribedNodes {
        &self.described
    }

    /// Returns the location that a host has reported, if it names a zone or a rack.
    #[must_use]
    pub fn host_location(&self, host: &str) -> Option<Location> {
        self.host_locations.get(host).cloned()
    }

    /// Returns a number that changes when a storage node joins, moves or is removed.
    #[must_use]
    pub fn roster_checksum(&self) -> u32 {
        self.roster_checksum
    }

    /// Returns the failure domains of a storage node.
    #[must_use]
    pub fn domains(&self, node: NodeId) -> Domains {
        self.domains.get(&node).copied().unwrap_or_default()
    }

    /// Returns the nodes that are neither draining nor removed, with their failure domains.
    pub fn staying(&self) -> impl Iterator<Item = (NodeId, Domains)> {
        self.iter()
            .filter(|record| record.mode.stays())
            .map(|record| (record.node, self.domains(record.node)))
    }

    /// Returns true if both classes of disks occur among the nodes that stay in the cluster.
    #[must_use]
    pub fn has_both_classes(&self) -> bool {
        self.has_both_classes
    }

    /// Returns the class of a node's disk, or `None` if the nodes that stay have only one class.
    #[must_use]
    pub fn class(&self, node: NodeId) -> Option<DiskClass> {
        if self.has_both_classes { Some(self.get(node)?.class) } else { None }
    }

    /// Like [`StorageNodes::staying`], with the [class](StorageNodes::class) of each node.
    #[must_use]
    pub fn placeable(&self) -> Vec<(NodeId, Domains, Option<DiskClass>)> {
        self.staying().map(|(node, domains)| (node, domains, self.class(node))).collect()
    }

    /// Returns the number of hosts with a node that is neither draining nor removed.
    #[must_use]
    pub fn staying_hosts(&self) -> usize {
        self.staying_hosts
    }

    /// Returns the key with which leaders sign data that clients later send back.
    ///
    /// Returns `None` if the cluster is not initialised.
    #[must_use]
    pub fn leader_key(&self) -> Option<StoreKey> {
        self.leader_key
    }

    /// Returns the key for a node's current store, or `None` if the node has never registered.
    #[must_use]
    pub fn key(&self, node: NodeId) -> Option<StoreKey> {
        self.keys.get(&node).copied()
    }
}
