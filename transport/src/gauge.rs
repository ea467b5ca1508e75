//! Gauges: counters of things that exist at the moment, such as open connections.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// Counts things that exist at the moment, such as open connections. Clones share the count.
#[derive(Clone, Debug, Default)]
pub struct Gauge(Arc<Counts>);

#[derive(Debug, Default)]
struct Counts {
    present: AtomicUsize,
    ended: AtomicU64,
}

impl Gauge {
    /// Increases the count by one until the returned guard is dropped.
    #[must_use]
    pub fn enter(&self) -> GaugeGuard {
        self.0.present.fetch_add(1, Ordering::Relaxed);
        GaugeGuard(self.clone())
    }

    /// Returns the current count, which is the number of guards that exist.
    #[must_use]
    pub fn value(&self) -> usize {
        self.0.present.load(Ordering::Relaxed)
    }

    /// Returns the number of guards that were dropped.
    #[must_use]
    pub fn ended(&self) -> u64 {
        self.0.ended.load(Ordering::Relaxed)
    }
}

/// Increases the count of a [`Gauge`] by one until dropped.
#[derive(Debug)]
pub struct GaugeGuard(Gauge);

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        let Gauge(counts) = &self.0;
        counts.present.fetch_sub(1, Ordering::Relaxed);
        counts.ended.fetch_add(1, Ordering::Relaxed);
    }
}
