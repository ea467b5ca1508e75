//! Draws the cluster and the faults of a random run from its seed.
//!
//! Each run enables only some kinds of faults, with random weights (swarm testing: Groce et al.,
//! ISSTA 2012). With all kinds at once, the effects of single faults would be hidden.

use super::feature::{Feature, FeatureSet, Needs};
use super::leases;
use crate::cluster::fault::{Fault, FaultKind};
use crate::cluster::{ClusterShape, NodeName};
use crate::workload::common_files::COLLEAGUE;
use crate::workload::tenants::TENANTS;
use crate::world::network::Link;
use crate::world::random::Random;
use dfs_core::settings::ClusterSettings;
use dfs_core::types::id::{NodeId, Role};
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

/// The shortest session lease in milliseconds, which many faults outlast.
const SHORT_LEASE_MS: u64 = 5_000;

/// The features whose programs hold locks during the faults.
const LOCKING_FEATURES: [Feature; 2] = [Feature::Locks, Feature::CachedLocks];

/// The features whose mounts must stop acting alone when the leader falls silent.
const CACHING_FEATURES: [Feature; 5] = [
    Feature::Leases,
    Feature::Delegations,
    Feature::CachedLocks,
    Feature::WriteBack,
    Feature::Races,
];

/// The users without an administrator's rights, in runs with the feature `users`.
const COLLEAGUE_AND_TENANTS: [&str; 4] = [COLLEAGUE, TENANTS[0], TENANTS[1], TENANTS[2]];

/// Layouts that can hold a stripe. Each lists the number of disks on each host.
///
/// The one with five hosts gets its sixth if the cluster grows.
const STRIPE_LAYOUTS: [&[u64]; 6] =
    [&[2, 2, 2], &[2, 2, 2], &[3, 2, 2], &[2, 2, 2, 1], &[2, 1, 1, 1, 1], &[2, 1, 1, 1, 1, 1, 1]];

/// Layouts for clusters without erasure coding.
const REPLICA_LAYOUTS: [&[u64]; 10] = [
    &[1, 1, 1],
    &[1, 1, 1],
    &[1, 1, 1, 1],
    &[1, 1, 1, 1],
    &[1, 1, 1, 1, 1],
    &[2, 1],
    &[2, 2],
    &[3, 2],
    &[3, 1, 1],
    &[2, 2, 2],
];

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
    pub features: FeatureSet,
    /// Number of rounds, unless the command line sets a duration. There are at least two.
    pub rounds: u64,
    pub shape: ClusterShape,
    /// The storage nodes of each host. There are at least two hosts.
    pub hosts: Vec<Vec<NodeName>>,
    /// Number of storage nodes that may join during the run.
    pub spare_disks: u64,
    /// True if the disks sometimes have little free space, and unequal amounts of it.
    pub is_nearly_full: bool,
    /// The settings with which the cluster is initialised.
    pub settings: ClusterSettings,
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
    /// True if the storage nodes' disks need time to seek.
    pub has_hdds: bool,
    /// True if a client is suspended with unanswered requests while deleted files are freed.
    pub has_sleeper: bool,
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
    /// Draws a plan whose cluster has what `features` need.
    ///
    /// Probabilities are in parts per million.
    pub fn draw(features: FeatureSet, random: &mut Random) -> RunPlan {
        let needs = features.needs();
        let metadata = if random.chance(800_000) { 3 } else { 1 };
        let hosts = draw_hosts(needs, random);
        let storage = hosts.iter().map(|disks| disks.len() as u64).sum();
        let users = random.within(needs.admins.max(2)..=4);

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

        let tenants: &[&str] =
            if features.has(Feature::Users) { &COLLEAGUE_AND_TENANTS } else { &[COLLEAGUE] };

        RunPlan {
            rounds: random.within(2..=4),
            shape: ClusterShape {
                site: "",
                metadata,
                storage,
                users,
                tenants,
                gateways: needs.gateways,
                snapshot_entries,
                has_root: needs.root_authority,
            },
            hosts,
            spare_disks: if random.chance(350_000) { random.within(1..=2) } else { 0 },
            is_nearly_full: random.chance(350_000),
            settings: draw_settings(&features, random),
            features,
            link,
            thinking,
            has_reader,
            changes_settings: random.chance(300_000),
            keeps_holes: random.chance(200_000),
            has_sleeper: random.chance(600_000),
            has_hdds: random.chance(250_000),
            kinds,
            victim,
            metadata_victim,
            faults_max,
        }
    }

    /// Returns the sizes of the common files. Only blobs of more than 1 MiB are erasure coded.
    pub fn common_file_bytes(&self) -> RangeInclusive<u64> {
        if self.features.has(Feature::Coding) { (1 << 20) + 1..=1_300_000 } else { 1_000..=200_000 }
    }

    /// Adds a storage node, so that faults hit it too. A new host has the next free index.
    pub fn add_disk(&mut self, node: NodeName, host: usize) {
        self.shape.storage += 1;
        match self.hosts.get_mut(host) {
            Some(disks) => disks.push(node),
            None => self.hosts.push(vec![node]),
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
            if fault.kind.strikes_hosts() && random.chance(HOST_FAULT_PPM) {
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
        if self.features.has_any(&LOCKING_FEATURES) && random.chance(600_000) {
            let lease = Duration::from_millis(self.settings.session_lease_ms);
            let node = NodeName { role: Role::Client, id: NodeId(random.within(1..=2)) };
            let begins = Duration::from_millis(random.within(0..=period_ms));
            let ends = begins + lease + Duration::from_millis(random.within(0..=15_000));
            let fault = Fault { kind: FaultKind::Pause, node, other: self.victim };
            schedule.push(ScheduledFault { begins, ends, fault });
        }

        if self.features.has_any(&CACHING_FEATURES) {
            schedule.extend(leases::draw_faults(self, period, random));
        }

        schedule.sort_by_key(|entry| (entry.begins, entry.ends));
        schedule
    }

    /// Returns the other storage nodes on the host of a node.
    fn others_on_host(&self, node: NodeName) -> impl Iterator<Item = NodeName> {
        let host = self.hosts.iter().find(|disks| disks.contains(&node));
        host.into_iter().flatten().copied().filter(move |other| *other != node)
    }

    /// Draws a fault that the cluster can survive, and the nodes that it affects.
    fn fault(&self, random: &mut Random) -> Fault {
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
            FaultKind::EmptyDisk | FaultKind::DeletedFiles if random.chance(500_000) => {
                self.metadata_victim.unwrap_or(self.victim)
            }
            kind if kind.destroys_data() => self.victim,
            FaultKind::SlowSync | FaultKind::RottenSnapshot => self.metadata_node(random),
            FaultKind::NewAddress | FaultKind::OlderLog | FaultKind::Cloned => {
                self.metadata_victim.unwrap_or(self.victim)
            }
            // Only one node ever has a wrong date, so that most clocks are right.
            FaultKind::WrongDate => {
                self.metadata_victim.unwrap_or_else(|| self.metadata_node(random))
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

/// Draws the storage nodes of each host.
fn draw_hosts(needs: Needs, random: &mut Random) -> Vec<Vec<NodeName>> {
    let mut layouts =
        if needs.stripes { STRIPE_LAYOUTS.to_vec() } else { REPLICA_LAYOUTS.to_vec() };
    layouts.retain(|layout| layout.iter().sum::<u64>() >= needs.disks);
    let layout = layouts[random.index(layouts.len())];

    let mut names = (1..).map(|id| NodeName::storage(NodeId(id)));
    layout.iter().map(|disks| names.by_ref().take(*disks as usize).collect()).collect()
}

/// Draws cluster settings under which the features get something done within a few minutes.
fn draw_settings(features: &FeatureSet, random: &mut Random) -> ClusterSettings {
    let mut settings = ClusterSettings::default();

    if features.has(Feature::Zones) || random.chance(300_000) {
        settings.rebalance_min_mib = 0;
    }
    if features.has_any(&LOCKING_FEATURES) && random.chance(750_000) {
        settings.session_lease_ms = SHORT_LEASE_MS;
    }
    // Replicas give way to parity only after a backup. Also let faults interrupt the increments
    // that a recovery reads.
    if features.has(Feature::Coding)
        || (features.has(Feature::Recoveries) && random.chance(700_000))
    {
        settings.backup_interval_ms = random.within(5_000..=20_000);
    }
    // These features count the disks that can take data, and an automatic drain would remove one.
    let counts_disks = [Feature::Drains, Feature::Zones, Feature::Coding];
    if features.has_any(&counts_disks) {
        settings.drain_after_errors = 0;
    }

    settings
}

impl fmt::Display for RunPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RunPlan { shape, link, thinking, has_reader, changes_settings, keeps_holes, .. } = self;
        let RunPlan { kinds, victim, metadata_victim, faults_max, .. } = self;
        let ClusterShape { metadata, users, snapshot_entries, .. } = shape;
        let layout: Vec<_> = self.hosts.iter().map(Vec::len).collect();

        write!(f, "{} rounds with {}; {metadata} metadata nodes, ", self.rounds, self.features)?;
        write!(f, "hosts with {layout:?} disks and {} spare ones, ", self.spare_disks)?;
        write!(f, "{users} users with pauses of up to {} ms", thinking.as_millis())?;
        write!(f, "{}", if *has_reader { " (the first only reads), " } else { ", " })?;

        write!(f, "{}", if *changes_settings { "changing settings, " } else { "" })?;
        write!(f, "{}", if *keeps_holes { "disks that keep holes, " } else { "" })?;
        write!(f, "{}", if self.has_hdds { "HDDs, " } else { "" })?;
        write!(f, "{}", if self.settings.is_encrypted { "encryption, " } else { "" })?;
        write!(f, "{}", if self.is_nearly_full { "nearly full disks, " } else { "" })?;
        write!(f, "{}", if self.has_sleeper { "a client that stands still, " } else { "" })?;
        write!(f, "a session lease of {} ms, ", self.settings.session_lease_ms)?;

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

    fn draw(random: &mut Random) -> RunPlan {
        RunPlan::draw(FeatureSet::draw(random), random)
    }

    /// Across 200 seeds, every kind of fault occurs, and only the designated nodes lose data.
    #[test]
    fn runs_differ_and_only_the_victim_loses_data() {
        let mut kinds = BTreeSet::new();
        for seed in 0..200 {
            let mut random = Seed::new(seed).random();
            let plan = draw(&mut random);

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
            (0..200).map(|seed| draw(&mut Seed::new(seed).random())).collect();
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
