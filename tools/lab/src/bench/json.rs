//! The output of `bench --json`.

use super::usage::ByRole;
use hdrhistogram::Histogram;
use schemars::JsonSchema;
use serde::Serialize;

/// The results of a benchmark.
#[derive(Debug, Serialize, JsonSchema)]
pub struct BenchReport {
    /// The results for each kind of operation.
    pub work: Vec<WorkReport>,
    /// The highest memory use of a single process of each role since it started.
    pub memory_peak_bytes: ByRole<u64>,
    /// Each part of an operation measured separately, and the minimum CPU time per operation; null
    /// without `--floor`.
    pub floor: Option<FloorReport>,
}

/// The results for one kind of operation.
#[derive(Debug, Serialize, JsonSchema)]
pub struct WorkReport {
    /// `upload`, `download`, `first byte`, `small write`, `small read`, `create`, `stat`, `list` or
    /// `delete`.
    pub work: &'static str,
    /// Number of operations in all rounds.
    pub operations: u64,
    /// The duration of all rounds.
    pub seconds: f64,
    /// The median of all rounds.
    pub operations_per_second: f64,
    /// Operations per second in each round.
    pub rounds: Vec<f64>,
    /// Number of transferred bytes, not counting replicas.
    pub bytes: u64,
    /// The throughput at the median number of operations per second.
    pub bytes_per_second: f64,
    /// The durations of the operations.
    pub latency_ms: LatencyReport,
    /// CPU time of all processes of each role. The values are null if little was transferred.
    pub cpu_seconds_per_gib: ByRole<f64>,
    /// CPU time of all processes of each role.
    pub cpu_ms_per_operation: ByRole<f64>,
    /// Bytes sent by all processes of each role.
    pub sent_bytes_per_operation: ByRole<f64>,
    /// Number of fsyncs, and of durable commits to key-value stores.
    pub fsyncs_per_operation: ByRole<f64>,
    /// Number of entries in the Raft log.
    pub log_entries_per_operation: Option<f64>,
    /// Number of context switches across all processes on the client machine.
    pub context_switches_per_operation: Option<f64>,
}

/// The distribution of durations.
#[derive(Debug, Serialize, JsonSchema)]
pub struct LatencyReport {
    /// The median.
    pub p50: f64,
    /// The 90th percentile.
    pub p90: f64,
    /// The 99th percentile.
    pub p99: f64,
    /// The 99.9th percentile.
    pub p999: f64,
    /// The longest duration.
    pub max: f64,
}

impl LatencyReport {
    /// Summarises durations in microseconds.
    pub fn of(latencies: &Histogram<u64>) -> LatencyReport {
        let quantile_ms = |quantile| latencies.value_at_quantile(quantile) as f64 / 1000.0;
        LatencyReport {
            p50: quantile_ms(0.5),
            p90: quantile_ms(0.9),
            p99: quantile_ms(0.99),
            p999: quantile_ms(0.999),
            max: latencies.max() as f64 / 1000.0,
        }
    }
}

/// The results of `--floor`.
#[derive(Debug, Serialize, JsonSchema)]
pub struct FloorReport {
    /// The parts of an operation, each measured separately.
    pub parts: Vec<PartReport>,
    /// The CPU time of each kind of operation.
    pub work: Vec<WorkFloorReport>,
}

/// The costs of one part of an operation.
#[derive(Debug, Serialize, JsonSchema)]
pub struct PartReport {
    /// The name of the part, such as `SHA-256`.
    pub part: &'static str,
    /// What the times refer to: `GiB` or `operation`.
    pub per: &'static str,
    /// The median elapsed time.
    pub seconds: f64,
    /// The median CPU time.
    pub cpu_seconds: f64,
}

/// The least and the measured CPU time of one kind of operation.
#[derive(Debug, Serialize, JsonSchema)]
pub struct WorkFloorReport {
    /// The kind of operation, such as `upload`.
    pub work: &'static str,
    /// What the times refer to: `GiB` or `operation`.
    pub per: &'static str,
    /// The minimum CPU time required.
    pub cpu_seconds: f64,
    /// The CPU time used by all processes.
    pub measured_cpu_seconds: Option<f64>,
    /// `measured_cpu_seconds` divided by `cpu_seconds`.
    pub ratio: Option<f64>,
}
