//! A second bulk connection to a peer, which saves CPU time with large packets. See
//! docs/internals/data-path.md.
//!
//! It opens once the ordinary connection has found the path's MTU, and has measured high
//! throughput, low latency and little loss. Either side closes it if the path gets worse. Its open
//! transfers then fail with [`CallError::Rerouted`](crate::exchange::CallError::Rerouted), and
//! their callers retry them.

use super::connect::connect_once;
use super::{ConnectionClass, Destination, UnreachableReason};
use crate::connection::{CounterWatch, PeerConnection};
use crate::endpoint::{DatagramSize, LargePackets, Shared, suits_large_packets};
use crate::lock::Mutex;
use crate::world::OwnedTask;
use dfs_core::limit::backoff::Backoff;
use dfs_core::types::task::TaskName;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

/// The bytes that a connection must carry before large packets are tried, so that a lossy path has
/// time to show losses.
const PROVEN_BYTES: u64 = 1024 * 1024;
/// The throughput that the ordinary connection must reach for [`SAMPLE_TIME`]: 40 Mbit/s.
const FAST_BYTES_PER_SECOND: f64 = 5e6;
/// The interval between two readings of a connection's statistics.
const SAMPLE_TIME: Duration = Duration::from_millis(20);
/// New transfers avoid a busy large-packet connection that has been silent for this long.
///
/// The path may still deliver ordinary packets. This time is shorter than any transfer's timeout.
const SILENCE_MAX: Duration = Duration::from_millis(400);
/// The back-off before reopening a large-packet connection: from 5 s up to 10 minutes.
const BACKOFF: Backoff = Backoff::new(5_000, 600_000);
/// The back-off resets after a connection has lasted this long.
const LASTING_TIME: Duration = Duration::from_secs(60);

/// Opens and monitors the large-packet connection that accompanies an ordinary one.
///
/// After this value is dropped, the connection closes when its last transfer ends.
#[derive(Debug)]
pub(super) struct LargeConnection {
    offer: Arc<Offer>,
    _task: OwnedTask<()>,
}

/// Shares the current large-packet connection between the task that maintains it and the transfers
/// that use it.
#[derive(Debug, Default)]
struct Offer {
    /// The connection, while new transfers may use it.
    connection: Mutex<Option<PeerConnection>>,
    /// Wakes the background task for each new transfer, so that it needs no timer while idle.
    new_transfer: Notify,
}

/// A reading of the ordinary connection's statistics.
struct PathSample {
    time: Instant,
    /// The total number of bytes sent and received.
    bytes: u64,
    datagrams: DatagramSize,
}

impl PathSample {
    /// Samples the connection. Returns `None` if its path does not suit large packets.
    fn take(ordinary: &quinn::Connection) -> Option<PathSample> {
        let stats = ordinary.stats();
        let datagrams = DatagramSize::new(stats.path.current_mtu)?;
        if !suits_large_packets(ordinary) {
            return None;
        }

        Some(PathSample {
            time: Instant::now(),
            bytes: stats.udp_tx.bytes + stats.udp_rx.bytes,
            datagrams,
        })
    }
}

impl LargeConnection {
    /// Spawns a task that maintains a second, large-packet connection to the peer of `ordinary`.
    ///
    /// Returns `None` unless both sides support large packets.
    pub(super) fn beside(
        ordinary: &PeerConnection,
        shared: &Arc<Shared>,
        to: Destination,
    ) -> Option<LargeConnection> {
        if !ordinary.allows_large_packets() {
            return None;
        }

        let offer = Arc::<Offer>::default();
        let maintain = {
            let offer = offer.clone();
            let ordinary = ordinary.clone();
            let shared = shared.clone();
            move || offer.clone().maintain(ordinary.clone(), shared.clone(), to)
        };

        Some(LargeConnection {
            offer,
            _task: shared.world.scope.spawn_restartable(TaskName::LargePackets, maintain),
        })
    }

    /// Returns the large-packet connection, or `None` if a new transfer must use the ordinary one.
    pub(super) fn for_transfer(&self) -> Option<PeerConnection> {
        // Wake the background task, which monitors the path only while there are transfers.
        self.offer.new_transfer.notify_one();
        self.offer.connection.lock().clone()
    }
}

impl Offer {
    /// Opens a large-packet connection whenever the path suits it, with a back-off in between.
    async fn maintain(
        self: Arc<Self>,
        ordinary: PeerConnection,
        shared: Arc<Shared>,
        to: Destination,
    ) -> ! {
        // If this task was restarted, withdraw the old connection, which is no longer monitored.
        *self.connection.lock() = None;

        let mut failures = 0;
        loop {
            let datagrams = self.until_suitable(ordinary.quic()).await;
            let packets = LargePackets::beside(ordinary.quic(), datagrams);

            let started_at = Instant::now();
            match Box::pin(connect_once(&shared, &to, ConnectionClass::Bulk, Some(packets.clone())))
                .await
            {
                Ok(large) => self.use_while_fit(&large, &packets, &to).await,
                Err(reason) => tracing::debug!("no large packets for {to}: {reason}"),
            }

            // The attempt failed or the connection has ended. Back off for longer each time, but
            // start over after a long-lived connection.
            failures = if started_at.elapsed() < LASTING_TIME { failures + 1 } else { 1 };
            sleep(BACKOFF.after(failures, shared.world.entropy.number())).await;
        }
    }

    /// Waits until traffic shows that the path suits large packets, and returns its datagram size.
    async fn until_suitable(&self, ordinary: &quinn::Connection) -> DatagramSize {
        loop {
            self.new_transfer.notified().await;

            // Measure the throughput for as long as data flows.
            while let Some(start) = PathSample::take(ordinary) {
                sleep(SAMPLE_TIME).await;
                let Some(end) = PathSample::take(ordinary) else { break };
                if end.bytes <= start.bytes {
                    break;
                }

                let seconds = (end.time - start.time).as_secs_f64();
                let is_fast = (end.bytes - start.bytes) as f64 >= FAST_BYTES_PER_SECOND * seconds;
                let is_mtu_stable = end.datagrams == start.datagrams;
                if is_fast && end.bytes >= PROVEN_BYTES && is_mtu_stable {
                    return end.datagrams;
                }
            }
        }
    }

    /// Lets new transfers use the large-packet connection until either side finds the network path
    /// too slow or lossy, and then closes it.
    async fn use_while_fit(
        &self,
        large: &PeerConnection,
        packets: &LargePackets,
        to: &Destination,
    ) {
        tracing::debug!(
            datagram_bytes = packets.datagrams.bytes(),
            "started using large packets for {to}"
        );
        *self.connection.lock() = Some(large.clone());

        tokio::select! {
            biased;
            _ = large.quic().closed() => {}
            () = packets.path_unsuitable.notified() => {}
            never = self.withdraw_while_silent(large) => never,
        }
        *self.connection.lock() = None;

        // Close only after hearing from the peer, because closing makes the open transfers retry on
        // the ordinary connection. If the peer is dead, they should time out instead.
        let packet_count = large.packets();
        while large.packets() == packet_count && large.quic().close_reason().is_none() {
            sleep(SAMPLE_TIME).await;
        }

        tracing::debug!("stopped using large packets for {to}");
        UnreachableReason::Lost.close(large.quic());
    }

    /// Keeps new transfers off the connection `large` while it has open transfers but receives no
    /// packets.
    async fn withdraw_while_silent(&self, large: &PeerConnection) -> ! {
        // Each open transfer holds handles to the connection, so a higher count means that it is
        // busy.
        let idle_handle_count = large.handle_count();

        loop {
            self.new_transfer.notified().await;

            // Monitor the connection until it is idle. If it went silent, keep monitoring until a
            // packet arrives, and then offer it to new transfers again.
            let stopwatch = large.scope().stopwatch();
            let mut packets = CounterWatch::default();
            let mut is_silent = false;
            while is_silent || large.handle_count() > idle_handle_count {
                is_silent = packets.observe(large.packets(), &stopwatch) >= SILENCE_MAX;
                *self.connection.lock() = if is_silent { None } else { Some(large.clone()) };
                sleep(SILENCE_MAX / 4).await;
            }
        }
    }
}

#[cfg(test)]
mod tests;
