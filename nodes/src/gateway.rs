//! Assembles an S3 gateway, and defines its supervision tree.

mod console_actor;
mod server_actor;

use crate::settings::{GatewaySettings, SettingsError};
use console_actor::ConsoleActor;
use dfs_core::types::task::TaskName;
use dfs_gateway::{DescribeActors, Gateway, MetricsServer, TlsCertificate, TlsError};
use dfs_supervision::slot::ActorSlot;
use dfs_supervision::supervisor::{
    Child, GaveUp, Intensity, Strategy, Supervisor, Tree, TreeStatus,
};
use dfs_transport::endpoint::THREADS_DEFAULT_MAX;
use dfs_transport::identity::{Identity, IdentityError};
use dfs_transport::world::World;
use server_actor::{ServerActor, ServerArguments};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::sync::{Notify, watch};

/// Why a gateway cannot start.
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
    /// An actor cannot start.
    #[error(transparent)]
    Tree(#[from] GaveUp),
}

/// A running gateway. Dropping it stops it, without waiting.
pub struct GatewayNode {
    address: SocketAddr,
    metrics_address: Option<SocketAddr>,
    /// Asks the servers to stop. Each keeps a receiver until its requests have finished.
    stopping: watch::Sender<bool>,
    /// The heartbeat of each thread that serves S3.
    heartbeats: Vec<Arc<Notify>>,
    supervisor: Supervisor,
}

impl GatewayNode {
    /// Starts a gateway. It accepts connections at once, even if the cluster is unreachable.
    ///
    /// # Errors
    /// A certificate or an address cannot be used.
    pub async fn start(
        world: &World,
        settings: &GatewaySettings,
    ) -> Result<GatewayNode, GatewayError> {
        let identity = load_identity(settings)?;
        settings.check_identity(identity.peer().role, &identity.peer().name)?;
        let tls = settings.tls.clone().map(TlsCertificate::load).transpose()?;
        raise_open_file_limit(settings.options.connections_max);

        // Check that the address is free. The servers bind it with `SO_REUSEPORT`, so a second
        // gateway would silently get half of the connections.
        let probe =
            TcpListener::bind(settings.listen).await.and_then(|listener| listener.local_addr());
        let address =
            probe.map_err(|cause| GatewayError::Listen { address: settings.listen, cause })?;

        let metrics_listener = listen(settings.metrics_listen).await?;
        let console_listener = listen(settings.console_listen).await?;
        let metrics_address =
            metrics_listener.as_ref().and_then(|listener| listener.local_addr().ok());

        let stopping = watch::Sender::new(false);
        let server = ServerArguments {
            gateway: Gateway::new(settings.options.clone()),
            tls,
            settings: settings.clone(),
            address,
            stopping: stopping.clone(),
        };
        let threads = settings.threads.unwrap_or(world.scope.cores().min(THREADS_DEFAULT_MAX));
        let heartbeats: Vec<Arc<Notify>> = (0..threads).map(|_| Arc::default()).collect();
        let status = Arc::new(TreeStatus::default());

        // No actor needs another one, so each restarts alone.
        let mut children: Vec<_> = (1..)
            .zip(&heartbeats)
            .map(|(number, heartbeat)| s3_server(world, number, heartbeat.clone(), server.clone()))
            .collect();
        children.extend(server.tls.clone().map(certificate_reloader));
        children.extend(console_listener.map(|listener| console(world, listener, server.clone())));
        children.extend(
            metrics_listener.map(|listener| metrics(listener, server.gateway, status.clone())),
        );
        let tree = Tree {
            name: "gateway",
            strategy: Strategy::OneForOne,
            intensity: Intensity::DEFAULT,
            children,
        };
        let supervisor = Supervisor::start(&world.scope, tree, status).await?;

        tracing::info!(%address, https = server.tls.is_some(), threads, "serving S3");
        Ok(GatewayNode { address, metrics_address, stopping, heartbeats, supervisor })
    }

    /// Returns the TCP address on which the gateway serves S3.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the TCP address of the metrics endpoint, or `None` if it is turned off.
    #[must_use]
    pub fn metrics_address(&self) -> Option<SocketAddr> {
        self.metrics_address
    }

    /// Waits until each thread that serves S3 has run since the last call. This takes a second.
    pub async fn wait_for_threads(&self) {
        for heartbeat in &self.heartbeats {
            heartbeat.notified().await;
        }
    }

    /// Waits until the supervisor stops restarting failed actors, and returns the reason.
    pub async fn failed(&self) -> GaveUp {
        self.supervisor.gave_up().await
    }

    /// Stops accepting connections, and waits up to a minute for running requests.
    pub async fn stop(self) {
        self.stopping.send_replace(true);
        // Each server drops its receiver once its requests have finished.
        self.stopping.closed().await;
        self.supervisor.stop().await;
    }
}

async fn listen(address: Option<SocketAddr>) -> Result<Option<TcpListener>, GatewayError> {
    let Some(address) = address else { return Ok(None) };
    TcpListener::bind(address)
        .await
        .map(Some)
        .map_err(|cause| GatewayError::Listen { address, cause })
}

/// Defines the actor that serves the web console on `listener`.
fn console(world: &World, listener: TcpListener, arguments: ServerArguments) -> Child {
    let (world, listener) = (world.clone(), Arc::new(listener));
    Child::new("ConsoleServer", &ActorSlot::new(), move |scope| {
        (
            ConsoleActor { world: world.with_scope(scope), listener: listener.clone() },
            arguments.clone(),
        )
    })
}

/// Defines the actor that serves S3 on the thread with this `number`.
fn s3_server(
    world: &World,
    number: usize,
    heartbeat: Arc<Notify>,
    arguments: ServerArguments,
) -> Child {
    let world = world.clone();
    Child::new(&format!("S3Server-{number}"), &ActorSlot::new(), move |scope| {
        let heartbeat = heartbeat.clone();
        (ServerActor { world: world.with_scope(scope), number, heartbeat }, arguments.clone())
    })
}

/// Defines the task that reloads the HTTPS certificate from its files.
fn certificate_reloader(tls: Arc<TlsCertificate>) -> Child {
    Child::task("CertificateReloader", TaskName::HttpsReload, move |scope| {
        tls.clone().reload(scope)
    })
}

/// Defines the task that serves the gateway's metrics on `listener`.
fn metrics(listener: TcpListener, gateway: Arc<Gateway>, status: Arc<TreeStatus>) -> Child {
    let listener = Arc::new(listener);

    Child::task("MetricsActor", TaskName::MetricsListener, move |scope| {
        let actors: DescribeActors = {
            let status = status.clone();
            let scope = scope.clone();
            Arc::new(move || status.actors_and_tasks(&scope))
        };
        MetricsServer { gateway: gateway.clone(), scope, actors }.serve(listener.clone())
    })
}

fn load_identity(settings: &GatewaySettings) -> Result<Identity, IdentityError> {
    Identity::load(&settings.ca, &settings.certificate, &settings.key)
}

/// Raises the open-file limit to the hard limit, and warns if `connections` need more.
fn raise_open_file_limit(connections: u32) {
    if let Some(files) = crate::resources::raise_open_file_limit()
        // A slow upload needs a temporary file besides its socket.
        && files <= 2 * u64::from(connections)
    {
        tracing::warn!(
            files,
            connections,
            "the open file limit is too low for max_connections; raise LimitNOFILE"
        );
    }
}
