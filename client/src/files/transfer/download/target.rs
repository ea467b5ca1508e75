//! What one read asks a storage node for, and what its failure means.

use crate::files::error::TransferFailure;
use dfs_core::model::refusal::Refusal;
use dfs_core::placement::erasure::Stripe;
use dfs_core::types::id::{BlobNumber, ChunkIndex, InodeId, NodeId};
use dfs_core::types::range::ChunkSpan;
use dfs_transport::exchange::CallError;
use dfs_transport::lock::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// What a download does if no replica delivers a part of a chunk.
#[derive(Clone, Debug, Default)]
pub enum IfUnreadable {
    /// Waits for offline nodes until [`read_timeout`](crate::ClientSettings::read_timeout), and
    /// then fails. Fails at once if all nodes report damage.
    #[default]
    Wait,
    /// Fails without waiting for offline nodes. This suits read-ahead, whose bytes may be unneeded.
    Fail,
    /// Delivers zeros for each unreadable block, and lists it in
    /// [`lost_ranges`](crate::FileReader::lost_ranges).
    ///
    /// The set collects the nodes for which a read has waited in vain. Downloads that share it skip
    /// these nodes, so each costs one timeout in all.
    Salvage(Arc<Mutex<BTreeSet<NodeId>>>),
}

impl IfUnreadable {
    /// Returns the nodes that a salvage skips.
    pub(super) fn offline_nodes(&self) -> BTreeSet<NodeId> {
        match self {
            IfUnreadable::Salvage(nodes) => nodes.lock().clone(),
            _ => BTreeSet::new(),
        }
    }
}

/// The part of one chunk that a download needs.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReadTarget {
    /// The file that is read.
    pub(super) inode: InodeId,
    /// The blob that contains the chunk.
    pub(super) blob: BlobNumber,
    /// The position of the chunk in its blob.
    pub(super) index: ChunkIndex,
    /// Length of the whole chunk in bytes.
    pub(super) chunk_length: u32,
    /// The range of bytes to read, within the chunk.
    pub(super) part: ChunkSpan,
}

impl ReadTarget {
    /// Returns the range of whole 64 KiB blocks that contains the part.
    ///
    /// Decoding needs this range, because a stripe has only the digests of whole blocks.
    pub(super) fn blocks(&self) -> ChunkSpan {
        self.part.blocks(self.chunk_length)
    }

    /// Returns the range of whole 4 KiB leaves that contains the part. A replica sends this range.
    pub(super) fn leaves(&self) -> ChunkSpan {
        self.part.leaves(self.chunk_length)
    }

    /// Returns the target for reading `span` from a shard of this chunk's stripe.
    pub(super) fn in_shard(self, stripe: Stripe, shard: usize, span: Range<u32>) -> ReadTarget {
        let index = stripe.chunk(shard);
        let part =
            ChunkSpan { index: index.0.into(), offset: span.start, length: span.end - span.start };
        ReadTarget { index, chunk_length: stripe.length(shard), part, ..self }
    }
}

/// The last failure of each storage node that was tried.
pub(super) type Failures = BTreeMap<NodeId, TransferFailure>;

/// Returns true if the failure concerns the whole storage node, not only this chunk.
pub(super) fn is_fault_of_node(failure: &TransferFailure) -> bool {
    match failure {
        TransferFailure::Call(CallError::Refused(refusal)) => {
            matches!(
                refusal,
                Refusal::Stopping
                    | Refusal::StoreFailed
                    | Refusal::WaitingForKey
                    | Refusal::Internal
            )
        }
        TransferFailure::Call(CallError::Rerouted) => false,
        TransferFailure::Call(_) | TransferFailure::Stalled => true,
        _ => false,
    }
}

/// Returns true if a retry would fail in the same way.
pub(super) fn is_permanent(failure: &TransferFailure) -> bool {
    match failure {
        // A retry locates the chunk again, and so gets a new token.
        TransferFailure::Call(error) if error.needs_new_token() => false,
        TransferFailure::Call(error) => !error.is_retryable(),
        TransferFailure::WrongBytes | TransferFailure::NoAddress => true,
        _ => false,
    }
}
