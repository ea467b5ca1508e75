//! Congestion control that keeps queues short, and decides whether a path suits large packets.
//!
//! CUBIC sends until packets are lost, so it fills every queue. On a slow link that takes seconds,
//! and requests and keep-alives wait behind the data. Here, a delay above [`QUEUE_DELAY_MAX_MS`]
//! stops the growth of the window. If it lasts for a whole round trip, it counts as congestion, as
//! in CoDel (RFC 8289, section 3.1).
//!
//! CUBIC counts packets. A large packet is reported to it as several datagrams, so that the window
//! grows and shrinks as on any other connection. The window cannot shrink below a few large
//! packets. If it needs to, large packets are abandoned on that path.
//!
//! A closing connection gets an unlimited window. Otherwise the peer might never receive the close
//! frame: quinn delays it while the window is full and data is waiting, but no longer processes the
//! acknowledgements that would free the window (<https://github.com/quinn-rs/quinn/issues/2785>).

use super::pieces::DatagramSize;
use crate::world::Scope;
use dfs_core::limit::QUEUE_DELAY_MAX_MS;
use quinn::congestion::{Controller, ControllerFactory, CubicConfig};
use quinn_proto::RttEstimator;
use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// Queueing delay shrinks only a window of more than this many packets.
///
/// With a smaller window, other senders may be causing the delay.
const WINDOW_PACKETS_MIN: u64 = 6;
/// The minimum window of a large-packet connection, which holds three packets.
///
/// With fewer packets in flight, the peer would delay its acknowledgements.
const LARGE_WINDOW_BYTES_MIN: u64 = 48 * 1024;
/// The maximum initial window of a large-packet connection.
///
/// It is derived from the ordinary connection's window, which overestimates the path until the
/// first loss.
const FIRST_WINDOW_BYTES_MAX: u64 = 1024 * 1024;
/// A path counts as lossy if a loss shrinks the window below this size.
const CLEAN_WINDOW_BYTES: u64 = 2 * LARGE_WINDOW_BYTES_MIN;
/// How long a lossy path stays ineligible for large packets.
const LOSSY_TIME: Duration = Duration::from_secs(5);
/// A connection stops using large packets after this many severe losses
/// ([`PathHistory::setbacks`]).
const SETBACKS_MAX: u32 = 4;
/// Large packets are abandoned if none is acknowledged for this long.
///
/// QUIC's loss probes are large packets too, so QUIC alone may never detect that the path drops
/// them.
const UNDELIVERED_TIME: Duration = Duration::from_millis(400);
/// The window of a closing connection. It exceeds `u32::MAX`, which also disables quinn's pacing.
const UNLIMITED_WINDOW_BYTES: u64 = 1 << 32;
/// A path is eligible for large packets only if its minimum round-trip time is at most this.
const SHORT_ROUND_TRIP: Duration = Duration::from_millis(10);
/// Large packets are abandoned if every round trip exceeds this for [`LONG_TIME`].
const LONG_ROUND_TRIP: Duration = Duration::from_millis(50);
/// How long slow round trips are tolerated. A busy receiver causes them even on a short path.
const LONG_TIME: Duration = Duration::from_secs(2);

/// The parameters of a connection that sends large packets, each cut into several datagrams.
#[derive(Clone, Debug)]
pub(crate) struct LargePackets {
    pub(crate) datagrams: DatagramSize,
    /// The initial congestion window, in bytes.
    first_window: u64,
    /// The bytes in flight on the ordinary connection to the same peer.
    ordinary_bytes: Arc<AtomicU64>,
    /// Signals the connection's owner to close it, because the path proved slow, long or lossy.
    pub(crate) path_unsuitable: Arc<Notify>,
}

impl LargePackets {
    /// Returns the parameters for a large-packet connection that takes over the transfers of
    /// `ordinary`, the existing connection to the same peer.
    pub(crate) fn beside(ordinary: &quinn::Connection, datagrams: DatagramSize) -> LargePackets {
        // Start with half of the ordinary connection's window. With the default window, the new
        // connection would run into the queue that the ordinary one has filled, and leave slow
        // start at once.
        let first_window =
            (ordinary.stats().path.cwnd / 2).clamp(LARGE_WINDOW_BYTES_MIN, FIRST_WINDOW_BYTES_MAX);
        LargePackets {
            datagrams,
            first_window,
            ordinary_bytes: controller(ordinary).in_flight,
            path_unsuitable: Arc::default(),
        }
    }
}

/// Returns a copy of a connection's congestion controller. The copy shares its atomic fields.
fn controller(connection: &quinn::Connection) -> ShortQueueCubic {
    *connection
        .congestion_state()
        .into_any()
        .downcast()
        .expect("all connections have this controller")
}

/// Closes a connection, and notifies the peer even if the congestion window is full.
pub(crate) fn close_connection(connection: &quinn::Connection, code: quinn::VarInt, reason: &[u8]) {
    // This flag lifts the congestion window, which could otherwise hold back the close frame.
    controller(connection).closing.connection.store(true, Ordering::Relaxed);
    connection.close(code, reason);
}

/// Creates a CUBIC controller in slow start. `first_window` overrides the initial window.
fn cubic(now: Instant, mtu: u16, first_window: Option<u64>) -> Box<dyn Controller> {
    let mut config = CubicConfig::default();
    if let Some(bytes) = first_window {
        config.initial_window(bytes);
    }
    Arc::new(config).build(now, mtu)
}

/// Returns true if a connection's path has low latency and little recent outgoing loss.
pub(crate) fn suits_large_packets(connection: &quinn::Connection) -> bool {
    let lossy_at = controller(connection).path.lossy_at;
    let now = tokio::time::Instant::now().into_std();
    let is_clean = lossy_at.is_none_or(|time| now >= time + LOSSY_TIME);

    // Check the current round-trip time too, because the minimum may stem from an earlier route.
    let is_short = connection.min_rtt() <= SHORT_ROUND_TRIP && connection.rtt() <= LONG_ROUND_TRIP;

    is_short && is_clean
}

/// Flags that are set when a connection, or its whole endpoint, starts to close.
#[derive(Clone, Debug)]
struct Closing {
    connection: Arc<AtomicBool>,
    endpoint: Arc<AtomicBool>,
}

impl Closing {
    fn has_begun(&self) -> bool {
        self.connection.load(Ordering::Relaxed) || self.endpoint.load(Ordering::Relaxed)
    }
}

/// Creates the congestion controllers of one connection.
pub(super) struct ShortQueueFactory {
    pub(super) scope: Scope,
    pub(super) large: Option<LargePackets>,
    /// Set when the endpoint is closed.
    pub(super) is_endpoint_closed: Arc<AtomicBool>,
}

impl ControllerFactory for ShortQueueFactory {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        let mtu = self.large.as_ref().map_or(mtu, |large| large.datagrams.bytes());

        Box::new(ShortQueueCubic {
            cubic: cubic(now, mtu, self.large.as_ref().map(|large| large.first_window)),
            scope: self.scope.clone(),
            large: self.large.clone(),
            closing: Closing {
                connection: Arc::default(),
                endpoint: self.is_endpoint_closed.clone(),
            },
            mtu,
            delayed_since: None,
            path: PathHistory::default(),
            in_flight: Arc::default(),
            has_ceded_bandwidth: false,
        })
    }
}

/// A CUBIC controller that also treats lasting queueing delay as congestion.
struct ShortQueueCubic {
    cubic: Box<dyn Controller>,
    scope: Scope,
    large: Option<LargePackets>,
    closing: Closing,
    /// The size of a datagram in bytes.
    mtu: u16,
    /// When the current series of late acknowledgements began.
    delayed_since: Option<Instant>,
    path: PathHistory,
    /// The bytes that were not acknowledged yet, as of the last acknowledgement.
    in_flight: Arc<AtomicU64>,
    /// True if congestion reduced the window while the ordinary connection was still sending.
    has_ceded_bandwidth: bool,
}

/// A connection's recent losses and delays, which decide whether its path suits large packets.
#[derive(Clone, Copy, Debug, Default)]
struct PathHistory {
    /// When the window was last reduced. Losing a packet sent before then does not reduce it again.
    reduced_at: Option<Instant>,
    /// When a loss last shrank the window below [`CLEAN_WINDOW_BYTES`].
    lossy_at: Option<Instant>,
    /// True if a large packet was acknowledged since `reduced_at`.
    has_delivered: bool,
    /// The number of setbacks since the window last stayed large after a loss.
    ///
    /// A setback is a loss that shrinks the window below its minimum, or that follows the previous
    /// loss without any large packet arriving in between.
    setbacks: u32,
    /// When this side began to wait for the next acknowledgement of a large packet.
    undelivered_since: Option<Instant>,
    /// When the current series of round trips above [`LONG_ROUND_TRIP`] began.
    long_since: Option<Instant>,
}

impl PathHistory {
    /// Records a packet loss that left a congestion window of `window` bytes.
    ///
    /// A loss is a setback if the window became too small for large packets, or if none was
    /// delivered since the previous loss. Returns true after too many setbacks: the connection must
    /// then stop using large packets.
    fn handle_loss(&mut self, now: Instant, sent_at: Instant, window: u64) -> bool {
        // Count all losses of one round trip once: skip packets sent before the last window
        // reduction.
        let is_new_congestion = self.reduced_at.is_none_or(|reduced_at| sent_at > reduced_at);
        if is_new_congestion {
            let is_setback = !self.has_delivered || window < LARGE_WINDOW_BYTES_MIN;
            if is_setback {
                self.setbacks += 1;
            } else if window >= CLEAN_WINDOW_BYTES {
                self.setbacks = 0;
            }

            self.has_delivered = false;
            self.reduced_at = Some(now);
            if window < CLEAN_WINDOW_BYTES {
                self.lossy_at = Some(now);
            }
        }

        self.setbacks >= SETBACKS_MAX
    }

    /// Records a packet's round trip.
    ///
    /// Returns true if all round trips have been slow for [`LONG_TIME`]. The connection must then
    /// stop using large packets.
    fn handle_round_trip(&mut self, now: Instant, sent_at: Instant) -> bool {
        if now.saturating_duration_since(sent_at) <= LONG_ROUND_TRIP {
            self.long_since = None;
            return false;
        }

        let long_since = *self.long_since.get_or_insert(now);
        sent_at >= long_since + LONG_TIME
    }
}

impl ShortQueueCubic {
    /// Returns true if this connection uses large packets, and the ordinary connection to the same
    /// peer still has enough data in flight to compete with it.
    fn shares_path(&self) -> bool {
        self.large.as_ref().is_some_and(|large| {
            large.ordinary_bytes.load(Ordering::Relaxed) >= LARGE_WINDOW_BYTES_MIN
        })
    }
}

impl Controller for ShortQueueCubic {
    /// Detects a path that silently drops large packets, which span several datagrams.
    fn on_sent(&mut self, now: Instant, bytes: u64, _: u64) {
        let Some(large) = &self.large else { return };

        // Abandon large packets if none was acknowledged in time, unless this process was suspended
        // meanwhile.
        if let Some(since) =
            self.path.undelivered_since.take_if(|since| now >= *since + UNDELIVERED_TIME)
            && !self.scope.was_suspended_after(since.into())
        {
            large.path_unsuitable.notify_one();
        }

        let is_large_packet = bytes > u64::from(self.mtu);
        if is_large_packet {
            self.path.undelivered_since.get_or_insert(now);
        }
    }

    /// Grows the window after a timely acknowledgement, and shrinks it after a lasting delay.
    fn on_ack(
        &mut self,
        now: Instant,
        sent_at: Instant,
        bytes: u64,
        app_limited: bool,
        rtt: &RttEstimator,
    ) {
        let mtu = u64::from(self.mtu);

        // Track whether the path still suits large packets, which span several datagrams.
        if let Some(large) = &self.large {
            if bytes > mtu {
                self.path.has_delivered = true;
                self.path.undelivered_since = None;
            }
            if self.path.handle_round_trip(now, sent_at) {
                large.path_unsuitable.notify_one();
            }
        }

        // Grow the window if the acknowledgement is on time, or if a suspension of this process
        // explains the delay.
        let is_late = now.saturating_duration_since(sent_at)
            > rtt.min() + Duration::from_millis(QUEUE_DELAY_MAX_MS);
        if !is_late || self.scope.was_suspended_after(sent_at.into()) {
            self.delayed_since = None;

            // Report a large packet to CUBIC as one acknowledgement per datagram.
            let datagrams = bytes.div_ceil(mtu).max(1);
            for _ in 0..datagrams {
                self.cubic.on_ack(now, sent_at, bytes / datagrams, app_limited, rtt);
            }
            return;
        }

        // Treat the delay as congestion once it has lasted for a whole round trip.
        let delayed_since = *self.delayed_since.get_or_insert(now);
        if sent_at >= delayed_since && self.cubic.window() > WINDOW_PACKETS_MIN * mtu {
            let is_persistent = false;
            let lost_bytes = 0;
            self.on_congestion_event(now, sent_at, is_persistent, lost_bytes);
        }
    }

    /// Records the bytes that are still in flight after a batch of acknowledgements.
    fn on_end_acks(&mut self, now: Instant, in_flight: u64, _: bool, _: Option<u64>) {
        self.in_flight.store(in_flight, Ordering::Relaxed);

        // Stop the delivery timeout for large packets once at most one datagram is in flight.
        // Waiting for zero bytes would not work, because the last handshake packets are never
        // acknowledged.
        if in_flight <= u64::from(self.mtu) {
            self.path.undelivered_since = None;
        }

        // If this connection slowed down for the ordinary connection to the same peer, and that is
        // now idle, restart slow start. Congestion avoidance would take seconds to claim the freed
        // bandwidth.
        if self.has_ceded_bandwidth && !self.shares_path() {
            self.cubic = cubic(now, self.mtu, Some(self.cubic.window()));
            self.has_ceded_bandwidth = false;
        }
    }

    /// Shrinks the window, and asks to close a large-packet connection if its path is too lossy.
    fn on_congestion_event(
        &mut self,
        now: Instant,
        sent_at: Instant,
        is_persistent: bool,
        lost_bytes: u64,
    ) {
        // Remember if our other connection to this peer may have caused the congestion.
        self.has_ceded_bandwidth |= self.shares_path();
        self.cubic.on_congestion_event(now, sent_at, is_persistent, lost_bytes);

        if self.path.handle_loss(now, sent_at, self.cubic.window())
            && let Some(large) = &self.large
        {
            large.path_unsuitable.notify_one();
        }
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        // A large-packet connection keeps the datagram size with which it was opened.
        if self.large.is_none() {
            self.mtu = mtu;
            self.cubic.on_mtu_update(mtu);
        }
    }

    fn window(&self) -> u64 {
        // Never let a full window hold back the close frame.
        if self.closing.has_begun() {
            return UNLIMITED_WINDOW_BYTES;
        }

        let window = self.cubic.window();
        if self.large.is_some() { window.max(LARGE_WINDOW_BYTES_MIN) } else { window }
    }

    fn initial_window(&self) -> u64 {
        self.cubic.initial_window()
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(ShortQueueCubic {
            cubic: self.cubic.clone_box(),
            scope: self.scope.clone(),
            large: self.large.clone(),
            closing: self.closing.clone(),
            in_flight: self.in_flight.clone(),
            ..*self
        })
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[derive(Clone, Copy)]
    struct Loss {
        /// The congestion window after the loss.
        window_kib: u64,
        /// True if a large packet arrived since the previous loss.
        has_delivered: bool,
    }

    /// Replays `losses`, and returns how many it takes until large packets are abandoned, if ever.
    fn ends_after(losses: &[Loss]) -> Option<usize> {
        let mut path = PathHistory::default();
        let mut now = tokio::time::Instant::now().into_std();

        let abandons_large_packets = |loss: &Loss| {
            let window = loss.window_kib << 10;
            path.has_delivered = loss.has_delivered;
            now += 2 * MS;

            // Lose two packets in the same round trip, which must count as one loss.
            path.handle_loss(now, now - MS, window) | path.handle_loss(now, now - MS, window)
        };

        losses.iter().position(abandons_large_packets).map(|index| index + 1)
    }

    /// Large packets are abandoned after four setbacks: losses that leave a window below 48 KiB, or
    /// that follow no delivery. Otherwise, a window of 96 KiB or more resets the count.
    #[test]
    fn large_packets_end_if_the_window_stays_small_or_none_arrives() {
        let wide = Loss { window_kib: 200, has_delivered: true };
        let narrow = Loss { window_kib: 60, has_delivered: true };
        let small = Loss { window_kib: 40, has_delivered: true };
        let dropped = Loss { window_kib: 900, has_delivered: false };

        assert_eq!(ends_after(&[wide, narrow].repeat(50)), None);
        assert_eq!(ends_after(&[small, small, small, wide].repeat(50)), None);
        assert_eq!(ends_after(&[small, narrow].repeat(50)), Some(7));
        assert_eq!(ends_after(&[dropped; 9]), Some(4));
    }

    /// Large packets are abandoned once all round trips have exceeded 50 ms for two seconds.
    #[test]
    fn large_packets_end_if_all_round_trips_are_long_but_not_after_one_pause() {
        let mut path = PathHistory::default();
        let start = tokio::time::Instant::now().into_std();
        // Records one packet's round trip, and returns true if large packets must now be abandoned.
        let mut ends = |sent_ms: u32, round_trip_ms: u32| {
            path.handle_round_trip(start + (sent_ms + round_trip_ms) * MS, start + sent_ms * MS)
        };

        // A single round trip of 9 s, followed by a fast one, is tolerated.
        assert!(!ends(0, 60) && !ends(10, 9000) && !ends(9010, 1));

        // Slow round trips are first seen at 10,080 ms, so a packet sent 2 s later hits the limit.
        assert!(!ends(10_000, 80) && !ends(12_000, 80) && ends(12_080, 80));
    }
}
