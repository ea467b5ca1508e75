//! Converts the errors of snapshots and rollbacks into failures, with advice.

use crate::admin::rollback::IncompleteRollback;
use crate::files::error::ErrorKind;
use crate::files::snapshot::SnapshotError;
use crate::operator::failure::{Failure, FailureKind};

impl From<SnapshotError> for Failure {
    fn from(error: SnapshotError) -> Failure {
        match error {
            SnapshotError::Request(cause) => cause.into(),
            SnapshotError::CrossingLinks(_) => Failure::new(FailureKind::Refused, error).hint(
                "replace them by copies, or take the snapshot of a directory above all their names",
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
        Failure::new(kind, error).hint("remove what is in the way, and run the same command again")
    }
}
