//! Accepts HTTP/1.1 connections within limits, for the gateway, the console and the metrics.
//!
//! This replaces `axum::serve`, which has no limits and spawns unsupervised tasks. TLS, socket
//! options and a graceful shutdown are left to each server's handler.

use crate::world::Scope;
use hyper::body::{Body, Incoming};
use hyper::server::conn::http1;
use hyper::service::HttpService;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::error::Error;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};

/// The pause after a failed `accept`, which usually means that file descriptors ran out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How often a connection that waits for a slot asks the open ones to close.
const SLOT_REQUEST_INTERVAL: Duration = Duration::from_millis(250);

/// The limits of an HTTP server.
#[derive(Clone)]
pub struct HttpLimits {
    /// Limits the connections of all listeners that share it.
    pub slots: ConnectionSlots,
    /// The size of a connection's buffers, which also limits a request's head.
    pub buffer_bytes: usize,
    /// How long a connection may take to send the head of its next request.
    pub head_timeout: Option<Duration>,
    /// If set, a connection serves only one request, and is closed after this time.
    pub lifetime: Option<Duration>,
    /// Whether a request keeps running after its client has stopped sending.
    pub allows_half_close: bool,
}

impl HttpLimits {
    /// Returns a future that passes the requests on `stream` to `service`.
    pub fn serve_requests<I, S>(&self, stream: I, service: S) -> http1::Connection<TokioIo<I>, S>
    where
        I: AsyncRead + AsyncWrite + Unpin,
        S: HttpService<Incoming>,
        S::ResBody: 'static,
        <S::ResBody as Body>::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(self.head_timeout)
            .max_buf_size(self.buffer_bytes)
            .keep_alive(self.lifetime.is_none())
            .half_close(self.allows_half_close)
            .serve_connection(TokioIo::new(stream), service)
    }
}

/// A fixed number of slots, of which each served connection holds one. Clones share them.
#[derive(Clone)]
pub struct ConnectionSlots {
    free: Arc<Semaphore>,
    needed: Arc<Notify>,
}

impl ConnectionSlots {
    /// Creates `count` free slots.
    #[must_use]
    pub fn new(count: usize) -> ConnectionSlots {
        ConnectionSlots { free: Arc::new(Semaphore::new(count)), needed: Arc::default() }
    }

    /// Returns true if no slot is free.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.free.available_permits() == 0
    }

    /// Waits until a new connection asks for a slot, which it repeats until it has one.
    pub async fn needed(&self) {
        self.needed.notified().await;
    }

    async fn acquire(&self) -> Option<OwnedSemaphorePermit> {
        let mut acquisition = pin!(Arc::clone(&self.free).acquire_owned());
        loop {
            match timeout(SLOT_REQUEST_INTERVAL, &mut acquisition).await {
                Ok(slot) => return slot.ok(),
                Err(_) => self.needed.notify_waiters(),
            }
        }
    }
}

/// Runs `handler` in its own task for each connection. The tasks outlive this future.
///
/// While no slot is free, one connection waits here, and the others wait in the kernel.
pub async fn serve<F: Future + Send + 'static>(
    scope: &Scope,
    listener: &TcpListener,
    limits: &HttpLimits,
    mut handler: impl FnMut(TcpStream, SocketAddr) -> F,
) -> ! {
    let lifetime = limits.lifetime;
    loop {
        let (stream, peer) = match listener.accept().await {
            Ok(connection) => connection,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let slot = limits.slots.acquire().await;

        let serving = handler(stream, peer);
        scope.spawn_request(async move {
            let _slot = slot;
            // A failed or slow connection concerns only its client.
            match lifetime {
                Some(lifetime) => drop(timeout(lifetime, serving).await),
                None => drop(serving.await),
            }
        });
    }
}
