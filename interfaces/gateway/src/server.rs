//! Accepts connections. Each thread has its own listener and its own cluster client.

mod connection;
mod socket;

pub(crate) use connection::{Activity, RunningRequest};

use crate::context::Context;
use crate::exchange::plain;
use crate::gateway::Gateway;
use crate::guard::LibrarySettings;
use crate::limit::{STALL_TIMEOUT, STOP_TIME};
use crate::metrics;
use crate::tls::TlsCertificate;
use dfs_client::{Client, World};
use dfs_core::wire::metadata::{AccessKey, ActorInfo};
use dfs_transport::http_server::{self, ConnectionSlots, HttpLimits};
use dfs_transport::world::Scope;
use http::{HeaderValue, Request, StatusCode, header};
use hyper::body::Incoming;
use hyper::service::service_fn;
use s3s::HttpResponse;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::timeout;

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
            never = self.accept_all(listener, &stopping) => never,
        }

        stopping.send_replace(true);
        if timeout(STOP_TIME, stopping.closed()).await.is_err() {
            tracing::warn!(
                connections = stopping.receiver_count(),
                "cancelling unfinished requests"
            );
        }
    }

    /// Serves connections until the future is dropped, which closes the listener.
    async fn accept_all(
        self: &Arc<Self>,
        listener: TcpListener,
        stopping: &watch::Sender<bool>,
    ) -> ! {
        let tls = self.tls.clone().map(TlsCertificate::acceptor);
        let handler = |stream, peer| {
            connection::serve(Arc::clone(self), stream, peer, tls.clone(), stopping.subscribe())
        };
        http_server::serve(&self.world.scope, &listener, &self.gateway.http, handler).await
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
        let limits = HttpLimits {
            slots: ConnectionSlots::new(SCRAPES_MAX),
            lifetime: Some(STALL_TIMEOUT),
            ..self.gateway.http.clone()
        };
        let handler = |stream, _| {
            let server = self.clone();
            let respond = move |request: Request<Incoming>| {
                std::future::ready(Ok::<_, !>(server.respond(request.uri().path())))
            };
            limits.serve_requests(stream, service_fn(respond))
        };
        http_server::serve(&self.scope, &listener, &limits, handler).await
    }

    fn respond(&self, path: &str) -> HttpResponse {
        if path != "/metrics" {
            return plain(StatusCode::NOT_FOUND, "see /metrics\n".to_owned());
        }

        let request_panics = self.scope.task_statistics().request_panics;
        let text = metrics::encode(&self.gateway, &(self.actors)(), request_panics);
        let mut response = plain(StatusCode::OK, text);
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(METRICS_TYPE));
        response
    }
}
