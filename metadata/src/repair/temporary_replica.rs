//! Decides when repair puts a replica on a host that already has one, because another host is dead
//! or full.
//!
//! Such a *temporary replica* protects only against the loss of a disk, and moves when the other
//! host is back. If all chunks got one at once, the remaining hosts would fill up and refuse
//! uploads. So temporary replicas are made after a delay, and only on nodes that are less than half
//! full. A chunk with a single replica does not wait.
//!
//! The shards of a stripe that cannot lose another disk do not wait either, nor do the replicas of
//! a dead zone or rack. They may fill three quarters of a disk. See docs/internals/namespace.md.

use super::fill::Fill;
use super::order_lease::NodeWorkload;
use super::{ChunkFacts, KnownNodes, NodeFacts};
use dfs_core::limit::{CHUNK_BYTES_DEFAULT, TEMPORARY_REPLICA_DELAY_MS};
use dfs_core::model::WaitReason;
use dfs_core::placement::location::{DomainKind, Domains, is_temporary_replica};
use dfs_core::settings::write_quorum;
use std::time::Duration;

/// Replicas on their way to a node count this many times against its limit.
///
/// A node reports its free space some heartbeats late, so repair approaches the limit in steps.
const INCOMING_WEIGHT: u64 = 4;
/// Temporary replicas leave at least this many bytes free, so that a small disk accepts uploads.
const FREE_BYTES_MIN: u64 = 2 * CHUNK_BYTES_DEFAULT as u64;

/// Decides whether one chunk may get a temporary replica.
#[derive(Clone, Copy, Debug)]
pub(super) struct TemporaryReplicaRule {
    /// The number of replicas that the chunk should have.
    pub replication: u8,
    /// The number of hosts that are not leaving the cluster, dead ones included.
    pub hosts: usize,
    /// How long the chunk has been waiting for repair.
    pub waited: Duration,
    /// True if the chunk has enough replicas, and only needs one on another host. A temporary
    /// replica would not help.
    pub only_needs_second_host: bool,
}

impl TemporaryReplicaRule {
    /// Returns true if a replica on `node` would share a host only because no other is usable.
    ///
    /// `used_domains` are the failure domains of the chunk's remaining and pending replicas.
    pub fn applies(self, node: &NodeFacts, used_domains: &[Domains]) -> bool {
        is_temporary_replica(node.domains, used_domains, self.replication.into(), self.hosts)
    }

    /// Returns why `chunk` cannot get a second replica on one host now, or `None` if it can.
    pub fn wait(
        self,
        chunk: &ChunkFacts,
        used_domains: &[Domains],
        nodes: &KnownNodes,
    ) -> Option<WaitReason> {
        // The chunk has enough replicas and only lacks a second host, so another replica on the
        // same host would not help.
        if self.only_needs_second_host {
            return Some(WaitReason::NoTarget);
        }

        // Do not let a temporary replica complete the chunk if its only other host is draining. The
        // drain would then finish, and leave the chunk on too few hosts.
        let live_replicas = chunk.copies.iter().filter(|copy| copy.is_live(nodes));
        let live_domains = live_replicas.filter_map(|copy| Some(nodes.get(&copy.node)?.domains));
        let all_domains: Vec<Domains> = live_domains.chain(used_domains.iter().copied()).collect();
        let hosts_needed =
            DomainKind::Host.count(&all_domains).min(write_quorum(self.replication).into());
        let is_last_missing = used_domains.len() + 1 >= usize::from(self.replication);
        if is_last_missing && DomainKind::Host.count(used_domains) < hosts_needed {
            return Some(WaitReason::NoTarget);
        }

        // With two or more replicas, first give the missing host some time to return.
        let can_wait = used_domains.len().max(chunk.live(nodes) as usize) >= 2;
        (can_wait && self.waited < Duration::from_millis(TEMPORARY_REPLICA_DELAY_MS))
            .then_some(WaitReason::HostAwaited)
    }
}

/// Returns true if a temporary replica of `length` bytes leaves a node at most `fill_percent` full.
pub(super) fn leaves_space_for_uploads(
    node: &NodeFacts,
    workload: NodeWorkload,
    length: u32,
    fill_percent: u64,
) -> bool {
    let Fill { used, capacity } = Fill::of(node);
    let used_max = (capacity / 100 * fill_percent).min(capacity.saturating_sub(FREE_BYTES_MIN));
    used.saturating_add(INCOMING_WEIGHT * workload.incoming_bytes + u64::from(length)) <= used_max
}
