//! Measures what a workload costs the cluster, and collects the budgets that were missed.

use super::ensure;
use crate::check::verdict::{AnyError, Verdict};
use crate::cluster::test_cluster::TestCluster;
use crate::world::trace::Trace;
use futures_util::future::LocalBoxFuture;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Requests that are sent at intervals, whatever programs do. No budget counts them.
const PERIODIC_REQUESTS: [&str; 5] =
    ["renew_leases", "renew_session", "report_located_host", "report_writes", "who_leads"];
/// The start of a line in the metrics that counts requests of clients.
const REQUESTS_PREFIX: &str = "dfs_requests_total{service=\"namespace\",method=\"";
/// The same for reads from storage nodes.
const CHUNK_READS_PREFIX: &str = "dfs_requests_total{service=\"chunks\",method=\"read_chunk\"";
/// The wait before counters are read, so that requests in the background have finished.
const SETTLE_TIME: Duration = Duration::from_millis(100);
const WORKLOAD_TIME_MAX: Duration = Duration::from_secs(300);

/// The most that a workload may cost.
#[derive(Clone, Copy)]
pub struct Budget {
    /// Calls to the leader.
    pub calls: u64,
    /// Entries in the Raft log. `None` if they are not checked.
    pub entries: Option<u64>,
}

impl Budget {
    /// Allows `calls` for each of `units` files, modules or reads.
    pub fn reading(units: usize, calls: f64) -> Budget {
        Budget { calls: (units as f64 * calls).round() as u64, entries: None }
    }

    /// Allows `calls` and `entries` for each of `units` files or turns.
    pub fn writing(units: usize, calls: f64, entries: f64) -> Budget {
        let entries = Some((units as f64 * entries).round() as u64);
        Budget { entries, ..Budget::reading(units, calls) }
    }

    /// Allows as many calls and entries as another workload took.
    pub fn like(baseline: &Cost) -> Budget {
        Budget { calls: baseline.calls(), entries: Some(baseline.entries) }
    }

    /// Allows `count` more calls, each of which may write an entry.
    pub fn plus(self, count: u64) -> Budget {
        Budget { calls: self.calls + count, entries: self.entries.map(|entries| entries + count) }
    }
}

/// What a workload cost.
#[derive(Default)]
pub struct Cost {
    workload: String,
    /// The requests that metadata nodes served, by name.
    requests: BTreeMap<String, u64>,
    pub entries: u64,
    pub recalls: u64,
    /// The reads that storage nodes began to serve.
    pub chunk_reads: u64,
    /// The bytes that the user's machine received from all nodes.
    pub bytes: u64,
    /// The packets that all machines sent.
    pub packets: u64,
    /// Virtual time, in milliseconds.
    pub time_ms: u64,
}

impl Cost {
    /// Returns the number of requests, without the periodic ones.
    pub fn calls(&self) -> u64 {
        let periodic_count: u64 = PERIODIC_REQUESTS.iter().map(|name| self.count(name)).sum();
        self.requests.values().sum::<u64>() - periodic_count
    }

    /// Returns the number of requests with this name.
    pub fn count(&self, request: &str) -> u64 {
        self.requests.get(request).copied().unwrap_or(0)
    }
}

impl fmt::Display for Cost {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Cost { workload, requests, entries, recalls, bytes, packets, time_ms, .. } = self;
        let calls = self.calls();
        write!(
            formatter,
            "{workload}: {calls} calls, {entries} entries, {recalls} recalls, {bytes} bytes, \
             {packets} packets, {time_ms} ms, {requests:?}"
        )
    }
}

/// Measures one workload at a time. An election resets the count of recalls.
pub struct Meter<'c> {
    cluster: &'c TestCluster,
    trace: &'c Trace,
    /// The machine on which the workloads run.
    address: IpAddr,
    failures: RefCell<Vec<String>>,
}

impl<'c> Meter<'c> {
    pub fn new(cluster: &'c TestCluster, trace: &'c Trace, address: IpAddr) -> Meter<'c> {
        Meter { cluster, trace, address, failures: RefCell::default() }
    }

    /// Runs a workload, and traces its cost. If it fails, [`Meter::verdict`] reports that.
    ///
    /// # Errors
    /// The metrics lack a counter.
    pub async fn measure(
        &self,
        workload: &str,
        work: LocalBoxFuture<'_, Verdict>,
    ) -> Result<Cost, AnyError> {
        let before = self.totals().await?;
        let start = Instant::now();
        let result = timeout(WORKLOAD_TIME_MAX, work).await;
        let time_ms = start.elapsed().as_millis() as u64;
        let after = self.totals().await?;

        if let Err(error) = result.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            self.record_failure(format!("{workload} failed: {error}"));
        }

        let growth =
            after.requests.iter().map(|(name, count)| (name.clone(), count - before.count(name)));
        let cost = Cost {
            workload: workload.to_owned(),
            requests: growth.filter(|(_, count)| *count > 0).collect(),
            entries: after.entries - before.entries,
            recalls: after.recalls.saturating_sub(before.recalls),
            chunk_reads: after.chunk_reads.saturating_sub(before.chunk_reads),
            bytes: after.bytes - before.bytes,
            packets: after.packets - before.packets,
            time_ms,
        };
        self.trace.record("cost", format_args!("{cost}"));
        Ok(cost)
    }

    /// Records a failure if `cost` exceeds `budget`.
    pub fn expect_within(&self, cost: &Cost, budget: Budget) {
        self.expect_at_most(cost, cost.calls(), budget.calls, "calls");
        if let Some(entries) = budget.entries {
            self.expect_at_most(cost, cost.entries, entries, "entries");
        }
    }

    /// Records a failure if `amount`, which is a figure of `cost`, exceeds `limit`.
    pub fn expect_at_most(&self, cost: &Cost, amount: u64, limit: u64, unit: &str) {
        if amount > limit {
            self.record_failure(format!("more than {limit} {unit} in {cost}"));
        }
    }

    /// Keeps a failure for [`Meter::verdict`].
    pub fn record_failure(&self, detail: String) {
        self.failures.borrow_mut().push(detail);
    }

    /// Fails with all workloads that failed or missed a budget, if there are any.
    pub fn verdict(&self) -> Verdict {
        let failures = self.failures.borrow();
        ensure(failures.is_empty(), || failures.join("; "))
    }

    /// Returns the cost of everything since the cluster started.
    async fn totals(&self) -> Result<Cost, AnyError> {
        sleep(SETTLE_TIME).await;
        let mut totals =
            Cost { packets: self.cluster.network.statistics().sent, ..Cost::default() };

        for node in &self.cluster.cluster.metadata {
            let metrics = node.metrics().await;
            for (series, value) in metrics.lines().filter_map(|line| line.rsplit_once(' ')) {
                if let Some(labels) = series.strip_prefix(REQUESTS_PREFIX)
                    && let Some((name, _)) = labels.split_once('"')
                {
                    *totals.requests.entry(name.to_owned()).or_default() += value.parse::<u64>()?;
                } else if series.starts_with("dfs_raft_last_index") {
                    totals.entries = totals.entries.max(value.parse::<u64>()?);
                } else if series.starts_with("dfs_lease_recalls_total") {
                    totals.recalls += value.parse::<u64>()?;
                }
            }
        }
        for node in self.cluster.cluster.storage.iter().filter(|node| node.runs()) {
            let metrics = node.metrics().await;
            let lines = metrics.lines().filter(|line| line.starts_with(CHUNK_READS_PREFIX));
            for (_, value) in lines.filter_map(|line| line.rsplit_once(' ')) {
                totals.chunk_reads += value.parse::<u64>()?;
            }
        }
        for node in self.cluster.cluster.members() {
            let sender = node.machine().address();
            totals.bytes += self.cluster.network.delivered_bytes(sender, self.address);
        }

        let has_counters = totals.calls() > 0 && totals.entries > 0;
        ensure(has_counters, || "the metrics lack requests or log entries".to_owned())?;
        Ok(totals)
    }
}
