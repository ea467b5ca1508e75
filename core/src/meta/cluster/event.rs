//! The log of decisions. The state keeps the newest [`EVENTS_KEPT_MAX`].

use crate::limit::{EVENTS_KEPT_MAX, EVENTS_PAGE_MAX};
use crate::meta::state::{EVENTS, Transaction};
use crate::meta::table::{MetadataError, StateError, StateReader};
use crate::model::Event;
use serde::{Deserialize, Serialize};

/// Adds to the log of decisions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordEvents {
    /// The events, oldest first.
    pub events: Vec<Event>,
}

/// Adds events, and removes the oldest ones if there are too many.
pub fn record(tx: &mut Transaction<'_>, command: &RecordEvents) -> Result<(), MetadataError> {
    Ok(command.events.iter().try_for_each(|event| EVENTS.push_within(&mut tx.state, event, EVENTS_KEPT_MAX))?)
}

/// Returns up to [`EVENTS_PAGE_MAX`] events with their numbers, from the number `first` on.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn events(view: &dyn StateReader, first: u64) -> Result<Vec<(u64, Event)>, StateError> {
    EVENTS.rows(view, first..u64::MAX, EVENTS_PAGE_MAX)
}
