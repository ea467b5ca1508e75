//! Plans the repair of chunks that only damaged replicas and shards can give. See
//! docs/internals/copying.md.
//!
//! The metadata does not record which blocks are damaged, so only an attempt shows whether such a
//! chunk is lost. A storage node makes it with a [`Salvage`](dfs_core::placement::erasure::Salvage). A failed
//! attempt is repeated at once if the sources change, and otherwise after long pauses.
//!
//! Only data chunks are salvaged. Parity is rebuilt from them afterwards.

use super::plan::Destination;
use super::stripe_plan::RebuildJob;
use super::{ChunkFacts, ClusterView, KnownNodes, OrderLeases, StripeFacts};
use dfs_core::limit::{
    BLOCK_BYTES, SALVAGE_PAUSE_MAX_MS, SALVAGE_PAUSE_MIN_MS, SALVAGES_TRACKED_MAX,
};
use dfs_core::model::WaitReason;
use dfs_core::placement::erasure::{DATA_SHARDS, Stripe};
use dfs_core::types::checksum::crc32c;
use dfs_core::types::id::{ChunkId, NodeId};
use dfs_core::wire::membership::{OrderTask, ShardSource, StripeSources};
use dfs_core::wire::metadata::Health;
use dfs_core::wire::{self, NodeAddress};
use std::collections::BTreeMap;
use std::time::Duration;

const PAUSE_MIN: Duration = Duration::from_millis(SALVAGE_PAUSE_MIN_MS);
const PAUSE_MAX: Duration = Duration::from_millis(SALVAGE_PAUSE_MAX_MS);
/// The factor by which the pause grows with each failed attempt.
const PAUSE_FACTOR: u32 = 8;

/// The latest attempt for each chunk whose salvage has not succeeded.
#[derive(Clone, Debug, Default)]
pub(super) struct SalvageAttempts(BTreeMap<ChunkId, SalvageAttempt>);

#[derive(Clone, Copy, Debug)]
struct SalvageAttempt {
    /// The [`SalvageNeed::fingerprint`] at that time.
    fingerprint: u32,
    ordered_at: Duration,
    /// The time from `ordered_at` to the next attempt with the same sources.
    pause: Duration,
}

impl SalvageAttempts {
    /// Forgets a chunk that has an intact replica again.
    pub fn forget(&mut self, chunk: ChunkId) {
        self.0.remove(&chunk);
    }

    /// Forgets the chunks that repair no longer attempts, such as deleted ones.
    pub fn expire(&mut self, now: Duration) {
        self.0.retain(|_, attempt| now < attempt.ordered_at + 2 * PAUSE_MAX);
    }
}

/// A data chunk that damaged replicas or shards may still give.
pub(super) struct SalvageNeed<'g> {
    chunk: &'g ChunkFacts,
    sources: StripeSources,
    /// Changes when a source appears, disappears, restarts or is repaired.
    fingerprint: u32,
}

impl<'g> SalvageNeed<'g> {
    /// Collects the intact and damaged replicas of a chunk and its stripe on responding nodes.
    ///
    /// Returns `None` if none is damaged, or if they are too few to replace a damaged block.
    pub fn of(
        chunk: &'g ChunkFacts,
        stripe: Option<&StripeFacts>,
        nodes: &KnownNodes,
    ) -> Option<SalvageNeed<'g>> {
        let shards = stripe.map_or(std::slice::from_ref(chunk), |facts| &facts.shards[..]);
        let replicas = || shards.iter().flat_map(|shard| &shard.copies);
        if chunk.is_parity() || replicas().all(|copy| copy.bad.is_none()) {
            return None;
        }

        let layout = match stripe {
            Some(facts) => facts.stripe,
            None => Stripe::of_one_chunk(chunk.chunk.index, chunk.length),
        };
        let sources: Vec<_> = layout
            .shards()
            .zip(shards)
            .filter_map(|(number, shard)| shard_source(number, shard, nodes))
            .collect();

        let has_parity = sources.iter().any(|source| usize::from(source.shard) >= DATA_SHARDS);
        let may_decode = has_parity && sources.len() >= layout.shards_needed();
        let may_combine = chunk.length > BLOCK_BYTES && holders(chunk, nodes).len() > 1;
        if !may_decode && !may_combine {
            return None;
        }

        let replica_states: Vec<_> = replicas()
            .map(|copy| (copy.counts, nodes.get(&copy.node).map(|node| node.incarnation)))
            .collect();
        Some(SalvageNeed {
            chunk,
            fingerprint: crc32c(&wire::encode(&(&sources, replica_states))),
            sources: StripeSources { stripe: layout, shards: sources, tokens: BTreeMap::new() },
        })
    }

    /// Returns the latest attempt, if it had the same sources.
    fn last_attempt(&self, leases: &OrderLeases) -> Option<SalvageAttempt> {
        let attempt = leases.salvages.0.get(&self.chunk.chunk)?;
        (attempt.fingerprint == self.fingerprint).then_some(*attempt)
    }

    /// Fails with the reason to wait, unless an attempt is due.
    fn check_due(&self, now: Duration, leases: &OrderLeases) -> Result<(), WaitReason> {
        let ChunkFacts { chunk, epoch, ref copies, .. } = *self.chunk;
        if leases.of_chunk(chunk, epoch).next().is_some() {
            return Err(WaitReason::UnderWay);
        }

        let is_pausing = self
            .last_attempt(leases)
            .is_some_and(|attempt| now < attempt.ordered_at + attempt.pause);
        let attempts = &leases.salvages.0;
        let can_track = attempts.len() < SALVAGES_TRACKED_MAX || attempts.contains_key(&chunk);
        // Wait for checks of the damaged replicas: a late result would uncount their replacement.
        let is_verifying = copies.iter().any(|copy| leases.is_verifying(chunk, copy.node));
        if is_pausing || !can_track || is_verifying {
            return Err(loss_reason(self.chunk));
        }
        Ok(())
    }

    /// Orders an attempt if one is due, and returns the order with the executing node.
    pub fn order(
        self,
        destination: Destination,
        view: &ClusterView<'_>,
        leases: &mut OrderLeases,
    ) -> Result<(NodeId, OrderTask), WaitReason> {
        self.check_due(view.now, leases)?;
        let pause = self
            .last_attempt(leases)
            .map_or(PAUSE_MIN, |attempt| PAUSE_MAX.min(attempt.pause * PAUSE_FACTOR));

        let SalvageNeed { chunk, sources, fingerprint } = self;
        let job = RebuildJob { shard: chunk, sources, encoder: None, is_urgent: true };
        let order = job.order(destination, view, leases)?;

        let attempt = SalvageAttempt { fingerprint, ordered_at: view.now, pause };
        leases.salvages.0.insert(chunk.chunk, attempt);
        Ok(order)
    }

    /// Returns where to read the chunk and its stripe, including damaged replicas.
    pub fn into_sources(self) -> StripeSources {
        self.sources
    }
}

/// Admits a chunk to repair although whole replicas and shards cannot give it.
///
/// Call this before choosing a target. Fails with the reason to wait, unless a salvage is due.
pub(super) fn admit(
    chunk: &ChunkFacts,
    stripe: Option<&StripeFacts>,
    view: &ClusterView<'_>,
    leases: &mut OrderLeases,
) -> Result<(), WaitReason> {
    let need = SalvageNeed::of(chunk, stripe, view.nodes).ok_or_else(|| loss_reason(chunk))?;
    need.check_due(view.now, leases)?;

    // Repair avoids the nodes that reported the damage, but the cluster may have no others.
    if need.last_attempt(leases).is_none() {
        for copy in chunk.copies.iter().filter(|copy| copy.bad.is_some()) {
            leases.stop_avoiding(chunk.chunk, copy.node);
        }
    }
    Ok(())
}

/// Returns why a chunk is unavailable. An intact replica on a dead node is the better hope.
fn loss_reason(chunk: &ChunkFacts) -> WaitReason {
    let has_bad_replica = chunk.copies.iter().any(|copy| copy.bad.is_some());
    let has_offline_replica = chunk.copies.iter().any(|copy| copy.counts);
    if has_bad_replica && !has_offline_replica {
        WaitReason::LastCopyBad
    } else {
        WaitReason::NoCopyLeft
    }
}

/// Returns where to read the shard with this `number`, unless it has no responding holder.
fn shard_source(number: usize, shard: &ChunkFacts, nodes: &KnownNodes) -> Option<ShardSource> {
    let ChunkFacts { epoch, checksum, .. } = *shard;
    let holders = holders(shard, nodes);
    (!holders.is_empty()).then_some(ShardSource { shard: number as u8, epoch, checksum, holders })
}

/// Returns the responding nodes with a replica of a chunk, the damaged replicas last.
fn holders(chunk: &ChunkFacts, nodes: &KnownNodes) -> Vec<NodeAddress> {
    let intact_replicas = chunk.copies.iter().filter(|copy| copy.counts);
    let damaged_replicas = chunk.copies.iter().filter(|copy| copy.bad.is_some());
    intact_replicas
        .chain(damaged_replicas)
        .filter_map(|copy| {
            let node = nodes.get(&copy.node).filter(|node| node.health == Health::Alive)?;
            Some(NodeAddress { node: copy.node, address: node.address })
        })
        .collect()
}
