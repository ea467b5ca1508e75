//! Creates the files of a new metadata cluster that starts with a generated state.
//!
//! Only `dfs-bench` calls this module. It is here because no other crate may use openraft.
//!
//! All members get the same snapshot and the same key-value store. Only their logs differ.

use super::log_store::LogStore;
use super::snapshot::{SnapshotWriter, StatePosition};
use super::state_machine::{self, StateMachine};
use super::types::{LogId, Member, MemberId, Membership, StoredMembership, Vote, log_id};
use super::{RaftOpenError, open_directory};
use crate::directory_level;
use crate::disk::Disk;
use crate::key_value::{KeyValueStores, Pair, Pairs};
use dfs_core::format::{FormatLevel, LevelRange};
use dfs_core::types::id::NodeId;
use dfs_metadata::SECRET_KEY;
use dfs_transport::world::Scope;
use openraft::storage::RaftLogStorage;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

/// The path of the snapshot in a data directory.
pub const SNAPSHOT_PATH: &str = state_machine::SNAPSHOT;
/// The number of pairs in a page of the snapshot, which then has about the usual size.
const PAGE_PAIRS: usize = 6000;
/// The term of the snapshot's last entry.
const TERM: u64 = 1;

/// Returns the id of the snapshot's last entry. Its index is high, as in a cluster with a past.
fn last_entry() -> LogId {
    log_id(TERM, 1_000_000)
}

fn member_id(node: NodeId) -> MemberId {
    MemberId { node, log: node.0 }
}

/// Writes a state as the snapshot of a cluster with these voters. Blocks the thread.
///
/// `pairs` are in key order, and `secret` is the value of [`SECRET_KEY`].
///
/// # Errors
/// The disk failed, or there are no voters.
pub fn write_snapshot(
    disk: &dyn Disk,
    pairs: impl Iterator<Item = Pair>,
    secret: Option<Vec<u8>>,
    voters: &BTreeMap<NodeId, SocketAddr>,
) -> io::Result<()> {
    let members: BTreeMap<MemberId, Member> =
        voters.iter().map(|(&node, &address)| (member_id(node), Member { address })).collect();
    let voter_ids: BTreeSet<MemberId> = members.keys().copied().collect();
    let membership = Membership::new(vec![voter_ids], members).map_err(io::Error::other)?;
    let position = StatePosition {
        last: Some(last_entry()),
        membership: StoredMembership::new(Some(last_entry()), membership),
        ..StatePosition::default()
    };

    directory_level::write(disk, FormatLevel::NEWEST)?;
    open_directory(disk)?;
    let mut writer = SnapshotWriter::create(disk, SNAPSHOT_PATH, &position, secret)?;

    let mut pairs = pairs.filter(|(key, _)| *key != SECRET_KEY);
    loop {
        let page: Pairs = pairs.by_ref().take(PAGE_PAIRS).collect();
        if page.is_empty() {
            return writer.finish().map(drop);
        }
        writer.page(&page)?;
    }
}

/// Fills the key-value store of a data directory that has only a snapshot, and closes it again.
///
/// # Errors
/// The disk failed, or the snapshot is damaged.
pub async fn load_state(
    scope: &Scope,
    disk: Arc<dyn Disk>,
    stores: Arc<dyn KeyValueStores>,
    levels: LevelRange,
) -> io::Result<()> {
    let machine = StateMachine::open(scope, disk, stores, levels).await?;
    let is_complete = machine.applied() == Some(last_entry().index);
    drop(machine.close());

    is_complete.ok_or_else(|| io::Error::other("the snapshot is damaged"))
}

/// Creates a voter's log, which continues after the snapshot.
///
/// # Errors
/// The disk failed.
pub async fn create_log(
    scope: &Scope,
    disk: Arc<dyn Disk>,
    node: NodeId,
) -> Result<(), RaftOpenError> {
    let member = member_id(node);
    let mut log = LogStore::open(scope, node, disk, member.log, None).await?;

    // Saving the vote also makes the purge durable.
    log.purge(last_entry()).await.map_err(RaftOpenError::Storage)?;
    log.save_vote(&Vote::new(TERM, member)).await.map_err(RaftOpenError::Storage)
}
