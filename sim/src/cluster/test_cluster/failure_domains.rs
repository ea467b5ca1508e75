//! Groups the storage nodes by failure domain, and injects faults into whole groups.

use super::TestCluster;
use crate::check::verdict::Verdict;
use crate::cluster::fault::{Fault, FaultKind};
use crate::cluster::{NodeName, User};
use dfs_client::ClientError;
use dfs_core::types::id::NodeId;
use dfs_core::wire::metadata::StorageNodeInfo;
use std::collections::{BTreeMap, BTreeSet};

/// A set of storage nodes, each of which has one disk.
pub type Disks = BTreeSet<NodeId>;

/// The sets of disks that can fail together.
pub struct FailureDomains {
    /// Each disk by itself.
    pub disks: Vec<Disks>,
    pub hosts: Vec<Disks>,
    pub zones: Vec<Disks>,
}

impl FailureDomains {
    /// Asks the leader for the locations of all storage nodes.
    pub async fn fetch(user: &User) -> Result<FailureDomains, ClientError> {
        let nodes = user.client().admin().nodes().await?.storage;
        Ok(FailureDomains {
            disks: group_by(&nodes, |node| node.address.node),
            hosts: group_by(&nodes, |node| node.location.host.clone()),
            zones: group_by(&nodes, |node| node.location.zone.clone()),
        })
    }
}

fn group_by<K: Ord>(nodes: &[StorageNodeInfo], key: impl Fn(&StorageNodeInfo) -> K) -> Vec<Disks> {
    let mut groups = BTreeMap::<K, Disks>::new();
    for node in nodes {
        groups.entry(key(node)).or_default().insert(node.address.node);
    }
    groups.into_values().collect()
}

impl TestCluster {
    /// Injects the same kind of fault into each of these storage nodes.
    pub async fn inject_on(&mut self, kind: FaultKind, disks: &Disks) -> Verdict {
        for disk in disks {
            self.inject(Fault::new(kind, NodeName::storage(*disk))).await?;
        }
        Ok(())
    }
}
