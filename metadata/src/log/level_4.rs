//! The leader's checks while `apply` runs at format level 4, and so allows more than current rights do.

use super::batch::CheckedBatch;
use super::command::Command;
use crate::access::Access;
use crate::commit::checked::CheckedCommit;
use crate::inode::version;
use crate::table::MetadataError;
use dfs_core::model::{Change, CommitMode, CommitTarget, ObjectLock};

/// Returns true if level 4 may allow the command without the rights for it.
pub(super) fn is_laxer(command: &Command) -> bool {
    let reuses_bytes =
        |commit: &CheckedCommit| commit.base.is_some() && commit.mode != CommitMode::Merge;
    match command {
        Command::CheckedCommit(commit) => {
            reuses_bytes(commit)
                || match &commit.target {
                    CommitTarget::Object(new) => {
                        new.properties.lock != ObjectLock::default() || new.condition.tests_etag()
                    }
                    CommitTarget::Part(_) => true,
                    _ => false,
                }
        }
        Command::CheckedBatch(batch) => batch
            .changes
            .iter()
            .any(|change| matches!(&change.change, Change::Commit(commit) if reuses_bytes(commit))),
        Command::DeleteObjects(request) => request
            .objects
            .iter()
            .any(|object| object.version.is_some() || object.condition.tests_etag()),
        Command::MakeLink(_)
        | Command::ApplyClass(_)
        | Command::ChangeObject(_)
        | Command::CreateMultipart(_)
        | Command::CompleteMultipart(_)
        | Command::AbortMultipart(_) => true,
        _ => false,
    }
}

/// Refuses a batch that copies an existing revision which its caller may not read.
pub(super) fn check_batch(access: &Access<'_>, batch: &CheckedBatch) -> Result<(), MetadataError> {
    for change in &batch.changes {
        // An earlier change of the batch may create the revision.
        if let Change::Commit(commit) = &change.change
            && let Some(base) = commit.base
            && version::find(access.view, None, base)?.is_some()
        {
            access.may_reuse(commit, base)?;
        }
    }
    Ok(())
}
