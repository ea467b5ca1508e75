//! Decides when repair puts a copy on a host that already has one, because another host is dead or full.
//!
//! Such a stand-in protects against the loss of a disk only, and moves again when the other host is back. If all chunks got
//! one at once, the remaining hosts would fill up and refuse uploads. So stand-ins are made late, and only on nodes that are
//! less than half full. A chunk with a single copy does not wait.

use super::fill::Fill;
use super::{ChunkFacts, KnownNodes, NodeFacts, WaitReason};
use crate::limit::STAND_IN_DELAY_MS;
use crate::location::{DomainKind, Domains, is_temporary_replica};
use crate::settings::write_quorum;
use std::time::Duration;

/// What decides about stand-ins for one chunk.
#[derive(Clone, Copy, Debug)]
pub(super) struct TemporaryReplicaRule {
    /// The number of copies that the chunk should have.
    pub replication: u8,
    /// The number of hosts that stay in the cluster, dead ones included.
    pub hosts: usize,
    /// How long the chunk has been waiting for repair.
    pub waited: Duration,
    /// True if the chunk has enough copies, and only needs one on another host. A stand-in would not help then.
    pub only_spreads: bool,
}

impl TemporaryReplicaRule {
    /// Returns true if a copy on `node` would be a stand-in. `taken` are the copies that stay or are being made.
    pub fn applies(self, node: &NodeFacts, taken: &[Domains]) -> bool {
        is_temporary_replica(node.domains, taken, self.replication.into(), self.hosts)
    }

    /// Returns why `chunk` cannot get a stand-in on any node now, if there is a reason.
    pub fn wait(self, chunk: &ChunkFacts, taken: &[Domains], nodes: &KnownNodes) -> Option<WaitReason> {
        if self.only_spreads {
            return Some(WaitReason::NoTarget);
        }
        let live = chunk.copies.iter().filter(|copy| copy.is_live(nodes));
        let live = live.filter_map(|copy| Some(nodes.get(&copy.node)?.domains));
        let with_draining: Vec<Domains> = live.chain(taken.iter().copied()).collect();
        let needed = DomainKind::Host.count(&with_draining).min(write_quorum(self.replication).into());
        // With its last missing copy, a chunk would no longer need the draining node that is its only other host.
        if taken.len() + 1 >= usize::from(self.replication) && DomainKind::Host.count(taken) < needed {
            return Some(WaitReason::NoTarget);
        }
        let is_safe = taken.len().max(chunk.live(nodes) as usize) >= 2;
        (is_safe && self.waited < Duration::from_millis(STAND_IN_DELAY_MS)).then_some(WaitReason::HostAwaited)
    }
}

/// Returns true if a node is at most half full after it has received `bytes` more.
pub(super) fn has_plenty_of_space(node: &NodeFacts, bytes: u64) -> bool {
    let Fill { used, room } = Fill::of(node);
    used.saturating_add(bytes) <= room / 2
}
