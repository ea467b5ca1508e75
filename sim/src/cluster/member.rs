//! A node of a simulated cluster.

use super::{ClusterError, SETTLE_TIMEOUT};
use crate::check::verdict::AnyError;
use crate::world::Machine;
use crate::world::disk::Crash;
use crate::world::process::Process;
use dfs_core::format::build::Build;
use dfs_core::model::RecoveryAdmin;
use dfs_core::types::id::{NodeId, NodeName};
use dfs_core::types::task::TaskName;
use dfs_nodes::settings::NodeSettings;
use dfs_nodes::{Environment, Node, RecoveredState, RecoveryRequest, RecoverySource};
use dfs_transport::identity::Identity;
use dfs_transport::peers::Destination;
use dfs_transport::world::Scope;
use futures_util::FutureExt;
use std::collections::BTreeSet;

/// A node with its simulated machine, certificate and settings. It may be stopped.
pub struct Member {
    machine: Machine,
    identity: Identity,
    pub(super) settings: NodeSettings,
    pub(super) node: Option<Node>,
    /// The number of panics that were injected since the node last started.
    injected_panics: u64,
    /// The build that the node runs at its next start.
    pub build: Build,
}

impl Member {
    pub(super) fn new(machine: Machine, identity: Identity, settings: NodeSettings) -> Member {
        Member {
            machine,
            identity,
            settings,
            node: None,
            injected_panics: 0,
            build: Build::default(),
        }
    }

    /// Returns a stopped node with the same identity, on an empty machine with another address.
    pub fn duplicate(&self, number: u64) -> Member {
        let machine = self.machine.duplicate(number);
        let mut settings = self.settings.clone();
        settings.listen.set_ip(machine.address());
        Member { build: self.build, ..Member::new(machine, self.identity.clone(), settings) }
    }

    /// Boots the machine and starts the node with the data on its disk.
    ///
    /// If the node fails to start, the machine is switched off again.
    pub async fn start(&mut self) -> Result<(), dfs_nodes::StartError> {
        let environment = self.boot();
        match dfs_nodes::start(self.settings.clone(), environment).await {
            Ok(node) => {
                self.node = Some(node);
                self.injected_panics = 0;
                Ok(())
            }
            Err(error) => {
                self.machine.crash(Crash::Process, || {});
                Err(error)
            }
        }
    }

    /// Starts a node that is expected to fail, and returns why it refused to start or exited.
    pub async fn run_until_it_ends(&mut self) -> Result<String, AnyError> {
        if let Err(error) = self.start().await {
            return Ok(error.to_string());
        }

        let node = self.node.as_ref().ok_or("the node was started")?;
        let exit_reason = tokio::time::timeout(SETTLE_TIMEOUT, node.ended()).await;
        self.crash(Crash::Process);

        Ok(exit_reason.map_err(|_| format!("{} keeps running", self.name()))?.to_string())
    }

    /// Recovers the metadata cluster on this node, which must not be running.
    ///
    /// `lost_nodes` are the metadata nodes that have lost their disks. `source` may be outdated.
    pub async fn recover_metadata(
        &mut self,
        source: RecoverySource,
        lost_nodes: BTreeSet<NodeId>,
        admin: Option<RecoveryAdmin>,
    ) -> Result<(), AnyError> {
        let request = RecoveryRequest {
            lost: lost_nodes,
            admin,
            allows_older: true,
            ..RecoveryRequest::new(source)
        };
        self.run_recovery(request).await.map(drop)
    }

    /// Runs `meta recover` on this node, which must not be running.
    pub async fn run_recovery(
        &mut self,
        request: RecoveryRequest,
    ) -> Result<RecoveredState, AnyError> {
        let environment = self.boot();
        let request = RecoveryRequest { wrapping_key: Some(super::WRAPPING_KEY), ..request };
        let result = dfs_nodes::recover(&self.settings, environment, request).await;

        // Switch the machine off again, even if the recovery failed.
        self.machine.crash(Crash::Process, || {});
        Ok(result??)
    }

    /// Returns the node's metrics, or an empty string if it is not running.
    pub async fn metrics(&self) -> String {
        match &self.node {
            Some(node) => node.metrics().await,
            None => String::new(),
        }
    }

    fn boot(&mut self) -> Environment {
        let incarnation = self.machine.boot();
        let identity = self.identity.clone();
        Environment {
            world: incarnation.world,
            identity,
            disk: incarnation.disk,
            stores: incarnation.stores,
            build: self.build,
            machine: None,
        }
    }

    /// Stops the machine at once, without stopping the node first.
    pub fn crash(&mut self, crash: Crash) {
        let node = self.node.take();
        self.machine.crash(crash, || {
            if let Some(node) = node {
                node.kill();
            }
        });
    }

    /// Stops the node gracefully, as SIGTERM does, and then switches the machine off.
    pub async fn stop(&mut self) {
        if let Some(node) = self.node.take() {
            node.stop().await;
            self.machine.crash(Crash::Process, || {});
        }
    }

    /// Makes the node listen on the next port after its next start.
    pub fn move_to_next_port(&mut self) {
        let listen = &mut self.settings.listen;
        listen.set_port(listen.port() + 1);
    }

    pub fn name(&self) -> NodeName {
        self.settings.name()
    }

    pub fn id(&self) -> NodeId {
        self.settings.node
    }

    pub fn destination(&self) -> Destination {
        Destination {
            address: self.settings.listen,
            role: self.settings.role.role(),
            node: Some(self.settings.node),
        }
    }

    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    pub fn machine(&self) -> &Machine {
        &self.machine
    }

    /// True if the node was started and has neither been stopped nor crashed since then.
    pub fn runs(&self) -> bool {
        self.node.is_some()
    }

    /// Returns the scope of the node's tasks, if its machine is on.
    pub fn scope(&self) -> Option<&Scope> {
        self.machine.process().map(Process::scope)
    }

    /// Makes a task of the node panic after `steps` more steps, if the node is running.
    pub fn inject_panic(&mut self, task: TaskName, steps: u32) {
        let Some(scope) = self.scope().cloned() else { return };
        scope.inject_panic(task, steps);
        self.injected_panics += 1;

        // On the first injection, start a watcher that kills the node if a task failure reaches its
        // root scope. A real process would exit then.
        if self.injected_panics == 1 {
            scope.clone().spawn_request(async move {
                scope.failed().await;
                scope.kill();
            });
        }
    }

    /// Withdraws an injected panic that has not happened yet.
    pub fn cancel_panic(&self) {
        if let Some(scope) = self.scope() {
            scope.cancel_panic();
        }
    }

    /// Returns the number of injected panics since the last start.
    ///
    /// The checks tolerate one actor restart for each of them.
    pub fn injected_panics(&self) -> u64 {
        self.injected_panics
    }

    /// True if the node has exited because of an injected panic.
    pub fn has_exited_after_panic(&self) -> bool {
        self.injected_panics > 0 && self.scope().and_then(Scope::failure).is_some()
    }

    /// Fails if the node has exited unexpectedly.
    pub fn check(&self) -> Result<(), ClusterError> {
        match self.node.as_ref().and_then(|node| node.ended().now_or_never()) {
            None => Ok(()),
            Some(reason) => Err(ClusterError::EndedByItself { name: self.name(), reason }),
        }
    }

    /// Returns the name of a storage node's shared host, or "" if it has a host to itself.
    pub fn host(&self) -> &str {
        &self.settings.location.host
    }

    /// Returns the name of a storage node's zone, or "" if it has none.
    pub fn zone(&self) -> &str {
        &self.settings.location.zone
    }

    /// Moves a storage node to a host. Takes effect at its next start.
    pub fn set_host(&mut self, host: usize) {
        self.settings.location.host = host.to_string();
    }

    /// Gives a node the location and the build of `other`. Takes effect at its next start.
    pub fn install_like(&mut self, other: &Member) {
        self.settings.location = other.settings.location.clone();
        self.build = other.build;
    }

    /// Moves a storage node to a zone. Takes effect at its next start.
    pub fn set_zone(&mut self, zone: u64) {
        self.settings.location.zone = zone.to_string();
    }
}
