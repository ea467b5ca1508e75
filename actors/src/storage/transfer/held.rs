//! Lists the chunks that are durable on this node.
//!
//! A resumed upload needs this list, because the interrupted client may not have received all
//! replies.

use crate::storage::storage_node::StorageNode;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::token::CopyProof;
use dfs_core::types::id::ChunkId;
use dfs_core::wire::chunk::{HeldChunk, HeldChunkList, HeldChunks};
use dfs_core::wire::metadata::GroupPlacement;
use dfs_transport::endpoint::InboundRequest;
use tokio::time::timeout_at;

/// Serves one [`HeldChunks`] request, which asks which chunks of a group this node stores.
///
/// Waits for `permit` first, and holds it until the reply is sent.
pub async fn serve<T>(node: StorageNode, permit: impl Future<Output = T>, inbound: InboundRequest) {
    let Ok(_permit) = timeout_at(inbound.deadline, permit).await else {
        let _ = inbound.exchange.refuse(Refusal::Overloaded).await;
        return;
    };

    let authorized_placement =
        inbound.decode::<HeldChunks>().and_then(|HeldChunks { placement }| {
            node.check_token(
                &placement.permission(&inbound.peer.client_name()),
                placement.token(node.id),
            )?;
            Ok(placement)
        });
    let outcome = match authorized_placement {
        Ok(placement) => list_chunks(&node, &placement).await,
        Err(refusal) => Err(refusal),
    };

    let _ = match outcome {
        Ok(list) => inbound.exchange.reply(&list).await,
        Err(refusal) => inbound.exchange.refuse(refusal).await,
    };
}

/// Lists the chunks of a placed group that this node stores, each with a signed proof of storage.
async fn list_chunks(
    node: &StorageNode,
    placement: &GroupPlacement,
) -> Result<HeldChunkList, Refusal> {
    let GroupPlacement { blob, group, epoch, .. } = *placement;
    let chunks = node.store.held(blob, group, epoch).await?;

    let prove = |chunk: &HeldChunk| {
        node.prove(ChunkId { blob, index: chunk.index }, epoch, chunk.checksum, chunk.length)
    };
    let proofs: Vec<CopyProof> = chunks.iter().map(prove).collect();
    Ok(HeldChunkList { chunks, proofs })
}
