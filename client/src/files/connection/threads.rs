//! Spreads fast transfers over several threads, each with a QUIC endpoint of its own.
//!
//! One endpoint encrypts and sends all its packets on one core. Extra threads start only while
//! several large, fast transfers run at once. So a short command needs no extra handshakes, and a
//! slow link gets no extra connections.

use super::ClientContext;
use crate::files::error::TransferFailure;
use crate::files::settings::ClientSettings;
use dfs_transport::endpoint::{Endpoint, THREADS_DEFAULT_MAX};
use dfs_transport::gauge::Gauge;
use dfs_transport::lock::Mutex;
use dfs_transport::world::{TaskThread, World};
use futures_util::future::BoxFuture;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Transfers of fewer bytes stay on the client's own thread.
///
/// Handing them to another thread would cost more than it saves.
const SPREAD_BYTES_MIN: u32 = 256 * 1024;
/// A transfer counts as fast at this many bytes per second or more.
const FAST_BYTES_PER_SECOND: f64 = 4e6;
/// More concurrent transfers than this count as fast if together they are as fast as this many.
const FAST_PARALLEL_MAX: usize = 8;
/// Number of fast transfers after which the client starts to use extra threads.
const FAST_TRANSFERS_MIN: u32 = 4;
/// Upper limit for the count of fast transfers, so that a few slow ones turn extra threads off.
const FAST_TRANSFERS_MAX: u32 = 4 * FAST_TRANSFERS_MIN;

/// The network traffic of one client thread, in bytes of UDP payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ThreadTraffic {
    /// The bytes that the thread has sent.
    pub sent_bytes: u64,
    /// The bytes that the thread has received.
    pub received_bytes: u64,
    /// The bytes, sent or received, that travelled in large packets.
    pub large_packet_bytes: u64,
}

impl ThreadTraffic {
    pub(crate) fn of(endpoint: &Endpoint) -> ThreadTraffic {
        let (sent_bytes, received_bytes) = endpoint.traffic().bytes();
        let (large_sent, large_received) = endpoint.large_packet_traffic().bytes();
        ThreadTraffic {
            sent_bytes,
            received_bytes,
            large_packet_bytes: large_sent + large_received,
        }
    }
}

/// The threads on which one client transfers chunks.
#[derive(Debug, Default)]
pub(crate) struct TransferThreads(Mutex<Threads>);

#[derive(Debug, Default)]
struct Threads {
    /// The number of threads that may still be started.
    unstarted: usize,
    /// The load of each thread, beginning with the client's own.
    loads: Vec<ThreadLoad>,
    /// True if the client's own thread takes no transfers while extra threads are used.
    spares_own_thread: bool,
    /// Rises by one with each fast transfer, and halves with each slow one.
    fast_transfers: u32,
}

#[derive(Debug, Default)]
struct ThreadLoad {
    /// The extra thread, or `None` for the client's own thread.
    thread: Option<Arc<ExtraThread>>,
    /// The number of transfers that are running on the thread.
    transfers: Gauge,
    /// The total size of all transfers that the thread was given.
    bytes: u64,
}

/// A thread for transfers, in addition to the client's own.
#[derive(Debug)]
struct ExtraThread {
    /// A clone of the client that uses this thread's endpoint. It sends no requests to metadata
    /// nodes.
    client: Arc<ClientContext>,
    thread: TaskThread,
}

impl ExtraThread {
    /// Starts a thread with a QUIC endpoint of its own, and a clone of `client` that uses it.
    fn start(client: &ClientContext, number: usize) -> io::Result<ExtraThread> {
        let thread = client.world.scope.thread(&format!("transfers-{}", number + 1))?;
        let world = client.world.with_scope(thread.scope().clone());
        let endpoint =
            thread.enter(|_| client.endpoint.sibling(&world, number)).map_err(io::Error::other)?;

        let peers = endpoint.peers();
        let threads = Arc::default();
        Ok(ExtraThread {
            client: Arc::new(ClientContext { world, endpoint, peers, threads, ..client.clone() }),
            thread,
        })
    }
}

impl Threads {
    /// Returns the number of transfers that are running on all threads.
    fn running(&self) -> usize {
        self.loads.iter().map(|load| load.transfers.value()).sum()
    }

    /// Returns the thread with the fewest transfers. Starts another one if all are busy.
    ///
    /// Until several transfers have been fast, only the client's own thread is used.
    fn choose(&mut self, client: &ClientContext) -> &mut ThreadLoad {
        let should_spread = self.fast_transfers >= FAST_TRANSFERS_MIN;
        // The first entry is the client's own thread.
        let skipped = usize::from(should_spread && self.spares_own_thread);
        if should_spread
            && self.unstarted > 0
            && self.loads[skipped..].iter().all(|load| load.transfers.value() > 0)
        {
            self.unstarted -= 1;
            match ExtraThread::start(client, self.loads.len()) {
                Ok(thread) => self
                    .loads
                    .push(ThreadLoad { thread: Some(Arc::new(thread)), ..ThreadLoad::default() }),
                Err(error) => tracing::warn!(%error, "cannot start another thread for transfers"),
            }
        }

        let has_choice = should_spread && self.loads.len() > 1;
        let candidates = if has_choice { &mut self.loads[skipped..] } else { &mut self.loads[..1] };
        candidates
            .iter_mut()
            .min_by_key(|load| (load.transfers.value(), load.bytes))
            .expect("a client has its own thread")
    }
}

impl TransferThreads {
    /// Allows as many threads as `settings` do, including the client's own.
    ///
    /// The default is one for each core, up to [`THREADS_DEFAULT_MAX`].
    pub(crate) fn new(world: &World, settings: &ClientSettings) -> TransferThreads {
        let threads =
            settings.threads.unwrap_or_else(|| world.scope.cores().min(THREADS_DEFAULT_MAX));
        TransferThreads(Mutex::new(Threads {
            unstarted: threads.saturating_sub(1),
            spares_own_thread: settings.is_own_thread_busy && threads >= THREADS_DEFAULT_MAX,
            loads: vec![ThreadLoad::default()],
            fast_transfers: 0,
        }))
    }

    /// Returns the endpoints of the extra threads.
    pub(crate) fn endpoints(&self) -> Vec<Endpoint> {
        self.0
            .lock()
            .loads
            .iter()
            .filter_map(|load| Some(load.thread.as_ref()?.client.endpoint.clone()))
            .collect()
    }
}

impl ClientContext {
    /// Runs a transfer of `bytes` bytes. A large transfer runs on the least busy thread.
    ///
    /// `transfer` must use the client that is passed to it, which has the chosen thread's endpoint.
    pub(crate) async fn spread<T: Send + 'static>(
        &self,
        bytes: u32,
        transfer: impl for<'a> FnOnce(&'a ClientContext) -> BoxFuture<'a, Result<T, TransferFailure>>
        + Send
        + 'static,
    ) -> Result<T, TransferFailure> {
        if bytes < SPREAD_BYTES_MIN {
            return transfer(self).await;
        }

        // `_running` counts this transfer in the chosen thread's load until the function returns.
        let (extra_thread, _running, running_at_start) = {
            let mut threads = self.threads.0.lock();
            let load = threads.choose(self);
            load.bytes += u64::from(bytes);
            (load.thread.clone(), load.transfers.enter(), threads.running())
        };

        let started_at = Instant::now();
        let outcome = match &extra_thread {
            None => transfer(self).await,
            Some(extra_thread) => {
                let client = extra_thread.client.clone();
                let scope = extra_thread.thread.scope();
                let task = scope.spawn_request(async move { transfer(&client).await });
                task.owned().await.unwrap_or(Err(TransferFailure::Stalled))
            }
        }?;

        // Update the count of fast transfers, which decides whether extra threads are used.
        let mut threads = self.threads.0.lock();
        let is_fast = is_fast(bytes, started_at.elapsed(), threads.running().max(running_at_start));
        let count = &mut threads.fast_transfers;
        // A slow transfer only halves the count, because it may just have waited for a disk.
        *count = if is_fast { (*count + 1).min(FAST_TRANSFERS_MAX) } else { *count / 2 };
        Ok(outcome)
    }
}

/// Returns true if a transfer was fast, as one of `running` that shared the link and the CPU.
fn is_fast(bytes: u32, time: Duration, running: usize) -> bool {
    let weight = running.max(FAST_PARALLEL_MAX) as f64 / FAST_PARALLEL_MAX as f64;
    weight * f64::from(bytes) >= FAST_BYTES_PER_SECOND * time.as_secs_f64()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_transfers_are_fast_if_their_sum_is() {
        let second = Duration::from_secs(1);
        assert!(is_fast(4_000_000, second, 1));
        assert_eq!(
            [1, 8, 31, 32].map(|running| is_fast(1_000_000, second, running)),
            [false, false, false, true]
        );
    }
}
