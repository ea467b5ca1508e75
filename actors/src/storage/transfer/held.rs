//! Lists the chunks that this node has safely on disk. An upload that resumes needs this list, because the interrupted
//! client may not have received all replies.

use crate::storage::storage_node::StorageNode;
use dfs_core::id::ChunkId;
use dfs_core::refusal::Refusal;
use dfs_core::token::CopyProof;
use dfs_core::wire::chunk::{HeldChunk, HeldChunkList, HeldChunks};
use dfs_transport::endpoint::InboundRequest;
use tokio::time::timeout_at;

/// Serves one [`HeldChunks`] request, which asks for the chunks of a group that this node stores. Waits for `permit`
/// first, and holds it until the reply is sent.
pub async fn serve<T>(node: StorageNode, permit: impl Future<Output = T>, inbound: InboundRequest) {
    let Ok(_permit) = timeout_at(inbound.deadline, permit).await else {
        return drop(inbound.exchange.refuse(Refusal::Overloaded).await);
    };
    let allowed = inbound.decode::<HeldChunks>().and_then(|HeldChunks { placement }| {
        node.check_token(&placement.permission(&inbound.peer.client_name()), placement.token(node.id))?;
        Ok((placement.blob, placement.group, placement.epoch))
    });
    let held = match allowed {
        Ok((blob, group, epoch)) => node.store.held(blob, group, epoch).await.map_err(Refusal::from).map(|chunks| {
            let prove =
                |held: &HeldChunk| node.prove(ChunkId { blob, index: held.index }, epoch, held.checksum, held.length);
            let proofs: Vec<CopyProof> = chunks.iter().map(prove).collect();
            (chunks, proofs)
        }),
        Err(refusal) => Err(refusal),
    };
    let _ = match held {
        Ok((chunks, proofs)) => inbound.exchange.reply(&HeldChunkList { chunks, proofs }).await,
        Err(refusal) => inbound.exchange.refuse(refusal).await,
    };
}
