//! Tests of the benchmark that need no cluster.

use super::compare::{Comparison, Runs};
use super::floor::Parts;
use super::report::{Report, TaskResult, median_and_spread};
use super::usage::{ByRole, Costs, Usage};
use super::work::{Plan, Task, repeat};
use super::*;
use crate::sample::{no_report, report};
use dfs_client::NodeReport;
use dfs_client::failure::FailureKind;
use dfs_core::wire::metadata::{NodeDescription, NodeWork, ProcessUsage};
use std::cell::Cell;
use tokio::time::sleep;

#[tokio::test(start_paused = true)]
async fn work_is_repeated_in_parallel_until_the_time_is_over() {
    let in_flight = Cell::new(0);
    let in_flight_max = Cell::new(0);
    let operation = async |_| {
        in_flight.set(in_flight.get() + 1);
        in_flight_max.set(in_flight.get().max(in_flight_max.get()));
        sleep(Duration::from_millis(100)).await;
        in_flight.set(in_flight.get() - 1);
        Ok(10)
    };

    // The arguments are the concurrency, the maximum number of operations and the time limit.
    let measurement = repeat(4, u64::MAX, Duration::from_secs(1), &operation).await.unwrap();
    assert_eq!((measurement.latencies.len(), measurement.bytes, in_flight_max.get()), (40, 400, 4));
    assert_eq!(measurement.elapsed, Duration::from_secs(1));
    let median_us = measurement.latencies.value_at_quantile(0.5);
    assert!((99_000..=101_000).contains(&median_us), "{median_us}");

    let measurement = repeat(4, 6, Duration::from_secs(1), &operation).await.unwrap();
    assert_eq!(measurement.latencies.len(), 6);

    let measurement = repeat(4, u64::MAX, Duration::from_millis(1), &operation).await.unwrap();
    assert_eq!(measurement.latencies.len(), 4, "what has begun is ended");
}

#[test]
fn a_kind_of_work_is_done_once_however_often_it_is_named() {
    let upload = Kind::Upload;
    let download = Kind::Download;
    assert_eq!(unique(&[upload, download, upload]), [upload, download]);
    assert_eq!(unique(&[]), Kind::ALL);
}

#[tokio::test(start_paused = true)]
async fn the_first_failure_ends_the_work() {
    let failing = async |number| if number == 5 { Err(Failure::interrupted()) } else { Ok(0) };
    let concurrency = 2;
    let operations_max = u64::MAX;
    let failure =
        repeat(concurrency, operations_max, Duration::from_secs(1), failing).await.unwrap_err();
    assert_eq!(failure.kind, FailureKind::Interrupted);
}

#[test]
fn sizes_that_make_no_sense_are_refused() {
    let plan = |size: &str, total: &str| {
        Plan::new(size.parse().unwrap(), total.parse().unwrap(), 2, Duration::from_secs(1), None)
    };

    assert!(plan("64MiB", "64MiB").is_ok());
    for (size, total, word) in
        [("0", "1GiB", "--size"), ("2GiB", "4GiB", "--size"), ("64MiB", "1MiB", "--total")]
    {
        let failure = plan(size, total).unwrap_err();
        assert_eq!(failure.kind, FailureKind::Usage);
        assert!(failure.message.contains(word) && failure.hint.is_some(), "{failure}");
    }
}

/// Returns a node's report in which the usage counters are multiples of `cpu_ms`.
fn node(name: &str, uptime_ms: u64, cpu_ms: u64) -> NodeReport {
    let report = report(name);
    let process =
        Some(ProcessUsage { cpu_ms, resident_bytes: 1, resident_peak_bytes: cpu_ms * 10 });
    let log_index = name.starts_with("metadata").then_some(cpu_ms * 3);
    let work =
        NodeWork { received_bytes: 0, sent_bytes: cpu_ms * 100, syncs: cpu_ms * 2, log_index };

    NodeReport {
        description: Ok(NodeDescription {
            uptime_ms,
            process,
            work,
            ..report.description.unwrap()
        }),
        ..report
    }
}

#[test]
fn costs_are_summed_by_role_and_unknown_where_a_process_restarted() {
    // Combines the nodes' reports with the client's own CPU time, which is also its bytes sent.
    let usage = |reports: &[NodeReport], own_ms| {
        let own = ProcessUsage { cpu_ms: own_ms, resident_bytes: 1, resident_peak_bytes: 7 };
        Usage::of(reports, Some(own), NodeWork { sent_bytes: own_ms, ..NodeWork::default() })
    };

    // `node` takes an uptime and a CPU time. Per millisecond of CPU time, a node sends 100 bytes,
    // syncs twice and, if it is a metadata node, writes three log entries.
    let before = usage(
        &[node("metadata-1", 10, 5), node("storage-1", 10, 100), node("storage-2", 10, 200)],
        1,
    );
    let after = usage(
        &[node("metadata-1", 20, 8), node("storage-1", 20, 150), node("storage-2", 20, 260)],
        4,
    );
    let costs = after.since(&before);

    let by_role = |client, metadata, storage| ByRole {
        client: Some(client),
        metadata: Some(metadata),
        storage: Some(storage),
    };
    assert_eq!(costs.cpu_ms, by_role(3, 3, 110));
    assert_eq!(costs.sent_bytes, by_role(3, 300, 11_000));
    assert_eq!((costs.syncs, costs.log_entries), (by_role(0, 6, 220), Some(9)));
    assert_eq!(after.memory_peaks().storage, Some(2600));

    // The uptime of storage-1 has fallen, so it restarted.
    let after_restart = usage(
        &[node("metadata-1", 20, 8), node("storage-1", 2, 150), node("storage-2", 20, 260)],
        4,
    );
    assert_eq!(after_restart.since(&before).cpu_ms.storage, None);
    assert_eq!(usage(&[no_report("metadata-1")], 4).since(&before).cpu_ms.metadata, None);
}

/// The spread is the largest distance of a value from the median, relative to the median.
#[test]
fn the_median_has_the_distance_to_the_furthest_value() {
    assert_eq!(median_and_spread(&[4.0, 5.0, 3.0]), (4.0, 0.25));
    assert_eq!(median_and_spread(&[4.0, 8.0]), (6.0, 1.0 / 3.0));
    assert_eq!(median_and_spread(&[]), (0.0, 0.0));
}

/// Returns a report of two rounds, each of which uploads two 1 GiB files in one second.
async fn uploads() -> Report {
    let gib = 1_u64 << 30;
    let operation = async |_| {
        sleep(Duration::from_millis(500)).await;
        Ok(gib)
    };
    let costs = Costs {
        cpu_ms: ByRole { client: Some(3000), metadata: None, storage: Some(5000) },
        sent_bytes: ByRole { client: Some(2 * gib), metadata: Some(0), storage: Some(4 * gib) },
        syncs: ByRole { client: Some(0), metadata: Some(3), storage: Some(5) },
        log_entries: Some(6),
        context_switches: Some(14),
    };

    let round = async || {
        TaskResult::new(
            Task::Upload,
            repeat(1, 2, Duration::from_secs(5), operation).await.unwrap(),
            costs,
        )
    };
    let mut result = round().await;
    result.add(round().await);
    Report { results: vec![result], parts: Some(Parts::new(3)), ..Report::default() }
}

#[tokio::test(start_paused = true)]
async fn a_report_tells_rates_latencies_and_costs() {
    // The report has two rounds, each of which uploads two 1 GiB files in one second.
    let report = uploads().await;
    let json = value(&report.json());

    let line = &json["work"][0];
    assert_eq!((&line["operations"], &line["operations_per_second"]), (&4.into(), &2.0.into()));
    assert_eq!(line["rounds"], serde_json::json!([2.0, 2.0]));
    assert_eq!(line["bytes_per_second"], 2.0 * (1_u64 << 30) as f64);
    assert_eq!(line["cpu_seconds_per_gib"]["client"], 1.5);
    assert_eq!(line["cpu_seconds_per_gib"]["metadata"], serde_json::Value::Null);
    assert_eq!(line["cpu_ms_per_operation"]["storage"], 2500.0);
    assert_eq!(
        (&line["fsyncs_per_operation"]["storage"], &line["log_entries_per_operation"]),
        (&2.5.into(), &3.0.into())
    );
    assert!((499.0..=501.0).contains(&line["latency_ms"]["p99"].as_f64().unwrap()), "{line}");

    let text = report.text(crate::table::plain);
    assert!(text.contains("upload  2.0  ±0 %  2 GiB/s  50"), "{text}");
    assert!(text.contains("upload  GiB  1.50 s  ?  2.50 s  3 GiB  4.00  3.00  7.00\n"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn results_are_compared_by_the_medians_of_all_runs() {
    let run = value(&uploads().await.json()).to_string();
    // Returns the same JSON report with another rate, and without its separate rounds.
    let run_with_rate = |rate: f64| {
        run.replace(
            "\"operations_per_second\":2.0,\"rounds\":[2.0,2.0]",
            &format!("\"operations_per_second\":{rate}"),
        )
    };

    // The first median is 2.0 operations per second, and the second 2.2.
    let first = Runs::parse(&run).unwrap();
    let second = [run_with_rate(5.0), run_with_rate(2.2), run_with_rate(2.0)].join("\n");
    let comparison = Comparison::new(&first, &Runs::parse(&second).unwrap()).unwrap();

    let json = value(&comparison.json());
    assert_eq!(json["work"][0]["ratios"]["operations_per_second"], 1.1);
    assert_eq!(json["work"][0]["ratios"]["latency_ms_p50"], 1.0);
    assert_eq!(
        json["work"][0]["ratios"]["cpu_ms_per_operation"],
        serde_json::Value::Null,
        "unknown for one role"
    );

    let text = comparison.text(crate::table::plain);
    assert!(text.contains("2.0 ±0 %  2.2 ±127 %  1.10  1.00  1.00  -"), "{text}");

    for invalid_input in ["", "{}", "{\"work\":[]}", "{\"work\":[]} x"] {
        assert!(Runs::parse(invalid_input).is_err(), "{invalid_input}");
    }
}

fn value(report: &impl serde::Serialize) -> serde_json::Value {
    serde_json::to_value(report).unwrap()
}
