//! Watches the free space on the disks of the metadata nodes.
//!
//! A metadata node ends when its disk is full. The leader therefore refuses new uploads while a majority of the nodes
//! still has room for everything else, such as deletes.

use super::RaftHandle;
use super::members::MemberView;
use super::state_machine::StateMachine;
use dfs_core::id::NodeId;
use dfs_core::refusal::Refusal;
use dfs_transport::lock::Mutex;
use std::collections::BTreeSet;

/// Free space below which a disk counts as nearly full, in addition to the space for snapshots.
const RESERVE_BYTES: u64 = 64 * 1024 * 1024;
/// The disk needs room for this many copies of the metadata state, because snapshots are written beside the state.
const STATE_COPIES: u64 = 3;

/// The metadata nodes whose disks are nearly full, as far as this node knows.
#[derive(Debug, Default)]
pub(super) struct FullDisks(Mutex<BTreeSet<NodeId>>);

impl FullDisks {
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
    fn is_nearly_full(&self) -> bool {
        let needed = RESERVE_BYTES + STATE_COPIES * self.snapshot_bytes();
        self.disk().space().is_ok_and(|space| space.available_bytes < needed)
    }
}

impl RaftHandle {
    /// Checks that a majority of the metadata nodes responds and has room for new files, if any disk is nearly full.
    ///
    /// # Errors
    /// [`Refusal::MetadataFull`].
    pub async fn check_space(&self) -> Result<(), Refusal> {
        if self.has_space() {
            return Ok(());
        }
        // The disks may have room again since the last check.
        self.look_at_space().await;
        self.introduce_to_all().await;
        if self.has_space() { Ok(()) } else { Err(Refusal::MetadataFull) }
    }

    fn has_space(&self) -> bool {
        let (mut voters, _) = self.members();
        voters.retain(|member| member.votes);
        let is_full = |member: &&MemberView| self.engine().full_disks.contains(member.id.node);
        let room = voters.iter().filter(|member| member.responds && !is_full(member)).count();
        !voters.iter().any(|member| is_full(&member)) || room * 2 > voters.len()
    }

    /// Updates what this node knows about its own disk.
    pub(super) async fn look_at_space(&self) {
        let (engine, node) = (self.engine(), self.member().node);
        let machine = engine.machine.clone();
        let Ok(is_nearly_full) = engine.scope.blocking(move || machine.is_nearly_full()).await else { return };
        if is_nearly_full != engine.full_disks.contains(node) {
            engine.full_disks.learn(node, is_nearly_full);
            if is_nearly_full {
                tracing::error!(name: "disk_space", "the disk is nearly full; the metadata leader may refuse new files");
            } else {
                tracing::info!(name: "disk_space", "the disk has room again");
            }
        }
    }
}
