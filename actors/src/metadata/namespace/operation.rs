//! Serves operator requests. Each change adds an event with the client's name.

use super::NamespaceServer;
use crate::metadata::repair_scheduler::RepairMessage;
use dfs_core::model::refusal::Refusal;
use dfs_core::wire::metadata::{
    AddMetadataNode, Decision, DiscardRisks, DiscardUnknown, ExplainChunks, ExplainedChunks, Once,
    RemoveMetadataNode, RequestKey,
};
use dfs_metadata::{self as meta, Caller, DiscardChunks, RecordRequest};
use tokio::time::Instant;

impl NamespaceServer {
    /// Adds a node to the Raft cluster, if it responds and supports the cluster's format level.
    pub(super) async fn add_member(
        &self,
        request: Once<AddMetadataNode>,
        client: &Caller,
    ) -> Result<(), Refusal> {
        let node = request.request.node;
        let decision = Decision::MetadataNodeAdded { by: client.to_string(), member: node };

        let add = async {
            self.raft.check_leadership()?;
            self.check_member(node, self.raft.state().level).await?;
            self.raft.add_member(node).await
        };
        self.change_members(request.key, client, add, decision).await
    }

    /// Revokes a metadata node and removes it from the Raft cluster. Retrying is safe.
    pub(super) async fn remove_member(
        &self,
        request: Once<RemoveMetadataNode>,
        client: &Caller,
    ) -> Result<(), Refusal> {
        let node = request.request.node;
        let decision = Decision::MetadataNodeRemoved { by: client.to_string(), member: node };
        self.change_members(request.key, client, self.revoke_and_remove(node), decision).await
    }

    /// Changes the Raft membership, unless an earlier attempt of the request already did.
    ///
    /// `change` performs the change, and `decision` is the event that reports it to operators.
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
        self.record_event(decision).await?;
        // Store the request's key, so that a retry is recognised above.
        self.raft.write_for(client, key.of(RecordRequest)).await
    }

    /// Lets storage nodes delete what recoveries left, if the operator accepts all risks.
    pub(super) async fn discard_unknown(
        &self,
        DiscardUnknown { history, accepted }: DiscardUnknown,
        client: &Caller,
    ) -> Result<DiscardRisks, Refusal> {
        let ancestry = self.raft.read(|view| meta::ancestry(view)).await?;
        let risks = self.backups.discard_risks(&self.raft.storage_nodes(), history, &ancestry);
        let risks = risks.ok_or(Refusal::Unavailable)?;

        let Some(accepted) = accepted else { return Ok(risks) };
        if !accepted.include(&risks) {
            return Err(Refusal::DiscardRisksNotAccepted);
        }

        // Each log entry handles one batch. Repeat until no work is left.
        let abandoned = risks.backups.keys().copied().collect();
        let command = DiscardChunks { history, offline: risks.offline.clone(), abandoned };
        while self.raft.write_for(client, command.clone()).await? {}

        self.record_event(Decision::UnknownChunksDiscarded { by: client.to_string() }).await?;
        Ok(risks)
    }

    /// Explains the state of the least healthy chunk in the requested page.
    pub(super) async fn explain(
        &self,
        request: ExplainChunks,
        deadline: Instant,
    ) -> Result<ExplainedChunks, Refusal> {
        let (groups, next) = self.raft.read(move |view| meta::chunk_facts(view, &request)).await?;
        let worst =
            self.repair.slot.ask(|port| RepairMessage::Explain(groups, port), deadline).await?;
        Ok(ExplainedChunks { worst, next })
    }
}
