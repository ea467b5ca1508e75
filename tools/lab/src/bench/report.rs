//! The results of a benchmark, as text and as JSON.

use super::floor::Parts;
use super::json::{BenchReport, LatencyReport, WorkReport};
use super::usage::{ByRole, Costs};
use super::work::{Measurement, Task};
use crate::table::{LayOut, Table};
use dfs_core::types::unit::ByteCount;
use hdrhistogram::Histogram;
use std::time::Duration;

pub const GIB: f64 = (1_u64 << 30) as f64;
/// Costs per GiB are reported only if at least this many bytes were transferred.
const SIGNIFICANT_BYTES: u64 = 16 << 20;

/// The results of a benchmark.
#[derive(Default)]
pub struct Report {
    /// The results of each kind of operation.
    pub results: Vec<TaskResult>,
    /// For each role, the highest memory usage of any single process, in bytes.
    pub memory_peaks: ByRole<u64>,
    /// The costs of the parts of an operation. Present only with `--floor`.
    pub parts: Option<Parts>,
}

/// The measurements of one kind of operation in all rounds.
pub struct TaskResult {
    pub task: Task,
    /// Operations per second in each round.
    pub rates: Vec<f64>,
    pub operations: u64,
    /// Number of transferred bytes, not counting replicas.
    pub bytes: u64,
    pub elapsed: Duration,
    /// Distribution of the durations of all operations, in microseconds.
    pub latencies: Histogram<u64>,
    pub costs: Costs,
}

/// Returns the median of `values`, or 0 if there are none.
pub fn median(values: &[f64]) -> f64 {
    median_and_spread(values).0
}

/// Returns the median of `values`, and their spread.
///
/// The spread is the largest deviation from the median, as a fraction of the median.
pub fn median_and_spread(values: &[f64]) -> (f64, f64) {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);

    let middle = sorted.len() / 2;
    let median = match sorted.len() {
        0 => return (0.0, 0.0),
        count if count % 2 == 0 => f64::midpoint(sorted[middle - 1], sorted[middle]),
        _ => sorted[middle],
    };

    let deviation = (median - sorted[0]).max(sorted[sorted.len() - 1] - median);
    (median, deviation / median.max(f64::MIN_POSITIVE))
}

impl TaskResult {
    /// Creates the result of a first round.
    pub fn new(task: Task, measurement: Measurement, costs: Costs) -> TaskResult {
        let Measurement { bytes, elapsed, latencies } = measurement;
        // The histogram has one sample for each operation.
        let operations = latencies.len();
        let rates = vec![operations as f64 / elapsed.as_secs_f64().max(1e-9)];
        TaskResult { task, rates, operations, bytes, elapsed, latencies, costs }
    }

    /// Adds the result of a later round.
    pub fn add(&mut self, later: TaskResult) {
        self.rates.extend(later.rates);
        self.operations += later.operations;
        self.bytes += later.bytes;
        self.elapsed += later.elapsed;
        // This cannot panic, because both histograms have the same bounds.
        self.latencies += later.latencies;
        self.costs = self.costs.plus(later.costs);
    }

    /// Returns the throughput: the median operation rate times the mean size of an operation.
    fn bytes_per_second(&self) -> f64 {
        median(&self.rates) * self.bytes as f64 / self.operations.max(1) as f64
    }

    fn quantile_ms(&self, quantile: f64) -> f64 {
        self.latencies.value_at_quantile(quantile) as f64 / 1000.0
    }

    /// Returns the CPU seconds of all processes per [`unit`](TaskResult::unit).
    pub fn cpu_seconds(&self) -> Option<f64> {
        self.costs.cpu_ms.total().map(|cpu_ms| cpu_ms as f64 / 1000.0 / self.unit_count())
    }

    /// Returns the unit that costs refer to: a GiB for large files, otherwise an operation.
    pub fn unit(&self) -> &'static str {
        if self.task.is_large() { "GiB" } else { "operation" }
    }

    /// Returns the amount of measured work, in the [`unit`](TaskResult::unit) of this task.
    fn unit_count(&self) -> f64 {
        if self.task.is_large() { self.bytes as f64 / GIB } else { self.operations.max(1) as f64 }
    }

    fn json(&self) -> WorkReport {
        let per_operation = |cost: u64| cost as f64 / self.operations.max(1) as f64;
        let Costs { cpu_ms, sent_bytes, syncs, log_entries, context_switches } = self.costs;
        let gib = self.bytes as f64 / GIB;
        // A cost per GiB would be meaningless for a task that transfers little data.
        let cpu_seconds_per_gib = if self.bytes >= SIGNIFICANT_BYTES {
            cpu_ms.map(|cpu_ms| cpu_ms as f64 / 1000.0 / gib)
        } else {
            ByRole::default()
        };

        WorkReport {
            work: self.task.name(),
            operations: self.operations,
            seconds: self.elapsed.as_secs_f64(),
            operations_per_second: median(&self.rates),
            rounds: self.rates.clone(),
            bytes: self.bytes,
            bytes_per_second: self.bytes_per_second(),
            latency_ms: LatencyReport::of(&self.latencies),
            cpu_seconds_per_gib,
            cpu_ms_per_operation: cpu_ms.map(per_operation),
            sent_bytes_per_operation: sent_bytes.map(per_operation),
            fsyncs_per_operation: syncs.map(per_operation),
            log_entries_per_operation: log_entries.map(per_operation),
            context_switches_per_operation: context_switches.map(per_operation),
        }
    }
}

impl Report {
    /// Formats the results as text.
    pub fn text(&self, lay_out: LayOut) -> String {
        let speed = self.speed_table(lay_out);
        let costs = self.cost_table(lay_out);

        let peaks = self.memory_peaks.map(|bytes| ByteCount(bytes).to_string());
        let client = or_unknown(peaks.client);
        let metadata = or_unknown(peaks.metadata);
        let storage = or_unknown(peaks.storage);
        let memory = format!(
            "Peak memory per process: client {client}, metadata {metadata}, storage {storage}\n"
        );

        // With `--floor`, append the minimum CPU time of each operation.
        let floor = match &self.parts {
            Some(parts) => format!("\n{}", parts.text(lay_out, &self.results)),
            None => String::new(),
        };
        format!("{speed}\n{costs}\n{memory}{floor}")
    }

    /// Formats the rate, the throughput and the latencies of each task.
    fn speed_table(&self, lay_out: LayOut) -> String {
        // A leading `>` aligns a column to the right.
        let mut speed = Table::new(
            lay_out,
            ["WORK", ">OPS/S", ">SPREAD", ">THROUGHPUT", ">P50", ">P90", ">P99", ">MAX"],
        );

        for result in &self.results {
            let name = result.task.name();
            let (rate, spread) = median_and_spread(&result.rates);
            let throughput = format!("{}/s", ByteCount(result.bytes_per_second() as u64));
            let latency = |quantile| format!("{:.1} ms", result.quantile_ms(quantile));
            speed.row([
                &name,
                &format_args!("{rate:.1}"),
                &format_args!("±{:.0} %", spread * 100.0),
                if result.bytes > 0 { &throughput } else { &"-" },
                &latency(0.5),
                &latency(0.9),
                &latency(0.99),
                &latency(1.0),
            ]);
        }
        speed.to_string()
    }

    /// Formats the resources that each task used per GiB or per operation.
    fn cost_table(&self, lay_out: LayOut) -> String {
        // A leading `>` aligns a column to the right.
        let mut costs = Table::new(
            lay_out,
            [
                "COST",
                "PER",
                ">CLIENT CPU",
                ">METADATA CPU",
                ">STORAGE CPU",
                ">SENT",
                ">FSYNCS",
                ">LOG ENTRIES",
                ">SWITCHES",
            ],
        );

        for result in &self.results {
            let name = result.task.name();
            let unit = result.unit();
            let units = result.unit_count();
            let cpu = result.costs.cpu_ms.map(|cpu_ms| {
                let ms_per_unit = cpu_ms as f64 / units;
                if unit == "GiB" {
                    format!("{:.2} s", ms_per_unit / 1000.0)
                } else {
                    format!("{ms_per_unit:.2} ms")
                }
            });
            let count_per_unit = |count: u64| format!("{:.2}", count as f64 / units);
            let bytes_per_unit = |bytes: u64| ByteCount((bytes as f64 / units) as u64).to_string();

            costs.row([
                &name,
                &unit,
                &or_unknown(cpu.client),
                &or_unknown(cpu.metadata),
                &or_unknown(cpu.storage),
                &or_unknown(result.costs.sent_bytes.total().map(bytes_per_unit)),
                &or_unknown(result.costs.syncs.total().map(count_per_unit)),
                &or_unknown(result.costs.log_entries.map(count_per_unit)),
                &or_unknown(result.costs.context_switches.map(count_per_unit)),
            ]);
        }
        costs.to_string()
    }

    /// Returns the results for `--json`.
    pub fn json(&self) -> BenchReport {
        let work = self.results.iter().map(TaskResult::json).collect();
        let floor = self.parts.as_ref().map(|parts| parts.json(&self.results));
        BenchReport { work, memory_peak_bytes: self.memory_peaks, floor }
    }
}

/// Returns a question mark in place of a value that could not be measured.
fn or_unknown(value: Option<String>) -> String {
    value.unwrap_or_else(|| "?".to_owned())
}
