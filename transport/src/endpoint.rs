//! An endpoint: one UDP port with one certificate, for outgoing and incoming requests.
//!
//! [`Endpoint::peers`] sends requests. Incoming requests go to the [`Dispatch`] that was passed to
//! [`Endpoint::serve`].
//!
//! The endpoint does not interpret requests and does not check permissions. The [`Dispatch`] does
//! both.

mod batching;
mod config;
mod congestion;
mod counters;
mod inbound;
mod pieces;
mod server;
mod socket;
mod threads;

pub use counters::Rejection;
pub use inbound::{Dispatch, HolderEnvelope, InboundRequest, PeerPublicKey};
pub use threads::THREADS_DEFAULT_MAX;

pub(crate) use congestion::{LargePackets, close_connection, suits_large_packets};
pub(crate) use pieces::DatagramSize;
pub(crate) use socket::{piece_datagram_size, quic_address};

use crate::exchange::Traffic;
use crate::gauge::Gauge;
use crate::hello::{self, Hello};
use crate::identity::{Identity, PeerIdentity};
use crate::lock::Mutex;
use crate::peers::{ConnectionClass, Peers};
use crate::renewal;
use crate::validator::PeerValidator;
use crate::world::{OwnedTask, QuicRuntime, TaskThread, World};
use batching::BatchingSocket;
use config::QuicConfigs;
use counters::RejectionCounters;
use dfs_core::format::build::Build;
use dfs_core::limit::MEMBERS_KNOWN_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{ClusterId, ClusterIdentity, Incarnation, KeyId, NodeId, Role};
use dfs_core::types::task::TaskName;
use dfs_core::types::time::WallTime;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::membership::CertifiedSignature;
use futures_util::future::{BoxFuture, FutureExt, join_all, select_all};
use quinn::AsyncUdpSocket;
use server::ServerLimits;
use socket::PacketSocket;
use std::collections::BTreeSet;
use std::fmt;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use threads::{EndpointThread, ThreadSocket};
use tokio::sync::{Semaphore, watch};

/// How long [`Endpoint::close`] waits on a node.
///
/// Meanwhile the node repeats its close frame to peers that still send (RFC 9000, section 10.2.1).
const CLOSE_WAIT: Duration = Duration::from_millis(100);
/// How long [`Endpoint::close`] waits on a client.
///
/// It is short because a user is waiting for the program to exit.
const CLIENT_CLOSE_WAIT: Duration = Duration::from_millis(1);

/// The address and the limits of an [`Endpoint`].
#[derive(Clone, Debug)]
pub struct EndpointSettings {
    /// The UDP address to listen on. Port 0 selects any free port.
    pub listen: SocketAddr,
    /// The expected cluster. If set, even the first connection to another cluster is refused.
    pub cluster: Option<ClusterId>,
    /// The maximum UDP payload to send and accept, in bytes.
    ///
    /// A connection uses only packet sizes that both sides accept.
    pub max_udp_payload: u16,
    /// Enables large packets for bulk data, wherever the peer and the path allow them.
    ///
    /// A large packet is cut into several datagrams. This needs a `max_udp_payload` of at least
    /// 16,000.
    pub large_packets: bool,
    /// The number of threads that serve incoming connections, including the current one.
    pub threads: usize,
    /// The maximum number of incoming connections.
    pub connections_max: usize,
    /// The maximum number of incoming connections from clients.
    pub client_connections_max: usize,
    /// The maximum number of incoming connections that have not completed their handshake.
    pub handshakes_max: usize,
    /// The maximum memory for request messages of all connections together, in bytes.
    pub request_bytes_max: usize,
    /// The software version that this endpoint announces to its peers.
    pub build: Build,
    /// True to refuse all incoming connections with the reason that this node's disk is full.
    pub is_disk_full: bool,
}

impl Default for EndpointSettings {
    fn default() -> EndpointSettings {
        EndpointSettings {
            listen: SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)),
            cluster: None,
            max_udp_payload: pieces::PACKET_BYTES_MAX,
            large_packets: true,
            threads: 1,
            connections_max: 16_384,
            client_connections_max: 3072,
            handshakes_max: 256,
            request_bytes_max: 64 * 1024 * 1024,
            build: Build::default(),
            is_disk_full: false,
        }
    }
}

impl EndpointSettings {
    fn uses_large_packets(&self) -> bool {
        self.large_packets && self.max_udp_payload >= pieces::PACKET_BYTES_MAX
    }
}

/// Why an [`Endpoint`] cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// The UDP socket cannot be opened.
    #[error("cannot listen on {address}: {source}")]
    Socket {
        /// The UDP address that cannot be used.
        address: SocketAddr,
        /// The error that the operating system returned.
        source: io::Error,
    },
    /// The maximum UDP payload is not between 1200 and 65527 bytes.
    #[error("the largest UDP payload must be between 1200 and 65527 bytes")]
    PayloadSize,
    /// The authority's certificate cannot be used to check the certificates of peers.
    #[error("the authority's certificate cannot be used to check peers")]
    Authority,
}

/// One socket of an [`Endpoint`], as its [`Peers`] and the tasks for incoming connections see it.
pub(crate) struct Shared {
    pub(crate) quinn: quinn::Endpoint,
    pub(crate) world: World,
    pub(crate) identity: Identity,
    pub(crate) validator: Arc<PeerValidator>,
    settings: EndpointSettings,
    pub(crate) configs: QuicConfigs,
    pub(crate) socket: Arc<PacketSocket>,
    state: Arc<EndpointState>,
}

/// What all sockets of an [`Endpoint`] have in common.
struct EndpointState {
    /// The tasks that close connections with expired certificates and reload the local certificate.
    _tasks: Vec<OwnedTask<()>>,
    rejections: RejectionCounters,
    /// One permit for each byte by which the windows of connections may still grow.
    window_growth: Arc<Semaphore>,
    /// The number of open incoming connections, by the role of the peer.
    connections: [Gauge; Role::ALL.len()],
    /// The template of the hello that this endpoint sends on each new connection.
    hello: Mutex<Hello>,
    /// True if this is a metadata node and the metadata of the cluster was recovered without it.
    outdated: watch::Sender<bool>,
    /// The storage nodes that reported a metadata recovery which this metadata node has missed.
    newer_storage: Mutex<BTreeSet<NodeId>>,
    /// The last known members of the metadata cluster.
    members: Mutex<Vec<NodeAddress>>,
}

impl EndpointState {
    /// Creates the state of a new endpoint, which takes ownership of the background `tasks`.
    fn new(identity: &Identity, settings: &EndpointSettings, tasks: Vec<OwnedTask<()>>) -> Self {
        let features = if settings.uses_large_packets() { hello::LARGE_PACKETS } else { 0 };
        let hello = Hello { build: settings.build, features, ..Hello::new(identity.peer()) };

        EndpointState {
            _tasks: tasks,
            rejections: RejectionCounters::default(),
            window_growth: Arc::new(Semaphore::new(config::ALL_GROWTH_BYTES_MAX)),
            connections: Default::default(),
            hello: Mutex::new(hello),
            outdated: watch::Sender::new(false),
            newer_storage: Mutex::default(),
            members: Mutex::default(),
        }
    }
}

/// Runs QUIC on the sockets of one endpoint.
struct SocketOpener<'a> {
    identity: &'a Identity,
    validator: &'a Arc<PeerValidator>,
    settings: &'a EndpointSettings,
    state: Arc<EndpointState>,
}

impl SocketOpener<'_> {
    /// Creates the endpoint. `sockets` are at its port, and the first has the current thread.
    fn open_all(&self, world: &World, sockets: Vec<ThreadSocket>) -> Result<Endpoint, BindError> {
        let mut listeners = Vec::new();
        for (thread, socket) in &sockets {
            listeners.push(self.open(&world.with_scope(thread.scope().clone()), socket.clone())?);
        }
        let shared = listeners[0].clone();
        let peers = Peers::new(listeners.clone());

        let is_single = listeners.len() == 1;
        let mut threads = Vec::new();
        for (listener, (thread, _)) in listeners.into_iter().zip(sockets) {
            let sender = if is_single {
                peers.clone()
            } else {
                let Shared { world, socket, .. } = &*listener;
                let bind = |_: &_| threads::bind_beside(world, socket.address, threads.len());
                Peers::new(vec![self.open(world, thread.enter(bind)?)?])
            };
            threads.push(EndpointThread { listener, sender, _thread: thread });
        }

        let watchdog = (!is_single).then(|| {
            let scopes = threads.iter().map(|thread| thread.sender.scope().clone()).collect();
            let check = threads::until_one_hangs(world.scope.clone(), scopes);
            Arc::new(world.scope.spawn_permanent(TaskName::Watchdog, check))
        });
        Ok(Endpoint { shared, peers, _watchdog: watchdog, threads: threads.into() })
    }

    fn open(
        &self,
        world: &World,
        socket: Arc<dyn AsyncUdpSocket>,
    ) -> Result<Arc<Shared>, BindError> {
        let SocketOpener { identity, validator, settings, ref state } = *self;
        let configs = QuicConfigs::new(world, identity, settings, state.window_growth.clone())?;

        let socket_error = |source| BindError::Socket { address: settings.listen, source };
        let socket = BatchingSocket::new(socket, world.scope.clone());
        let socket = Arc::new(PacketSocket::new(Arc::new(socket), settings).map_err(socket_error)?);

        let config = configs.endpoint.clone();
        let runtime = QuicRuntime::new(&world.scope);
        // Pass no server configuration, so that quinn accepts no connections until `serve` sets
        // one.
        let quinn =
            quinn::Endpoint::new_with_abstract_socket(config, None, socket.clone(), runtime)
                .map_err(socket_error)?;

        Ok(Arc::new(Shared {
            quinn,
            world: world.clone(),
            identity: identity.clone(),
            validator: validator.clone(),
            settings: settings.clone(),
            configs,
            socket,
            state: state.clone(),
        }))
    }
}

impl Shared {
    /// Checks that a peer's hello (its first message) is compatible with our own, `local`.
    ///
    /// A hello also names the metadata's history, which changes with each disaster recovery. If the
    /// peer's history is newer, the check fails with `Outdated` on a metadata node, which records
    /// that it missed the recovery. Other endpoints adopt the new history.
    pub(crate) fn check_hello(
        &self,
        theirs: &Hello,
        local: &Hello,
        peer: &PeerIdentity,
    ) -> Result<(), Refusal> {
        self.check_cluster(theirs.cluster)?;
        let verdict = theirs.check(local, peer);

        // Track the storage nodes that report a newer metadata history than ours.
        if let (Role::Storage, Some(node)) = (peer.role, peer.node()) {
            let mut newer_nodes = self.state.newer_storage.lock();
            if verdict == Err(Refusal::Outdated) {
                newer_nodes.insert(node);
            } else {
                newer_nodes.remove(&node);
            }
        }

        match (&verdict, theirs.cluster, local.cluster) {
            (Err(Refusal::Outdated), ..) => self.set_outdated(peer),
            // Adopt the history of a recovered cluster, but only from a metadata node.
            (Ok(()), Some(new), Some(old)) if peer.role == Role::Metadata && new.replaces(&old) => {
                self.state.hello.lock().cluster = Some(new);
            }
            _ => {}
        }

        verdict
    }

    /// Checks the cluster of a peer against [`EndpointSettings::cluster`].
    pub(crate) fn check_cluster(&self, theirs: Option<ClusterIdentity>) -> Result<(), Refusal> {
        match (theirs, self.settings.cluster) {
            (Some(theirs), Some(expected)) if theirs.id != expected => Err(Refusal::WrongCluster),
            _ => Ok(()),
        }
    }

    /// Marks this metadata node as outdated: `peer` reports a metadata recovery that it missed.
    ///
    /// Ignores the claim unless `peer` is a metadata node too.
    pub(crate) fn set_outdated(&self, peer: &PeerIdentity) {
        if peer.role == Role::Metadata && self.identity.peer().role == Role::Metadata {
            self.state.outdated.send_replace(true);
        }
    }

    /// Returns the hello, which is the first message that this endpoint sends on a connection of
    /// this class.
    pub(crate) fn hello(&self, class: ConnectionClass) -> Hello {
        Hello { class, ..self.state.hello.lock().clone() }
    }
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Shared({})", self.identity.peer())
    }
}

/// A UDP port that sends requests to other nodes and receives requests from peers. Clones share it.
#[derive(Clone, Debug)]
pub struct Endpoint {
    /// The main thread's socket.
    pub(crate) shared: Arc<Shared>,
    peers: Peers,
    /// Present if there are several threads.
    _watchdog: Option<Arc<OwnedTask<()>>>,
    /// The threads end with the last clone, so none of their tasks may keep one.
    threads: Arc<[EndpointThread]>,
}

impl Endpoint {
    /// Opens the UDP socket. Must be called inside a tokio runtime.
    ///
    /// No connections are accepted before [`Endpoint::serve`].
    ///
    /// # Errors
    /// [`BindError`] names the setting that cannot be used.
    pub fn bind(
        world: &World,
        identity: Identity,
        settings: EndpointSettings,
    ) -> Result<Endpoint, BindError> {
        // Start the background tasks. One closes the connections of peers whose certificates
        // expire. The other reloads our own certificate, if it comes from a store.
        let validator = Arc::new(PeerValidator::new(world.wall_clock.clone()));
        let close_expired = {
            let validator = validator.clone();
            move || validator.clone().close_expired()
        };
        let mut tasks =
            vec![world.scope.spawn_restartable(TaskName::CertificateExpiry, close_expired)];

        if let Some(store) = identity.store() {
            tasks.push(renewal::spawn_reload(world.clone(), identity.clone(), store));
        }

        let address = settings.listen;
        let sockets = threads::bind_shared(world, address, settings.threads)
            .map_err(|source| BindError::Socket { address, source })?;

        let state = Arc::new(EndpointState::new(&identity, &settings, tasks));
        SocketOpener { identity: &identity, validator: &validator, settings: &settings, state }
            .open_all(world, sockets)
    }

    /// Opens another socket with the same certificate, cluster and revocation list.
    ///
    /// Its tasks run in `world`'s scope on the current runtime. It must not outlive this endpoint,
    /// which keeps the certificate up to date. Number the siblings from 1, so that they reach
    /// different threads of a node.
    ///
    /// # Errors
    /// The same as those of [`Endpoint::bind`].
    pub fn sibling(&self, world: &World, number: usize) -> Result<Endpoint, BindError> {
        let Shared { identity, settings, validator, socket, .. } = &*self.shared;
        let socket = threads::bind_beside(world, socket.address, number)?;

        let no_tasks = Vec::new();
        let state = Arc::new(EndpointState::new(identity, settings, no_tasks));
        let sibling = SocketOpener { identity, validator, settings, state }
            .open_all(world, vec![(TaskThread::current(&world.scope), socket)])?;
        if let Some(cluster) = self.cluster() {
            sibling.set_cluster(cluster);
        }
        Ok(sibling)
    }

    /// Opens a second endpoint whose connections may only be used to renew the certificate.
    pub(crate) fn for_renewal(&self) -> Result<Endpoint, BindError> {
        let Shared { world, identity, settings, .. } = &*self.shared;
        let listen = SocketAddr::new(settings.listen.ip(), 0);

        let endpoint = Endpoint::bind(
            world,
            identity.clone(),
            EndpointSettings { listen, threads: 1, ..settings.clone() },
        )?;
        endpoint.shared.state.hello.lock().only_renews = true;
        Ok(endpoint)
    }

    /// Returns the local certificates and key.
    #[must_use]
    pub fn credentials(&self) -> &Identity {
        &self.shared.identity
    }

    /// Returns the last known members of the metadata cluster.
    #[must_use]
    pub fn members(&self) -> Vec<NodeAddress> {
        self.shared.state.members.lock().clone()
    }

    /// Records the first [`MEMBERS_KNOWN_MAX`] members of the metadata cluster, unless it has none.
    ///
    /// Every search for the leader contacts these members, so it still works after the nodes named
    /// in the configuration are removed.
    pub fn set_members(&self, members: &[NodeAddress]) {
        if !members.is_empty() {
            *self.shared.state.members.lock() =
                members.iter().copied().take(MEMBERS_KNOWN_MAX).collect();
        }
    }

    /// Returns the address and port of the UDP socket.
    ///
    /// # Errors
    /// The error of the operating system if the socket's address cannot be read.
    pub fn local_address(&self) -> io::Result<SocketAddr> {
        Ok(self.shared.socket.address)
    }

    /// Returns the role and name in the local certificate.
    #[must_use]
    pub fn identity(&self) -> &PeerIdentity {
        self.shared.identity.peer()
    }

    /// Returns the software version that this endpoint announces.
    #[must_use]
    pub fn build(&self) -> Build {
        self.shared.settings.build
    }

    /// Returns the id of the key that new connections use.
    #[must_use]
    pub fn key_id(&self) -> KeyId {
        self.shared.identity.key_id()
    }

    /// Signs a message with this endpoint's key. Returns `None` if signing fails.
    #[must_use]
    pub fn sign(&self, message: &[u8]) -> Option<CertifiedSignature> {
        self.shared.identity.sign(message)
    }

    /// Verifies a message's signature, and returns the signer's identity.
    ///
    /// Returns `None` if the signature is invalid, or if this endpoint would refuse the signer's
    /// certificate.
    #[must_use]
    pub fn signer(&self, message: &[u8], signature: &CertifiedSignature) -> Option<PeerIdentity> {
        let signer =
            self.shared.identity.signer(message, signature, self.shared.world.wall_clock.now())?;
        self.validator().check_certificate(&signer).ok()?;
        Some(signer.peer)
    }

    /// Returns the validator, which checks peers against the revocation list.
    #[must_use]
    pub fn validator(&self) -> &PeerValidator {
        &self.shared.validator
    }

    /// Returns when the certificate of this endpoint expires.
    #[must_use]
    pub fn certificate_expires(&self) -> WallTime {
        self.shared.identity.expires()
    }

    /// Returns when the certificate of this endpoint's authority expires.
    #[must_use]
    pub fn authority_expires(&self) -> WallTime {
        self.shared.identity.authority_expires()
    }

    /// Sets the cluster that this endpoint belongs to.
    ///
    /// From now on, new connections with peers of other clusters are refused.
    pub fn set_cluster(&self, cluster: ClusterIdentity) {
        self.shared.state.hello.lock().cluster = Some(cluster);
    }

    /// Returns the cluster that this endpoint belongs to, or `None` if the cluster is not known
    /// yet.
    #[must_use]
    pub fn cluster(&self) -> Option<ClusterIdentity> {
        self.shared.state.hello.lock().cluster
    }

    /// Waits until this metadata node learns that it missed a recovery of the metadata.
    pub async fn outdated(&self) {
        // The wait cannot fail, because the endpoint owns the channel's sender.
        let _ = self.shared.state.outdated.subscribe().wait_for(|outdated| *outdated).await;
    }

    /// Returns the storage nodes that report a metadata recovery which this node has missed.
    ///
    /// Those storage nodes refuse to work with this metadata node. Their claim is not verified.
    #[must_use]
    pub fn newer_storage_nodes(&self) -> BTreeSet<NodeId> {
        self.shared.state.newer_storage.lock().clone()
    }

    /// Returns this storage node's incarnation, or `None` before it has registered.
    #[must_use]
    pub fn incarnation(&self) -> Option<Incarnation> {
        self.shared.state.hello.lock().incarnation
    }

    /// Sets this storage node's incarnation: the number of its registration with the leader.
    ///
    /// Peers receive it on new connections.
    pub fn set_incarnation(&self, incarnation: Incarnation) {
        self.shared.state.hello.lock().incarnation = Some(incarnation);
    }

    /// Returns the clock, the randomness and the tasks of this endpoint's process.
    #[must_use]
    pub fn world(&self) -> &World {
        &self.shared.world
    }

    /// Returns a handle that sends requests to other nodes.
    #[must_use]
    pub fn peers(&self) -> Peers {
        self.peers.clone()
    }

    /// Accepts connections and passes each request to `dispatch`.
    ///
    /// The returned future completes when the endpoint is closed. Dropping it leaves existing
    /// connections open.
    pub fn serve(&self, dispatch: Arc<dyn Dispatch>) -> BoxFuture<'static, ()> {
        let limits = Arc::new(ServerLimits::new(&self.shared.settings));
        let accept = |EndpointThread { listener, sender, .. }: &EndpointThread| {
            listener.quinn.set_server_config(Some(listener.configs.server.clone()));
            server::serve(listener.clone(), limits.clone(), dispatch.clone(), sender.clone())
                .boxed()
        };
        select_all(self.threads.iter().map(accept)).map(drop).boxed()
    }

    /// Returns how many connections or requests were rejected for this reason since the endpoint
    /// was created.
    #[must_use]
    pub fn rejected(&self, rejection: Rejection) -> u64 {
        self.shared.state.rejections.count(rejection)
    }

    /// Returns the number of UDP payload bytes sent and received, including QUIC headers.
    #[must_use]
    pub fn traffic(&self) -> Traffic {
        self.sockets().map(|shared| &shared.socket.traffic).sum()
    }

    /// Returns the part of [`Endpoint::traffic`] that large packets have carried.
    #[must_use]
    pub fn large_packet_traffic(&self) -> Traffic {
        self.sockets().map(|shared| &shared.socket.large_traffic).sum()
    }

    fn sockets(&self) -> impl Iterator<Item = &Arc<Shared>> {
        // A single thread sends through its listener.
        let threads = self.threads.iter();
        let senders = threads.clone().filter(|_| self.threads.len() > 1);
        threads.map(|thread| &thread.listener).chain(senders.map(|thread| thread.sender.socket()))
    }

    /// Returns the number of open incoming connections from peers with this role.
    #[must_use]
    pub fn connections(&self, role: Role) -> usize {
        self.shared.state.connections[role as usize].value()
    }

    /// Closes all connections and accepts no new ones. Notifies the peers, which takes up to
    /// 100 ms.
    pub async fn close(&self) {
        for shared in self.sockets() {
            shared.quinn.set_server_config(None);
            shared.configs.is_closed.store(true, Ordering::Relaxed);
            shared.quinn.close(quinn::VarInt::from_u32(0), b"");
        }

        let wait = if self.shared.identity.peer().role.is_client() {
            CLIENT_CLOSE_WAIT
        } else {
            CLOSE_WAIT
        };
        // Give the close frames time to leave. A peer that misses them times out instead.
        let waits: Vec<_> = self.sockets().map(|shared| shared.quinn.wait_idle()).collect();
        let _ = tokio::time::timeout(wait, join_all(waits)).await;
    }
}

#[cfg(test)]
mod tests;
