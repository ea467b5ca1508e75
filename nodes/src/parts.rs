//! The components that a node consists of, and the description of a node for status requests.

use crate::environment::Machine;
use crate::process;
use dfs_actors::metadata::namespace::MetadataParts;
use dfs_actors::runtime::listener::Gate;
use dfs_actors::runtime::meter::{Meter, MethodReport};
use dfs_actors::storage::backup_actor::BackupArguments;
use dfs_actors::storage::heartbeat::HeartbeatArguments;
use dfs_core::model::ScanStatus;
use dfs_core::types::time::whole_milliseconds;
use dfs_core::wire::Service;
use dfs_core::wire::metadata::{NodeDescription, NodeWork, RequestCount};
use dfs_engine::disk::metered::MeteredDisk;
use dfs_engine::key_value::metered::MeteredStores;
use dfs_supervision::supervisor::TreeStatus;
use dfs_transport::endpoint::Endpoint;
use dfs_transport::renewal::Renewer;
use dfs_transport::world::World;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// A node's description counts a request as slow if it took longer than this.
const SLOW_REQUEST: Duration = Duration::from_secs(1);

/// The components that all actors of a node share.
pub struct NodeParts {
    pub world: World,
    pub endpoint: Endpoint,
    /// The address that other nodes and clients use for this node.
    pub address: SocketAddr,
    /// Absent if the node's certificates come from an authority outside the cluster.
    pub renewer: Option<Arc<Renewer>>,
    /// The resources of a real machine. `None` for a simulated node.
    pub machine: Option<Machine>,
    pub started: Instant,
    pub disk: Arc<MeteredDisk>,
    pub stores: Arc<MeteredStores>,
    /// Admits requests until the node stops.
    pub gate: Gate,
    pub meter: Meter,
    /// Reports which actors run, and how often each was restarted.
    pub actors: Arc<TreeStatus>,
    pub role: RoleParts,
}

/// The components that only metadata nodes or only storage nodes have.
#[allow(clippy::large_enum_variant, reason = "each node has one")]
pub enum RoleParts {
    Metadata(MetadataParts),
    Storage(HeartbeatArguments, BackupArguments),
}

impl NodeParts {
    /// Returns true if a storage node has registered, or a metadata node knows the leader.
    pub fn is_ready(&self) -> bool {
        match &self.role {
            RoleParts::Metadata(metadata) => metadata.raft.leadership().leader.is_some(),
            RoleParts::Storage(heartbeat, _) => heartbeat.ready.load(Ordering::Relaxed),
        }
    }

    /// Returns the node's role, number, software version and current state.
    pub fn describe(&self) -> NodeDescription {
        let identity = self.endpoint.identity();
        let requests = self.request_counts();
        let actors = self.actors.actors_and_tasks(&self.world.scope);
        let raft = match &self.role {
            RoleParts::Metadata(metadata) => Some(&metadata.raft),
            RoleParts::Storage(..) => None,
        };

        NodeDescription {
            requests,
            scans: self.scans(),
            role: identity.role,
            cluster: self.endpoint.cluster(),
            certificate_expires: self.endpoint.certificate_expires(),
            issuer: self.endpoint.credentials().issuer(),
            node: identity.node().unwrap_or_default(),
            build: self.endpoint.build(),
            ready: self.is_ready(),
            votes: raft.map(|raft| raft.has_vote()),
            fault: raft.and_then(|raft| raft.own_fault()),
            actor_restarts: actors.iter().map(|actor| actor.restarts).sum(),
            uptime_ms: whole_milliseconds(self.started.elapsed()),
            actors,
            process: if self.machine.is_some() { process::usage() } else { None },
            work: NodeWork {
                sent_bytes: self.endpoint.traffic().bytes().0,
                received_bytes: self.endpoint.traffic().bytes().1,
                syncs: self.disk.meter.syncs.distribution().count()
                    + self.stores.syncs.distribution().count(),
                log_index: raft.map(|raft| raft.log_progress().last.unwrap_or(0)),
            },
            metrics: self.metrics_address(),
        }
    }

    /// Returns true if the cluster's settings let other machines read the nodes' metrics.
    pub fn has_remote_metrics(&self) -> bool {
        match &self.role {
            RoleParts::Metadata(metadata) => metadata.raft.has_remote_metrics(),
            RoleParts::Storage(heartbeat, _) => heartbeat.remote_metrics.load(Ordering::Relaxed),
        }
    }

    /// Returns the address of the node's metrics, preferring one that other machines can reach.
    fn metrics_address(&self) -> Option<SocketAddr> {
        let machine = self.machine.as_ref()?;
        let remote_address = machine.remote_metrics.filter(|_| self.has_remote_metrics());
        remote_address.or_else(|| machine.metrics.as_ref()?.local_addr().ok())
    }

    /// Returns the progress of the scans that this node runs.
    pub fn scans(&self) -> Vec<ScanStatus> {
        match &self.role {
            RoleParts::Metadata(metadata) if metadata.raft.is_leader() => {
                let mut scans = metadata.repair.scans.all();
                scans.extend(metadata.raft.scrub_status());
                scans
            }
            RoleParts::Metadata(metadata) => metadata.raft.scrub_status().into_iter().collect(),
            RoleParts::Storage(heartbeat, backups) => {
                heartbeat.scrub.scans().into_iter().chain(backups.handle.scan()).collect()
            }
        }
    }

    /// Returns how many requests of each method have finished, and how many of them were slow.
    fn request_counts(&self) -> Vec<RequestCount> {
        let count = |report: MethodReport| RequestCount {
            method: report.method.to_owned(),
            finished: report.durations.count(),
            slow: report.durations.count_above(SLOW_REQUEST),
        };

        // Skip the Raft and node services. Raft's requests are long-lived streams, so they would
        // all count as slow.
        let reports = self.meter.methods().into_iter();
        reports
            .filter(|report| !matches!(report.service, Service::Raft | Service::Node))
            .map(count)
            .collect()
    }
}
