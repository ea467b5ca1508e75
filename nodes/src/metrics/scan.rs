//! Metrics of the paced scans. Each node exports its own.

use super::set::MetricSet;
use dfs_core::model::ScanStatus;
use prometheus_client::metrics::MetricType::Gauge;

/// Adds the progress of each scan, and when it last finished.
pub fn add(metrics: &mut MetricSet, scans: &[ScanStatus]) {
    let mut add_gauge = |name, help, value: fn(&ScanStatus) -> Option<u64>| {
        let samples = scans.iter().filter_map(|scan| Some((scan.kind.as_str(), value(scan)?)));
        metrics.labelled(Gauge, name, help, "scan", samples);
    };

    let help = "Items that the running pass has visited; absent between passes.";
    add_gauge("dfs_scan_items", help, |scan| Some(scan.running?.items));

    let help = "Estimated number of items in a full pass.";
    add_gauge("dfs_scan_expected_items", help, |scan| scan.expected_items);

    let help = "When the last full pass finished, in seconds since 1970.";
    add_gauge("dfs_scan_finished_timestamp_seconds", help, |scan| {
        Some(scan.finished?.finished_at.0 / 1000)
    });
}
