//! `MetricsActor`: serves the node's metrics to Prometheus over HTTP.
//!
//! The actor only accepts connections; it receives no messages. It is the last child in the node's
//! supervision tree, because no other actor needs it. It serves up to `CONNECTIONS_MAX` connections
//! at the same time; more must wait. Each connection has one request of up to `HEAD_BYTES_MAX`
//! bytes, and is closed after `SERVE_WITHIN`.
//!
//! The endpoint supports only `GET /metrics` and `GET /targets` of HTTP/1.1 (RFC 9112). It has no
//! TLS and no authentication. By default, only programs on the same machine can connect.
//! The cluster setting `remote_metrics` opens a second socket, with the same limits
//! (docs/internals/machines.md).

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::routing::get;
use dfs_core::types::task::TaskName;
use dfs_supervision::slot::ActorSlot;
use dfs_transport::http_server::{self, ConnectionSlots, HttpLimits};
use dfs_transport::world::{OwnedTask, Scope};
use futures_util::future::BoxFuture;
use hyper_util::service::TowerToHyperService;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::time::sleep;

/// The maximum number of concurrent connections.
const CONNECTIONS_MAX: usize = 8;
/// The maximum length of an HTTP request, in bytes.
const HEAD_BYTES_MAX: usize = 8 * 1024;
/// How long one connection may take in total.
const SERVE_WITHIN: Duration = Duration::from_secs(5);
/// How often the actor checks whether remote access is allowed.
const SETTING_INTERVAL: Duration = Duration::from_secs(1);
/// The media type of the metrics.
const TEXT_FORMAT: &str = "text/plain; version=0.0.4; charset=utf-8";

/// A function that returns the node's current metrics in the Prometheus text format.
pub type RenderMetrics = Arc<dyn Fn() -> BoxFuture<'static, String> + Send + Sync>;

/// A function that returns the targets for Prometheus, or the reason why there are none.
pub type RenderTargets = Arc<dyn Fn() -> Result<String, String> + Send + Sync>;

/// The slot of the [`MetricsActor`], which receives no messages.
pub type MetricsSlot = ActorSlot<()>;

/// The actor that serves the node's metrics to Prometheus.
pub struct MetricsActor;

/// A socket for other machines, which is open only while the cluster allows it.
#[derive(Clone)]
pub struct RemoteAccess {
    /// The TCP address to listen on.
    pub address: SocketAddr,
    /// Returns true while the socket should be open.
    pub is_allowed: Arc<dyn Fn() -> bool + Send + Sync>,
}

/// The arguments for starting a [`MetricsActor`].
#[derive(Clone)]
pub struct MetricsArguments {
    /// Runs the background tasks of this actor.
    pub scope: Scope,
    /// The socket that is always open. Absent if its default address was in use.
    pub listener: Option<Arc<TcpListener>>,
    /// Absent if the cluster setting `remote_metrics` does not apply to this node.
    pub remote: Option<RemoteAccess>,
    /// Creates the page with the current metrics.
    pub render: RenderMetrics,
    /// Lists all nodes as JSON for Prometheus service discovery. Set only on metadata nodes.
    pub targets: Option<RenderTargets>,
}

impl Actor for MetricsActor {
    type Msg = ();
    type State = OwnedTask<()>;
    type Arguments = MetricsArguments;

    async fn pre_start(
        &self,
        _: ActorRef<()>,
        arguments: MetricsArguments,
    ) -> Result<OwnedTask<()>, ActorProcessingErr> {
        let scope = arguments.scope.clone();
        Ok(scope.spawn_permanent(TaskName::MetricsListener, listen(arguments)))
    }
}

/// Serves the permanent socket and the socket for remote access.
async fn listen(arguments: MetricsArguments) -> ! {
    let permanent = async {
        let Some(listener) = &arguments.listener else { return pending().await };
        accept(listener, &arguments).await
    };

    tokio::select! {
        biased;
        never = permanent => never,
        never = listen_remotely(&arguments) => never,
    }
}

/// Opens and closes the socket for remote access as the cluster setting changes.
async fn listen_remotely(arguments: &MetricsArguments) -> ! {
    let Some(RemoteAccess { address, is_allowed }) = &arguments.remote else {
        pending::<!>().await
    };

    loop {
        sleep(SETTING_INTERVAL).await;
        if !is_allowed() {
            continue;
        }

        let until_forbidden = async {
            while is_allowed() {
                sleep(SETTING_INTERVAL).await;
            }
        };
        match TcpListener::bind(*address).await {
            Ok(listener) => tokio::select! {
                biased;
                () = until_forbidden => {}
                never = accept(&listener, arguments) => return never,
            },
            Err(error) => {
                tracing::warn!(%address, %error, "cannot serve remote metrics; set metrics_listen");
            }
        }
    }
}

/// Accepts connections, and serves each one in its own task.
async fn accept(listener: &TcpListener, arguments: &MetricsArguments) -> ! {
    let mut routes = routes(arguments.render.clone());
    if let Some(targets) = arguments.targets.clone() {
        // Return an error while the targets are unknown, so that Prometheus keeps its previous
        // list.
        let list = move || async move {
            targets()
                .map(|json| ([(CONTENT_TYPE, "application/json")], json))
                .map_err(|reason| (StatusCode::SERVICE_UNAVAILABLE, reason))
        };
        routes = routes.route("/targets", get(list));
    }

    let limits = limits();
    let service = TowerToHyperService::new(routes);
    let handler = |stream, _| limits.serve_requests(stream, service.clone());
    http_server::serve(&arguments.scope, listener, &limits, handler).await
}

fn limits() -> HttpLimits {
    HttpLimits {
        slots: ConnectionSlots::new(CONNECTIONS_MAX),
        buffer_bytes: HEAD_BYTES_MAX,
        head_timeout: None,
        lifetime: Some(SERVE_WITHIN),
        allows_half_close: true,
    }
}

fn routes(render: RenderMetrics) -> Router {
    let metrics = |State(render): State<RenderMetrics>| async move {
        ([(CONTENT_TYPE, TEXT_FORMAT)], render().await)
    };
    let not_found = || async { (StatusCode::NOT_FOUND, "metrics are at GET /metrics\n") };
    Router::new().route("/metrics", get(metrics)).fallback(not_found).with_state(render)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
    use tokio::time::timeout;

    /// Sends `request` to the endpoint and returns the response.
    async fn ask(request: &[u8]) -> String {
        let (mut client, server) = duplex(64 * 1024);
        client.write_all(request).await.unwrap();

        let render: RenderMetrics = Arc::new(|| Box::pin(async { "dfs_ready 1\n".to_owned() }));
        // Ignore the result: an invalid request returns an error, but still gets a response.
        let _ = limits().serve_requests(server, TowerToHyperService::new(routes(render))).await;

        let mut response = String::new();
        client.read_to_string(&mut response).await.unwrap();
        response
    }

    #[tokio::test]
    async fn a_scraper_gets_the_metrics() {
        let answer = ask(b"GET /metrics HTTP/1.1\r\nHost: a\r\nAccept: */*\r\n\r\n").await;
        assert!(answer.starts_with("HTTP/1.1 200 OK\r\n"), "{answer}");
        assert!(
            answer.contains("content-length: 12\r\n") && answer.ends_with("\r\n\r\ndfs_ready 1\n"),
            "{answer}"
        );
    }

    #[tokio::test]
    async fn other_requests_get_an_error_status() {
        for (request, code) in [
            ("GET / HTTP/1.1\r\n\r\n", "404"),
            ("POST /metrics HTTP/1.1\r\n\r\n", "405"),
            ("GET /metrics\r\n\r\n", "400"),
            ("\u{fffd}\r\n\r\n", "400"),
        ] {
            let answer = ask(request.as_bytes()).await;
            assert!(answer.starts_with(&format!("HTTP/1.1 {code} ")), "{request:?}: {answer}");
        }
    }

    #[tokio::test]
    async fn an_endless_request_is_rejected() {
        let endless =
            [b"GET /metrics HTTP/1.1\r\n".as_slice(), &[b'x'; 4 * HEAD_BYTES_MAX]].concat();
        let answer = ask(&endless).await;
        assert!(answer.starts_with("HTTP/1.1 431 "), "{answer}");
    }

    #[tokio::test(start_paused = true)]
    async fn idle_connections_do_not_block_others_for_long() {
        let scope = dfs_transport::world::World::production("test").scope;
        let listener = Arc::new(TcpListener::bind("127.0.0.1:0").await.unwrap());
        let address = listener.local_addr().unwrap();
        let render: RenderMetrics = Arc::new(|| Box::pin(async { String::new() }));
        let arguments = MetricsArguments {
            scope: scope.clone(),
            listener: Some(listener),
            remote: None,
            render,
            targets: None,
        };
        let _accepting = scope.spawn_request(listen(arguments)).owned();

        // Open enough idle connections to fill all slots twice. Each batch times out in turn.
        let mut idle = Vec::new();
        for _ in 0..2 * CONNECTIONS_MAX {
            idle.push(tokio::net::TcpStream::connect(address).await.unwrap());
        }

        let mut last = tokio::net::TcpStream::connect(address).await.unwrap();
        last.write_all(b"GET /metrics HTTP/1.1\r\n\r\n").await.unwrap();

        let mut answer = String::new();
        let answered =
            timeout(3 * SERVE_WITHIN + Duration::from_secs(1), last.read_to_string(&mut answer))
                .await;
        assert!(answered.is_ok() && answer.starts_with("HTTP/1.1 200"), "{answered:?} {answer}");
    }
}
