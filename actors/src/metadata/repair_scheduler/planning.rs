//! Runs the scheduler's rounds: reads groups, plans their orders, and pauses.
//!
//! The end of an order or of a conversion step asks for a round, so that the next step follows at
//! once. [`RepairPace`](dfs_metadata::repair::RepairPace) sets the pause between two rounds.

use super::round::{FoundGroups, RepairRound};
use super::{BusyPeriod, RepairMessage, RepairProgress, RepairState};
use dfs_core::limit::REPAIR_PAGE_MAX;
use dfs_core::model::ScanKind;
use dfs_core::types::id::GroupId;
use dfs_core::types::task::TaskName;
use dfs_metadata::RecordScan;
use dfs_metadata::repair::{ClusterView, GroupFacts, RepairPlan, RoundCost, assess, plan};
use ractor::ActorRef;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How soon a group is checked again if its repair is running, or is briefly delayed.
const RECHECK_AFTER: Duration = Duration::from_secs(5);
/// How soon a group is checked again if it lacks no replica, while heartbeats are frequent.
const RECHECK_BULK_AFTER: Duration = Duration::from_secs(2);
/// How soon a group is checked again if no storage node can repair it now.
///
/// A change in any storage node, such as coming back online, triggers the check earlier.
const RECHECK_STUCK_AFTER: Duration = Duration::from_secs(30);

/// Why another round should start as soon as the current one and its pause are over.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum RoundDemand {
    /// The next observation starts one.
    #[default]
    None,
    /// Groups or pages may be due.
    DueGroups,
    /// The metadata's counters must be read, even if no group is due.
    Counters,
}

impl RepairProgress {
    /// Updates the backlog from `groups`, and plans their repair and the deletion of their surplus.
    fn plan_repairs(&mut self, groups: Vec<GroupFacts>, view: &ClusterView<'_>) -> RepairPlan {
        let mut groups_to_repair = Vec::new();
        for group in groups {
            let needs = assess(&group, view.nodes);
            if view.listened {
                self.converter.review(&group, view.nodes);
            }
            if !needs.is_needy() {
                self.balancer.review(&group, view.nodes);
            }
            if let Some(since) = self.backlog.note(&group, needs, view.now) {
                groups_to_repair.push((group, since));
            }
        }

        if self.backlog.take_dropped_loss() {
            self.schedule.handle_dropped_loss();
        }

        // Plan the repairs, and schedule each group's next check.
        let plan = plan(&groups_to_repair, view, &mut self.leases);
        let waits = plan.waits();
        for (group, _) in &groups_to_repair {
            self.balancer.choose_surplus(group, view);

            let waits = waits.get(&group.id()).copied();
            let delay = match waits {
                Some((reason, _)) if reason.is_stuck() => RECHECK_STUCK_AFTER,
                None if self.pace.is_bulk(view.now) => RECHECK_BULK_AFTER,
                _ => RECHECK_AFTER,
            };
            self.backlog.planned(group.id(), waits, view.now + delay);
        }
        plan
    }

    /// Returns the number of unfinished orders, deletions and conversion steps.
    pub(super) fn unfinished_orders(&self) -> usize {
        self.leases.orders() + self.balancer.queued_deletions() + self.converter.queued_steps()
    }
}

impl RepairState {
    /// Starts a task that reads the chunk groups for the next round, now or after the current one.
    ///
    /// Does nothing on a follower, or if nothing is due.
    pub(super) fn read(&mut self, me: &ActorRef<RepairMessage>) {
        let now = self.now();
        let progress = &mut self.progress;
        if progress.round.is_some() || progress.observation.is_none() {
            progress.demand = progress.demand.max(RoundDemand::DueGroups);
            return;
        }

        let may_plan = progress.leases.begin_round();
        // Publish that repair is idle: the deletion of freed blobs waits for that.
        if !progress.leases.copies_may_run(now) {
            *self.arguments.handle.no_copies_at.lock() = Some(Instant::now());
        }

        // A round reads the backlog's due groups, one page of the scan for missing replicas, and
        // the pages for rebalancing and erasure coding.
        let due = if may_plan { progress.backlog.due(now, REPAIR_PAGE_MAX) } else { Vec::new() };
        let page = progress.schedule.next(now);
        let scans = progress.background_scans();
        let needs_counters = std::mem::take(&mut progress.demand) == RoundDemand::Counters;
        if due.is_empty() && page.is_none() && scans.is_empty() && !needs_counters {
            return;
        }

        let arguments = self.arguments.clone();
        let me = me.clone();
        let reading = async move {
            let round = RepairRound::read(&arguments, due, page, scans).await;
            let _ = me.send_message(RepairMessage::Read(Box::new(round)));
        };
        progress.round_started_at = now;
        progress.round =
            Some(self.arguments.scope.spawn_transient(TaskName::RepairScan, reading).owned());
    }

    /// Plans the repair of a round's groups, and queues orders for the storage nodes.
    pub(super) fn plan(&mut self, round: RepairRound, me: &ActorRef<RepairMessage>) {
        let now = self.now();
        let progress = &mut self.progress;
        progress.round = None;
        progress.update_drops(&self.arguments.raft.storage_nodes());
        progress.update_throttle(now);

        // Stop if this node no longer leads, or if the read failed.
        let (Some(observation), Some(contents)) = (progress.observation.clone(), round.found)
        else {
            return;
        };
        let FoundGroups {
            mut groups,
            next,
            scan_time,
            movable,
            convertible,
            positions,
            coding,
            classes,
        } = contents;
        if let Some(positions) = positions {
            let wall_time = self.arguments.scans.wall_clock.now();
            progress.balancer.resume(positions.balance, now, wall_time);
            progress.converter.resume(positions.conversion, now, wall_time);
            progress.has_resumed = true;
        }
        progress.balancer.note(coding.next_blob, now);
        progress.balancer.note_classes(classes);
        progress.converter.note(coding);

        // Groups that no longer exist need no repair.
        let is_gone = |id: &&GroupId| groups.binary_search_by_key(*id, GroupFacts::id).is_err();
        for id in round.due.iter().filter(is_gone) {
            progress.backlog.forget(*id);
        }

        let has_more_groups = next.is_some() || round.due.len() == REPAIR_PAGE_MAX;
        if let Some(page) = &round.page {
            progress.schedule.note_read_time(page, scan_time);
            progress.schedule.read(page, next, now);
        }

        // Plan rebalancing and erasure coding after repair, which has priority.
        let time = self.arguments.raft.cluster_time();
        let view =
            ClusterView { nodes: &observation.nodes, listened: observation.listened, now, time };
        let orders_before = progress.unfinished_orders();
        let mut group_count = groups.len();
        groups.retain(|group| !self.arguments.handle.late.lock().awaits(group, view.nodes, time));
        let mut plan = progress.plan_repairs(groups, &view);
        if let Some(page) = &movable {
            group_count += page.groups.len();
            plan.orders.extend(progress.balancer.plan(page, &view, &mut progress.leases));
        }
        if let Some(page) = &convertible {
            group_count += page.groups.len();
            let RepairProgress { converter, leases, balancer, .. } = progress;
            plan.orders.extend(converter.plan(page, &view, leases, balancer));
        }

        let is_urgent = plan.is_urgent();
        for (node, task) in plan.orders {
            progress.outbox.put(node, round.mark, task, now);
        }
        let orders_after = progress.unfinished_orders();
        let orders = orders_after.saturating_sub(orders_before);
        progress.pace.note_orders(orders_after, now);

        // Continue while that yields work. Groups that only wait are read a page per observation.
        let is_productive = has_more_groups && orders > 0;
        if is_productive || progress.schedule.is_urgent() || !progress.background_scans().is_empty()
        {
            progress.demand = progress.demand.max(RoundDemand::DueGroups);
        }

        self.track_busy_period(now);
        self.advance_coding(me);

        let duration = self.now().saturating_sub(self.progress.round_started_at);
        let cost = RoundCost { duration, groups: group_count, orders, is_urgent };
        self.pause(self.progress.pace.pause_after(cost, &observation.settings), me);
    }

    /// Tracks since when repair has been copying, for its events and its estimate.
    fn track_busy_period(&mut self, now: Duration) {
        let progress = &mut self.progress;
        if progress.leases.copies() == 0 {
            progress.busy_period = None;
            return;
        }

        let period = BusyPeriod { started_at: now, bytes_before: progress.bytes_made };
        let is_new = progress.busy_period.is_none();
        progress.busy_period.get_or_insert(period);

        // Announce a new repair now, because a short one could finish before the next observation.
        if (is_new || !progress.pace.is_bulk(now)) && !progress.announcer.has_announced_repair() {
            self.announce();
        }
    }

    /// Ends the current round after `duration`.
    fn pause(&mut self, duration: Duration, me: &ActorRef<RepairMessage>) {
        if duration.is_zero() {
            return self.end_round(me);
        }

        let me = me.clone();
        let timer = async move {
            sleep(duration).await;
            let _ = me.send_message(RepairMessage::PauseEnded);
        };
        self.progress.round =
            Some(self.arguments.scope.spawn_transient(TaskName::RepairScan, timer).owned());
    }

    /// Starts the next round, if something has asked for one.
    pub(super) fn end_round(&mut self, me: &ActorRef<RepairMessage>) {
        self.progress.round = None;
        if self.progress.demand != RoundDemand::None {
            self.read(me);
        }
    }

    /// Updates the searches for moves and conversions, and stores their positions if that is due.
    pub(super) fn update_searches(&mut self, me: &ActorRef<RepairMessage>) {
        let now = self.now();
        let progress = &mut self.progress;
        let Some(observation) = &progress.observation else { return };
        if !observation.listened || !progress.has_resumed {
            return;
        }

        let time = self.arguments.raft.cluster_time();
        let view = ClusterView { nodes: &observation.nodes, listened: true, now, time };
        progress.converter.update_search(&view, &progress.leases);
        progress.balancer.update_search(&view);
        if progress.balancer.awaits_blobs() {
            progress.demand = RoundDemand::Counters;
        }

        for scan in [progress.balancer.checkpoint(), progress.converter.checkpoint()] {
            self.arguments.scans.publish(scan.status(None));
            if progress.storing.is_some() {
                continue;
            }
            let Some(record) = scan.take_record_to_store(now) else { continue };

            let kind = scan.kind();
            let store = self.arguments.scans.clone();
            let me = me.clone();
            let write = async move {
                let is_stored = store.store(RecordScan { kind, record }).await;
                let _ = me.send_message(RepairMessage::PositionWritten { kind, is_stored });
            };
            progress.storing =
                Some(self.arguments.scope.spawn_transient(TaskName::RepairScan, write).owned());
        }
    }

    /// Ends the storing of a search's position. A position that was not stored is offered again.
    pub(super) fn position_written(&mut self, kind: ScanKind, is_stored: bool) {
        let RepairProgress { balancer, converter, storing, .. } = &mut self.progress;
        *storing = None;

        for scan in [balancer.checkpoint(), converter.checkpoint()] {
            if scan.kind() == kind && !is_stored {
                scan.handle_store_failure();
            }
        }
    }
}
