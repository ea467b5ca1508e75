//! Writes whose results are not known yet.
//!
//! A client repeats a request if it loses the connection. The retry waits for the entry that is already in the log, and
//! writes no other one.

use super::local_member::refusal;
use super::state_machine::StateMachine;
use super::types::{Applied, TypeConfig};
use crate::audit::AuditedChange;
use dfs_core::checksum::Digest;
use dfs_core::limit::METADATA_REQUESTS_MAX;
use dfs_core::meta::Entry;
use dfs_core::refusal::Refusal;
use dfs_transport::lock::Mutex;
use futures_util::StreamExt;
use openraft::errors::RaftError;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// An entry that waits to be appended to the log.
pub(super) struct QueuedWrite {
    pub(super) entry: Entry,
    /// It is recorded with the result, because the caller can stop waiting.
    pub(super) audited: Option<AuditedChange>,
    pub(super) end: WriteEnd,
}

/// Receives the result of a write.
pub(super) type PendingWrite = watch::Receiver<Option<Applied>>;

/// All writes that wait for their results, by the digest of their request.
#[derive(Clone, Default)]
pub(super) struct PendingWrites(Arc<Mutex<WriteTable>>);

#[derive(Default)]
struct WriteTable {
    writes: BTreeMap<Digest, PendingWrite>,
    /// When an entry was last committed.
    committed_at: Option<Instant>,
}

/// Sends the result of a write to all who wait for it. If this is dropped without a result, they get
/// [`Refusal::Stopping`].
pub(super) struct WriteEnd {
    request: Digest,
    result: watch::Sender<Option<Applied>>,
    writes: PendingWrites,
}

impl PendingWrites {
    /// Returns the pending write of this request. If there is none, adds one, and also returns a [`WriteEnd`]: the
    /// caller must then write the entry and report its result there. Fails if too many writes are pending.
    pub(super) fn join(&self, request: Digest) -> Result<(PendingWrite, Option<WriteEnd>), Refusal> {
        let table = &mut *self.0.lock();
        if let Some(write) = table.writes.get(&request) {
            return Ok((write.clone(), None));
        }
        if table.writes.len() >= METADATA_REQUESTS_MAX {
            return Err(Refusal::Overloaded);
        }
        let (result, write) = watch::channel(None);
        table.writes.insert(request, write.clone());
        Ok((write, Some(WriteEnd { request, result, writes: self.clone() })))
    }

    /// Returns true if a quorum has committed an entry of this leader within the last `time`.
    pub(super) fn has_committed_within(&self, time: Duration) -> bool {
        self.0.lock().committed_at.is_some_and(|at| at.elapsed() < time)
    }
}

/// Appends entries to the log together, and ends their writes with the results.
pub(super) async fn propose(raft: openraft::Raft<TypeConfig, StateMachine>, writes: Vec<QueuedWrite>) {
    let (entries, ends): (Vec<Entry>, Vec<_>) = writes.into_iter().map(|it| (it.entry, (it.end, it.audited))).unzip();
    let Ok(mut results) = raft.client_write_many(entries).await else { return };
    for (end, audited) in ends {
        let Some(Ok(written)) = results.next().await else { return };
        if written.is_ok() {
            end.writes.0.lock().committed_at = Some(Instant::now());
        }
        let result = written.map_or_else(|error| Err(refusal(&RaftError::APIError(error))), |written| written.response);
        audited.filter(|_| result.is_ok()).into_iter().for_each(AuditedChange::record);
        end.result.send_replace(Some(result));
    }
}

impl Drop for WriteEnd {
    fn drop(&mut self) {
        self.writes.0.lock().writes.remove(&self.request);
    }
}
