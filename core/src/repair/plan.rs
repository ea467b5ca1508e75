//! The repair planner: a pure function that decides which copies to make and which to check.

use super::lease::NodeWorkload;
use super::spread::CONFINED_LIKE_LIVE;
use super::stripe_plan::{StripeNeed, order_rebuild, verify_stripes};
use super::temporary_replica::{TemporaryReplicaRule, has_plenty_of_space};
use super::{BadCopy, ChunkFacts, CopyFacts, FileStatus, GroupFacts, GroupId, KnownNodes, OrderLeases};
use crate::erasure::CodingStage;
use crate::format::FormatLevel;
use crate::id::{ChunkId, Incarnation, NodeId};
use crate::limit::{
    PENDING_COPY_LEASE_MS, REPAIR_BYTES_PER_NODE_MAX, REPAIR_COPIES_MAX, REPAIR_COPIES_PER_NODE_MAX,
    REPAIR_VERIFIES_PER_NODE_MIN, UPLOAD_QUIET_MS,
};
use crate::location::DomainKind;
use crate::placement::{self, PlacementCandidate};
use crate::settings::write_quorum;
use crate::time::ClusterTime;
use crate::wire::membership::{CopyOrder, CopyReason, OrderTask};
use crate::wire::metadata::Health;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// What the repair planner knows about the cluster.
#[derive(Clone, Copy, Debug)]
pub struct ClusterView<'s> {
    /// The registered storage nodes.
    pub nodes: &'s KnownNodes,
    /// True if the leader has received heartbeats for long enough to know which nodes are dead.
    pub listened: bool,
    /// The current time on the leader's own clock, since any fixed moment. [`OrderLeases`] must use the same clock.
    pub now: Duration,
    /// The current cluster time, to compare with times in the replicated state.
    pub time: ClusterTime,
}

/// The result of repair planning: new orders, and the chunks that have to wait.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RepairPlan {
    /// The new orders, most urgent first. Each has the id of the node that executes it.
    pub orders: Vec<(NodeId, OrderTask)>,
    /// The chunks that still have to wait for missing copies.
    pub held_back: Vec<WaitingChunk>,
}

/// A chunk that has to wait for missing copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WaitingChunk {
    /// The id of the chunk.
    pub chunk: ChunkId,
    /// Number of missing copies that the chunk waits for.
    pub missing: u32,
    /// Why the chunk has to wait.
    pub why: WaitReason,
}

/// Why a missing copy is not made now. Once released, variants can only be added at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum WaitReason {
    /// The leader is new and does not know yet which nodes are dead.
    Listening,
    /// The file is still being uploaded.
    UploadUnderWay,
    /// The primary of the chunk (the node that received it from the client) may still make the copy.
    LeftToPrimary,
    /// All nodes that had a copy of the chunk are dead or have lost it.
    NoCopyLeft,
    /// No node with a copy can send it now: each is silent, shutting down, or failed to read the chunk recently.
    NoSource,
    /// No other node can store a copy of the chunk.
    NoTarget,
    /// The nodes that could send a copy already send as many copies as allowed.
    SourcesBusy,
    /// The nodes that could store a copy already receive as many copies as allowed.
    TargetsBusy,
    /// The whole cluster already makes as many copies as allowed.
    ClusterBusy,
    /// The missing copies are already being made.
    UnderWay,
    /// The missing copies are on nodes that are away for maintenance.
    Maintenance,
    /// Only hosts that have a copy can take another one, and another host may return soon.
    HostAwaited,
    /// Only hosts that have a copy can take another one, and they need their room for uploads.
    HostsTooFull,
    /// The last copy of the chunk is damaged or missing.
    LastCopyBad,
    /// The missing copies are on a host that seems to reboot. It exists from format level 2 on: see [`WaitReason::limited_to`].
    HostAway,
}

impl WaitReason {
    /// Returns true if the wait may last until a node recovers, joins or changes its mode.
    #[must_use]
    pub fn is_stuck(self) -> bool {
        matches!(
            self,
            WaitReason::NoCopyLeft
                | WaitReason::LastCopyBad
                | WaitReason::NoSource
                | WaitReason::NoTarget
                | WaitReason::Maintenance
                | WaitReason::HostAwaited
                | WaitReason::HostsTooFull
                | WaitReason::HostAway
        )
    }

    /// Returns the closest reason that a client can decode whose newest format level is `level`.
    #[must_use]
    pub fn limited_to(self, level: FormatLevel) -> WaitReason {
        if (self, level) == (WaitReason::HostAway, FormatLevel::FIRST) { WaitReason::Maintenance } else { self }
    }

    /// Returns true if the copy can be planned as soon as another one has finished.
    #[must_use]
    pub fn is_busy(self) -> bool {
        matches!(self, WaitReason::SourcesBusy | WaitReason::TargetsBusy | WaitReason::ClusterBusy)
    }
}

impl fmt::Display for WaitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            WaitReason::Listening => "the new leader is waiting for storage nodes to report",
            WaitReason::UploadUnderWay => "the upload is still in progress",
            WaitReason::LeftToPrimary => "the primary may still be making the copy",
            WaitReason::NoCopyLeft => "no live copy is left",
            WaitReason::LastCopyBad => "the last copy is damaged or missing",
            WaitReason::NoSource => "the nodes with a live copy do not respond",
            WaitReason::NoTarget => "no other node can take a copy",
            WaitReason::SourcesBusy => "the nodes with a live copy are at their limit",
            WaitReason::TargetsBusy => "the nodes that could take a copy are at their limit",
            WaitReason::ClusterBusy => "the cluster is at its limit of concurrent copies",
            WaitReason::UnderWay => "copies are in progress",
            WaitReason::Maintenance => "a node with a copy is in maintenance",
            WaitReason::HostAway => "a host with a copy is expected back",
            WaitReason::HostAwaited => {
                "no other host can take a copy, and a second copy on one host is made only later"
            }
            WaitReason::HostsTooFull => "no other host can take a copy, and the others are too full for second copies",
        })
    }
}

impl RepairPlan {
    /// Returns the number of waiting chunks in each group, and the reason of the one that may be repaired first: a
    /// reason with [`WaitReason::is_busy`] if there is one, and one with [`WaitReason::is_stuck`] only if all are stuck.
    #[must_use]
    pub fn waits(&self) -> BTreeMap<GroupId, (WaitReason, u32)> {
        let mut waits: BTreeMap<GroupId, (WaitReason, u32)> = BTreeMap::new();
        for held in &self.held_back {
            let (why, chunks) =
                waits.entry((held.chunk.blob.number, held.chunk.index.group().data())).or_insert((held.why, 0));
            *chunks += 1;
            let rank = |why: WaitReason| (why.is_stuck(), !why.is_busy());
            if rank(held.why) < rank(*why) {
                *why = held.why;
            }
        }
        waits
    }
}

/// A need for repair: a chunk lacks copies, or the shards of a stripe may lack disks of their own.
enum Need<'g> {
    Copies(ChunkNeed<'g>),
    Disks(StripeNeed<'g>),
}

/// A chunk with missing copies. A confined chunk misses one on another host.
struct ChunkNeed<'g> {
    group: &'g GroupFacts,
    chunk: &'g ChunkFacts,
    live: u32,
    /// True if one more copy is enough, so that it can replace one on a draining node.
    needs_one: bool,
    missing: u32,
    wait: Option<WaitReason>,
    temporary_replicas: TemporaryReplicaRule,
}

/// Plans the copies to make and to check for `groups`. Records each new order in `leases`, so that it is not planned
/// again while it is in progress.
///
/// Each group comes with the time when it was first found to need repair, on the clock of [`ClusterView::now`].
#[must_use]
pub fn plan(groups: &[(GroupFacts, Duration)], situation: &ClusterView<'_>, leases: &mut OrderLeases) -> RepairPlan {
    let staying = situation.nodes.values().filter(|node| node.mode.stays()).map(|node| node.domains);
    let hosts = DomainKind::Host.count(&staying.collect::<Vec<_>>());
    let mut needs = Vec::new();
    for (group, since) in groups.iter().filter(|(group, _)| group.purpose != FileStatus::Gone) {
        let removed = group.purpose == FileStatus::Removed;
        for chunk in group.chunks.iter().filter(|_| !group.is_coded()) {
            let need = need(group, chunk, *since, hosts, situation, leases);
            needs.extend(need.map(|need| ((need.live, removed, chunk.chunk), Need::Copies(need))));
        }
        let Some(facts) = group.coding().filter(|facts| facts.coding.stage != CodingStage::Leaving) else { continue };
        for stripe in &facts.stripes {
            // A stripe that is being built comes after the copies of its data.
            let Some(last) = stripe.shards.last() else { continue };
            let (live, waited) = (group.live_worth(last, situation.nodes).copies, situation.now.saturating_sub(*since));
            let need = Need::Disks(StripeNeed { stripe, coding: facts.coding, waited });
            needs.extend((live > 0 || !removed).then_some(((live, removed, last.chunk), need)));
        }
    }
    needs.sort_by_key(|(urgency, _)| *urgency);
    let mut plan = RepairPlan::default();
    for (_, need) in &needs {
        let need = match need {
            Need::Copies(need) => need,
            Need::Disks(stripe) => {
                stripe.plan(situation, leases, &mut plan);
                continue;
            }
        };
        let mut missing = need.missing;
        let mut why = need.wait;
        while missing > 0 && why.is_none() {
            match next_copy(need, situation, leases) {
                Ok((source, task)) => {
                    plan.orders.push((source, task));
                    missing -= 1;
                }
                Err(reason) => why = Some(reason),
            }
        }
        plan.held_back.extend(why.map(|why| WaitingChunk { chunk: need.chunk.chunk, missing, why }));
    }
    if situation.listened {
        for (group, _) in groups {
            verify_stripes(group, situation, leases, &mut plan);
            for chunk in
                group.chunks.iter().filter(|_| group.coding().is_none_or(|it| it.coding.stage == CodingStage::Leaving))
            {
                // Repair checks each copy that it makes. So if one is checked, it has copied the chunk.
                let was_copied = chunk.copies.iter().any(|copy| copy.verified && copy.is_live(situation.nodes));
                let may_be_readable = chunk.copies.iter().any(|copy| copy.bad == Some(BadCopy::Unchecked));
                if may_be_readable
                    || was_copied && group.purpose == FileStatus::Visible
                    || group.has_surplus(chunk, situation.nodes)
                {
                    verify(chunk, situation, leases, &mut plan.orders);
                }
            }
        }
    }
    plan
}

/// Returns the missing copies of a chunk, or `None` if no copy is missing. The result has a reason to wait if the
/// copies cannot be made now. Limits on concurrent copies are checked later. `hosts` is the number of hosts that stay.
fn need<'g>(
    group: &'g GroupFacts,
    chunk: &'g ChunkFacts,
    since: Duration,
    hosts: usize,
    situation: &ClusterView<'_>,
    leases: &OrderLeases,
) -> Option<ChunkNeed<'g>> {
    let live = group.live_worth(chunk, situation.nodes).copies;
    let missing = u32::from(group.replication).saturating_sub(chunk.count(|copy| copy.stays(situation.nodes)));
    let removed = group.purpose == FileStatus::Removed;
    let only_spreads = missing == 0 && chunk.is_confined(group.replication, situation.nodes);
    let missing = missing.max(only_spreads.into());
    if missing == 0 || removed && live == 0 {
        return None;
    }
    let made = |node: NodeId| chunk.copies.iter().any(|copy| copy.node == node && copy.is_live(situation.nodes));
    let under_way = leases.of_chunk(chunk.chunk, chunk.epoch).filter(|(target, _)| !made(*target)).count();
    let has_quorum = live >= u32::from(write_quorum(group.replication));
    let mut awaited = chunk.count(|copy| copy.is_awaited(situation.nodes));
    if awaited > 0 && DomainKind::Host.count(&chunk.domains(situation.nodes)) < 2 {
        awaited = 0;
    }
    let returning = awaited + chunk.count(|copy| has_quorum && copy.returns(situation.nodes));
    let unplanned = missing.saturating_sub(returning).saturating_sub(u32::try_from(under_way).unwrap_or(u32::MAX));
    let wait = if !situation.listened {
        Some(WaitReason::Listening)
    } else if only_spreads {
        (under_way > 0).then_some(WaitReason::UnderWay)
    } else if is_moving(group.purpose, situation.time) && has_quorum && chunk.all_stay(situation.nodes) {
        Some(WaitReason::UploadUnderWay)
    } else if chunk.copies.iter().any(|copy| copy.bad.is_some()) && (live == 0 || group.coding().is_none()) {
        Some(WaitReason::LastCopyBad)
    } else if live == 0 {
        Some(WaitReason::NoCopyLeft)
    } else if missing <= returning {
        Some(if awaited > 0 { WaitReason::HostAway } else { WaitReason::Maintenance })
    } else if unplanned == 0 {
        Some(WaitReason::UnderWay)
    } else if group.coding().is_none() && is_left_to_primary(chunk, since, situation) {
        Some(WaitReason::LeftToPrimary)
    } else {
        None
    };
    let waited = situation.now.saturating_sub(since);
    Some(ChunkNeed {
        group,
        chunk,
        live: if only_spreads { CONFINED_LIKE_LIVE } else { live },
        needs_one: missing == 1,
        missing: if unplanned == 0 { missing } else { unplanned },
        wait,
        temporary_replicas: TemporaryReplicaRule { replication: group.replication, hosts, waited, only_spreads },
    })
}

/// Returns true if the file is an upload that has made progress recently. Copies that it never got are then left to
/// the client and the primaries.
fn is_moving(purpose: FileStatus, time: ClusterTime) -> bool {
    match purpose {
        FileStatus::Upload { progress } => time.since(progress) < Duration::from_millis(UPLOAD_QUIET_MS),
        FileStatus::Visible | FileStatus::Removed | FileStatus::Gone => false,
    }
}

/// Returns true if the chunk has lost no copy and its primary may still be making the missing ones. This is assumed for
/// [`PENDING_COPY_LEASE_MS`] after `since`, when the missing copies were first found.
fn is_left_to_primary(chunk: &ChunkFacts, since: Duration, situation: &ClusterView<'_>) -> bool {
    chunk.all_stay(situation.nodes)
        && situation.now.saturating_sub(since) < Duration::from_millis(PENDING_COPY_LEASE_MS)
}

/// Plans one copy of a chunk. Returns the order and the node that sends the copy, or the reason why the chunk has to
/// wait.
fn next_copy(
    &ChunkNeed { group, chunk, live, needs_one, temporary_replicas, .. }: &ChunkNeed<'_>,
    situation: &ClusterView<'_>,
    leases: &mut OrderLeases,
) -> Result<(NodeId, OrderTask), WaitReason> {
    if leases.copies() >= REPAIR_COPIES_MAX {
        return Err(WaitReason::ClusterBusy);
    }
    let stripe = group.coding().and_then(|facts| Some((facts.stripe_of(chunk.chunk)?.0, &facts.coding)));
    let source = match source(chunk, situation, leases) {
        Err(WaitReason::NoSource) if stripe.is_some() => None,
        source => Some(source?),
    };
    let target = target(chunk, temporary_replicas, situation, leases)?;
    let (replaces, reason) = if temporary_replicas.only_spreads {
        (None, CopyReason::Misplaced)
    } else {
        replaced(chunk, situation, leases)
    };
    let replaces = replaces.filter(|_| needs_one || reason != CopyReason::Drain);
    match source {
        Some(source) => order_copy((chunk, live), (source, target), (replaces, reason), situation, leases),
        None => {
            order_rebuild(stripe.ok_or(WaitReason::NoSource)?, chunk, (target, replaces, reason), situation, leases)
        }
    }
}

/// Returns the order for a copy and the node that sends it, and records it in `leases`. The chunk is worth `live` copies.
pub(super) fn order_copy(
    (chunk, live): (&ChunkFacts, u32),
    (source, target): (NodeId, NodeId),
    (replaces, reason): (Option<NodeId>, CopyReason),
    situation: &ClusterView<'_>,
    leases: &mut OrderLeases,
) -> Result<(NodeId, OrderTask), WaitReason> {
    let sender = situation.nodes.get(&source).ok_or(WaitReason::NoSource)?;
    let node = situation.nodes.get(&target).ok_or(WaitReason::NoTarget)?;
    let copy = CopyOrder { target, incarnation: node.incarnation, drops: node.drops, replaces, reason };
    let (from, bytes) = ((source, sender.incarnation), u64::from(chunk.length));
    leases.grant_copy(chunk.chunk, chunk.epoch, from, &copy, bytes, situation.now);
    let is_urgent = live < 2 && !reason.is_move();
    let ChunkFacts { chunk, epoch, checksum, .. } = *chunk;
    Ok((source, OrderTask::Copy { chunk, epoch, checksum, address: node.address, copy, is_urgent }))
}

/// Chooses the node that sends a copy: one that is alive and below its limit, preferably with a checked copy, then the
/// least busy one. A node whose copy recently did not arrive is used only if there is no other.
pub(super) fn source(
    chunk: &ChunkFacts,
    situation: &ClusterView<'_>,
    leases: &OrderLeases,
) -> Result<NodeId, WaitReason> {
    let able: Vec<&CopyFacts> = answering(chunk, situation, leases).collect();
    if able.is_empty() {
        return Err(WaitReason::NoSource);
    }
    let is_doubted = |copy: &CopyFacts| leases.is_doubted(chunk.chunk, copy.node, situation.now);
    let all_doubted = able.iter().all(|copy| is_doubted(copy));
    let has_space = |busy: NodeWorkload| has_space(busy.sends, busy.sent_bytes, chunk.length);
    able.into_iter()
        .filter(|copy| (all_doubted || !is_doubted(copy)) && has_space(leases.busy(copy.node)))
        .min_by_key(|copy| (!copy.verified, leases.busy(copy.node).sends, copy.node))
        .map(|copy| copy.node)
        .ok_or(WaitReason::SourcesBusy)
}

/// Returns true if a node with `copies` copies of `bytes` bytes in progress can get another one of `length` bytes. A
/// single copy is always allowed, whatever its size.
pub(super) fn has_space(copies: usize, bytes: u64, length: u32) -> bool {
    let within = bytes.saturating_add(u64::from(length)) <= REPAIR_BYTES_PER_NODE_MAX;
    copies == 0 || (copies < REPAIR_COPIES_PER_NODE_MAX && within)
}

/// Returns the copies that can be read now: their nodes are alive and have not failed with this chunk recently.
pub(super) fn answering<'c>(
    chunk: &'c ChunkFacts,
    situation: &'c ClusterView<'_>,
    leases: &'c OrderLeases,
) -> impl Iterator<Item = &'c CopyFacts> {
    chunk.copies.iter().filter(|copy| copy.counts && can_read(copy.node, chunk, situation, leases))
}

fn can_read(node: NodeId, chunk: &ChunkFacts, situation: &ClusterView<'_>, leases: &OrderLeases) -> bool {
    let alive = situation.nodes.get(&node).is_some_and(|node| node.health == Health::Alive);
    alive && !leases.is_avoided(chunk.chunk, node, situation.now)
}

/// Chooses the node that receives a copy. It is in the best failure domain, even if the copy has to wait for it;
/// only a chunk with a single copy does not wait. Nodes with more free space are more likely.
/// The choice is pseudorandom and depends on the chunk, so that a new leader tends to choose the same node.
fn target(
    chunk: &ChunkFacts,
    temporary_replicas: TemporaryReplicaRule,
    situation: &ClusterView<'_>,
    leases: &OrderLeases,
) -> Result<NodeId, WaitReason> {
    let holders = chunk.copies.iter().filter(|copy| copy.counts).map(|copy| copy.node);
    let excluded: Vec<NodeId> = holders.chain(leases.unfit_targets(chunk.chunk, situation.now)).collect();
    let mut taken = chunk.domains(situation.nodes);
    let coming = leases.of_chunk(chunk.chunk, chunk.epoch).map(|(target, _)| target).filter(|node| !chunk.is_on(*node));
    taken.extend(coming.filter_map(|node| Some(situation.nodes.get(&node)?.domains)));
    let (mut best, is_urgent) = (None, chunk.live(situation.nodes) < 2);
    let (temporary_replicas_wait, mut why_none) =
        (temporary_replicas.wait(chunk, &taken, situation.nodes), WaitReason::NoTarget);
    let mut free = Vec::with_capacity(situation.nodes.len());
    for (node, facts, busy) in leases.with_workloads(situation.nodes) {
        let available_bytes = facts.available_bytes.saturating_sub(busy.taken_bytes);
        let is_fit = facts.health == Health::Alive
            && facts.takes_chunks
            && facts.mode.stays()
            && available_bytes >= u64::from(chunk.length)
            && !excluded.contains(&node);
        let is_temporary_replica = is_fit && temporary_replicas.applies(facts, &taken);
        let is_tight = || !has_plenty_of_space(facts, busy.taken_bytes + u64::from(chunk.length));
        if is_temporary_replica
            && let Some(why) = temporary_replicas_wait.or_else(|| is_tight().then_some(WaitReason::HostsTooFull))
        {
            why_none = why;
            continue;
        }
        let is_free = has_space(busy.takes, busy.taken_bytes, chunk.length);
        let rank = (!facts.is_reachable, is_temporary_replica, is_urgent && !is_free, facts.domains.overlap(&taken));
        if is_fit && best.is_none_or(|best| rank < best) {
            best = Some(rank);
            free.clear();
        }
        if is_fit && best == Some(rank) && is_free {
            let writes = facts.writes.saturating_add(u32::try_from(busy.takes).unwrap_or(u32::MAX));
            free.push(PlacementCandidate {
                node,
                available_bytes,
                writes,
                fresh: true,
                slow: false,
                domains: facts.domains,
            });
        }
    }
    if best.is_none() {
        return Err(why_none);
    }
    placement::choose_one(&free, seed(chunk)).ok_or(WaitReason::TargetsBusy)
}

/// Returns the random seed for choosing the node that receives a copy. It depends only on the chunk.
pub(super) fn seed(chunk: &ChunkFacts) -> u64 {
    let index = u64::from(chunk.chunk.index.0) << 32 | u64::from(chunk.epoch.0);
    chunk.chunk.blob.number.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ index
}

/// Returns the node whose lost copy the next new copy replaces, if any, and the reason for the new copy. Skips lost
/// copies that are already replaced by an order in progress.
pub(super) fn replaced(
    chunk: &ChunkFacts,
    situation: &ClusterView<'_>,
    leases: &OrderLeases,
) -> (Option<NodeId>, CopyReason) {
    let named = |node: NodeId| leases.of_chunk(chunk.chunk, chunk.epoch).any(|(_, replaces)| replaces == Some(node));
    let lost = chunk.copies.iter().filter(|copy| !copy.stays(situation.nodes) && !named(copy.node));
    let returns = |copy: &CopyFacts| copy.returns(situation.nodes) || copy.is_awaited(situation.nodes);
    match lost.min_by_key(|copy| (returns(copy), copy.is_live(situation.nodes), !copy.counts, copy.node)) {
        Some(copy) if copy.is_live(situation.nodes) => (Some(copy.node), CopyReason::Drain),
        Some(copy) if copy.counts => (Some(copy.node), CopyReason::NodeDead),
        Some(copy) => (Some(copy.node), CopyReason::StoreLost),
        None => (None, CopyReason::TooFew),
    }
}

/// Adds orders to read back and check the unchecked copies of a chunk.
pub(super) fn verify(
    chunk: &ChunkFacts,
    situation: &ClusterView<'_>,
    leases: &mut OrderLeases,
    orders: &mut Vec<(NodeId, OrderTask)>,
) {
    let unverified =
        chunk.copies.iter().filter(|copy| copy.counts && !copy.verified || copy.bad == Some(BadCopy::Unchecked));
    let unverified = unverified.filter(|copy| can_read(copy.node, chunk, situation, leases));
    let unverified = unverified.filter_map(|copy| Some((copy.node, situation.nodes.get(&copy.node)?.incarnation)));
    for (node, incarnation) in unverified.collect::<Vec<(NodeId, Incarnation)>>() {
        let busy = leases.busy(node);
        let has_space =
            busy.verifies < REPAIR_VERIFIES_PER_NODE_MIN || has_space(busy.verifies, busy.verified_bytes, chunk.length);
        if has_space && !leases.is_verifying(chunk.chunk, node) {
            leases.grant_verify(chunk.chunk, (node, incarnation), u64::from(chunk.length), situation.now);
            let ChunkFacts { chunk, epoch, checksum, .. } = *chunk;
            orders.push((node, OrderTask::Verify { chunk, epoch, checksum }));
        }
    }
}
