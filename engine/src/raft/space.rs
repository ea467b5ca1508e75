//! Watches the free space on the disks of the metadata nodes.
//!
//! A metadata node exits when its disk is full. The leader therefore refuses new uploads early,
//! while a majority of the nodes still has free space for other changes, such as deletes.

use super::state_machine::StateMachine;
use dfs_core::id::NodeId;
use dfs_transport::lock::Mutex;
use std::collections::BTreeSet;

/// Free space below which a disk counts as nearly full, in addition to the space for snapshots.
const RESERVE_BYTES: u64 = 64 * 1024 * 1024;
/// The disk needs free space for this many copies of the metadata state, to write snapshots.
const STATE_COPIES: u64 = 3;

/// The metadata nodes whose disks are nearly full, as far as this node knows.
#[derive(Debug, Default)]
pub(super) struct FullDisks(Mutex<BTreeSet<NodeId>>);

impl FullDisks {
    /// Records whether a node's disk is nearly full.
    pub(super) fn learn(&self, node: NodeId, is_nearly_full: bool) {
        let mut nodes = self.0.lock();
        if is_nearly_full {
            nodes.insert(node);
        } else {
            nodes.remove(&node);
        }
    }

    pub(super) fn contains(&self, node: NodeId) -> bool {
        self.0.lock().contains(&node)
    }
}

impl StateMachine {
    /// Returns true if the disk is nearly full. Blocks the thread.
    pub(super) fn is_nearly_full(&self) -> bool {
        let required_bytes = RESERVE_BYTES + STATE_COPIES * self.snapshot_bytes();
        self.disk().space().is_ok_and(|space| space.available_bytes < required_bytes)
    }
}
