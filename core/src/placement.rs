//! Chooses the storage nodes for a group of chunks.
//!
//! Copies go to different failure domains ([`crate::location`]). Among nodes that are equally good for that,
//! the choice is random, weighted by free space and by writes in progress, so that disks fill evenly and no node is
//! overloaded. The metadata leader chooses the nodes. The state machine only checks that the choice is valid.

use crate::id::NodeId;
use crate::location::Domains;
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

/// Chooses at least `needed` and up to `wanted` of the `candidates` at random. Nodes with recent heartbeats come first,
/// then those in other failure domains. Nodes with much free space and few writes are more likely. The same
/// arguments, including `seed`, always give the same result.
///
/// Each node may be a candidate only once.
///
/// `excluded` are nodes that failed for the requesting client. They are chosen only if there are fewer than `needed`
/// other nodes, because fewer copies are better than another failed write.
///
/// # Errors
/// [`Refusal::TooFewNodes`] if there are fewer than `needed` candidates.
pub fn choose(
    candidates: &[PlacementCandidate],
    wanted: usize,
    needed: usize,
    excluded: &[NodeId],
    seed: u64,
) -> Result<Vec<NodeId>, Refusal> {
    if candidates.len() < needed {
        return Err(Refusal::TooFewNodes {
            needed: u8::try_from(needed).unwrap_or(u8::MAX),
            available: u32::try_from(candidates.len()).unwrap_or(u32::MAX),
        });
    }
    let (avoided, welcome): (Vec<_>, Vec<_>) = candidates.iter().partition(|it| excluded.contains(&it.node));
    let mut random = SplitMix64(seed);
    let mut chosen = Vec::new();
    draw(&welcome, wanted.max(needed), &mut random, &mut chosen);
    if chosen.len() < needed {
        draw(&avoided, needed, &mut random, &mut chosen);
    }
    Ok(chosen.iter().map(|candidate| candidate.node).collect())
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

/// Adds random nodes from `from` to `chosen` until `chosen` has `count` nodes or none is left. Nodes with recent
/// heartbeats are added first.
fn draw(from: &[&PlacementCandidate], count: usize, random: &mut SplitMix64, chosen: &mut Vec<PlacementCandidate>) {
    for fresh in [true, false] {
        let pool = from.iter().filter(|candidate| candidate.fresh == fresh);
        let mut pool: Vec<&PlacementCandidate> = pool.copied().collect();
        while chosen.len() < count && !pool.is_empty() {
            let taken: Vec<Domains> = chosen.iter().map(|candidate| candidate.domains).collect();
            let least = pool.iter().map(|candidate| candidate.domains.overlap(&taken)).min();
            let weight = |candidate: &&PlacementCandidate| {
                if Some(candidate.domains.overlap(&taken)) == least { u128::from(candidate.weight()) } else { 0 }
            };
            let mut left = random.below(pool.iter().map(weight).sum());
            let hit = pool.iter().map(weight).position(|weight| {
                let hit = left < weight;
                left = left.saturating_sub(weight);
                hit
            });
            chosen.push(*pool.swap_remove(hit.unwrap_or(0)));
        }
    }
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
