//! The report about the scans that visit all data.

use super::rfc3339;
use crate::admin::cluster::NodeReport;
use dfs_core::model::ScanStatus;
use dfs_core::types::id::NodeName;
use schemars::JsonSchema;
use serde::Serialize;

/// The scans of all metadata and storage nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub struct ScansReport {
    /// The scans, by node.
    pub scans: Vec<ScanReport>,
    /// The names of the nodes that did not respond.
    pub unreachable: Vec<String>,
}

/// The progress of one scan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct ScanReport {
    /// The name of the node that runs the scan.
    pub node: String,
    /// The name of the scan, such as `audit` or `scrub`.
    pub scan: String,
    /// When the running pass began, in RFC 3339 format. Null between passes.
    pub started_at: Option<String>,
    /// The number of items that the running pass has visited. Null between passes.
    pub items: Option<u64>,
    /// An estimate of the number of items in a whole pass.
    pub expected_items: Option<u64>,
    /// When the last whole pass ended, in RFC 3339 format.
    pub finished_at: Option<String>,
    /// How long that pass took.
    pub duration_ms: Option<u64>,
}

impl ScansReport {
    /// Collects the scans from the nodes' own reports.
    #[must_use]
    pub fn new(nodes: &[NodeReport]) -> ScansReport {
        let mut report = ScansReport::default();
        for node in nodes {
            match &node.description {
                Ok(description) => {
                    let scans = description.scans.iter();
                    report.scans.extend(scans.map(|scan| ScanReport::new(node.name, scan)));
                }
                Err(_) => report.unreachable.push(node.name.to_string()),
            }
        }
        report
    }
}

impl ScanReport {
    fn new(node: NodeName, status: &ScanStatus) -> ScanReport {
        let ScanStatus { kind, running, expected_items, finished } = *status;
        ScanReport {
            node: node.to_string(),
            scan: kind.as_str().to_owned(),
            started_at: running.map(|pass| rfc3339(pass.started_at)),
            items: running.map(|pass| pass.items),
            expected_items,
            finished_at: finished.map(|pass| rfc3339(pass.finished_at)),
            duration_ms: finished.map(|pass| pass.finished_at.0.saturating_sub(pass.started_at.0)),
        }
    }
}
