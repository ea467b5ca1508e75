//! Plans the moves for a page of groups, and orders them within the limits on copies and bandwidth.

use super::choice::Move;
use super::{Balancer, RebalanceStart, SETTLE};
use crate::repair::fill::size_on_disk;
use crate::repair::plan::{Destination, choose_source, order_copy};
use crate::repair::stripe::{StripeFacts, least_limit, strictest_limit};
use crate::repair::throttle::{Pacing, Throttle};
use crate::repair::{ChunkFacts, ClusterView, FileStatus, GroupFacts, OrderLeases, SearchPage};
use dfs_core::limit::REPAIR_COPIES_MAX;
use dfs_core::model::WaitReason;
use dfs_core::placement::class::DiskClass;
use dfs_core::placement::erasure::CodingStage;
use dfs_core::placement::location::Domains;
use dfs_core::placement::quorum::keeps_spread;
use dfs_core::types::id::NodeId;
use dfs_core::wire::membership::{CopyReason, OrderTask};

impl Balancer {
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
        is_settled.ok_or(WaitReason::UnderWay)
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
}
