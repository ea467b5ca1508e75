//! Reads the leader's state and proposes changes, for all servers alike.
//!
//! The state machine decides what is allowed, and which events a command causes.

use dfs_core::format::FormatLevel;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::time::WallTime;
use dfs_core::wire::metadata::{Decision, Event, Once, RequestKey};
use dfs_engine::raft::{RaftHandle, StateView};
use dfs_metadata::level_4::GrantingRequest;
use dfs_metadata::{
    self as meta, Access, Caller, LogCommand, MetadataError, RecordEvents, StateReader,
};
use dfs_transport::world::WallClock;
use std::sync::Arc;

/// One request's access to the replicated state.
pub struct LeaderHandle {
    /// Waits for those holders of leases who could contradict the request's reply.
    pub(super) raft: RaftHandle,
    pub(super) wall_clock: Arc<dyn WallClock>,
}

impl LeaderHandle {
    /// Returns the time that most metadata nodes have reached, or else this node's own time.
    pub(super) fn now(&self) -> WallTime {
        self.raft.wall_time().unwrap_or_else(|_| self.wall_clock.now())
    }

    /// Runs a short, linearizable query with `caller`'s rights.
    ///
    /// The query runs a second time if a record that it needs is not cached in memory.
    pub(super) fn look_up<T: Send + 'static>(
        &self,
        caller: &Caller,
        query: impl Fn(&Access<'_>) -> Result<T, MetadataError> + Clone + Send + 'static,
    ) -> impl Future<Output = Result<T, Refusal>> {
        let caller = caller.clone();
        self.raft.look_up(move |view: &dyn StateReader| query(&Access::of(view, &caller)?))
    }

    /// Runs a linearizable query with `caller`'s rights. The query may read many records.
    pub(super) fn read<T: Send + 'static>(
        &self,
        caller: &Caller,
        query: impl FnOnce(&Access<'_>) -> Result<T, MetadataError> + Clone + Send + 'static,
    ) -> impl Future<Output = Result<T, Refusal>> {
        let caller = caller.clone();
        self.raft.read(move |view| query(&Access::of(view, &caller)?))
    }

    /// Runs `read` on the leader's local state. Fails if this node is not the leader.
    ///
    /// A failed read is retried as a linearizable read, because a new leader may not have applied
    /// the latest log entries yet.
    pub(super) async fn read_on_leader<T: Send + 'static>(
        &self,
        read: impl Fn(&StateView) -> Result<T, MetadataError> + Clone + Send + 'static,
    ) -> Result<T, Refusal> {
        if !self.raft.is_leader() {
            return Err(Refusal::NotLeader { leader: self.raft.leadership().leader });
        }

        // Only a refusal depends on deferred changes, because the commit checks its target again.
        let raft = self.raft.clone().ignoring_delegations();
        match raft.read_unconfirmed(read.clone()).await {
            Ok(value) => Ok(value),
            Err(_) => self.raft.read(read).await,
        }
    }

    /// Checks that the metadata has space for new records, unless the request was already executed.
    pub(super) async fn check_space_for(&self, key: RequestKey) -> Result<(), Refusal> {
        let Err(refusal) = self.raft.check_space().await else { return Ok(()) };
        let was_executed = self.raft.look_up(move |view| meta::was_executed(view, key)).await?;
        was_executed.ok_or(refusal)
    }

    /// Writes a request that adds records, if the metadata has free space for them.
    pub(super) async fn write_if_space<R>(
        &self,
        request: Once<R>,
        client: &Caller,
    ) -> Result<<Once<R> as LogCommand>::Outcome, Refusal>
    where
        Once<R>: LogCommand,
    {
        self.check_space_for(request.key).await?;
        self.raft.write_for(client, request).await
    }

    /// Removes the rights that a request would give although its author has not named them.
    ///
    /// `sender` is the newest level of the sender's build.
    pub(super) async fn narrow<R: GrantingRequest + Clone + Send + Sync + 'static>(
        &self,
        once: Once<R>,
        sender: FormatLevel,
    ) -> Result<Once<R>, Refusal> {
        if !once.request.may_be_too_broad(sender) {
            return Ok(once);
        }

        let Once { key, request } = once;
        let request = self.raft.look_up(move |view| request.clone().narrowed(view)).await?;
        Ok(key.of(request))
    }

    /// Writes an event that does not belong to a command, and waits until it is committed.
    pub(super) async fn record_event(&self, decision: Decision) -> Result<(), Refusal> {
        let event = Event { at: self.now(), decision };
        self.raft.write(RecordEvents { events: vec![event] }).await
    }
}
