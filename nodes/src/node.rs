//! Starts and stops a node: creates all components from the settings and the environment.

use crate::directory_check::until_file_is_lost;
use crate::environment::Environment;
use crate::parts::{NodeParts, RoleParts};
use crate::settings::{NodeSettings, RoleSettings};
use crate::tree;
use dfs_actors::metadata::namespace::MetadataParts;
use dfs_actors::runtime::listener::Gate;
use dfs_actors::runtime::meter::Meter;
use dfs_actors::storage::backup_actor::{BackupArguments, BackupHandle};
use dfs_actors::storage::heartbeat::{HeartbeatArguments, HeartbeatHandle};
use dfs_actors::storage::replicator::ReplicatorHandle;
use dfs_actors::storage::revocation_store::RevocationStore;
use dfs_actors::storage::scrub_actor::ScrubHandle;
use dfs_actors::storage::storage_node::{
    ClientActivity, LastClusterTime, MeasuredLatencies, StorageNode,
};
use dfs_core::format::build::Build;
use dfs_core::model::encryption::EncryptionKey;
use dfs_core::model::token::TokenSecret;
use dfs_core::placement::class::DiskClass;
use dfs_core::placement::location::Location;
use dfs_core::settings::ClusterSettings;
use dfs_core::types::id::{BootId, ClusterId, NodeId, Role};
use dfs_core::types::task::TaskName;
use dfs_engine::chunk_store::{self, ChunkStore, OpenStore, StoreError, StoreSettings};
use dfs_engine::directory_level::{self, DirectoryLevel};
use dfs_engine::disk::metered::MeteredDisk;
use dfs_engine::disk::{Disk, DiskLock};
use dfs_engine::key_value::metered::MeteredStores;
use dfs_engine::key_value::{KeyValue, KeyValueError, KeyValueStores};
use dfs_engine::raft::{self, InitialiseError, OpenRaft, RaftEngine, RaftOpenError};
use dfs_engine::report_outbox::ReportOutbox;
use dfs_supervision::supervisor::{GaveUp, Supervisor, TreeStatus};
use dfs_transport::address::HostAddress;
use dfs_transport::endpoint::{BindError, Endpoint, EndpointSettings, THREADS_DEFAULT_MAX};
use dfs_transport::renewal::Renewer;
use dfs_transport::world::{Killed, OwnedTask, World};
use futures_util::future::BoxFuture;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a stopping storage node tries to report its shutdown to the metadata leader.
const LEAVE_WITHIN: Duration = Duration::from_secs(1);
/// How long transfers may continue on a stopping storage node before they are cancelled.
const DRAIN_TRANSFERS_WITHIN: Duration = Duration::from_secs(5);
/// How long requests may continue on a stopping metadata node before they are cancelled.
///
/// This is short, because no other node can become leader until then.
const DRAIN_REQUESTS_WITHIN: Duration = Duration::from_secs(1);

/// Why a node cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data directory is empty, and was not expected to be.
    #[error("the data directory is empty")]
    Empty,
    /// Another process uses the data directory.
    #[error("the data directory is in use by another process; stop that one first")]
    InUse,
    /// The data directory cannot be used.
    #[error("cannot use the data directory: {0}")]
    Data(#[from] io::Error),
    /// The key-value store that contains the index of chunks cannot be opened.
    #[error("cannot open the node's own records: {0}")]
    Records(#[from] KeyValueError),
    /// The node's UDP address or the certificate of the certificate authority cannot be used.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// The UDP socket does not report its own address.
    #[error("the socket failed: {0}")]
    Socket(io::Error),
    /// The store for chunks (pieces of files) cannot be opened.
    #[error("cannot open the chunk store: {0}")]
    Store(#[from] StoreError),
    /// The log of the metadata cluster cannot be opened.
    #[error("cannot open the Raft log: {0}")]
    Raft(#[from] RaftOpenError),
    /// An actor, which is a component of the node, cannot start.
    #[error(transparent)]
    Tree(#[from] GaveUp),
    /// A simulated crash killed the node during its start.
    #[error("the node was killed during startup")]
    Killed(#[from] Killed),
}

/// The members and settings of a new cluster.
#[derive(Clone, Debug)]
pub struct InitialiseCluster {
    /// The ids and addresses of the first metadata nodes.
    pub members: BTreeMap<NodeId, SocketAddr>,
    /// The settings that apply to the whole cluster.
    pub settings: ClusterSettings,
    /// The wrapping key, if the cluster is to encrypt its data disks and backups.
    pub wrapping_key: Option<EncryptionKey>,
}

/// A running metadata or storage node.
pub struct Node {
    parts: Arc<NodeParts>,
    supervisor: Supervisor,
    /// The task that watches the Raft members. `None` on a storage node.
    raft_members: Option<OwnedTask<()>>,
    #[allow(dead_code, reason = "held: the task ends with the node")]
    directory_check: OwnedTask<()>,
    #[allow(dead_code, reason = "held: it locks the data directory")]
    lock: Option<DiskLock>,
}

/// Starts a metadata or storage node.
///
/// # Errors
/// [`StartError`] says what failed. Everything that was already started is stopped again.
pub fn start(
    settings: NodeSettings,
    environment: Environment,
) -> BoxFuture<'static, Result<Node, StartError>> {
    // Box the future, so that the node's code is compiled once in this crate and not again in each
    // caller.
    Box::pin(async move {
        let world = environment.world.clone();

        // Run inside the node's scope, so that a failed start can kill all tasks that it spawned.
        let outcome = world.scope.enter(assemble(settings, environment)).await;
        if outcome.is_err() {
            world.scope.kill();
        }

        outcome
    })
}

/// Locks the data directory, binds the endpoint, opens the stored data, and starts the actors.
async fn assemble(settings: NodeSettings, environment: Environment) -> Result<Node, StartError> {
    let Environment { world, identity, disk, stores, build, machine } = environment;
    let disk = Arc::new(MeteredDisk::new(disk));
    let stores = Arc::new(MeteredStores::new(stores));

    check_level(&world, disk.clone(), build).await?;
    if !settings.may_be_empty && is_empty(&world, settings.role.role(), disk.clone()).await? {
        return Err(StartError::Empty);
    }
    let mut lock = Some(lock(&world, disk.clone()).await?);
    let level_disk = disk.clone();
    let level = world.scope.blocking(move || DirectoryLevel::open(level_disk, build.levels));
    let level = Arc::new(level.await??);

    let NodeSettings { listen, max_udp_payload, large_packets, .. } = settings;
    let threads = settings.threads.unwrap_or_else(|| default_threads(&world, &settings, &*disk));
    let endpoint_settings = EndpointSettings {
        listen,
        max_udp_payload,
        large_packets,
        threads,
        build,
        ..EndpointSettings::default()
    };
    let endpoint = Endpoint::bind(&world, identity, endpoint_settings)?;

    let bound_address = endpoint.local_address().map_err(StartError::Socket)?;
    // Use the bound port: if the configured port is 0, the operating system chose one.
    let address =
        settings.advertise.unwrap_or_else(|| SocketAddr::new(listen.ip(), bound_address.port()));

    let opener = RoleOpener {
        world: &world,
        endpoint: &endpoint,
        address,
        level,
        node: settings.node,
        disk: disk.clone(),
    };

    let (RoleSettings::Metadata { metadata: seeds, .. }
    | RoleSettings::Storage { metadata: seeds, .. }) = &settings.role;
    let renewer = Renewer::new(&endpoint, seeds.clone()).map(Arc::new);

    let role = match settings.role {
        RoleSettings::Metadata { metadata, snapshot_entries } => {
            opener.open_metadata(stores.clone(), metadata, snapshot_entries).await?
        }
        RoleSettings::Storage { metadata, reserve, disk_class } => {
            let reserve_bytes = reserve.map(|reserve| reserve.0);
            let store_settings =
                StoreSettings { reserve_bytes, disk_class, ..StoreSettings::default() };

            // Release the lock, because the chunk store locks the directory itself.
            lock = None;
            opener
                .open_storage(
                    stores.clone(),
                    metadata,
                    store_settings,
                    settings.may_be_empty,
                    settings.location,
                )
                .await?
        }
    };

    let parts = Arc::new(NodeParts {
        world,
        endpoint,
        address,
        renewer,
        machine,
        started: Instant::now(),
        disk,
        stores,
        gate: Gate::new(),
        meter: Meter::default(),
        actors: Arc::new(TreeStatus::default()),
        role,
    });

    let scope = &parts.world.scope;
    let supervisor = Supervisor::start(scope, tree::of(&parts), parts.actors.clone()).await?;

    // Spawn this task outside the supervision tree. It belongs to the Raft engine, so an actor's
    // restart must not interrupt it.
    let raft_members = match &parts.role {
        RoleParts::Metadata(metadata) => Some(
            scope.spawn_permanent(TaskName::RaftMembers, metadata.raft.clone().watch_members()),
        ),
        RoleParts::Storage(..) => None,
    };

    // This task's end stops the node without saving anything.
    let directory_check =
        scope.spawn_permanent(TaskName::DirectoryCheck, until_file_is_lost(parts.clone()));

    tracing::info!(listen = %bound_address, advertise = %address, threads, "ready");
    Ok(Node { parts, supervisor, raft_members, directory_check, lock })
}

/// Returns how many threads serve a node's connections, unless its settings say so.
///
/// One thread keeps up with an HDD. On a small machine, more would only compete for the cores.
fn default_threads(world: &World, settings: &NodeSettings, disk: &dyn Disk) -> usize {
    let RoleSettings::Storage { disk_class, .. } = settings.role else { return 1 };
    let has_use_for_more = world.scope.cores() >= THREADS_DEFAULT_MAX
        && disk_class.unwrap_or_else(|| disk.class()) == DiskClass::Ssd;
    if has_use_for_more { THREADS_DEFAULT_MAX } else { 1 }
}

/// Returns true if the data directory has no files of a node with this role.
async fn is_empty(world: &World, role: Role, disk: Arc<dyn Disk>) -> Result<bool, StartError> {
    let directory = if role == Role::Metadata { raft::DIRECTORY } else { chunk_store::DIRECTORY };
    match world.scope.blocking(move || disk.list(directory)).await? {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
        Err(error) => Err(error.into()),
        // A recovery that refused its backup leaves the empty directory behind.
        Ok(names) => Ok(role == Role::Metadata && names.is_empty()),
    }
}

/// Locks the data directory, so that no other process uses it.
pub(crate) async fn lock(world: &World, disk: Arc<dyn Disk>) -> Result<DiskLock, StartError> {
    match world.scope.blocking(move || disk.lock()).await? {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Err(StartError::InUse),
        lock => Ok(lock?),
    }
}

/// Fails unless `build` supports the format level of the data directory. Changes nothing.
pub(crate) async fn check_level(
    world: &World,
    disk: Arc<dyn Disk>,
    build: Build,
) -> Result<(), StartError> {
    world.scope.blocking(move || directory_level::check(&*disk, build.levels)).await??;
    Ok(())
}

/// Opens a node's stored data, and creates the components of its role.
struct RoleOpener<'a> {
    world: &'a World,
    endpoint: &'a Endpoint,
    address: SocketAddr,
    level: Arc<DirectoryLevel>,
    node: NodeId,
    disk: Arc<dyn Disk>,
}

impl RoleOpener<'_> {
    /// Opens the Raft engine, and creates the state that a metadata node's actors share.
    async fn open_metadata(
        self,
        stores: Arc<dyn KeyValueStores>,
        seeds: Vec<HostAddress>,
        snapshot_entries: u64,
    ) -> Result<RoleParts, StartError> {
        let RoleOpener { world, endpoint, address, level, node, disk } = self;

        let peers = endpoint.peers();
        let levels = level.supported();
        let arguments =
            OpenRaft { world, node, address, seeds, peers, disk, stores, snapshot_entries, levels };
        let raft = RaftEngine::open(arguments).await?;

        Ok(RoleParts::Metadata(MetadataParts::new(world, raft, endpoint)))
    }

    /// Opens the chunk store, and creates the state that a storage node's actors share.
    ///
    /// `may_replace` allows this data directory to replace the node's previous one.
    async fn open_storage(
        self,
        stores: Arc<dyn KeyValueStores>,
        seeds: Vec<HostAddress>,
        settings: StoreSettings,
        may_replace: bool,
        mut location: Location,
    ) -> Result<RoleParts, StartError> {
        let RoleOpener { world, endpoint, address, level, node, disk } = self;
        let scope = &world.scope;
        let entropy = world.entropy.clone();

        let index_disk = disk.clone();
        let index = scope.blocking(move || open_chunk_index(&*stores, &*index_disk)).await??;

        let reports = ReportOutbox::default();
        let backup_disk = disk.clone();
        let arguments =
            OpenStore { scope, disk, index, entropy, reports: reports.clone(), settings };
        let store = ChunkStore::open(arguments).await?;
        tracing::info!(disk_class = ?store.disk_class(), "opened the chunk store");
        if let Some(cluster) = store.cluster() {
            endpoint.set_cluster(cluster);
        }

        let node = StorageNode {
            scope: scope.clone(),
            entropy: world.entropy.clone(),
            id: node,
            store,
            peers: endpoint.peers(),
            replicator: ReplicatorHandle::default(),
            reports,
            latencies: MeasuredLatencies::default(),
            clients: ClientActivity::default(),
            traffic: Arc::default(),
            writes: Arc::default(),
            write_check: Arc::default(),
            order_stripes: Default::default(),
            read_stripes: Default::default(),
            time: LastClusterTime::default(),
            journals: Arc::default(),
            is_stopping: Default::default(),
            boot: BootId(world.entropy.wide_number()),
        };

        let revocations =
            RevocationStore::open(scope.clone(), endpoint.clone(), backup_disk.clone()).await??;
        let backups = BackupArguments {
            handle: BackupHandle::default(),
            scope: scope.clone(),
            endpoint: endpoint.clone(),
            seeds: seeds.clone(),
            disk: backup_disk,
            wall_clock: world.wall_clock.clone(),
            store: node.store.clone(),
        };

        if location.host.is_empty() {
            location.host = address.ip().to_string();
        }
        let heartbeat = HeartbeatArguments {
            location,
            level,
            handle: HeartbeatHandle::default(),
            may_replace,
            backups: backups.handle.clone(),
            revocations: Arc::new(revocations),
            roster: dfs_actors::storage::heartbeat::RosterStore::new(backups.disk.clone()),
            scrub: ScrubHandle::default(),
            boot: node.boot,
            node,
            endpoint: endpoint.clone(),
            address,
            seeds,
            ready: Arc::default(),
            remote_metrics: Arc::default(),
            meter: Arc::default(),
            refused: Arc::default(),
        };
        Ok(RoleParts::Storage(heartbeat, backups))
    }
}

/// Opens the chunk store's index.
///
/// A damaged index is set aside for investigation, and replaced with an empty one. The chunk store
/// then rebuilds it from the stored chunks.
fn open_chunk_index(
    stores: &dyn KeyValueStores,
    disk: &dyn Disk,
) -> Result<Arc<dyn KeyValue>, KeyValueError> {
    const NAME: &str = "chunks";
    // If the disk is full, release reserved space so that the index can be opened.
    chunk_store::release_for_index(disk)?;

    // Check whether an earlier run recorded damage. Some damage shows only on a read, not when the
    // index is opened.
    if chunk_store::is_index_damaged(disk)? {
        tracing::error!("the chunk index was damaged; setting it aside and rebuilding it");
        stores.set_aside(NAME)?;
        chunk_store::forget_index_damage(disk)?;
    }

    match stores.open(NAME) {
        Err(KeyValueError::Damaged(error)) => {
            tracing::error!(
                %error,
                "the chunk index is damaged; setting it aside and rebuilding it"
            );
            stores.set_aside(NAME)?;
            stores.open(NAME)
        }
        outcome => outcome,
    }
}

impl Node {
    /// Returns the address that other nodes and clients use for this node.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.parts.address
    }

    /// Returns true if a storage node has registered, or a metadata node knows the leader.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.parts.is_ready()
    }

    /// Returns the current metrics of the node in Prometheus' text format.
    pub async fn metrics(&self) -> String {
        self.parts.metrics().await
    }

    /// Initialises a new cluster that includes this metadata node, and returns the cluster's id.
    ///
    /// # Errors
    /// [`InitialiseError`] says why the cluster cannot be initialised. On a storage node the error
    /// is [`InitialiseError::NotAMember`].
    pub async fn initialise(
        &self,
        cluster: InitialiseCluster,
    ) -> Result<ClusterId, InitialiseError> {
        let RoleParts::Metadata(metadata) = &self.parts.role else {
            return Err(InitialiseError::NotAMember);
        };

        let entropy = &self.parts.world.entropy;
        let id = ClusterId(entropy.wide_number());
        let secret = TokenSecret(entropy.bytes());
        let InitialiseCluster { members, settings, wrapping_key } = cluster;
        metadata.raft.initialise(members, id, settings, secret, wrapping_key).await?;
        Ok(id)
    }

    /// Waits until the node fails, and returns the reason. Never returns after a normal stop.
    pub async fn ended(&self) -> GaveUp {
        self.supervisor.gave_up().await
    }

    /// Stops the node cleanly.
    ///
    /// A storage node first reports its shutdown to the metadata leader. New requests are refused.
    /// Requests in progress get up to 5 seconds to finish on a storage node, and 1 second on a
    /// metadata node.
    ///
    /// If a task of the Raft engine or the chunk store has failed, the node is killed instead. Its
    /// memory may be inconsistent then, and must not be saved.
    pub async fn stop(mut self) {
        let scope = self.parts.world.scope.clone();
        tokio::select! {
            biased;
            _ = scope.failed() => {}
            () = self.stop_in_order() => {}
        }

        // Kill the node even after a clean stop, to end any remaining tasks.
        self.kill();
    }

    /// Drains the running requests, stops the actors, and closes the endpoint and the stored data.
    async fn stop_in_order(&mut self) {
        let NodeParts { endpoint, gate, role, .. } = &*self.parts;
        let drain_within = match role {
            RoleParts::Metadata(_) => DRAIN_REQUESTS_WITHIN,
            RoleParts::Storage(heartbeat, _) => {
                if heartbeat.handle.leave(Instant::now() + LEAVE_WITHIN).await.is_err() {
                    tracing::info!("could not reach a leader to report the shutdown");
                }
                heartbeat.node.is_stopping.send_replace(true);
                DRAIN_TRANSFERS_WITHIN
            }
        };

        if !gate.close(Instant::now() + drain_within).await {
            tracing::warn!(
                "requests that took longer than {} s were cancelled",
                drain_within.as_secs()
            );
        }

        self.supervisor.stop().await;
        // Dropping the handle stops the task that watches the Raft members.
        self.raft_members = None;
        endpoint.close().await;

        match role {
            RoleParts::Metadata(metadata) => metadata.raft.shutdown().await,
            RoleParts::Storage(heartbeat, _) => {
                heartbeat.node.store.close_with(heartbeat.clean_stop()).await
            }
        }
    }

    /// Kills the node at once, as a crash would.
    pub fn kill(self) {
        self.parts.world.scope.kill();
        self.supervisor.kill();
    }
}

#[cfg(test)]
mod tests;
