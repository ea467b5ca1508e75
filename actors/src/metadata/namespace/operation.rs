//! Serves the requests of operators. Each change adds an event with the name of the client.

use super::NamespaceArguments;
use crate::metadata::repair_scheduler::RepairMessage;
use dfs_core::id::NodeName;
use dfs_core::meta::{self, RecordRequest};
use dfs_core::refusal::Refusal;
use dfs_core::settings::{ClusterSettings, SettingChange};
use dfs_core::wire::metadata::{
    AddMetadataNode, ChangeSettings, DiscardUnknown, ExplainChunks, ExplainedChunks, RemoveMetadataNode, SetNodeMode,
};
use tokio::time::Instant;

impl NamespaceArguments {
    pub(super) async fn change_settings(
        &self,
        request: ChangeSettings,
        client: &str,
    ) -> Result<ClusterSettings, Refusal> {
        let settings = self.raft.write(request.clone()).await?;
        let shown = |SettingChange { key, value }: &SettingChange| format!("{key}={}", key.setting().shown(*value));
        let changes: Vec<String> = request.changes.iter().map(shown).collect();
        self.events.add("settings", None, format!("{client} has set {}", changes.join(" ")));
        Ok(settings)
    }

    pub(super) async fn set_mode(&self, request: SetNodeMode, client: &str) -> Result<(), Refusal> {
        let SetNodeMode { node, mode, .. } = request;
        self.raft.write(request).await?;
        self.events.add("mode", Some(node), format!("{client} has set {} to {mode}", NodeName::storage(node)));
        Ok(())
    }

    pub(super) async fn add_member(&self, request: AddMetadataNode, client: &str) -> Result<(), Refusal> {
        let AddMetadataNode { request, first_tried, node } = request;
        let text = format!("{client} has added {} at {}", NodeName::metadata(node.node), node.address);
        self.change_members(RecordRequest { request, first_tried }, self.raft.add_member(node), text).await
    }

    pub(super) async fn remove_member(&self, request: RemoveMetadataNode, client: &str) -> Result<(), Refusal> {
        let RemoveMetadataNode { request, first_tried, node } = request;
        let text = format!("{client} has removed {}", NodeName::metadata(node));
        self.change_members(RecordRequest { request, first_tried }, self.raft.remove_member(node), text).await
    }

    /// Changes the members of the metadata cluster, unless an earlier try of the request has done so.
    async fn change_members(
        &self,
        request: RecordRequest,
        change: impl Future<Output = Result<(), Refusal>>,
        event: String,
    ) -> Result<(), Refusal> {
        if self.raft.read(move |view| meta::was_executed(view, &request)).await? {
            return Ok(());
        }
        change.await?;
        self.events.add("node", None, event);
        self.raft.write(request).await
    }

    pub(super) async fn discard_unknown(&self, request: DiscardUnknown, client: &str) -> Result<(), Refusal> {
        while self.raft.write(request.clone()).await? {}
        self.events.add(
            "recovery",
            None,
            format!("{client} has given up the chunks of files that recoveries have lost"),
        );
        Ok(())
    }

    pub(super) async fn explain(&self, request: ExplainChunks, deadline: Instant) -> Result<ExplainedChunks, Refusal> {
        let (groups, next) = self.raft.read(move |view| meta::chunk_facts(view, &request)).await?;
        let worst = self.repair.seat.ask(|port| RepairMessage::Explain(groups, port), deadline).await?;
        Ok(ExplainedChunks { worst, next })
    }
}
