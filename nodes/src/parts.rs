//! The components that a node consists of, and the description of a node for status requests.

use crate::environment::Machine;
use crate::process;
use dfs_actors::metadata::namespace::NamespaceServer;
use dfs_actors::runtime::listener::Gate;
use dfs_actors::runtime::meter::{Meter, MethodReport};
use dfs_actors::storage::backup_actor::BackupArguments;
use dfs_actors::storage::heartbeat::HeartbeatArguments;
use dfs_core::time::whole_milliseconds;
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

/// The components that all actors of a node share.
pub struct NodeParts {
    pub world: World,
    pub endpoint: Endpoint,
    /// The address that other nodes and clients use for this node.
    pub address: SocketAddr,
    /// Absent if the node's certificates come from an authority outside the cluster.
    pub renewer: Option<Arc<Renewer>>,
    /// What only a node on a real machine has, such as the TCP socket for Prometheus. `None` for a simulated node.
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
    Metadata(NamespaceServer),
    Storage(HeartbeatArguments, BackupArguments),
}

impl NodeParts {
    pub fn is_ready(&self) -> bool {
        match &self.role {
            RoleParts::Metadata(namespace) => namespace.raft.leadership().leader.is_some(),
            RoleParts::Storage(heartbeat, _) => heartbeat.ready.load(Ordering::Relaxed),
        }
    }

    /// Returns the node's role, number, software version and current state.
    pub fn describe(&self) -> NodeDescription {
        let identity = self.endpoint.identity();
        let count = |report: MethodReport| RequestCount {
            method: report.method.to_owned(),
            finished: report.durations.count(),
            slow: report.durations.count_above(Duration::from_secs(1)),
        };
        // The requests of Raft are streams that stay open.
        let methods =
            self.meter.methods().into_iter().filter(|report| !matches!(report.service, Service::Raft | Service::Node));
        let actors = self.actors.actors_and_tasks(&self.world.scope);

        NodeDescription {
            requests: methods.map(count).collect(),
            role: identity.role,
            cluster: self.endpoint.cluster(),
            certificate_expires: self.endpoint.certificate_expires(),
            issuer: self.endpoint.credentials().issuer(),
            node: identity.node().unwrap_or_default(),
            build: self.endpoint.build(),
            ready: self.is_ready(),
            votes: match &self.role {
                RoleParts::Metadata(namespace) => Some(namespace.raft.has_vote()),
                RoleParts::Storage(..) => None,
            },
            fault: match &self.role {
                RoleParts::Metadata(namespace) => namespace.raft.own_fault(),
                RoleParts::Storage(..) => None,
            },
            actor_restarts: actors.iter().map(|actor| actor.restarts).sum(),
            uptime_ms: whole_milliseconds(self.started.elapsed()),
            actors,
            process: self.machine.as_ref().and_then(|_| process::usage()),
            work: NodeWork {
                sent_bytes: self.endpoint.traffic().bytes().0,
                received_bytes: self.endpoint.traffic().bytes().1,
                syncs: [&self.disk.meter.syncs, &self.stores.syncs]
                    .map(|histogram| histogram.distribution().count())
                    .iter()
                    .sum(),
                log_index: match &self.role {
                    RoleParts::Metadata(namespace) => Some(namespace.raft.log_progress().last.unwrap_or(0)),
                    RoleParts::Storage(..) => None,
                },
            },
            metrics: self.machine.as_ref().and_then(|machine| machine.metrics.as_ref()?.local_addr().ok()),
        }
    }
}
