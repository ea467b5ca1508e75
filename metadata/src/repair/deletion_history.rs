//! Lets a node receive replicas while it deletes others. See docs/internals/repair.md.
//!
//! Each permit to delete surplus replicas raises the node's counter `drops`. A new replica is
//! recorded only if its order has the current counter, because the node may have deleted it
//! otherwise. The leader remembers which chunks each permit covered, and advances a receipt's
//! counter past the permits for other chunks. It never passes a permit that it does not know.

use dfs_core::limit::ORDER_LEASE_MS;
use dfs_core::types::id::{BlobNumber, ChunkId, ChunkIndex, NodeId};
use dfs_core::wire::membership::{CopyReason, Receipt};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long a permit is remembered. Few orders take longer.
const PERMIT_KEPT: Duration = Duration::from_millis(4 * ORDER_LEASE_MS);
/// Maximum number of chunks in all remembered permits. Each takes about 20 bytes.
const CHUNKS_MAX: usize = 1 << 20;

/// One log entry's permission for a node to delete replicas.
#[derive(Clone, Debug)]
pub struct DeletionPermit {
    /// The node that deletes.
    pub node: NodeId,
    /// The node's counter of permits, including this one.
    pub drops: u32,
    /// The chunks whose replicas it deletes.
    pub chunks: Vec<ChunkId>,
}

/// A node, and the value to which a permit raised its counter.
type PermitId = (NodeId, u32);

/// The deletions that this leader has permitted recently.
#[derive(Clone, Debug, Default)]
pub struct DeletionHistory {
    permits: BTreeMap<PermitId, BTreeSet<(BlobNumber, ChunkIndex)>>,
    expiries: BTreeSet<(Duration, PermitId)>,
    chunk_count: usize,
}

impl DeletionHistory {
    /// Remembers a permit that is in the log.
    pub fn record(&mut self, permit: &DeletionPermit, now: Duration) {
        // A refusal does not raise the counter, so `drops` is the number of an earlier permit.
        if permit.chunks.is_empty() {
            return;
        }

        let id = (permit.node, permit.drops);
        let chunks = self.permits.entry(id).or_default();
        for chunk in &permit.chunks {
            self.chunk_count += usize::from(chunks.insert((chunk.blob.number, chunk.index)));
        }
        self.expiries.insert((now + PERMIT_KEPT, id));
        self.expire(now);
    }

    /// Forgets the oldest permits.
    pub fn expire(&mut self, now: Duration) {
        while let Some(&(expiry, id)) = self.expiries.first()
            && (expiry <= now || self.chunk_count > CHUNKS_MAX)
        {
            self.expiries.pop_first();
            self.chunk_count -= self.permits.remove(&id).map_or(0, |chunks| chunks.len());
        }
    }

    /// Advances the counter in the receipt of an ordered copy past the permits for other chunks.
    pub fn renew(&self, receipt: &mut Receipt) {
        let chunk = (receipt.chunk.blob.number, receipt.chunk.index);
        let Some(copy) = receipt.copy.as_mut().filter(|copy| copy.reason != CopyReason::Found)
        else {
            return;
        };

        while let Some(next) = copy.drops.checked_add(1)
            && let Some(deleted_chunks) = self.permits.get(&(copy.target, next))
            && !deleted_chunks.contains(&chunk)
        {
            copy.drops = next;
        }
    }
}
