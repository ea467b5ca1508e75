//! The rows of the metadata state, for tools that check it.

pub use super::delegation::check::check_delegations;
pub use super::inode::past::kept_blob;
pub use super::record::*;
pub use super::replica::census::find_census_error;
pub use super::state::{StateRecord, record};
pub use super::table::QueueBounds;

use super::state::{FREED, RECEIPTS, REQUEST_ORDER};

/// The key of the [`QueueBounds`] of the freed blobs.
pub const FREED_QUEUE: u32 = FREED.number() as u32;
/// The key of the [`QueueBounds`] of the receipts.
pub const RECEIPT_QUEUE: u32 = RECEIPTS.number() as u32;
/// The key of the [`QueueBounds`] of the requests.
pub const REQUEST_QUEUE: u32 = REQUEST_ORDER.number() as u32;
