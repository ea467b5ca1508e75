//! Verifies local replicas at a client's request. No chunk data is sent.
//!
//! Damaged and missing replicas are reported to the metadata leader, which replaces them.

use super::read_back::read_from_disk;
use crate::storage::storage_node::StorageNode;
use dfs_core::limit::{CHUNKS_PER_GROUP, REPORTS_PER_HEARTBEAT_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::token::Permission;
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::ChunkId;
use dfs_core::wire::chunk::{CheckCopies, CheckedCopies, CopyState, RecordedCopy};
use dfs_core::wire::membership::Receipt;
use dfs_engine::chunk_store::RecordKey;
use dfs_transport::endpoint::InboundRequest;
use std::time::Duration;
use tokio::time::timeout_at;

/// The pause after a disk error, before the same chunk is read again.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Serves one [`CheckCopies`] request.
///
/// Waits for `permit` first, and holds it until the replicas are checked.
pub async fn serve<T>(node: StorageNode, permit: impl Future<Output = T>, inbound: InboundRequest) {
    let authorized_request = inbound.decode::<CheckCopies>().and_then(|request| {
        let client = &inbound.peer.client_name();
        let CheckCopies { blob, ref token, .. } = request;
        let is_concealed = match node.check_token(&Permission::Read { client, blob }, Some(token)) {
            Err(Refusal::TokenInvalid) => {
                node.check_token(&Permission::Check { client, blob }, Some(token)).map(|()| true)?
            }
            outcome => outcome.map(|()| false)?,
        };

        if request.copies.len() > CHUNKS_PER_GROUP as usize {
            Err(Refusal::TooLarge)
        } else {
            Ok((request, is_concealed))
        }
    });

    let deadline = inbound.deadline;
    let mut exchange = inbound.exchange;
    let work = async {
        let (request, is_concealed) = authorized_request?;
        let timed_check = timeout_at(deadline, async {
            let _permit = permit.await;
            check(&node, &request).await
        });
        let mut states = timed_check.await.unwrap_or(Err(Refusal::Overloaded))?;

        for state in &mut states {
            if is_concealed && let CopyState::Intact { checksum } = state {
                *checksum = Digest::UNKNOWN;
            }
        }
        Ok(states)
    };

    let _ = match exchange.keep_alive_while(work).await {
        Ok(states) => exchange.reply(&CheckedCopies { states }).await,
        Err(refusal) => exchange.refuse(refusal).await,
    };
}

/// Reads the requested replicas one by one, and returns the state of each.
///
/// Fails if the chunk store is stopping or has failed.
async fn check(node: &StorageNode, request: &CheckCopies) -> Result<Vec<CopyState>, Refusal> {
    let mut states = Vec::new();
    // The last intact chunk. After a read error, it is read again to test whether the whole disk is
    // offline.
    let mut last_readable = None;

    for RecordedCopy { index, epoch } in &request.copies {
        let key = RecordKey { chunk: ChunkId { blob: request.blob, index: *index }, epoch: *epoch };
        let state = match read_from_disk(node, key, last_readable, RETRY_PAUSE).await {
            Ok(checksum) => {
                last_readable = Some(key);
                CopyState::Intact { checksum }
            }
            Err(Refusal::ChunkDamaged) => CopyState::Damaged,
            Err(Refusal::ChunkUnreadable) => CopyState::Unreadable,
            // A replica that was found damaged at startup is not in the index, so it only looks
            // missing.
            Err(Refusal::ChunkMissing) if node.store.is_damaged(key.chunk, key.epoch) => {
                CopyState::Damaged
            }
            Err(Refusal::ChunkMissing) => {
                report_missing(node, key);
                CopyState::Missing
            }
            Err(refusal) => return Err(refusal),
        };
        states.push(state);
    }

    Ok(states)
}

/// Reports a missing replica. The leader ignores the report if it does not list the replica.
fn report_missing(node: &StorageNode, key: RecordKey) {
    let RecordKey { chunk, epoch } = key;
    // Report only while the queue is short. A client could ask about chunks that never existed, and
    // crowd out other reports.
    if node.reports.len() < REPORTS_PER_HEARTBEAT_MAX {
        tracing::warn!(%chunk, %epoch, "this node is missing a copy that it should have");
        node.reports.add(Receipt::of_missing(chunk, epoch).into());
    }
}
