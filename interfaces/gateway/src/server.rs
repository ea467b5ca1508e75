//! Accepts connections. Each thread has its own listener and its own cluster client.

mod connection;
mod socket;

pub(crate) use connection::{Activity, RunningRequest};

use crate::context::Context;
use crate::exchange::plain;
use crate::gateway::Gateway;
use crate::guard::LibrarySettings;
use crate::limit::{EVICTION_IDLE_TIME, HEAD_BYTES_MAX, STALL_TIMEOUT, STOP_TIME};
use crate::metrics;
use crate::tls::TlsCertificate;
use dfs_client::{Client, World};
use dfs_core::wire::metadata::{AccessKey, ActorInfo};
use dfs_transport::world::Scope;
use http::{HeaderValue, Request, StatusCode, header};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;

/// The pause after a failed accept, which usually means that file descriptors ran out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Maximum number of requests for metrics at once.
const SCRAPES_MAX: usize = 8;
const METRICS_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Serves a gateway on the current thread.
pub struct Server {
    pub(crate) gateway: Arc<Gateway>,
    pub(crate) world: World,
    pub(crate) client: Client,
    pub(crate) library: LibrarySettings,
    /// The certificate for HTTPS. Without it, the server speaks HTTP.
    pub(crate) tls: Option<Arc<TlsCertificate>>,
}

impl Server {
    /// Creates a server. `client` must have the gateway role.
    #[must_use]
    pub fn new(
        gateway: Arc<Gateway>,
        world: World,
        client: Client,
        tls: Option<Arc<TlsCertificate>>,
    ) -> Arc<Server> {
        Arc::new(Server { gateway, world, client, library: LibrarySettings::new(), tls })
    }

    /// Returns the context of a request with this key, on this connection.
    pub(crate) fn context(&self, key: Option<&AccessKey>, connection: &Arc<Activity>) -> Context {
        Context::new(&self.gateway, &self.world, &self.client, key, connection.clone())
    }

    /// Serves S3 until `stop` completes.
    ///
    /// It then closes the listener, and waits up to a minute for running requests.
    pub async fn serve(self: Arc<Self>, listener: TcpListener, stop: impl Future) {
        // `stopping` tells the connections to shut down. Each holds a receiver, so
        // `stopping.closed()` completes when the last connection has ended.
        let stopping = watch::Sender::new(false);
        tokio::select! {
            _ = stop => {}
            never = self.gateway.overload.report(&self.client) => never,
            never = self.gateway.metrics.report(&self.client) => never,
            never = self.accept_all(listener, self.tls.clone().map(TlsCertificate::acceptor), &stopping) => never,
        }

        stopping.send_replace(true);
        if timeout(STOP_TIME, stopping.closed()).await.is_err() {
            tracing::warn!(
                connections = stopping.receiver_count(),
                "cancelling unfinished requests"
            );
        }
    }

    /// Accepts connections forever, up to the connection limit, and serves each in its own task.
    async fn accept_all(
        self: &Arc<Self>,
        listener: TcpListener,
        tls: Option<TlsAcceptor>,
        stopping: &watch::Sender<bool>,
    ) -> ! {
        loop {
            let (stream, peer) = accept(&listener).await;
            let slot = self.acquire_slot().await;
            let open_connection = self.gateway.metrics.connections.enter();

            let serving = connection::serve(
                Arc::clone(self),
                stream,
                peer,
                tls.clone(),
                stopping.subscribe(),
            );
            self.world.scope.spawn_request(async move {
                let _guards = (open_connection, slot);
                serving.await;
            });
        }
    }

    /// Waits for a free connection slot.
    ///
    /// While it waits, it repeatedly asks idle and not yet authenticated connections to close.
    async fn acquire_slot(&self) -> Option<OwnedSemaphorePermit> {
        let mut acquisition = pin!(Arc::clone(&self.gateway.connections).acquire_owned());
        loop {
            match timeout(EVICTION_IDLE_TIME / 4, &mut acquisition).await {
                Ok(slot) => return slot.ok(),
                Err(_) => self.gateway.slot_needed.notify_waiters(),
            }
        }
    }
}

/// A callback that returns the current state of the gateway's actors.
pub type DescribeActors = Arc<dyn Fn() -> Vec<ActorInfo> + Send + Sync>;

/// Serves the metrics of a gateway.
#[derive(Clone)]
pub struct MetricsServer {
    /// The gateway.
    pub gateway: Arc<Gateway>,
    /// Runs a task for each request.
    pub scope: Scope,
    /// The source of the metrics about restarts.
    pub actors: DescribeActors,
}

impl MetricsServer {
    /// Serves `/metrics` over HTTP, until the future is dropped.
    pub async fn serve(self, listener: Arc<TcpListener>) -> ! {
        let permits = Arc::new(Semaphore::new(SCRAPES_MAX));

        loop {
            let permit = permits.clone().acquire_owned().await;
            let (stream, _) = accept(&listener).await;

            let server = self.clone();
            self.scope.spawn_request(async move {
                let _permit = permit;
                server.serve_scrape(stream).await;
            });
        }
    }

    /// Answers a single HTTP request for `/metrics`, and closes the connection.
    async fn serve_scrape(&self, stream: TcpStream) {
        let respond = |request: Request<_>| {
            let mut response = plain(StatusCode::NOT_FOUND, "see /metrics\n".to_owned());
            if request.uri().path() == "/metrics" {
                let request_panics = self.scope.task_statistics().request_panics;
                response = plain(
                    StatusCode::OK,
                    metrics::encode(&self.gateway, &(self.actors)(), request_panics),
                );
                response
                    .headers_mut()
                    .insert(header::CONTENT_TYPE, HeaderValue::from_static(METRICS_TYPE));
            }
            std::future::ready(Ok::<_, !>(response))
        };

        let scrape =
            http().keep_alive(false).serve_connection(TokioIo::new(stream), service_fn(respond));
        let _ = timeout(STALL_TIMEOUT, scrape).await;
    }
}

/// Returns an HTTP/1 connection builder with the gateway's limits.
fn http() -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(STALL_TIMEOUT)
        .max_buf_size(HEAD_BYTES_MAX);
    // Keep a request running after its client hangs up, so that it can abort its upload and be
    // logged.
    builder.half_close(true);
    builder
}

/// Accepts the next connection, and retries after errors.
async fn accept(listener: &TcpListener) -> (TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok(connection) => return connection,
            Err(error) => tracing::warn!(%error, "cannot accept a connection"),
        }
        sleep(ACCEPT_PAUSE).await;
    }
}
