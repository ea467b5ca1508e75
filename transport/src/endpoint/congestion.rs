//! Congestion control that keeps the queue of a slow link short.
//!
//! CUBIC sends until packets are lost, so it fills every queue. On a slow link that takes seconds, and requests and
//! keep-alives wait behind the data. Here, a delay above [`QUEUE_DELAY_MAX_MS`] stops the growth of the window. If it
//! lasts for a whole round trip, it counts as congestion, as in CoDel (RFC 8289, section 3.1).

use crate::world::Scope;
use dfs_core::limit::QUEUE_DELAY_MAX_MS;
use quinn::congestion::{Controller, ControllerFactory, CubicConfig};
use quinn_proto::RttEstimator;
use std::any::Any;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Delay alone does not shrink a window below this many packets, because the queue may be that of other senders.
const WINDOW_PACKETS_MIN: u64 = 6;

/// Creates the congestion controllers of one process.
pub(super) struct ShortQueues(pub(super) Scope);

impl ControllerFactory for ShortQueues {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        let cubic = Arc::new(CubicConfig::default()).build(now, mtu);
        Box::new(ShortQueueCubic { cubic, scope: self.0.clone(), mtu, delayed_since: None })
    }
}

struct ShortQueueCubic {
    cubic: Box<dyn Controller>,
    scope: Scope,
    mtu: u16,
    /// Since when all acknowledgements have come late.
    delayed_since: Option<Instant>,
}

impl Controller for ShortQueueCubic {
    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, app_limited: bool, rtt: &RttEstimator) {
        let is_late = now.saturating_duration_since(sent) > rtt.min() + Duration::from_millis(QUEUE_DELAY_MAX_MS);
        if !is_late || self.scope.stood_still_after(sent.into()) {
            self.delayed_since = None;
            return self.cubic.on_ack(now, sent, bytes, app_limited, rtt);
        }
        if sent >= *self.delayed_since.get_or_insert(now) && self.window() > WINDOW_PACKETS_MIN * u64::from(self.mtu) {
            self.cubic.on_congestion_event(now, sent, false, 0);
        }
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost_bytes: u64) {
        self.cubic.on_congestion_event(now, sent, is_persistent, lost_bytes);
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.mtu = mtu;
        self.cubic.on_mtu_update(mtu);
    }

    fn window(&self) -> u64 {
        self.cubic.window()
    }

    fn initial_window(&self) -> u64 {
        self.cubic.initial_window()
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(ShortQueueCubic { cubic: self.cubic.clone_box(), scope: self.scope.clone(), ..*self })
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}
