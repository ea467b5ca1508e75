//! A connection to a peer, and the evidence that the peer works.
//!
//! A peer is *silent* while no packet arrives from it. A connection *stalls* while none of its transfers makes progress,
//! even if the peer sends keep-alives. Both are judged for the whole connection: on a slow link, one stream can wait for
//! minutes behind the others.
//!
//! Progress is payload that arrives, payload that leaves after it had to wait, or the peer's report of progress.

use crate::endpoint::{self, pieces_of};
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

/// How many times a connection is looked at within a limit for silence or a stall.
pub(crate) const CHECKS_PER_LIMIT: u32 = 16;

/// An open connection to a peer. Clones refer to the same connection.
#[derive(Clone, Debug)]
pub struct PeerConnection(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    quic: quinn::Connection,
    scope: Scope,
    progress: AtomicU64,
    /// Set after the hellos, if the connection is for bulk data.
    bulk: OnceLock<BulkTerms>,
}

#[derive(Debug)]
struct BulkTerms {
    /// True if both sides have announced large packets.
    allows_large_packets: bool,
    _window_growth: Option<OwnedSemaphorePermit>,
}

/// Refers to a connection without keeping it open.
#[derive(Debug)]
pub(crate) struct WeakConnection(Weak<Shared>);

impl WeakConnection {
    pub(crate) fn exists(&self) -> bool {
        self.0.strong_count() > 0
    }

    pub(crate) fn is(&self, connection: &PeerConnection) -> bool {
        self.0.as_ptr() == Arc::as_ptr(&connection.0)
    }

    pub(crate) fn upgrade(&self) -> Option<PeerConnection> {
        self.0.upgrade().map(PeerConnection)
    }
}

impl PeerConnection {
    pub(crate) fn new(quic: quinn::Connection, scope: Scope) -> PeerConnection {
        PeerConnection(Arc::new(Shared { quic, scope, progress: AtomicU64::new(0), bulk: OnceLock::new() }))
    }

    /// Adapts the connection to the two hellos, which were accepted.
    pub(crate) fn handle_hellos(&self, endpoint: &endpoint::Shared, ours: &Hello, theirs: &Hello) {
        if ours.class == ConnectionClass::Bulk {
            self.0.bulk.get_or_init(|| BulkTerms {
                allows_large_packets: ours.features & theirs.features & hello::LARGE_PACKETS != 0,
                _window_growth: endpoint.configs.grow_windows(self.quic()),
            });
        }
    }

    /// Returns true if this is a connection for bulk data whose sides have both announced large packets.
    pub(crate) fn allows_large_packets(&self) -> bool {
        self.0.bulk.get().is_some_and(|terms| terms.allows_large_packets)
    }

    /// Returns the error for a stream that has failed.
    pub(crate) fn broken(&self) -> CallError {
        let is_given_up = pieces_of(self.0.quic.remote_address()).is_some() && self.0.quic.close_reason().is_some();
        if is_given_up { CallError::Rerouted } else { CallError::Broken }
    }

    /// Returns the number of clones, including this one. Each open stream has some.
    pub(crate) fn clones(&self) -> usize {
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

    pub(crate) fn record_progress(&self) {
        self.0.progress.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the time that is added to each limit, because packets travel and wait in queues.
    pub(crate) fn allowance(&self) -> Duration {
        allowance(self.0.quic.rtt())
    }

    /// Waits until the connection has stalled for `limit`.
    pub async fn stalled(&self, limit: Duration) {
        self.stalled_and(limit, |_| true).await;
    }

    /// Waits until the connection has stalled for at least `limit`, and `is_enough` returns true for the length of the stall.
    pub async fn stalled_and(&self, limit: Duration, is_enough: impl Fn(Duration) -> bool) {
        let (stopwatch, mut progress) = (self.scope().stopwatch(), Unchanged::default());
        loop {
            let stall = progress.observe(self.progress(), &stopwatch);
            if stall >= limit && stall >= limit + self.allowance() && is_enough(stall) {
                return;
            }
            sleep(limit / CHECKS_PER_LIMIT).await;
        }
    }
}

/// Returns the time that is added to a limit on a path with this round-trip time: enough to repeat a lost packet.
#[must_use]
pub fn allowance(round_trip: Duration) -> Duration {
    (2 * round_trip).min(Duration::from_millis(ROUND_TRIPS_ALLOWED_MAX_MS))
}

/// The last value of a counter, and the running time at which it was first seen.
#[derive(Debug, Default)]
pub(crate) struct Unchanged(Option<(u64, Duration)>);

impl Unchanged {
    /// Returns for how long the counter has had the value `count`.
    pub(crate) fn observe(&mut self, count: u64, stopwatch: &Stopwatch) -> Duration {
        let now = stopwatch.elapsed();
        let since = self.0.filter(|(last, _)| *last == count).map_or(now, |(_, since)| since);
        self.0 = Some((count, since));
        now.saturating_sub(since)
    }
}
