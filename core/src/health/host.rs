//! Finds the problems of hosts, disks and gateways, so that each cause is reported only once.

use super::Locator;
use crate::limit::TROUBLED_NODES_MAX;
use crate::model::DescribedNodes;
use crate::types::id::{NodeId, NodeName};
use crate::wire::metadata::{GatewayInfo, Health, MetadataNodeInfo, NodeMode, StorageNodeInfo};
use crate::wire::problem::HostOutage;
use crate::wire::problem::Problem;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The leader's view of the nodes and their hosts.
#[derive(Clone, Copy, Debug)]
pub struct ObservedHosts<'o> {
    /// The metadata nodes.
    pub metadata: &'o [MetadataNodeInfo],
    /// The storage nodes.
    pub storage: &'o [StorageNodeInfo],
    /// The gateways.
    pub gateways: &'o [GatewayInfo],
    /// The nodes that each machine's service has reported running.
    pub described: &'o DescribedNodes,
    /// The hosts whose service is running and has reported recently.
    pub responding: &'o BTreeSet<String>,
    /// The storage nodes that are expected back, and for how much longer.
    pub awaited: &'o BTreeMap<NodeId, Duration>,
}

/// The failed hosts, disks and gateways of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostProblems {
    /// The problems, with at most [`TROUBLED_NODES_MAX`] for hosts and disks together.
    pub problems: Vec<Problem>,
    /// The storage nodes whose state these problems explain.
    pub explained: BTreeSet<NodeId>,
}

impl ObservedHosts<'_> {
    /// Finds failed hosts, disks and gateways, except those in maintenance.
    #[must_use]
    pub fn problems(&self) -> HostProblems {
        // Group the storage nodes, one per disk, by zone, rack and host name.
        let mut hosts: BTreeMap<[&str; 3], Vec<&StorageNodeInfo>> = BTreeMap::new();
        for node in self.storage {
            hosts.entry(node.location.names()).or_default().push(node);
        }

        // Each finding is a problem, and the storage nodes whose state it explains.
        let mut findings = Vec::new();
        let mut offline_machines = BTreeSet::new();
        for disks in hosts.values() {
            let in_service =
                || disks.iter().filter(|disk| !matches!(disk.mode, NodeMode::Maintenance { .. }));
            let outage = self.outage(disks);
            if outage.is_some() || in_service().next().is_none() {
                offline_machines.extend(self.machine_of(disks[0]));
            }

            // Report a host that is down once, instead of each of its disks.
            if let Some(outage) = outage
                && disks.iter().any(|disk| disk.mode == NodeMode::Active)
            {
                findings.push((
                    Problem::HostDown(outage),
                    disks.iter().map(|disk| disk.address.node).collect(),
                ));
                continue;
            }

            let failed_disks = in_service().filter(|disk| disk.disk_fault().is_some());
            findings.extend(
                failed_disks
                    .map(|disk| (Problem::DiskFailed(disk.address.node), vec![disk.address.node])),
            );
        }
        let (mut problems, explained): (Vec<_>, Vec<Vec<_>>) =
            findings.into_iter().take(TROUBLED_NODES_MAX).unzip();

        // Skip the gateways on machines that are down or in maintenance.
        let missing_gateways: Vec<_> = self
            .gateways
            .iter()
            .filter(|gateway| gateway.is_missing() && !offline_machines.contains(&gateway.host))
            .map(|gateway| gateway.address.node)
            .take(TROUBLED_NODES_MAX)
            .collect();
        if !missing_gateways.is_empty() {
            problems.push(Problem::GatewaysDown(missing_gateways));
        }

        HostProblems { problems, explained: explained.into_iter().flatten().collect() }
    }

    /// Returns the name of the machine whose service runs `node`, if there is one.
    fn machine_of(&self, node: &StorageNodeInfo) -> Option<&String> {
        self.described.0.get(&NodeName::storage(node.address.node)).map(|described| &described.host)
    }

    /// Returns the outage of the host with these disks, or `None` if the host is up.
    ///
    /// A host is down if its storage nodes, its metadata nodes and the service that supervises them
    /// (`machine`) are all silent.
    fn outage(&self, disks: &[&StorageNodeInfo]) -> Option<HostOutage> {
        let host = &disks[0].location.host;
        let machine = self.machine_of(disks[0]);
        let is_silent = match machine {
            Some(machine) => !self.responding.contains(machine),
            // Without a service, a single silent disk does not show that the whole host is down.
            None => disks.len() > 1,
        };
        if !is_silent
            || disks.iter().any(|disk| matches!(disk.health, Health::Alive | Health::Unknown))
        {
            return None;
        }

        // The host is also up if one of its metadata nodes responds.
        let locator = Locator::of(self.storage);
        let is_on_host =
            |member: &&MetadataNodeInfo| locator.member(member).location == disks[0].location;
        let members = || self.metadata.iter().filter(is_on_host);
        if members().any(MetadataNodeInfo::responds) {
            return None;
        }

        Some(HostOutage {
            host: host.clone(),
            disks: disks.len() as u64,
            members: members().map(|member| member.address.node).collect(),
            repair_in: disks.iter().find_map(|disk| self.awaited.get(&disk.address.node).copied()),
        })
    }
}
