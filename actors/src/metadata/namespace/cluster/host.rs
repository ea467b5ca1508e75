//! Tracks the state of hosts and gateways, using the reports from each host's service.

use super::ClusterServer;
use crate::metadata::namespace::identity::Sender;
use dfs_core::format::FormatLevel;
use dfs_core::limit::{DESCRIBED_NODES_MAX, HOST_SILENCE_MS};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{DescribeHost, DescribedNode, DescribedNodes, LocateHost};
use dfs_core::placement::location::Location;
use dfs_core::types::id::{NodeId, Role};
use dfs_core::wire::NodeAddress;
use dfs_core::wire::metadata::{GatewayInfo, Health, ReportHost};
use dfs_engine::raft::StateView;
use dfs_metadata::{self as meta, MetadataError};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::time::Instant;

/// A host's report expires after this time.
const SILENCE: Duration = Duration::from_millis(HOST_SILENCE_MS);

/// The latest report from each host's service. Kept only in memory.
#[derive(Debug, Default)]
pub(super) struct HostContacts {
    /// The current Raft term, and when this node first accessed the reports in that term.
    term: Option<(u64, Instant)>,
    /// The hosts whose service is running, by name.
    hosts: BTreeMap<String, HostContact>,
}

/// The latest report from one host.
#[derive(Debug)]
struct HostContact {
    received_at: Instant,
    running_gateways: Vec<NodeId>,
}

impl ClusterServer<'_> {
    /// Runs `work` on the hosts' latest reports (`HostContacts`), after dropping the expired ones.
    ///
    /// The second argument of `work` is true once every running service has had time to report to
    /// this leader.
    fn with_contacts<T>(&self, work: impl FnOnce(&mut HostContacts, bool) -> T) -> T {
        let term = self.raft.leadership().term;
        let mut contacts = self.memory.contacts.lock();

        // Restart the waiting period whenever the term changes.
        contacts.term.take_if(|(known_term, _)| *known_term != term);
        let (_, listening_since) = *contacts.term.get_or_insert((term, Instant::now()));
        let is_grace_period_over = listening_since.elapsed() > SILENCE;

        contacts.hosts.retain(|_, contact| contact.received_at.elapsed() < SILENCE);
        work(&mut contacts, is_grace_period_over)
    }

    /// Records a host's report. Returns the host's storage nodes that are offline or refuse writes.
    ///
    /// `domains` has the names of the host's zone and rack. A service of 0.4.0 sends none.
    pub(crate) async fn report_host(
        &self,
        report: ReportHost,
        domains: Option<[String; 2]>,
        sender: Sender,
        deadline: Instant,
    ) -> Result<Vec<NodeId>, Refusal> {
        let ReportHost { mut description, gateways } = report;
        if !description.is_valid() || gateways.len() > DESCRIBED_NODES_MAX {
            return Err(Refusal::TooLarge);
        }

        // Identify the host by its key, and ignore nodes that do not belong to it.
        let read = move |view: &StateView| {
            let (name, host) = meta::host_of(view, sender.key)?;
            let level = meta::format_level(view)?;
            Ok::<_, MetadataError>((meta::host_description(view, &name)?, name, host, level))
        };
        let (stored_description, name, host, level) = self.raft.read(read).await?;
        description.nodes.retain(|node| host.nodes.contains_key(&node.name));

        let storage_nodes = description.nodes.iter().filter(|node| node.name.role == Role::Storage);
        let addresses: BTreeMap<NodeId, _> =
            storage_nodes.map(|node| (node.name.id, node.address.ip())).collect();
        let status = self.watcher.status(addresses.keys().copied().collect(), deadline).await?;
        let status: BTreeMap<NodeId, _> = addresses.keys().copied().zip(status).collect();

        // Ignore the report if one of the nodes is alive at another address: the sender is a clone
        // of the machine. A machine that has moved is accepted once its nodes register again.
        let registered_nodes = self.raft.storage_nodes();
        let runs_elsewhere = |(node, reported_ip): (&NodeId, &IpAddr)| {
            registered_nodes.get(*node).is_some_and(|record| *reported_ip != record.address.ip())
                && status[node].health == Health::Alive
        };
        if addresses.iter().any(runs_elsewhere) {
            return Ok(Vec::new());
        }

        self.with_contacts(|contacts, _| {
            if description.is_stopping {
                contacts.hosts.remove(&name);
            } else {
                let contact =
                    HostContact { received_at: Instant::now(), running_gateways: gateways };
                contacts.hosts.insert(name.clone(), contact);
            }
        });

        if stored_description.as_ref() != Some(&description) {
            self.raft.write(DescribeHost { name: name.clone(), description }).await?;
        }
        if let Some([zone, rack]) = domains.filter(|_| level >= FormatLevel::RELEASE_0_5) {
            // An invalid name in `machine.toml` leaves the location unknown, which `status` shows.
            let is_valid = Location::is_name(&zone) && Location::is_name(&rack);
            let has_names = !zone.is_empty() || !rack.is_empty();
            let location =
                (is_valid && has_names).then(|| Location { zone, rack, host: name.clone() });
            if registered_nodes.host_location(&name) != location {
                self.raft.write(LocateHost { name, location }).await?;
            }
        }

        let unhealthy_nodes = status.iter().filter(|(_, status)| {
            matches!(status.health, Health::Suspect | Health::Dead)
                || status.load.is_some_and(|load| load.refuses_chunks)
        });
        Ok(unhealthy_nodes.map(|(node, _)| *node).collect())
    }

    /// Returns the hosts whose service is running and has reported recently.
    pub(super) fn responding_hosts(&self) -> BTreeSet<String> {
        self.with_contacts(|contacts, _| contacts.hosts.keys().cloned().collect())
    }

    /// Returns the addresses of the S3 gateways, with the running ones first.
    pub(crate) async fn gateway_addresses(&self) -> Result<Vec<SocketAddr>, Refusal> {
        // Confirm the leadership, because only the leader knows which gateways run.
        self.raft.read_index().await?;

        let registry = self.raft.storage_nodes();
        let mut gateways = self.gateways(registry.described()).await?;
        gateways.sort_by_key(|gateway| gateway.is_running != Some(true));
        Ok(gateways.iter().map(|gateway| gateway.address.address).collect())
    }

    /// Returns the state of each S3 gateway in `described`, the nodes that the hosts have reported.
    pub(super) async fn gateways(
        &self,
        described: &DescribedNodes,
    ) -> Result<Vec<GatewayInfo>, Refusal> {
        let now = self.raft.cluster_time();
        let in_maintenance = self
            .raft
            .read_local(move |view| meta::excused_members(view, Role::Gateway, now))
            .await?;
        let gateways = described
            .0
            .values()
            .filter(|entry| entry.node.name.role == Role::Gateway)
            .take(DESCRIBED_NODES_MAX);
        let registry = self.raft.storage_nodes();

        self.with_contacts(|contacts, is_grace_period_over| {
            let describe = |gateway: &DescribedNode| {
                let id = gateway.node.name.id;
                let is_running = match contacts.hosts.get(&gateway.host) {
                    Some(contact) => Some(contact.running_gateways.contains(&id)),
                    None if is_grace_period_over || gateway.is_stopping => Some(false),
                    // The host has not had time to report to this leader.
                    None => None,
                };

                GatewayInfo {
                    address: NodeAddress { node: id, address: gateway.node.address },
                    host: gateway.host.clone(),
                    is_running,
                    is_excused: in_maintenance.contains(&id),
                    location: registry.host_location(&gateway.host).into(),
                }
            };
            Ok(gateways.map(describe).collect())
        })
    }
}
