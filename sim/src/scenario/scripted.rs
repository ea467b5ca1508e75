//! Scripted scenarios: short tests with fixed steps.
//!
//! Each shows one guarantee, or tests one safeguard that random faults seldom trigger.
//!
//! A scenario is an async function of a `Stage`. At the end of a scenario all faults are undone,
//! the cluster must become healthy, and every file and invariant is checked. The numbers in a
//! scenario's description refer to the guarantees in `docs/reference/guarantees.md`.

mod backups;
mod budgets;
mod cached_locks;
mod cached_reads;
mod catch_up;
mod certificates;
mod classes;
mod clocks;
mod coherence;
mod costs;
mod crowds;
mod delegations;
mod disks;
mod downloads;
mod encryption;
mod feed;
mod flushes;
mod guards;
mod health;
mod history;
mod hosts;
mod interrupted;
mod journals;
mod large_disks;
mod leases;
mod locks;
mod member_copies;
mod member_disks;
mod members;
mod metadata;
pub mod mount_panics;
mod mounts;
mod names;
mod node_panics;
mod notifications;
mod objects;
mod operators;
mod packets;
mod placement;
mod problems;
mod races;
mod random_writes;
mod recoveries;
mod references;
mod repair;
mod repair_cost;
mod retirements;
mod salvage;
mod settings;
mod slowness;
pub mod space;
mod stopping;
mod stores;
mod tenants;
mod upgrades;
mod uploads;
mod write_back;

use crate::check::final_checks::{check_every_file, check_nonces};
use crate::check::verdict::Verdict;
use crate::cluster::inspect::InspectionDepth;
use crate::cluster::test_cluster::TestCluster;
use crate::cluster::{Cluster, ClusterShape, Shutdown};
use crate::scenario::alive_tasks;
use crate::scenario::stage::Stage;
use crate::workload::checked_user::{CheckedUser, SharedRecords};
use crate::workload::objects::GATEWAYS;
use crate::workload::tenants::TENANTS;
use crate::world::SimWorld;
use dfs_core::format::{FormatLevel, LevelRange};
use dfs_core::settings::ClusterSettings;
use dfs_core::types::id::Role;
use futures_util::future::{FutureExt, LocalBoxFuture};
use std::time::Duration;
use tokio::sync::Mutex;

/// The steps of a scenario.
type Script = dyn for<'a> Fn(&'a Stage<'_>) -> LocalBoxFuture<'a, ()>;

/// A short scripted test, and the cluster that it needs.
pub struct ScriptedScenario {
    name: &'static str,
    /// The description that `dfs-sim list` shows.
    sentence: &'static str,
    shape: ClusterShape,
    beginning: Beginning,
    /// The format levels of the build with which the nodes start.
    levels: LevelRange,
    large_chunks: bool,
    is_encrypted: bool,
    nodes_per_host: u64,
    /// For each additional user, the metadata nodes whose addresses it knows.
    known_metadata: &'static [&'static [u64]],
    script: Box<Script>,
}

/// The state of the cluster at the first step of a scenario.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Beginning {
    /// All nodes have joined, and the cluster is healthy.
    Whole,
    /// All nodes have started, but may not have joined yet.
    AtOnce,
    /// No storage node has started.
    WithoutStorage,
}

/// Creates a scripted test on a cluster with this many metadata and storage nodes.
fn scripted(
    name: &'static str,
    metadata: u64,
    storage: u64,
    script: impl AsyncFn(&Stage<'_>) + Copy + 'static,
) -> ScriptedScenario {
    ScriptedScenario {
        name,
        sentence: "",
        shape: ClusterShape::of(metadata, storage, 2),
        beginning: Beginning::Whole,
        levels: LevelRange::default(),
        large_chunks: false,
        is_encrypted: false,
        nodes_per_host: 1,
        known_metadata: &[],
        script: Box::new(move |stage| async move { script(stage).await }.boxed_local()),
    }
}

const fn kib(count: u64) -> u64 {
    count * 1024
}

const fn mib(count: u64) -> u64 {
    count * 1024 * 1024
}

const fn milliseconds(count: u64) -> Duration {
    Duration::from_millis(count)
}

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

impl ScriptedScenario {
    /// Returns all scripted scenarios.
    #[must_use]
    pub fn all() -> Vec<ScriptedScenario> {
        [
            metadata::all(),
            members::all(),
            history::all(),
            member_copies::all(),
            member_disks::all(),
            catch_up::all(),
            backups::all(),
            recoveries::all(),
            locks::all(),
            cached_locks::all(),
            journals::all(),
            leases::all(),
            delegations::all(),
            races::all(),
            names::all(),
            mounts::all(),
            coherence::all(),
            mount_panics::all(),
            budgets::all(),
            costs::all(),
            notifications::all(),
            write_back::all(),
            random_writes::all(),
            cached_reads::all(),
            uploads::all(),
            interrupted::all(),
            crowds::all(),
            downloads::all(),
            slowness::all(),
            packets::all(),
            health::all(),
            settings::all(),
            disks::all(),
            flushes::all(),
            stores::all(),
            large_disks::all(),
            space::all(),
            operators::all(),
            retirements::all(),
            placement::all(),
            classes::all(),
            encryption::all(),
            hosts::all(),
            problems::all(),
            stopping::all(),
            repair::all(),
            repair_cost::all(),
            salvage::all(),
            guards::all(),
            node_panics::all(),
            tenants::all(),
            feed::all(),
            objects::all(),
            references::all(),
            upgrades::all(),
            certificates::all(),
            clocks::all(),
        ]
        .into_iter()
        .flatten()
        .collect()
    }

    /// Finds the scripted scenario with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<ScriptedScenario> {
        ScriptedScenario::all().into_iter().find(|scripted| scripted.name == name)
    }

    /// Sets the scenario's one-sentence description.
    fn shows(self, sentence: &'static str) -> ScriptedScenario {
        ScriptedScenario { sentence, ..self }
    }

    /// Lets the scenario begin before all nodes have joined the cluster.
    fn begins_at_once(self) -> ScriptedScenario {
        ScriptedScenario { beginning: Beginning::AtOnce, ..self }
    }

    /// Lets the scenario begin before any storage node has started.
    fn begins_without_storage(self) -> ScriptedScenario {
        ScriptedScenario { beginning: Beginning::WithoutStorage, ..self }
    }

    /// Lets the nodes begin with a build that supports only this format level.
    fn begins_at_level(self, level: FormatLevel) -> ScriptedScenario {
        ScriptedScenario { levels: LevelRange { oldest: level, newest: level }, ..self }
    }

    /// Makes the scenario upload files in large chunks, which nodes write in several pieces.
    fn large_chunks(self) -> ScriptedScenario {
        ScriptedScenario { large_chunks: true, ..self }
    }

    /// Makes the cluster encrypt its data disks and backups.
    fn encrypted(self) -> ScriptedScenario {
        ScriptedScenario { is_encrypted: true, ..self }
    }

    /// Puts this many consecutive storage nodes on each host.
    fn nodes_per_host(self, nodes_per_host: u64) -> ScriptedScenario {
        ScriptedScenario { nodes_per_host, ..self }
    }

    /// Makes the metadata nodes take snapshots after at least this many log entries.
    fn snapshots_every(mut self, entries: u64) -> ScriptedScenario {
        self.shape.snapshot_entries = entries;
        self
    }

    /// Adds machines for tenants, which are users without administrator rights.
    fn with_tenants(mut self) -> ScriptedScenario {
        self.shape.tenants = &TENANTS;
        self
    }

    /// Uses a root certificate authority, so that the scenario can give the cluster an issuer.
    fn with_root(mut self) -> ScriptedScenario {
        self.shape.has_root = true;
        self
    }

    /// Adds machines for S3 gateways.
    fn with_gateways(mut self) -> ScriptedScenario {
        self.shape.gateways = GATEWAYS;
        self
    }

    /// Adds one user for each list, who knows only the metadata nodes in that list.
    ///
    /// These users are numbered from 3.
    fn users_who_know(self, known_metadata: &'static [&'static [u64]]) -> ScriptedScenario {
        ScriptedScenario { known_metadata, ..self }
    }

    /// Returns the name that selects this scenario on the command line.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// Describes in one sentence what the scenario shows.
    #[must_use]
    pub fn sentence(&self) -> &'static str {
        self.sentence
    }

    /// Starts the cluster, runs the script, and then checks every file and invariant.
    ///
    /// # Errors
    /// A step fails, or an invariant or guarantee does not hold.
    pub async fn play(&self, world: &mut SimWorld) -> Verdict {
        let tasks_before = alive_tasks();
        let (mut cluster, users) =
            Cluster::prepare_with_seed_lists(world, self.shape, self.known_metadata)?;
        cluster.share_hosts(self.nodes_per_host);
        for member in cluster.members_mut() {
            member.build.levels = self.levels;
            if member.name().role == Role::Metadata || self.beginning != Beginning::WithoutStorage {
                member.start().await?;
            }
        }

        let replication = u8::try_from(self.shape.storage.min(3))?;
        let is_encrypted = self.is_encrypted;
        let settings = ClusterSettings { replication, is_encrypted, ..ClusterSettings::default() };
        cluster.initialise(0, settings).await?;

        let shared = SharedRecords::new(world.tally().clone(), world.trace().clone());
        let shared = SharedRecords { large_chunks_every: self.large_chunks.then_some(1), ..shared };
        let checked_users: Vec<CheckedUser<'_>> = users
            .iter()
            .zip(1..)
            .map(|(user, number)| CheckedUser { number, user, shared: &shared })
            .collect();
        let cluster = TestCluster::new(world, cluster, &users);
        if self.beginning == Beginning::Whole {
            cluster.until_healthy(&users[1]).await?;
        }

        // The script drives the cluster and its users through the stage.
        let cluster = Mutex::new(cluster);
        let stage = Stage::new(&cluster, &checked_users);
        stage.run((self.script)(&stage)).await?;
        drop(stage);

        // Undo any remaining faults, and run the final checks as the second user.
        let mut cluster = cluster.into_inner();
        cluster.recover_all().await?;
        cluster.until_healthy(&users[1]).await?;
        check_every_file(checked_users[1]).await?;
        cluster.check_invariants(&shared.oracle, InspectionDepth::Everything)?;
        check_nonces(world)?;
        cluster.end(users, tasks_before, Shutdown::PowerCut).await
    }
}
