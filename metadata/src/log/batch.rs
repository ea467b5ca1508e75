//! Applies several changes of a mount in one log entry.
//!
//! Each change runs as the entry that it would be alone, in a nested transaction. So it passes the
//! same checks and stores the same result, and a refusal undoes only that change.

use super::command::{Command, Outcome};
use super::entry::Entry;
use crate::cluster::request;
use crate::commit::checked::CheckedUpload;
use crate::delegation::{grant, lifetime};
use crate::state::{INODES, Transaction};
use crate::table::MetadataError;
use dfs_core::format::encoding;
use dfs_core::limit::{
    BATCH_CHANGES_MAX, BATCH_RESULTS_BYTES_MAX, BATCH_ROWS_MAX, REQUESTED_DIRECTORIES_MAX,
};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    BatchResult, BatchedChange, Change, ChangeBatch, ChangeResult, DelegationStep, RequestKey,
};
use dfs_core::types::id::InodeId;
use std::borrow::Cow;
use std::collections::BTreeSet;

/// A batch as it is in the log.
pub type CheckedBatch = ChangeBatch<CheckedUpload>;

impl Entry {
    /// Returns the entries that a batch's changes would be alone, or else this entry.
    ///
    /// [`Outcome::applied_parts`] says how many of them have taken effect.
    #[must_use]
    pub fn parts(&self) -> Vec<Cow<'_, Entry>> {
        let Command::CheckedBatch(batch) = &self.command else { return vec![Cow::Borrowed(self)] };
        batch.changes.iter().map(|change| Cow::Owned(self.part(change))).collect()
    }

    /// Returns the request keys of the entry's parts.
    pub(crate) fn request_keys(&self) -> Vec<RequestKey> {
        match &self.command {
            Command::CheckedBatch(batch) => batch.changes.iter().map(|change| change.key).collect(),
            _ => Vec::from_iter(self.request),
        }
    }

    fn part(&self, change: &BatchedChange<CheckedUpload>) -> Entry {
        let command = match change.change.clone() {
            Change::Commit(commit) => Command::CheckedCommit(*commit),
            Change::MakeDirectory { request, .. } => Command::MakeDirectory(request),
            Change::DeleteFile(request) => Command::DeleteFile(request),
            Change::RemoveDirectory(request) => Command::RemoveDirectory(request),
            Change::MoveName(request) => Command::MoveName(request),
            Change::SetAttributes(request) => Command::SetAttributes(request),
        };
        Entry { caller: self.caller.clone(), request: Some(change.key), command, ..*self }
    }
}

impl Outcome {
    /// Returns how many of the entry's leading [parts](Entry::parts) have taken effect.
    #[must_use]
    pub fn applied_parts(&self) -> usize {
        if let Outcome::CheckedBatch(batch) = self { batch.results.len() } else { 1 }
    }

    fn into_change_result(self) -> Option<ChangeResult> {
        Some(match self {
            Outcome::CheckedCommit(committed) => ChangeResult::Commit(committed),
            Outcome::MakeDirectory(directory) => ChangeResult::MakeDirectory(directory),
            Outcome::DeleteFile(file) => ChangeResult::DeleteFile(file),
            Outcome::RemoveDirectory(()) => ChangeResult::RemoveDirectory,
            Outcome::MoveName(name) => ChangeResult::MoveName(name),
            Outcome::SetAttributes(entry) => ChangeResult::SetAttributes(entry),
            _ => return None,
        })
    }
}

/// Executes the batch of `entry`: first its changes, and then its step.
pub(super) fn execute(
    tx: &mut Transaction<'_>,
    batch: &CheckedBatch,
    entry: &Entry,
) -> Result<BatchResult, MetadataError> {
    let mount = entry.mount.ok_or(Refusal::Malformed)?;
    let requested_directories: &[InodeId] = match &batch.delegation {
        DelegationStep::Extend(request) => &request.directories,
        DelegationStep::Keep | DelegationStep::Return(_) => &[],
    };
    if batch.changes.len() > BATCH_CHANGES_MAX
        || requested_directories.len() > REQUESTED_DIRECTORIES_MAX
    {
        return Err(Refusal::Malformed.into());
    }

    let mut reply = apply_changes(tx, batch, entry)?;
    let new_directories: Vec<_> = reply.results.iter().filter_map(made_directory).collect();

    if reply.results.len() == batch.changes.len() {
        match &batch.delegation {
            DelegationStep::Keep => {}
            DelegationStep::Extend(request) => {
                let time = batch.changes.iter().map(|change| change.key.time).min();
                grant::extend(tx, mount, request, time.unwrap_or_default())?;

                // The parents of these directories may have been delegated only now.
                for &directory in &new_directories {
                    grant::inherit(tx, directory)?;
                }
            }
            DelegationStep::Return(id) => {
                if lifetime::of_sender(tx)?.is_some_and(|(own_id, _)| own_id == *id) {
                    lifetime::end(tx, *id)?;
                }
            }
        }
    }

    let mut candidates = BTreeSet::from_iter(new_directories);
    candidates.extend(requested_directories);
    reply.grant = grant::describe(tx, &candidates)?;
    Ok(reply)
}

/// Applies changes until one is refused, or until the entry or its reply is full.
fn apply_changes(
    tx: &mut Transaction<'_>,
    batch: &CheckedBatch,
    entry: &Entry,
) -> Result<BatchResult, MetadataError> {
    let mut reply = BatchResult { results: Vec::new(), refusal: None, grant: None };
    let mut result_bytes = 0;
    let mut written_rows = 0;

    for change in &batch.changes {
        if result_bytes >= BATCH_RESULTS_BYTES_MAX || written_rows >= BATCH_ROWS_MAX {
            break;
        }

        let mut nested_tx = tx.nested();
        let result = apply_change(&mut nested_tx, change, entry);
        let result = match result.map_err(|error| entry.conceal_error(&tx.state, error)) {
            Ok(result) => result,
            Err(MetadataError::Refused(refusal)) => {
                reply.refusal = Some(refusal);
                break;
            }
            Err(error) => return Err(error),
        };

        let counters = nested_tx.counters.clone();
        let rows = nested_tx.into_changes();
        written_rows += rows.len();
        tx.counters = counters;
        tx.state.extend(rows);

        result_bytes += encoding::size(&result);
        reply.results.push(result);
    }
    Ok(reply)
}

/// Applies one change in a transaction of its own.
fn apply_change(
    tx: &mut Transaction<'_>,
    change: &BatchedChange<CheckedUpload>,
    entry: &Entry,
) -> Result<ChangeResult, MetadataError> {
    // Expire results for each change, or batches would add them faster than entries remove them.
    request::expire(tx)?;

    tx.request.fence = change.fence;
    if let Change::MakeDirectory { id, .. } = change.change {
        tx.request.directory_id = id;
    }
    let outcome = entry.part(change).execute(tx)?;
    let result = outcome.into_change_result().expect("a command has its own type of outcome");

    // A retry inherits nothing, because others may have used the directory since.
    if let Some(directory) = made_directory(&result)
        && !INODES.contains(tx.state.base(), directory)?
    {
        grant::inherit(tx, directory)?;
    }
    Ok(result)
}

fn made_directory(result: &ChangeResult) -> Option<InodeId> {
    if let ChangeResult::MakeDirectory(directory) = result { Some(directory.inode) } else { None }
}
