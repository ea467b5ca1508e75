//! Tracks the position of the metadata in its history, and stops the metadata if it is an old copy.
//!
//! The state stores the last position of every leadership. So it can decide whether it contains any
//! given [`LogPosition`], however old. If a node has a position that the state lacks, committed
//! entries were lost. The state then refuses all commands and stops its clock, so that nothing
//! expires. Only a recovery ends that.

use super::query;
use crate::state::{LEADERSHIPS, Transaction};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::types::id::NodeName;
use dfs_core::types::position::{LeadershipId, LogPosition};
use serde::{Deserialize, Serialize};

/// Checks that the state has a position that another node knows to be committed.
///
/// Returns false if the state is an old copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfirmPosition {
    /// The node that knows the position: a storage node that got it from a leader, or a metadata
    /// node that applied the log up to it.
    pub witness: NodeName,
    /// The position. If it is from a storage node, the leader has checked its signature.
    pub position: LogPosition,
}

/// Records that the next log entry was written by `leadership`, one leader's time in office.
///
/// If the leadership has changed, saves the last log position of the previous one.
pub fn enter(tx: &mut Transaction<'_>, leadership: LeadershipId) {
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
    // Check the current leader's entries first, and then where an earlier leader's entries ended.
    if query::counters(view)?.history.position.covers(position) {
        return Ok(true);
    }
    Ok(LEADERSHIPS.get(view, position.leadership)?.is_some_and(|last| last.covers(position)))
}

/// Returns true if the state has another node's position. Otherwise marks the state as outdated.
///
/// This check must go through the log: a deposed leader also lacks its successor's positions, but
/// cannot commit an entry.
pub fn confirm(tx: &mut Transaction<'_>, command: &ConfirmPosition) -> Result<bool, MetadataError> {
    let is_known = has_position(&tx.state, command.position)?;
    if !is_known {
        tx.counters.history.outdated_by = Some(command.witness);
    }
    Ok(is_known)
}
