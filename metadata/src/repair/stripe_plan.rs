//! Plans the orders that give each shard of a stripe a disk of its own.
//!
//! One rule covers new parity, dead disks and drains. As many shards as possible are assigned to
//! disks that already hold them. Each remaining shard is sent to a disk that meets the spread
//! limit: it is copied if a holder responds, and rebuilt from the stripe otherwise. If no disk
//! meets the limit, a shard without any replica gets a *temporary replica* next to other shards.

use super::order_lease::{NodeProcess, NodeWorkload};
use super::plan::{
    ClassChoice, Destination, can_store, choose_source, order_copy, placement_candidate,
    readable_replicas, replica_to_replace, seed, verify,
};
use super::salvage::{self, SalvageNeed};
use super::stripe::{StripeFacts, in_service, least_limit, live, needs_six_hosts, strictest_limit};
use super::temporary_replica::leaves_space_for_uploads;
use super::throttle::Pacing;
use super::working_space::conversion_bytes;
use super::{
    ChunkFacts, ClusterView, CopyFacts, GroupFacts, NodeFacts, OrderLeases, RepairPlan,
    WaitingChunk,
};
use dfs_core::limit::{
    REPAIR_COPIES_MAX, TEMPORARY_FILL_PERCENT, TEMPORARY_FILL_PERCENT_MAX,
    TEMPORARY_REPLICA_DELAY_MS,
};
use dfs_core::model::WaitReason;
use dfs_core::placement;
use dfs_core::placement::class::DiskClass;
use dfs_core::placement::erasure::{
    Coding, CodingStage, Holder, LIKE_COPIES, SHARDS, SpreadLimit, margin,
};
use dfs_core::placement::location::{DomainKind, Domains};
use dfs_core::types::id::NodeId;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::membership::{CopyOrder, CopyReason, OrderTask, ShardSource, StripeSources};
use dfs_core::wire::metadata::Health;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

/// Maximum number of holders that an order lists for one shard.
const HOLDERS_MAX: usize = 3;

/// Why a shard needs a new place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ShardTask {
    /// The shard has a live replica, and only needs a better failure domain.
    Move,
    /// The shard has no live replica.
    Rebuild,
}

/// An erasure-coded stripe, or one whose parity is being built, that may need new replicas.
pub(super) struct StripeNeed<'g> {
    pub stripe: &'g StripeFacts,
    pub coding: Coding,
    /// The class of disks that the stripe belongs on.
    pub class: DiskClass,
    /// How long its group has been waiting for repair.
    pub waited: Duration,
}

/// Where the shards of a stripe are, or will be. Both lists are indexed by shard.
struct ShardLayout {
    limit: SpreadLimit,
    /// The nodes that hold each shard, are receiving it, or are expected back with it.
    holders: Vec<Vec<Holder>>,
    /// The holder that gives each shard a disk of its own within `limit`, if there is one.
    assignments: Vec<Option<Holder>>,
}

/// The node that is chosen to receive a shard.
struct ShardTarget {
    holder: Holder,
    /// True if the node does not meet the spread limit, so that the shard has to move again later.
    is_temporary: bool,
}

impl StripeNeed<'_> {
    /// Adds an order or a reason to wait to `plan` for each shard that lacks a disk of its own.
    pub fn plan(&self, view: &ClusterView<'_>, leases: &mut OrderLeases, plan: &mut RepairPlan) {
        let is_building = self.coding.stage == CodingStage::Building;
        // Aim for the strictest spread limit, ideally one host per shard, only while the stripe is
        // being built or has extra replicas. Otherwise the balancer spreads it, within its
        // bandwidth budget.
        let is_spreading = is_building || self.stripe.has_extra_replicas(view.nodes);
        let limit =
            if is_spreading { strictest_limit(view.nodes) } else { least_limit(view.nodes) };

        let live_holders = self.stripe.holders(&live(view.nodes));
        let holders = self.expected_holders(view, leases);
        let assignments = limit.assign(&holders);
        let mut layout = ShardLayout { limit, holders, assignments };

        // Handle the shards without any replica first.
        let mut indexes: Vec<usize> = (0..live_holders.len()).collect();
        indexes.sort_by_key(|index| live_holders[*index].len());
        for index in indexes {
            let shard = &self.stripe.shards[index];
            let is_live_on = |node: NodeId| {
                shard.is_on(node) && live_holders[index].iter().any(|holder| holder.node == node)
            };
            let is_under_way =
                |node| leases.of_chunk(shard.chunk, shard.epoch).any(|(target, _)| target == node);
            let is_confirmed = is_confirmed(shard, &self.coding);

            let order = match layout.assignments[index].map(|holder| holder.node) {
                // The shard is in place on its assigned node.
                Some(node) if is_live_on(node) && is_confirmed => continue,
                // A new leader does not know yet which nodes are dead.
                _ if !view.listened => Err(WaitReason::Listening),
                Some(node) if is_under_way(node) => Err(WaitReason::UnderWay),
                // This parity shard was found on a disk after a recovery, and no second host has
                // confirmed it. Order another host to recompute it.
                Some(target) if !is_confirmed => {
                    let destination =
                        Destination { target, replaces: None, reason: CopyReason::TooFew };
                    self.send(shard, destination, view, leases)
                }
                // The assigned holder is offline, but expected back after a reboot or maintenance.
                Some(node) if view.nodes.get(&node).is_some_and(|facts| facts.is_awaited) => {
                    Err(WaitReason::HostAway)
                }
                Some(_) => Err(WaitReason::Maintenance),
                // Too few whole shards are left, but damaged ones may have the missing blocks.
                None if margin(&live_holders, index).is_none() => {
                    salvage::admit(shard, Some(self.stripe), view, leases).and_then(|()| {
                        self.place_shard(index, ShardTask::Rebuild, &mut layout, view, leases)
                    })
                }
                // The shard is readable but has no disk of its own, so find one.
                None => {
                    let is_move = is_spreading && !live_holders[index].is_empty();
                    let task = if is_move { ShardTask::Move } else { ShardTask::Rebuild };
                    self.place_shard(index, task, &mut layout, view, leases)
                }
            };

            match order {
                Ok(order) => plan.orders.push(order),
                Err(why) => {
                    plan.held_back.push(WaitingChunk { chunk: shard.chunk, missing: 1, why })
                }
            }
        }
    }

    /// Sends a shard that lacks a disk of its own to a new disk, and records that in `layout`.
    fn place_shard(
        &self,
        index: usize,
        task: ShardTask,
        layout: &mut ShardLayout,
        view: &ClusterView<'_>,
        leases: &mut OrderLeases,
    ) -> Result<(NodeId, OrderTask), WaitReason> {
        let shard = &self.stripe.shards[index];
        let ShardTarget { holder, is_temporary } =
            self.choose_target(index, layout, view, leases)?;

        let (replaces, reason) = if task == ShardTask::Move {
            (None, CopyReason::Misplaced)
        } else {
            replica_to_replace(shard, view, leases)
        };
        // If the new disk is only a stopgap, keep the lost replica in the metadata, so that a new
        // leader still sees that the stripe needs repair.
        let replaces = if is_temporary { None } else { replaces };
        let order =
            self.send(shard, Destination { target: holder.node, replaces, reason }, view, leases)?;

        layout.holders[index].push(holder);
        if !is_temporary {
            layout.assignments[index] = Some(holder);
        }
        Ok(order)
    }

    /// Returns for each shard the nodes that have it or will have it, best first.
    ///
    /// The order is: live holders that are not draining, targets of running orders, and offline
    /// holders that are expected back. Offline holders are left out if a coded stripe has lost any
    /// shard for good.
    fn expected_holders(&self, view: &ClusterView<'_>, leases: &OrderLeases) -> Vec<Vec<Holder>> {
        let is_offline = |copy: &CopyFacts| copy.returns(view.nodes) || copy.is_awaited(view.nodes);
        let has_copy = |shard: &ChunkFacts| {
            shard.copies.iter().any(|copy| copy.is_live(view.nodes) || is_offline(copy))
        };
        let may_wait =
            self.coding.stage == CodingStage::Building || self.stripe.shards.iter().all(has_copy);

        let holders_of = |shard: &ChunkFacts| {
            let staying_nodes =
                shard.copies.iter().filter(|copy| copy.stays(view.nodes)).map(|copy| copy.node);
            let receivers = leases.of_chunk(shard.chunk, shard.epoch).map(|(target, _)| target);
            let offline_nodes = shard
                .copies
                .iter()
                .filter(|copy| may_wait && is_offline(copy))
                .map(|copy| copy.node);
            let holder = |node| Some(Holder { node, domains: view.nodes.get(&node)?.domains });
            staying_nodes.chain(receivers).chain(offline_nodes).filter_map(holder).collect()
        };
        self.stripe.shards.iter().map(holders_of).collect()
    }

    /// Chooses the node that receives a shard that lacks a disk of its own.
    ///
    /// If no node meets the stripe's spread over failure domains, the shard may get a temporary
    /// replica next to other shards.
    fn choose_target(
        &self,
        index: usize,
        layout: &ShardLayout,
        view: &ClusterView<'_>,
        leases: &OrderLeases,
    ) -> Result<ShardTarget, WaitReason> {
        let shard = &self.stripe.shards[index];
        let unfit_nodes: Vec<NodeId> = leases.unfit_targets(shard.chunk, view.now).collect();
        let mut candidates: Vec<_> = leases
            .with_workloads(view.nodes)
            .filter(|(node, facts, workload)| {
                let fits_working_space = self.coding.stage == CodingStage::Building
                    && conversion_bytes(facts) >= workload.incoming_bytes + u64::from(shard.length);
                (can_store(facts, *workload, shard.length) || fits_working_space)
                    && !shard.is_on(*node)
                    && !unfit_nodes.contains(node)
            })
            .collect();

        // While six hosts have free space, a shard on a draining node waits for a host of its own.
        // A lost shard cannot wait.
        let has_no_holder = layout.holders[index].is_empty();
        let is_draining = has_no_holder && shard.live(view.nodes) > 0;
        let needs_own_host = is_draining && needs_six_hosts(view.nodes);
        let limit = if needs_own_host { layout.limit.one_per_host() } else { layout.limit };

        // Keep the nodes that meet the limit. If there is none, fall back to a temporary replica.
        let mut used_domains: Vec<Domains> =
            layout.assignments.iter().flatten().map(|holder| holder.domains).collect();
        let meets_limit = |node: NodeId, domains: Domains| {
            layout.assignments.iter().flatten().all(|holder| holder.node != node)
                && limit.allows(domains, &used_domains)
        };
        let is_temporary =
            !candidates.iter().any(|(node, facts, _)| meets_limit(*node, facts.domains));
        // A temporary replica is only for a coded shard that would otherwise have no holder.
        let may_be_temporary =
            self.coding.stage == CodingStage::Coded && has_no_holder && !needs_own_host;
        if !is_temporary {
            candidates.retain(|(node, facts, _)| meets_limit(*node, facts.domains));

            if may_be_temporary && self.crowds_remaining_hosts(shard, view) {
                candidates.retain(|(_, facts, workload)| {
                    leaves_space_for_uploads(
                        facts,
                        *workload,
                        shard.length,
                        TEMPORARY_FILL_PERCENT_MAX,
                    )
                });
            }
        } else if !may_be_temporary || candidates.is_empty() {
            return Err(WaitReason::NoTarget);
        } else {
            used_domains = layout.holders.iter().flatten().map(|holder| holder.domains).collect();

            // Delay the temporary replica, unless one more disk failure would lose data.
            let can_wait = margin(&self.stripe.holders(&live(view.nodes)), index)
                .is_some_and(|margin| margin.disks > 0);
            if can_wait && self.waited < Duration::from_millis(TEMPORARY_REPLICA_DELAY_MS) {
                return Err(WaitReason::HostAwaited);
            }

            let fill_percent =
                if can_wait { TEMPORARY_FILL_PERCENT } else { TEMPORARY_FILL_PERCENT_MAX };
            candidates.retain(|(_, facts, workload)| {
                leaves_space_for_uploads(facts, *workload, shard.length, fill_percent)
            });
        }

        // Prefer reachable nodes, then disks that are not full, then those with the fewest shards
        // of this stripe, then the fewest shared failure domains, then the stripe's class. Draw
        // among the best nodes that are not too busy.
        let live_replicas = self.stripe.min_equivalent_replicas(view.nodes);
        let is_repair = self.coding.stage == CodingStage::Coded && shard.live(view.nodes) == 0;
        let wanted_replicas = if is_repair { LIKE_COPIES } else { 0 };
        let class = ClassChoice::new(self.class, live_replicas, wanted_replicas);
        let rank = |node: NodeId, facts: &NodeFacts, workload: NodeWorkload| {
            let shards_on_disk = if is_temporary {
                layout.holders.iter().flatten().filter(|holder| holder.node == node).count()
            } else {
                0
            };
            (
                !facts.is_reachable,
                !facts.takes_chunks,
                shards_on_disk,
                facts.domains.overlap(&used_domains),
                class.rank(facts, workload),
            )
        };
        let best_rank = candidates
            .iter()
            .map(|(node, facts, workload)| rank(*node, facts, *workload))
            .min()
            .ok_or(WaitReason::HostsTooFull)?;
        let pacing = Pacing::of(live_replicas);
        let can_receive = |facts: &NodeFacts, workload: NodeWorkload| {
            pacing.on(facts).allows(workload.takes, workload.incoming_bytes, shard.length)
        };
        let mut best_candidates: Vec<_> = candidates
            .into_iter()
            .filter(|(node, facts, workload)| {
                rank(*node, facts, *workload) == best_rank && can_receive(facts, *workload)
            })
            .map(|(node, facts, workload)| placement_candidate(node, facts, workload))
            .collect();
        placement::keep_best_class(&mut best_candidates, class.wanted);

        let node =
            placement::choose_one(&best_candidates, seed(shard)).ok_or(WaitReason::TargetsBusy)?;
        Ok(ShardTarget {
            holder: Holder { node, domains: view.nodes[&node].domains },
            is_temporary,
        })
    }

    /// Returns true if a dead node's shard can be replaced only because its stripe is short.
    ///
    /// A stripe of four shards fits on two hosts. Small files could thus fill the hosts on which
    /// whole stripes get only temporary replicas, so they must leave the same space for uploads.
    fn crowds_remaining_hosts(&self, shard: &ChunkFacts, view: &ClusterView<'_>) -> bool {
        let is_on_dead_node =
            shard.live(view.nodes) == 0 && shard.copies.iter().any(|copy| copy.counts);
        let serving_nodes = view.nodes.values().filter(|node| node.is_in_service());

        is_on_dead_node
            && self.stripe.shards.len() < SHARDS
            && least_limit(view.nodes).shards_on(serving_nodes.map(|node| node.domains)) < SHARDS
    }

    /// Orders a copy of a shard, or a rebuild if no node can send it.
    ///
    /// Parity is always rebuilt until a second host has confirmed it.
    fn send(
        &self,
        shard: &ChunkFacts,
        destination: Destination,
        view: &ClusterView<'_>,
        leases: &mut OrderLeases,
    ) -> Result<(NodeId, OrderTask), WaitReason> {
        if leases.copies() >= REPAIR_COPIES_MAX {
            return Err(WaitReason::ClusterBusy);
        }

        let may_copy = is_confirmed(shard, &self.coding);
        let live_replicas = self.stripe.min_equivalent_replicas(view.nodes);
        match choose_source(shard, Pacing::of(live_replicas), view, leases) {
            Ok(source) if may_copy => {
                order_copy(shard, live_replicas, source, destination, view, leases)
            }
            // Wait for a busy holder, because a copy is cheaper than a rebuild.
            Err(WaitReason::SourcesBusy) if may_copy => Err(WaitReason::SourcesBusy),
            _ => order_rebuild(self.stripe, &self.coding, shard, destination, view, leases),
        }
    }
}

/// Returns true for a data shard, and for parity that two hosts computed with the same result.
fn is_confirmed(shard: &ChunkFacts, coding: &Coding) -> bool {
    // `agreed` has one bit for each parity chunk of the group.
    !shard.is_parity() || coding.agreed.has(shard.chunk.index.slot())
}

/// Creates an order to rebuild a shard, grants its lease, and returns it with the executing node.
pub(super) fn order_rebuild(
    stripe: &StripeFacts,
    coding: &Coding,
    shard: &ChunkFacts,
    destination: Destination,
    view: &ClusterView<'_>,
    leases: &mut OrderLeases,
) -> Result<(NodeId, OrderTask), WaitReason> {
    // Compute unconfirmed parity from the data chunks only, so that the result does not depend on
    // the encoder.
    let is_input = |other: &ChunkFacts| {
        other.chunk != shard.chunk && (is_confirmed(shard, coding) || !other.is_parity())
    };
    let whole_shards = sources(stripe, is_input, view, leases);
    let sources = match (whole_shards, SalvageNeed::of(shard, Some(stripe), view.nodes)) {
        (Some(sources), None) => sources,
        // Add the damaged shards as a reserve, because more damage may be undetected.
        (Some(whole_shards), Some(need)) => {
            let mut sources = need.into_sources();
            sources.shards.sort_by_key(|source| {
                whole_shards.shards.iter().all(|whole| whole.shard != source.shard)
            });
            sources
        }
        (None, Some(need)) => return need.order(destination, view, leases),
        (None, None) => return Err(WaitReason::NoSource),
    };

    let encoder = (!is_confirmed(shard, coding)).then_some(coding.encoder);
    let is_urgent = stripe.min_equivalent_replicas(view.nodes) < 2;
    RebuildJob { shard, sources, encoder, is_urgent }.order(destination, view, leases)
}

/// A shard to compute, and its inputs.
pub(super) struct RebuildJob<'g> {
    pub shard: &'g ChunkFacts,
    pub sources: StripeSources,
    /// For unconfirmed parity, the node that first computed it.
    pub encoder: Option<NodeId>,
    /// True if one more disk failure would lose data.
    pub is_urgent: bool,
}

impl RebuildJob<'_> {
    /// Creates the order, grants its lease, and returns it with the executing node.
    pub fn order(
        self,
        destination: Destination,
        view: &ClusterView<'_>,
        leases: &mut OrderLeases,
    ) -> Result<(NodeId, OrderTask), WaitReason> {
        let RebuildJob { shard, sources, encoder, is_urgent } = self;
        let Destination { target, replaces, reason } = destination;
        let pacing = if is_urgent { Pacing::FullSpeed } else { Pacing::Throttled };
        let rebuilder = choose_rebuilder(shard, encoder, target, &sources, pacing, view, leases)?;

        let receiver = view.nodes.get(&target).ok_or(WaitReason::NoTarget)?;
        // The new replica counts only if the target's `incarnation` and its counter of deletion
        // permits (`drops`) are unchanged when the result arrives.
        let copy = CopyOrder {
            target,
            incarnation: receiver.incarnation,
            drops: receiver.drops,
            replaces,
            reason,
        };
        let ChunkFacts { chunk, epoch, checksum, length, .. } = *shard;
        leases.grant_rebuild(chunk, epoch, rebuilder, &copy, length.into(), view.now);

        let task = OrderTask::Rebuild {
            chunk,
            epoch,
            checksum,
            address: receiver.address,
            copy,
            is_urgent,
            sources,
            token: None,
        };
        Ok((rebuilder.node, task))
    }
}

/// Chooses the node that rebuilds a shard from `sources` and sends it to `target`.
fn choose_rebuilder(
    shard: &ChunkFacts,
    encoder: Option<NodeId>,
    target: NodeId,
    sources: &StripeSources,
    pacing: Pacing,
    view: &ClusterView<'_>,
    leases: &OrderLeases,
) -> Result<NodeProcess, WaitReason> {
    // New parity must be confirmed by a host other than the one that first computed it.
    let host = |node: &NodeFacts| DomainKind::Host.of(node.domains);
    let excluded_host = encoder.and_then(|encoder| view.nodes.get(&encoder)).map(host);
    let eligible_nodes = view.nodes.iter().filter(|(node, facts)| {
        facts.health == Health::Alive
            && **node != target
            && Some(host(facts)) != excluded_host
            && leases.may_read(shard.chunk, **node, view.now)
    });

    // Prefer nodes that have not failed to send this shard, then nodes that hold the most inputs.
    let rank = |node: NodeId| {
        let is_local =
            |source: &&ShardSource| source.holders.iter().any(|holder| holder.node == node);
        (
            leases.is_doubted(shard.chunk, node, view.now),
            Reverse(sources.shards.iter().filter(is_local).count()),
        )
    };
    let candidates: Vec<_> = eligible_nodes.map(|(node, _)| (*node, rank(*node))).collect();
    let best_rank = candidates.iter().map(|(_, rank)| *rank).min().ok_or(WaitReason::NoSource)?;

    let can_send = |node: NodeId| {
        let workload = leases.busy(node);
        pacing.on(&view.nodes[&node]).allows(workload.sends, workload.sent_bytes, shard.length)
    };
    let (node, _) = candidates
        .into_iter()
        .filter(|(node, rank)| *rank == best_rank && can_send(*node))
        .min_by_key(|(node, _)| leases.busy(*node).sends)
        .ok_or(WaitReason::SourcesBusy)?;
    Ok(NodeProcess { node, incarnation: view.nodes[&node].incarnation })
}

/// Returns where to read the shards that `is_input` selects, or `None` if too few are readable.
pub(super) fn sources(
    stripe: &StripeFacts,
    is_input: impl Fn(&ChunkFacts) -> bool,
    view: &ClusterView<'_>,
    leases: &OrderLeases,
) -> Option<StripeSources> {
    let address = |copy: &CopyFacts| {
        Some(NodeAddress { node: copy.node, address: view.nodes.get(&copy.node)?.address })
    };

    let mut shards = Vec::new();
    for (shard, chunk) in stripe.stripe.shards().zip(&stripe.shards) {
        let holders: Vec<_> =
            readable_replicas(chunk, view, leases).filter_map(address).take(HOLDERS_MAX).collect();
        if is_input(chunk) && !holders.is_empty() {
            shards.push(ShardSource {
                shard: shard as u8,
                epoch: chunk.epoch,
                checksum: chunk.checksum,
                holders,
            });
        }
    }

    if shards.len() < stripe.stripe.shards_needed() {
        return None;
    }
    Some(StripeSources { stripe: stripe.stripe, shards, tokens: BTreeMap::new() })
}

/// Adds verify orders for the stripes of a group.
///
/// The replicas that stay must be verified before others are deleted. Bad replicas are checked too,
/// as they may be readable again.
pub(super) fn verify_stripes(
    group: &GroupFacts,
    view: &ClusterView<'_>,
    leases: &mut OrderLeases,
    plan: &mut RepairPlan,
) {
    let Some(facts) = group.coding() else { return };

    for stripe in &facts.stripes {
        let needs_verify_or_delete =
            stripe.needs_verify_or_delete(facts.coding.stage, group.replication, view.nodes);

        // Work out which holder will keep each shard, and prefer holders that are already verified.
        let mut holders = stripe.holders(&in_service(view.nodes));
        for (holders, verified) in holders.iter_mut().zip(stripe.verified_holders(view.nodes)) {
            holders.sort_by_key(|holder| !verified.contains(holder));
        }
        let assignments = strictest_limit(view.nodes).assign(&holders);
        let all_assigned = assignments.iter().all(Option::is_some);

        for (shard, assignment) in stripe.shards.iter().zip(assignments) {
            let is_assigned =
                |copy: &CopyFacts| assignment.is_some_and(|holder| holder.node == copy.node);
            // Decide which replicas may be kept. A stripe that returns to replication (`Leaving`)
            // keeps its data, and one that is being built keeps the assigned replica of each shard.
            let may_stay = |copy: &CopyFacts| match facts.coding.stage {
                CodingStage::Leaving => !shard.is_parity(),
                CodingStage::Building => all_assigned && is_assigned(copy),
                // After a move, verify both replicas, so that the balancer can keep either.
                CodingStage::Coded => is_assigned(copy) || !is_newly_coded(stripe),
            };
            let copies = shard
                .copies
                .iter()
                .filter(|copy| copy.bad.is_some() || (needs_verify_or_delete && may_stay(copy)));
            verify(
                &ChunkFacts { copies: copies.copied().collect(), ..*shard },
                view,
                leases,
                &mut plan.orders,
            );
        }
    }
}

/// Returns true if several data chunks have extra replicas, as they do right after coding.
pub(super) fn is_newly_coded(stripe: &StripeFacts) -> bool {
    stripe.data().filter(|chunk| chunk.count(|copy| copy.counts) > 1).count() > 1
}
