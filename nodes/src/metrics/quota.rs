//! Quota metrics. Only the metadata leader exports them.

use super::OVERVIEW_WITHIN;
use super::set::MetricSet;
use dfs_actors::metadata::namespace::ClusterServer;
use dfs_core::wire::metadata::QuotaInfo;
use prometheus_client::metrics::MetricType::Gauge;
use std::collections::BTreeMap;
use tokio::time::timeout;

/// Only this many of the fullest quotas get their own metrics, to bound the number of time series.
const LABELLED_MAX: usize = 100;

/// A metric with one value per quota.
struct QuotaMetric {
    name: &'static str,
    help: &'static str,
    /// Returns the value for a quota, or `None` if the quota has no such limit.
    value: fn(&QuotaInfo) -> Option<u64>,
}

const METRICS: [QuotaMetric; 6] = [
    QuotaMetric {
        name: "dfs_quota_limit_bytes",
        help: "The limit for stored bytes.",
        value: |info| info.quota.bytes,
    },
    QuotaMetric {
        name: "dfs_quota_used_bytes",
        help: "Stored bytes under the quota, without replication.",
        value: |info| Some(info.used.bytes),
    },
    QuotaMetric {
        name: "dfs_quota_reserved_bytes",
        help: "Bytes that open uploads have reserved.",
        value: |info| Some(info.reserved.bytes),
    },
    QuotaMetric {
        name: "dfs_quota_trash_bytes",
        help: "Stored bytes of deleted files. They do not count towards the quota.",
        value: |info| Some(info.trash.bytes),
    },
    QuotaMetric {
        name: "dfs_quota_limit_files",
        help: "The limit for files and directories.",
        value: |info| info.quota.files,
    },
    QuotaMetric {
        name: "dfs_quota_used_files",
        help: "Files and directories under the quota.",
        value: |info| Some(info.used.files),
    },
];

/// Adds the metrics of quotas, unless the leader cannot read them within [`OVERVIEW_WITHIN`].
pub async fn add(metrics: &mut MetricSet, server: &ClusterServer<'_>) {
    let mut fullest_quotas = BTreeMap::new();
    let mut quota_count = 0_u64;
    let mut nearly_full_count = 0_u64;

    let scan = server.for_each_quota(|info| {
        quota_count += 1;
        nearly_full_count += u64::from(info.is_nearly_full());

        // The map is sorted by usage, so `pop_first` drops the emptiest quota.
        fullest_quotas.insert((info.percent(), info.inode), info);
        if fullest_quotas.len() > LABELLED_MAX {
            fullest_quotas.pop_first();
        }
    });
    let Ok(Ok(())) = timeout(OVERVIEW_WITHIN, scan).await else { return };

    metrics.gauge("dfs_quotas", "Directories with a quota.", quota_count);
    metrics.gauge(
        "dfs_quotas_nearly_full",
        "Quotas that are at least 90 % used or reserved.",
        nearly_full_count,
    );

    for QuotaMetric { name, help, value } in METRICS {
        // Label quotas by inode id. Anyone can read metrics without a certificate, so they must not
        // reveal names. `dfs-cli quota` lists the ids.
        let values =
            fullest_quotas.values().filter_map(|info| Some((info.inode.to_string(), value(info)?)));
        metrics.labelled(Gauge, name, help, "inode", values);
    }
}
