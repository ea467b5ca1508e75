//! Runs queries with the caller's rights, and writes commands that produce events.
//!
//! The state machine decides what is allowed, and which events a command causes.

use super::NamespaceServer;
use dfs_core::format::Behaviour;
use dfs_core::meta::{
    Access, Caller, LogCommand, MetadataError, Outcome, Proposal, RecordEvents, StateReader,
};
use dfs_core::refusal::Refusal;
use dfs_core::wire::Requirement;
use dfs_core::wire::metadata::{
    AddUser, Decision, Event, ListEntry, Once, SetAttributes, SetUpUser, is_acl,
};
use dfs_core::wire::request::NAMESPACE;
use futures_util::FutureExt;

impl NamespaceServer {
    /// Runs a short, linearizable query with `caller`'s rights.
    ///
    /// The query runs a second time if a record that it needs is not cached in memory.
    pub(super) fn look_up<T: Send + 'static>(
        &self,
        caller: &Caller,
        query: impl Fn(&Access<'_>) -> Result<T, MetadataError> + Send + 'static,
    ) -> impl Future<Output = Result<T, Refusal>> {
        let caller = caller.clone();
        self.raft.look_up(move |view: &dyn StateReader| query(&Access::of(view, &caller)?))
    }

    /// Runs a linearizable query with `caller`'s rights. The query may read many records.
    pub(super) fn read<T: Send + 'static>(
        &self,
        caller: &Caller,
        query: impl FnOnce(&Access<'_>) -> Result<T, MetadataError> + Send + 'static,
    ) -> impl Future<Output = Result<T, Refusal>> {
        let caller = caller.clone();
        self.raft.read(move |view| query(&Access::of(view, &caller)?))
    }

    /// If `method` is for observers only, checks that the caller may see the cluster's state.
    ///
    /// The check is here because actors answer most of these requests without asking the state
    /// machine.
    pub(super) async fn check_observer(&self, method: u8, caller: &Caller) -> Result<(), Refusal> {
        if caller.is_privileged() || NAMESPACE.requirement(method) != Some(Requirement::Observer) {
            return Ok(());
        }
        self.look_up(caller, |access| Ok(access.require_observer()?)).await
    }

    /// Adds a user, unless someone else already has a grant that covers the user's home directory.
    pub(super) async fn add_user(
        &self,
        request: Once<AddUser>,
        client: &Caller,
    ) -> Result<(), Refusal> {
        let new_user = request.request.clone();
        self.look_up(client, move |access| access.check_home(&new_user)).await?;
        self.record(client, request).await.map(drop)
    }

    /// Sets up a new user, unless someone else already has a grant that covers the home directory.
    pub(super) async fn set_up_user(
        &self,
        request: Once<SetUpUser>,
        client: &Caller,
    ) -> Result<(), Refusal> {
        let new_user = request.request.user.clone();
        self.look_up(client, move |access| access.check_home(&new_user)).await?;
        self.record(client, request).await.map(drop)
    }

    /// Sets the attributes of a file or directory.
    ///
    /// Refuses an access control list if the format level would store it without enforcing it.
    pub(super) async fn set_attributes(
        &self,
        request: Once<SetAttributes>,
        client: &Caller,
    ) -> Result<ListEntry, Refusal> {
        let level = self.raft.state().level;
        // Access control lists are enforced from the format level that introduced `CommonFacts`.
        let needed = Behaviour::CommonFacts.level();
        let changes_acl =
            request.request.extended.as_ref().is_some_and(|change| is_acl(&change.name));
        if changes_acl && level < needed {
            return Err(Refusal::LevelTooLow { needed, level });
        }

        self.raft.write_for(client, request).await
    }

    /// Writes a command to the Raft log, and records the events that it produces.
    pub(super) fn record<C: LogCommand>(
        &self,
        client: &Caller,
        command: C,
    ) -> impl Future<Output = Result<C::Outcome, Refusal>> {
        self.record_proposal(client, command.into())
            .map(|outcome| C::outcome(outcome?).ok_or(Refusal::Internal))
    }

    /// Writes a proposal to the Raft log, and ensures that its events reach the operators' event
    /// log.
    ///
    /// At newer format levels, the state machine records the events itself.
    async fn record_proposal(
        &self,
        client: &Caller,
        proposal: Proposal,
    ) -> Result<Outcome, Refusal> {
        if self.raft.state().level.has(Behaviour::EventsInApply) {
            return self.raft.write_proposal(client, proposal).await;
        }

        // At older format levels, the leader adds the events after the write. Do both in a separate
        // task, so that a caller cannot suppress the events by setting a short deadline.
        let raft = self.raft.clone();
        let events = self.events.clone();
        let client = client.clone();
        let task = self.scope.spawn_request(async move {
            // Work out the events before the write, which changes the state that they describe.
            let preview = proposal.clone();
            let caller = client.clone();
            let pending = raft.read(move |view| preview.pending_events(view, &caller)).await?;

            let outcome = raft.write_proposal(&client, proposal).await?;
            for decision in pending.into_iter().flat_map(|pending| pending.decisions(&outcome)) {
                events.add(decision);
            }
            Ok(outcome)
        });

        task.await.unwrap_or(Err(Refusal::Stopping))
    }

    /// Writes an event that does not belong to a command, and waits until it is committed.
    pub(super) async fn record_event(&self, decision: Decision) -> Result<(), Refusal> {
        let event = Event { at: self.endpoint.world().wall_clock.now(), decision };
        self.raft.write(RecordEvents { events: vec![event] }).await
    }
}
