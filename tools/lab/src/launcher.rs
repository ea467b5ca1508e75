//! Starts, watches and stops a local cluster of real processes.
//!
//! A local cluster is made with `init` and `join` of [`dfs_machine`], and the service of each
//! machine starts its nodes.
//!
//! Owns a cluster directory ([`Layout`]) and the processes named by the pid files in it. Commands
//! lock the directory before they change it. A launcher can stop nodes that another launcher has
//! started.
//!
//! The launcher prints nothing itself.

mod fault;
mod gateway;
mod host;
mod layout;
mod lock;
mod missing;
mod port;
mod ready;
mod record;
pub mod report;
mod shape;
mod stop;

use crate::launcher::missing::Start;
use dfs_client::{Client, ClientSettings, advice};
use dfs_machine::local::{Process, log_file};
use dfs_machine::system::Linux;
use dfs_machine::{Program, format};
use dfs_transport::refusal::explain_refusal;
pub use gateway::{DEV_USER, DevSecrets, LocalS3};
pub use layout::Layout;
pub use port::PortReservations;
pub use shape::{RequestedShape, Shape};
use std::net::SocketAddr;

use dfs_client::failure::Failure;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{NodeName, Role};
use dfs_transport::world::World;
use lock::DirectoryLock;
use missing::MissingNodes;
use parking_lot::Mutex;
use ready::Starts;
use record::ClusterRecord;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::Duration;

/// Maximum time for the next node to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum time that a command waits for the lock of a cluster directory. Another `cluster up` may
/// hold the lock until its cluster is ready.
const LOCK_TIMEOUT: Duration = Duration::from_secs(45);

/// A node of a local cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalNode {
    /// The node's role and number.
    pub name: NodeName,
    /// The node's loopback address: TCP for a gateway, otherwise UDP.
    pub address: SocketAddr,
    /// Process id of the node. Absent if the node is not running.
    pub pid: Option<i32>,
    /// The path of its log.
    pub log: PathBuf,
}

/// A local cluster that works, possibly without some of its nodes.
#[derive(Debug)]
pub struct ReadyCluster {
    /// The number of nodes of each role.
    pub shape: Shape,
    /// The nodes that were not running before.
    pub started: Vec<NodeName>,
    /// The nodes that did not start, each with the reason.
    pub missing: BTreeMap<NodeName, Failure>,
    /// The nodes that were removed from the cluster.
    pub removed: Vec<NodeName>,
    /// Which of the stored secrets of [`DEV_USER`] the cluster still accepts.
    pub secrets: DevSecrets,
}

/// How long the nodes of a local cluster run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lifetime {
    /// The nodes exit with this process.
    EndsWithParent,
    /// The nodes keep running after this process exits.
    Independent,
}

/// Starts and stops the nodes of one local cluster.
#[derive(Debug)]
pub struct Launcher {
    world: World,
    layout: Layout,
    /// Path of the `dfs-cli` program that runs the nodes.
    executable: PathBuf,
    /// If true, the operating system kills the nodes when the thread that started them exits.
    end_with_parent: bool,
    /// The `dfs-cli serve` processes that this launcher started. It must reap them when they exit.
    services: Mutex<Vec<Child>>,
    /// The nodes that this launcher asked their machine's service to start.
    started: Mutex<BTreeSet<NodeName>>,
    reservations: PortReservations,
    pub(crate) program: Program,
}

impl Launcher {
    /// Creates a launcher for a cluster directory, which need not exist yet.
    ///
    /// If `lifetime` is `Independent`, the nodes keep running after this process exits.
    pub fn new(
        world: &World,
        directory: &Path,
        lifetime: Lifetime,
        program: Program,
    ) -> Result<Launcher, Failure> {
        let own_path = Path::new("/proc/self/exe");
        let executable = std::env::current_exe().map_err(Failure::cannot("find", own_path))?;
        let layout = Layout::of(directory)?;
        format::check_directory(&Linux, layout.root())?;

        Ok(Launcher {
            world: world.clone(),
            layout,
            executable,
            end_with_parent: lifetime == Lifetime::EndsWithParent,
            program,
            services: Mutex::default(),
            started: Mutex::default(),
            reservations: PortReservations::default(),
        })
    }

    /// Returns the paths of the cluster directory.
    pub fn layout(&self) -> &Layout {
        &self.layout
    }

    /// Starts all nodes that are not running, and waits until they are ready.
    ///
    /// A node may fail to start as long as the cluster works without it. The cluster needs a write
    /// quorum of storage nodes and a majority of the metadata nodes. Its first start needs all
    /// metadata nodes.
    ///
    /// An existing cluster can gain gateways, but no other nodes. A cluster with a gateway gets the
    /// user [`DEV_USER`]. After an error or a cancellation, some nodes may be running: see
    /// [`Launcher::stop_started`].
    pub async fn up(&self, requested: RequestedShape) -> Result<ReadyCluster, Failure> {
        // Refuse invalid node counts before creating the directory.
        let new_shape = requested.or(Shape::default());
        if !self.layout.record().exists() {
            new_shape.clone()?;
        }

        self.layout.create()?;
        let _lock = DirectoryLock::acquire(&self.layout, LOCK_TIMEOUT).await?;
        let mut record = match ClusterRecord::read(&self.layout.record())? {
            Some(record) => record,
            None => self.create_record(new_shape?)?,
        };

        // A shape is the number of nodes of each role. Save any new gateways in `cluster.toml`.
        let old_shape = record.shape;
        let shape = requested.or(record.shape)?;
        self.check_shape_change(old_shape, shape)?;
        self.reservations.reserve([record.console]);
        record = ClusterRecord { shape, ports: self.choose_ports(shape, record.ports)?, ..record };
        if shape != old_shape {
            record.write(&self.layout.record())?;
        }

        let hosts = self.prepare(&record).await?;
        let client = self.client(ready::client_settings())?;
        let is_new = record.cluster.is_none();
        let mut starts = Starts::new();
        let start = if is_new { Start::First } else { Start::Again };
        let mut missing = MissingNodes::new(shape, start);

        // Join new nodes, and start all stopped ones. `starts` collects their start times, and
        // `missing` fails the wait once too many nodes have failed.
        hosts.enrol(&client, &mut starts).await?;
        let names: Vec<_> = shape.names().collect();
        hosts.start(&names, &mut starts).await?;
        let removed = self
            .wait_until_ready(&client, names, &starts, |name, failure| missing.add(name, failure))
            .await?;
        starts.retain(|name, _| !removed.contains(name));
        // A removed metadata node must keep running, so that `meta add` can add it back.
        for name in removed.iter().filter(|name| name.role == Role::Storage) {
            self.forget_process(*name).await?;
        }

        // Replace the certificate-signing key if a disaster recovery lost it.
        hosts.restore_issuer().await;

        if is_new {
            record.cluster = Some(client.admin().status().await?.cluster);
            record.write(&self.layout.record())?;
        }
        let secrets = if shape.gateways() > 0 {
            self.prepare_dev_user().await?
        } else {
            DevSecrets::default()
        };

        let missing = missing.into_reasons();
        let started = starts.into_keys().filter(|name| !missing.contains_key(name)).collect();
        Ok(ReadyCluster { shape, started, missing, removed, secrets })
    }

    /// Stops a removed node, and keeps its exit from being shown as a crash.
    async fn forget_process(&self, name: NodeName) -> Result<(), Failure> {
        if let Some(process) = self.running(name) {
            self.terminate(name, process).await?;
        }
        let _ = std::fs::remove_file(self.layout.pid(name));
        Ok(())
    }

    /// Fails unless `new` equals `old` or only adds gateways to it.
    fn check_shape_change(&self, old: Shape, new: Shape) -> Result<(), Failure> {
        if new == old.with_gateways(old.gateways().max(new.gateways()))? {
            return Ok(());
        }

        if new.is_encrypted() != old.is_encrypted() {
            let message =
                format!("the cluster in {} is not encrypted", self.layout.root().display());
            return Err(Failure::usage(message)
                .hint("only a new cluster can be; use another name or directory with --cluster"));
        }

        // Suggest the options that match the existing cluster.
        let metadata = old.metadata();
        let storage = old.storage();
        let gateways = old.gateways();
        let hosts = if new.hosts() == old.hosts() {
            String::new()
        } else {
            format!(" --hosts {}", old.hosts())
        };
        let message = format!("the cluster in {} has {old}", self.layout.root().display());
        Err(Failure::usage(message).hint(format_args!(
            "use -m {metadata} -s {storage} -g {gateways}{hosts}, or another name or directory \
             with --cluster"
        )))
    }

    /// Chooses the ports of a new cluster and writes them to `cluster.toml`.
    ///
    /// Fails if the cluster directory contains files other than the lock.
    fn create_record(&self, shape: Shape) -> Result<ClusterRecord, Failure> {
        if !self.layout.is_empty()? {
            let message =
                format!("{} contains other files and no cluster", self.layout.root().display());
            return Err(Failure::already_exists(message)
                .hint("use another name or directory with --cluster"));
        }

        let record = ClusterRecord {
            shape,
            ports: self.choose_ports(shape, BTreeMap::new())?,
            console: self.free_port("the console")?,
            cluster: None,
        };
        record.write(&self.layout.record())?;
        Ok(record)
    }

    /// Creates a client of this local cluster.
    pub fn client(&self, settings: ClientSettings) -> Result<Client, Failure> {
        Ok(Client::from_file(&self.world, &self.layout.client(), settings)?)
    }

    /// Returns all nodes of the local cluster, metadata nodes first.
    pub fn nodes(&self) -> Result<Vec<LocalNode>, Failure> {
        let record = self.record()?;
        let node = |name| LocalNode {
            name,
            address: record.address(name),
            pid: self.running(name).map(|process| process.pid()),
            log: self.layout.log(name),
        };
        Ok(record.shape.names().map(node).collect())
    }

    /// Reads `cluster.toml`. Fails if the directory has no cluster.
    fn record(&self) -> Result<ClusterRecord, Failure> {
        ClusterRecord::read(&self.layout.record())?.ok_or_else(|| {
            Failure::not_found(format_args!(
                "there is no cluster in {}",
                self.layout.root().display()
            ))
            .hint(advice!("start one with {}, or choose another with --cluster", "cluster up"))
        })
    }

    /// Reads `cluster.toml`. Fails if the cluster has no node with this name.
    fn record_with(&self, name: NodeName) -> Result<ClusterRecord, Failure> {
        let record = self.record()?;
        if record.ports.contains_key(&name) {
            return Ok(record);
        }

        let message = format!("there is no node {name}: the cluster has {}", record.shape);
        Err(Failure::not_found(message).hint(advice!("{} lists all nodes", "cluster status")))
    }

    /// Returns the last `count` lines of a node's log.
    pub fn log_tail(&self, name: NodeName, count: usize) -> Result<Vec<String>, Failure> {
        // Fail if the cluster has no such node.
        self.record_with(name)?;
        let path = self.layout.log(name);
        log_file::tail(&path, count).map_err(Failure::cannot("read", &path))
    }

    /// Returns the last log message of a crashed node.
    ///
    /// Returns `None` if the node is running or was stopped by a launcher.
    pub fn failure_of(&self, name: NodeName) -> Option<String> {
        // A launcher removes the pid file when it stops a node, so a stale file means a crash.
        let has_failed = self.layout.pid(name).exists() && self.running(name).is_none();
        if has_failed { Some(log_file::last_message(&self.layout.log(name))) } else { None }
    }

    /// Restarts a node, or starts it if it is not running. Waits until the node is ready.
    pub async fn restart(&self, name: NodeName) -> Result<(), Failure> {
        let record = self.record_with(name)?;
        let _lock = DirectoryLock::acquire(&self.layout, LOCK_TIMEOUT).await?;

        // Reserve the port, so that no other launcher takes it while the node is down.
        self.reservations.reserve(record.ports.get(&name).copied());
        if let Some(process) = self.running(name) {
            self.terminate(name, process).await?;
        }

        let hosts = self.prepare(&record).await?;
        let mut starts = Starts::new();
        hosts.start(&[name], &mut starts).await?;

        let client = self.client(ready::client_settings())?;
        let removed =
            self.wait_until_ready(&client, vec![name], &starts, |_, failure| Err(failure)).await?;
        if !removed.is_empty() {
            let message =
                format!("{name} is not in service: {}", explain_refusal(&Refusal::NodeRemoved));
            return Err(Failure::other(message));
        }

        // Replace the certificate-signing key if a disaster recovery lost it.
        hosts.restore_issuer().await;
        Ok(())
    }

    /// Returns the process of a node, if the node is running.
    fn running(&self, name: NodeName) -> Option<Process> {
        self.process(&self.layout.pid(name))
    }

    /// Returns the process in a pid file, if it is running.
    fn process(&self, file: &Path) -> Option<Process> {
        // Reap the services that have exited.
        self.services.lock().retain_mut(|child| matches!(child.try_wait(), Ok(None)));
        Process::read(file).filter(Process::is_running)
    }

    /// Returns the names of all nodes that are running.
    pub fn running_nodes(&self) -> Result<BTreeSet<NodeName>, Failure> {
        Ok(self.record()?.shape.names().filter(|name| self.running(*name).is_some()).collect())
    }
}

impl Launcher {
    /// Returns a launcher for `path`: a local cluster's directory or its client file.
    pub fn find(world: &World, path: &Path, program: Program) -> Result<Launcher, Failure> {
        if !path.is_file() {
            return Launcher::new(world, path, Lifetime::Independent, program);
        }

        let path = std::path::absolute(path).map_err(Failure::cannot("find", path))?;
        let layout = Layout::of(path.parent().unwrap_or(&path))?;
        // Accept only the cluster's own client file. Another file in its directory may describe a
        // different cluster.
        if layout.client() == path && layout.record().exists() {
            return Launcher::new(world, layout.root(), Lifetime::Independent, program);
        }

        Err(Failure::usage(format_args!("{} does not belong to a local cluster", path.display()))
            .hint("choose the directory of a local cluster with --cluster, or unset DFS_CLUSTER"))
    }
}

#[cfg(test)]
mod tests;
