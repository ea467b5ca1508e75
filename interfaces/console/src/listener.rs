//! Accepts connections from browsers.
//!
//! This replaces `axum::serve`, which would spawn its tasks outside of any supervised scope.

use axum::Router;
use axum::serve::Listener;
use dfs_transport::world::Scope;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use std::convert::Infallible;
use tokio::net::TcpListener;

/// Serves each connection in its own task, until the future is dropped.
pub(crate) async fn serve(scope: &Scope, mut listener: TcpListener, routes: Router) -> Infallible {
    loop {
        // Use axum's `accept`, which pauses and retries after an error.
        let (stream, _) = Listener::accept(&mut listener).await;

        let service = TowerToHyperService::new(routes.clone());
        scope.spawn_request(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
    }
}
