//! The file that marks a recovery as in progress. A node with this file does not start.

use super::{RecoverRaft, RecoveryError};
use crate::disk::{Disk, if_exists};
use crate::raft::{DIRECTORY, open_directory};
use std::io::{self, IoSlice};

/// A file that exists while a recovery is in progress, and after one was interrupted.
const MARKER: &str = "raft/recovering";
/// The marker's content if the recovery continues with the node's own metadata.
pub(super) const OWN: u8 = b'O';
/// The marker's content if the recovery restores a backup.
pub(super) const RESTORE: u8 = b'R';

/// Returns true if a recovery was interrupted.
pub fn is_interrupted(disk: &dyn Disk) -> io::Result<bool> {
    Ok(read_marker(disk)?.is_some())
}

/// Returns the kind of the interrupted recovery ([`OWN`] or [`RESTORE`]), or `None` if there is
/// none.
pub(super) fn read_marker(disk: &dyn Disk) -> io::Result<Option<u8>> {
    let Some(file) = if_exists(disk.open(MARKER))? else { return Ok(None) };

    // An empty marker file counts as `OWN`.
    let mut kind = [OWN];
    file.read_at(0, &mut kind)?;
    Ok(Some(kind[0]))
}

impl RecoverRaft<'_> {
    /// Durably creates the file that marks a recovery as in progress.
    ///
    /// It contains `kind` ([`OWN`] or [`RESTORE`]), so that the next recovery can clean up if this
    /// one is interrupted.
    pub(super) async fn write_marker(&self, kind: u8) -> Result<(), RecoveryError> {
        let disk = self.disk.clone();
        self.blocking(move || {
            open_directory(&*disk)?;
            let file = disk.open_or_create(MARKER)?;
            file.write_at(0, &[IoSlice::new(&[kind])])?;
            file.sync_data()?;
            Ok(disk.sync_directory(DIRECTORY)?)
        })
        .await
    }

    /// Removes the file that marks a recovery as in progress, so that the node can start again.
    pub(super) async fn remove_marker(&self) -> Result<(), RecoveryError> {
        let disk = self.disk.clone();
        self.blocking(move || {
            disk.remove(MARKER)?;
            Ok(disk.sync_directory(DIRECTORY)?)
        })
        .await
    }
}
