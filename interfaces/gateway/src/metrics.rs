//! The gateway's Prometheus metrics. Clients cannot choose the value of any label.

use crate::gateway::Gateway;
use dfs_client::Client;
use dfs_core::limit::HOST_REPORT_INTERVAL_MS;
use dfs_core::wire::metadata::ActorInfo;
use dfs_core::wire::metadata::GatewayRequests;
use dfs_transport::lock::Mutex;
use prometheus_client::encoding::text;
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use std::time::Duration;

type Labels<const N: usize> = [(&'static str, String); N];

/// The counters that requests and connections update.
pub(crate) struct Metrics {
    requests: Family<Labels<2>, Counter>,
    durations: Family<Labels<1>, Histogram>,
    received: Counter,
    sent: Counter,
    /// The totals of `requests`, for the console.
    totals: Mutex<GatewayRequests>,
    /// The number of open connections.
    pub(crate) connections: dfs_transport::gauge::Gauge,
}

impl Metrics {
    /// Creates metrics that are all zero.
    pub(crate) fn new() -> Metrics {
        Metrics {
            requests: Family::default(),
            durations: Family::new_with_constructor(|| {
                // Ten buckets, from 1 ms to about 4 minutes.
                Histogram::new(exponential_buckets(0.001, 4.0, 10))
            }),
            received: Counter::default(),
            sent: Counter::default(),
            totals: Mutex::default(),
            connections: dfs_transport::gauge::Gauge::default(),
        }
    }

    /// Counts a finished request, and the bytes of its request and response bodies.
    pub(crate) fn count(
        &self,
        operation: &str,
        status: u16,
        duration: Duration,
        received_bytes: u64,
        sent_bytes: u64,
    ) {
        self.requests
            .get_or_create(&[("operation", operation.to_owned()), ("status", status.to_string())])
            .inc();
        self.durations
            .get_or_create(&[("operation", operation.to_owned())])
            .observe(duration.as_secs_f64());
        self.received.inc_by(received_bytes);
        self.sent.inc_by(sent_bytes);

        let mut totals = self.totals.lock();
        totals.total += 1;
        totals.client_errors += u64::from(status / 100 == 4);
        totals.server_errors += u64::from(status / 100 == 5);
    }

    /// Sends the totals to the leader while they change.
    pub(crate) async fn report(&self, client: &Client) -> ! {
        let mut reported = GatewayRequests::default();
        loop {
            tokio::time::sleep(Duration::from_millis(HOST_REPORT_INTERVAL_MS)).await;

            let totals = *self.totals.lock();
            if totals != reported && client.report_requests(&totals).await.is_ok() {
                reported = totals;
            }
        }
    }
}

/// Returns all metrics of a gateway in the OpenMetrics text format.
pub(crate) fn encode(gateway: &Gateway, actors: &[ActorInfo], request_panics: u64) -> String {
    let mut registry = Registry::with_prefix("dfs");
    register_supervision(&mut registry, actors, request_panics);
    register_s3(registry.sub_registry_with_prefix("s3"), gateway);

    let mut output = String::new();
    text::encode(&mut output, &registry).expect("a string takes any text");
    output
}

/// Registers the metrics for actor restarts and request panics.
///
/// Metadata and storage nodes export the same metrics, so the same alerts cover gateways.
fn register_supervision(registry: &mut Registry, actors: &[ActorInfo], request_panics: u64) {
    let restarts = Family::<Labels<1>, Counter>::default();
    let running = Family::<Labels<1>, Gauge>::default();
    for actor in actors {
        let labels = [("actor", actor.name.clone())];
        restarts.get_or_create(&labels).inc_by(actor.restarts);
        running.get_or_create(&labels).set(actor.running.into());
    }

    registry.register("actor_restarts", "Restarts of failed actors", restarts);
    registry.register("actor_running", "1 if the actor is running", running);
    registry.register(
        "request_panics",
        "Requests that failed because of a bug",
        ConstCounter::new(request_panics),
    );
}

/// Registers the gateway's metrics for requests, traffic, connections, memory and key fetches.
fn register_s3(registry: &mut Registry, gateway: &Gateway) {
    let metrics = &gateway.metrics;
    let gauge = |value: u64| ConstGauge::new(value as i64);

    registry.register(
        "requests",
        "Finished requests by operation and HTTP status",
        metrics.requests.clone(),
    );
    registry.register(
        "request_duration_seconds",
        "Time until the end of the response",
        metrics.durations.clone(),
    );
    registry.register(
        "received_bytes",
        "Bytes in the bodies of finished requests",
        metrics.received.clone(),
    );
    registry.register(
        "sent_bytes",
        "Bytes in the bodies of finished responses",
        metrics.sent.clone(),
    );

    registry.register("connections", "Open connections", gauge(metrics.connections.value() as u64));
    registry.register(
        "running_requests",
        "Requests that are being served",
        gauge(gateway.requests.used()),
    );
    registry.register(
        "reserved_memory_bytes",
        "Memory that transfers have reserved",
        gauge(gateway.memory.used()),
    );
    registry.register(
        "key_fetches",
        "Requests to the leader for access keys",
        gateway.keys.fetches.clone(),
    );
}
