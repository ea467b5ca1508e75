//! Permits to read exactly the bytes that a revision contains.
//!
//! A reader needs them for a blob whose locations are
//! [concealed](super::GroupLocations::is_concealed).

use super::ExtentList;
use crate::model::token::Token;
use crate::types::id::{ChunkId, Revision};
use crate::types::range::FileSpan;
use crate::wire::NodeAddress;
use crate::wire::chunk::RangeSupply;
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// Requests tokens for the first bytes of some spans of a revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PermitRead {
    /// The revision to read.
    pub revision: Revision,
    /// The spans to read, in ascending order.
    pub spans: Vec<FileSpan>,
    /// True to get nodes that can rebuild each chunk too, because its replicas have failed.
    pub needs_rebuild: bool,
}

/// The reply to [`PermitRead`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadPermit {
    /// The extents within the spans, as far as the permit reaches. Each lies in one chunk.
    pub extents: ExtentList,
    /// The chunks that contain these extents.
    pub chunks: Vec<PermittedChunk>,
}

/// The permitted ranges of one chunk, and the storage nodes that can send them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PermittedChunk {
    /// The id of the chunk.
    pub chunk: ChunkId,
    /// The ranges in ascending order. They do not overlap.
    pub ranges: Vec<Range<u32>>,
    /// The nodes, the preferred ones first.
    pub suppliers: Vec<RangeSupplier>,
}

/// A storage node that can send the permitted ranges of a chunk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeSupplier {
    /// The node.
    pub address: NodeAddress,
    /// How the node gets the bytes.
    pub supply: RangeSupply,
    /// The token for [`ReadRanges`](crate::wire::chunk::ReadRanges) at this node.
    pub token: Token,
}
