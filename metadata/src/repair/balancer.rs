//! Moves replicas to better failure domains, to their class of disks, and to emptier nodes of the
//! same class. It also chooses surplus replicas to delete.
//!
//! A move has two independent steps. First the chunk gets an extra replica. Then, once all its
//! replicas are verified, one of them is deleted. The second step needs no state from the first, so
//! a new leader finishes the moves of the previous one.
//!
//! A *wave* is the set of moves that are planned from one measurement of the nodes' disk usage.

use super::class_search::ClassProgress;
use super::fill::{Fill, size_on_disk};
use super::move_search::{MoveSearch, is_well_placed};
use super::plan::{Destination, choose_source, order_copy};
use super::stripe::{StripeFacts, in_service, least_limit, strictest_limit};
use super::stripe_plan::is_newly_coded;
use super::throttle::{Pacing, Throttle};
use super::{ChunkFacts, ClusterView, FileStatus, GroupFacts, KnownNodes, OrderLeases, SearchPage};
use dfs_core::limit::{INVENTORY_PAGE_MAX, REPAIR_COPIES_MAX};
use dfs_core::model::WaitReason;
use dfs_core::model::{BalanceLeft, BalanceState, BalanceSummary};
use dfs_core::placement::class::{ClassRank, DiskClass, RETURN_UNTIL_PERCENT};
use dfs_core::placement::erasure::{CodingStage, Holder};
use dfs_core::placement::location::{self, Domains};
use dfs_core::placement::quorum::keeps_spread;
use crate::repair::scan::{PacedScan, ScanRecord};
use dfs_core::settings::ClusterSettings;
use dfs_core::types::id::{BlobNumber, ChunkId, GroupId, NodeId};
use dfs_core::types::time::WallTime;
use dfs_core::wire::membership::{CopyReason, InventoryRecord, OrderTask};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

/// Maximum number of replica moves planned from one measurement of disk usage (a wave).
const WAVE_MOVES_MAX: usize = 131_072;
/// How long it takes until heartbeats reflect a finished move. This includes the pause between two
/// scans.
const SETTLE: Duration = Duration::from_secs(20);
/// A batch of moves (a wave) ends at most this long after its last order, even if unfinished.
const SETTLE_MAX: Duration = Duration::from_secs(30 * 60);
/// For how many milliseconds a node can accumulate unused rebalancing bandwidth.
///
/// Orders arrive in bursts, because they travel with heartbeat replies.
const BURST_MS: i128 = 3_000;

/// A replica that should be on another node.
struct Move<'c> {
    chunk: &'c ChunkFacts,
    from: NodeId,
    to: NodeId,
    reason: CopyReason,
}

/// A storage node that is in service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ServingNode {
    id: NodeId,
    domains: Domains,
    class: Option<DiskClass>,
    takes_moves: bool,
}

/// A node that could receive a moved replica.
struct MoveTarget {
    node: NodeId,
    domains: Domains,
    fill: Fill,
    /// The cached result of [`Fill::fraction`].
    fraction: u128,
    class: Option<DiskClass>,
    /// How well the node suits the class of the replica.
    class_rank: ClassRank,
    /// True if the node has the replica's class, and takes replicas from the other class.
    takes_returns: bool,
}

/// What a move improves, from least to most important.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum MoveGain {
    Balance,
    Class,
    Spread,
}

/// The start of the current rebalancing, from which its pace is measured.
#[derive(Clone, Copy, Debug)]
struct RebalanceStart {
    time: Duration,
    /// The total size of the moves that were ordered before.
    ordered_bytes: u64,
    /// True if a replica has moved to its class since then.
    has_class_moves: bool,
}

/// Plans moves and deletions of replicas. Only the metadata leader has one.
#[derive(Clone, Debug, Default)]
pub struct Balancer {
    settings: ClusterSettings,
    serving: Vec<ServingNode>,
    /// How full each node will be once the current batch of moves is done.
    fills: BTreeMap<NodeId, Fill>,
    /// The current batch of moves: each chunk, with the node that is to lose its replica.
    wave: BTreeMap<ChunkId, NodeId>,
    /// When the disk usage in heartbeats is expected to reflect the current batch of moves.
    settled_at: Duration,
    search: MoveSearch,
    /// The bytes that each node may still send or receive. A move can overdraw the budget.
    budgets: BTreeMap<NodeId, i128>,
    moving_since: Option<RebalanceStart>,
    observed_at: Duration,
    /// The replicas that each node should delete. They are sent with the reply to its next
    /// heartbeat.
    surplus: BTreeMap<NodeId, BTreeSet<InventoryRecord>>,
    /// When the nodes should be done deleting replicas.
    deleting_until: Duration,
    last_move: Duration,
    /// The number and size of the moves ordered so far. Its `state` is not used.
    ordered: BalanceSummary,
}

impl Balancer {
    /// Updates the balancer from the nodes' current state. Call this about once per second.
    ///
    /// Refills the bandwidth budgets, and ends the current batch of moves (the wave) if it is done.
    pub fn observe(
        &mut self,
        nodes: &KnownNodes,
        settings: &ClusterSettings,
        leases: &OrderLeases,
        now: Duration,
    ) {
        // If the nodes or settings changed, discard the pending deletions and search again.
        let nodes_in_service = || nodes.iter().filter(|(_, facts)| facts.is_in_service());
        let serving: Vec<_> = nodes_in_service()
            .map(|(node, facts)| ServingNode {
                id: *node,
                domains: facts.domains,
                class: facts.class,
                takes_moves: facts.takes_moves(),
            })
            .collect();
        if serving != self.serving || *settings != self.settings {
            self.serving = serving;
            self.settings = settings.clone();
            self.surplus.clear();
            self.search.handle_change();
        }

        // Refill the budgets, like token buckets.
        let bytes_per_s = i128::from(settings.rebalance_mib_per_s) << 20;
        let elapsed_ms = now.saturating_sub(self.observed_at).as_millis().cast_signed();
        let budget_max = bytes_per_s * BURST_MS / 1000;
        let refill =
            |node: &NodeId| self.budgets.get(node).unwrap_or(&0) + bytes_per_s * elapsed_ms / 1000;
        self.budgets = nodes.keys().map(|node| (*node, refill(node).min(budget_max))).collect();
        self.observed_at = now;

        // `wave` is the current batch of moves, and `settled_at` is when heartbeats should reflect
        // it. Postpone that time while copies run. Once it has passed, measure the disk usage
        // (`fills`) again.
        if leases.copied_chunks().any(|chunk| self.wave.contains_key(&chunk)) {
            self.settled_at = now + SETTLE;
        }
        if now >= self.settled_at.min(self.last_move + SETTLE_MAX) {
            self.wave.clear();
            self.fills.clear();
        }
        for (node, facts) in nodes_in_service() {
            self.fills.entry(*node).or_insert(Fill::of(facts));
        }
    }

    /// Starts or stops the search for replicas to move.
    ///
    /// Call this after [`Balancer::observe`], once the leader knows the health of all nodes.
    pub fn update_search(&mut self, view: &ClusterView<'_>) {
        let is_uneven = self.is_uneven();
        let is_moving = !self.wave.is_empty();
        self.search.update(view.nodes, &self.settings, is_uneven, is_moving, view.now);

        if !is_moving && !self.search.is_running() {
            self.moving_since = None;
        }
    }

    /// Continues the previous leader's search.
    pub fn resume(&mut self, record: Option<ScanRecord>, now: Duration, wall_time: WallTime) {
        self.search.resume(record, now, wall_time);
    }

    /// Returns the scan that shows and stores the search's current position.
    pub fn checkpoint(&mut self) -> &mut PacedScan {
        self.search.checkpoint()
    }

    /// Records the number of the next blob, which was just read from the metadata.
    pub fn note(&mut self, next_blob: BlobNumber, now: Duration) {
        self.search.note(next_blob, now);
    }

    /// Records the counters that concern classes of disks, which were just read from the metadata.
    pub fn note_classes(&mut self, progress: ClassProgress) {
        self.search.note_classes(progress);
    }

    /// Returns true if the search waits for [`Balancer::note`].
    #[must_use]
    pub fn awaits_blobs(&self) -> bool {
        self.search.awaits_blobs()
    }

    /// Lets the search return to a group that needs no repair, if it could be placed better.
    pub fn review(&mut self, group: &GroupFacts, nodes: &KnownNodes) {
        let is_converting = group.coding().is_some() && !group.is_coded();
        if !is_converting && self.may_improve(group, nodes) {
            self.search.groups.revisit(group.id());
        }
    }

    /// Returns true if a move may improve the group's spread, or take a replica to its class.
    fn may_improve(&mut self, group: &GroupFacts, nodes: &KnownNodes) -> bool {
        self.search.review_class(group, nodes) || !is_well_placed(group, nodes)
    }

    /// Returns the projected fills of the nodes in service, for each class that has any.
    fn fills_by_class(&self) -> impl Iterator<Item = Vec<Fill>> + use<> {
        let mut fills = BTreeMap::<Option<DiskClass>, Vec<Fill>>::new();
        for node in &self.serving {
            fills.entry(node.class).or_default().extend(self.fills.get(&node.id));
        }
        fills.into_values()
    }

    /// Notes that a copy has ended, so that a waiting move may fit now.
    pub fn handle_copied(&mut self) {
        self.search.groups.unblock();
    }

    /// Returns true if moving replicas might even out disk usage.
    fn is_uneven(&self) -> bool {
        // Disk usage is uneven if some node can give `min_bytes`, the smallest worthwhile amount,
        // to the node of its class that would be emptiest after receiving them.
        let min_bytes = self.settings.rebalance_min_mib << 20;
        self.fills_by_class().any(|fills| {
            let emptiest = fills.iter().min_by_key(|fill| {
                Fill { used: fill.used.saturating_add(min_bytes), ..**fill }.fraction()
            });
            emptiest.is_some_and(|to| fills.iter().any(|fill| fill.can_give(*to, min_bytes)))
        })
    }

    /// Returns the next page of chunk groups to search for moves, or `None` if the search must
    /// wait.
    #[must_use]
    pub fn next_page(&self) -> Option<Range<GroupId>> {
        self.search.groups.next_page().filter(|_| self.search.is_running() && self.may_move())
    }

    /// Returns true if some node has bandwidth left, and `wave`, the batch of moves, is not full.
    fn may_move(&self) -> bool {
        self.budgets.values().any(|budget| *budget > 0) && self.wave.len() < WAVE_MOVES_MAX
    }

    /// Returns true if the node has rebalancing bandwidth left.
    pub(super) fn has_budget(&self, node: NodeId) -> bool {
        self.budgets.get(&node).is_some_and(|budget| *budget > 0)
    }

    /// Plans moves for one page of groups, and returns each order with the node that executes it.
    ///
    /// If some moves have to wait, the next page begins with the first of them.
    pub fn plan(
        &mut self,
        page: &SearchPage,
        view: &ClusterView<'_>,
        leases: &mut OrderLeases,
    ) -> Vec<(NodeId, OrderTask)> {
        if !self.search.groups.expects(page) {
            return Vec::new();
        }

        let mut orders = Vec::new();
        let mut first_waiting = None;
        for group in page.groups.iter().filter(|group| group.purpose != FileStatus::Gone) {
            // Return to a group whose best move may be impossible only for now.
            if self.may_improve(group, view.nodes) || leases.has_recent_failure(group) {
                self.search.groups.postpone(group.blob);
            }

            for outcome in self.plan_group(group, view, leases) {
                match outcome {
                    Ok(order) => orders.push(order),
                    Err(reason) if reason.is_busy() => {
                        first_waiting = first_waiting.or(Some(group.id()));
                    }
                    Err(_) => {}
                }
            }
        }

        if !orders.is_empty() {
            self.search.handle_move();
        }
        self.search.groups.advance(page, first_waiting, view.now);
        orders
    }

    /// Tries to move each chunk or stripe of a group. Returns the orders and the reasons to wait.
    fn plan_group(
        &mut self,
        group: &GroupFacts,
        view: &ClusterView<'_>,
        leases: &mut OrderLeases,
    ) -> Vec<Result<(NodeId, OrderTask), WaitReason>> {
        // Move an erasure-coded group shard by shard, but not while its parity is being built.
        if let Some(facts) =
            group.coding().filter(|facts| facts.coding.stage != CodingStage::Leaving)
        {
            let stripes = facts.stripes.iter().filter(|_| group.is_coded());
            return stripes
                .map(|stripe| self.plan_shard_move(stripe, group.class, view, leases))
                .collect();
        }

        // Also move misplaced chunks of open uploads, whose commit may be waiting for a replica in
        // another failure domain.
        let chunks =
            group.chunks.iter().filter(|chunk| group.is_stored() || chunk.is_misplaced(view.nodes));

        // Most chunks of a group are on the same nodes. If one cannot move, skip the following ones
        // with the same replicas.
        let mut unmovable_replicas = None;
        let mut outcomes = Vec::new();
        for chunk in chunks {
            if unmovable_replicas == Some(&chunk.copies) || self.wave.contains_key(&chunk.chunk) {
                continue;
            }

            let outcome = self.plan_move(chunk, group, view, leases);
            if outcome.is_err() {
                unmovable_replicas = Some(&chunk.copies);
            }
            outcomes.push(outcome);
        }
        outcomes
    }

    /// Plans a move of one replica of a chunk.
    fn plan_move(
        &mut self,
        chunk: &ChunkFacts,
        &GroupFacts { replication, class, .. }: &GroupFacts,
        view: &ClusterView<'_>,
        leases: &mut OrderLeases,
    ) -> Result<(NodeId, OrderTask), WaitReason> {
        self.check_may_move(chunk, replication, view, leases)?;

        let is_safe =
            |before: &[Domains], after: &[Domains]| keeps_spread(replication, before, after);
        let best = self.best_move(std::slice::from_ref(chunk), class, &is_safe, view, leases);
        self.order_move(best.ok_or(WaitReason::NoTarget)?, view, leases)
    }

    /// Plans a move of one shard of a coded stripe.
    ///
    /// The shards of a stripe are spread and balanced like the replicas of one chunk.
    fn plan_shard_move(
        &mut self,
        stripe: &StripeFacts,
        class: DiskClass,
        view: &ClusterView<'_>,
        leases: &mut OrderLeases,
    ) -> Result<(NodeId, OrderTask), WaitReason> {
        // Move a shard only if every shard has exactly one replica, and none is in `wave`, the
        // current batch of moves.
        for shard in &stripe.shards {
            self.check_may_move(shard, 1, view, leases)?;
        }
        if stripe.shards.iter().any(|shard| self.wave.contains_key(&shard.chunk)) {
            return Err(WaitReason::UnderWay);
        }

        let least = least_limit(view.nodes);
        let strictest = strictest_limit(view.nodes);
        // `shards_on` counts how many shards fit on the given nodes within a spread rule. After the
        // move, all must fit within `least`, the minimum spread, and at least as many as before
        // within `strictest`, the widest possible one. Otherwise the deletion of surplus replicas,
        // which applies `strictest`, would undo the move.
        let is_safe = |before: &[Domains], after: &[Domains]| {
            least.shards_on(after.iter().copied()) == after.len()
                && strictest.shards_on(after.iter().copied())
                    >= strictest.shards_on(before.iter().copied())
        };

        let best = self.best_move(&stripe.shards, class, &is_safe, view, leases);
        self.order_move(best.ok_or(WaitReason::NoTarget)?, view, leases)
    }

    /// Checks that the cluster can afford another move, and that the chunk is in a stable state.
    ///
    /// Moves may use a quarter of the limit on concurrent copies. The chunk must have exactly
    /// `replication` replicas in service, and no copy in progress.
    fn check_may_move(
        &self,
        chunk: &ChunkFacts,
        replication: u8,
        view: &ClusterView<'_>,
        leases: &OrderLeases,
    ) -> Result<(), WaitReason> {
        if !self.may_move() || leases.copies() >= REPAIR_COPIES_MAX / 4 {
            return Err(WaitReason::ClusterBusy);
        }

        let is_settled = chunk.in_service(view.nodes).count() == usize::from(replication)
            && leases.of_chunk(chunk.chunk, chunk.epoch).next().is_none();
        if is_settled { Ok(()) } else { Err(WaitReason::UnderWay) }
    }

    /// Orders the copy for a move, records the move, and charges both nodes' bandwidth budgets.
    fn order_move(
        &mut self,
        Move { chunk, from, to, reason }: Move<'_>,
        view: &ClusterView<'_>,
        leases: &mut OrderLeases,
    ) -> Result<(NodeId, OrderTask), WaitReason> {
        // Reserve half of the target's limit for repair.
        let throttle = view.nodes[&to].throttle.max(Throttle::Halved);
        let workload = leases.busy(to);
        let is_below_limit = throttle.allows(workload.takes, workload.incoming_bytes, chunk.length);
        if !is_below_limit || !self.has_budget(to) {
            return Err(WaitReason::TargetsBusy);
        }

        // Check that some node can send the chunk at all. Then choose among the holders that have
        // budget left.
        choose_source(chunk, Pacing::Throttled, view, leases)?;
        let copies =
            chunk.copies.iter().copied().filter(|copy| self.has_budget(copy.node)).collect();
        let sender =
            choose_source(&ChunkFacts { copies, ..*chunk }, Pacing::Throttled, view, leases)
                .map_err(|_| WaitReason::SourcesBusy)?;
        let destination = Destination { target: to, replaces: None, reason };
        let order = order_copy(chunk, chunk.live(view.nodes), sender, destination, view, leases)?;

        // Update the projected disk usage, so that later moves take this one into account.
        let bytes = size_on_disk(chunk.length);
        self.fills.entry(from).and_modify(|fill| fill.used = fill.used.saturating_sub(bytes));
        self.fills.entry(to).and_modify(|fill| fill.used = fill.used.saturating_add(bytes));
        self.wave.insert(chunk.chunk, from);
        self.settled_at = view.now + SETTLE;

        for node in [sender, to] {
            *self.budgets.entry(node).or_default() -= i128::from(bytes);
        }

        let start = self.moving_since.get_or_insert(RebalanceStart {
            time: view.now,
            ordered_bytes: self.ordered.bytes,
            has_class_moves: false,
        });
        start.has_class_moves |= reason == CopyReason::WrongClass;
        self.last_move = view.now;
        self.ordered.moves += 1;
        self.ordered.bytes += u64::from(chunk.length);
        Ok(order)
    }

    /// Chooses which replica of these chunks should move, and where.
    ///
    /// The chunks belong on disks of `class`. `is_safe` can veto a move. It receives the domains
    /// of all replicas before and after the move.
    ///
    /// Moves end: each improves the spread, or keeps it and takes a replica to its class, or keeps
    /// both and evens out the disks.
    fn best_move<'c>(
        &self,
        chunks: &'c [ChunkFacts],
        class: DiskClass,
        is_safe: &dyn Fn(&[Domains], &[Domains]) -> bool,
        view: &ClusterView<'_>,
        leases: &OrderLeases,
    ) -> Option<Move<'c>> {
        let bytes = size_on_disk(chunks.iter().map(|chunk| chunk.length).max()?);
        let min_bytes = bytes.max(self.settings.rebalance_min_mib << 20);
        let targets = self.move_targets(chunks, class, bytes, view, leases);
        let (holders, domains): (Vec<NodeId>, Vec<Domains>) = chunks
            .iter()
            .flat_map(|chunk| chunk.in_service(view.nodes))
            .map(|(copy, node)| (copy.node, node.domains))
            .unzip();

        // Find the best target for each replica, and keep the moves that are useful and safe.
        // `overlap` measures the failure domains shared with the other replicas; lower is better.
        let moves = holders.iter().enumerate().filter_map(|(index, from)| {
            let others = location::others(&domains, index);
            let holder_fill = *self.fills.get(from)?;
            let holder = &view.nodes[from];
            let old_overlap = domains[index].overlap(&others);

            let options = targets.iter().filter_map(|target| {
                let overlap = target.domains.overlap(&others);
                let gain = if overlap > old_overlap {
                    return None;
                } else if overlap < old_overlap {
                    MoveGain::Spread
                } else if holder.lacks_class(class) && target.takes_returns {
                    MoveGain::Class
                } else if holder.class == target.class && target.class_rank != ClassRank::Reserve {
                    MoveGain::Balance
                } else {
                    return None;
                };
                Some((overlap, gain, target))
            });
            let (_, gain, target) = options.min_by_key(|(overlap, gain, target)| {
                (*overlap, Reverse(*gain), target.class_rank, target.fraction)
            })?;
            if gain == MoveGain::Balance && !holder_fill.can_give(target.fill, min_bytes) {
                return None;
            }

            let new_domains = [&others[..], &[target.domains]].concat();
            if !is_safe(&domains, &new_domains) {
                return None;
            }
            Some((gain, holder_fill.fraction(), *from, target.node))
        });

        // Prefer the most important gain, then a move off the fullest node.
        let (gain, _, from, to) = moves.max()?;
        let reason = match gain {
            MoveGain::Spread => CopyReason::Misplaced,
            MoveGain::Class => CopyReason::WrongClass,
            MoveGain::Balance => CopyReason::Rebalance,
        };
        Some(Move { chunk: chunks.iter().find(|chunk| chunk.is_on(from))?, from, to, reason })
    }

    /// Returns the nodes that hold none of these chunks, and can take a replica of `bytes` bytes.
    fn move_targets(
        &self,
        chunks: &[ChunkFacts],
        class: DiskClass,
        bytes: u64,
        view: &ClusterView<'_>,
        leases: &OrderLeases,
    ) -> Vec<MoveTarget> {
        let unfit_nodes: Vec<NodeId> =
            chunks.iter().flat_map(|chunk| leases.unfit_targets(chunk.chunk, view.now)).collect();
        let is_eligible = |node: NodeId| {
            chunks.iter().all(|chunk| !chunk.is_on(node)) && !unfit_nodes.contains(&node)
        };

        let mut targets = Vec::new();
        for node in self.serving.iter().filter(|node| node.takes_moves && is_eligible(node.id)) {
            if let Some(&fill) = self.fills.get(&node.id)
                && fill.capacity.saturating_sub(fill.used) >= bytes
            {
                let space = fill.free_share();
                let takes_returns = node.class == Some(class)
                    && self.search.classes.as_ref().is_some_and(|classes| classes.is_open(node.id))
                    && space.reaches(RETURN_UNTIL_PERCENT);
                targets.push(MoveTarget {
                    node: node.id,
                    domains: node.domains,
                    fill,
                    fraction: fill.fraction(),
                    class: node.class,
                    class_rank: ClassRank::of(class, node.class, space),
                    takes_returns,
                });
            }
        }
        targets
    }

    /// Chooses which replicas to delete from the chunks that have too many.
    ///
    /// All replicas of a chunk must be verified first. Unreachable replicas are deleted first, then
    /// the replicas that share the most failure domains with others, then those on the wrong
    /// class of disk, then the ones on the fullest nodes. A replica is never chosen if the others
    /// would span too few failure domains.
    pub fn choose_surplus(&mut self, group: &GroupFacts, view: &ClusterView<'_>) {
        if let Some(facts) = group.coding() {
            for stripe in &facts.stripes {
                self.choose_surplus_shards(stripe, facts.coding.stage, group, view);
            }
        }

        for chunk in group.chunks.iter().filter(|chunk| group.has_surplus(chunk, view.nodes)) {
            let mut holders: Vec<_> = chunk.in_service(view.nodes).collect();
            // If the surplus comes from the current batch of moves (`wave`), postpone the batch's
            // end (`settled_at`) until heartbeats reflect the deletion.
            let moved_from = self.wave.get(&chunk.chunk).copied();
            if moved_from.is_some() {
                self.settled_at = view.now + SETTLE;
            }
            if holders.iter().any(|(copy, _)| !copy.verified) {
                continue;
            }

            while holders.len() > usize::from(group.replication) {
                let domains: Vec<Domains> = holders.iter().map(|(_, node)| node.domains).collect();
                // Sort the most dispensable replica to the end.
                holders.sort_by_key(|(copy, node)| {
                    let index =
                        domains.iter().position(|domains| *domains == node.domains).unwrap_or(0);
                    (
                        keeps_spread(
                            group.replication,
                            &domains,
                            &location::others(&domains, index),
                        ),
                        // A move to another class often stays on its host. Deleting an unreachable
                        // replica instead of the source would leave two replicas on that host.
                        !node.is_reachable && node.class.is_none(),
                        node.domains.overlap(&domains),
                        !node.is_reachable,
                        moved_from == Some(copy.node),
                        node.lacks_class(group.class),
                        Fill::of(node).fraction(),
                    )
                });
                let Some((worst, _)) = holders.pop() else { break };
                self.queue_surplus_deletion(chunk, worst.node, view);
            }
        }
    }

    /// Chooses which replicas of a stripe to delete.
    ///
    /// A coded stripe keeps one replica of each shard. A stripe that returns to replication drops
    /// its parity once its data is fully replicated.
    fn choose_surplus_shards(
        &mut self,
        stripe: &StripeFacts,
        stage: CodingStage,
        &GroupFacts { replication, class, .. }: &GroupFacts,
        view: &ClusterView<'_>,
    ) {
        match stage {
            CodingStage::Leaving
                if stripe.has_copies(replication, view.nodes, |copy| copy.verified) =>
            {
                for shard in stripe.shards.iter().filter(|shard| shard.is_parity()) {
                    for (copy, _) in shard.in_service(view.nodes) {
                        self.queue_surplus_deletion(shard, copy.node, view);
                    }
                }
            }
            // During a conversion, the stripe still needs all its replicas.
            CodingStage::Building | CodingStage::Leaving => {}
            CodingStage::Coded => {
                // If a shard is in the current batch of moves (`wave`), postpone the batch's end.
                if stripe.shards.iter().any(|shard| self.wave.contains_key(&shard.chunk)) {
                    self.settled_at = view.now + SETTLE;
                }

                let Some(holders) = self.holders_to_keep(stripe, class, view) else { return };
                for (shard, holder) in stripe.shards.iter().zip(holders) {
                    for (copy, _) in
                        shard.in_service(view.nodes).filter(|(copy, _)| copy.node != holder.node)
                    {
                        self.queue_surplus_deletion(shard, copy.node, view);
                    }
                }
            }
        }
    }

    /// Chooses the node that keeps each shard, or returns `None` if nothing may be deleted yet.
    fn holders_to_keep(
        &self,
        stripe: &StripeFacts,
        class: DiskClass,
        view: &ClusterView<'_>,
    ) -> Option<Vec<Holder>> {
        // Extra replicas come from a recent conversion or from a move. After a move, wait until all
        // replicas are verified, so that the better one can stay.
        let mut holders = stripe.verified_holders(view.nodes);
        if !is_newly_coded(stripe) && holders != stripe.holders(&in_service(view.nodes)) {
            return None;
        }

        // Sort each shard's holders, best first: reachable, then outside the domains of the shards
        // that have only one holder, then not the source of a move, then of the stripe's class,
        // then emptiest.
        let fixed_domains: Vec<Domains> = holders
            .iter()
            .filter(|candidates| candidates.len() == 1)
            .map(|candidates| candidates[0].domains)
            .collect();
        for (candidates, shard) in holders.iter_mut().zip(&stripe.shards) {
            candidates.sort_by_key(|holder| {
                let node = &view.nodes[&holder.node];
                let is_moved = self.wave.get(&shard.chunk) == Some(&holder.node);
                (
                    !node.is_reachable,
                    holder.domains.overlap(&fixed_domains),
                    is_moved,
                    node.lacks_class(class),
                    Fill::of(node).fraction(),
                )
            });
        }

        // Match each shard to one holder. The result is `None` if any shard is left without one.
        strictest_limit(view.nodes).assign(&holders).into_iter().collect()
    }

    /// Queues the replica of `chunk` on `node` for deletion, unless the node's queue is full.
    fn queue_surplus_deletion(&mut self, chunk: &ChunkFacts, node: NodeId, view: &ClusterView<'_>) {
        self.deleting_until = view.now + 3 * self.settings.heartbeat_interval();

        let queue = self.surplus.entry(node).or_default();
        if queue.len() < INVENTORY_PAGE_MAX {
            queue.insert(InventoryRecord { chunk: chunk.chunk, epoch: chunk.epoch });
        }
    }

    /// Charges a node's bandwidth budget for a conversion to or from erasure coding.
    ///
    /// Returns false if the budget is used up, so that the conversion has to wait.
    pub(super) fn spend(&mut self, node: NodeId, bytes: u64) -> bool {
        if !self.has_budget(node) {
            return false;
        }

        self.budgets.entry(node).and_modify(|budget| *budget -= i128::from(bytes));
        true
    }

    /// Returns the number of deletions that wait for a heartbeat.
    #[must_use]
    pub fn queued_deletions(&self) -> usize {
        self.surplus.values().map(BTreeSet::len).sum()
    }

    /// Takes the list of replicas that a node should delete.
    ///
    /// If the node fails to delete a replica, a later scan chooses it again.
    pub fn hand_out(&mut self, node: NodeId) -> Vec<InventoryRecord> {
        self.surplus.remove(&node).into_iter().flatten().collect()
    }

    /// Estimates how much data has to move until all nodes are equally full, and how long it takes.
    ///
    /// The estimate assumes the pace so far, limited by the budget of the emptiest node.
    #[must_use]
    pub fn left(&self, now: Duration) -> Option<BalanceLeft> {
        // Disk usage does not show how much data will still move between classes.
        let start = self.moving_since.filter(|start| !start.has_class_moves)?;

        // Add up how many bytes each node is below the average fill of its class.
        let mut deficits = Vec::new();
        for fills in self.fills_by_class() {
            let total =
                |field: fn(&Fill) -> u64| fills.iter().map(|fill| field(fill) as f64).sum::<f64>();
            let average = total(|fill| fill.used) / total(|fill| fill.capacity);
            let deficit =
                |fill: &Fill| (average * fill.capacity as f64 - fill.used as f64).max(0.0);
            deficits.extend(fills.iter().map(deficit));
        }
        let bytes: f64 = deficits.iter().sum();

        let moved_bytes = self.ordered.bytes - start.ordered_bytes;
        let seconds_at_pace =
            bytes * now.saturating_sub(start.time).as_secs_f64() / moved_bytes as f64;
        let seconds_at_budget = deficits.into_iter().fold(0.0, f64::max)
            / (self.settings.rebalance_mib_per_s << 20) as f64;
        let time = Duration::try_from_secs_f64(seconds_at_pace.max(seconds_at_budget)).ok()?;

        (bytes >= 1.0).then_some(BalanceLeft { bytes: bytes as u64, time })
    }

    /// Returns the progress of rebalancing.
    ///
    /// `wave` holds the moves in progress, and `ordered` has the totals of all moves so far.
    #[must_use]
    pub fn summary(&self) -> BalanceSummary {
        let state = if self.settings.rebalance_mib_per_s == 0 {
            BalanceState::Off
        } else if !self.wave.is_empty() {
            BalanceState::Moving
        } else if self.search.is_running() || self.observed_at < self.deleting_until {
            BalanceState::Checking
        } else {
            BalanceState::Balanced
        };

        BalanceSummary { state, ..self.ordered }
    }
}
