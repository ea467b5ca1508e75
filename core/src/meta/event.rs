//! The log of decisions. The state keeps the newest [`EVENTS_KEPT_MAX`].

use super::RecordEvents;
use super::error::{MetadataError, StateError};
use super::tables::EVENTS;
use super::transaction::Transaction;
use super::view::StateReader;
use crate::limit::{EVENTS_KEPT_MAX, EVENTS_PAGE_MAX};
use crate::wire::metadata::Event;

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
