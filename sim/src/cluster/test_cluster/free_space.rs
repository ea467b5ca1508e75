//! Makes the disks of storage nodes nearly full and unequal.
//!
//! Filling them with chunks would take too long, so another program's data takes the space. Unlike
//! a fault, that data stays when the cluster is healed.

use super::TestCluster;
use crate::check::verdict::Verdict;
use crate::cluster::{NodeName, User};
use crate::world::random::Random;
use dfs_core::limit::CHUNK_BYTES_DEFAULT;
use dfs_core::types::id::NodeId;
use tokio::time::sleep;

/// The free space below which a disk accepts no new files, in bytes.
pub const FULL_DISK_BYTES: u64 = CHUNK_BYTES_DEFAULT as u64;

/// The upper bounds for the space that a nearly full disk has left, in bytes.
const SPACE_BYTES_MAX: [u64; 3] = [2 << 20, 16 << 20, 128 << 20];

impl TestCluster {
    /// Leaves each disk a different, small amount of space. Some may fill up within a round.
    pub async fn limit_free_space(&mut self, user: &User, random: &mut Random) -> Verdict {
        let draw_space = |_| {
            let bytes_max = SPACE_BYTES_MAX[random.index(SPACE_BYTES_MAX.len())];
            Some(FULL_DISK_BYTES + random.within(0..=bytes_max))
        };
        self.leave_free_space(user, draw_space).await
    }

    /// Reduces each disk's space for chunks to `free_bytes`, unless that returns `None`.
    ///
    /// All storage nodes must be running. The leader knows the new space when this returns.
    pub async fn leave_free_space(
        &mut self,
        user: &User,
        mut free_bytes: impl FnMut(NodeId) -> Option<u64>,
    ) -> Verdict {
        // Start from the nodes' reports, which allow for their reserves and preallocated space.
        self.until_loads_are_reported(user).await?;
        for node in user.client().admin().nodes().await?.storage {
            let name = NodeName::storage(node.address.node);
            if let Some(load) = node.load
                && let Some(bytes) = free_bytes(name.id)
            {
                self.trace.record("space", format_args!("{name} has {bytes} bytes left"));
                self.machine(name)?
                    .disk()
                    .add_foreign_data(load.available_bytes.saturating_sub(bytes));
            }
        }

        self.until_loads_are_reported(user).await
    }

    /// Keeps new backups of the metadata from taking space, until the limits are lifted.
    ///
    /// Low space triggers backups, and every disk holds space for the next one. After a busy round,
    /// that alone can fill disks with a few free megabytes.
    pub fn exempt_backups(&mut self) {
        for member in &self.cluster.storage {
            member.machine().disk().exempt_files(&["backups/", "SPARE"]);
        }
    }

    /// Gives all disks their space back.
    pub fn lift_space_limits(&mut self) {
        for member in &self.cluster.storage {
            member.machine().disk().remove_foreign_data();
        }
    }

    /// Waits until each running storage node has measured its disk and sent a heartbeat.
    pub async fn until_loads_are_reported(&self, user: &User) -> Verdict {
        sleep(3 * user.client().admin().settings().await?.heartbeat_interval()).await;
        self.check()
    }
}
