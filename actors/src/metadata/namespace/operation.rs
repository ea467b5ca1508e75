//! Serves the requests of operators. Each change adds an event with the name of the client.

use super::NamespaceArguments;
use crate::metadata::repair_scheduler::RepairMessage;
use dfs_core::format::FormatLevel;
use dfs_core::meta::{self, Caller, DiscardChunks, RecordRequest};
use dfs_core::refusal::Refusal;
use dfs_core::settings::{CLUSTER_SETTINGS, ClusterSettings};
use dfs_core::wire::metadata::{
    AddMetadataNode, ChangeSettings, Decision, DiscardUnknown, Event, ExplainChunks, ExplainedChunks, ListEvents, Once,
    RemoveMetadataNode, RequestKey, SetNodeMode,
};
use tokio::time::Instant;

impl NamespaceArguments {
    pub(super) async fn change_settings(
        &self,
        request: Once<ChangeSettings>,
        client: &Caller,
    ) -> Result<ClusterSettings, Refusal> {
        let settings = self.raft.write_for(client, request.clone()).await?;
        // A repeated request succeeds without being checked again, so its list can have any length.
        let changes = request.request.changes.into_iter().take(CLUSTER_SETTINGS.len()).collect();
        self.events.add(Decision::SettingsChanged { by: client.to_string(), changes });
        Ok(settings)
    }

    pub(super) async fn set_mode(&self, request: Once<SetNodeMode>, client: &Caller) -> Result<(), Refusal> {
        let SetNodeMode { node, mode } = request.request;
        self.raft.write_for(client, request).await?;
        self.events.add(Decision::ModeSet { by: client.to_string(), node, mode });
        Ok(())
    }

    pub(super) async fn add_member(&self, request: Once<AddMetadataNode>, client: &Caller) -> Result<(), Refusal> {
        let node = request.request.node;
        let decision = Decision::MetadataNodeAdded { by: client.to_string(), member: node };
        let add = async {
            self.raft.check_leadership()?;
            self.check_member(node, self.raft.state().level).await?;
            self.raft.add_member(node).await
        };
        self.change_members(request.key, client, add, decision).await
    }

    pub(super) async fn remove_member(
        &self,
        request: Once<RemoveMetadataNode>,
        client: &Caller,
    ) -> Result<(), Refusal> {
        let node = request.request.node;
        let decision = Decision::MetadataNodeRemoved { by: client.to_string(), member: node };
        self.change_members(request.key, client, self.bar_and_remove(node), decision).await
    }

    /// Changes the members of the metadata cluster, unless an earlier try of the request has done so.
    async fn change_members(
        &self,
        key: RequestKey,
        client: &Caller,
        change: impl Future<Output = Result<(), Refusal>>,
        decision: Decision,
    ) -> Result<(), Refusal> {
        if self.raft.read(move |view| meta::was_executed(view, key)).await? {
            return Ok(());
        }
        change.await?;
        self.events.add(decision);
        self.raft.write_for(client, key.of(RecordRequest)).await
    }

    pub(super) async fn discard_unknown(&self, request: DiscardUnknown, client: &Caller) -> Result<(), Refusal> {
        while self.raft.write_for(client, DiscardChunks { history: request.history }).await? {}
        self.events.add(Decision::UnknownChunksDiscarded { by: client.to_string() });
        Ok(())
    }

    /// Lists events for a client whose newest format level is `level`.
    pub(super) async fn list_events(
        &self,
        request: ListEvents,
        client: &Caller,
        level: FormatLevel,
    ) -> Result<Vec<(u64, Event)>, Refusal> {
        let mut events = self.read(client, move |access| access.events(request.first)).await?;
        events.iter_mut().for_each(|(_, event)| event.decision.limit_to(level));
        Ok(events)
    }

    pub(super) async fn explain(&self, request: ExplainChunks, deadline: Instant) -> Result<ExplainedChunks, Refusal> {
        let (groups, next) = self.raft.read(move |view| meta::chunk_facts(view, &request)).await?;
        let worst = self.repair.seat.ask(|port| RepairMessage::Explain(groups, port), deadline).await?;
        Ok(ExplainedChunks { worst, next })
    }
}
