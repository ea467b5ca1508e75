//! Passes what is learnt about nodes and groups to the scheduler's scans and its backlog.

use super::audit::{self, AuditedPage};
use super::census::CensusTask;
use super::planning::RoundDemand;
use super::{Observation, RepairMessage, RepairState};
use dfs_core::types::id::GroupId;
use dfs_metadata::repair::{NodeFacts, assess_audited};
use ractor::ActorRef;
use std::sync::atomic::Ordering;

impl RepairState {
    /// Applies a new observation of the storage nodes, and starts the next round.
    pub(super) fn observed(&mut self, observation: Observation, me: &ActorRef<RepairMessage>) {
        let now = self.now();
        let progress = &mut self.progress;

        // After an election, the previous leader's orders may still be running.
        if progress.observation.is_none() {
            progress.leases.expect_unknown_copies(now);
        }

        progress.audit.get_or_insert_with(|| audit::start(&self.arguments));
        progress.census.get_or_insert_with(|| CensusTask::start(&self.arguments));

        // Drop the orders that timed out, or whose nodes died or restarted.
        progress.orders_failed += progress.leases.expire(&observation.nodes, now) as u64;

        // Pass the nodes' state to the scans, the order outbox, rebalancing and erasure coding.
        progress.schedule.observe(&observation.nodes);
        progress.outbox.observe(&observation.nodes);
        progress.balancer.observe(&observation.nodes, &observation.settings, &progress.leases, now);
        progress.converter.observe(
            &observation.nodes,
            &observation.settings,
            observation.backed_up,
            now,
        );
        self.arguments
            .handle
            .awaits_backup
            .store(progress.converter.awaits_backup(), Ordering::Relaxed);

        // A change in the nodes may unblock repairs, so check the whole backlog again.
        if progress.observation.as_ref().is_none_or(|previous| has_changed(previous, &observation))
        {
            progress.backlog.hurry_all(now);
        }
        if progress.observation.as_ref().is_none_or(|old| old.settings != observation.settings) {
            progress.demand = RoundDemand::Counters;
        }

        let handle = &self.arguments.handle;
        progress.pace.observe(handle.client_requests.swap(0, Ordering::Relaxed));
        progress.pace.note_orders(progress.unfinished_orders(), now);
        if progress.backlog.is_busy() {
            progress.pace.note_waiting(now);
        }
        *handle.heartbeat_pace.lock() =
            progress.pace.heartbeats(observation.nodes.len(), &observation.settings, now);
        progress.deletions.expire(now);
        progress.observation = Some(observation);
        progress.update_throttle(now);

        self.update_searches(me);
        self.announce();
        self.read(me);
    }

    /// Adds the audited groups that need repair to the backlog. The next round reads them again.
    pub(super) fn audited(&mut self, page: &AuditedPage, me: &ActorRef<RepairMessage>) {
        let now = self.now();
        let progress = &mut self.progress;
        let Some(observation) = &progress.observation else { return };
        progress.unindexed_groups += page.unindexed.len() as u64;

        let time = self.arguments.raft.cluster_time();
        for group in &page.groups {
            if self.arguments.handle.late.lock().awaits(group, &observation.nodes, time) {
                continue;
            }
            if observation.listened {
                progress.converter.review(group, &observation.nodes);
            }
            if let Some(needs) = assess_audited(group, &observation.nodes) {
                progress.backlog.note(group, needs, now);
            } else {
                progress.balancer.review(group, &observation.nodes);
            }
        }
        self.read(me);
    }

    /// Checks groups that the census found badly spread.
    pub(super) fn check_spread(&mut self, groups: Vec<GroupId>, me: &ActorRef<RepairMessage>) {
        let now = self.now();
        for group in groups {
            self.progress.backlog.add_suspect(group, now);
        }
        self.read(me);
    }
}

/// Returns true if the storage nodes have changed in a way that may allow more repairs.
fn has_changed(before: &Observation, after: &Observation) -> bool {
    let relevant_facts = |facts: &NodeFacts| {
        (facts.incarnation, facts.health, facts.mode, facts.takes_chunks, facts.is_awaited)
    };
    let nodes = |observation: &Observation| {
        observation
            .nodes
            .iter()
            .map(|(node, facts)| (*node, relevant_facts(facts)))
            .collect::<Vec<_>>()
    };

    before.listened != after.listened || nodes(before) != nodes(after)
}
