//! Puts an S3 gateway together: its listeners, its threads and their clients of the cluster.
//!
//! Each thread has its own runtime, client and listener. The kernel spreads connections over the listeners (`SO_REUSEPORT`),
//! so a request never changes its thread.

use crate::settings::{GatewaySettings, SettingsError};
use dfs_client::{Client, ClientError, ClientSettings};
use dfs_gateway::{Gateway, Server, TlsCertificate, TlsError};
use dfs_transport::identity::{Identity, IdentityError};
use dfs_transport::world::{OwnedTask, World};
use futures_util::stream::{FuturesUnordered, StreamExt};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::{oneshot, watch};

/// The most threads that a gateway has by default. Each has its own connections to all nodes.
const THREADS_DEFAULT_MAX: usize = 4;
/// The number of connections that can wait for each thread.
const BACKLOG: u32 = 1024;

/// Why a gateway cannot start, or has ended.
#[derive(Debug, thiserror::Error)]
pub enum GatewayError {
    /// The certificate for the cluster cannot be read.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The certificate belongs to another node.
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// The certificate for HTTPS cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// A TCP address is in use, or does not belong to this machine.
    #[error("cannot listen on {address}: {cause}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The error from the operating system.
        cause: io::Error,
    },
    /// A client of the cluster cannot be created.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The operating system lacks the resources for a thread.
    #[error("cannot start a thread: {0}")]
    Runtime(#[source] io::Error),
    /// A thread has panicked.
    #[error("a thread of the gateway has ended")]
    Ended,
}

/// A running gateway. Dropping it stops it, without waiting.
#[derive(Debug)]
pub struct GatewayNode {
    address: SocketAddr,
    stopping: watch::Sender<bool>,
    threads: FuturesUnordered<oneshot::Receiver<Result<(), GatewayError>>>,
    /// They reload the certificate and serve the metrics.
    _tasks: Vec<OwnedTask<()>>,
}

impl GatewayNode {
    /// Starts a gateway. It accepts connections at once, also while the cluster does not respond.
    ///
    /// # Errors
    /// A certificate or an address cannot be used.
    pub async fn start(world: &World, settings: &GatewaySettings) -> Result<GatewayNode, GatewayError> {
        let identity = load_identity(settings)?;
        settings.check_identity(identity.peer().role, &identity.peer().name)?;
        let tls = settings.tls.clone().map(TlsCertificate::load).transpose()?;
        allow_connections(settings.options.connections_max);
        // With `SO_REUSEPORT`, a second gateway on the same address would silently get half of the connections.
        let probe = TcpListener::bind(settings.listen).await.and_then(|listener| listener.local_addr());
        let address = probe.map_err(|cause| GatewayError::Listen { address: settings.listen, cause })?;

        let gateway = Gateway::new(settings.options.clone());
        let mut tasks =
            Vec::from_iter(tls.clone().map(|tls| world.scope.spawn(tls.reload(world.scope.clone())).owned()));
        if let Some(address) = settings.metrics_listen {
            let listener = TcpListener::bind(address).await.map_err(|cause| GatewayError::Listen { address, cause })?;
            tasks.push(world.scope.spawn(Arc::clone(&gateway).serve_metrics(listener)).owned());
        }
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let (stopping, threads) = (watch::Sender::new(false), FuturesUnordered::new());
        for number in 1..=settings.threads.unwrap_or(cores.min(THREADS_DEFAULT_MAX)) {
            let ((ready, is_ready), (ended, has_ended)) = (oneshot::channel(), oneshot::channel());
            let (gateway, tls, settings) = (Arc::clone(&gateway), tls.clone(), settings.clone());
            let thread = GatewayThread { gateway, tls, settings, address, ready, stopping: stopping.subscribe() };
            world.scope.lane(&format!("s3-{number}")).post(move || drop(ended.send(thread.run())), |()| {});
            if is_ready.await.is_err() {
                return Err(has_ended.await.ok().and_then(Result::err).unwrap_or(GatewayError::Ended));
            }
            threads.push(has_ended);
        }
        tracing::info!(%address, https = tls.is_some(), threads = threads.len(), "serving S3");
        Ok(GatewayNode { address, stopping, threads, _tasks: tasks })
    }

    /// Returns the TCP address on which the gateway serves S3.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Waits until a thread fails, and returns why.
    pub async fn failed(&mut self) -> GatewayError {
        self.threads.next().await.and_then(|ended| ended.ok()?.err()).unwrap_or(GatewayError::Ended)
    }

    /// Stops accepting connections, and waits up to a minute for running requests.
    pub async fn stop(mut self) {
        self.stopping.send_replace(true);
        while self.threads.next().await.is_some() {}
    }
}

fn load_identity(settings: &GatewaySettings) -> Result<Identity, IdentityError> {
    Identity::load(&settings.ca, &settings.certificate, &settings.key)
}

/// Raises the limit on open files as far as the process may, and warns if that is too low.
fn allow_connections(connections: u32) {
    let limit = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
    if let Some(files) = getrlimit(Resource::Nofile).current.filter(|files| *files <= connections.into()) {
        tracing::warn!(files, connections, "the process may open fewer files than max_connections; raise LimitNOFILE");
    }
}

/// What one thread needs.
struct GatewayThread {
    gateway: Arc<Gateway>,
    tls: Option<Arc<TlsCertificate>>,
    settings: GatewaySettings,
    address: SocketAddr,
    ready: oneshot::Sender<()>,
    stopping: watch::Receiver<bool>,
}

impl GatewayThread {
    fn run(self) -> Result<(), GatewayError> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.map_err(GatewayError::Runtime)?.block_on(self.serve())
    }

    async fn serve(self) -> Result<(), GatewayError> {
        let GatewayThread { gateway, tls, settings, address, ready, mut stopping } = self;
        let world = World::production(&settings.name().to_string());
        let listener = listen(address).map_err(|cause| GatewayError::Listen { address, cause })?;
        let options = ClientSettings {
            max_udp_payload: Some(settings.max_udp_payload),
            large_packets: settings.large_packets,
            ..dfs_gateway::client_settings()
        };
        let client = Client::new(&world, load_identity(&settings)?, settings.metadata, options)?;
        let _ = ready.send(());
        let stop = stopping.wait_for(|is_stopping| *is_stopping);
        Server::new(gateway, world.clone(), client.clone(), tls).serve(listener, stop).await;
        client.close().await;
        world.scope.kill();
        Ok(())
    }
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.set_reuseport(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}
