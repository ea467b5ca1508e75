//! Reads the Raft log and the state of a metadata node.

use super::state_tables::{StateTables, TableReader};
use super::{InspectedNode, MetadataNodeView};
use crate::check::verdict::Failure;
use dfs_core::id::ChunkId;
use dfs_core::meta::{KnownChunk, KnownPage, known_chunks};
use dfs_engine::raft::inspect::{self, StoreView, StoredLog};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

/// Number of chunk groups that are read at once. A group consists of consecutive chunks of a blob.
const PAGE_GROUPS: usize = 1024;

/// Updates `view` with everything that has changed on the node.
pub(super) fn read(node: &InspectedNode, view: &mut MetadataNodeView) -> Result<(), Failure> {
    view.name = node.name.to_string();
    view.runs = node.runs;
    read_log(node, view).map_err(|error| node.unreadable(error))?;
    let store = state_store(node)?;
    let state = node.stores.peek(&store);
    let applied = state.as_ref().map(|state| inspect::applied(&**state)).transpose();
    let applied = applied.map_err(|error| node.unreadable(error))?.flatten();
    if view.state_store != store || view.applied != applied || view.state_hash.is_none() {
        let hash = state.filter(|_| applied.is_some()).map(|state| inspect::state_hash(&*state)).transpose();
        view.state_hash = hash.map_err(|error| node.unreadable(error))?;
        view.applied = applied;
        view.state_store = store;
    }
    Ok(())
}

fn read_log(node: &InspectedNode, view: &mut MetadataNodeView) -> io::Result<()> {
    let disk = node.disk.durable();
    let log = read_new_entries(|first| inspect::log(&disk, first), view)?;
    let purged = log.purged.map_or(0, |purged| purged.index);
    let gone = view.entries.iter().take_while(|entry| entry.place.index <= purged).count();
    view.entries.drain(..gone);
    view.first_new = view.first_new.saturating_sub(gone);
    (view.log, view.vote, view.purged) = (log.log, log.vote, log.purged);
    Ok(())
}

/// Reads the log entries after the last known one. If the last known entry has changed, reads the whole log.
pub(super) fn read_new_entries(
    read: impl Fn(u64) -> io::Result<StoredLog>,
    view: &mut MetadataNodeView,
) -> io::Result<StoredLog> {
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
    let (mut all, mut after) = (BTreeMap::new(), None);
    loop {
        let page = known_chunks(&StoreView(&*store), after, PAGE_GROUPS);
        let KnownPage { chunks, last } = page.map_err(|error| node.unreadable(error))?;
        all.extend(chunks.into_iter().map(|known| (known.chunk, known)));
        after = last;
        if after.is_none() {
            break;
        }
    }
    Ok((all, reader.read(&*store).map_err(|error| node.unreadable(error))?))
}
