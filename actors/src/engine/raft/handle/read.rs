//! Reads of the replicated state. Reads that wait at the same time share one confirmation of the leadership (read index,
//! section 6.4 of Ongaro's dissertation).

use super::{RaftHandle, StateView, not_leader};
use dfs_core::meta::MetadataError;
use dfs_core::refusal::Refusal;
use openraft::errors::{LinearizableReadError, RaftError};
use openraft::raft::ReadPolicy;
use openraft::raft::linearizable_read::LinearizerOption;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::timeout;

/// Maximum time that a read waits for a quorum, and for the state to include the latest entries.
const READ_WAIT: Duration = Duration::from_secs(1);

/// Confirms the leadership in rounds, one at a time.
#[derive(Default)]
pub(super) struct ReadRounds {
    /// Number of rounds that have begun.
    begun: AtomicU64,
    /// The number of the last round that has ended, from zero, and its result. Locked during a round.
    last: Mutex<Option<(u64, Result<(), Refusal>)>>,
}

impl ReadRounds {
    /// Returns the result of a round that began after this call. An earlier one may lack a write that the caller has seen.
    async fn share<F: Future<Output = Result<(), Refusal>>>(&self, round: impl FnOnce() -> F) -> Result<(), Refusal> {
        let next = self.begun.load(Ordering::SeqCst);
        let mut last = self.last.lock().await;
        if let Some((_, result)) = last.as_ref().filter(|(number, _)| *number >= next) {
            return result.clone();
        }
        let number = self.begun.fetch_add(1, Ordering::SeqCst);
        let result = round().await;
        *last = Some((number, result.clone()));
        result
    }
}

impl RaftHandle {
    /// Waits until [`RaftHandle::view`] includes every write that was acknowledged before this call. A quorum confirms
    /// that this metadata node is still the leader.
    ///
    /// # Errors
    /// [`Refusal::NotLeader`] if this node is not the leader. [`Refusal::Unavailable`] without a quorum.
    pub async fn read_index(&self) -> Result<(), Refusal> {
        self.check_leads(&self.0.states.borrow())?;
        self.0.reads.share(|| Box::pin(self.confirm_leadership())).await
    }

    async fn confirm_leadership(&self) -> Result<(), Refusal> {
        let policy = LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(READ_WAIT);
        match timeout(READ_WAIT, self.0.raft.ensure_linearizable(policy)).await {
            Err(_) => Err(Refusal::Unavailable),
            Ok(Ok(_)) => Ok(()),
            Ok(Err(RaftError::Fatal(_))) => Err(Refusal::Stopping),
            Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)))) => Err(not_leader(&forward)),
            Ok(Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)))) => Err(Refusal::Unavailable),
        }
    }

    /// Reads the replicated state linearizably: the state includes every write that was acknowledged before this call.
    ///
    /// # Errors
    /// The errors of [`RaftHandle::read_index`] and [`RaftHandle::read_local`].
    pub async fn read<T, E>(&self, read: impl FnOnce(&StateView) -> Result<T, E> + Send + 'static) -> Result<T, Refusal>
    where
        T: Send + 'static,
        E: Into<MetadataError> + Send + 'static,
    {
        self.read_index().await?;
        self.read_local(read).await
    }

    /// Reads the state of this metadata node, which may be older than the leader's.
    ///
    /// # Errors
    /// The refusal that `read` returns, [`Refusal::Internal`] if the state cannot be read, [`Refusal::Stopping`].
    pub async fn read_local<T, E>(
        &self,
        read: impl FnOnce(&StateView) -> Result<T, E> + Send + 'static,
    ) -> Result<T, Refusal>
    where
        T: Send + 'static,
        E: Into<MetadataError> + Send + 'static,
    {
        let view = self.view();
        match self.0.scope.blocking(move || read(&view).map_err(E::into)).await {
            Ok(Ok(value)) => Ok(value),
            Ok(Err(MetadataError::Refused(refusal))) => Err(refusal),
            Ok(Err(MetadataError::State(error))) => {
                tracing::error!(%error, "the replicated state cannot be read");
                Err(Refusal::Internal)
            }
            Err(_) => Err(Refusal::Stopping),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn reads_that_arrive_during_a_round_share_the_next_one() {
        let rounds = ReadRounds::default();
        let round = async || {
            tokio::task::yield_now().await;
            Ok(())
        };
        futures_util::future::try_join_all((0..20).map(|_| rounds.share(round))).await.unwrap();
        assert_eq!(rounds.begun.into_inner(), 2);
    }
}
