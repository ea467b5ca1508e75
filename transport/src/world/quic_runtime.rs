//! Runs the tasks and timers of quinn, the QUIC library, in a scope.

use super::scope::Scope;
use dfs_core::types::task::TaskName;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

/// The runtime of one QUIC endpoint.
#[derive(Debug)]
pub struct QuicRuntime {
    scope: Scope,
    has_spawned: AtomicBool,
}

impl QuicRuntime {
    /// Creates the runtime for a new endpoint, whose tasks will belong to `scope`.
    #[must_use]
    pub fn new(scope: &Scope) -> Arc<QuicRuntime> {
        Arc::new(QuicRuntime { scope: scope.clone(), has_spawned: AtomicBool::new(false) })
    }
}

impl quinn::Runtime for QuicRuntime {
    fn new_timer(&self, deadline: std::time::Instant) -> Pin<Box<dyn quinn::AsyncTimer>> {
        Box::pin(QuicTimer(Box::pin(tokio::time::sleep_until(deadline.into()))))
    }

    fn spawn(&self, future: Pin<Box<dyn Future<Output = ()> + Send>>) {
        // quinn's first task drives the endpoint, so its panic must fail the scope's owner. Each
        // later task drives one connection, and its panic fails only that connection.
        if self.has_spawned.swap(true, Ordering::Relaxed) {
            self.scope.spawn_request(future);
        } else {
            self.scope.spawn_transient(TaskName::QuicEndpoint, future);
        }
    }

    fn wrap_udp_socket(
        &self,
        _: std::net::UdpSocket,
    ) -> io::Result<Arc<dyn quinn::AsyncUdpSocket>> {
        Err(io::Error::other("the world's network creates the sockets"))
    }

    fn now(&self) -> std::time::Instant {
        tokio::time::Instant::now().into_std()
    }
}

/// A timer on tokio's clock.
#[derive(Debug)]
struct QuicTimer(Pin<Box<tokio::time::Sleep>>);

impl quinn::AsyncTimer for QuicTimer {
    fn reset(mut self: Pin<&mut Self>, deadline: std::time::Instant) {
        self.0.as_mut().reset(deadline.into());
    }

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        Future::poll(self.0.as_mut(), cx)
    }
}
