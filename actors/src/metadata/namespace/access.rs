//! Runs queries for their callers, and writes the commands that cause events.
//!
//! The state machine decides what is allowed, and which events a command causes.

use super::NamespaceServer;
use dfs_core::format::Behaviour;
use dfs_core::meta::{Access, Caller, LogCommand, MetadataError, Outcome, Proposal, RecordEvents, StateReader};
use dfs_core::refusal::Refusal;
use dfs_core::wire::Requirement;
use dfs_core::wire::metadata::{AddUser, Decision, Event, ListEntry, Once, SetAttributes, SetUpUser, is_acl};
use dfs_core::wire::request::NAMESPACE;
use futures_util::FutureExt;

impl NamespaceServer {
    /// Like [`RaftHandle::look_up`](dfs_engine::raft::RaftHandle::look_up), for a query of `caller`.
    pub(super) fn look_up<T: Send + 'static>(
        &self,
        caller: &Caller,
        query: impl Fn(&Access<'_>) -> Result<T, MetadataError> + Send + 'static,
    ) -> impl Future<Output = Result<T, Refusal>> {
        let caller = caller.clone();
        self.raft.look_up(move |view: &dyn StateReader| query(&Access::of(view, &caller)?))
    }

    /// Like [`RaftHandle::read`](dfs_engine::raft::RaftHandle::read), for a query of `caller`.
    pub(super) fn read<T: Send + 'static>(
        &self,
        caller: &Caller,
        query: impl FnOnce(&Access<'_>) -> Result<T, MetadataError> + Send + 'static,
    ) -> impl Future<Output = Result<T, Refusal>> {
        let caller = caller.clone();
        self.raft.read(move |view| query(&Access::of(view, &caller)?))
    }

    /// Refuses a request that only observers may send. Most of their replies come from actors, and not from the state.
    pub(super) async fn check_observer(&self, method: u8, caller: &Caller) -> Result<(), Refusal> {
        if caller.is_privileged() || NAMESPACE.requirement(method) != Some(Requirement::Observer) {
            return Ok(());
        }
        self.look_up(caller, |access| Ok(access.require_observer()?)).await
    }

    pub(super) async fn add_user(&self, request: Once<AddUser>, client: &Caller) -> Result<(), Refusal> {
        let checked = request.request.clone();
        self.look_up(client, move |access| access.check_home(&checked)).await?;
        self.record(client, request).await.map(drop)
    }

    pub(super) async fn set_up_user(&self, request: Once<SetUpUser>, client: &Caller) -> Result<(), Refusal> {
        let checked = request.request.user.clone();
        self.look_up(client, move |access| access.check_home(&checked)).await?;
        self.record(client, request).await.map(drop)
    }

    /// Sets attributes. Refuses an access control list at a format level that would store it without enforcing it.
    pub(super) async fn set_attributes(
        &self,
        request: Once<SetAttributes>,
        client: &Caller,
    ) -> Result<ListEntry, Refusal> {
        let (level, needed) = (self.raft.state().level, Behaviour::CommonFacts.level());
        if level < needed && request.request.extended.as_ref().is_some_and(|change| is_acl(&change.name)) {
            return Err(Refusal::LevelTooLow { needed, level });
        }
        self.raft.write_for(client, request).await
    }

    /// Writes a command that causes events.
    pub(super) fn record<C: LogCommand>(
        &self,
        client: &Caller,
        command: C,
    ) -> impl Future<Output = Result<C::Outcome, Refusal>> {
        self.record_proposal(client, command.into()).map(|outcome| C::outcome(outcome?).ok_or(Refusal::Internal))
    }

    async fn record_proposal(&self, client: &Caller, proposal: Proposal) -> Result<Outcome, Refusal> {
        if self.raft.state().level.has(Behaviour::EventsInApply) {
            return self.raft.write_proposal(client, proposal).await;
        }
        // Write in a separate task. Otherwise a caller could avoid the events with a short deadline.
        let (raft, events, client) = (self.raft.clone(), self.events.clone(), client.clone());
        let task = self.scope.spawn_request(async move {
            let (asked, caller) = (proposal.clone(), client.clone());
            let pending = raft.read(move |view| asked.pending_events(view, &caller)).await?;
            let outcome = raft.write_proposal(&client, proposal).await?;
            let decisions = pending.into_iter().flat_map(|pending| pending.decisions(&outcome));
            decisions.for_each(|decision| events.add(decision));
            Ok(outcome)
        });
        task.await.unwrap_or(Err(Refusal::Stopping))
    }

    /// Writes the event of a decision that is no command, and waits until it is committed.
    pub(super) async fn record_event(&self, decision: Decision) -> Result<(), Refusal> {
        self.raft
            .write(RecordEvents { events: vec![Event { at: self.endpoint.world().wall_clock.now(), decision }] })
            .await
    }
}
