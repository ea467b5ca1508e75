//! Runs queries with the caller's rights, and writes events that belong to no command.
//!
//! The state machine decides what is allowed, and which events a command causes.

use super::NamespaceServer;
use dfs_core::model::refusal::Refusal;
use dfs_core::wire::Requirement;
use dfs_core::wire::metadata::{Decision, Event};
use dfs_core::wire::request::NAMESPACE;
use dfs_metadata::{self as meta, Access, Caller, MetadataError, RecordEvents, StateReader};

impl NamespaceServer {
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

    /// If the caller is a mirror's user, checks that a mirror needs `method`.
    pub(super) async fn check_mirror_key(
        &self,
        method: u8,
        caller: &Caller,
    ) -> Result<(), Refusal> {
        // No signed request comes from a mirror, because gateways cannot fetch its access keys.
        let is_signed = matches!(caller, Caller::Signed { .. });
        if caller.is_privileged() || is_signed || meta::is_open_to_mirrors(method) {
            return Ok(());
        }

        let user = caller.name().to_owned();
        self.raft.look_up_local(move |view| meta::check_mirror_key(view, &user, method)).await
    }

    /// Writes an event that does not belong to a command, and waits until it is committed.
    pub(super) async fn record_event(&self, decision: Decision) -> Result<(), Refusal> {
        let event = Event { at: self.now(), decision };
        self.raft.write(RecordEvents { events: vec![event] }).await
    }
}
