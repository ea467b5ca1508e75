//! Serves one connection: the TLS handshake, the requests, and the shutdown.

use super::Server;
use super::socket::{self, WatchedSocket};
use crate::access_log::{self, CutReason};
use crate::exchange;
use crate::limit::{EVICTION_IDLE_TIME, HANDSHAKE_TIME, LINGER, UNSENT_BYTES_MAX};
use dfs_client::Waiter;
use dfs_transport::lock::Mutex;
use futures_util::FutureExt;
use hyper::service::service_fn;
use socket2::SockRef;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::TlsAcceptor;

/// Tracks whether a connection is in use, to decide when it may be closed.
#[derive(Debug)]
pub(crate) struct Activity {
    peer: SocketAddr,
    socket: Weak<Mutex<TcpStream>>,
    /// The current phase, and when it began.
    phase: Mutex<(Phase, Instant)>,
    /// True if the last request had a valid signature.
    is_signed: AtomicBool,
    /// True while a write is blocked because the client is not reading fast enough.
    pub(super) is_blocked: AtomicBool,
    /// Why a blocked write has failed.
    cut: OnceLock<CutReason>,
    /// The id of the last request, if it was logged as complete. Its last bytes may be unsent.
    pub(crate) completed_request: Mutex<Option<String>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// No request is running.
    Idle,
    /// A request has begun, but does not count against a user's request limit yet.
    Arriving,
    /// A request is running, and counts against its user's request limit.
    Admitted,
}

impl Activity {
    /// Records why a response cannot be sent to its end.
    pub(super) fn record_cut(&self, reason: CutReason) {
        self.cut.get_or_init(|| reason);
    }

    /// Returns why the connection ends with unsent bytes. Call it only once the connection ends.
    pub(crate) fn cut_reason(&self) -> Option<CutReason> {
        let is_blocked = self.is_blocked.load(Ordering::Relaxed);
        self.cut.get().copied().or(is_blocked.then_some(CutReason::ConnectionClosed))
    }

    /// Records that the connection enters `phase` now.
    fn enter(&self, phase: Phase) {
        *self.phase.lock() = (phase, Instant::now());
    }

    /// Records that the connection's request may run, and whether it has a valid signature.
    pub(crate) fn admit(&self, is_signed: bool) {
        self.is_signed.store(is_signed, Ordering::Relaxed);
        self.enter(Phase::Admitted);
    }

    /// Returns the connection's phase, or `None` if that phase began only a moment ago.
    ///
    /// This grace period avoids closing a connection whose next request is already on its way.
    fn stable_phase(&self) -> Option<Phase> {
        let (phase, since) = *self.phase.lock();
        (since.elapsed() >= EVICTION_IDLE_TIME).then_some(phase)
    }

    /// Returns true if no request has run for a while, and no response is waiting to be sent.
    fn is_idle(&self) -> bool {
        self.stable_phase() == Some(Phase::Idle) && !self.is_blocked.load(Ordering::Relaxed)
    }

    /// Returns true if the connection may be closed to free its slot for a new one.
    ///
    /// The connection must have been in its current phase for a grace period (`stable_phase`). It
    /// stays open while it runs an `Admitted` request, one that passed the access check, or while a
    /// response to a signed request waits for the client to read it (`is_blocked`).
    fn is_evictable(&self) -> bool {
        let is_sending_signed_response =
            self.is_blocked.load(Ordering::Relaxed) && self.is_signed.load(Ordering::Relaxed);
        self.stable_phase().is_some_and(|phase| phase != Phase::Admitted)
            && !is_sending_signed_response
    }
}

impl Drop for Activity {
    /// Logs a response that was cut after the connection had buffered its last bytes.
    fn drop(&mut self) {
        if let Some(reason) = self.cut_reason()
            && let Some(request_id) = self.completed_request.lock().take()
        {
            access_log::log_late_cut(&request_id, reason);
        }
    }
}

impl Waiter for Activity {
    /// Returns true if the S3 client is still connected, and so still waits for its response.
    fn is_waiting(&self) -> bool {
        self.socket.upgrade().is_some_and(|stream| !socket::is_closed_by_peer(&stream.lock()))
    }
}

/// Marks its connection as in use until it is dropped.
pub(crate) struct RunningRequest(Arc<Activity>);

impl RunningRequest {
    /// Marks a connection as busy with a new request, which is not authenticated yet.
    fn begin(activity: &Arc<Activity>) -> RunningRequest {
        activity.is_signed.store(false, Ordering::Relaxed);
        activity.enter(Phase::Arriving);
        RunningRequest(Arc::clone(activity))
    }

    /// Returns the state of the connection.
    pub(crate) fn activity(&self) -> Arc<Activity> {
        Arc::clone(&self.0)
    }

    /// Returns the address of the client, or of its proxy.
    pub(crate) fn peer(&self) -> SocketAddr {
        self.0.peer
    }
}

impl Drop for RunningRequest {
    fn drop(&mut self) {
        self.0.enter(Phase::Idle);
    }
}

/// Serves a connection until it closes, its slot is needed, or it is idle during shutdown.
pub(super) async fn serve(
    server: Arc<Server>,
    stream: TcpStream,
    peer: SocketAddr,
    tls: Option<TlsAcceptor>,
    stopping: watch::Receiver<bool>,
) {
    let _open_connection = server.gateway.metrics.connections.enter();
    let phase = Mutex::new((Phase::Idle, Instant::now()));
    // Ignore a failure: without `TCP_NODELAY`, responses are merely slower.
    let _ = stream.set_nodelay(true);
    // Without this limit, the kernel queues megabytes for each slow client.
    let _ = SockRef::from(&stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX);

    let stream = Arc::new(Mutex::new(stream));
    let socket = Arc::downgrade(&stream);
    let activity = Arc::new(Activity {
        peer,
        socket,
        phase,
        is_signed: false.into(),
        is_blocked: false.into(),
        cut: OnceLock::new(),
        completed_request: Mutex::default(),
    });
    let socket = WatchedSocket::new(stream, Arc::clone(&activity));

    let serving = async {
        match tls {
            None => serve_requests(&server, socket, &activity, stopping.clone()).await,
            Some(tls) => {
                if let Ok(Ok(tls_stream)) =
                    timeout(HANDSHAKE_TIME, Box::pin(tls.accept(socket))).await
                {
                    Box::pin(serve_requests(&server, tls_stream, &activity, stopping.clone()))
                        .await;
                }
            }
        }
    };

    // This future completes when the connection should close: either a new connection needs its
    // slot, or it is idle during shutdown.
    let eviction = async {
        loop {
            let should_close = tokio::select! {
                () = server.gateway.http.slots.needed() => activity.is_evictable(),
                () = stopped(stopping.clone()).then(|()| sleep(EVICTION_IDLE_TIME / 10)) => activity.is_idle(),
            };
            if should_close {
                return;
            }
        }
    };

    tokio::select! {
        biased;
        () = serving => {}
        () = eviction => {}
    }
}

/// Waits until the gateway begins to stop.
async fn stopped(mut stopping: watch::Receiver<bool>) {
    let _ = stopping.wait_for(|is_stopping| *is_stopping).await;
}

/// Serves the HTTP requests on a stream, and then closes it.
async fn serve_requests(
    server: &Arc<Server>,
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    activity: &Arc<Activity>,
    stopping: watch::Receiver<bool>,
) {
    let service = service_fn(|request| {
        let response =
            exchange::serve(Arc::clone(server), request, RunningRequest::begin(activity));
        response.map(Ok::<_, !>).boxed()
    });

    let result = {
        let mut connection = pin!(server.gateway.http.serve_requests(&mut stream, service));
        tokio::select! {
            biased;
            result = &mut connection => result,
            () = stopped(stopping) => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        }
    };
    if let Err(error) = &result {
        tracing::debug!(peer = %activity.peer, %error, "a connection failed");
    }

    // After a clean end or a parse error, the last response is complete. Discard unread input
    // before closing, because a TCP reset could otherwise destroy that response. After any other
    // error, close abruptly, so that the client notices the broken response.
    if result.err().is_none_or(|error| error.is_parse()) {
        let drain = async {
            let _ = stream.shutdown().await;
            tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
        };
        let _ = timeout(LINGER, drain).await;
    }
}
