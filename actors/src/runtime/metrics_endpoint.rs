//! `MetricsActor`: serves the metrics of the node to Prometheus over HTTP.
//!
//! The actor only accepts connections; it receives no messages. It is the last child in the node's supervision tree,
//! because no other actor needs it. It serves up to `CONNECTIONS_MAX` connections at the same time; more wait in the
//! kernel. Each connection has one request of up to `HEAD_BYTES_MAX` bytes, and is closed after `SERVE_WITHIN`.
//!
//! The endpoint supports only `GET /metrics` of HTTP/1.1 (RFC 9112). It has no TLS and no authentication. By default,
//! only programs on the same machine can connect.

use crate::runtime::seat::Seat;
use crate::runtime::supervisor::fail_when;
use dfs_transport::world::{OwnedTask, Scope};
use futures_util::future::BoxFuture;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

/// The maximum number of concurrent connections.
const CONNECTIONS_MAX: usize = 8;
/// The maximum length of an HTTP request, in bytes.
const HEAD_BYTES_MAX: usize = 8 * 1024;
/// How long one connection may take in total.
const SERVE_WITHIN: Duration = Duration::from_secs(5);
/// The pause after a connection could not be accepted, usually because the process has no free file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A function that returns the current metrics of the node in the text format of Prometheus.
pub type RenderMetrics = Arc<dyn Fn() -> BoxFuture<'static, String> + Send + Sync>;

/// A reference to the [`MetricsActor`] that stays valid when the actor restarts. The actor has no messages.
pub type MetricsSeat = Seat<()>;

/// The actor that serves the metrics of the node to Prometheus.
pub struct MetricsActor;

/// The arguments for starting a [`MetricsActor`].
#[derive(Clone)]
pub struct MetricsArguments {
    /// Runs the background tasks of this actor.
    pub scope: Scope,
    /// The socket that accepts connections of Prometheus.
    pub listener: Arc<TcpListener>,
    /// Creates the page with the current metrics.
    pub render: RenderMetrics,
}

impl Actor for MetricsActor {
    type Msg = ();
    type State = OwnedTask<()>;
    type Arguments = MetricsArguments;

    async fn pre_start(
        &self,
        me: ActorRef<()>,
        arguments: MetricsArguments,
    ) -> Result<OwnedTask<()>, ActorProcessingErr> {
        let scope = arguments.scope.clone();
        let accepting = scope.spawn(accept(arguments)).owned();
        Ok(fail_when(&scope, me, async {
            let _ = accepting.await;
            "the Prometheus endpoint accepts no more connections".to_owned()
        }))
    }
}

async fn accept(arguments: MetricsArguments) {
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    while let Ok(permit) = permits.clone().acquire_owned().await {
        match arguments.listener.accept().await {
            Ok((connection, _)) => {
                let render = arguments.render.clone();
                arguments.scope.spawn(async move {
                    let _permit = permit;
                    // If Prometheus is too slow or disconnects, it will ask again later.
                    let _ = timeout(SERVE_WITHIN, serve(connection, render)).await;
                });
            }
            Err(error) => {
                tracing::debug!(%error, "cannot accept a connection to the Prometheus endpoint");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

async fn serve(mut connection: impl AsyncRead + AsyncWrite + Unpin, render: RenderMetrics) -> io::Result<()> {
    let request = read_head(&mut connection).await?;
    let (status, body) = match request.ok_or("431 Request Header Fields Too Large").and_then(|head| check(&head)) {
        Ok(()) => ("200 OK", render().await),
        Err(status) => (status, format!("{status}; metrics are at GET /metrics\n")),
    };
    let head = format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/plain; version=0.0.4; charset=utf-8\r\nContent-Length: {}\r\n\
         Connection: close\r\n\r\n",
        body.len()
    );
    connection.write_all(head.as_bytes()).await?;
    connection.write_all(body.as_bytes()).await?;
    connection.shutdown().await
}

/// Reads the first line and the headers of an HTTP request. Returns `None` if they are longer than `HEAD_BYTES_MAX`.
async fn read_head(connection: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<Vec<u8>>> {
    let mut head = Vec::with_capacity(1024);
    while !head.windows(4).any(|bytes| bytes == b"\r\n\r\n") {
        if head.len() >= HEAD_BYTES_MAX {
            return Ok(None);
        }
        let room = (HEAD_BYTES_MAX - head.len()) as u64;
        if connection.take(room).read_buf(&mut head).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(Some(head))
}

/// Checks that a request is `GET /metrics`. Otherwise returns the HTTP status of the error.
fn check(head: &[u8]) -> Result<(), &'static str> {
    let line = head.split(|byte| *byte == b'\r').next().unwrap_or_default();
    let line = std::str::from_utf8(line).map_err(|_| "400 Bad Request")?;
    let [method, target, version] = line.split(' ').collect::<Vec<_>>()[..] else { return Err("400 Bad Request") };
    match (method, target.split('?').next()) {
        _ if !version.starts_with("HTTP/1.") => Err("400 Bad Request"),
        ("GET", Some("/metrics")) => Ok(()),
        (_, Some("/metrics")) => Err("405 Method Not Allowed"),
        _ => Err("404 Not Found"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::duplex;

    /// Sends `request` to the endpoint and returns the response.
    async fn ask(request: &[u8]) -> (io::Result<()>, String) {
        let (mut client, server) = duplex(64 * 1024);
        client.write_all(request).await.unwrap();
        let render: RenderMetrics = Arc::new(|| Box::pin(async { "dfs_ready 1\n".to_owned() }));
        let served = timeout(Duration::from_secs(1), serve(server, render)).await;
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.unwrap();
        (served.unwrap_or(Err(io::ErrorKind::TimedOut.into())), answer)
    }

    #[tokio::test]
    async fn a_scraper_gets_the_metrics() {
        let (served, answer) = ask(b"GET /metrics HTTP/1.1\r\nHost: a\r\nAccept: */*\r\n\r\n").await;
        served.unwrap();
        assert!(answer.starts_with("HTTP/1.1 200 OK\r\n"), "{answer}");
        assert!(answer.contains("Content-Length: 12\r\n") && answer.ends_with("\r\n\r\ndfs_ready 1\n"), "{answer}");
    }

    #[tokio::test]
    async fn other_requests_get_an_error_status() {
        for (request, code) in [
            ("GET / HTTP/1.1\r\n\r\n", "404"),
            ("POST /metrics HTTP/1.1\r\n\r\n", "405"),
            ("GET /metrics\r\n\r\n", "400"),
            ("\u{fffd}\r\n\r\n", "400"),
            ("\r\n\r\n", "400"),
        ] {
            let (_, answer) = ask(request.as_bytes()).await;
            assert!(answer.starts_with(&format!("HTTP/1.1 {code} ")), "{request:?}: {answer}");
        }
    }

    #[tokio::test]
    async fn an_endless_request_is_rejected() {
        let endless = [b"GET /metrics HTTP/1.1\r\n".as_slice(), &[b'x'; HEAD_BYTES_MAX]].concat();
        let (_, answer) = ask(&endless).await;
        assert!(answer.starts_with("HTTP/1.1 431 "), "{answer}");
    }

    #[tokio::test(start_paused = true)]
    async fn idle_connections_do_not_block_others_for_long() {
        let scope = dfs_transport::world::World::production("test").scope;
        let listener = Arc::new(TcpListener::bind("127.0.0.1:0").await.unwrap());
        let address = listener.local_addr().unwrap();
        let render: RenderMetrics = Arc::new(|| Box::pin(async { String::new() }));
        let _accepting = scope.clone().spawn(accept(MetricsArguments { scope, listener, render })).owned();
        let mut idle = Vec::new();
        for _ in 0..2 * CONNECTIONS_MAX {
            idle.push(tokio::net::TcpStream::connect(address).await.unwrap());
        }
        let mut last = tokio::net::TcpStream::connect(address).await.unwrap();
        last.write_all(b"GET /metrics HTTP/1.1\r\n\r\n").await.unwrap();
        let mut answer = String::new();
        let answered = timeout(3 * SERVE_WITHIN + Duration::from_secs(1), last.read_to_string(&mut answer)).await;
        assert!(answered.is_ok() && answer.starts_with("HTTP/1.1 200"), "{answered:?} {answer}");
    }
}
