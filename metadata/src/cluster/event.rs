//! The log of the cluster's decisions. The state keeps the newest [`EVENTS_KEPT_MAX`] events.

use super::feed;
use crate::state::{EVENTS, Transaction};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::format::FormatLevel;
use dfs_core::limit::{EVENTS_KEPT_MAX, EVENTS_PAGE_MAX};
use dfs_core::model::{Decision, Event};
use dfs_core::types::time::WallTime;
use serde::{Deserialize, Serialize};

/// Similar events within this many milliseconds are merged. See [`Decision::absorb`].
const ABSORBING_MS: u64 = 1000;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// Appends events to the log of decisions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordEvents {
    /// The events, oldest first.
    pub events: Vec<Event>,
}

/// Adds events, and removes the oldest ones if there are too many.
pub fn record(tx: &mut Transaction<'_>, command: &RecordEvents) -> Result<(), MetadataError> {
    for event in &command.events {
        feed::add_decision(tx, event.at, &event.decision)?;
        EVENTS.push_within(&mut tx.state, event, EVENTS_KEPT_MAX)?;
    }
    Ok(())
}

/// Appends an event, or merges it into the last event if that is recent and similar.
pub fn add(tx: &mut Transaction<'_>, at: WallTime, decision: Decision) -> Result<(), StateError> {
    feed::add_decision(tx, at, &decision)?;

    let next = EVENTS.bounds(&tx.state)?.next;
    if let Some(number) = next.checked_sub(1) {
        let mut last = EVENTS.referred(&tx.state, number)?;
        if at.0.abs_diff(last.at.0) < ABSORBING_MS && last.decision.absorb(&decision) {
            EVENTS.replace(&mut tx.state, number, &last);
            return Ok(());
        }
    }

    EVENTS.push_within(&mut tx.state, &Event { at, decision }, EVENTS_KEPT_MAX)
}

/// Merges an event into the similar event `earlier` if that is less than a day old, or appends it.
///
/// Returns the event's number. This keeps a recurring action from pushing others out of the log.
pub fn add_daily(
    tx: &mut Transaction<'_>,
    earlier: Option<u64>,
    event: &Event,
) -> Result<u64, StateError> {
    feed::add_decision(tx, event.at, &event.decision)?;

    let bounds = EVENTS.bounds(&tx.state)?;
    if let Some(number) = earlier.filter(|number| *number >= bounds.first) {
        let mut sum = EVENTS.referred(&tx.state, number)?;
        if event.at.0.abs_diff(sum.at.0) < DAY_MS && sum.decision.absorb(&event.decision) {
            EVENTS.replace(&mut tx.state, number, &sum);
            return Ok(number);
        }
    }

    EVENTS.push_within(&mut tx.state, event, EVENTS_KEPT_MAX)?;
    Ok(bounds.next)
}

/// Returns up to [`EVENTS_PAGE_MAX`] events with their numbers, starting at number `first`.
///
/// `level` is the newest format level that the reader knows. The settings of later levels are left
/// out.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn events(
    view: &dyn StateReader,
    first: u64,
    level: FormatLevel,
) -> Result<Vec<(u64, Event)>, StateError> {
    let mut events = EVENTS.rows(view, first..u64::MAX, EVENTS_PAGE_MAX)?;
    for (_, event) in &mut events {
        event.decision.limit_to(level);
    }
    Ok(events)
}

pub fn add_for_request(tx: &mut Transaction<'_>, decision: Decision) -> Result<(), MetadataError> {
    add(tx, tx.request.received, decision)?;
    Ok(())
}
