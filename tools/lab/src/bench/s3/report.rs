//! The results of `bench s3`, as text and as JSON.

use crate::bench::json::LatencyReport;
use crate::bench::report::GIB;
use crate::bench::work::Measurement;
use crate::table::{LayOut, Table};
use dfs_core::types::unit::ByteCount;
use schemars::JsonSchema;
use serde::Serialize;

/// CPU time is shown per GiB for requests of at least this size, otherwise per request.
const LARGE_BYTES: u64 = 1 << 20;

/// The results of `bench s3`.
#[derive(Debug, Serialize, JsonSchema)]
pub struct S3BenchReport {
    /// The results for each kind of request.
    pub work: Vec<S3WorkReport>,
    /// The gateway's peak memory use since it started; null if it has exited.
    pub gateway_memory_peak_bytes: Option<u64>,
}

/// The results for one kind of request.
#[derive(Debug, Serialize, JsonSchema)]
pub struct S3WorkReport {
    /// `large PUT`, `large GET`, `small PUT`, `small GET`, `list page`, `complete` or
    /// `many at once`.
    work: &'static str,
    /// Number of successful requests.
    pub operations: u64,
    /// Number of requests that were retried because the gateway was busy or the connection failed.
    retries: u64,
    /// The duration of the measurement.
    seconds: f64,
    /// Number of object bytes transferred, not counting replicas.
    bytes: u64,
    /// The durations of the requests, including retries.
    latency_ms: LatencyReport,
    /// The gateway's CPU time; null if it has exited.
    gateway_cpu_ms: Option<u64>,
    /// CPU time of all metadata and storage nodes; null if one of them did not report or was
    /// restarted.
    nodes_cpu_ms: Option<u64>,
}

impl S3WorkReport {
    pub(super) fn new(
        work: &'static str,
        measurement: &Measurement,
        retries: u64,
        gateway_cpu_ms: Option<u64>,
        nodes_cpu_ms: Option<u64>,
    ) -> S3WorkReport {
        let operations = measurement.latencies.len();
        let seconds = measurement.elapsed.as_secs_f64();
        let bytes = measurement.bytes;
        let latency_ms = LatencyReport::of(&measurement.latencies);
        S3WorkReport {
            work,
            operations,
            retries,
            seconds,
            bytes,
            latency_ms,
            gateway_cpu_ms,
            nodes_cpu_ms,
        }
    }

    /// Formats CPU time per GiB for large requests, and per request for small ones.
    fn cpu_text(&self, cpu_ms: Option<u64>) -> String {
        match cpu_ms.map(|cpu_ms| cpu_ms as f64) {
            None => "?".to_owned(),
            Some(cpu_ms) if self.bytes >= self.operations * LARGE_BYTES => {
                format!("{:.2} s/GiB", cpu_ms / 1000.0 / (self.bytes as f64 / GIB))
            }
            Some(cpu_ms) => format!("{:.2} ms/op", cpu_ms / self.operations as f64),
        }
    }
}

impl S3BenchReport {
    /// Formats the results as text.
    pub fn text(&self, lay_out: LayOut) -> String {
        // A leading `>` aligns a column to the right.
        let mut table = Table::new(
            lay_out,
            [
                "WORK",
                ">OPS/S",
                ">THROUGHPUT",
                ">P50",
                ">P99",
                ">GATEWAY CPU",
                ">NODES CPU",
                ">RETRIES",
            ],
        );

        for result in &self.work {
            let throughput =
                format!("{}/s", ByteCount((result.bytes as f64 / result.seconds) as u64));
            table.row([
                &result.work,
                &format_args!("{:.1}", result.operations as f64 / result.seconds),
                if result.bytes > 0 { &throughput } else { &"-" },
                &format_args!("{:.1} ms", result.latency_ms.p50),
                &format_args!("{:.1} ms", result.latency_ms.p99),
                &result.cpu_text(result.gateway_cpu_ms),
                &result.cpu_text(result.nodes_cpu_ms),
                &result.retries,
            ]);
        }

        let memory = self
            .gateway_memory_peak_bytes
            .map_or("?".to_owned(), |bytes| ByteCount(bytes).to_string());
        format!("{table}\nPeak memory of the gateway since it started: {memory}\n")
    }
}
