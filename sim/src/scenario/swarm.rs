//! Draws the cluster and the faults of a random run from its seed.
//!
//! Each run enables only some kinds of faults, with random weights (swarm testing: Groce et al., ISSTA 2012). With all
//! kinds at once, the effects of single faults would be hidden.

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

/// Length of the period in which the faults of a round begin. After each round, all faults are undone.
pub const ROUND: Duration = Duration::from_secs(40);

/// Length of the period in which faults begin, in a round with a burst of faults.
const BURST: Duration = Duration::from_secs(4);

/// Number of log entries between two metadata snapshots, in runs with frequent snapshots.
const FREQUENT_SNAPSHOTS: RangeInclusive<u64> = 100..=800;

/// Probability that a fault of a storage node affects its whole host, if it can, in parts per million.
const HOST_FAULT_PPM: u32 = 700_000;

/// The leases of sessions: the shortest one, which many faults outlast, and the default.
const LEASES: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(25)];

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
    /// True if users change the settings that determine how soon a silent storage node counts as suspect or dead.
    pub changes_settings: bool,
    /// True if the file systems of the storage nodes cannot free parts of a file.
    pub keeps_holes: bool,
    /// True if the metadata cluster is sometimes lost and recovered between two rounds.
    pub recovers_metadata: bool,
    /// True if storage nodes are sometimes draining or in maintenance during a round.
    pub changes_modes: bool,
    /// True if zones and numbers of copies change, and even small differences between storage nodes are balanced.
    pub moves_copies: bool,
    /// Number of consecutive storage nodes on each host. There are at least two hosts.
    pub nodes_per_host: u64,
    /// True if storage nodes are sometimes drained and replaced while an upload is open.
    pub holds_uploads: bool,
    /// True if a client stands still with unanswered requests while the space of deleted files is freed.
    pub has_sleeper: bool,
    /// The lease of sessions, if programs lock files. Their mounts are then often paused for longer.
    pub session_lease: Option<Duration>,
    /// The kinds of faults that this run injects, each with its weight. A fault with twice the weight is twice as
    /// likely.
    kinds: Vec<(FaultKind, u64)>,
    /// The only storage node that may lose data permanently, alone or with its host. Every file survives that.
    pub victim: NodeName,
    /// The only metadata node that may lose its disk, be copied or get a new address. `None` if there is only one.
    pub metadata_victim: Option<NodeName>,
    /// Maximum number of faults in one round.
    faults_max: u64,
}

impl RunPlan {
    /// Draws a plan for a given cluster. Only one disk of it may lose data.
    pub fn draw_for(shape: ClusterShape, random: &mut Random) -> RunPlan {
        let plan = RunPlan { shape, nodes_per_host: 1, ..RunPlan::draw(random) };
        let metadata_victim = (shape.metadata > 1).then(|| plan.metadata_node(random));
        RunPlan { victim: plan.storage_node(random), metadata_victim, ..plan }
    }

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
        let kinds = loop {
            let drawn = |kind: FaultKind| random.chance(450_000).then(|| (kind, random.within(1..=10)));
            let kinds: Vec<(FaultKind, u64)> = FaultKind::all().filter_map(drawn).collect();
            if !kinds.is_empty() {
                break kinds;
            }
        };
        let victim = NodeName { role: Role::Storage, id: NodeId(random.within(1..=storage)) };
        let metadata_victim = (metadata > 1).then(|| NodeName::metadata(NodeId(random.within(1..=metadata))));
        let faults_max = random.within(2..=12);
        // Most runs are too short for snapshots at the production interval.
        let often = random.chance(500_000);
        let snapshot_entries = if often { random.within(FREQUENT_SNAPSHOTS) } else { SNAPSHOT_ENTRIES_DEFAULT };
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
            nodes_per_host: if random.chance(400_000) { random.within(2..=3).min(storage - 1) } else { 1 },
            holds_uploads: changes_modes && storage > 3 && random.chance(700_000),
            has_sleeper: random.chance(600_000),
            session_lease: random.chance(500_000).then(|| LEASES[usize::from(random.chance(250_000))]),
            kinds,
            victim,
            metadata_victim,
            faults_max,
        }
    }

    /// Draws the faults of a round. Each comes with its begin and end, relative to the start of the round.
    pub fn round(&self, random: &mut Random) -> Vec<(Duration, Duration, Fault)> {
        let count = random.within(1..=self.faults_max);
        // Simultaneous faults are more likely to cause problems than separate ones.
        let spread_ms = if random.chance(300_000) { BURST.as_millis() } else { ROUND.as_millis() } as u64;
        let mut drawn: Vec<_> = (0..count)
            .map(|_| {
                let begins = Duration::from_millis(random.within(0..=spread_ms));
                let lasts_ms = match random.within(0..=2) {
                    0 => random.within(1..=1_500),
                    1 => random.within(1_500..=12_000),
                    _ => random.within(12_000..=45_000),
                };
                (begins, begins + Duration::from_millis(lasts_ms), self.fault(random))
            })
            .collect();
        for (begins, ends, fault) in drawn.clone() {
            if self.nodes_per_host > 1 && fault.kind.strikes_hosts() && random.chance(HOST_FAULT_PPM) {
                let others = self.others_on_host(fault.node);
                drawn.extend(others.map(|node| (begins, ends, Fault { node, other: fault.node, ..fault })));
            }
        }
        if let Some(lease) = self.session_lease.filter(|_| random.chance(600_000)) {
            // The users 1 and 2 have the mounts.
            let node = NodeName { role: Role::Client, id: NodeId(random.within(1..=2)) };
            let begins = Duration::from_millis(random.within(0..=spread_ms));
            let ends = begins + lease + Duration::from_millis(random.within(0..=15_000));
            drawn.push((begins, ends, Fault { kind: FaultKind::Pause, node, other: self.victim }));
        }
        drawn.sort_by_key(|(begins, ends, _)| (*begins, *ends));
        drawn
    }

    /// Returns the other storage nodes on the host of a node.
    fn others_on_host(&self, node: NodeName) -> impl Iterator<Item = NodeName> {
        let host = move |node: NodeName| (node.role, node.id.0.div_ceil(self.nodes_per_host));
        let all = (1..=self.shape.storage).map(|id| NodeName::storage(NodeId(id)));
        all.filter(move |other| *other != node && host(*other) == host(node))
    }

    /// Draws one fault.
    pub fn fault(&self, random: &mut Random) -> Fault {
        let total: u64 = self.kinds.iter().map(|(_, weight)| weight).sum();
        let mut draw = random.within(1..=total);
        let mut kind = self.kinds[0].0;
        for (each, weight) in &self.kinds {
            kind = *each;
            if draw <= *weight {
                break;
            }
            draw -= weight;
        }
        // The settings of nodes and users contain the first addresses, and one of them has to stay right.
        let kind = match kind {
            FaultKind::NewAddress if self.metadata_victim.is_none() => FaultKind::Stop,
            FaultKind::OlderLog | FaultKind::Cloned if self.metadata_victim.is_none() => FaultKind::PowerCut,
            // Without both its state and its snapshot, a node does not start until the others have a leader.
            FaultKind::RottenSnapshot if self.kinds.iter().any(|(kind, _)| *kind == FaultKind::DamagedStores) => {
                FaultKind::Crash
            }
            kind => kind,
        };
        let node = match kind {
            FaultKind::EmptyDisk if random.chance(500_000) => self.metadata_victim.unwrap_or(self.victim),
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
        };
        let mut other = self.node(random);
        while other == node {
            other = self.node(random);
        }
        Fault { kind, node, other }
    }

    pub fn storage_node(&self, random: &mut Random) -> NodeName {
        NodeName { role: Role::Storage, id: NodeId(random.within(1..=self.shape.storage)) }
    }

    /// Returns a random node. Metadata nodes and storage nodes are equally likely.
    fn node(&self, random: &mut Random) -> NodeName {
        if random.chance(500_000) { self.storage_node(random) } else { self.metadata_node(random) }
    }

    pub fn metadata_node(&self, random: &mut Random) -> NodeName {
        NodeName { role: Role::Metadata, id: NodeId(random.within(1..=self.shape.metadata)) }
    }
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
        kinds.iter().try_for_each(|(kind, weight)| write!(f, " {}={weight}", kind.name()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::random::Seed;
    use std::collections::BTreeSet;

    #[test]
    fn runs_differ_and_only_the_victim_loses_data() {
        let mut kinds = BTreeSet::new();
        for seed in 0..200 {
            let mut random = Seed::new(seed).random();
            let plan = RunPlan::draw(&mut random);
            for (begins, ends, fault) in (0..5).flat_map(|_| plan.round(&mut random)) {
                assert!(begins < ends && begins <= ROUND, "{plan}");
                assert!(fault.other != fault.node, "{plan}");
                let mut victims = vec![Some(plan.victim), plan.metadata_victim];
                victims.extend(plan.others_on_host(plan.victim).map(Some));
                assert!(!fault.kind.destroys_data() || victims.contains(&Some(fault.node)), "{plan}");
                let ClusterShape { metadata, storage, users, .. } = plan.shape;
                let count = if fault.node.role == Role::Client { users } else { storage.max(metadata) };
                assert!((1..=count).contains(&fault.node.id.0), "{plan}");
                kinds.insert(fault.kind);
            }
        }
        assert_eq!(kinds.len(), FaultKind::all().count());
    }

    #[test]
    fn half_of_all_runs_take_frequent_snapshots() {
        let plans: Vec<RunPlan> = (0..200).map(|seed| RunPlan::draw(&mut Seed::new(seed).random())).collect();
        let often = plans.iter().filter(|plan| plan.shape.snapshot_entries != SNAPSHOT_ENTRIES_DEFAULT);
        assert!((70..=130).contains(&often.clone().count()));
        assert!(often.clone().all(|plan| FREQUENT_SNAPSHOTS.contains(&plan.shape.snapshot_entries)));
        assert!(often.clone().any(|plan| plan.shape.snapshot_entries < FREQUENT_SNAPSHOTS.end() / 4));
        for plan in &plans {
            let says = format!("a snapshot after {} entries", plan.shape.snapshot_entries);
            assert!(plan.to_string().contains(&says), "{plan}");
        }
    }
}
