//! Writes whose results are not known yet.
//!
//! A client repeats a request if it loses the connection. The retry waits for the entry that is already in the log, and
//! writes no other one.

use super::RaftHandle;
use super::handle::refusal;
use super::state_machine::StateMachine;
use super::types::{Applied, TypeConfig};
use dfs_core::checksum::Digest;
use dfs_core::limit::METADATA_REQUESTS_MAX;
use dfs_core::meta::{Entry, Outcome};
use dfs_core::refusal::Refusal;
use dfs_transport::lock::Mutex;
use futures_util::StreamExt;
use openraft::errors::RaftError;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// Interval at which a caller that waits for a write checks that this metadata node still leads with a quorum.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum time that a caller waits while no entry is applied. The write may still be applied later.
const STANDSTILL_MAX: Duration = Duration::from_secs(10);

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
pub(super) async fn propose(raft: openraft::Raft<TypeConfig, StateMachine>, writes: Vec<(Entry, WriteEnd)>) {
    let (entries, ends): (Vec<Entry>, Vec<WriteEnd>) = writes.into_iter().unzip();
    let Ok(mut results) = raft.client_write_many(entries).await else { return };
    for end in ends {
        let Some(Ok(written)) = results.next().await else { return };
        if written.is_ok() {
            end.writes.0.lock().committed_at = Some(Instant::now());
        }
        let result = written.map_or_else(|error| Err(refusal(&RaftError::APIError(error))), |written| written.response);
        end.result.send_replace(Some(result));
    }
}

impl Drop for WriteEnd {
    fn drop(&mut self) {
        self.writes.0.lock().writes.remove(&self.request);
    }
}

impl RaftHandle {
    /// Waits for the result of a write for as long as this metadata node leads with a quorum and applies entries.
    pub(super) async fn result_of(&self, mut write: PendingWrite) -> Result<Outcome, Refusal> {
        let mut progress: Option<(u64, Instant)> = None;
        loop {
            match timeout(CHECK_INTERVAL, write.wait_for(Option::is_some)).await {
                Ok(Ok(result)) => return result.clone().unwrap_or(Err(Refusal::Internal)),
                Ok(Err(_)) => return Err(Refusal::Stopping),
                Err(_) => self.check_leadership()?,
            }
            let applied = self.state().applied;
            match progress {
                Some((last, since)) if last == applied => {
                    if since.elapsed() >= STANDSTILL_MAX {
                        return Err(Refusal::Unavailable);
                    }
                }
                _ => progress = Some((applied, Instant::now())),
            }
        }
    }
}
