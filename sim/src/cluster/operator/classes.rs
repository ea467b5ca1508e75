//! Waits until all data is on its class of disks, and then checks that nothing moves any more.
//!
//! The check reads the metadata's tables, and shares no code with the balancer.

use crate::check::verdict::{Failure, Verdict};
use crate::cluster::inspect::NewestState;
use crate::cluster::test_cluster::TestCluster;
use crate::workload::checked_user::CheckedUser;
use dfs_core::model::BalanceState;
use dfs_core::placement::class::{ClassPreference, DiskClass};
use dfs_core::types::id::{ChunkIndex, NodeId};
use dfs_core::wire::metadata::{Health, NodeMode, StorageNodeInfo};
use std::time::Duration;
use tokio::time::Instant;

/// Name of the guarantee that data reaches its class of disks, and then stays there.
pub const CLASSES_SETTLE: &str = "classes-settle";

/// Maximum time until the quiet period has ended.
const SETTLES_WITHIN: Duration = Duration::from_secs(900);
/// For how long nothing may move. It covers two of the balancer's pauses.
const QUIET_TIME: Duration = Duration::from_secs(130);
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// A disk with this much free space must take replicas of its class. It is 10 % of the disk.
const AMPLE_BYTES: u64 = crate::world::disk::CAPACITY_BYTES_DEFAULT / 10;

/// Waits until no replica could move to its class, and no move has been ordered for a while.
pub async fn until_classes_settle(cluster: &mut TestCluster, judge: CheckedUser<'_>) -> Verdict {
    let admin = judge.user.client().admin();
    let started_at = Instant::now();
    let mut quiet_since = started_at;
    let mut moves = None;

    loop {
        cluster.check_for(&judge.shared.oracle, POLL_INTERVAL).await?;
        let balance = admin.status().await?.repair.balance;
        let nodes = admin.nodes().await?.storage;
        let finding = cluster.newest_state().and_then(|state| find_wrong_class(state, &nodes));

        let has_moved = moves.replace(balance.moves) != Some(balance.moves);
        if has_moved || balance.state == BalanceState::Moving {
            quiet_since = Instant::now();
        } else if finding.is_none() && quiet_since.elapsed() >= QUIET_TIME {
            judge.shared.tally.checked(CLASSES_SETTLE, 1);
            return Ok(());
        }

        if started_at.elapsed() > SETTLES_WITHIN {
            return Err(
                Failure::liveness(CLASSES_SETTLE, format!("{finding:?}; {balance:?}")).into()
            );
        }
    }
}

/// Describes a chunk or stripe that could use a disk of its class without a worse spread.
fn find_wrong_class(state: &NewestState, nodes: &[StorageNodeInfo]) -> Option<String> {
    for (&(number, index), group) in state.tables.groups.iter().filter(|(id, _)| !id.1.is_parity())
    {
        let blob = &state.tables.blobs[&number];
        let Some(length) = blob.length() else { continue };
        let class = match blob.preference {
            ClassPreference::Auto if length <= 1 << 20 => DiskClass::Ssd,
            ClassPreference::Ssd => DiskClass::Ssd,
            ClassPreference::Auto | ClassPreference::Hdd => DiskClass::Hdd,
        };

        // List the chunks that must be spread together: each stripe, or else each chunk alone.
        let sets: Vec<Vec<ChunkIndex>> = match group.coding {
            Some(coding) => {
                let stripes = coding.shape.stripes(index);
                stripes
                    .map(|stripe| stripe.shards().map(|shard| stripe.chunk(shard)).collect())
                    .collect()
            }
            None => group.known().slots().map(|slot| vec![index.chunk(slot)]).collect(),
        };
        for set in sets {
            let chunks = set.iter().filter_map(|index| state.chunk(number, *index));
            let holders: Vec<NodeId> = chunks.flat_map(|chunk| chunk.holders.clone()).collect();
            if let Some(disk) = better_disk(&holders, class, nodes) {
                return Some(format!(
                    "{set:?} of blob {number} are on {holders:?}, but not on {disk}"
                ));
            }
        }
    }
    None
}

/// Returns a disk of `class` that could replace one of the `holders`, which has the other class.
///
/// The disk is in the same zone, and either on the same host or on one without a holder.
fn better_disk(holders: &[NodeId], class: DiskClass, nodes: &[StorageNodeInfo]) -> Option<NodeId> {
    let (used_disks, free_disks): (Vec<_>, Vec<_>) =
        nodes.iter().partition(|node| holders.contains(&node.address.node));
    let can_replace = |disk: &StorageNodeInfo, holder: &StorageNodeInfo| {
        let is_new_host = used_disks.iter().all(|used| used.location != disk.location);
        holder.class != class
            && holder.location.zone == disk.location.zone
            && (holder.location == disk.location || is_new_host)
    };

    let better_disk = free_disks.into_iter().find(|disk| {
        (disk.class, disk.health, disk.mode) == (class, Health::Alive, NodeMode::Active)
            && disk.load.is_some_and(|load| load.available_bytes >= AMPLE_BYTES)
            && used_disks.iter().any(|holder| can_replace(disk, holder))
    });
    better_disk.map(|disk| disk.address.node)
}
