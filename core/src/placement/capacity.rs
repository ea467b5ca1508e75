//! Usable space: how many more bytes of files fit, with replicas spread over failure domains.
//!
//! The total free space overstates this. A node stores at most one replica of a chunk, and each
//! host, rack or zone must leave at least one replica for each of the others. So small disks limit
//! the use of large ones.
//!
//! Only live nodes that stay in the cluster count, and a disk that has failed or hangs counts like
//! a dead one. If there are fewer nodes than replicas, the result assumes one replica per node.
//!
//! With both classes of disks, the result is that for the class of data of which less fits.

mod class_fill;

use crate::limit::{CHUNK_BYTES_DEFAULT, LIMITING_NODES_MAX};
use crate::placement::class::DiskClass;
use crate::placement::erasure::{CodingTotals, SHARDS, SpreadLimit};
use crate::placement::location::{DomainKind, Domains};
use crate::placement::quorum::WriteQuorum;
use crate::types::id::NodeId;
use crate::types::time::WallTime;
use crate::types::traffic::Traffic;
use crate::types::unit::ByteCount;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The limiting nodes are reported if more than 1/N of the free space is unusable.
const STRANDED_PART: u64 = 10;
/// Headers, checksums and alignment take less than 1/N of the space of chunks from 512 KiB on.
const OVERHEAD_PART: u64 = 50;

/// The space for files with the cluster's default number of copies. Sizes are in bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsableSpace {
    /// The size of the files that still fit.
    pub free_bytes: u64,
    /// `free_bytes`, plus the size of the stored chunks divided by the number of replicas.
    pub total_bytes: u64,
    /// Disk space that would still be free, but unusable, after storing `free_bytes` of files.
    pub stranded_bytes: u64,
    /// The nodes that would fill up, fullest first. At most [`LIMITING_NODES_MAX`].
    ///
    /// Empty unless much space is stranded.
    pub limited_by: Vec<NodeId>,
}

impl UsableSpace {
    /// Adjusts the sizes for erasure-coded data, which takes less space than replicas.
    ///
    /// The free space stays the same, because new files are written with all their replicas.
    #[must_use]
    pub fn with_coding(self, totals: CodingTotals, replication: u8) -> UsableSpace {
        // So far, the sizes treat every byte on disk as part of a replica. Replace the coded data's
        // share with its real size. `used` is then the size of the stored files.
        let coded_as_replicas =
            (totals.coded_bytes + totals.parity_bytes) / u64::from(replication.max(1));
        let used_as_replicas = self.total_bytes - self.free_bytes;
        let used =
            used_as_replicas + totals.coded_bytes - coded_as_replicas.min(totals.coded_bytes);

        UsableSpace { total_bytes: self.free_bytes.saturating_add(used), ..self }
    }
}

/// The space of a live storage node.
#[derive(Clone, Copy, Debug)]
pub struct NodeSpace {
    /// The id of the node.
    pub node: NodeId,
    /// The failure domains of the node.
    pub domains: Domains,
    /// The class of the node's disk; absent if the cluster has only one class.
    pub class: Option<DiskClass>,
    /// The load that the node last reported.
    pub load: StorageLoad,
}

/// Divides each file system's size and free space among the nodes that share it.
///
/// Sums over the nodes then count each file system once.
pub fn divide_shared(nodes: &mut [NodeSpace]) {
    let mut node_counts: BTreeMap<u64, u64> = BTreeMap::new();
    for file_system in nodes.iter().filter_map(|node| node.load.file_system) {
        *node_counts.entry(file_system).or_default() += 1;
    }

    for NodeSpace { load, .. } in nodes {
        let node_count = load.file_system.map_or(1, |id| node_counts[&id]);
        load.capacity_bytes /= node_count;
        load.available_bytes /= node_count;
    }
}

/// Returns how many bytes of deleted chunks a node's file system has yet to report as free.
///
/// `unreleased_bytes` is the result for the `old` load, and `new` is the node's next one.
#[must_use]
pub fn unreleased_after(unreleased_bytes: u64, old: &StorageLoad, new: &StorageLoad) -> u64 {
    let size = |load: &StorageLoad| load.chunk_bytes.saturating_add(load.available_bytes);
    let missing_bytes = unreleased_bytes.saturating_add(size(old)).saturating_sub(size(new));

    // Other programs can take space too, so count no more than was deleted.
    let deleted_bytes = old.chunk_bytes.saturating_sub(new.chunk_bytes);
    missing_bytes.min(unreleased_bytes.saturating_add(deleted_bytes))
}

/// Returns a node's load once its file system has released `bytes` of deleted chunks.
#[must_use]
pub fn after_release(load: StorageLoad, bytes: u64) -> StorageLoad {
    let available_bytes = load.available_bytes.saturating_add(bytes);
    let regains_space = load.is_full() && available_bytes >= u64::from(CHUNK_BYTES_DEFAULT);
    StorageLoad { available_bytes, refuses_chunks: load.refuses_chunks && !regains_space, ..load }
}

/// Returns the live `nodes` as they will be once all deleted data is freed.
///
/// `reclaimable_bytes` returns the cluster's deleted data, with redundancy, without the blobs that
/// the given node has already deleted. Each of the `node_count` storage nodes is assumed to hold
/// it in proportion to its chunks, and an offline node to be of average size. Call
/// [`divide_shared`] first.
#[must_use]
pub fn after_reclaiming(
    nodes: &[NodeSpace],
    node_count: usize,
    reclaimable_bytes: impl Fn(NodeId) -> u64,
) -> Vec<NodeSpace> {
    let live_bytes: u128 = nodes.iter().map(|node| u128::from(node.load.chunk_bytes)).sum();
    let stored_bytes = (live_bytes * node_count as u128 / nodes.len().max(1) as u128).max(1);

    let mut nodes = nodes.to_vec();
    for NodeSpace { node, load, .. } in &mut nodes {
        let share = u128::from(reclaimable_bytes(*node)) * u128::from(load.chunk_bytes);
        let bytes = u64::try_from(share / stored_bytes).unwrap_or(u64::MAX).min(load.chunk_bytes);

        // A full disk stays full unless it gains a whole chunk. Less is not worth a writer's wait.
        if load.is_full() && bytes >= CHUNK_BYTES_DEFAULT.into() {
            load.refuses_chunks = false;
        }
        if !load.refuses_chunks {
            load.available_bytes = load.available_bytes.saturating_add(bytes);
            load.chunk_bytes -= bytes;
        }
    }
    nodes
}

/// Returns the space that uploads with `replication` replicas can use now.
///
/// Nothing is free unless the nodes meet `quorum`. Call [`divide_shared`] first.
#[must_use]
pub fn for_uploads(nodes: &[NodeSpace], replication: u8, quorum: WriteQuorum) -> UsableSpace {
    let mut nodes = nodes.to_vec();
    nodes.retain(|node| !node.load.is_faulty());
    let domains: Vec<Domains> = nodes.iter().map(|node| node.domains).collect();
    let has_quorum = quorum.is_met(&domains);

    // A node refuses uploads once less than a chunk fits.
    for NodeSpace { load, .. } in &mut nodes {
        let bytes = load.available_bytes.saturating_sub(CHUNK_BYTES_DEFAULT.into());
        load.available_bytes = if has_quorum { bytes - bytes / OVERHEAD_PART } else { 0 };
    }
    usable(&nodes, replication)
}

/// Returns the total length of one shard of each stripe, if stripes fill these nodes.
#[must_use]
pub fn shard_bytes(nodes: &[NodeSpace], limit: SpreadLimit) -> u64 {
    let replicas_max = DomainKind::ALL.map(|kind| limit.shards_per(kind).into());
    let mut nodes: Vec<&NodeSpace> = nodes.iter().collect();
    nodes.sort_by_key(|node| node.domains.0);
    ReplicaSpread { replicas_max }.largest_size(&nodes, SHARDS as u64)
}

/// Returns the space for chunks with `replication` replicas on these nodes.
fn usable(nodes: &[NodeSpace], replication: u8) -> UsableSpace {
    let replicas = usize::from(replication).min(nodes.len()).max(1);
    let domain_counts = Domains::count(&nodes.iter().map(|node| node.domains).collect::<Vec<_>>());
    // A failure domain must leave one replica for each other domain of its kind.
    let layout = ReplicaSpread {
        replicas_max: domain_counts.map(|count| (replicas + 1 - count.clamp(1, replicas)) as u64),
    };
    let replicas = replicas as u64;

    let mut nodes: Vec<&NodeSpace> = nodes.iter().collect();
    nodes.sort_by_key(|node| node.domains.0);
    let sum = |bytes: fn(&NodeSpace) -> u64| {
        nodes.iter().map(|node| bytes(node)).fold(0, u64::saturating_add)
    };
    let available_bytes = sum(free_space);
    let mut free_bytes = layout.largest_size(&nodes, replicas);
    if DiskClass::are_mixed(nodes.iter().filter_map(|node| node.class)) {
        for class in DiskClass::ALL {
            free_bytes =
                class_fill::fitting_bytes(&nodes, &layout, replicas as usize, class, free_bytes);
        }
    }

    // If much space is stranded, try one byte more to see which nodes are the limit.
    let stranded_bytes = available_bytes - free_bytes * replicas;
    let mut full_nodes = BTreeSet::new();
    if stranded_bytes > available_bytes / STRANDED_PART {
        layout.storable_bytes(
            &nodes,
            &DomainKind::ALL,
            free_bytes.saturating_add(1),
            &mut full_nodes,
        );
    }

    UsableSpace {
        free_bytes,
        total_bytes: free_bytes.saturating_add(sum(|node| node.load.chunk_bytes) / replicas),
        stranded_bytes,
        limited_by: full_nodes.into_iter().take(LIMITING_NODES_MAX).map(|(_, node)| node).collect(),
    }
}

pub(crate) fn free_space(node: &NodeSpace) -> u64 {
    if node.load.refuses_chunks { 0 } else { node.load.available_bytes }
}

/// How the replicas of a chunk are spread.
struct ReplicaSpread {
    /// The maximum number of replicas in one failure domain, indexed by [`DomainKind`].
    replicas_max: [u64; 3],
}

impl ReplicaSpread {
    /// Finds the largest size of which `replicas` replicas fit, by binary search.
    ///
    /// `nodes` must be sorted by failure domain.
    fn largest_size(&self, nodes: &[&NodeSpace], replicas: u64) -> u64 {
        let free_bytes = nodes.iter().map(|node| free_space(node)).fold(0, u64::saturating_add);
        let mut lower_bound = 0;
        let mut upper_bound = free_bytes / replicas;

        while lower_bound < upper_bound {
            let size = upper_bound - (upper_bound - lower_bound) / 2;
            let bytes = self.storable_bytes(nodes, &DomainKind::ALL, size, &mut BTreeSet::new());
            if bytes >= size * replicas {
                lower_bound = size;
            } else {
                upper_bound = size - 1;
            }
        }
        lower_bound
    }

    /// Returns how many bytes of replicas `nodes` can store for `size` bytes of files.
    ///
    /// `nodes` must be sorted by failure domain. The function recurses through `kinds`, largest
    /// first. Each node whose free space limits the result is added to `full_nodes`, with that free
    /// space.
    fn storable_bytes(
        &self,
        nodes: &[&NodeSpace],
        kinds: &[DomainKind],
        size: u64,
        full_nodes: &mut BTreeSet<(u64, NodeId)>,
    ) -> u64 {
        let Some((kind, smaller_kinds)) = kinds.split_first() else {
            // Within a host, each node stores at most one replica of the files.
            full_nodes.extend(
                nodes
                    .iter()
                    .map(|node| (free_space(node), node.node))
                    .filter(|(bytes, _)| *bytes < size),
            );
            return nodes
                .iter()
                .map(|node| free_space(node).min(size))
                .fold(0, u64::saturating_add);
        };

        let domain_bytes_max = size.saturating_mul(self.replicas_max[*kind as usize]);
        let mut total_bytes = 0_u64;
        for domain in nodes.chunk_by(|a, b| kind.of(a.domains) == kind.of(b.domains)) {
            let mut full_in_domain = BTreeSet::new();
            let domain_bytes =
                self.storable_bytes(domain, smaller_kinds, size, &mut full_in_domain);
            // A full node is a bottleneck only if its domain would be allowed to store more.
            if domain_bytes < domain_bytes_max {
                full_nodes.extend(full_in_domain);
            }
            total_bytes = total_bytes.saturating_add(domain_bytes.min(domain_bytes_max));
        }
        total_bytes
    }
}

/// Returns how much more space the other nodes need for the `leaving` nodes' chunks.
///
/// Returns `None` if the chunks fit. Space does not count if using it would put several replicas of
/// a chunk in one failure domain.
#[must_use]
pub fn lacking_space(
    mut nodes: Vec<NodeSpace>,
    leaving: &[NodeId],
    replication: u8,
) -> Option<ByteCount> {
    let is_leaving = |space: &NodeSpace| leaving.contains(&space.node);
    let moving_bytes: u64 =
        nodes.iter().filter(|node| is_leaving(node)).map(|node| node.load.chunk_bytes).sum();
    let stored_bytes: u64 = nodes.iter().map(|node| node.load.chunk_bytes).sum();

    nodes.retain(|node| !is_leaving(node));
    divide_shared(&mut nodes);
    let free_bytes: u64 = nodes.iter().map(free_space).sum();
    let usable_bytes = usable(&nodes, replication).total_bytes.saturating_mul(replication.into());

    // Two limits apply: the moving chunks must fit into the raw free space, and all chunks must fit
    // into the space that is usable when replicas are spread over failure domains.
    let free_shortfall = moving_bytes.saturating_sub(free_bytes);
    let usable_shortfall = stored_bytes.saturating_sub(usable_bytes);
    let shortfall = free_shortfall.max(usable_shortfall).min(moving_bytes);
    (shortfall > 0).then_some(ByteCount(shortfall))
}

/// The load of a storage node, sent with every heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct StorageLoad {
    /// Identifies the node's file system, if possible. Nodes with the same id share its space.
    pub file_system: Option<u64>,
    /// Size of the node's file system in bytes.
    pub capacity_bytes: u64,
    /// Bytes on the node's disk that are free for chunks.
    pub available_bytes: u64,
    /// Bytes on disk that the node's chunks use, with their headers and checksums.
    pub chunk_bytes: u64,
    /// Number of chunks on the node.
    pub chunk_count: u64,
    /// Number of chunk writes in progress on the node.
    pub writes: u32,
    /// Number of chunk reads in progress on the node.
    pub reads: u32,
    /// True if the node refuses new chunks, because its disk is full, has failed or hangs, or
    /// because it is waiting for its key.
    pub refuses_chunks: bool,
    /// True if the node's disk does not respond.
    pub disk_hangs: bool,
    /// True if the node's disk is encrypted, and the leader has not unwrapped its key yet.
    pub is_waiting_for_key: bool,
    /// True if the node has not compared its chunks with the metadata since its start, or since a
    /// recovery. Some may be missing.
    pub is_unchecked: bool,
    /// Size of the node's last backup of the metadata in bytes; zero if its process has not stored
    /// any.
    pub backup_bytes: u64,
    /// True if the node should keep backups of the metadata, and the last one did not fit on its
    /// disk.
    pub lacks_space_for_backup: bool,
    /// True if the node has a backup of the metadata, but has not read all of it since it started.
    pub is_backup_unchecked: bool,
    /// Number of replicas that the node still has to make on other nodes, or to report.
    pub pending_copies: u64,
    /// Milliseconds since the node last stored a metadata backup; absent if this process has stored
    /// none.
    pub backup_age_ms: Option<u64>,
    /// Number of chunks on the node that a metadata recovery has orphaned. They are kept.
    pub unknown_chunks: u64,
    /// The disk space that chunks orphaned by a metadata recovery use, in bytes.
    pub unknown_bytes: u64,
    /// When the certificate of the node expires.
    pub certificate_expires: Option<WallTime>,
    /// Number of damaged chunks and failed reads since the start of the node.
    pub disk_errors: u64,
    /// The transfers that the node has completed since its start.
    pub traffic: Traffic,
}

impl StorageLoad {
    /// Returns true if the node refuses chunks because its disk is full.
    ///
    /// A failed disk refuses chunks too, so this also requires less free space than one chunk
    /// needs.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.refuses_chunks
            && self.serves_reads()
            && self.available_bytes < CHUNK_BYTES_DEFAULT.into()
    }

    /// Returns false if the node's disk hangs, or the node is waiting for its key.
    #[must_use]
    pub fn serves_reads(&self) -> bool {
        !self.disk_hangs && !self.is_waiting_for_key
    }

    /// Returns true if the node refuses chunks, and deleting files would not help.
    #[must_use]
    pub fn is_faulty(&self) -> bool {
        self.refuses_chunks && !self.is_full()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::repair_problem;
    use crate::wire::problem::Problem;

    /// Returns one node for each `(zone, host, free bytes)`. Ids start at 1; each stores 100 bytes.
    fn nodes(disks: &[(u64, u64, u64)]) -> Vec<NodeSpace> {
        let node = |(node, &(zone, host, available_bytes))| NodeSpace {
            node: NodeId(node),
            domains: Domains([zone, zone, host]),
            class: None,
            load: StorageLoad { available_bytes, chunk_bytes: 100, ..StorageLoad::default() },
        };
        (1..).zip(disks).map(node).collect()
    }

    #[test]
    fn a_disk_can_leave_if_its_chunks_fit_into_other_failure_domains() {
        // `lacking` returns how many more bytes the other disks need, with three replicas per
        // chunk. A disk is (zone, host, free bytes) and stores 100 bytes. The first disk leaves.
        let lacking = |disks: &[(u64, u64, u64)]| {
            lacking_space(nodes(disks), &[NodeId(1)], 3).map(|bytes| bytes.0)
        };
        assert_eq!(lacking(&[(0, 1, 0), (0, 2, 50), (0, 3, 50), (0, 4, 50)]), None);
        assert_eq!(lacking(&[(0, 1, 999), (0, 2, 20), (0, 3, 20), (0, 4, 20)]), Some(40));
        assert!(
            lacking(&[(0, 1, 0), (0, 2, 999), (0, 3, 0), (0, 4, 0)]).is_some(),
            "one host has all the space"
        );
    }

    /// Returns the usable free bytes and the ids of the limiting nodes.
    fn free(disks: &[(u64, u64, u64)], replication: u8) -> (u64, Vec<u64>) {
        let space = usable(&nodes(disks), replication);
        (space.free_bytes, space.limited_by.iter().map(|node| node.0).collect())
    }

    #[test]
    fn deleted_data_frees_each_disk_in_proportion_to_its_chunks() {
        let full_disk = |node, chunk_mib: u64| NodeSpace {
            node: NodeId(node),
            domains: Domains([0, 0, node]),
            class: None,
            load: StorageLoad {
                chunk_bytes: chunk_mib << 20,
                refuses_chunks: true,
                ..StorageLoad::default()
            },
        };
        let nodes = [full_disk(1, 100), full_disk(2, 300)];
        let free_mib = |node_count, deleted_mib: u64| {
            let nodes = after_reclaiming(&nodes, node_count, |_| deleted_mib << 20);
            Vec::from_iter(nodes.iter().map(|node| free_space(node) >> 20))
        };

        assert_eq!(free_mib(2, 40), [10, 30]);
        assert_eq!(free_mib(4, 40), [5, 15], "offline nodes hold the rest");
        assert_eq!(free_mib(2, 8), [0, 6], "less than a chunk does not help");
        assert_eq!(free_mib(2, 4000), [100, 300]);
    }

    #[test]
    fn small_disks_limit_the_usable_space() {
        // A disk is (zone, host, free bytes). `free` takes the replication factor, and returns the
        // usable bytes and the limiting nodes, numbered from 1.
        let unequal = [(0, 1, 700), (0, 2, 700), (0, 3, 4096)];
        assert_eq!(free(&unequal, 3), (700, vec![1, 2]));
        assert_eq!(free(&unequal, 2), (1400, vec![1, 2]));
        assert_eq!(free(&unequal, 1), (5496, vec![]));

        let full = usable(&nodes(&[(0, 1, 0), (0, 2, 0), (0, 3, 3396)]), 3);
        assert_eq!((full.free_bytes, full.total_bytes, full.stranded_bytes), (0, 100, 3396));
    }

    #[test]
    fn small_hosts_and_zones_limit_the_usable_space() {
        // A disk is (zone, host, free bytes). `free` takes the replication factor, and returns the
        // usable bytes and the limiting nodes, numbered from 1.
        assert_eq!(
            free(&[(0, 1, 900), (0, 1, 900), (0, 2, 900), (0, 2, 900), (0, 3, 900)], 3),
            (900, vec![5])
        );
        assert_eq!(free(&[(1, 1, 900), (1, 2, 900), (1, 3, 900), (2, 4, 100)], 3), (100, vec![4]));
        assert_eq!(free(&[(0, 1, 900), (0, 1, 900), (0, 2, 900), (0, 2, 900)], 3), (1200, vec![]));
        assert_eq!(free(&[(0, 1, 900), (0, 2, 900)], 3), (900, vec![]), "the third node is down");
        assert_eq!(free(&[], 3), (0, vec![]));
    }

    #[test]
    fn a_hung_or_failed_disk_counts_like_a_dead_one() {
        let space = |nodes: &[NodeSpace]| for_uploads(nodes, 3, WriteQuorum::within(3, [1, 1, 3]));
        let mut nodes = nodes(&[(0, 1, 1 << 30), (0, 2, 1 << 30), (0, 3, 1 << 30)]);
        let with_dead_disk = space(&nodes[..2]);
        assert_eq!(with_dead_disk.free_bytes >> 20, 999);

        nodes[2].load.refuses_chunks = true;
        assert_eq!(space(&nodes), with_dead_disk);
        nodes[2].load.available_bytes = 0;
        assert_eq!(space(&nodes).free_bytes, 0, "a full disk does limit the space");
        nodes[2].load.disk_hangs = true;
        assert_eq!(space(&nodes), with_dead_disk);

        assert_eq!(space(&nodes[1..]).free_bytes, 0, "one disk is no write quorum");
    }

    #[test]
    fn coding_adds_no_free_space_before_it_has_happened() {
        let totals = CodingTotals { coded_bytes: 200, parity_bytes: 100, ..Default::default() };
        let space =
            usable(&nodes(&[(0, 1, 900), (0, 2, 900), (0, 3, 900)]), 3).with_coding(totals, 3);
        assert_eq!((space.free_bytes, space.total_bytes), (900, 1100));
    }

    #[test]
    fn too_little_space_to_repair_a_host_or_a_zone_is_a_problem() {
        // Each host has two disks, and each disk stores 100 bytes.
        let problem = |zones: u64, hosts: u64, free_bytes| {
            let disks: Vec<_> =
                (0..2 * hosts).map(|disk| (disk / 2 % zones, disk / 2, free_bytes)).collect();
            repair_problem(&nodes(&disks), 3, true)
        };
        let lacks = |kind, bytes| Some(Problem::NoSpaceForRepair(kind, ByteCount(bytes)));

        assert_eq!(problem(1, 3, 100), None);
        assert_eq!(problem(1, 3, 60), lacks(DomainKind::Host, 120));
        assert_eq!(problem(1, 4, 60), None);
        assert_eq!(problem(1, 4, 30), lacks(DomainKind::Host, 20));
        assert_eq!(problem(3, 6, 60), lacks(DomainKind::Zone, 240));
        assert_eq!(problem(1, 1, 0), None);
    }

    #[test]
    fn a_shared_file_system_counts_once() {
        // Three nodes on one host all report the same 900 free bytes.
        let mut nodes = nodes(&[(0, 1, 900); 3]);
        for node in &mut nodes {
            node.load.file_system = Some(7);
        }

        divide_shared(&mut nodes);
        assert_eq!(usable(&nodes, 3).free_bytes, 300);
    }
}
