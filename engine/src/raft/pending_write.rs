//! Writes whose results are not known yet.
//!
//! A client retries a request if it loses the connection. The retry waits for the entry that is
//! already in the log, instead of appending a second one.

use super::local_member::refusal;
use super::state_machine::StateMachine;
use super::types::{Applied, TypeConfig};
use crate::audit::AuditedChange;
use dfs_core::limit::{METADATA_REQUESTS_MAX, WAITING_REQUESTS_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::checksum::Digest;
use dfs_metadata::Entry;
use dfs_transport::lock::Mutex;
use futures_util::StreamExt;
use openraft::errors::RaftError;
use openraft::raft::WriteOption;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// An entry that waits to be appended to the log.
pub(super) struct QueuedWrite {
    pub(super) entry: Entry,
    /// The record for the audit log. It is stored with the write, so that it is logged even if the
    /// caller stops waiting.
    pub(super) audited: Option<AuditedChange>,
    pub(super) sender: ResultSender,
}

/// Receives the result of a write.
pub(super) type PendingWrite = watch::Receiver<Option<Result<Applied, Refusal>>>;

/// All writes that wait for their results, by the digest of their request.
#[derive(Clone, Default)]
pub(super) struct PendingWrites(Arc<Mutex<WriteTable>>);

#[derive(Default)]
struct WriteTable {
    writes: BTreeMap<Digest, PendingWrite>,
    /// When an entry was last committed.
    committed_at: Option<Instant>,
}

/// Sends a write's result to all callers that wait for it.
///
/// If this is dropped without a result, they get [`Refusal::Stopping`].
pub(super) struct ResultSender {
    request: Digest,
    result: watch::Sender<Option<Result<Applied, Refusal>>>,
    writes: PendingWrites,
}

impl PendingWrites {
    /// Returns the pending write for this request, and registers one if there is none.
    ///
    /// For a new write, also returns a [`ResultSender`]. The caller must then propose the entry and
    /// send its result.
    ///
    /// # Errors
    /// [`Refusal::Overloaded`] if too many writes are pending.
    pub(super) fn join(
        &self,
        request: Digest,
    ) -> Result<(PendingWrite, Option<ResultSender>), Refusal> {
        let table = &mut *self.0.lock();
        if let Some(write) = table.writes.get(&request) {
            return Ok((write.clone(), None));
        }
        if table.writes.len() >= METADATA_REQUESTS_MAX + WAITING_REQUESTS_MAX {
            return Err(Refusal::Overloaded);
        }

        let (result, write) = watch::channel(None);
        table.writes.insert(request, write.clone());
        Ok((write, Some(ResultSender { request, result, writes: self.clone() })))
    }

    /// Returns true if a quorum has committed an entry of this leader within the last `time`.
    pub(super) fn has_committed_within(&self, time: Duration) -> bool {
        self.0.lock().committed_at.is_some_and(|at| at.elapsed() < time)
    }
}

/// Appends the writes' entries to the log as one batch, and reports each write's result.
pub(super) async fn propose(
    raft: openraft::Raft<TypeConfig, StateMachine>,
    writes: Vec<QueuedWrite>,
) {
    let (entries, waiters): (Vec<Entry>, Vec<_>) =
        writes.into_iter().map(|write| (write.entry, (write.sender, write.audited))).unzip();
    // An early return drops the remaining senders, so their callers get `Refusal::Stopping`.
    let Ok(mut results) = raft.client_write_many(entries, WriteOption::default()).await else {
        return;
    };

    for (sender, audited_change) in waiters {
        let Some(Ok(outcome)) = results.next().await else { return };
        let result = match outcome {
            Ok(commit) => {
                // A commit shows that this leader still has a quorum, so remember its time.
                sender.writes.0.lock().committed_at = Some(Instant::now());
                Ok(commit.response)
            }
            Err(error) => Err(refusal(&RaftError::APIError(error))),
        };

        if let Ok(Applied { result: Ok(outcome), .. }) = &result
            && let Some(change) = audited_change
        {
            change.record(outcome);
        }

        // Unregister first, so that a caller who repeats a refused write starts a new one.
        let callers = sender.result.clone();
        drop(sender);
        callers.send_replace(Some(result));
    }
}

impl Drop for ResultSender {
    /// Removes the request from the table of pending writes, so that a retry starts a new write.
    fn drop(&mut self) {
        self.writes.0.lock().writes.remove(&self.request);
    }
}
