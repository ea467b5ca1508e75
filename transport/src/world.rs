//! Interfaces to everything a node uses from its machine: tasks, threads, wall clock, randomness
//! and sockets.
//!
//! Production and simulation use different implementations of these interfaces. Timeouts and delays
//! need no interface: all code uses tokio's clock, which a simulation controls.
//!
//! - [`Scope`] spawns all tasks of a node, reports their failures to their owners, and can end all
//!   of them at once.
//! - [`Stopwatch`] measures the time in which the process could run. Deadlines for peers use it.
//! - [`Worker`] runs blocking jobs one after another: on a thread in production, in a task with
//!   simulated delays in simulation.
//! - [`TaskThread`] runs async tasks on another core.
//! - [`WallClock`], [`Entropy`] and [`Network`] provide the date and time, randomness and sockets.
//!   No other code accesses these.

mod failure;
mod https;
mod injection;
pub mod production;
mod quic_runtime;
mod running_time;
mod scope;
mod spawn;
mod thread;
mod turns;
mod worker;

pub use failure::{Intensity, RestartBudget, TaskFailure, TaskRestarts, TaskStatistics};
pub use https::{HttpsClient, ResponseBody, https_algorithms};
pub use quic_runtime::QuicRuntime;
pub use running_time::{Expired, Stopwatch};
pub use scope::{Killed, Offload, OwnedTask, Scope, Task};
pub use thread::TaskThread;
pub use turns::TaskStarter;
pub use worker::{Delivery, Job, Worker, WorkerQueue};

use bytes::Bytes;
use dfs_core::limit::backoff;
use dfs_core::types::time::WallTime;
use futures_util::future::BoxFuture;
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// A machine's date and time. They may be wrong and may jump.
pub trait WallClock: Send + Sync + 'static {
    /// Returns the current date and time of the machine.
    fn now(&self) -> WallTime;

    /// Returns the time since the machine started, including suspensions. It never goes back.
    fn since_boot(&self) -> Duration;
}

/// A source of random bytes that are secure enough for cryptographic keys.
pub trait EntropySource: Send + Sync + 'static {
    /// Fills `bytes` with random bytes that are secure enough for cryptographic keys.
    fn fill(&self, bytes: &mut [u8]);

    /// Receives each key and nonce with which a [`Sealer`](crate::cipher::Sealer) encrypts.
    ///
    /// A simulation checks that no pair repeats. A real source must ignore them.
    fn observe_nonce(&self, _key: &[u8; 32], _number: u32) {}
}

/// Opens UDP sockets, resolves host names and sends HTTPS requests, on a real or a simulated network.
pub trait Network: Send + Sync + 'static {
    /// Opens a UDP socket at `address`. Port 0 selects any free port.
    ///
    /// # Errors
    /// Fails if the address is in use or does not belong to this machine.
    fn bind(&self, address: SocketAddr) -> io::Result<Arc<dyn quinn::AsyncUdpSocket>>;

    /// Opens one UDP socket for each of `threads`, all at `address`.
    ///
    /// A datagram from port `p` arrives at socket `p % threads.len()`. A network that cannot do that
    /// returns one socket, for the first thread, which must be the current one.
    ///
    /// # Errors
    /// The same as for [`Network::bind`].
    fn bind_shared(
        &self,
        address: SocketAddr,
        _threads: &[TaskThread],
    ) -> io::Result<Vec<Arc<dyn quinn::AsyncUdpSocket>>> {
        Ok(vec![self.bind(address)?])
    }

    /// Returns the MTU of this machine's route to `address`, if it is known.
    ///
    /// The MTU includes the IP and UDP headers. Later hops may have a smaller one.
    fn route_mtu(&self, address: SocketAddr) -> Option<usize>;

    /// Returns true if transfers within the machine may use Unix sockets. A simulation has none.
    fn has_unix_sockets(&self) -> bool {
        false
    }

    /// Resolves a host name to its IP addresses, each with `port`. May block for many seconds.
    ///
    /// # Errors
    /// The name is unknown, or no name server responds.
    fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>>;

    /// Sends an HTTPS request, and returns the whole response. The caller must limit the time.
    ///
    /// A network without HTTPS keeps this default, which fails.
    fn https(&self, _request: HttpsRequest, _client: Arc<HttpsClient>) -> HttpsExchange {
        Box::pin(std::future::ready(Err(io::ErrorKind::Unsupported.into())))
    }
}

/// An HTTPS request with its whole body.
pub type HttpsRequest = http::Request<Bytes>;

/// A running HTTPS request.
pub type HttpsExchange = BoxFuture<'static, io::Result<http::Response<Bytes>>>;

/// Creates random bytes and numbers from an [`EntropySource`].
#[derive(Clone)]
pub struct Entropy(Arc<dyn EntropySource>);

impl Entropy {
    /// Creates a generator that takes its random bytes from `source`.
    pub fn new(source: impl EntropySource) -> Entropy {
        Entropy(Arc::new(source))
    }

    /// Returns `N` random bytes.
    #[must_use]
    pub fn bytes<const N: usize>(&self) -> [u8; N] {
        let mut bytes = [0; N];
        self.0.fill(&mut bytes);
        bytes
    }

    /// Calls [`EntropySource::observe_nonce`].
    pub(crate) fn observe_nonce(&self, key: &[u8; 32], number: u32) {
        self.0.observe_nonce(key, number);
    }

    /// Returns a random 64-bit number.
    #[must_use]
    pub fn number(&self) -> u64 {
        u64::from_le_bytes(self.bytes())
    }

    /// Returns a random 128-bit number, large enough for a unique id.
    #[must_use]
    pub fn wide_number(&self) -> u128 {
        u128::from_le_bytes(self.bytes())
    }

    /// Returns `duration`, randomly shortened or lengthened by up to half.
    #[must_use]
    pub fn jitter(&self, duration: Duration) -> Duration {
        backoff::jitter(duration, self.number())
    }
}

impl fmt::Debug for Entropy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Entropy")
    }
}

/// The interfaces through which a node uses tasks, the wall clock, randomness and sockets.
#[derive(Clone)]
pub struct World {
    /// Owns all tasks of the node, and can end all of them at once.
    pub scope: Scope,
    /// The node's source of date and time.
    pub wall_clock: Arc<dyn WallClock>,
    /// The node's source of random bytes and numbers.
    pub entropy: Entropy,
    /// Opens the node's UDP sockets and resolves host names.
    pub network: Arc<dyn Network>,
}

impl World {
    /// Returns a copy of this world that spawns its tasks in `scope`.
    #[must_use]
    pub fn with_scope(&self, scope: Scope) -> World {
        World { scope, ..self.clone() }
    }
}

impl fmt::Debug for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("World").field("scope", &self.scope).finish_non_exhaustive()
    }
}

/// A UDP socket for diagnostics: it tests whether a port is free and reachable.
#[derive(Debug)]
pub struct TestSocket(Arc<dyn quinn::AsyncUdpSocket>);

impl TestSocket {
    /// Binds a socket to `address`.
    ///
    /// # Errors
    /// The same as for [`Network::bind`].
    pub fn bind(world: &World, address: SocketAddr) -> io::Result<TestSocket> {
        world.network.bind(address).map(TestSocket)
    }

    /// Returns true if a packet has arrived, and discards that packet. Does not wait.
    #[must_use]
    pub fn has_received(&self) -> bool {
        let mut context = Context::from_waker(Waker::noop());
        let mut bytes = vec![0; u16::MAX.into()];
        let buffers = &mut [io::IoSliceMut::new(&mut bytes)];
        let sources = &mut [Default::default()];

        matches!(self.0.poll_recv(&mut context, buffers, sources), Poll::Ready(Ok(1..)))
    }
}
