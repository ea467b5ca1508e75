//! Runs queries for their callers, and serves the changes of users, grants, quotas and redundancy.
//!
//! The state machine decides what is allowed. This module adds an event with the name of the caller for each change.

use super::NamespaceArguments;
use dfs_core::meta::{Access, Caller, LogCommand, MetadataError, StateReader};
use dfs_core::refusal::Refusal;
use dfs_core::wire::Requirement;
use dfs_core::wire::metadata::{
    AddUser, ChangeGrant, ChangedGrant, ChangedQuota, ChangedReplication, Decision, EventPlace, Once, Quota,
    RemoveUser, Replication, SetMembership, SetQuota, SetReplication,
};
use dfs_core::wire::request::NAMESPACE;

impl NamespaceArguments {
    /// Like [`RaftHandle::look_up`](dfs_engine::raft::RaftHandle::look_up), for a query of `caller`.
    pub(super) async fn look_up<T: Send + 'static>(
        &self,
        caller: &Caller,
        query: impl Fn(&Access<'_>) -> Result<T, MetadataError> + Send + 'static,
    ) -> Result<T, Refusal> {
        let caller = caller.clone();
        self.raft.look_up(move |view: &dyn StateReader| query(&Access::of(view, &caller)?)).await
    }

    /// Like [`RaftHandle::read`](dfs_engine::raft::RaftHandle::read), for a query of `caller`.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        caller: &Caller,
        query: impl FnOnce(&Access<'_>) -> Result<T, MetadataError> + Send + 'static,
    ) -> Result<T, Refusal> {
        let caller = caller.clone();
        self.raft.read(move |view| query(&Access::of(view, &caller)?)).await
    }

    /// Refuses a request that only observers may send. Most of their replies come from actors, and not from the state.
    pub(super) async fn check_observer(&self, method: u8, caller: &Caller) -> Result<(), Refusal> {
        if caller.is_privileged() || NAMESPACE.requirement(method) != Some(Requirement::Observer) {
            return Ok(());
        }
        self.look_up(caller, |access| Ok(access.require_observer()?)).await
    }

    pub(super) async fn add_user(&self, request: Once<AddUser>, client: &Caller) -> Result<(), Refusal> {
        let AddUser { name: user, home } = request.request.clone();
        let decisions = |by, place: &Option<EventPlace>| {
            vec![Decision::UserAdded { by, user, home: place.clone().zip(home.map(|home| home.quota)) }]
        };
        self.record(client, request, decisions).await.map(drop)
    }

    pub(super) async fn remove_user(&self, request: Once<RemoveUser>, client: &Caller) -> Result<(), Refusal> {
        let user = request.request.name.clone();
        self.record(client, request, |by, ()| vec![Decision::UserRemoved { by, user }]).await
    }

    pub(super) async fn set_membership(
        &self,
        request: Once<SetMembership>,
        client: &Caller,
    ) -> Result<Vec<String>, Refusal> {
        let (group, is_member) = (request.request.group.clone(), request.request.is_member);
        let decisions = move |by: String, changed: &Vec<String>| {
            let decision = |user| Decision::MembershipSet { by: by.clone(), user, group: group.clone(), is_member };
            changed.iter().cloned().map(decision).collect()
        };
        self.record(client, request, decisions).await
    }

    pub(super) async fn change_grant(
        &self,
        request: Once<ChangeGrant>,
        client: &Caller,
    ) -> Result<ChangedGrant, Refusal> {
        let principal = request.request.principal.clone();
        let decisions = |by, change: &ChangedGrant| {
            let decision = Decision::GrantChanged { by, principal, change: change.clone() };
            (change.before != change.after).then_some(decision).into_iter().collect()
        };
        self.record(client, request, decisions).await
    }

    pub(super) async fn set_quota(&self, request: Once<SetQuota>, client: &Caller) -> Result<Quota, Refusal> {
        let decisions = |by, change: &ChangedQuota| {
            let decision = Decision::QuotaChanged { by, change: change.clone() };
            (change.before != change.after).then_some(decision).into_iter().collect()
        };
        Ok(self.record(client, request, decisions).await?.after)
    }

    pub(super) async fn set_replication(
        &self,
        request: Once<SetReplication>,
        client: &Caller,
    ) -> Result<Replication, Refusal> {
        let decisions = |by, ChangedReplication { place, before, after }: &ChangedReplication| {
            let decision = Decision::RedundancySet { by, place: place.clone(), copies: after.copies, others: 0 };
            (*before != after.copies).then_some(decision).into_iter().collect()
        };
        Ok(self.record(client, request, decisions).await?.after)
    }

    /// Writes a command, and adds the events that `decisions` makes from the name of the caller and the result.
    ///
    /// This is a task of its own. Otherwise a caller could avoid the events with a short deadline.
    pub(super) async fn record<C>(
        &self,
        client: &Caller,
        command: C,
        decisions: impl FnOnce(String, &C::Outcome) -> Vec<Decision> + Send + 'static,
    ) -> Result<C::Outcome, Refusal>
    where
        C: LogCommand<Outcome: Send + 'static> + Send + 'static,
    {
        let (raft, events, client) = (self.raft.clone(), self.events.clone(), client.clone());
        let task = self.scope.spawn(async move {
            let by = raft.key_user(&client).await.unwrap_or_else(|| client.to_string());
            let outcome = raft.write_for(&client, command).await?;
            decisions(by, &outcome).into_iter().for_each(|decision| events.add(decision));
            Ok(outcome)
        });
        task.await.unwrap_or(Err(Refusal::Stopping))
    }
}
