//! Moves replicas to better failure domains, to their class of disks, and to emptier nodes of the
//! same class. It also chooses surplus replicas to delete.
//!
//! A move has two independent steps. First the chunk gets an extra replica. Then, once all its
//! replicas are verified, one of them is deleted. The second step needs no state from the first, so
//! a new leader finishes the moves of the previous one.
//!
//! A *wave* is the set of moves that are planned from one measurement of the nodes' disk usage.
//! This file tracks the wave, the nodes' bandwidth budgets, and the search for groups.

mod choice;
mod moves;
mod progress;
mod surplus;

use super::class_search::ClassProgress;
use super::fill::Fill;
use super::move_search::{MoveSearch, is_well_placed};
use super::{ClusterView, GroupFacts, KnownNodes, OrderLeases};
use crate::repair::scan::{PacedScan, ScanRecord};
use dfs_core::model::BalanceSummary;
use dfs_core::placement::class::DiskClass;
use dfs_core::placement::location::Domains;
use dfs_core::settings::ClusterSettings;
use dfs_core::types::id::{BlobNumber, ChunkId, GroupId, NodeId};
use dfs_core::types::time::WallTime;
use dfs_core::wire::membership::InventoryRecord;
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

/// A storage node that is in service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ServingNode {
    id: NodeId,
    domains: Domains,
    class: Option<DiskClass>,
    takes_moves: bool,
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
}
