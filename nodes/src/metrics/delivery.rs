//! The metrics of targets and of the audit log.

use super::set::MetricSet;
use dfs_actors::metadata::namespace::MetadataParts;
use prometheus_client::metrics::MetricType::{Counter, Gauge};
use std::sync::atomic::Ordering;

/// Adds the state of the audit log and, on the leader, of each target.
pub(super) async fn add(metrics: &mut MetricSet, node: &MetadataParts) {
    let is_failing = node.raft.audit().is_failing.load(Ordering::Relaxed);
    metrics.gauge("dfs_audit_log_failing", "1 if the audit log cannot be written.", is_failing);

    let Ok(now) = node.raft.wall_time() else { return };
    let targets = node.raft.look_up_local(dfs_metadata::targets).await.unwrap_or_default();
    let names = || targets.iter().map(|target| &target.settings.name);
    let progress = |name: &String| node.deliveries.progress(name, now);

    let help = "Events and alerts that a target has accepted.";
    let delivered = names().map(|name| (name, progress(name).delivered));
    metrics.labelled(Counter, "dfs_target_delivered_total", help, "target", delivered);
    let help = "The age of the oldest event or alert that a target has not accepted.";
    let lags = names().map(|name| (name, progress(name).lag));
    metrics.labelled(Gauge, "dfs_target_lag_seconds", help, "target", lags);
}
