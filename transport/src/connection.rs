//! A connection to a peer, with the counters that show whether the peer is alive.
//!
//! A peer is *silent* while no packet arrives from it. A connection *stalls* while none of its
//! transfers makes progress, even if the peer sends keep-alives. Both are judged for the whole
//! connection: on a slow link, one stream can wait for minutes behind the others.
//!
//! A connection makes *progress* when payload arrives, when a blocked write proceeds, or when the
//! peer reports progress.

use crate::endpoint::{self, piece_datagram_size};
use crate::exchange::CallError;
use crate::hello::{self, Hello};
use crate::peers::ConnectionClass;
use crate::world::{Scope, Stopwatch};
use dfs_core::limit::ROUND_TRIPS_ALLOWED_MAX_MS;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::sleep;

/// How many times a connection is checked during one silence timeout or stall timeout.
pub(crate) const CHECKS_PER_LIMIT: u32 = 16;

/// An open connection to a peer. Clones refer to the same connection.
#[derive(Clone, Debug)]
pub struct PeerConnection(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    quic: quinn::Connection,
    scope: Scope,
    /// Incremented whenever a transfer on this connection makes progress.
    progress: AtomicU64,
    /// Set on a bulk connection once both sides have exchanged hellos.
    bulk: OnceLock<BulkTerms>,
}

/// The negotiated properties of a bulk connection.
#[derive(Debug)]
struct BulkTerms {
    /// True if both sides support large packets.
    allows_large_packets: bool,
    /// Reserves the memory for this connection's enlarged flow-control windows.
    _window_growth: Option<OwnedSemaphorePermit>,
}

/// Refers to a connection without keeping it open.
#[derive(Debug)]
pub(crate) struct WeakConnection(Weak<Shared>);

impl WeakConnection {
    /// Returns true if the connection has not been dropped.
    pub(crate) fn exists(&self) -> bool {
        self.0.strong_count() > 0
    }

    /// Returns true if this reference points to `connection`.
    pub(crate) fn is(&self, connection: &PeerConnection) -> bool {
        self.0.as_ptr() == Arc::as_ptr(&connection.0)
    }

    pub(crate) fn upgrade(&self) -> Option<PeerConnection> {
        self.0.upgrade().map(PeerConnection)
    }
}

impl PeerConnection {
    pub(crate) fn new(quic: quinn::Connection, scope: Scope) -> PeerConnection {
        PeerConnection(Arc::new(Shared {
            quic,
            scope,
            progress: AtomicU64::new(0),
            bulk: OnceLock::new(),
        }))
    }

    /// Configures a bulk-data connection once both sides have accepted each other's hello message.
    ///
    /// Records whether it may use large packets, and enlarges its flow-control windows if needed.
    pub(crate) fn handle_hellos(&self, endpoint: &endpoint::Shared, ours: &Hello, theirs: &Hello) {
        if ours.class == ConnectionClass::Bulk {
            self.0.bulk.get_or_init(|| BulkTerms {
                allows_large_packets: ours.features & theirs.features & hello::LARGE_PACKETS != 0,
                _window_growth: endpoint.configs.grow_windows(self.quic()),
            });
        }
    }

    /// Returns true if this is a bulk connection and both sides support large packets.
    pub(crate) fn allows_large_packets(&self) -> bool {
        self.0.bulk.get().is_some_and(|terms| terms.allows_large_packets)
    }

    /// Returns the error to report for a failed stream on this connection.
    ///
    /// A large-packet connection is an optional second connection to the peer. If such a connection
    /// was closed, the error is `Rerouted`, which tells the caller to retry on the ordinary one.
    pub(crate) fn broken(&self) -> CallError {
        let uses_large_packets = piece_datagram_size(self.0.quic.remote_address()).is_some();
        if uses_large_packets && self.0.quic.close_reason().is_some() {
            CallError::Rerouted
        } else {
            CallError::Broken
        }
    }

    /// Returns the number of handles to this connection. Open streams hold handles too.
    pub(crate) fn handle_count(&self) -> usize {
        Arc::strong_count(&self.0)
    }

    pub(crate) fn quic(&self) -> &quinn::Connection {
        &self.0.quic
    }

    pub(crate) fn downgrade(&self) -> WeakConnection {
        WeakConnection(Arc::downgrade(&self.0))
    }

    pub(crate) fn scope(&self) -> &Scope {
        &self.0.scope
    }

    pub(crate) fn is_same(&self, other: &PeerConnection) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Returns the number of packets that have arrived.
    pub(crate) fn packets(&self) -> u64 {
        self.0.quic.stats().udp_rx.datagrams
    }

    /// Returns a number that changes whenever a transfer makes progress.
    pub(crate) fn progress(&self) -> u64 {
        self.0.progress.load(Ordering::Relaxed)
    }

    /// Records that a transfer has advanced. The next keep-alive tells the peer.
    pub fn record_progress(&self) {
        self.0.progress.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the time to add to each timeout for this connection's network delay.
    pub(crate) fn allowance(&self) -> Duration {
        allowance(self.0.quic.rtt())
    }

    /// Waits until no transfer on this connection has made progress for `limit`.
    pub async fn stalled(&self, limit: Duration) {
        self.stalled_and(limit, |_| true).await;
    }

    /// Waits until no transfer on this connection has made progress for `limit`.
    ///
    /// The limit is extended to allow for network delay. After that, the wait continues until
    /// `is_enough` returns true for the time without progress.
    pub async fn stalled_and(&self, limit: Duration, is_enough: impl Fn(Duration) -> bool) {
        let stopwatch = self.scope().stopwatch();
        let mut progress = CounterWatch::default();

        loop {
            let stall = progress.observe(self.progress(), &stopwatch);
            // The first comparison is only a shortcut: `allowance` has to lock the connection.
            if stall >= limit && stall >= limit + self.allowance() && is_enough(stall) {
                return;
            }

            sleep(limit / CHECKS_PER_LIMIT).await;
        }
    }
}

/// Returns the time to add to a timeout so that a lost packet can be retransmitted.
#[must_use]
pub fn allowance(round_trip: Duration) -> Duration {
    (2 * round_trip).min(Duration::from_millis(ROUND_TRIPS_ALLOWED_MAX_MS))
}

/// Measures how long a counter has been unchanged.
#[derive(Debug, Default)]
pub(crate) struct CounterWatch {
    last_count: Option<u64>,
    /// The stopwatch's reading when `last_count` was first observed.
    changed_at: Duration,
}

impl CounterWatch {
    /// Returns for how long the counter has had the value `count`.
    pub(crate) fn observe(&mut self, count: u64, stopwatch: &Stopwatch) -> Duration {
        let now = stopwatch.elapsed();
        if self.last_count != Some(count) {
            self.last_count = Some(count);
            self.changed_at = now;
        }

        now.saturating_sub(self.changed_at)
    }
}
