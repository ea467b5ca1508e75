//! Moves copies to better failure domains and to emptier nodes, and chooses the surplus copies to delete.
//!
//! A move has two independent steps: the chunk gets one copy too many, and loses one when all were read back. The second
//! step needs nothing from the first, so a new leader finishes the moves of the previous one.

use super::fill::{Fill, space};
use super::plan::{has_space, order_copy, source};
use super::stripe::{StripeFacts, in_service, least_limit, strictest_limit};
use super::stripe_plan::is_fresh;
use super::{
    ChunkFacts, ClusterView, FileStatus, GroupFacts, GroupScan, KnownNodes, OrderLeases, ScanCursor, ScanRange,
    WaitReason,
};
use crate::erasure::CodingStage;
use crate::id::{ChunkId, NodeId};
use crate::limit::{INVENTORY_PAGE_MAX, REPAIR_COPIES_MAX};
use crate::location::{self, Domains};
use crate::quorum::keeps_spread;
use crate::settings::ClusterSettings;
use crate::wire::membership::{CopyReason, InventoryRecord, OrderTask};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Maximum number of moves that are planned from one measurement of the nodes' fill.
const WAVE_MOVES_MAX: usize = 16_384;
/// Time after the last step of a move until heartbeats show its effect. It includes a pause between two scans.
const SETTLE: Duration = Duration::from_secs(20);
/// Moves that are not done after this time no longer hold back others.
const SETTLE_MAX: Duration = Duration::from_secs(30 * 60);
/// Minimum pause between two searches of all groups.
const SEARCH_PAUSE: Duration = Duration::from_secs(60);
/// The pause after a search that found nothing is this many times as long as the search.
const PAUSE_SHARE: u32 = 9;
/// Maximum number of pages of groups that are searched between two observations of the nodes.
const PAGES_MAX: u32 = 16;
/// Unused budget is kept for this long, because orders travel only with heartbeats.
const BURST_MS: i128 = 3_000;

/// What rebalancing is doing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum BalanceState {
    /// It is not known yet whether copies should move.
    #[default]
    Searching,
    /// Copies are moving.
    Moving,
    /// No move would improve anything.
    Balanced,
    /// The setting `rebalance_mib_per_s` is 0.
    Off,
}

impl BalanceState {
    /// Returns the name of the state in lower case.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            BalanceState::Searching => "searching",
            BalanceState::Moving => "moving",
            BalanceState::Balanced => "balanced",
            BalanceState::Off => "off",
        }
    }
}

/// The progress of rebalancing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BalanceSummary {
    /// What rebalancing is doing.
    pub state: BalanceState,
    /// Number of moves that this leader has ordered.
    pub moves: u64,
    /// Total size of these moves in bytes.
    pub bytes: u64,
}

/// An estimate of what rebalancing still has to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BalanceLeft {
    /// The bytes to move.
    pub bytes: u64,
    /// The time that this takes.
    pub time: Duration,
}

/// A search of all groups for copies that should move.
#[derive(Clone, Debug, Default)]
struct Search {
    began: Duration,
    after: Option<ScanCursor>,
    /// True if the result may no longer hold at the end: copies have moved, or nodes have changed.
    is_stale: bool,
}

/// A copy that should be on another node.
struct Move<'c> {
    chunk: &'c ChunkFacts,
    from: NodeId,
    to: NodeId,
    reason: CopyReason,
}

/// Plans moves and deletions of copies. Only the metadata leader has one.
#[derive(Clone, Debug, Default)]
pub struct Balancer {
    settings: ClusterSettings,
    /// The nodes that are in service: their domains, and whether they take moves.
    shards: Vec<(NodeId, Domains, bool)>,
    /// How full the nodes are when all moves of this wave are done.
    fills: BTreeMap<NodeId, Fill>,
    /// The moves of this wave, each with the node that is to lose its copy.
    wave: BTreeMap<ChunkId, NodeId>,
    settled_at: Duration,
    search: Option<Search>,
    next_search: Duration,
    pages_left: u32,
    /// Bytes that each node may send or receive now. One move can make them negative.
    budgets: BTreeMap<NodeId, i128>,
    /// When the present rebalancing began, and the bytes that had moved before.
    moving_since: Option<(Duration, u64)>,
    observed_at: Duration,
    /// The copies that each node is told to delete with its next heartbeat.
    surplus: BTreeMap<NodeId, BTreeSet<InventoryRecord>>,
    /// The nodes that are deleting copies, and when they should be done.
    deleting: BTreeMap<NodeId, Duration>,
    last_move: Duration,
    ordered: BalanceSummary,
}

impl Balancer {
    /// Takes in the state of the nodes. To be called about once per second.
    pub fn observe(&mut self, nodes: &KnownNodes, settings: &ClusterSettings, leases: &OrderLeases, now: Duration) {
        let serving = || nodes.iter().filter(|(_, facts)| facts.is_in_service());
        let shards: Vec<_> = serving().map(|(node, facts)| (*node, facts.domains, facts.takes_moves())).collect();
        if shards != self.shards || *settings != self.settings {
            (self.shards, self.settings, self.next_search) = (shards, settings.clone(), now);
            self.surplus.clear();
            self.search.iter_mut().for_each(|search| search.is_stale = true);
        }
        let rate = i128::from(settings.rebalance_mib_per_s) << 20;
        let passed_ms = now.saturating_sub(self.observed_at).as_millis().cast_signed();
        let refilled = |node: &NodeId| self.budgets.get(node).unwrap_or(&0) + rate * passed_ms / 1000;
        self.budgets = nodes.keys().map(|node| (*node, refilled(node).min(rate * BURST_MS / 1000))).collect();
        (self.observed_at, self.pages_left) = (now, PAGES_MAX);
        if leases.copied_chunks().any(|chunk| self.wave.contains_key(&chunk)) {
            self.settled_at = now + SETTLE;
        }
        self.deleting.retain(|_, until| now < *until);
        if now >= self.settled_at.min(self.last_move + SETTLE_MAX) {
            self.wave.clear();
            self.fills.clear();
        }
        for (node, facts) in serving() {
            self.fills.entry(*node).or_insert(Fill::of(facts));
        }
        if rate == 0 || !self.may_need_moves() {
            (self.search, self.next_search) = (None, now);
            self.moving_since.take_if(|_| self.wave.is_empty());
        } else if self.search.is_none() && self.wave.is_empty() && now >= self.next_search {
            self.search = Some(Search { began: now, ..Search::default() });
        }
    }

    /// Returns false if the nodes alone show that no copy has to move.
    fn may_need_moves(&self) -> bool {
        let domains: Vec<Domains> = self.shards.iter().map(|(_, domains, _)| *domains).collect();
        let can_be_misplaced = Domains::count(&domains).iter().any(|count| (2..domains.len()).contains(count));
        let (fills, min_bytes) = (|| self.fills.values().copied(), self.settings.rebalance_min_mib << 20);
        let emptiest = fills().min_by_key(|fill| Fill { used: fill.used.saturating_add(min_bytes), ..*fill }.part());
        can_be_misplaced || emptiest.is_some_and(|emptiest| fills().any(|fill| fill.can_give(emptiest, min_bytes)))
    }

    /// Returns the groups to read for [`Balancer::plan`], or `None` if it is not the time for moves.
    #[must_use]
    pub fn next_page(&self) -> Option<GroupScan> {
        let search = self.search.as_ref().filter(|_| self.pages_left > 0 && self.may_move())?;
        Some(GroupScan { range: ScanRange::All, after: search.after.clone(), number: 0 })
    }

    fn may_move(&self) -> bool {
        self.budgets.values().any(|budget| *budget > 0) && self.wave.len() < WAVE_MOVES_MAX
    }

    fn has_budget(&self, node: NodeId) -> bool {
        self.budgets.get(&node).is_some_and(|budget| *budget > 0)
    }

    /// Plans moves for the groups of a page, after which the search continues at `next`. Returns the orders, each with the node
    /// that executes it. If some moves have to wait, the same page is read again.
    pub fn plan(
        &mut self,
        (groups, next): (&[GroupFacts], Option<ScanCursor>),
        view: &ClusterView<'_>,
        leases: &mut OrderLeases,
    ) -> Vec<(NodeId, OrderTask)> {
        let Some(mut search) = self.search.take() else { return Vec::new() };
        let (mut orders, mut waits) = (Vec::new(), false);
        for group in groups.iter().filter(|group| group.purpose != FileStatus::Gone && !group.group.is_parity()) {
            if let Some(facts) = group.coding().filter(|facts| facts.coding.stage != CodingStage::Leaving) {
                for stripe in facts.stripes.iter().filter(|_| group.is_coded()) {
                    match self.plan_shard_move(stripe, view, leases) {
                        Ok(order) => orders.push(order),
                        Err(why) => waits |= why.is_busy(),
                    }
                }
                continue;
            }
            // Most chunks of a group are on the same nodes, and need not be compared with all nodes again.
            let mut stays = None;
            // The commit of an open upload may be waiting for a copy in another failure domain.
            for chunk in group.chunks.iter().filter(|chunk| group.is_stored() || chunk.is_misplaced(view.nodes)) {
                if stays == Some(&chunk.copies) || self.wave.contains_key(&chunk.chunk) {
                    continue;
                }
                match self.plan_move(chunk, group.replication, view, leases) {
                    Ok(order) => orders.push(order),
                    Err(why) => (stays, waits) = (Some(&chunk.copies), waits || why.is_busy()),
                }
            }
        }
        search.is_stale |= !orders.is_empty();
        self.pages_left = if waits { 0 } else { self.pages_left.saturating_sub(1) };
        match next {
            _ if waits => self.search = Some(search),
            Some(_) => self.search = Some(Search { after: next, ..search }),
            None if search.is_stale && self.wave.is_empty() => {
                self.search = Some(Search { began: view.now, ..Search::default() })
            }
            None if search.is_stale => {}
            None => {
                self.next_search = view.now + SEARCH_PAUSE.max(view.now.saturating_sub(search.began) * PAUSE_SHARE);
                self.moving_since = None;
            }
        }
        orders
    }

    fn plan_move(
        &mut self,
        chunk: &ChunkFacts,
        replication: u8,
        view: &ClusterView<'_>,
        leases: &mut OrderLeases,
    ) -> Result<(NodeId, OrderTask), WaitReason> {
        self.check_may_move(chunk, replication, view, leases)?;
        let is_safe = |before: &[Domains], after: &[Domains]| keeps_spread(replication, before, after);
        let best = self.best_move(std::slice::from_ref(chunk), &is_safe, view, leases);
        self.order_move(best.ok_or(WaitReason::NoTarget)?, view, leases)
    }

    /// Plans a move of one shard of a coded stripe. Its shards are spread and balanced like the copies of one chunk.
    fn plan_shard_move(
        &mut self,
        stripe: &StripeFacts,
        view: &ClusterView<'_>,
        leases: &mut OrderLeases,
    ) -> Result<(NodeId, OrderTask), WaitReason> {
        stripe.shards.iter().try_for_each(|shard| self.check_may_move(shard, 1, view, leases))?;
        if stripe.shards.iter().any(|shard| self.wave.contains_key(&shard.chunk)) {
            return Err(WaitReason::UnderWay);
        }
        let (least, strictest) = (least_limit(view.nodes), strictest_limit(view.nodes));
        // Deletion keeps the strictest limit. After a move that is worse by that limit, it would delete the new copy, again and again.
        let is_safe = |before: &[Domains], after: &[Domains]| {
            least.shards_on(after.iter().copied()) == after.len()
                && strictest.shards_on(after.iter().copied()) >= strictest.shards_on(before.iter().copied())
        };
        let best = self.best_move(&stripe.shards, &is_safe, view, leases);
        self.order_move(best.ok_or(WaitReason::NoTarget)?, view, leases)
    }

    fn check_may_move(
        &self,
        chunk: &ChunkFacts,
        copies: u8,
        view: &ClusterView<'_>,
        leases: &OrderLeases,
    ) -> Result<(), WaitReason> {
        if !self.may_move() || leases.copies() >= REPAIR_COPIES_MAX / 4 {
            return Err(WaitReason::ClusterBusy);
        }
        let is_settled = chunk.in_service(view.nodes).count() == usize::from(copies)
            && leases.of_chunk(chunk.chunk, chunk.epoch).next().is_none();
        if is_settled { Ok(()) } else { Err(WaitReason::UnderWay) }
    }

    fn order_move(
        &mut self,
        Move { chunk, from, to, reason }: Move<'_>,
        view: &ClusterView<'_>,
        leases: &mut OrderLeases,
    ) -> Result<(NodeId, OrderTask), WaitReason> {
        let busy = leases.busy(to);
        // Half of a node's limit is left for repair. A node that receives copies is not permitted to delete any.
        if !has_space(2 * busy.takes, 2 * busy.taken_bytes, chunk.length)
            || self.deleting.contains_key(&to)
            || !self.has_budget(to)
        {
            return Err(WaitReason::TargetsBusy);
        }
        // Fails with the reason if no node can send the chunk at all.
        source(chunk, view, leases)?;
        let copies = chunk.copies.iter().copied().filter(|copy| self.has_budget(copy.node)).collect();
        let sender = source(&ChunkFacts { copies, ..*chunk }, view, leases).map_err(|_| WaitReason::SourcesBusy)?;
        let order = order_copy((chunk, chunk.live(view.nodes)), (sender, to), (None, reason), view, leases)?;
        let bytes = space(chunk.length);
        self.fills.entry(from).and_modify(|fill| fill.used = fill.used.saturating_sub(bytes));
        self.fills.entry(to).and_modify(|fill| fill.used = fill.used.saturating_add(bytes));
        self.wave.insert(chunk.chunk, from);
        self.settled_at = view.now + SETTLE;
        for node in [sender, to] {
            *self.budgets.entry(node).or_default() -= i128::from(bytes);
        }
        self.moving_since.get_or_insert((view.now, self.ordered.bytes));
        self.last_move = view.now;
        self.ordered.moves += 1;
        self.ordered.bytes += u64::from(chunk.length);
        Ok(order)
    }

    /// Returns which copy of these chunks should move, and where. Failure domains matter more than balance. `is_safe` gets the domains of all
    /// their copies before and after a move.
    fn best_move<'c>(
        &self,
        chunks: &'c [ChunkFacts],
        is_safe: &dyn Fn(&[Domains], &[Domains]) -> bool,
        view: &ClusterView<'_>,
        leases: &OrderLeases,
    ) -> Option<Move<'c>> {
        let bytes = space(chunks.iter().map(|chunk| chunk.length).max()?);
        let unfit: Vec<NodeId> = chunks.iter().flat_map(|chunk| leases.unfit_targets(chunk.chunk, view.now)).collect();
        let is_free = |node: NodeId| chunks.iter().all(|chunk| !chunk.is_on(node)) && !unfit.contains(&node);
        let free = self.shards.iter().filter(|(node, _, takes)| *takes && is_free(*node));
        let free = free.filter_map(|(node, domains, _)| {
            let fill = self.fills.get(node).filter(|fill| fill.room.saturating_sub(fill.used) >= bytes)?;
            Some((*node, *domains, *fill, fill.part()))
        });
        let free: Vec<_> = free.collect();
        let (holders, domains): (Vec<NodeId>, Vec<Domains>) = chunks
            .iter()
            .flat_map(|chunk| chunk.in_service(view.nodes))
            .map(|(copy, node)| (copy.node, node.domains))
            .unzip();
        let moves = holders.iter().enumerate().filter_map(|(place, from)| {
            let (others, own) = (location::others(&domains, place), *self.fills.get(from)?);
            let (to, target, fill, _) =
                free.iter().min_by_key(|(_, target, _, part)| (target.overlap(&others), *part))?;
            let (before, after) = (domains[place].overlap(&others), target.overlap(&others));
            let balances = after == before && own.can_give(*fill, bytes.max(self.settings.rebalance_min_mib << 20));
            let is_safe = || is_safe(&domains, &[&others[..], &[*target]].concat());
            ((after < before || balances) && is_safe()).then_some((after < before, own.part(), *from, *to))
        });
        let (spreads, _, from, to) = moves.max()?;
        let reason = if spreads { CopyReason::Misplaced } else { CopyReason::Rebalance };
        Some(Move { chunk: chunks.iter().find(|chunk| chunk.is_on(from))?, from, to, reason })
    }

    /// Chooses the copies to delete of those chunks that have too many, if all were read back: unreachable ones, then
    /// the ones that share most failure domains with others, then the ones on the fullest nodes. Never chooses a copy
    /// that the spread over failure domains needs.
    pub fn choose_surplus(&mut self, group: &GroupFacts, view: &ClusterView<'_>) {
        for (stage, stripe) in
            group.coding().iter().flat_map(|facts| facts.stripes.iter().map(|it| (facts.coding.stage, it)))
        {
            self.choose_surplus_shards((stripe, stage, group.replication), view);
        }
        for chunk in group.chunks.iter().filter(|chunk| group.has_surplus(chunk, view.nodes)) {
            let mut holders: Vec<_> = chunk.in_service(view.nodes).collect();
            let moved = self.wave.get(&chunk.chunk).copied();
            if moved.is_some() {
                self.settled_at = view.now + SETTLE;
            }
            if holders.iter().any(|(copy, _)| !copy.verified) {
                continue;
            }
            while holders.len() > usize::from(group.replication) {
                let domains: Vec<Domains> = holders.iter().map(|(_, node)| node.domains).collect();
                holders.sort_by_key(|(copy, node)| {
                    let place = domains.iter().position(|domains| *domains == node.domains).unwrap_or(0);
                    (
                        keeps_spread(group.replication, &domains, &location::others(&domains, place)),
                        !node.is_reachable,
                        node.domains.overlap(&domains),
                        moved == Some(copy.node),
                        Fill::of(node).part(),
                    )
                });
                let Some((worst, _)) = holders.pop() else { break };
                self.list_surplus(chunk, worst.node, view);
            }
        }
    }

    /// Chooses the surplus copies of a stripe: all but one of each shard if it is coded, or the parity once its data has its copies back.
    fn choose_surplus_shards(
        &mut self,
        (stripe, stage, replication): (&StripeFacts, CodingStage, u8),
        view: &ClusterView<'_>,
    ) {
        let mut kept = vec![None; stripe.shards.len()];
        match stage {
            CodingStage::Leaving if stripe.has_copies(replication, view.nodes, |copy| copy.verified) => {}
            CodingStage::Building | CodingStage::Leaving => return,
            CodingStage::Coded => {
                if stripe.shards.iter().any(|shard| self.wave.contains_key(&shard.chunk)) {
                    self.settled_at = view.now + SETTLE;
                }
                let mut holders = stripe.verified_holders(view.nodes);
                if !is_fresh(stripe) && holders != stripe.holders(&in_service(view.nodes)) {
                    return;
                }
                let only = Vec::from_iter(holders.iter().filter(|it| it.len() == 1).map(|it| it[0].domains));
                for (holders, shard) in holders.iter_mut().zip(&stripe.shards) {
                    holders.sort_by_key(|holder| {
                        let (node, is_moved) =
                            (&view.nodes[&holder.node], self.wave.get(&shard.chunk) == Some(&holder.node));
                        (!node.is_reachable, holder.domains.overlap(&only), is_moved, Fill::of(node).part())
                    });
                }
                kept = strictest_limit(view.nodes).assign(&holders);
                if kept.contains(&None) {
                    return;
                }
            }
        }
        for (shard, kept) in
            stripe.shards.iter().zip(kept).filter(|(it, _)| stage == CodingStage::Coded || it.is_parity())
        {
            for (copy, _) in shard.in_service(view.nodes).filter(|(copy, _)| kept.is_none_or(|it| it.node != copy.node))
            {
                self.list_surplus(shard, copy.node, view);
            }
        }
    }

    fn list_surplus(&mut self, chunk: &ChunkFacts, node: NodeId, view: &ClusterView<'_>) {
        self.deleting.insert(node, view.now + 3 * self.settings.heartbeat_interval());
        let listed = self.surplus.entry(node).or_default();
        if listed.len() < INVENTORY_PAGE_MAX {
            listed.insert(InventoryRecord { chunk: chunk.chunk, epoch: chunk.epoch });
        }
    }

    /// Takes `bytes` from the budget of a node, for a conversion that it begins. Returns false if that has to wait. A node that receives
    /// copies is not permitted to delete any, so conversions also wait while any node is deleting.
    pub(super) fn spend(&mut self, node: NodeId, bytes: u64) -> bool {
        let may_spend = self.has_budget(node) && self.deleting.is_empty();
        self.budgets.entry(node).and_modify(|budget| *budget -= if may_spend { i128::from(bytes) } else { 0 });
        may_spend
    }

    /// Returns the copies that a node should delete. Those that it keeps are chosen again.
    pub fn hand_out(&mut self, node: NodeId) -> Vec<InventoryRecord> {
        self.surplus.remove(&node).into_iter().flatten().collect()
    }

    /// Estimates what has to move until all nodes are equally full, and how long that takes at the pace so far. It is not faster than the
    /// budget of the emptiest node allows.
    #[must_use]
    pub fn left(&self, now: Duration) -> Option<BalanceLeft> {
        let (since, before) = self.moving_since?;
        let sum = |part: fn(&Fill) -> u64| self.fills.values().map(|fill| part(fill) as f64).sum::<f64>();
        let even = sum(|fill| fill.used) / sum(|fill| fill.room);
        let lacking = || self.fills.values().map(|fill| (even * fill.room as f64 - fill.used as f64).max(0.0));
        let bytes: f64 = lacking().sum();
        let at_pace = bytes * now.saturating_sub(since).as_secs_f64() / (self.ordered.bytes - before) as f64;
        let at_budget = lacking().fold(0.0, f64::max) / (self.settings.rebalance_mib_per_s << 20) as f64;
        let time = Duration::try_from_secs_f64(at_pace.max(at_budget)).ok()?;
        (bytes >= 1.0).then_some(BalanceLeft { bytes: bytes as u64, time })
    }

    /// Returns the progress of rebalancing.
    #[must_use]
    pub fn summary(&self) -> BalanceSummary {
        let state = match &self.search {
            _ if self.settings.rebalance_mib_per_s == 0 => BalanceState::Off,
            _ if !self.wave.is_empty() => BalanceState::Moving,
            Some(_) => BalanceState::Searching,
            None if !self.deleting.is_empty() => BalanceState::Searching,
            None => BalanceState::Balanced,
        };
        BalanceSummary { state, ..self.ordered }
    }
}
