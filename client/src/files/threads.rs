//! Spreads fast transfers over several threads, each with a QUIC endpoint of its own.
//!
//! One endpoint encrypts and sends all its packets on one core. Further threads start only while large chunks move fast, and
//! several at once. So a short command needs no further handshakes, and a slow link gets no further connections.

use crate::files::context::ClientContext;
use crate::files::error::TransferFailure;
use dfs_transport::endpoint::Endpoint;
use dfs_transport::gauge::Gauge;
use dfs_transport::lock::Mutex;
use dfs_transport::world::{TaskThread, World};
use futures_util::future::BoxFuture;
use std::io;
use std::sync::Arc;
use tokio::time::Instant;

/// Smaller transfers stay on the client's own thread, in bytes. Passing them on would cost more than it saves.
const SPREAD_BYTES_MIN: u32 = 256 * 1024;
/// A transfer counts as fast at this many bytes per second or more.
const FAST_BYTES_PER_SECOND: f64 = 4e6;
/// Transfers are spread after this many fast ones.
const FAST_TRANSFERS_MIN: u32 = 4;
/// The default maximum number of threads, including the client's own.
const THREADS_DEFAULT_MAX: usize = 4;

/// What the socket of one thread of a client has sent and received, in bytes of UDP payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ThreadTraffic {
    /// All that it has sent.
    pub sent_bytes: u64,
    /// All that it has received.
    pub received_bytes: u64,
    /// The part of both that large packets have carried.
    pub large_packet_bytes: u64,
}

impl ThreadTraffic {
    pub(crate) fn of(endpoint: &Endpoint) -> ThreadTraffic {
        let ((sent_bytes, received_bytes), large) =
            (endpoint.traffic().bytes(), endpoint.large_packet_traffic().bytes());
        ThreadTraffic { sent_bytes, received_bytes, large_packet_bytes: large.0 + large.1 }
    }
}

/// The threads on which one client transfers chunks.
#[derive(Debug, Default)]
pub(crate) struct TransferThreads(Mutex<Threads>);

#[derive(Debug, Default)]
struct Threads {
    /// The number of threads that may still be started.
    unstarted: usize,
    /// The client's own thread first.
    loads: Vec<ThreadLoad>,
    fast_transfers: u32,
}

#[derive(Debug, Default)]
struct ThreadLoad {
    /// Absent for the client's own thread.
    thread: Option<Arc<FurtherThread>>,
    transfers: Gauge,
    bytes: u64,
}

#[derive(Debug)]
struct FurtherThread {
    /// The client with the endpoint of this thread. It sends no requests to metadata nodes.
    client: Arc<ClientContext>,
    thread: TaskThread,
}

impl FurtherThread {
    fn start(client: &ClientContext, number: usize) -> io::Result<FurtherThread> {
        let thread = client.world.scope.thread(&format!("transfers-{number}"))?;
        let world = World { scope: thread.enter(Clone::clone), ..client.world.clone() };
        let endpoint = thread.enter(|_| client.endpoint.sibling(&world)).map_err(io::Error::other)?;
        let (peers, threads) = (endpoint.peers(), Arc::default());
        Ok(FurtherThread {
            client: Arc::new(ClientContext { world, endpoint, peers, threads, ..client.clone() }),
            thread,
        })
    }
}

impl Threads {
    /// Returns the thread with the fewest transfers. Starts another one if all are busy.
    fn choose(&mut self, client: &ClientContext) -> &mut ThreadLoad {
        let is_spread = self.fast_transfers >= FAST_TRANSFERS_MIN;
        if is_spread && self.unstarted > 0 && self.loads.iter().all(|load| load.transfers.value() > 0) {
            self.unstarted -= 1;
            match FurtherThread::start(client, self.loads.len() + 1) {
                Ok(thread) => self.loads.push(ThreadLoad { thread: Some(Arc::new(thread)), ..ThreadLoad::default() }),
                Err(error) => tracing::warn!(%error, "cannot start another thread for transfers"),
            }
        }
        let usable = self.loads.iter_mut().take(if is_spread { usize::MAX } else { 1 });
        usable.min_by_key(|load| (load.transfers.value(), load.bytes)).expect("a client has its own thread")
    }
}

impl TransferThreads {
    /// Allows `threads` in all, or else one for each core up to [`THREADS_DEFAULT_MAX`].
    pub(crate) fn new(world: &World, threads: Option<usize>) -> TransferThreads {
        let unstarted = threads.unwrap_or_else(|| world.scope.cores().min(THREADS_DEFAULT_MAX)).saturating_sub(1);
        TransferThreads(Mutex::new(Threads { unstarted, loads: vec![ThreadLoad::default()], fast_transfers: 0 }))
    }

    /// Returns the endpoints of the further threads.
    pub(crate) fn endpoints(&self) -> Vec<Endpoint> {
        self.0.lock().loads.iter().filter_map(|load| Some(load.thread.as_ref()?.client.endpoint.clone())).collect()
    }
}

impl ClientContext {
    /// Runs a transfer of `bytes`, a large one on the least busy thread. It must reach storage nodes through the client that it
    /// is given.
    pub(crate) async fn spread<T: Send + 'static>(
        &self,
        bytes: u32,
        transfer: impl for<'a> FnOnce(&'a ClientContext) -> BoxFuture<'a, Result<T, TransferFailure>> + Send + 'static,
    ) -> Result<T, TransferFailure> {
        if bytes < SPREAD_BYTES_MIN {
            return transfer(self).await;
        }
        let (further, _running) = {
            let mut threads = self.threads.0.lock();
            let load = threads.choose(self);
            load.bytes += u64::from(bytes);
            (load.thread.clone(), load.transfers.enter())
        };
        let began = Instant::now();
        let outcome = match &further {
            None => transfer(self).await,
            Some(further) => {
                let client = further.client.clone();
                let task = further.thread.enter(|scope| scope.spawn_request(async move { transfer(&client).await }));
                task.owned().await.unwrap_or(Err(TransferFailure::Stalled))
            }
        }?;
        let is_fast = f64::from(bytes) >= FAST_BYTES_PER_SECOND * began.elapsed().as_secs_f64();
        let count = &mut self.threads.0.lock().fast_transfers;
        // A slow transfer only halves the count, because it may just have waited for a disk.
        *count = if is_fast { (*count + 1).min(4 * FAST_TRANSFERS_MIN) } else { *count / 2 };
        Ok(outcome)
    }
}
