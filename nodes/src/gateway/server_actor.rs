//! `S3Server`: serves S3 on one thread.
//!
//! The actor owns the thread, a listener and a client of the cluster, and receives no messages. The
//! kernel spreads connections over the listeners (`SO_REUSEPORT`), so a request never changes its
//! thread. A restart replaces all three, and closes the connections of this thread only.

use super::{GatewayError, load_identity};
use crate::settings::GatewaySettings;
use dfs_client::{Client, ClientSettings};
use dfs_core::types::task::TaskName;
use dfs_gateway::{Gateway, Server, TlsCertificate};
use dfs_transport::world::{TaskThread, World};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::{Notify, watch};

/// The length of each thread's queue of connections that are not accepted yet.
const BACKLOG: u32 = 1024;
/// How often each thread shows that it is not hung.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// The actor that serves S3 on a thread of its own.
pub(super) struct ServerActor {
    pub(super) world: World,
    /// The thread's number, starting at 1.
    pub(super) number: usize,
    /// Is notified regularly while the thread serves.
    pub(super) heartbeat: Arc<Notify>,
}

/// The arguments that all servers of a gateway share.
#[derive(Clone)]
pub(super) struct ServerArguments {
    pub(super) gateway: Arc<Gateway>,
    pub(super) tls: Option<Arc<TlsCertificate>>,
    pub(super) settings: GatewaySettings,
    pub(super) address: SocketAddr,
    pub(super) stopping: watch::Sender<bool>,
}

impl Actor for ServerActor {
    type Msg = !;
    type State = TaskThread;
    type Arguments = ServerArguments;

    async fn pre_start(
        &self,
        _: ActorRef<!>,
        arguments: ServerArguments,
    ) -> Result<TaskThread, ActorProcessingErr> {
        let thread = self.world.scope.thread(&format!("s3-{}", self.number))?;
        thread.enter(|scope| {
            start_server(&self.world.with_scope(scope.clone()), self.heartbeat.clone(), arguments)
        })?;
        Ok(thread)
    }
}

/// Opens a listener and a cluster client, and spawns the task that serves S3 with them.
fn start_server(
    world: &World,
    heartbeat: Arc<Notify>,
    arguments: ServerArguments,
) -> Result<(), ActorProcessingErr> {
    let ServerArguments { gateway, tls, settings, address, stopping } = arguments;
    let listener = listen(address).map_err(|cause| GatewayError::Listen { address, cause })?;

    let options = client_settings(&settings);
    let client = Client::new(world, load_identity(&settings)?, settings.metadata, options)?;
    let server = Server::new(gateway, world.clone(), client.clone(), tls);

    // The task returns only when the gateway stops.
    let mut stopping = stopping.subscribe();
    world.scope.spawn_transient(TaskName::S3Listener, async move {
        let stop = async { drop(stopping.wait_for(|is_stopping| *is_stopping).await) };
        let send_heartbeats = async {
            loop {
                heartbeat.notify_one();
                tokio::time::sleep(HEARTBEAT_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            never = send_heartbeats => never,
            () = server.serve(listener, stop) => {}
        }
        client.close().await;
    });

    Ok(())
}

/// Returns the settings for a gateway's clients of the cluster.
pub(super) fn client_settings(settings: &GatewaySettings) -> ClientSettings {
    ClientSettings {
        max_udp_payload: Some(settings.max_udp_payload),
        large_packets: settings.large_packets,
        ..dfs_gateway::client_settings()
    }
}

/// Opens a TCP listener that shares `address` with the listeners of the other threads.
fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.set_reuseport(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}
