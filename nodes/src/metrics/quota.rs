//! The metrics of quotas. Only the leader has them.

use super::OVERVIEW_WITHIN;
use super::set::MetricSet;
use dfs_actors::metadata::namespace::NamespaceServer;
use dfs_core::wire::metadata::QuotaInfo;
use prometheus_client::metrics::MetricType::Gauge;
use std::collections::BTreeMap;
use tokio::time::timeout;

/// Maximum number of quotas with metrics of their own. Each is a time series, so only the fullest get one.
const LABELLED_MAX: usize = 100;

/// The name of a metric, its help text, and its value for a quota.
type QuotaMetric = (&'static str, &'static str, fn(&QuotaInfo) -> Option<u64>);

const METRICS: [QuotaMetric; 6] = [
    ("dfs_quota_limit_bytes", "The limit for stored bytes.", |info| info.quota.bytes),
    ("dfs_quota_used_bytes", "Stored bytes below the quota, without replication.", |info| Some(info.used.bytes)),
    ("dfs_quota_reserved_bytes", "Bytes that open uploads have reserved.", |info| Some(info.reserved.bytes)),
    ("dfs_quota_trash_bytes", "Stored bytes of deleted files. They do not count.", |info| Some(info.trash.bytes)),
    ("dfs_quota_limit_files", "The limit for files and directories.", |info| info.quota.files),
    ("dfs_quota_used_files", "Files and directories below the quota.", |info| Some(info.used.files)),
];

/// Adds the metrics of quotas, unless the leader cannot read them within [`OVERVIEW_WITHIN`].
pub async fn add(metrics: &mut MetricSet, namespace: &NamespaceServer) {
    let (mut fullest, mut all, mut nearly_full) = (BTreeMap::new(), 0_u64, 0_u64);
    let read = namespace.for_each_quota(|info| {
        (all, nearly_full) = (all + 1, nearly_full + u64::from(info.is_nearly_full()));
        fullest.insert((info.percent(), info.inode), info);
        if fullest.len() > LABELLED_MAX {
            fullest.pop_first();
        }
    });
    let Ok(Ok(())) = timeout(OVERVIEW_WITHIN, read).await else { return };
    metrics.gauge("dfs_quotas", "Directories with a quota.", all);
    metrics.gauge("dfs_quotas_nearly_full", "Quotas of which at least 90 % are used or reserved.", nearly_full);
    for (name, help, value) in METRICS {
        // Metrics need no certificate, so they must not show names. `dfs-cli quota` lists the ids.
        let values = fullest.values().filter_map(|info| Some((info.inode.to_string(), value(info)?)));
        metrics.labelled(Gauge, name, help, "inode", values);
    }
}
