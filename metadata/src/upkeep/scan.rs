//! Stores the positions of the leader's [paced scans](crate::repair::scan), for the next leader.

use crate::repair::scan::ScanRecord;
use crate::state::{SCANS, Transaction};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::model::ScanKind;
use serde::{Deserialize, Serialize};

/// Replaces the stored record of one scan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordScan {
    /// The scan.
    pub kind: ScanKind,
    /// Its position.
    pub record: ScanRecord,
}

/// Executes [`RecordScan`].
pub fn record(tx: &mut Transaction<'_>, command: &RecordScan) -> Result<(), MetadataError> {
    tx.put(SCANS, command.kind as u32, &command.record);
    Ok(())
}

/// Returns the stored record of a scan, if it has one.
///
/// A recovery keeps the records: they describe the state that they were backed up with.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn stored_scan(
    view: &dyn StateReader,
    kind: ScanKind,
) -> Result<Option<ScanRecord>, StateError> {
    SCANS.get(view, kind as u32)
}
