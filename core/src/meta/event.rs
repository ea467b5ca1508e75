//! The log of decisions. The state keeps the newest [`EVENTS_KEPT_MAX`].

use super::error::{MetadataError, StateError};
use super::record::read_referred;
use super::transaction::Transaction;
use super::view::StateReader;
use super::{RecordEvents, counters, key};
use crate::limit::{EVENTS_KEPT_MAX, EVENTS_PAGE_MAX};
use crate::wire::metadata::Event;

/// Adds events, and removes the oldest ones if there are too many.
pub fn record(tx: &mut Transaction<'_>, command: &RecordEvents) -> Result<(), MetadataError> {
    for event in &command.events {
        let number = tx.counters.next_event;
        tx.counters.next_event += 1;
        tx.put(key::event(number), event);
        if let Some(oldest) = number.checked_sub(EVENTS_KEPT_MAX) {
            tx.delete(key::event(oldest));
        }
    }
    Ok(())
}

/// Returns up to [`EVENTS_PAGE_MAX`] events with their numbers, from the number `first` on.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn events(view: &dyn StateReader, first: u64) -> Result<Vec<(u64, Event)>, StateError> {
    let end = counters(view)?.next_event;
    let numbers = (first.max(end.saturating_sub(EVENTS_KEPT_MAX))..end).take(EVENTS_PAGE_MAX);
    numbers.map(|number| Ok((number, read_referred(view, &key::event(number))?))).collect()
}
