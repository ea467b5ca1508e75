//! The names that events use for storage nodes.

use dfs_core::model::HostDisk;
use dfs_core::types::id::NodeId;
use dfs_core::wire::metadata::{Decision, Event, StartKind, StorageNodeInfo};
use std::collections::BTreeMap;

/// Maps the storage nodes in events to their disks, such as `h4:/mnt/disk1`.
///
/// Events store only node numbers, and the cluster knows only each node's current disk. An event
/// about a disk that was later removed or replaced therefore falls back to the node name.
#[derive(Clone, Debug, Default)]
pub struct DiskLabels(BTreeMap<NodeId, CurrentDisk>);

#[derive(Clone, Debug)]
struct CurrentDisk {
    disk: HostDisk,
    /// Events with a lower number are about one of the node's earlier disks.
    first_event: u64,
}

impl DiskLabels {
    /// Collects the disks of `nodes`. `events` must run from oldest to newest.
    pub fn new<'a>(
        nodes: impl IntoIterator<Item = &'a StorageNodeInfo>,
        events: impl IntoIterator<Item = &'a (u64, Event)>,
    ) -> DiskLabels {
        let mut disks = BTreeMap::new();
        for node in nodes {
            if let Some(disk) = node.disk.as_ref() {
                disks.insert(node.address.node, CurrentDisk { disk: disk.clone(), first_event: 0 });
            }
        }

        // A replacement disk keeps the node's number, but must not inherit the old disk's failures.
        for (number, event) in events {
            if let Decision::StorageNodeStarted { node, start, .. } = &event.decision
                && *start == StartKind::NewStore
                && let Some(current_disk) = disks.get_mut(node)
            {
                current_disk.first_event = *number;
            }
        }

        DiskLabels(disks)
    }

    /// Returns the disk that `node` used at the time of an event, if it is known.
    pub(super) fn disk(&self, node: NodeId, event_number: u64) -> Option<&HostDisk> {
        let CurrentDisk { disk, first_event } = self.0.get(&node)?;
        (event_number >= *first_event).then_some(disk)
    }
}
