//! Refuses removed storage nodes, gives the revocation list to the others, and takes it back after a recovery.

use super::WatcherArguments;
use dfs_core::id::{ClusterId, NodeId, Role};
use dfs_core::limit::REVOCATIONS_PAGE_MAX;
use dfs_core::meta::{self, NodeRecord, RecordRevocations, StateError};
use dfs_core::refusal::Refusal;
use dfs_core::wire::membership::{FetchRevocations, ReturnRevocations, SignedRevocations};
use dfs_core::wire::metadata::{Decision, NodeMode};
use dfs_transport::endpoint::InboundRequest;

impl WatcherArguments {
    /// Refuses a removed storage node. That ends its process, so a majority confirms it first.
    pub(super) async fn check_not_removed(&self, node: NodeId) -> Result<(), Refusal> {
        let is_removed = |record: Option<&NodeRecord>| record.is_some_and(|record| record.mode == NodeMode::Removed);
        if is_removed(self.raft.storage_nodes().get(node))
            && is_removed(self.raft.look_up(move |view| meta::node(view, node)).await?.as_ref())
        {
            return Err(Refusal::NodeRemoved);
        }
        Ok(())
    }

    pub(super) async fn sign_revocations(&self, inbound: &InboundRequest) -> Result<SignedRevocations, Refusal> {
        let FetchRevocations { first } = inbound.decode()?;
        self.raft.check_history()?;
        let entries = self.raft.read(move |view| meta::revocations(view, first)).await?;
        let signature = self.endpoint.sign(&SignedRevocations::message(self.cluster()?, &entries));
        Ok(SignedRevocations { entries, signature: signature.ok_or(Refusal::Internal)? })
    }

    /// Adds the entries of a page that the list lacks, if a metadata node has signed it whose certificate is still valid.
    pub(super) async fn take_revocations(&self, node: NodeId, inbound: &InboundRequest) -> Result<(), Refusal> {
        let ReturnRevocations(SignedRevocations { entries, signature }) = inbound.decode()?;
        if entries.len() > REVOCATIONS_PAGE_MAX {
            return Err(Refusal::TooLarge);
        }
        self.raft.check_leadership()?;
        let signer = self.endpoint.signer(&SignedRevocations::message(self.cluster()?, &entries), &signature);
        if signer.is_none_or(|signer| signer.role != Role::Metadata) {
            return Err(Refusal::NotPermitted);
        }
        let lacking = self.raft.read(move |view| {
            let mut lacking = Vec::new();
            for entry in entries {
                if !meta::is_revoked(view, &entry)? {
                    lacking.push(entry);
                }
            }
            Ok::<_, StateError>(lacking)
        });
        let entries = lacking.await?;
        if !entries.is_empty()
            && let entries @ 1.. = self.raft.write(RecordRevocations { entries }).await?
        {
            self.events.add(Decision::RevocationsReturned { node, entries });
        }
        Ok(())
    }

    fn cluster(&self) -> Result<ClusterId, Refusal> {
        self.raft.state().cluster.map(|cluster| cluster.id).ok_or(Refusal::Unavailable)
    }
}
