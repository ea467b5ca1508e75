//! The report about an event.

mod disk_labels;

pub use disk_labels::DiskLabels;

use super::timestamp::rfc3339;
use dfs_core::model::{Event, EventDetails};
use dfs_core::types::id::NodeName;
use schemars::JsonSchema;
use serde::Serialize;

/// A decision of the metadata leader or of an operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct EventReport {
    /// The event's position in the event log.
    pub number: u64,
    /// When the decision was made, in RFC 3339 format.
    pub time: String,
    /// What the event is about: `leader`, `node`, `health`, `mode`, `settings`, `repair`,
    /// `rebalance`, `recovery`, `session`, `snapshot`, `access`, `bucket`, `quota`, `purge` or
    /// `redundancy`.
    pub kind: &'static str,
    /// The storage node that the event is about.
    pub node: Option<String>,
    /// The decision and its evidence as one line of text. The wording may change.
    pub text: String,
    /// The decision and its evidence as machine-readable fields.
    #[serde(flatten)]
    pub details: EventDetails,
}

impl EventReport {
    /// Describes the event with this number.
    #[must_use]
    pub fn new(number: u64, event: &Event, labels: &DiskLabels) -> EventReport {
        let Event { at, decision } = event;
        let disk = decision.storage_node().and_then(|node| labels.disk(node, number));

        EventReport {
            number,
            time: rfc3339(*at),
            kind: decision.kind(),
            node: decision.storage_node().map(|node| NodeName::storage(node).to_string()),
            text: decision.sentence(disk),
            details: decision.details(),
        }
    }
}

/// Formats an event as one line with its time, kind and description.
pub fn event_line(number: u64, event: &Event, labels: &DiskLabels) -> String {
    let EventReport { kind, text, .. } = EventReport::new(number, event, labels);
    format!("{}  {kind:<9}  {text}", super::moment::utc(event.at))
}
