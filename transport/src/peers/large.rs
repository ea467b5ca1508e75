//! The second connection for bulk data to a peer, whose large packets need far less CPU time. [ADR 0062] has the reasons.
//!
//! It is opened once the ordinary connection has shown that the path is fast, short and clean, and how large a datagram can be.
//! Either side closes it when that no longer holds. Its open transfers then fail with
//! [`CallError::Rerouted`](crate::exchange::CallError::Rerouted), and their callers repeat them.
//!
//! [ADR 0062]: ../../../docs/adr/0062-large-packets.md

use super::connect::connect_once;
use super::{ConnectionClass, Destination, UnreachableReason};
use crate::connection::{PeerConnection, Unchanged};
use crate::endpoint::{DatagramSize, LargePackets, Shared, suits_large_packets};
use crate::lock::Mutex;
use crate::world::OwnedTask;
use dfs_core::backoff::Backoff;
use dfs_core::task::TaskName;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

/// The ordinary connection must have carried this many bytes, so that a lossy path has lost some.
const PROVEN_BYTES: u64 = 1024 * 1024;
/// It must also move this many bytes per second for [`SAMPLE_TIME`]: 40 Mbit/s.
const FAST_BYTES_PER_SECOND: f64 = 5e6;
const SAMPLE_TIME: Duration = Duration::from_millis(20);
/// A connection with open transfers gets no new ones while it has been silent for this long. Its peer may still get ordinary
/// packets. This is shorter than the timeout of any transfer.
const SILENCE_MAX: Duration = Duration::from_millis(400);
/// The waits after the connection has failed or ended: 5 s at first, 10 minutes at most.
const BACKOFF: Backoff = Backoff::new(5_000, 600_000);
/// The waits start from the beginning after a connection has lasted this long.
const LASTING_TIME: Duration = Duration::from_secs(60);

/// Opens and watches the connection with large packets that belongs to an ordinary one. Dropping it ends that connection with its
/// last transfer.
#[derive(Debug)]
pub(super) struct LargeConnection {
    offer: Arc<Offer>,
    _task: OwnedTask<()>,
}

#[derive(Debug, Default)]
struct Offer {
    /// The connection, while new transfers may use it.
    connection: Mutex<Option<PeerConnection>>,
    /// Notified for each new transfer, so that an idle connection needs no timer.
    wanted: Notify,
}

impl LargeConnection {
    /// Returns `None` unless both sides of `ordinary` have announced large packets.
    pub(super) fn beside(ordinary: &PeerConnection, shared: &Arc<Shared>, to: Destination) -> Option<LargeConnection> {
        ordinary.allows_large_packets().then(|| {
            let offer = Arc::<Offer>::default();
            let keep = {
                let offer = offer.clone();
                let ordinary = ordinary.clone();
                let shared = shared.clone();
                move || offer.clone().keep(ordinary.clone(), shared.clone(), to)
            };

            LargeConnection { offer, _task: shared.world.scope.spawn_restartable(TaskName::LargePackets, keep) }
        })
    }

    /// Returns the connection for a new transfer, or `None` if that must use the ordinary one.
    pub(super) fn for_transfer(&self) -> Option<PeerConnection> {
        self.offer.wanted.notify_one();
        self.offer.connection.lock().clone()
    }
}

impl Offer {
    async fn keep(self: Arc<Self>, ordinary: PeerConnection, shared: Arc<Shared>, to: Destination) -> Infallible {
        // After a restart, stop offering the old connection, which nobody watches any more.
        *self.connection.lock() = None;

        let mut failures = 0;
        loop {
            let packets = LargePackets::beside(ordinary.quic(), self.until_suitable(ordinary.quic()).await);
            let began = Instant::now();
            match Box::pin(connect_once(&shared, &to, ConnectionClass::Bulk, Some(packets.clone()))).await {
                Ok(large) => self.use_while_fit(&large, &packets, &to).await,
                Err(reason) => tracing::debug!("no large packets for {to}: {reason}"),
            }
            failures = if began.elapsed() < LASTING_TIME { failures + 1 } else { 1 };
            sleep(BACKOFF.after(failures, shared.world.entropy.number())).await;
        }
    }

    /// Waits until the transfers on the ordinary connection show a path for large packets. Returns the size of its datagrams.
    async fn until_suitable(&self, ordinary: &quinn::Connection) -> DatagramSize {
        let sample = || {
            let stats = ordinary.stats();
            let datagrams = DatagramSize::new(stats.path.current_mtu).filter(|_| suits_large_packets(ordinary))?;
            Some((Instant::now(), stats.udp_tx.bytes + stats.udp_rx.bytes, datagrams))
        };
        loop {
            self.wanted.notified().await;
            while let Some((began, before, searched)) = sample() {
                sleep(SAMPLE_TIME).await;
                let Some((now, bytes, datagrams)) = sample().filter(|(_, bytes, _)| *bytes > before) else { break };
                let is_fast = (bytes - before) as f64 >= FAST_BYTES_PER_SECOND * (now - began).as_secs_f64();
                if is_fast && bytes >= PROVEN_BYTES && datagrams == searched {
                    return datagrams;
                }
            }
        }
    }

    /// Offers `large` to new transfers until either side finds the path unfit, and then closes it.
    async fn use_while_fit(&self, large: &PeerConnection, packets: &LargePackets, to: &Destination) {
        tracing::debug!(datagram_bytes = packets.datagrams.bytes(), "large packets for {to} begin");
        *self.connection.lock() = Some(large.clone());
        tokio::select! {
            biased;
            _ = large.quic().closed() => {}
            () = packets.unfit.notified() => {}
            never = self.withdraw_while_silent(large) => match never {},
        }
        *self.connection.lock() = None;
        // Wait for a packet from the peer before closing. If the peer is dead, the open transfers must time out as usual instead.
        let packets = large.packets();
        while large.packets() == packets && large.quic().close_reason().is_none() {
            sleep(SAMPLE_TIME).await;
        }
        tracing::debug!("large packets for {to} end");
        UnreachableReason::Lost.close(large.quic());
    }

    async fn withdraw_while_silent(&self, large: &PeerConnection) -> Infallible {
        let idle_clones = large.clones();
        loop {
            self.wanted.notified().await;
            let (stopwatch, mut packets, mut is_silent) = (large.scope().stopwatch(), Unchanged::default(), false);
            while is_silent || large.clones() > idle_clones {
                is_silent = packets.observe(large.packets(), &stopwatch) >= SILENCE_MAX;
                *self.connection.lock() = (!is_silent).then(|| large.clone());
                sleep(SILENCE_MAX / 4).await;
            }
        }
    }
}

#[cfg(test)]
mod tests;
