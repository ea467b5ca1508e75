//! Measures a node's requests: counts, outcomes, durations, bytes and queue lengths.
//!
//! Each node has its own meter, so several nodes can run in one process. No function here blocks or
//! waits. Memory: one small record for each request type and each pool of permits.

use dfs_core::wire::{RequestTable, Service};
use dfs_engine::histogram::{Distribution, Histogram};
use dfs_transport::exchange::{ExchangeOutcome, Probe, Traffic};
use dfs_transport::gauge::Gauge;
use dfs_transport::lock::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// The counters for one request type.
#[derive(Debug, Default)]
struct MethodMeter {
    outcomes: [AtomicU64; ExchangeOutcome::ALL.len()],
    durations: Histogram,
}

/// The number and durations of the finished requests of one type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MethodReport {
    /// The service to which this type of request belongs.
    pub service: Service,
    /// The name of the request type.
    pub method: &'static str,
    /// The number of finished requests with each outcome.
    pub outcomes: [(ExchangeOutcome, u64); ExchangeOutcome::ALL.len()],
    /// How long the requests took, from being accepted to the end.
    pub durations: Distribution,
}

/// How many permits of a pool are in use. A permit is the right to work on one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PoolReport {
    /// The name of the pool in metrics.
    pub pool: &'static str,
    /// The total number of permits in the pool.
    pub limit: usize,
    /// The number of permits that requests hold now.
    pub held: usize,
}

/// Counts and measures the requests that a node serves. Clones share the same counters.
#[derive(Clone, Debug, Default)]
pub struct Meter(Arc<MeterRecords>);

/// A pool of permits whose use appears in the metrics.
#[derive(Debug)]
struct WatchedPool {
    permits: Arc<Semaphore>,
    limit: usize,
}

#[derive(Debug, Default)]
struct MeterRecords {
    methods: Mutex<BTreeMap<(Service, &'static str), Arc<MethodMeter>>>,
    pools: Mutex<BTreeMap<&'static str, WatchedPool>>,
    traffic: Mutex<BTreeMap<Service, Arc<Traffic>>>,
    queues: Mutex<BTreeMap<&'static str, Gauge>>,
    rejected: Mutex<BTreeMap<(Service, &'static str), u64>>,
}

impl Meter {
    /// Starts measuring a request. The measurement ends when the returned value is dropped.
    ///
    /// `method` identifies the request's type in `requests`. `probe` must belong to the request,
    /// and reports its outcome.
    #[must_use]
    pub fn begin(&self, requests: &RequestTable, method: u8, probe: Probe) -> RequestMeasurement {
        let key = (requests.service, requests.name(method));
        let meter = self.0.methods.lock().entry(key).or_default().clone();
        RequestMeasurement { meter, probe, began: Instant::now() }
    }

    /// Counts a request that was refused before it reached an actor.
    ///
    /// `reason` is the label in metrics, such as `overloaded`.
    pub fn reject(&self, service: Service, reason: &'static str) {
        *self.0.rejected.lock().entry((service, reason)).or_default() += 1;
    }

    /// Returns a service's counter of sent and received bytes, for the caller to update.
    #[must_use]
    pub fn traffic(&self, service: Service) -> Arc<Traffic> {
        self.0.traffic.lock().entry(service).or_default().clone()
    }

    /// Returns the counter of requests that wait for this actor. The caller updates the counter.
    #[must_use]
    pub fn queue(&self, actor: &'static str) -> Gauge {
        self.0.queues.lock().entry(actor).or_default().clone()
    }

    /// Includes a pool of `limit` permits in [`Meter::pools`]. A pool with the same name is
    /// replaced.
    pub fn watch_pool(&self, pool: &'static str, permits: &Arc<Semaphore>, limit: usize) {
        self.0.pools.lock().insert(pool, WatchedPool { permits: permits.clone(), limit });
    }

    /// Returns the number and durations of finished requests, for each service and request type.
    #[must_use]
    pub fn methods(&self) -> Vec<MethodReport> {
        let report = |((service, method), meter): (&(Service, &'static str), &Arc<MethodMeter>)| {
            MethodReport {
                service: *service,
                method,
                outcomes: ExchangeOutcome::ALL.map(|outcome| {
                    (outcome, meter.outcomes[outcome as usize].load(Ordering::Relaxed))
                }),
                durations: meter.durations.distribution(),
            }
        };

        self.0.methods.lock().iter().map(report).collect()
    }

    /// Returns how many requests were refused before reaching an actor, by service and reason.
    #[must_use]
    pub fn rejected(&self) -> BTreeMap<(Service, &'static str), u64> {
        self.0.rejected.lock().clone()
    }

    /// Returns the number of bytes sent and received for the requests of each service.
    #[must_use]
    pub fn bytes(&self) -> Vec<(Service, (u64, u64))> {
        self.0.traffic.lock().iter().map(|(service, traffic)| (*service, traffic.bytes())).collect()
    }

    /// Returns the number of requests that wait for each actor.
    #[must_use]
    pub fn queues(&self) -> Vec<(&'static str, usize)> {
        self.0.queues.lock().iter().map(|(actor, length)| (*actor, length.value())).collect()
    }

    /// Returns how many permits of each pool are in use.
    #[must_use]
    pub fn pools(&self) -> Vec<PoolReport> {
        let report =
            |(pool, WatchedPool { permits, limit }): (&&'static str, &WatchedPool)| PoolReport {
                pool,
                limit: *limit,
                held: limit.saturating_sub(permits.available_permits()),
            };

        self.0.pools.lock().iter().map(report).collect()
    }
}

/// Measures one request. Dropping this value ends the measurement and records it.
pub struct RequestMeasurement {
    meter: Arc<MethodMeter>,
    probe: Probe,
    began: Instant,
}

impl Drop for RequestMeasurement {
    fn drop(&mut self) {
        self.meter.outcomes[self.probe.outcome() as usize].fetch_add(1, Ordering::Relaxed);
        self.meter.durations.record(self.began.elapsed());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_core::wire::request::NAMESPACE;

    #[tokio::test]
    async fn a_dropped_request_counts_as_failed_and_unknown_methods_share_a_record() {
        let meter = Meter::default();
        let unknown = (0..=u8::MAX).filter(|&method| NAMESPACE.requirement(method).is_none());
        for method in unknown.take(3) {
            drop(meter.begin(NAMESPACE, method, Probe::default()));
        }

        let methods = meter.methods();
        assert_eq!(methods.len(), 1, "{methods:?}");
        assert_eq!(
            (methods[0].method, methods[0].outcomes[0]),
            ("other", (ExchangeOutcome::Failed, 3))
        );

        // The meter also reports how many of a pool's permits are held, and how many requests wait
        // for an actor.
        let permits = Arc::new(Semaphore::new(5));
        let _held = permits.clone().try_acquire_many_owned(2).unwrap();
        meter.watch_pool("things", &permits, 5);
        assert_eq!(meter.pools(), [PoolReport { pool: "things", limit: 5, held: 2 }]);

        let waiting = [meter.queue("actor").enter(), meter.queue("actor").enter()];
        assert_eq!(meter.queues(), [("actor", 2)]);
        drop(waiting);
        assert_eq!(meter.queues(), [("actor", 0)]);
    }
}
