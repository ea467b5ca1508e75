//! Plans the copies that give each shard of a stripe a disk of its own.
//!
//! One rule serves new parity, dead disks and drains: as many shards as possible are assigned to the disks that have them, and each other
//! shard is sent to a disk that fits. It is copied if a holder responds, and else rebuilt from the stripe. If no disk fits, a shard
//! without any copy gets a *stand-in* beside others.

use super::lease::NodeWorkload;
use super::plan::{answering, has_space, order_copy, replaced, seed, source, verify};
use super::stripe::{StripeFacts, in_service, least_limit, live, needs_six_hosts, strictest_limit};
use super::temporary_replica::has_plenty_of_space;
use super::{
    ChunkFacts, ClusterView, CopyFacts, GroupFacts, NodeFacts, OrderLeases, RepairPlan, WaitReason, WaitingChunk,
};
use crate::erasure::{Coding, CodingStage, Holder, SpreadLimit, margin};
use crate::id::NodeId;
use crate::limit::{REPAIR_COPIES_MAX, STAND_IN_DELAY_MS};
use crate::location::{DomainKind, Domains};
use crate::placement::{self, PlacementCandidate};
use crate::wire::NodeAddress;
use crate::wire::membership::{CopyOrder, CopyReason, OrderTask, ShardSource, StripeSources};
use crate::wire::metadata::Health;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

/// The number of holders of a shard that an order names.
const HOLDERS_MAX: usize = 3;

/// A stripe that is being built, or is coded.
pub(super) struct StripeNeed<'g> {
    pub stripe: &'g StripeFacts,
    pub coding: Coding,
    /// How long its group has been waiting for repair.
    pub waited: Duration,
}

impl StripeNeed<'_> {
    /// Adds the orders and the waits of the stripe to `plan`.
    pub fn plan(&self, view: &ClusterView<'_>, leases: &mut OrderLeases, plan: &mut RepairPlan) {
        let is_building = self.coding.stage == CodingStage::Building;
        // Use the strictest limit for a coded stripe only once it has extra copies. So the balancer begins to spread it further, within its
        // budget, and repair finishes that.
        let is_spreading = is_building || self.stripe.has_further_copies(view.nodes);
        let limit = if is_spreading { strictest_limit(view.nodes) } else { least_limit(view.nodes) };
        let (present, mut expected) = (self.stripe.holders(&live(view.nodes)), self.expected_holders(view, leases));
        let mut chosen = limit.assign(&expected);
        // Shards without any copy come first.
        let mut places = Vec::from_iter(0..present.len());
        places.sort_by_key(|place| present[*place].len());
        for place in places {
            let shard = &self.stripe.shards[place];
            let is_under_way = |node| leases.of_chunk(shard.chunk, shard.epoch).any(|(target, _)| target == node);
            let is_agreed = !shard.is_parity() || self.coding.agreed.has(shard.chunk.index.slot());
            let order = match chosen[place].map(|holder| holder.node) {
                Some(node) if shard.is_on(node) && present[place].iter().any(|it| it.node == node) && is_agreed => {
                    continue;
                }
                _ if !view.listened => Err(WaitReason::Listening),
                Some(node) if is_under_way(node) => Err(WaitReason::UnderWay),
                // This parity was found after a recovery, and is not confirmed. Order another host to compute it.
                Some(node) if !is_agreed => self.send(shard, (node, None, CopyReason::TooFew), view, leases),
                Some(node) if view.nodes.get(&node).is_some_and(|it| it.is_awaited) => Err(WaitReason::HostAway),
                Some(_) => Err(WaitReason::Maintenance),
                None if margin(&present, place).is_none() => {
                    let is_bad = shard.copies.iter().any(|copy| copy.bad.is_some());
                    Err(if is_bad { WaitReason::LastCopyBad } else { WaitReason::NoCopyLeft })
                }
                None => self.target(place, (limit, &chosen, &expected), view, leases).and_then(|(target, fits)| {
                    let (replaces, reason) = match is_spreading && !present[place].is_empty() {
                        true => (None, CopyReason::Misplaced),
                        false => replaced(shard, view, leases),
                    };
                    // A stand-in does not replace the record of the lost copy, so that a new leader still finds the stripe.
                    let order = self.send(shard, (target.node, replaces.filter(|_| fits), reason), view, leases)?;
                    expected[place].push(target);
                    chosen[place] = fits.then_some(target);
                    Ok(order)
                }),
            };
            match order {
                Ok(order) => plan.orders.push(order),
                Err(why) => plan.held_back.push(WaitingChunk { chunk: shard.chunk, missing: 1, why }),
            }
        }
    }

    /// Returns for each shard the holders that stay, then the targets of running orders, then the absent holders that are expected back.
    /// Absent holders do not count if a shard of a coded stripe has neither a live copy nor one that is expected back.
    fn expected_holders(&self, view: &ClusterView<'_>, leases: &OrderLeases) -> Vec<Vec<Holder>> {
        let is_offline = |copy: &CopyFacts| copy.returns(view.nodes) || copy.is_awaited(view.nodes);
        let has_copy =
            |shard: &ChunkFacts| shard.copies.iter().any(|copy| copy.is_live(view.nodes) || is_offline(copy));
        let may_wait = self.coding.stage == CodingStage::Building || self.stripe.shards.iter().all(has_copy);
        let of_shard = |shard: &ChunkFacts| {
            let staying = shard.copies.iter().filter(|copy| copy.stays(view.nodes)).map(|copy| copy.node);
            let coming = leases.of_chunk(shard.chunk, shard.epoch).map(|(target, _)| target);
            let away = shard.copies.iter().filter(|copy| may_wait && is_offline(copy)).map(|copy| copy.node);
            let holder = |node| Some(Holder { node, domains: view.nodes.get(&node)?.domains });
            staying.chain(coming).chain(away).filter_map(holder).collect()
        };
        self.stripe.shards.iter().map(of_shard).collect()
    }

    /// Chooses the disk for a shard that is not assigned. The flag is false for a stand-in.
    fn target(
        &self,
        place: usize,
        (limit, chosen, expected): (SpreadLimit, &[Option<Holder>], &[Vec<Holder>]),
        view: &ClusterView<'_>,
        leases: &OrderLeases,
    ) -> Result<(Holder, bool), WaitReason> {
        let (shard, length) = (&self.stripe.shards[place], u64::from(self.stripe.shards[place].length));
        let unfit = Vec::from_iter(leases.unfit_targets(shard.chunk, view.now));
        let is_able = |(node, facts, busy): &(NodeId, &NodeFacts, NodeWorkload)| {
            (facts.health == Health::Alive && facts.takes_chunks && facts.mode.stays())
                && facts.available_bytes.saturating_sub(busy.taken_bytes) >= length
                && !shard.is_on(*node)
                && !unfit.contains(node)
        };
        let mut able = Vec::from_iter(leases.with_workloads(view.nodes).filter(is_able));
        let taken = Vec::from_iter(chosen.iter().flatten().map(|holder| holder.domains));
        // While six hosts have room, a drained shard waits for a host of its own. A lost shard cannot wait.
        let is_drained = expected[place].is_empty() && shard.live(view.nodes) > 0;
        let needs_own_host = is_drained && needs_six_hosts(view.nodes);
        let limit = if needs_own_host { limit.one_per_host() } else { limit };
        let may_hold_temporary_replica =
            self.coding.stage == CodingStage::Coded && expected[place].is_empty() && !needs_own_host;
        let fits = |node: NodeId, domains: Domains| {
            chosen.iter().flatten().all(|holder| holder.node != node) && limit.allows(domains, &taken)
        };
        let has_fitting = able.iter().any(|(node, facts, _)| fits(*node, facts.domains));
        let mut beside = taken.clone();
        if has_fitting {
            able.retain(|(node, facts, _)| fits(*node, facts.domains));
        } else if !may_hold_temporary_replica || able.is_empty() {
            return Err(WaitReason::NoTarget);
        } else {
            beside = expected.iter().flatten().map(|holder| holder.domains).collect();
            // As with copies, a stand-in comes late and leaves room for uploads, unless the next lost disk would lose data.
            if margin(&self.stripe.holders(&live(view.nodes)), place).is_some_and(|margin| margin.disks > 0) {
                if self.waited < Duration::from_millis(STAND_IN_DELAY_MS) {
                    return Err(WaitReason::HostAwaited);
                }
                able.retain(|(_, facts, busy)| has_plenty_of_space(facts, busy.taken_bytes + length));
            }
        }
        let rank = |(node, facts, _): &(NodeId, &NodeFacts, NodeWorkload)| {
            let on_disk = expected.iter().flatten().filter(|holder| !has_fitting && holder.node == *node).count();
            (!facts.is_reachable, on_disk, facts.domains.overlap(&beside))
        };
        let best = able.iter().map(rank).min().ok_or(WaitReason::HostsTooFull)?;
        able.retain(|it| rank(it) == best && has_space(it.2.takes, it.2.taken_bytes, shard.length));
        let candidate = |(node, facts, busy): (NodeId, &NodeFacts, NodeWorkload)| PlacementCandidate {
            node,
            available_bytes: facts.available_bytes.saturating_sub(busy.taken_bytes),
            writes: facts.writes.saturating_add(u32::try_from(busy.takes).unwrap_or(u32::MAX)),
            fresh: true,
            slow: false,
            domains: facts.domains,
        };
        let free = Vec::from_iter(able.into_iter().map(candidate));
        let node = placement::choose_one(&free, seed(shard)).ok_or(WaitReason::TargetsBusy)?;
        Ok((Holder { node, domains: view.nodes[&node].domains }, has_fitting))
    }

    /// Orders a copy of a shard, or a rebuild if it has no source. Parity is always rebuilt until a second host has confirmed it.
    fn send(
        &self,
        shard: &ChunkFacts,
        (target, replaces, reason): (NodeId, Option<NodeId>, CopyReason),
        view: &ClusterView<'_>,
        leases: &mut OrderLeases,
    ) -> Result<(NodeId, OrderTask), WaitReason> {
        if leases.copies() >= REPAIR_COPIES_MAX {
            return Err(WaitReason::ClusterBusy);
        }
        let is_agreed = !shard.is_parity() || self.coding.agreed.has(shard.chunk.index.slot());
        match source(shard, view, leases) {
            Ok(source) if is_agreed => order_copy(
                (shard, self.stripe.least_worth(view.nodes)),
                (source, target),
                (replaces, reason),
                view,
                leases,
            ),
            Err(WaitReason::SourcesBusy) if is_agreed => Err(WaitReason::SourcesBusy),
            _ => order_rebuild((self.stripe, &self.coding), shard, (target, replaces, reason), view, leases),
        }
    }
}

/// Returns the order to compute a shard and the node that executes it, and records it in `leases`. That node has the most of the other
/// shards, and is not on the host of the encoder if the shard is parity that no second host has confirmed.
pub(super) fn order_rebuild(
    (stripe, coding): (&StripeFacts, &Coding),
    shard: &ChunkFacts,
    (target, replaces, reason): (NodeId, Option<NodeId>, CopyReason),
    view: &ClusterView<'_>,
    leases: &mut OrderLeases,
) -> Result<(NodeId, OrderTask), WaitReason> {
    let is_agreed = !shard.is_parity() || coding.agreed.has(shard.chunk.index.slot());
    // Compute unconfirmed parity from the data chunks only, so that the result does not depend on the encoder.
    let is_input = |other: &ChunkFacts| other.chunk != shard.chunk && (is_agreed || !other.is_parity());
    let sources = sources(stripe, is_input, view, leases).ok_or(WaitReason::NoSource)?;
    let host = |node: &NodeFacts| DomainKind::Host.of(node.domains);
    let doubted_host = view.nodes.get(&coding.encoder).map(host).filter(|_| !is_agreed);
    let able = view.nodes.iter().filter(|(node, facts)| {
        facts.health == Health::Alive
            && **node != target
            && Some(host(facts)) != doubted_host
            && !leases.is_avoided(shard.chunk, **node, view.now)
    });
    let rank = |node: NodeId| {
        let has = |source: &&ShardSource| source.holders.iter().any(|holder| holder.node == node);
        (leases.is_doubted(shard.chunk, node, view.now), Reverse(sources.shards.iter().filter(has).count()))
    };
    let able = Vec::from_iter(able.map(|(node, facts)| (rank(*node), leases.busy(*node), *node, facts.incarnation)));
    let best = able.iter().map(|(rank, ..)| *rank).min().ok_or(WaitReason::NoSource)?;
    let free = able
        .into_iter()
        .filter(|(rank, busy, ..)| *rank == best && has_space(busy.sends, busy.sent_bytes, shard.length));
    let (.., node, incarnation) = free.min_by_key(|(_, busy, ..)| busy.sends).ok_or(WaitReason::SourcesBusy)?;
    let to = view.nodes.get(&target).ok_or(WaitReason::NoTarget)?;
    let copy = CopyOrder { target, incarnation: to.incarnation, drops: to.drops, replaces, reason };
    let ChunkFacts { chunk, epoch, checksum, length, .. } = *shard;
    leases.grant_rebuild(chunk, epoch, (node, incarnation), &copy, length.into(), view.now);
    let is_urgent = stripe.least_worth(view.nodes) < 2;
    Ok((node, OrderTask::Rebuild { chunk, epoch, checksum, address: to.address, copy, is_urgent, sources }))
}

/// Returns where the shards for which `is_input` is true can be read, or `None` if they are too few.
pub(super) fn sources(
    stripe: &StripeFacts,
    is_input: impl Fn(&ChunkFacts) -> bool,
    view: &ClusterView<'_>,
    leases: &OrderLeases,
) -> Option<StripeSources> {
    let source = |(shard, chunk): (usize, &ChunkFacts)| {
        let address =
            |copy: &CopyFacts| Some(NodeAddress { node: copy.node, address: view.nodes.get(&copy.node)?.address });
        let holders = Vec::from_iter(answering(chunk, view, leases).filter_map(address).take(HOLDERS_MAX));
        let source = ShardSource { shard: shard as u8, epoch: chunk.epoch, checksum: chunk.checksum, holders };
        (is_input(chunk) && !source.holders.is_empty()).then_some(source)
    };
    let shards = Vec::from_iter(stripe.stripe.shards().zip(&stripe.shards).filter_map(source));
    let sources = StripeSources { stripe: stripe.stripe, shards, tokens: BTreeMap::new() };
    (sources.shards.len() >= stripe.stripe.shards_needed()).then_some(sources)
}

/// Adds orders to read back the copies that must be verified before others are deleted, and the bad ones that may be readable by now.
pub(super) fn verify_stripes(
    group: &GroupFacts,
    view: &ClusterView<'_>,
    leases: &mut OrderLeases,
    plan: &mut RepairPlan,
) {
    let Some(facts) = group.coding() else { return };
    for stripe in &facts.stripes {
        let needs_checks = stripe.needs_checks(facts.coding.stage, group.replication, view.nodes);
        let mut holders = stripe.holders(&in_service(view.nodes));
        for (holders, verified) in holders.iter_mut().zip(stripe.verified_holders(view.nodes)) {
            holders.sort_by_key(|holder| !verified.contains(holder));
        }
        let chosen = strictest_limit(view.nodes).assign(&holders);
        let is_whole = chosen.iter().all(Option::is_some);
        for (shard, chosen) in stripe.shards.iter().zip(chosen) {
            let stays = |copy: &CopyFacts| match facts.coding.stage {
                CodingStage::Leaving => !shard.is_parity(),
                CodingStage::Building => is_whole && chosen.is_some_and(|holder| holder.node == copy.node),
                // After a move, verify both copies, so that the balancer can keep either.
                CodingStage::Coded => chosen.is_some_and(|holder| holder.node == copy.node) || !is_fresh(stripe),
            };
            let copies = shard.copies.iter().filter(|copy| copy.bad.is_some() || needs_checks && stays(copy));
            verify(&ChunkFacts { copies: copies.copied().collect(), ..*shard }, view, leases, &mut plan.orders);
        }
    }
}

/// Returns true if several data chunks of a stripe have further copies, as they do right after it was coded.
pub(super) fn is_fresh(stripe: &StripeFacts) -> bool {
    stripe.data().filter(|chunk| chunk.count(|copy| copy.counts) > 1).nth(1).is_some()
}
