//! Decides which conversions to erasure coding the disks have space for. See
//! docs/internals/namespace.md.
//!
//! A conversion writes shards before it deletes replicas. So that a full cluster can still convert,
//! it may use each disk's *working space*, a part of the reserve that uploads cannot take. Only as
//! many conversions begin as can finish together.

use super::stripe::{StripeFacts, in_service, least_limit, staying};
use super::{GroupFacts, KnownNodes, NodeFacts};
use dfs_core::limit::CONVERSION_BYTES_PER_DISK_MAX;
use dfs_core::placement::capacity;
use dfs_core::placement::erasure::{DATA_SHARDS, GroupShape, Holder, PARITY_SHARDS, SHARDS};
use dfs_core::types::id::GroupId;
use std::collections::BTreeMap;
use std::time::Duration;

/// Unfinished conversions take at most 1/N of the space that is free for uploads.
const FREE_SPACE_PART: u64 = 4;
/// On a nearly full disk they may still take this many bytes, if its working space is as large.
///
/// Each batch waits for a metadata backup, so smaller batches would free space too slowly.
const SHARE_BYTES_MIN: u64 = 1 << 30;
/// The assumed bytes of data per byte of a shard. A full stripe has four, and a short one fewer.
const DATA_PER_SHARD: u64 = 2;
/// A conversion counts as failed if it is not seen in the metadata this long after its proposal.
const RECORDING_TIME: Duration = Duration::from_secs(5);

/// Bounds the data that has both its replicas and parity.
#[derive(Clone, Debug, Default)]
pub(super) struct ConversionBudget {
    /// The bound, in bytes of data.
    bytes_max: u64,
    /// The groups that were admitted, and may be missing from the metadata's totals.
    admissions: BTreeMap<GroupId, Admission>,
    /// The total of their bytes.
    admitted_bytes: u64,
}

#[derive(Clone, Copy, Debug)]
struct Admission {
    bytes: u64,
    until: Duration,
}

impl ConversionBudget {
    /// Derives the bound from the free space of the nodes.
    pub fn observe(&mut self, nodes: &KnownNodes) {
        let mut shares = Vec::new();
        for (node, facts) in nodes.iter().filter(|(_, facts)| conversion_bytes(facts) > 0) {
            let bytes = if facts.takes_chunks {
                (facts.available_bytes / FREE_SPACE_PART)
                    .max(facts.working_bytes.min(SHARE_BYTES_MIN))
            } else {
                facts.working_bytes
            };
            let available_bytes = bytes.min(CONVERSION_BYTES_PER_DISK_MAX);
            shares.push(NodeFacts { available_bytes, takes_chunks: true, ..*facts }.space(*node));
        }

        self.bytes_max = DATA_PER_SHARD * capacity::shard_bytes(&shares, least_limit(nodes));
    }

    /// Returns true if the conversion of `bytes` more may begin. A single one always may.
    ///
    /// `building_bytes` is the data of the unfinished conversions that the metadata records.
    pub fn allows(&self, bytes: u64, building_bytes: u64) -> bool {
        let unfinished_bytes = building_bytes + self.admitted_bytes;
        unfinished_bytes == 0 || unfinished_bytes + bytes <= self.bytes_max
    }

    /// Counts a group whose conversion was just ordered, with the `bytes` that will get parity.
    pub fn admit(&mut self, group: GroupId, bytes: u64, now: Duration) {
        self.release(group);
        self.admitted_bytes += bytes;
        self.admissions.insert(group, Admission { bytes, until: now + RECORDING_TIME });
    }

    /// Returns true if the group is counted.
    pub fn is_admitted(&self, group: GroupId) -> bool {
        self.admissions.contains_key(&group)
    }

    /// Returns the groups that are counted.
    pub fn admitted_groups(&self) -> impl ExactSizeIterator<Item = GroupId> {
        self.admissions.keys().copied()
    }

    /// Stops counting a group.
    pub fn release(&mut self, group: GroupId) {
        self.admitted_bytes -=
            self.admissions.remove(&group).map_or(0, |admission| admission.bytes);
    }

    /// Releases and returns the groups whose conversion seems not to have begun.
    pub fn expire(&mut self, is_pending: impl Fn(GroupId) -> bool, now: Duration) -> Vec<GroupId> {
        let mut expired_groups = Vec::new();
        for (group, admission) in &mut self.admissions {
            if is_pending(*group) {
                admission.until = now + RECORDING_TIME;
            } else if now >= admission.until {
                expired_groups.push(*group);
            }
        }

        for group in &expired_groups {
            self.release(*group);
        }
        expired_groups
    }
}

/// Returns how many bytes of new shards a conversion can store on a node now.
pub(super) fn conversion_bytes(node: &NodeFacts) -> u64 {
    // A disk that refuses chunks but reports working space is merely full.
    let is_writable = node.takes_chunks || node.working_bytes > 0;
    if node.is_in_service() && node.is_reachable && is_writable {
        node.available_bytes.saturating_add(node.working_bytes)
    } else {
        0
    }
}

/// Returns true if enough nodes are in service to give each shard of a stripe its own disk.
pub(super) fn has_nodes_for_stripe(nodes: &KnownNodes) -> bool {
    let serving_nodes = nodes.values().filter(|node| node.is_in_service() && node.is_reachable);
    least_limit(nodes).shards_on(serving_nodes.map(|node| node.domains)) == SHARDS
}

/// Returns true if the disks have space for the shards that converting `group` would add.
pub(super) fn can_begin(group: &GroupFacts, shape: GroupShape, nodes: &KnownNodes) -> bool {
    // A disk gets at most one shard of each stripe, and parity shards are the longest.
    let bytes_per_disk = shape.parity_bytes() / PARITY_SHARDS as u64;

    shape.stripes(group.group).zip(group.chunks.chunks(DATA_SHARDS)).all(|(stripe, data)| {
        let mut holders = StripeFacts { stripe, shards: data.to_vec() }.holders(&in_service(nodes));
        holders.resize(data.len() + PARITY_SHARDS, Vec::new());
        can_place(&holders, nodes, |node| conversion_bytes(node) >= bytes_per_disk)
    })
}

/// Returns true if the shards that `stripe` lacks fit, at least once all offline nodes are back.
pub(super) fn can_finish(stripe: &StripeFacts, nodes: &KnownNodes) -> bool {
    let parity_length = u64::from(stripe.stripe.length(DATA_SHARDS));
    can_place(&stripe.holders(&staying(nodes)), nodes, |node| {
        let may_return = node.mode.stays() && !node.is_in_service();
        may_return || conversion_bytes(node) >= parity_length
    })
}

/// Returns true if each shard can get its own disk: one of its `holders`, or one that `has_space`.
fn can_place(
    holders: &[Vec<Holder>],
    nodes: &KnownNodes,
    has_space: impl Fn(&NodeFacts) -> bool,
) -> bool {
    let limit = least_limit(nodes);
    let assignments: Vec<Holder> = limit.assign(holders).into_iter().flatten().collect();
    let targets = nodes.iter().filter(|(node, facts)| {
        has_space(facts) && assignments.iter().all(|holder| holder.node != **node)
    });

    let used_domains = assignments.iter().map(|holder| holder.domains);
    limit.shards_on(used_domains.chain(targets.map(|(_, facts)| facts.domains))) >= holders.len()
}
