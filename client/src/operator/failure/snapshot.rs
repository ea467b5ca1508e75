//! Converts the errors of snapshots and rollbacks into failures, with advice.

use crate::admin::rollback::IncompleteRollback;
use crate::files::error::ErrorKind;
use crate::files::tree::snapshot::SnapshotError;
use crate::operator::failure::{Failure, FailureKind};
use dfs_core::advice;
use dfs_core::types::advice::Advice;
use dfs_core::wire::metadata::SnapshotRefusal;

/// The advice for a restore whose undo snapshot was refused.
fn without_undo() -> Advice {
    advice!(
        "nothing was changed; {:#} restores a copy, and {:#} restores in place and keeps the \
         replaced files only in the trash",
        "--to NAME",
        "--no-undo"
    )
}

impl From<SnapshotError> for Failure {
    fn from(error: SnapshotError) -> Failure {
        match error {
            SnapshotError::Request(cause) => cause.into(),
            SnapshotError::NoUndo(SnapshotRefusal::NotSnapshotter) => {
                Failure::new(FailureKind::Denied, error).hint(without_undo())
            }
            SnapshotError::NoUndo(_) => Failure::refused(error).hint(without_undo()),
            SnapshotError::CrossingLinks(_) => Failure::refused(error).hint(
                "replace them with copies, or snapshot a directory that contains all their names",
            ),
        }
    }
}

impl From<IncompleteRollback> for Failure {
    fn from(error: IncompleteRollback) -> Failure {
        let kind = if error.cause.kind() == ErrorKind::Denied {
            FailureKind::Denied
        } else {
            FailureKind::Refused
        };
        let failure = Failure::new(kind, &error);

        // Renaming does not help against a full quota or missing permissions.
        if matches!(error.cause.kind(), ErrorKind::Quota | ErrorKind::Denied) {
            return Failure { hint: Failure::from(*error.cause).hint, ..failure };
        }
        failure.hint("rename whatever is in the way, and run the same command again")
    }
}
