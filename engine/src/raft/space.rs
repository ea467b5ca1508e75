//! Watches the free space on the disks of the metadata nodes.
//!
//! A metadata node stops when its disk is full. The leader therefore refuses new uploads early,
//! while a majority of the nodes still has free space for other changes, such as deletes.
//!
//! The limits follow the state's size. They count the space that the log and an unfinished snapshot
//! already take, so a disk does not become full and free again with each snapshot.

use super::DIRECTORY;
use super::state_machine::StateMachine;
use crate::disk::Disk;
use dfs_core::types::id::NodeId;
use dfs_transport::lock::Mutex;
use std::collections::BTreeSet;
use std::io;

/// Free space below which a disk counts as nearly full, in addition to the space for snapshots.
const RESERVE_BYTES: u64 = 64 * 1024 * 1024;
/// Free space that a node needs to start: for a segment of the log, and for a table of the state.
const START_BYTES: u64 = 16 * 1024 * 1024;
/// A disk with free space for this many snapshots is never nearly full.
const SNAPSHOT_COPIES: u64 = 3;

/// The metadata nodes whose disks are short of space, as far as this node knows.
#[derive(Debug, Default)]
pub(super) struct FullDisks(Mutex<BTreeSet<NodeId>>);

impl FullDisks {
    /// Records whether a node's disk is short of space.
    pub(super) fn learn(&self, node: NodeId, is_short: bool) {
        let mut nodes = self.0.lock();
        if is_short {
            nodes.insert(node);
        } else {
            nodes.remove(&node);
        }
    }

    pub(super) fn contains(&self, node: NodeId) -> bool {
        self.0.lock().contains(&node)
    }
}

/// How a metadata node uses its disk. All sizes are in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MetadataSpace {
    /// The size of the metadata state.
    pub state_bytes: u64,
    /// The size of the current snapshot.
    pub snapshot_bytes: u64,
    /// The size of the Raft log.
    pub log_bytes: u64,
    /// The size of the snapshots that are being written or received.
    pub temporary_bytes: u64,
    /// The free space of the file system.
    pub available_bytes: u64,
}

impl MetadataSpace {
    /// Returns the free space below which the disk counts as nearly full.
    ///
    /// The snapshot's size limits the result. The state's size includes deleted rows until they are
    /// compacted, which may never happen while uploads are refused.
    #[must_use]
    pub fn required_bytes(&self) -> u64 {
        RESERVE_BYTES + self.growth_bytes().min(SNAPSHOT_COPIES * self.snapshot_bytes)
    }

    /// Returns how much more space the node may use without any growth of the state.
    ///
    /// The log and a new snapshot can each reach the state's size. Installing the snapshot needs a
    /// second store.
    fn growth_bytes(&self) -> u64 {
        let log_growth = self.state_bytes.saturating_sub(self.log_bytes);
        let snapshot_growth = self.state_bytes.saturating_sub(self.temporary_bytes);
        log_growth + snapshot_growth + self.state_bytes
    }

    pub(super) fn is_nearly_full(&self) -> bool {
        self.available_bytes < self.required_bytes()
    }

    /// Returns true if the disk would be nearly full after the state has grown by a fifth.
    ///
    /// The disk needs five times the state, so such growth takes the state's size once more.
    pub(super) fn is_low(&self) -> bool {
        self.available_bytes < RESERVE_BYTES + self.growth_bytes() + self.state_bytes
    }
}

/// Returns the size of the snapshots that are being written or received.
fn temporary_bytes(disk: &dyn Disk) -> io::Result<u64> {
    // A file can be renamed or removed meanwhile.
    let names = disk.list(DIRECTORY)?;
    Ok(names
        .iter()
        .filter(|name| name.ends_with(".tmp"))
        .filter_map(|name| disk.open(&format!("{DIRECTORY}/{name}")).ok()?.length().ok())
        .sum())
}

/// Returns true if a stopped metadata node lacks the disk space to start again. Blocks the thread.
///
/// # Errors
/// The data directory cannot be read.
pub fn is_disk_full(disk: &dyn Disk) -> io::Result<bool> {
    // A start deletes the temporary files.
    Ok(disk.space()?.available_bytes + temporary_bytes(disk)? < START_BYTES)
}

impl StateMachine {
    /// Measures the use of the disk. Blocks the thread.
    pub(super) fn measure_space(&self) -> io::Result<MetadataSpace> {
        let disk = self.disk();
        let available_bytes = disk.space()?.available_bytes;
        let temporary_bytes = temporary_bytes(disk)?;

        let log_bytes = self.log().map_or(0, |log| log.bytes_from(0));
        Ok(MetadataSpace {
            state_bytes: self.state_bytes(),
            snapshot_bytes: self.snapshot_bytes(),
            log_bytes,
            temporary_bytes,
            available_bytes,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STATE: u64 = 60 << 30;

    #[test]
    fn deleted_rows_in_the_store_cause_a_warning_but_refuse_no_uploads() {
        let space = MetadataSpace {
            state_bytes: STATE,
            snapshot_bytes: STATE / 10,
            available_bytes: STATE,
            ..MetadataSpace::default()
        };

        assert!(space.is_low());
        assert!(!space.is_nearly_full());
    }

    #[test]
    fn a_disk_is_low_below_six_times_the_state_and_nearly_full_below_five_in_every_phase() {
        for (log_bytes, temporary_bytes) in [(0, 0), (STATE, 0), (STATE, STATE)] {
            let disk_of = |capacity: u64| MetadataSpace {
                state_bytes: STATE,
                snapshot_bytes: STATE,
                log_bytes,
                temporary_bytes,
                available_bytes: RESERVE_BYTES + capacity - 2 * STATE - log_bytes - temporary_bytes,
            };

            assert!(!disk_of(6 * STATE).is_low());
            assert!(disk_of(6 * STATE - 1).is_low());
            assert!(!disk_of(5 * STATE).is_nearly_full());
            assert!(disk_of(5 * STATE - 1).is_nearly_full());
        }
    }
}
