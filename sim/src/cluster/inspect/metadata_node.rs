//! Reads the Raft log and the state of a metadata node.

use super::state_tables::TableReader;
use super::{InspectedNode, MetadataNodeView, StateTables};
use crate::check::claims::QUICK_CHECKS_MISS_NOTHING;
use crate::check::verdict::Failure;
use dfs_core::types::id::ChunkId;
use dfs_engine::raft::inspect::{self, StoreView, StoredLog};
use dfs_metadata::inspect::{check_delegations, find_census_error};
use dfs_metadata::{KnownChunk, KnownPage, known_chunks};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

/// Number of chunk groups to read per page.
const PAGE_GROUPS: usize = 1024;

/// Updates `view` with everything that has changed on the node.
pub(super) fn read(node: &InspectedNode, view: &mut MetadataNodeView) -> Result<(), Failure> {
    view.name = node.name.to_string();
    view.runs = node.runs;
    read_log(node, view).map_err(|error| node.unreadable(error))?;

    let store_name = state_store(node)?;
    let state = node.stores.peek(&store_name);
    let applied = state.as_ref().map(|state| inspect::applied(&**state)).transpose();
    let applied = applied.map_err(|error| node.unreadable(error))?.flatten();

    // Hash the state again only if it may have changed.
    let needs_new_hash =
        view.state_store != store_name || view.applied != applied || view.state_hash.is_none();
    if needs_new_hash {
        view.state_hash = match state {
            Some(state) if applied.is_some() => {
                Some(inspect::state_hash(&*state).map_err(|error| node.unreadable(error))?)
            }
            _ => None,
        };
        view.applied = applied;
        view.state_store = store_name;
    }
    Ok(())
}

/// Updates `view` from the node's durable Raft log.
fn read_log(node: &InspectedNode, view: &mut MetadataNodeView) -> io::Result<()> {
    let disk = node.disk.durable();
    let log = read_new_entries(|first| inspect::log(&disk, first), view)?;

    // Drop the cached entries that the node has purged, and shift `first_new` to match.
    let purged_index = log.purged.map_or(0, |place| place.index);
    let purged_count =
        view.entries.iter().take_while(|entry| entry.place.index <= purged_index).count();
    view.entries.drain(..purged_count);
    view.first_new = view.first_new.saturating_sub(purged_count);

    view.log = log.log;
    view.vote = log.vote;
    view.purged = log.purged;
    Ok(())
}

/// Appends new log entries to `view`, or rereads the whole log if its end was replaced.
///
/// `read` returns the log from the given index on.
pub(super) fn read_new_entries(
    read: impl Fn(u64) -> io::Result<StoredLog>,
    view: &mut MetadataNodeView,
) -> io::Result<StoredLog> {
    // If the last cached entry is still in the log, only the entries after it are new.
    if let Some(last) = view.entries.last() {
        let mut log = read(last.place.index)?;
        if log.entries.first() == Some(last) {
            view.first_new = view.entries.len();
            view.entries.extend(log.entries.drain(1..));
            return Ok(log);
        }
    }

    let mut log = read(0)?;
    view.entries = std::mem::take(&mut log.entries);
    view.first_new = 0;
    Ok(log)
}

/// Returns the name of the key-value store that contains the metadata state.
fn state_store(node: &InspectedNode) -> Result<String, Failure> {
    inspect::state_store(&*node.disk.live_copy().mount()).map_err(|error| node.unreadable(error))
}

/// Reads the chunks and the tables of a metadata state.
pub(super) fn read_state(
    node: &InspectedNode,
    reader: &mut TableReader,
) -> Result<(BTreeMap<ChunkId, KnownChunk>, Arc<StateTables>), Failure> {
    let Some(store) = node.stores.peek(&state_store(node)?) else { return Ok(Default::default()) };

    check_delegations(&StoreView(&*store)).map_err(|error| node.unreadable(error))?;

    let census_error = find_census_error(&StoreView(&*store));
    if let Some(detail) = census_error.map_err(|error| node.unreadable(error))? {
        return Err(Failure::correctness(QUICK_CHECKS_MISS_NOTHING, detail));
    }

    let mut all_chunks = BTreeMap::new();
    let mut cursor = None;
    loop {
        let page = known_chunks(&StoreView(&*store), cursor, PAGE_GROUPS);
        let KnownPage { chunks, last } = page.map_err(|error| node.unreadable(error))?;
        all_chunks.extend(chunks.into_iter().map(|chunk_info| (chunk_info.chunk, chunk_info)));
        cursor = last;
        if cursor.is_none() {
            break;
        }
    }

    Ok((all_chunks, reader.read(&*store).map_err(|error| node.unreadable(error))?))
}
