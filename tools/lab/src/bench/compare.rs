//! `bench --compare`: the ratios between the results of two or more benchmarks.

use super::report::{median, median_and_spread};
use crate::table::{LayOut, Table};
use dfs_client::advice;
use dfs_client::failure::Failure;
use dfs_transport::small_file;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;
use std::path::Path;

/// JSON pointers to the compared fields. A field with one value per role is summed.
const MEASURES: [&str; 7] = [
    "/operations_per_second",
    "/latency_ms/p50",
    "/latency_ms/p99",
    "/cpu_ms_per_operation",
    "/sent_bytes_per_operation",
    "/fsyncs_per_operation",
    "/log_entries_per_operation",
];

/// The results of one or more runs of the same program.
pub struct Runs(Vec<Value>);

impl Runs {
    /// Reads a file with the concatenated output of one or more runs of `bench --json`.
    pub fn read(path: &Path) -> Result<Runs, Failure> {
        let usage_error = |cause: &dyn std::fmt::Display| {
            let failure = Failure::usage(format_args!("{}: {cause}", path.display()));
            failure.hint(advice!("specify two files written by {}", "bench --json"))
        };

        let text = small_file::read_text(path).map_err(|cause| usage_error(&cause))?;
        Runs::parse(&text).map_err(|cause| usage_error(&cause))
    }

    /// Parses the concatenated output of one or more runs of `bench --json`.
    pub fn parse(text: &str) -> Result<Runs, String> {
        let runs: Vec<Value> = serde_json::Deserializer::from_str(text)
            .into_iter()
            .collect::<Result<_, _>>()
            .map_err(|e| e.to_string())?;

        let is_result = |run: &Value| {
            run.pointer("/work/0/operations_per_second").is_some_and(Value::is_number)
        };
        if runs.is_empty() || !runs.iter().all(is_result) {
            return Err("not a benchmark result".to_owned());
        }
        Ok(Runs(runs))
    }

    /// Returns the per-operation results of all runs.
    fn operation_results(&self) -> impl Iterator<Item = &Value> {
        self.0.iter().filter_map(|run| run["work"].as_array()).flatten()
    }

    /// Returns the names of all kinds of operations, in the order of the first run.
    fn names(&self) -> Vec<&str> {
        let mut names = Vec::new();
        for name in self.operation_results().filter_map(|work| work["work"].as_str()) {
            if !names.contains(&name) {
                names.push(name);
            }
        }
        names
    }

    /// Returns the median over all runs of the field at `pointer`, for the operation `name`.
    ///
    /// Returns `None` if a run lacks the field.
    fn median(&self, name: &str, pointer: &str) -> Option<f64> {
        let values = self
            .operation_results()
            .filter(|result| result["work"] == name)
            .map(|result| number(result.pointer(pointer)?));
        let values: Vec<f64> = values.collect::<Option<_>>()?;
        if values.is_empty() { None } else { Some(median(&values)) }
    }

    /// Returns the rate of the operation `name` over all rounds of all runs.
    fn rate(&self, name: &str) -> Rate {
        let mut rates = Vec::new();
        // Use each round's rate, or the run's overall rate if it does not list its rounds.
        for result in self.operation_results().filter(|result| result["work"] == name) {
            match result["rounds"].as_array() {
                Some(rounds) => rates.extend(rounds.iter().filter_map(Value::as_f64)),
                None => rates.extend(result["operations_per_second"].as_f64()),
            }
        }

        let (median, spread) = median_and_spread(&rates);
        Rate { median, spread }
    }
}

/// Operations per second, summarised over several rounds.
#[derive(Clone, Copy)]
struct Rate {
    median: f64,
    /// The largest deviation of a round from the median, as a fraction of the median.
    spread: f64,
}

/// Returns a number, or the sum of an object's numbers.
fn number(value: &Value) -> Option<f64> {
    match value {
        Value::Object(roles) => roles.values().map(Value::as_f64).sum(),
        other => other.as_f64(),
    }
}

/// The ratios between two benchmarks, for each operation that both measured.
pub struct Comparison {
    rows: Vec<Row>,
}

/// The comparison of one kind of operation.
struct Row {
    name: String,
    first_rate: Rate,
    second_rate: Rate,
    /// The second value divided by the first one, in the order of [`MEASURES`].
    ratios: [Option<f64>; MEASURES.len()],
}

impl Comparison {
    /// Compares the operations that both benchmarks have measured. Fails if there is none.
    pub fn new(first: &Runs, second: &Runs) -> Result<Comparison, Failure> {
        let second_names = second.names();
        let row = |name: &str| Row {
            name: name.to_owned(),
            first_rate: first.rate(name),
            second_rate: second.rate(name),
            // `MEASURES` has a JSON pointer for each compared field. The rate is a median over all
            // rounds, and the other fields are medians over whole runs.
            ratios: MEASURES.map(|pointer| {
                let (before, after) = match pointer {
                    "/operations_per_second" => (first.rate(name).median, second.rate(name).median),
                    _ => (first.median(name, pointer)?, second.median(name, pointer)?),
                };
                if before > 0.0 { Some(after / before) } else { None }
            }),
        };

        let rows: Vec<Row> =
            first.names().into_iter().filter(|name| second_names.contains(name)).map(row).collect();
        if rows.is_empty() {
            return Err(Failure::usage("the two results have no operation in common"));
        }
        Ok(Comparison { rows })
    }

    /// Formats the comparison as text.
    pub fn text(&self, lay_out: LayOut) -> String {
        // A leading `>` aligns a column to the right.
        let mut table = Table::new(
            lay_out,
            [
                "SECOND / FIRST",
                ">FIRST OPS/S",
                ">SECOND OPS/S",
                ">OPS/S",
                ">P50",
                ">P99",
                ">CPU",
                ">SENT",
                ">FSYNCS",
                ">LOG ENTRIES",
            ],
        );

        let format_rate = |Rate { median, spread }| format!("{median:.1} ±{:.0} %", spread * 100.0);
        let format_ratio = |ratio: Option<f64>| {
            ratio.map_or_else(|| "-".to_owned(), |ratio| format!("{ratio:.2}"))
        };
        for Row { name, first_rate, second_rate, ratios } in &self.rows {
            let first = format_rate(*first_rate);
            let second = format_rate(*second_rate);
            let [rate, p50, p99, cpu, sent, syncs, entries] = ratios.map(format_ratio);
            table.row([name, &first, &second, &rate, &p50, &p99, &cpu, &sent, &syncs, &entries]);
        }
        table.to_string()
    }

    /// Returns the comparison for `--json`.
    pub fn json(&self) -> ComparisonReport {
        let row = |row: &Row| {
            let [rate, p50, p99, cpu, sent, syncs, entries] = row.ratios;
            let ratios = Ratios {
                operations_per_second: rate,
                latency_ms_p50: p50,
                latency_ms_p99: p99,
                cpu_ms_per_operation: cpu,
                sent_bytes_per_operation: sent,
                fsyncs_per_operation: syncs,
                log_entries_per_operation: entries,
            };
            let operations_per_second = [row.first_rate.median, row.second_rate.median];
            ComparedWork { work: row.name.clone(), operations_per_second, ratios }
        };

        ComparisonReport { work: self.rows.iter().map(row).collect() }
    }
}

/// The output of `bench --compare`.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ComparisonReport {
    /// The kinds of operations that appear in both files.
    work: Vec<ComparedWork>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct ComparedWork {
    /// The kind of operation, such as `upload`.
    work: String,
    /// The medians of the first and of the second file.
    operations_per_second: [f64; 2],
    /// The medians of the second file divided by those of the first. A ratio is null if one of them
    /// has no value, or if the first is 0.
    ratios: Ratios,
}

#[derive(Debug, Serialize, JsonSchema)]
struct Ratios {
    /// The ratio of the operations per second.
    operations_per_second: Option<f64>,
    /// The ratio of the median durations.
    latency_ms_p50: Option<f64>,
    /// The ratio of the 99th percentiles of the durations.
    latency_ms_p99: Option<f64>,
    /// The ratio of the CPU time of all roles.
    cpu_ms_per_operation: Option<f64>,
    /// The ratio of the bytes that all roles sent.
    sent_bytes_per_operation: Option<f64>,
    /// The ratio of the fsyncs of all roles.
    fsyncs_per_operation: Option<f64>,
    /// The ratio of the entries in the Raft log.
    log_entries_per_operation: Option<f64>,
}
