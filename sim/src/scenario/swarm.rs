//! Draws the cluster and the faults of a random run from its seed.
//!
//! Each run enables only some kinds of faults, with random weights (swarm testing: Groce et al.,
//! ISSTA 2012). With all kinds at once, the effects of single faults would be hidden.

use crate::cluster::fault::{Fault, FaultKind};
use crate::cluster::{ClusterShape, NodeName};
use crate::workload::objects::GATEWAYS;
use crate::workload::tenants::TENANTS;
use crate::world::network::Link;
use crate::world::random::Random;
use dfs_core::id::{NodeId, Role};
use dfs_nodes::settings::SNAPSHOT_ENTRIES_DEFAULT;
use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

/// The period in which the faults of a round begin. All faults are undone after each round.
pub const ROUND: Duration = Duration::from_secs(40);

/// Length of the period in which faults begin, in a round with a burst of faults.
const BURST: Duration = Duration::from_secs(4);

/// Number of log entries between two metadata snapshots, in runs with frequent snapshots.
const FREQUENT_SNAPSHOTS: RangeInclusive<u64> = 100..=800;

/// Probability in parts per million that a fault which can affect a whole host does so.
const HOST_FAULT_PPM: u32 = 700_000;

/// The shortest session lease, which many faults outlast.
const SHORT_LEASE: Duration = Duration::from_secs(5);

/// The default session lease.
const DEFAULT_LEASE: Duration = Duration::from_secs(25);

/// A fault with the times at which it begins and ends, relative to the start of its round.
#[derive(Clone, Copy, Debug)]
pub struct ScheduledFault {
    pub begins: Duration,
    pub ends: Duration,
    pub fault: Fault,
}

/// The parameters of a random run.
#[derive(Clone, Debug)]
pub struct RunPlan {
    pub shape: ClusterShape,
    /// Settings of all network links that no fault affects.
    pub link: Link,
    /// Maximum pause of a user between two operations.
    pub thinking: Duration,
    /// True if the first user only reads.
    pub has_reader: bool,
    /// True if users change the timeouts after which a silent storage node is suspect or dead.
    pub changes_settings: bool,
    /// True if the storage nodes' file systems cannot punch holes.
    pub keeps_holes: bool,
    /// True if the metadata cluster is sometimes lost and recovered between two rounds.
    pub recovers_metadata: bool,
    /// True if storage nodes are sometimes draining or in maintenance during a round.
    pub changes_modes: bool,
    /// True if zones and replication factors change, and even small imbalances are rebalanced.
    pub moves_copies: bool,
    /// Number of consecutive storage nodes on each host. There are at least two hosts.
    pub nodes_per_host: u64,
    /// True if storage nodes are sometimes drained and replaced while an upload is open.
    pub holds_uploads: bool,
    /// True if a client is suspended with unanswered requests while deleted files are freed.
    pub has_sleeper: bool,
    /// The session lease, in runs where programs lock files. Faults often pause a mount for longer.
    pub session_lease: Option<Duration>,
    /// The kinds of faults that this run injects, each with its relative probability.
    kinds: Vec<(FaultKind, u64)>,
    /// The only storage node that may lose data permanently, alone or with its whole host.
    ///
    /// Every file must survive this loss.
    pub victim: NodeName,
    /// The only metadata node that may lose its disk, be cloned or get a new address.
    ///
    /// `None` if the cluster has a single metadata node.
    pub metadata_victim: Option<NodeName>,
    /// Maximum number of faults in one round.
    faults_max: u64,
}

impl RunPlan {
    /// Draws a plan for a cluster of the given shape, in which only one storage disk may lose data.
    pub fn draw_for(shape: ClusterShape, random: &mut Random) -> RunPlan {
        let plan = RunPlan { shape, nodes_per_host: 1, ..RunPlan::draw(random) };
        let metadata_victim =
            if shape.metadata > 1 { Some(plan.metadata_node(random)) } else { None };
        RunPlan { victim: plan.storage_node(random), metadata_victim, ..plan }
    }

    /// Draws a plan, including the shape of the cluster.
    ///
    /// Probabilities are in parts per million.
    pub fn draw(random: &mut Random) -> RunPlan {
        let metadata = if random.chance(850_000) { 3 } else { 1 };
        let storage = random.within(3..=6);
        let users = random.within(2..=4);

        let mut link = match random.within(0..=9) {
            0..=2 => Link::lossy(),
            3..=6 => Link::nearly_clean(),
            _ => Link::default(),
        };
        if random.chance(250_000) {
            link.udp_payload_max = 9_000;
        }

        let has_reader = random.chance(500_000);
        let thinking = Duration::from_millis(random.within(800..=4_000));

        let kinds = draw_fault_kinds(random);
        let victim = NodeName { role: Role::Storage, id: NodeId(random.within(1..=storage)) };
        let metadata_victim = if metadata > 1 {
            Some(NodeName::metadata(NodeId(random.within(1..=metadata))))
        } else {
            None
        };
        let faults_max = random.within(2..=12);

        // Snapshot more often in half of the runs, because most are too short for the production
        // interval.
        let snapshots_often = random.chance(500_000);
        let snapshot_entries = if snapshots_often {
            random.within(FREQUENT_SNAPSHOTS)
        } else {
            SNAPSHOT_ENTRIES_DEFAULT
        };

        let changes_settings = random.chance(300_000);
        let keeps_holes = random.chance(200_000);
        let changes_modes = random.chance(300_000);

        RunPlan {
            shape: ClusterShape {
                site: "",
                metadata,
                storage,
                users,
                tenants: &TENANTS,
                gateways: GATEWAYS,
                snapshot_entries,
                has_root: false,
            },
            link,
            thinking,
            has_reader,
            changes_settings,
            keeps_holes,
            recovers_metadata: random.chance(300_000),
            changes_modes,
            moves_copies: random.chance(400_000),
            nodes_per_host: if random.chance(400_000) {
                random.within(2..=3).min(storage - 1)
            } else {
                1
            },
            holds_uploads: changes_modes && storage > 3 && random.chance(700_000),
            has_sleeper: random.chance(600_000),
            session_lease: draw_session_lease(random),
            kinds,
            victim,
            metadata_victim,
            faults_max,
        }
    }

    /// Draws the faults of a round, sorted by the time at which they begin.
    pub fn round(&self, random: &mut Random) -> Vec<ScheduledFault> {
        let count = random.within(1..=self.faults_max);

        // Sometimes start all faults in a short burst, because simultaneous faults find more bugs.
        let period = if random.chance(300_000) { BURST } else { ROUND };
        let period_ms = period.as_millis() as u64;

        let mut schedule = Vec::new();
        for _ in 0..count {
            let begins = Duration::from_millis(random.within(0..=period_ms));
            // Short, medium and long faults are equally likely.
            let duration_ms = match random.within(0..=2) {
                0 => random.within(1..=1_500),
                1 => random.within(1_500..=12_000),
                _ => random.within(12_000..=45_000),
            };
            let ends = begins + Duration::from_millis(duration_ms);
            schedule.push(ScheduledFault { begins, ends, fault: self.fault(random) });
        }

        // Extend some faults to all other nodes on the same host.
        for ScheduledFault { begins, ends, fault } in schedule.clone() {
            if self.nodes_per_host > 1
                && fault.kind.strikes_hosts()
                && random.chance(HOST_FAULT_PPM)
            {
                for node in self.others_on_host(fault.node) {
                    schedule.push(ScheduledFault {
                        begins,
                        ends,
                        fault: Fault { node, other: fault.node, ..fault },
                    });
                }
            }
        }

        // Pause a mount until its lease has expired. The mounts belong to users 1 and 2.
        if let Some(lease) = self.session_lease
            && random.chance(600_000)
        {
            let node = NodeName { role: Role::Client, id: NodeId(random.within(1..=2)) };
            let begins = Duration::from_millis(random.within(0..=period_ms));
            let ends = begins + lease + Duration::from_millis(random.within(0..=15_000));
            let fault = Fault { kind: FaultKind::Pause, node, other: self.victim };
            schedule.push(ScheduledFault { begins, ends, fault });
        }

        schedule.sort_by_key(|entry| (entry.begins, entry.ends));
        schedule
    }

    /// Returns the other storage nodes on the host of a node.
    fn others_on_host(&self, node: NodeName) -> impl Iterator<Item = NodeName> {
        let host = move |node: NodeName| (node.role, node.id.0.div_ceil(self.nodes_per_host));
        let storage_nodes = (1..=self.shape.storage).map(|id| NodeName::storage(NodeId(id)));
        storage_nodes.filter(move |other| *other != node && host(*other) == host(node))
    }

    /// Draws a fault that the cluster can survive, and the nodes that it affects.
    pub fn fault(&self, random: &mut Random) -> Fault {
        let kind = self.survivable_kind(self.draw_kind(random));
        let node = self.draw_target(kind, random);

        // Draw a second node, for faults that involve a pair.
        let mut other = self.node(random);
        while other == node {
            other = self.node(random);
        }

        Fault { kind, node, other }
    }

    /// Draws one of this run's fault kinds, according to their weights.
    fn draw_kind(&self, random: &mut Random) -> FaultKind {
        let total_weight: u64 = self.kinds.iter().map(|(_, weight)| weight).sum();
        let mut ticket = random.within(1..=total_weight);

        // Each kind owns as many consecutive tickets as its weight. Find the owner of this ticket.
        let mut kind = self.kinds[0].0;
        for (candidate, weight) in &self.kinds {
            kind = *candidate;
            if ticket <= *weight {
                break;
            }
            ticket -= weight;
        }

        kind
    }

    /// Returns `kind`, or a milder kind if this cluster might not recover from it.
    fn survivable_kind(&self, kind: FaultKind) -> FaultKind {
        match kind {
            // Nodes and users are configured with the initial metadata addresses, so one of them
            // must stay valid.
            FaultKind::NewAddress if self.metadata_victim.is_none() => FaultKind::Stop,
            FaultKind::OlderLog | FaultKind::Cloned if self.metadata_victim.is_none() => {
                FaultKind::PowerCut
            }
            // A node that loses both its state and its snapshot cannot start until the others have
            // a leader.
            FaultKind::RottenSnapshot
                if self.kinds.iter().any(|(kind, _)| *kind == FaultKind::DamagedStores) =>
            {
                FaultKind::Crash
            }
            kind => kind,
        }
    }

    /// Draws the node or client that a fault of this kind affects.
    ///
    /// Faults that destroy data only hit the run's fixed victims, so that every file survives.
    fn draw_target(&self, kind: FaultKind, random: &mut Random) -> NodeName {
        match kind {
            FaultKind::EmptyDisk if random.chance(500_000) => {
                self.metadata_victim.unwrap_or(self.victim)
            }
            kind if kind.destroys_data() => self.victim,
            FaultKind::SlowSync | FaultKind::RottenSnapshot => self.metadata_node(random),
            FaultKind::NewAddress | FaultKind::OlderLog | FaultKind::Cloned => {
                self.metadata_victim.unwrap_or(self.victim)
            }
            FaultKind::FailingReads | FaultKind::FilledDisk => self.storage_node(random),
            kind if kind.affects_users() && random.chance(350_000) => {
                NodeName { role: Role::Client, id: NodeId(random.within(1..=self.shape.users)) }
            }
            _ => self.node(random),
        }
    }

    /// Returns a random storage node.
    pub fn storage_node(&self, random: &mut Random) -> NodeName {
        NodeName { role: Role::Storage, id: NodeId(random.within(1..=self.shape.storage)) }
    }

    /// Returns a random node. Metadata nodes and storage nodes are equally likely.
    fn node(&self, random: &mut Random) -> NodeName {
        if random.chance(500_000) { self.storage_node(random) } else { self.metadata_node(random) }
    }

    /// Returns a random metadata node.
    pub fn metadata_node(&self, random: &mut Random) -> NodeName {
        NodeName { role: Role::Metadata, id: NodeId(random.within(1..=self.shape.metadata)) }
    }
}

/// Draws the kinds of faults that a run enables, with their weights. Returns at least one.
fn draw_fault_kinds(random: &mut Random) -> Vec<(FaultKind, u64)> {
    let mut kinds = Vec::new();
    while kinds.is_empty() {
        for kind in FaultKind::all() {
            if random.chance(450_000) {
                kinds.push((kind, random.within(1..=10)));
            }
        }
    }

    kinds
}

/// Draws the session lease of a run, or `None` for a run without file locks.
fn draw_session_lease(random: &mut Random) -> Option<Duration> {
    let uses_locks = random.chance(500_000);
    if !uses_locks {
        return None;
    }

    Some(if random.chance(250_000) { DEFAULT_LEASE } else { SHORT_LEASE })
}

impl fmt::Display for RunPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RunPlan { shape, link, thinking, has_reader, changes_settings, keeps_holes, .. } = self;
        let RunPlan { kinds, victim, metadata_victim, faults_max, .. } = self;
        let ClusterShape { metadata, storage, users, snapshot_entries, .. } = shape;

        write!(f, "{metadata} metadata and {storage} storage nodes, ")?;
        write!(f, "{users} users with pauses of up to {} ms", thinking.as_millis())?;
        write!(f, "{}", if *has_reader { " (the first only reads), " } else { ", " })?;

        write!(f, "{}", if *changes_settings { "changing settings, " } else { "" })?;
        write!(f, "{}", if *keeps_holes { "disks that keep holes, " } else { "" })?;
        write!(f, "{}", if self.recovers_metadata { "recoveries of the metadata, " } else { "" })?;
        write!(f, "{}", if self.changes_modes { "drains and maintenance, " } else { "" })?;
        write!(f, "{}", if self.moves_copies { "moving copies, " } else { "" })?;
        write!(f, "{} storage nodes per host, ", self.nodes_per_host)?;
        write!(f, "{}", if self.holds_uploads { "drains during uploads, " } else { "" })?;
        write!(f, "{}", if self.has_sleeper { "a client that stands still, " } else { "" })?;
        if let Some(lease) = self.session_lease {
            write!(f, "locks with a lease of {lease:?}, ")?;
        }

        write!(f, "a snapshot after {snapshot_entries} entries, ")?;
        write!(f, "loss {} ppm, packets up to {} bytes, ", link.loss_ppm, link.udp_payload_max)?;

        write!(f, "up to {faults_max} faults per round, {victim} ")?;
        if let Some(victim) = metadata_victim {
            write!(f, "and {victim} ")?;
        }
        write!(f, "may lose data:")?;
        for (kind, weight) in kinds {
            write!(f, " {}={weight}", kind.name())?;
        }

        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::random::Seed;
    use std::collections::BTreeSet;

    /// Across 200 seeds, every kind of fault occurs, and only the designated nodes lose data.
    #[test]
    fn runs_differ_and_only_the_victim_loses_data() {
        let mut kinds = BTreeSet::new();
        for seed in 0..200 {
            let mut random = Seed::new(seed).random();
            let plan = RunPlan::draw(&mut random);

            for ScheduledFault { begins, ends, fault } in
                (0..5).flat_map(|_| plan.round(&mut random))
            {
                assert!(begins < ends && begins <= ROUND, "{plan}");
                assert!(fault.other != fault.node, "{plan}");

                let mut victims = vec![Some(plan.victim), plan.metadata_victim];
                victims.extend(plan.others_on_host(plan.victim).map(Some));
                assert!(
                    !fault.kind.destroys_data() || victims.contains(&Some(fault.node)),
                    "{plan}"
                );

                // The fault must hit a node or client that exists.
                let ClusterShape { metadata, storage, users, .. } = plan.shape;
                let count =
                    if fault.node.role == Role::Client { users } else { storage.max(metadata) };
                assert!((1..=count).contains(&fault.node.id.0), "{plan}");

                kinds.insert(fault.kind);
            }
        }

        assert_eq!(kinds.len(), FaultKind::all().count());
    }

    #[test]
    fn half_of_all_runs_take_frequent_snapshots() {
        let plans: Vec<RunPlan> =
            (0..200).map(|seed| RunPlan::draw(&mut Seed::new(seed).random())).collect();
        let frequent_plans =
            plans.iter().filter(|plan| plan.shape.snapshot_entries != SNAPSHOT_ENTRIES_DEFAULT);

        assert!((70..=130).contains(&frequent_plans.clone().count()));
        assert!(
            frequent_plans
                .clone()
                .all(|plan| FREQUENT_SNAPSHOTS.contains(&plan.shape.snapshot_entries))
        );
        assert!(
            frequent_plans
                .clone()
                .any(|plan| plan.shape.snapshot_entries < FREQUENT_SNAPSHOTS.end() / 4)
        );

        for plan in &plans {
            let phrase = format!("a snapshot after {} entries", plan.shape.snapshot_entries);
            assert!(plan.to_string().contains(&phrase), "{plan}");
        }
    }
}
