//! Tracks the position of the metadata in its history, and stops the metadata if it is an old copy.
//!
//! The state has the last position of every leadership. So it can tell of any [`LogPosition`] whether it contains it,
//! however long the log has grown since. If any node has a position that the state lacks, committed entries are lost.
//! The state then refuses all commands, and its time stands still, so that nothing expires. Only a recovery ends that.

use super::error::{MetadataError, StateError};
use super::tables::LEADERSHIPS;
use super::transaction::Transaction;
use super::view::StateReader;
use super::{ConfirmPosition, counters};
use crate::id::{FileId, NodeName};
use crate::position::{LeadershipId, LogPosition};
use serde::{Deserialize, Serialize};

/// How far the history of the metadata has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryProgress {
    /// The position after the last log entry.
    pub position: LogPosition,
    /// The node that has proved that this metadata lacks committed entries, if any.
    pub outdated_by: Option<NodeName>,
    /// An operator has given up the chunks of other histories that have lower file ids.
    pub discarded_before: FileId,
}

/// Records that the next log entry was written by `leadership`.
pub(super) fn enter(tx: &mut Transaction<'_>, leadership: LeadershipId) {
    let last = tx.counters.history.position;
    if last.leadership != leadership {
        tx.put(LEADERSHIPS, last.leadership, &last);
        tx.counters.history.position.leadership = leadership;
    }
}

/// Returns true if the state has all log entries up to `position`.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn has_position(view: &dyn StateReader, position: LogPosition) -> Result<bool, StateError> {
    if counters(view)?.history.position.covers(position) {
        return Ok(true);
    }
    Ok(LEADERSHIPS.get(view, position.leadership)?.is_some_and(|last| last.covers(position)))
}

/// Returns true if the state has the position of another node. Otherwise, stops the metadata.
///
/// Only a log entry can decide this. A deposed leader lacks the positions of its successor too, but cannot commit.
pub(super) fn confirm(tx: &mut Transaction<'_>, command: &ConfirmPosition) -> Result<bool, MetadataError> {
    let is_known = has_position(&tx.state, command.position)?;
    if !is_known {
        tx.counters.history.outdated_by = Some(command.witness);
    }
    Ok(is_known)
}
