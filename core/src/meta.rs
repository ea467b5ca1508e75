//! The metadata state machine: all files, their chunks, and the storage nodes that have copies of the chunks.
//!
//! The Raft log has an [`Entry`] for each change. [`apply`] computes how an entry changes the state, which is an
//! ordered map of byte strings. `apply` is a pure function: the same log gives the same state on every node, however
//! the entries are batched. The leader adds to an entry what cannot be derived from the state, such as the time and the
//! chosen storage nodes. `apply` checks these values.
//!
//! The module `tables` lists all tables of the state, with the types of their keys and records.
//!
//! **Copies and stores.** A *store* is the data directory of a storage node. The record of a node has a *generation*,
//! which increases when the node registers with another store. Each recorded copy has the generation of its store, and
//! counts only while the node still has this generation. So when a node registers with an empty store, all its copies
//! stop counting at once, and a late report cannot restore them.
//!
//! **No scans.** An entry looks up single keys. Until the key-value store has compacted them, a scan passes over all keys
//! that were deleted in its range, so the cost of an entry would depend on earlier ones. Therefore directories count
//! their entries, and the first key of each queue is remembered. Exceptions are the extents of one file, and the table of
//! uses: an entry looks for the newest file that uses a content, and the oldest ones are deleted first.
//!
//! Other modules judge the health of nodes ([`crate::liveness`]) and choose nodes for new chunks
//! ([`crate::placement`]).

mod attribute;
mod command;
mod copies;
mod copy_count;
mod copy_limit;
mod directory;
mod edit;
mod entry;
mod error;
mod event;
mod extent;
mod generation;
mod group;
mod group_facts;
mod group_index;
mod history;
pub mod inspect;
mod inventory;
mod layout;
mod level;
mod listing;
mod membership;
mod open_upload;
mod page;
mod proof;
mod read;
mod receipt;
mod reclaim;
mod record;
pub mod recovery;
mod removal;
mod rename;
mod replication;
mod report;
mod request;
mod resume;
mod small_file;
mod storage_nodes;
mod surplus;
mod table;
mod tables;
mod totals;
mod transaction;
mod tree;
mod upload;
mod version;
mod view;

#[cfg(test)]
mod tests;

pub use command::{
    Allocation, Command, ConfirmPosition, CreateUpload, CreatedUpload, Initialise, LogCommand, Outcome, PlaceGroup,
    Proposal, ReclaimSpace, RecordCopies, RecordEvents, RecordReceipts, RecordRequest, RegisterNode, ReserveIds,
    StoreSmallFile, Tick, UncountCopies,
};
pub use copies::{KnownChunk, KnownPage, known_chunks};
pub use copy_count::count_copies;
pub use entry::{Caller, Entry};
pub use error::{DamagedRecord, MetadataError, StateError};
pub use event::events;
pub use extent::list_extents;
pub use group_facts::{chunk_facts, group_facts};
pub use group_index::{scan_groups, unindexed_groups};
pub use history::{HistoryProgress, has_position};
pub use inventory::check_inventory;
pub use level::{find_entry, list_level};
pub use listing::list;
pub use open_upload::list_uploads;
pub use proof::{check_reports, confirmed_copies, confirmed_receipts, unrecorded_chunks};
pub use read::{
    PlacementNeed, all_nodes, allocation_state, cluster, counters, creation_state, locate, needs_ticks, node, quorum,
    stat, time, token_secret,
};
pub use receipt::{find_receipts, receipts};
pub use reclaim::{can_reclaim, expired_uploads, freed_blobs, listed_bytes};
pub use record::{CopyChange, NodeRecord, ReceiptRecord};
pub use removal::list_deleted;
pub use replication::show_replication;
pub use request::was_executed;
pub use resume::{OpenGroup, locate_upload, resumption_state};
pub use small_file::{confirm as confirm_small_file, placement as small_file_placement};
pub use storage_nodes::StorageNodes;
pub use totals::ReservedIds;
pub use view::{AppliedEntry, Changes, Pairs, StateOverlay, StateReader};

use crate::refusal::Refusal;
use transaction::Transaction;

/// The key of the secret from which the keys of storage nodes are derived. Backups do not contain this record.
pub const SECRET_KEY: [u8; 1] = [tables::TOKEN_SECRET.number()];

/// Computes how one log entry changes the state. If the command is refused, only cluster time advances and expired
/// request results are removed. A state that is known to be an old copy refuses every command, and does not change.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn apply(view: &dyn StateReader, entry: &Entry) -> Result<AppliedEntry, StateError> {
    let mut tx = Transaction::open(view)?;
    if tx.counters.history.outdated_by.is_some() {
        return Ok(AppliedEntry { changes: Changes::new(), outcome: Err(Refusal::RecoveryNeeded) });
    }
    history::enter(&mut tx, entry.leadership);
    tx.advance(entry.time);
    request::expire(&mut tx)?;
    let unchanged = tx.clone();
    match entry.execute(&mut tx) {
        Ok(outcome) => {
            tx.counters.history.position.changes += u64::from(tx.differs_from(&unchanged)?);
            Ok(AppliedEntry { changes: tx.into_changes(), outcome: Ok(outcome) })
        }
        Err(MetadataError::Refused(refusal)) => {
            Ok(AppliedEntry { changes: unchanged.into_changes(), outcome: Err(refusal) })
        }
        Err(MetadataError::State(error)) => Err(error),
    }
}
