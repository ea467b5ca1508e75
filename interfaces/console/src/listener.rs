//! Accepts connections from browsers.
//!
//! This replaces `axum::serve`, which would spawn its tasks outside of any supervised scope.

use crate::transfer::SILENCE_MAX;
use axum::{Extension, Router};
use dfs_transport::world::Scope;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use socket2::SockRef;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;

/// Maximum number of open connections. A browser opens up to six.
const CONNECTIONS_MAX: usize = 1500;
/// Maximum number of connections from one address, which may be that of a proxy.
const ADDRESS_CONNECTIONS_MAX: usize = 600;
/// Maximum number of sign-ins from one address that are checked at once.
const ADDRESS_SIGN_INS_MAX: usize = 3;
/// How long a connection may take to complete its handshake, or to send its next request.
const IDLE_MAX: Duration = Duration::from_secs(20);
/// The size of a connection's buffer, which also limits a request's head, in bytes.
const BUFFER_BYTES: usize = 128 * 1024;
/// The pause after a failed `accept`, which usually means that no file can be opened.
const ERROR_PAUSE: Duration = Duration::from_millis(200);

/// What the connections from one IP address share. Each request has it as an extension.
pub struct Address {
    /// Keeps one stranger from taking all of the leader's capacity for sign-ins.
    pub sign_ins: Semaphore,
    connections: Semaphore,
}

/// Serves each connection in its own task, until the future is dropped.
pub(crate) async fn serve(
    scope: &Scope,
    listener: &TcpListener,
    tls: Option<TlsAcceptor>,
    routes: Router,
) -> ! {
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let mut addresses: BTreeMap<IpAddr, Arc<Address>> = BTreeMap::new();
    loop {
        let permit = Arc::clone(&permits).acquire_owned().await;
        let Ok((stream, peer)) = listener.accept().await else {
            sleep(ERROR_PAUSE).await;
            continue;
        };
        let _ = stream.set_nodelay(true);
        let _ = SockRef::from(&stream).set_tcp_user_timeout(Some(SILENCE_MAX));

        addresses.retain(|_, address| Arc::strong_count(address) > 1);
        let address = Arc::clone(addresses.entry(peer.ip()).or_insert_with(|| {
            Arc::new(Address {
                sign_ins: Semaphore::new(ADDRESS_SIGN_INS_MAX),
                connections: Semaphore::new(ADDRESS_CONNECTIONS_MAX),
            })
        }));

        let (tls, routes) = (tls.clone(), routes.clone().layer(Extension(Arc::clone(&address))));
        scope.spawn_request(async move {
            let Ok(own_permit) = address.connections.try_acquire() else { return };
            let _permits = (permit, own_permit);
            let Some(tls) = tls else { return serve_connection(stream, routes).await };
            if let Ok(Ok(stream)) = timeout(IDLE_MAX, tls.accept(stream)).await {
                serve_connection(stream, routes).await;
            }
        });
    }
}

async fn serve_connection(stream: impl AsyncRead + AsyncWrite + Unpin, routes: Router) {
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(IDLE_MAX).max_buf_size(BUFFER_BYTES);
    // A broken connection concerns only its browser.
    let _ = builder.serve_connection(TokioIo::new(stream), TowerToHyperService::new(routes)).await;
}
