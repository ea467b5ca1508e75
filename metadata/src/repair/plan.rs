//! The repair planner: a pure function that decides which replicas to make and which to check.

use super::order_lease::{NodeProcess, NodeWorkload, data_group};
use super::salvage::{self, SalvageNeed};
use super::spread::CONFINED_LIKE_LIVE;
use super::stripe_plan::{StripeNeed, order_rebuild, verify_stripes};
use super::temporary_replica::{TemporaryReplicaRule, leaves_space_for_uploads};
use super::throttle::{Pacing, Throttle};
use super::{
    BadCopy, ChunkFacts, CopyFacts, FileStatus, GroupFacts, KnownNodes, NodeFacts, OrderLeases,
};
use dfs_core::limit::{
    PENDING_COPY_LEASE_MS, REPAIR_COPIES_MAX, REPAIR_VERIFIES_PER_NODE_MIN, TEMPORARY_FILL_PERCENT,
    TEMPORARY_FILL_PERCENT_MAX, UPLOAD_QUIET_MS,
};
use dfs_core::model::WaitReason;
use dfs_core::placement::class::{ClassRank, DiskClass, FreeShare};
use dfs_core::placement::erasure::CodingStage;
use dfs_core::placement::location::DomainKind;
use dfs_core::placement::{self, PlacementCandidate};
use dfs_core::settings::write_quorum;
use dfs_core::types::id::{ChunkId, GroupId, NodeId};
use dfs_core::types::time::ClusterTime;
use dfs_core::wire::membership::{CopyOrder, CopyReason, OrderTask};
use dfs_core::wire::metadata::Health;
use std::collections::BTreeMap;
use std::time::Duration;

/// What the repair planner knows about the cluster.
#[derive(Clone, Copy, Debug)]
pub struct ClusterView<'s> {
    /// The registered storage nodes.
    pub nodes: &'s KnownNodes,
    /// True if the leader has received heartbeats for long enough to know which nodes are dead.
    pub listened: bool,
    /// The current time on the leader's own clock, since any fixed moment. [`OrderLeases`] must use
    /// the same clock.
    pub now: Duration,
    /// The current cluster time, to compare with times in the replicated state.
    pub time: ClusterTime,
}

/// The result of repair planning: new orders, and the chunks that have to wait.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RepairPlan {
    /// The tasks for new orders, most urgent first. Each has the id of the node that executes it.
    pub orders: Vec<(NodeId, OrderTask)>,
    /// The chunks that still have to wait for missing replicas.
    pub held_back: Vec<WaitingChunk>,
}

/// A chunk that has to wait for missing replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WaitingChunk {
    /// The id of the chunk.
    pub chunk: ChunkId,
    /// Number of missing replicas that the chunk waits for.
    pub missing: u32,
    /// Why the chunk has to wait.
    pub why: WaitReason,
}

impl RepairPlan {
    /// Returns true if an order is for a chunk that one more disk failure would destroy.
    #[must_use]
    pub fn is_urgent(&self) -> bool {
        self.orders.iter().any(|(_, task)| task.is_urgent())
    }

    /// Returns for each group why it waits, and the number of its waiting chunks.
    ///
    /// If the chunks have different reasons, the one that is likely to end first wins: a
    /// [busy](WaitReason::is_busy) reason if there is one, and a [stuck](WaitReason::is_stuck)
    /// reason only if all are stuck.
    #[must_use]
    pub fn waits(&self) -> BTreeMap<GroupId, (WaitReason, u32)> {
        let rank = |reason: WaitReason| (reason.is_stuck(), !reason.is_busy());

        let mut waits: BTreeMap<GroupId, (WaitReason, u32)> = BTreeMap::new();
        for wait in &self.held_back {
            let (reason, chunks) = waits.entry(data_group(wait.chunk)).or_insert((wait.why, 0));
            *chunks += 1;
            if rank(wait.why) < rank(*reason) {
                *reason = wait.why;
            }
        }
        waits
    }
}

/// Where a new replica goes, and why.
#[derive(Clone, Copy)]
pub(super) struct Destination {
    /// The node that receives the replica.
    pub target: NodeId,
    /// The node whose lost or draining replica the new one replaces.
    pub replaces: Option<NodeId>,
    pub reason: CopyReason,
}

/// How the class of disks affects the choice of a target.
#[derive(Clone, Copy)]
pub(super) struct ClassChoice {
    /// The class that the chunk belongs on.
    pub wanted: DiskClass,
    /// The chunk does not wait for a busy node while one of this rank is free.
    accepted: ClassRank,
}

impl ClassChoice {
    /// Describes a chunk that has `live` of its `replication` replicas.
    pub fn new(wanted: DiskClass, live: u32, replication: u8) -> ClassChoice {
        ClassChoice { wanted, accepted: ClassRank::accepted_at_once(live, replication) }
    }

    /// Ranks a node. All nodes that the chunk accepts at once have the same rank.
    pub fn rank(self, node: &NodeFacts, workload: NodeWorkload) -> ClassRank {
        let space = FreeShare {
            used_bytes: node.chunk_bytes,
            free_bytes: node.available_bytes.saturating_sub(workload.incoming_bytes),
        };
        ClassRank::of(self.wanted, node.class, space).max(self.accepted)
    }
}

/// The sort key of a [`Need`]. Lower values are repaired first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Priority {
    live_replicas: u32,
    is_removed: bool,
    chunk: ChunkId,
}

/// A chunk or a stripe that may need repair.
enum Need<'g> {
    /// A chunk lacks replicas.
    Copies(ChunkNeed<'g>),
    /// An erasure-coded stripe may have shards that are missing or share a disk.
    Disks(StripeNeed<'g>),
}

/// A chunk with missing replicas. A chunk that is confined to one host counts as missing one.
struct ChunkNeed<'g> {
    group: &'g GroupFacts,
    chunk: &'g ChunkFacts,
    /// The number of live replicas, which sets the urgency.
    ///
    /// A chunk with parity, or with all replicas on one host, has the equivalent number here.
    live: u32,
    /// True if only one replica is missing. Only then may the new replica replace one on a draining
    /// node.
    needs_one: bool,
    /// The number of replicas to order, or to report as waiting.
    missing: u32,
    /// Why no replica can be ordered now, if there is a reason.
    wait: Option<WaitReason>,
    temporary_replicas: TemporaryReplicaRule,
}

/// Plans which replicas of `groups` to create and to verify.
///
/// Each new order is recorded in `leases`, so that it is not planned again while it is in progress.
/// Each group comes with the time when it was first found to need repair, on the clock of
/// [`ClusterView::now`].
#[must_use]
pub fn plan(
    groups: &[(GroupFacts, Duration)],
    view: &ClusterView<'_>,
    leases: &mut OrderLeases,
) -> RepairPlan {
    let mut needs = find_needs(groups, view, leases);
    needs.sort_by_key(|(priority, _)| *priority);

    let mut plan = RepairPlan::default();
    for (_, need) in &needs {
        match need {
            Need::Copies(chunk) => plan_copies(chunk, view, leases, &mut plan),
            Need::Disks(stripe) => stripe.plan(view, leases, &mut plan),
        }
    }

    // Verify replicas only once the leader knows which nodes are dead.
    if view.listened {
        for (group, _) in groups {
            verify_stripes(group, view, leases, &mut plan);
            verify_replicated_chunks(group, view, leases, &mut plan);
        }
    }
    plan
}

/// Returns the chunks and stripes of `groups` that may need repair.
fn find_needs<'g>(
    groups: &'g [(GroupFacts, Duration)],
    view: &ClusterView<'_>,
    leases: &OrderLeases,
) -> Vec<(Priority, Need<'g>)> {
    let domains: Vec<_> =
        view.nodes.values().filter(|node| node.mode.stays()).map(|node| node.domains).collect();
    let hosts = DomainKind::Host.count(&domains);

    let mut needs = Vec::new();
    for (group, since) in groups.iter().filter(|(group, _)| group.purpose != FileStatus::Gone) {
        let is_removed = group.purpose == FileStatus::Removed;
        if !group.is_coded() {
            for chunk in &group.chunks {
                let Some(need) = chunk_need(group, chunk, *since, hosts, view, leases) else {
                    continue;
                };
                let priority =
                    Priority { live_replicas: need.live, is_removed, chunk: chunk.chunk };
                needs.push((priority, Need::Copies(need)));
            }
        }

        // Add the stripes of a group with parity, unless it is returning to replication.
        let Some(facts) = group.coding().filter(|facts| facts.coding.stage != CodingStage::Leaving)
        else {
            continue;
        };
        let waited = view.now.saturating_sub(*since);
        for stripe in &facts.stripes {
            // Rank a stripe by its last shard, so that a stripe that is being built sorts after its
            // data chunks.
            let Some(last_shard) = stripe.shards.last() else { continue };
            let live_replicas = group.live_redundancy(last_shard, view.nodes).copies;
            // Repair the stripe if it is readable. List an unreadable one too, so that it is
            // reported, unless its file was deleted and cannot be salvaged.
            let may_be_salvaged =
                || stripe.data().any(|chunk| group.may_be_salvaged(chunk, view.nodes));
            if live_replicas > 0 || !is_removed || may_be_salvaged() {
                let priority = Priority { live_replicas, is_removed, chunk: last_shard.chunk };
                needs.push((
                    priority,
                    Need::Disks(StripeNeed {
                        stripe,
                        coding: facts.coding,
                        class: group.class,
                        waited,
                    }),
                ));
            }
        }
    }
    needs
}

/// Orders as many of a chunk's missing replicas as possible, and records why the rest must wait.
fn plan_copies(
    need: &ChunkNeed<'_>,
    view: &ClusterView<'_>,
    leases: &mut OrderLeases,
    plan: &mut RepairPlan,
) {
    let mut missing = need.missing;
    let mut wait = need.wait;
    while missing > 0 && wait.is_none() {
        match next_copy(need, view, leases) {
            Ok(order) => {
                plan.orders.push(order);
                missing -= 1;
            }
            Err(reason) => wait = Some(reason),
        }
    }

    if let Some(why) = wait {
        plan.held_back.push(WaitingChunk { chunk: need.chunk.chunk, missing, why });
    }
}

/// Adds verify orders for chunks that were repaired, or have a bad or a surplus replica.
fn verify_replicated_chunks(
    group: &GroupFacts,
    view: &ClusterView<'_>,
    leases: &mut OrderLeases,
    plan: &mut RepairPlan,
) {
    // Skip a group with parity, unless it is returning to replication.
    if group.coding().is_some_and(|facts| facts.coding.stage != CodingStage::Leaving) {
        return;
    }

    let is_visible = group.purpose == FileStatus::Visible;
    for chunk in &group.chunks {
        // Repair verifies each replica that it creates, so a verified replica indicates a repaired
        // chunk.
        let was_repaired =
            chunk.copies.iter().any(|copy| copy.verified && copy.is_live(view.nodes));
        let may_be_readable =
            chunk.copies.iter().any(|copy| needs_recheck(chunk, copy, view, leases));
        if may_be_readable || (was_repaired && is_visible) || group.has_surplus(chunk, view.nodes) {
            verify(chunk, view, leases, &mut plan.orders);
        }
    }
}

/// Works out how many replicas a chunk is missing, and whether they have to wait.
///
/// Returns `None` if there is nothing to repair. Limits on concurrent copies are checked later.
/// `since` is when the group was first found to need repair, and `hosts` is the number of hosts
/// that are not leaving the cluster.
fn chunk_need<'g>(
    group: &'g GroupFacts,
    chunk: &'g ChunkFacts,
    since: Duration,
    hosts: usize,
    view: &ClusterView<'_>,
    leases: &OrderLeases,
) -> Option<ChunkNeed<'g>> {
    let live = group.live_redundancy(chunk, view.nodes).copies;
    let missing =
        u32::from(group.replication).saturating_sub(chunk.count(|copy| copy.stays(view.nodes)));
    let is_removed = group.purpose == FileStatus::Removed;
    // A chunk with all its replicas on one host needs one more, on another host.
    let only_needs_second_host = missing == 0 && chunk.is_confined(group.replication, view.nodes);
    let missing = missing.max(only_needs_second_host.into());
    if missing == 0 || (is_removed && live == 0 && !group.may_be_salvaged(chunk, view.nodes)) {
        return None;
    }

    // Count the ordered copies that the metadata does not record yet.
    let has_arrived = |node: NodeId| {
        chunk.copies.iter().any(|copy| copy.node == node && copy.is_live(view.nodes))
    };
    let in_progress = leases
        .of_chunk(chunk.chunk, chunk.epoch)
        .filter(|(target, _)| !has_arrived(*target))
        .count();

    // Count the offline replicas that are worth waiting for. Wait for a reboot only if replicas
    // remain on two hosts, and for maintenance only if a write quorum remains.
    let has_quorum = live >= u32::from(write_quorum(group.replication));
    let mut rebooting_replicas = chunk.count(|copy| copy.is_awaited(view.nodes));
    if rebooting_replicas > 0 && DomainKind::Host.count(&chunk.domains(view.nodes)) < 2 {
        rebooting_replicas = 0;
    }
    let returning_replicas =
        rebooting_replicas + chunk.count(|copy| has_quorum && copy.returns(view.nodes));
    let replicas_to_order = missing
        .saturating_sub(returning_replicas)
        .saturating_sub(u32::try_from(in_progress).unwrap_or(u32::MAX));

    // Find the first reason to wait, if there is one.
    let wait = if !view.listened {
        Some(WaitReason::Listening)
    } else if only_needs_second_host {
        (in_progress > 0).then_some(WaitReason::UnderWay)
    } else if is_active_upload(group.purpose, view.time) && has_quorum && chunk.all_stay(view.nodes)
    {
        Some(WaitReason::UploadUnderWay)
    } else if live == 0 {
        // `next_copy` either salvages the chunk, or reports it as unavailable.
        None
    } else if missing <= returning_replicas {
        Some(if rebooting_replicas > 0 { WaitReason::HostAway } else { WaitReason::Maintenance })
    } else if replicas_to_order == 0 {
        Some(WaitReason::UnderWay)
    } else if group.coding().is_none() && is_left_to_primary(chunk, since, view) {
        Some(WaitReason::LeftToPrimary)
    } else {
        None
    };

    let waited = view.now.saturating_sub(since);
    Some(ChunkNeed {
        group,
        chunk,
        live: if only_needs_second_host { CONFINED_LIKE_LIVE } else { live },
        needs_one: missing == 1,
        // If there is nothing to order, report all missing replicas as waiting.
        missing: if replicas_to_order == 0 { missing } else { replicas_to_order },
        wait,
        temporary_replicas: TemporaryReplicaRule {
            replication: group.replication,
            hosts,
            waited,
            only_needs_second_host,
        },
    })
}

/// Returns true if the file is an upload that has made progress recently.
///
/// Repair leaves the unwritten replicas of such an upload to the client and the primaries.
fn is_active_upload(purpose: FileStatus, time: ClusterTime) -> bool {
    match purpose {
        FileStatus::Upload { progress } => {
            time.since(progress) < Duration::from_millis(UPLOAD_QUIET_MS)
        }
        FileStatus::Visible | FileStatus::Removed | FileStatus::Gone => false,
    }
}

/// Returns true if the chunk's primary, which received the upload, may still be replicating it.
///
/// This is assumed if all recorded replicas are intact, for [`PENDING_COPY_LEASE_MS`] after
/// `since`, when the others were first found missing.
fn is_left_to_primary(chunk: &ChunkFacts, since: Duration, view: &ClusterView<'_>) -> bool {
    chunk.all_stay(view.nodes)
        && view.now.saturating_sub(since) < Duration::from_millis(PENDING_COPY_LEASE_MS)
}

/// Plans one new replica of a chunk. Returns the sender and its order, or the reason to wait.
fn next_copy(
    &ChunkNeed { group, chunk, live, needs_one, temporary_replicas, .. }: &ChunkNeed<'_>,
    view: &ClusterView<'_>,
    leases: &mut OrderLeases,
) -> Result<(NodeId, OrderTask), WaitReason> {
    let stripe = group.stripe_of(chunk);
    if live == 0 {
        salvage::admit(chunk, stripe, view, leases)?;
    }
    if leases.copies() >= REPAIR_COPIES_MAX {
        return Err(WaitReason::ClusterBusy);
    }

    // A chunk needs no source if it is rebuilt from its stripe, or salvaged.
    let pacing = Pacing::of(live);
    let source = match choose_source(chunk, pacing, view, leases) {
        Err(WaitReason::NoSource) if stripe.is_some() || live == 0 => None,
        source => Some(source?),
    };

    let class = ClassChoice::new(group.class, live, group.replication);
    let target = choose_target(chunk, source, pacing, class, temporary_replicas, view, leases)?;
    // A replica that only adds a second host replaces none. The balancer deletes the surplus later.
    let (replaces, reason) = if temporary_replicas.only_needs_second_host {
        (None, CopyReason::Misplaced)
    } else {
        replica_to_replace(chunk, view, leases)
    };
    // Keep a draining node's replica until the last missing replica is made.
    let replaces = if reason == CopyReason::Drain && !needs_one { None } else { replaces };
    let destination = Destination { target, replaces, reason };

    match (source, stripe.zip(group.coding())) {
        (Some(source), _) => order_copy(chunk, live, source, destination, view, leases),
        (None, Some((stripe, facts))) => {
            order_rebuild(stripe, &facts.coding, chunk, destination, view, leases)
        }
        (None, None) => {
            let need = SalvageNeed::of(chunk, None, view.nodes).ok_or(WaitReason::NoSource)?;
            need.order(destination, view, leases)
        }
    }
}

/// Creates an order to copy a chunk, grants its lease, and returns it with the sending node.
///
/// `live_replicas` decides whether the order is urgent. For a shard, pass the equivalent number of
/// replicas.
pub(super) fn order_copy(
    chunk: &ChunkFacts,
    live_replicas: u32,
    source: NodeId,
    destination: Destination,
    view: &ClusterView<'_>,
    leases: &mut OrderLeases,
) -> Result<(NodeId, OrderTask), WaitReason> {
    let Destination { target, replaces, reason } = destination;
    let sender = view.nodes.get(&source).ok_or(WaitReason::NoSource)?;
    let receiver = view.nodes.get(&target).ok_or(WaitReason::NoTarget)?;

    // Record the target's `incarnation` and its counter of deletion permits (`drops`). The new
    // replica counts only if both are unchanged when the result arrives.
    let copy = CopyOrder {
        target,
        incarnation: receiver.incarnation,
        drops: receiver.drops,
        replaces,
        reason,
    };
    let process = NodeProcess { node: source, incarnation: sender.incarnation };
    leases.grant_copy(chunk.chunk, chunk.epoch, process, &copy, u64::from(chunk.length), view.now);

    let is_urgent = live_replicas < 2 && !reason.is_move();
    let ChunkFacts { chunk, epoch, checksum, length, .. } = *chunk;
    let address = receiver.address;
    let token = None;
    Ok((
        source,
        OrderTask::Copy { chunk, epoch, checksum, address, copy, is_urgent, length, token },
    ))
}

/// Chooses the node that sends a replica, among the live holders that are below their limit.
///
/// Prefers a verified replica, then the least busy node. A *doubted* node, whose last copy did not
/// arrive, is used only if there is no other.
pub(super) fn choose_source(
    chunk: &ChunkFacts,
    pacing: Pacing,
    view: &ClusterView<'_>,
    leases: &OrderLeases,
) -> Result<NodeId, WaitReason> {
    let candidates: Vec<&CopyFacts> = readable_replicas(chunk, view, leases).collect();
    if candidates.is_empty() {
        return Err(WaitReason::NoSource);
    }

    let is_doubted = |copy: &CopyFacts| leases.is_doubted(chunk.chunk, copy.node, view.now);
    let all_doubted = candidates.iter().all(|copy| is_doubted(copy));
    let can_send = |node: NodeId| {
        let workload = leases.busy(node);
        pacing.on(&view.nodes[&node]).allows(workload.sends, workload.sent_bytes, chunk.length)
    };

    candidates
        .into_iter()
        .filter(|copy| (all_doubted || !is_doubted(copy)) && can_send(copy.node))
        .min_by_key(|copy| (!copy.verified, leases.busy(copy.node).sends, copy.node))
        .map(|copy| copy.node)
        .ok_or(WaitReason::SourcesBusy)
}

/// Returns the replicas of a chunk that can be read now.
pub(super) fn readable_replicas<'c>(
    chunk: &'c ChunkFacts,
    view: &'c ClusterView<'_>,
    leases: &'c OrderLeases,
) -> impl Iterator<Item = &'c CopyFacts> {
    chunk.copies.iter().filter(|copy| copy.counts && can_read(copy.node, chunk, view, leases))
}

/// Returns true if `node` is alive and has not failed with this chunk recently.
fn can_read(
    node: NodeId,
    chunk: &ChunkFacts,
    view: &ClusterView<'_>,
    leases: &OrderLeases,
) -> bool {
    let is_alive = view.nodes.get(&node).is_some_and(|node| node.health == Health::Alive);
    is_alive && leases.may_read(chunk.chunk, node, view.now)
}

/// Chooses the node that receives a new replica.
///
/// The node is in the best failure domain, even if all nodes there are busy and the chunk has to
/// wait. Only a chunk with a single replica accepts a worse domain instead. The class of disks
/// decides among the nodes that are not busy. The remaining choice is weighted by free space and
/// seeded by the chunk id, so that a new leader tends to choose the same node. Further chunks from
/// the same `source` follow that choice until they fill an order.
fn choose_target(
    chunk: &ChunkFacts,
    source: Option<NodeId>,
    pacing: Pacing,
    class: ClassChoice,
    temporary_replicas: TemporaryReplicaRule,
    view: &ClusterView<'_>,
    leases: &OrderLeases,
) -> Result<NodeId, WaitReason> {
    let holders = chunk.copies.iter().filter(|copy| copy.counts).map(|copy| copy.node);
    let excluded_nodes: Vec<NodeId> =
        holders.chain(leases.unfit_targets(chunk.chunk, view.now)).collect();

    // Replicas that are still being copied occupy their failure domains too.
    let mut used_domains = chunk.domains(view.nodes);
    let receivers = leases
        .of_chunk(chunk.chunk, chunk.epoch)
        .map(|(target, _)| target)
        .filter(|node| !chunk.is_on(*node));
    used_domains.extend(receivers.filter_map(|node| Some(view.nodes.get(&node)?.domains)));

    let is_urgent = chunk.live(view.nodes) < 2;
    let temporary_replicas_wait = temporary_replicas.wait(chunk, &used_domains, view.nodes);

    let dead_replicas = chunk.copies.iter().filter(|copy| copy.counts && !copy.is_live(view.nodes));
    let best_dead_overlap = dead_replicas
        .filter_map(|copy| view.nodes.get(&copy.node).filter(|holder| holder.mode.stays()))
        .map(|holder| holder.domains.overlap(&used_domains))
        .min();

    // `best_rank` is the lowest rank so far, and `candidates` has the nodes of that rank that are
    // not busy. `wait_reason` is the error to return if no node qualifies at all.
    let mut best_rank = None;
    let mut wait_reason = WaitReason::NoTarget;
    let mut candidates = Vec::with_capacity(view.nodes.len());
    for (node, facts, workload) in leases.with_workloads(view.nodes) {
        if !can_store(facts, workload, chunk.length) || excluded_nodes.contains(&node) {
            continue;
        }

        // A temporary replica shares a host with another replica because no other host is usable.
        let is_temporary_replica = temporary_replicas.applies(facts, &used_domains);
        if is_temporary_replica {
            if let Some(reason) = temporary_replicas_wait {
                wait_reason = reason;
                continue;
            }
            if !leaves_space_for_uploads(facts, workload, chunk.length, TEMPORARY_FILL_PERCENT) {
                wait_reason = WaitReason::HostsTooFull;
                continue;
            }
        }

        // A replica in a worse zone or rack than a dead one is temporary too.
        let overlap = facts.domains.overlap(&used_domains);
        if best_dead_overlap.is_some_and(|dead_overlap| dead_overlap < overlap)
            && used_domains.len() >= 2
            && !leaves_space_for_uploads(facts, workload, chunk.length, TEMPORARY_FILL_PERCENT_MAX)
        {
            wait_reason = WaitReason::HostsTooFull;
            continue;
        }

        let is_busy =
            !pacing.on(facts).allows(workload.takes, workload.incoming_bytes, chunk.length);
        let rank = (
            !facts.is_reachable,
            is_temporary_replica,
            is_urgent && is_busy,
            overlap,
            class.rank(facts, workload),
        );
        if best_rank.is_none_or(|best| rank < best) {
            best_rank = Some(rank);
            candidates.clear();
        }
        if best_rank == Some(rank) && !is_busy {
            candidates.push(placement_candidate(node, facts, workload));
        }
    }

    if best_rank.is_none() {
        return Err(wait_reason);
    }

    placement::keep_best_class(&mut candidates, class.wanted);
    let mut open_targets =
        source.into_iter().flat_map(|node| leases.open_targets(node, chunk.length));
    open_targets
        .find(|target| candidates.iter().any(|candidate| candidate.node == *target))
        .or_else(|| placement::choose_one(&candidates, seed(chunk)))
        .ok_or(WaitReason::TargetsBusy)
}

/// Returns true if a node accepts replicas, and has free space for another `length` bytes.
pub(super) fn can_store(node: &NodeFacts, workload: NodeWorkload, length: u32) -> bool {
    let available_bytes = node.available_bytes.saturating_sub(workload.incoming_bytes);
    node.health == Health::Alive
        && node.takes_chunks
        && node.mode.stays()
        && available_bytes >= u64::from(length)
}

/// Describes a node for placement, taking the replicas that it is receiving into account.
///
/// Repair checks the node's health itself, so the candidate always counts as `fresh` and not
/// `slow`.
pub(super) fn placement_candidate(
    node: NodeId,
    facts: &NodeFacts,
    workload: NodeWorkload,
) -> PlacementCandidate {
    PlacementCandidate {
        node,
        available_bytes: facts.available_bytes.saturating_sub(workload.incoming_bytes),
        writes: facts.writes.saturating_add(u32::try_from(workload.takes).unwrap_or(u32::MAX)),
        fresh: true,
        slow: false,
        domains: facts.domains,
        chunk_bytes: facts.chunk_bytes,
        class: facts.class,
    }
}

/// Returns the seed for choosing a chunk's target node. It depends only on the chunk.
pub(super) fn seed(chunk: &ChunkFacts) -> u64 {
    /// 2^64 divided by the golden ratio. Multiplying by it scatters consecutive numbers.
    const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;

    let index = u64::from(chunk.chunk.index.0) << 32 | u64::from(chunk.epoch.0);
    chunk.chunk.blob.number.0.wrapping_mul(GOLDEN_RATIO) ^ index
}

/// Returns the node whose replica the next new replica replaces, if any, and the reason.
///
/// Skips replicas that an order in progress already replaces, and bad ones, whose records any new
/// replica removes.
pub(super) fn replica_to_replace(
    chunk: &ChunkFacts,
    view: &ClusterView<'_>,
    leases: &OrderLeases,
) -> (Option<NodeId>, CopyReason) {
    let is_being_replaced = |node: NodeId| {
        leases.of_chunk(chunk.chunk, chunk.epoch).any(|(_, replaces)| replaces == Some(node))
    };
    let candidates = chunk.copies.iter().filter(|copy| {
        copy.bad.is_none() && !copy.stays(view.nodes) && !is_being_replaced(copy.node)
    });

    // Replace lost replicas first, then draining ones, and last the ones whose nodes are expected
    // back.
    let is_expected_back =
        |copy: &CopyFacts| copy.returns(view.nodes) || copy.is_awaited(view.nodes);
    match candidates.min_by_key(|copy| {
        (is_expected_back(copy), copy.is_live(view.nodes), !copy.counts, copy.node)
    }) {
        // Every candidate is draining or lost. A live one is therefore draining, a valid one
        // (`counts`) is on a dead node, and any other is gone from its node's disk.
        Some(copy) if copy.is_live(view.nodes) => (Some(copy.node), CopyReason::Drain),
        Some(copy) if copy.counts => (Some(copy.node), CopyReason::NodeDead),
        Some(copy) => (Some(copy.node), CopyReason::StoreLost),
        None => (None, CopyReason::TooFew),
    }
}

/// Returns true if a bad replica gets one more check, because its chunk has no other hope.
///
/// The check must not overlap a rebuild, which may replace the replica before the result arrives.
fn needs_recheck(
    chunk: &ChunkFacts,
    copy: &CopyFacts,
    view: &ClusterView<'_>,
    leases: &OrderLeases,
) -> bool {
    copy.bad == Some(BadCopy::Unchecked)
        && chunk.live(view.nodes) == 0
        && leases.of_chunk(chunk.chunk, chunk.epoch).next().is_none()
}

/// Adds orders to verify the unchecked replicas of a chunk.
pub(super) fn verify(
    chunk: &ChunkFacts,
    view: &ClusterView<'_>,
    leases: &mut OrderLeases,
    orders: &mut Vec<(NodeId, OrderTask)>,
) {
    for copy in &chunk.copies {
        let node = copy.node;
        let is_unchecked =
            (copy.counts && !copy.verified) || needs_recheck(chunk, copy, view, leases);
        if !is_unchecked || !can_read(node, chunk, view, leases) {
            continue;
        }
        let Some(facts) = view.nodes.get(&node) else { continue };

        // The last hope for a chunk is not throttled. Unless it is paused, a node may always run a
        // few verifications, whatever their size.
        let throttle = if copy.counts { facts.throttle } else { Throttle::Off };
        let workload = leases.busy(node);
        let bytes = match workload.verifies {
            ..REPAIR_VERIFIES_PER_NODE_MIN => 0,
            _ => workload.verified_bytes,
        };
        let is_below_limit = throttle.allows(workload.verifies, bytes, chunk.length);
        if is_below_limit && !leases.is_verifying(chunk.chunk, node) {
            leases.grant_verify(
                chunk.chunk,
                node,
                facts.incarnation,
                u64::from(chunk.length),
                view.now,
            );
            let ChunkFacts { chunk, epoch, checksum, length, .. } = *chunk;
            orders.push((node, OrderTask::Verify { chunk, epoch, checksum, length }));
        }
    }
}
