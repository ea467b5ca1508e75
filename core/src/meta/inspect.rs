//! The rows of the metadata state, for tools that check it.

pub use super::group::{GroupRecord, NodeCopies, PlacedNode, Placement};
pub use super::record::{
    AppendedContent, ClusterRecord, CommittedFile, Counters, DirectoryRecord, EntryTarget, ExtentRecord, FileContent,
    FileRecord, FileState, FreedContent, NameClaim, OpenFile, RemovedFile, RequestRecord, RevisionRecord, ShortChunk,
};
pub use super::table::QueueBounds;
pub use super::tables::{StateRecord, record};
pub use super::{NodeRecord, ReceiptRecord};

use super::tables::{FREED, RECEIPTS, REQUEST_ORDER};

/// The key of the [`QueueBounds`] of the freed content.
pub const FREED_QUEUE: u32 = FREED.number() as u32;
/// The key of the [`QueueBounds`] of the receipts.
pub const RECEIPT_QUEUE: u32 = RECEIPTS.number() as u32;
/// The key of the [`QueueBounds`] of the requests.
pub const REQUEST_QUEUE: u32 = REQUEST_ORDER.number() as u32;
