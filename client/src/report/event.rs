//! The report about an event.

use super::timestamp::rfc3339;
use dfs_core::id::NodeName;
use dfs_core::wire::metadata::Event;
use serde::Serialize;

/// A decision of the metadata leader or of an operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct EventReport {
    /// The position in the log of events.
    pub number: u64,
    /// When the decision was made, as in RFC 3339.
    pub time: String,
    /// One word for what the event is about, such as `health`.
    pub kind: String,
    /// The storage node that the event is about.
    pub node: Option<String>,
    /// The decision and its evidence, for people.
    pub text: String,
}

impl EventReport {
    /// Describes the event with this number.
    #[must_use]
    pub fn new(number: u64, event: &Event) -> EventReport {
        let node = event.node.map(|node| NodeName::storage(node).to_string());
        EventReport { number, time: rfc3339(event.at), kind: event.kind.clone(), node, text: event.text.clone() }
    }
}
