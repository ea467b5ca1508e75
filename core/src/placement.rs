//! Where data is placed, and which failures it survives.
//!
//! The submodules define failure domains, the write quorum, erasure coding and usable space. This
//! module chooses the storage nodes for a group of chunks.
//!
//! Replicas go to different failure domains ([`crate::placement::location`]). Among nodes that are equally
//! good for that, those of the blob's [class] come first. The remaining choice is random, weighted
//! by free space and by writes in progress, so that disks fill evenly and no node is overloaded.
//! The metadata leader chooses the nodes. The state machine only checks that the choice is valid.

pub mod capacity;
pub mod class;
pub mod erasure;
pub mod location;
pub mod quorum;
pub mod space_need;
pub mod survival;

use crate::placement::class::{ClassRank, DiskClass, FreeShare};
use crate::placement::location::{DomainKind, Domains, is_temporary_replica};
use crate::placement::quorum::{DomainShortage, WriteQuorum};
use crate::types::id::NodeId;
use crate::types::time::ClusterTime;
use std::collections::BTreeMap;

/// A node that others report as slow is this many times less likely to be chosen for new chunks.
const SLOW_ODDS: u64 = 8;
/// A failure domain with less than this share of the emptiest one's free space is spared.
const SPARED_BELOW_PERCENT: u128 = 75;
/// How long small chunks are routed to the same primary before it rotates, in milliseconds.
pub const PRIMARY_TURN_MS: u64 = 50;

/// A storage node that can be chosen for a group of chunks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlacementCandidate {
    /// The id of the storage node.
    pub node: NodeId,
    /// Bytes on the node's disk that are free for chunks; zero if unknown.
    pub available_bytes: u64,
    /// Bytes on the node's disk that chunks use.
    pub chunk_bytes: u64,
    /// Number of chunk writes in progress on the node.
    pub writes: u32,
    /// True if the node sent a heartbeat recently and is reachable.
    ///
    /// Other nodes are chosen only if too few are fresh.
    pub fresh: bool,
    /// True if other nodes report this node as slow. It is then chosen less often.
    pub slow: bool,
    /// The failure domains of the node.
    pub domains: Domains,
    /// The class of the node's disk; absent if the cluster has only one class.
    pub class: Option<DiskClass>,
}

impl PlacementCandidate {
    /// Returns how well the node suits a replica that belongs on disks of the class `wanted`.
    #[must_use]
    pub fn class_rank(&self, wanted: DiskClass) -> ClassRank {
        let space = FreeShare { used_bytes: self.chunk_bytes, free_bytes: self.available_bytes };
        ClassRank::of(wanted, self.class, space)
    }

    /// Returns the node's weight in the random choice: free MiB per write in progress.
    ///
    /// The weight is never zero, so that a slow node still gets some work and its recovery can be
    /// noticed.
    fn weight(&self) -> u64 {
        let available_mib = self.available_bytes >> 20;
        let odds = available_mib / (u64::from(self.writes) + 1);
        let odds = if self.slow { odds / SLOW_ODDS } else { odds };
        odds.max(1)
    }
}

/// How many storage nodes a group of chunks needs, and where.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlacementGoal {
    /// The number of replicas that each chunk should have.
    pub replication: u8,
    /// The replicas that a write needs before it is acknowledged.
    pub quorum: WriteQuorum,
    /// The number of hosts that are not leaving the cluster, dead ones included.
    pub hosts: usize,
    /// The class of disks that the chunks belong on.
    pub class: DiskClass,
}

/// Error: the available storage nodes cannot form a write quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoQuorum {
    /// There are too few nodes.
    TooFewNodes {
        /// The size of the write quorum.
        needed: u8,
        /// The number of nodes that accept chunks.
        available: u32,
    },
    /// The nodes span too few failure domains.
    TooFewDomains(DomainShortage),
}

/// Checks that the `candidates` are enough for a durable write.
///
/// # Errors
/// Fails if they are too few, or span too few failure domains.
pub fn check(candidates: &[PlacementCandidate], quorum: WriteQuorum) -> Result<(), NoQuorum> {
    if candidates.len() < usize::from(quorum.copies) {
        let available = u32::try_from(candidates.len()).unwrap_or(u32::MAX);
        return Err(NoQuorum::TooFewNodes { needed: quorum.copies, available });
    }

    match quorum.shortage(&domains(candidates)) {
        Some(shortage) => Err(NoQuorum::TooFewDomains(shortage)),
        None => Ok(()),
    }
}

/// Chooses storage nodes at random: at least a write quorum, up to the replication factor.
///
/// Prefers nodes with recent heartbeats, then nodes in unused failure domains, and then disks of
/// the goal's class. Nodes with more free space and fewer writes are more likely to be drawn. SSDs
/// come first in the result, so that one of them is the primary of the first chunk. The same
/// arguments, including `seed`, always give the same result. Each node may be a candidate only once.
///
/// Two kinds of nodes are chosen only if the write quorum needs them. One is the `excluded` nodes,
/// which already failed for this client. The other is a second node on the same host while another
/// host is offline, because repair decides whether to make such temporary replicas.
///
/// # Errors
/// Fails if the candidates are too few for the quorum, or span too few failure domains.
pub fn choose(
    candidates: &[PlacementCandidate],
    goal: PlacementGoal,
    excluded: &[NodeId],
    seed: u64,
) -> Result<Vec<NodeId>, NoQuorum> {
    let PlacementGoal { replication, quorum, hosts, class } = goal;
    let mut random = SplitMix64(seed);
    let mut placement = Vec::new();

    while placement.len() < usize::from(replication.max(quorum.copies)) {
        let used_domains = domains(&placement);
        let shortage = quorum.shortage(&used_domains);
        let has_quorum = quorum.is_met(&used_domains);

        // While the quorum lacks a failure domain, accept only nodes that add one. Zones are filled
        // first, because a node in a new zone also adds a rack and a host.
        let is_eligible = |candidate: &&PlacementCandidate| match shortage {
            Some(shortage) => shortage.kind.is_new(candidate.domains, &used_domains),
            // The quorum is met, so this replica is optional. Skip excluded nodes, and nodes whose
            // replica would have to move when an offline host returns.
            None if has_quorum => {
                !excluded.contains(&candidate.node)
                    && !is_temporary_replica(
                        candidate.domains,
                        &used_domains,
                        replication.into(),
                        hosts,
                    )
            }
            // The quorum has enough failure domains but too few nodes, so any node helps.
            None => true,
        };

        // Draw among the eligible nodes with the best (lowest) rank: not excluded, then `fresh`
        // (with a recent heartbeat), then sharing the fewest domains with the chosen nodes, then
        // of the right class.
        let rank = |candidate: &PlacementCandidate| {
            (
                excluded.contains(&candidate.node),
                !candidate.fresh,
                candidate.domains.overlap(&used_domains),
                candidate.class_rank(class),
            )
        };
        let mut pool: Vec<_> = candidates
            .iter()
            .filter(|candidate| !placement.contains(*candidate))
            .filter(is_eligible)
            .collect();
        let best_rank = pool.iter().map(|candidate| rank(candidate)).min();
        pool.retain(|candidate| Some(rank(candidate)) == best_rank);
        spare_fuller_domains(&mut pool, candidates, &used_domains);

        let Some(next) = draw(&pool, &mut random) else { break };
        placement.push(*next);
    }

    // If the nodes fall short of the quorum, let `check` report the reason.
    if !quorum.is_met(&domains(&placement)) {
        check(candidates, quorum)?;
    }

    let is_working_ssd = |candidate: &PlacementCandidate| {
        candidate.class == Some(DiskClass::Ssd)
            && candidate.fresh
            && !excluded.contains(&candidate.node)
    };
    placement.sort_by_key(|candidate| !is_working_ssd(candidate));
    Ok(placement.iter().map(|candidate| candidate.node).collect())
}

/// If the next replica must share a failure domain, removes the much fuller domains from `pool`.
///
/// Every chunk then needs each of these domains, so a second replica in the fullest one would
/// strand free space in the others.
fn spare_fuller_domains(
    pool: &mut Vec<&PlacementCandidate>,
    candidates: &[PlacementCandidate],
    used_domains: &[Domains],
) {
    for kind in DomainKind::ALL {
        if pool.iter().any(|candidate| kind.is_new(candidate.domains, used_domains)) {
            return;
        }

        let mut free_bytes = BTreeMap::<u64, u128>::new();
        for candidate in candidates {
            *free_bytes.entry(kind.of(candidate.domains)).or_default() +=
                u128::from(candidate.available_bytes);
        }

        let free_around = |candidate: &&PlacementCandidate| free_bytes[&kind.of(candidate.domains)];
        let most_free = pool.iter().map(free_around).max().unwrap_or(0);
        pool.retain(|candidate| free_around(candidate) * 100 >= most_free * SPARED_BELOW_PERCENT);
    }
}

/// Keeps only the candidates that best suit a replica that belongs on disks of `class`.
pub fn keep_best_class(candidates: &mut Vec<PlacementCandidate>, class: DiskClass) {
    let best_rank = candidates.iter().map(|candidate| candidate.class_rank(class)).min();
    candidates.retain(|candidate| Some(candidate.class_rank(class)) == best_rank);
}

/// Chooses one candidate at random, weighted by free space and writes in progress.
///
/// Ignores failure domains. The same arguments give the same result.
#[must_use]
pub fn choose_one(candidates: &[PlacementCandidate], seed: u64) -> Option<NodeId> {
    let pool: Vec<_> = candidates.iter().collect();
    draw(&pool, &mut SplitMix64(seed)).map(|candidate| candidate.node)
}

/// Sorts `placement` so that its first node is the primary for a small chunk at `now`.
///
/// Small chunks that are written at about the same time thus have the same primary wherever they
/// can, and share packets and fsyncs. The primary changes every [`PRIMARY_TURN_MS`] (rendezvous
/// hashing; Thaler and Ravishankar 1998). Nodes that are slow or have no recent heartbeat come
/// last, and HDDs come after SSDs.
pub fn share_primary(
    placement: &mut [NodeId],
    candidates: &[PlacementCandidate],
    now: ClusterTime,
) {
    // The hash seed is the same for all calls within one time slice.
    let time_slice_seed = SplitMix64(now.0 / PRIMARY_TURN_MS).next();

    placement.sort_by_cached_key(|node| {
        let candidate = candidates.iter().find(|candidate| candidate.node == *node);
        let penalty =
            candidate.map(|candidate| (!candidate.fresh, candidate.slow, candidate.class));
        let hash = SplitMix64(time_slice_seed ^ node.0).next();
        (penalty, hash)
    });
}

fn domains(nodes: &[PlacementCandidate]) -> Vec<Domains> {
    nodes.iter().map(|node| node.domains).collect()
}

/// Draws a node from `pool`, with a probability proportional to its weight.
fn draw<'c>(
    pool: &[&'c PlacementCandidate],
    random: &mut SplitMix64,
) -> Option<&'c PlacementCandidate> {
    let total: u128 = pool.iter().map(|candidate| u128::from(candidate.weight())).sum();
    let mut ticket = random.below(total.max(1));

    for &candidate in pool {
        let weight = u128::from(candidate.weight());
        if ticket < weight {
            return Some(candidate);
        }
        ticket -= weight;
    }

    None
}

/// The SplitMix64 pseudorandom number generator.
///
/// See Steele, Lea, Flood: *Fast splittable pseudorandom number generators*, OOPSLA 2014.
#[derive(Clone, Debug)]
struct SplitMix64(u64);

impl SplitMix64 {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);

        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Returns a random number below `bound`, which must not be zero.
    ///
    /// The bias is below bound / 2^128.
    fn below(&mut self, bound: u128) -> u128 {
        ((u128::from(self.next()) << 64) | u128::from(self.next())) % bound
    }
}

#[cfg(test)]
mod tests;
