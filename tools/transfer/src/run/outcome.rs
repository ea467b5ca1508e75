//! Reports the result for each path, and remembers what it means for the rest of the run.

use super::Run;
use crate::entry::parent;
use crate::observer::{Event, Outcome, PathResult, Transferred};
use dfs_client::InodeId;
use dfs_client::failure::{Failure, FailureKind};
use dfs_core::types::name::NameBytes;

impl Run<'_> {
    /// Returns the result for a path that was deleted from the source after the scan.
    ///
    /// A mirror has an outcome for this. Other transfers report `failure`.
    pub(super) fn vanished(&self, failure: Failure) -> Result<Outcome, Failure> {
        if self.transfer.options.is_mirror() { Ok(Outcome::Vanished) } else { Err(failure) }
    }

    /// Reports the result for a path that has no inode or size to show, such as a directory.
    pub(super) fn record(
        &self,
        path: &NameBytes,
        result: Result<Outcome, Failure>,
    ) -> Result<(), Failure> {
        self.report(path, None, None, &result.map(Transferred::from))
    }

    /// Reports the result for a path. Fails if a cluster is unavailable, which ends the run.
    pub(super) fn report(
        &self,
        path: &NameBytes,
        id: Option<InodeId>,
        bytes: Option<u64>,
        result: &Result<Transferred, Failure>,
    ) -> Result<(), Failure> {
        // Remember a changed parent directory, so that its attributes are restored later.
        let changes_parent = match result {
            Ok(transferred) if transferred.outcome != Outcome::Vanished => {
                matches!(
                    transferred.outcome,
                    Outcome::Copied | Outcome::Linked | Outcome::Created | Outcome::Deleted
                )
            }
            // Even a failed attempt at a file may have changed the permissions and the mtime of its
            // directory. Only attempts to copy a file have `bytes`.
            _ => bytes.is_some(),
        };
        if changes_parent {
            self.changed.borrow_mut().insert(parent(path).into());
        }

        if matches!(result, Err(_) | Ok(Transferred { outcome: Outcome::Vanished, .. })) {
            self.is_incomplete.set(true);
        }
        self.transfer.observer.report(Event::Done(PathResult { path, id, bytes, result }));

        match result {
            Err(failure) if failure.kind == FailureKind::Unavailable => Err(failure.clone()),
            _ => Ok(()),
        }
    }
}
