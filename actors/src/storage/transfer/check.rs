//! Checks copies on the disk of this node when a client asks for it. No chunk data is sent.
//!
//! Damaged and missing copies are reported to the metadata leader, which replaces them.

use super::read_back::read_from_disk;
use crate::storage::storage_node::StorageNode;
use dfs_core::id::ChunkId;
use dfs_core::limit::{CHUNKS_PER_GROUP, REPORTS_PER_HEARTBEAT_MAX};
use dfs_core::refusal::Refusal;
use dfs_core::token::Permission;
use dfs_core::wire::chunk::{CheckCopies, CheckedCopies, CopyState, RecordedCopy};
use dfs_core::wire::membership::Receipt;
use dfs_engine::chunk_store::RecordKey;
use dfs_transport::endpoint::InboundRequest;
use std::time::Duration;
use tokio::time::timeout_at;

/// Pause after an error of the disk, before the same chunk is read again.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Serves one [`CheckCopies`] request. Waits for `permit` first, and holds it until the copies are checked.
pub async fn serve<T>(node: StorageNode, permit: impl Future<Output = T>, inbound: InboundRequest) {
    let allowed = inbound.decode::<CheckCopies>().and_then(|request| {
        let permission = Permission::Read { client: &inbound.peer.client_name(), blob: request.blob };
        node.check_token(&permission, Some(&request.token))?;
        if request.copies.len() > CHUNKS_PER_GROUP as usize { Err(Refusal::TooLarge) } else { Ok(request) }
    });
    let (deadline, mut exchange) = (inbound.deadline, inbound.exchange);
    let work = async {
        let request = allowed?;
        let checked = timeout_at(deadline, async {
            let _permit = permit.await;
            check(&node, &request).await
        });
        checked.await.unwrap_or(Err(Refusal::Overloaded))
    };
    let _ = match exchange.keep_alive_while(work).await {
        Ok(states) => exchange.reply(&CheckedCopies { states }).await,
        Err(refusal) => exchange.refuse(refusal).await,
    };
}

/// Reads the requested copies one after the other. Fails if the chunk store is stopping or has failed.
async fn check(node: &StorageNode, request: &CheckCopies) -> Result<Vec<CopyState>, Refusal> {
    let (mut states, mut readable) = (Vec::new(), None);
    for RecordedCopy { index, epoch } in &request.copies {
        let key = RecordKey { chunk: ChunkId { blob: request.blob, index: *index }, epoch: *epoch };
        states.push(match read_from_disk(node, key, readable, RETRY_PAUSE).await {
            Ok(checksum) => {
                readable = Some(key);
                CopyState::Intact { checksum }
            }
            Err(Refusal::ChunkDamaged) => CopyState::Damaged,
            Err(Refusal::ChunkUnreadable) => CopyState::Unreadable,
            // The index does not contain a copy that the last start of the node found damaged.
            Err(Refusal::ChunkMissing) if node.store.is_damaged(key.chunk, key.epoch) => CopyState::Damaged,
            Err(Refusal::ChunkMissing) => {
                report_missing(node, key);
                CopyState::Missing
            }
            Err(refusal) => return Err(refusal),
        });
    }
    Ok(states)
}

/// Reports a copy that this node does not have. The leader ignores the report if the metadata does not list the copy.
fn report_missing(node: &StorageNode, key: RecordKey) {
    let RecordKey { chunk, epoch } = key;
    // A client can ask for chunks that never existed. This must not take the room of other reports.
    if node.reports.len() < REPORTS_PER_HEARTBEAT_MAX {
        tracing::warn!(%chunk, %epoch, "this node does not have a copy that it should have");
        node.reports.add(Receipt::of_missing(chunk, epoch).into());
    }
}
