//! Chooses the storage nodes for a group of chunks.
//!
//! Copies go to different failure domains ([`crate::location`]). Among nodes that are equally good for that,
//! the choice is random, weighted by free space and by writes in progress, so that disks fill evenly and no node is
//! overloaded. The metadata leader chooses the nodes. The state machine only checks that the choice is valid.

use crate::id::NodeId;
use crate::location::{Domains, is_temporary_replica};
use crate::quorum::WriteQuorum;
use crate::refusal::Refusal;
use crate::time::ClusterTime;

/// A node that others report as slow is this many times less likely to be chosen for new chunks.
const SLOW_ODDS: u64 = 8;
/// Milliseconds for which small chunks prefer the same primary.
pub const PRIMARY_TURN_MS: u64 = 50;

/// A storage node that can be chosen for a group of chunks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlacementCandidate {
    /// The id of the storage node.
    pub node: NodeId,
    /// Bytes on the node's disk that are free for chunks; zero if unknown.
    pub available_bytes: u64,
    /// Number of chunk writes in progress on the node.
    pub writes: u32,
    /// True if the node has recently sent a heartbeat and can be reached. Other nodes are chosen only if there are too few.
    pub fresh: bool,
    /// True if other nodes report this node as slow. It is then chosen less often.
    pub slow: bool,
    /// The failure domains of the node.
    pub domains: Domains,
}

impl PlacementCandidate {
    /// Returns the weight of the node in the random choice: free MiB per write in progress. It is never zero, so that a
    /// slow node still gets some work and its recovery can be noticed.
    fn weight(&self) -> u64 {
        let odds = (self.available_bytes >> 20) / (u64::from(self.writes) + 1);
        let odds = if self.slow { odds / SLOW_ODDS } else { odds };
        odds.max(1)
    }
}

/// How many storage nodes a group of chunks needs, and where.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlacementGoal {
    /// The number of copies that each chunk should have.
    pub replication: u8,
    /// The copies without which no write can be acknowledged.
    pub quorum: WriteQuorum,
    /// The number of hosts that stay in the cluster, dead ones included.
    pub hosts: usize,
}

/// Checks that the `candidates` are enough for a durable write.
///
/// # Errors
/// [`Refusal::TooFewNodes`] or [`Refusal::TooFewDomains`].
pub fn check(candidates: &[PlacementCandidate], quorum: WriteQuorum) -> Result<(), Refusal> {
    if candidates.len() < usize::from(quorum.copies) {
        let available = u32::try_from(candidates.len()).unwrap_or(u32::MAX);
        return Err(Refusal::TooFewNodes { needed: quorum.copies, available });
    }
    quorum.shortage(&domains(candidates)).map_or(Ok(()), |shortage| Err(Refusal::TooFewDomains(shortage)))
}

/// Chooses a write quorum of the `candidates` at random, and more up to the number of copies. Nodes with recent heartbeats
/// come first, then those in other failure domains. Nodes with much free space and few writes are more likely. The same
/// arguments, including `seed`, always give the same result.
///
/// Each node may be a candidate only once.
///
/// `excluded` are nodes that failed for the requesting client. They are chosen only if the write quorum needs them, because
/// fewer copies are better than another failed write. The same holds for a second node of a host while another host is away:
/// repair decides about such copies.
///
/// # Errors
/// Fails as [`check`] does.
pub fn choose(
    candidates: &[PlacementCandidate],
    goal: PlacementGoal,
    excluded: &[NodeId],
    seed: u64,
) -> Result<Vec<NodeId>, Refusal> {
    let PlacementGoal { replication, quorum, hosts } = goal;
    let (mut random, mut chosen) = (SplitMix64(seed), Vec::new());
    while chosen.len() < usize::from(replication.max(quorum.copies)) {
        let taken = domains(&chosen);
        // A node in a new zone is also in a new rack and on a new host. So W nodes are enough for the quorum.
        let (shortage, has_quorum) = (quorum.shortage(&taken), quorum.is_met(&taken));
        let helps = |candidate: &&PlacementCandidate| match shortage {
            Some(shortage) => shortage.kind.is_new(candidate.domains, &taken),
            None if has_quorum => {
                !excluded.contains(&candidate.node)
                    && !is_temporary_replica(candidate.domains, &taken, replication.into(), hosts)
            }
            None => true,
        };
        let rank = |candidate: &PlacementCandidate| {
            (excluded.contains(&candidate.node), !candidate.fresh, candidate.domains.overlap(&taken))
        };
        let mut pool: Vec<_> =
            candidates.iter().filter(|candidate| !chosen.contains(*candidate)).filter(helps).collect();
        let best = pool.iter().map(|candidate| rank(candidate)).min();
        pool.retain(|candidate| Some(rank(candidate)) == best);
        let Some(next) = draw(&pool, &mut random) else { break };
        chosen.push(*next);
    }
    if !quorum.is_met(&domains(&chosen)) {
        check(candidates, quorum)?;
    }
    Ok(chosen.iter().map(|candidate| candidate.node).collect())
}

/// Chooses one of the `candidates` at random, by free space and writes only. The same arguments give the same result.
#[must_use]
pub fn choose_one(candidates: &[PlacementCandidate], seed: u64) -> Option<NodeId> {
    draw(&candidates.iter().collect::<Vec<_>>(), &mut SplitMix64(seed)).map(|candidate| candidate.node)
}

/// Sorts `chosen` so that its first node is the primary for a small chunk at the time `now`.
///
/// Small chunks that are written at about the same time thus have the same primary wherever they can, and share packets and
/// fsyncs. The primary changes every [`PRIMARY_TURN_MS`] (rendezvous hashing; Thaler and Ravishankar 1998). Nodes that are slow
/// or have no recent heartbeat come last.
pub fn share_primary(chosen: &mut [NodeId], candidates: &[PlacementCandidate], now: ClusterTime) {
    let turn = SplitMix64(now.0 / PRIMARY_TURN_MS).next();
    chosen.sort_by_cached_key(|node| {
        let candidate = candidates.iter().find(|candidate| candidate.node == *node);
        (candidate.map(|candidate| (!candidate.fresh, candidate.slow)), SplitMix64(turn ^ node.0).next())
    });
}

fn domains(nodes: &[PlacementCandidate]) -> Vec<Domains> {
    nodes.iter().map(|node| node.domains).collect()
}

/// Returns a node of `pool`, at random by their weights.
fn draw<'c>(pool: &[&'c PlacementCandidate], random: &mut SplitMix64) -> Option<&'c PlacementCandidate> {
    let total: u128 = pool.iter().map(|candidate| u128::from(candidate.weight())).sum();
    let mut left = random.below(total.max(1));
    pool.iter().copied().find(|candidate| {
        let is_hit = left < u128::from(candidate.weight());
        left = left.saturating_sub(candidate.weight().into());
        is_hit
    })
}

/// The pseudorandom number generator SplitMix64 (Steele, Lea, Flood: *Fast splittable pseudorandom number generators*,
/// OOPSLA 2014).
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

    /// Returns a random number below `bound`, which must not be zero. The bias is below bound / 2^128.
    fn below(&mut self, bound: u128) -> u128 {
        ((u128::from(self.next()) << 64) | u128::from(self.next())) % bound
    }
}

#[cfg(test)]
mod tests;
